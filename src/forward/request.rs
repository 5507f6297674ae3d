//! Encodes commands and their caller as a message that the cluster's protocol version allows.

use super::reports::{put_header, put_reply_limit, put_trace};
use super::server::put;
use super::{ForwardServer, NotDone};
use crate::acl::{Deleted, User};
use crate::dispatch::{Caller, ClusterView, RemoteRequest, Reports};
use crate::resp::Version;
use cluster::features::{
    CALLER_PROTOCOL, LANES_PROTOCOL, REPLICA_READS_PROTOCOL, TRACE_PROTOCOL, USERS_PROTOCOL,
};
use cluster::message::{Forward, ForwardedCaller, Message};
use std::sync::Arc;

const USERS_NOT_UPGRADED: &str =
    "ERR commands of restricted users can be forwarded once all nodes are upgraded";
const USER_DELETED: &str = "NOPERM The user was deleted";

/// One attempt to send a request to another node.
pub(super) struct Attempt<'a> {
    server: &'a ForwardServer,
    pub(super) request: RemoteRequest<'a>,
    pub(super) protocol: u16,
    user: Option<Arc<User>>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        server: &'a ForwardServer,
        request: RemoteRequest<'a>,
        view: &ClusterView,
    ) -> Result<Attempt<'a>, NotDone> {
        let protocol = view.protocol();
        // Looked up for each attempt, so that a blocked client's changed rules take effect.
        match server.node().acl.restricted_user(request.caller.user) {
            Ok(Some(_)) if protocol < USERS_PROTOCOL => Err(NotDone::failed(USERS_NOT_UPGRADED)),
            Ok(user) => Ok(Attempt { server, request, protocol, user }),
            Err(Deleted) => Err(NotDone::failed(USER_DELETED)),
        }
    }

    /// The client, if it needs a report of the keys that its script reads.
    pub(super) fn reader(&self) -> Option<u64> {
        self.request.caller.reports.reads.then_some(self.request.caller.id)
    }

    /// Appends the message with its headers.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let Attempt { server, request, protocol, .. } = *self;
        let caller @ Caller { id, mut reports, .. } = request.caller;
        out.reserve(request.commands.len() + 64);
        if protocol >= LANES_PROTOCOL {
            put_reply_limit(request.reply_bytes_max, out);
        }
        if std::mem::take(&mut reports.spans)
            && protocol >= TRACE_PROTOCOL
            && let Some(parent) = server.node().tracer.forwarding(id)
        {
            put_trace(parent, out);
        }
        if reports != Reports::NONE
            && protocol >= USERS_PROTOCOL
            && let Some(feeds) = server.feeds.get()
        {
            put_header(feeds.remote_id(id), reports, out);
        }
        let forward = Forward {
            resp3: caller.version == Version::Resp3,
            readonly: caller.readonly,
            caller: ForwardedCaller {
                // Older nodes refuse a message that describes its caller.
                no_touch: caller.no_touch && protocol >= CALLER_PROTOCOL,
                is_replica: caller.is_replica && protocol >= REPLICA_READS_PROTOCOL,
                database: caller.database.number(),
                shown_as_zero: caller.numbering.zero.number(),
                user: self.user.as_ref().map_or(&[], |user| user.name().as_bytes()),
            },
            groups: request.groups.cloned(),
            transaction: request.is_transaction,
            request: request.commands,
        };
        put(&Message::Forward(forward), out);
    }
}

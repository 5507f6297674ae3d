//! Encodes commands and their caller as a message for another node.

use super::reports::{put_header, put_reply_limit, put_trace};
use super::server::put;
use super::{ForwardServer, NotDone};
use crate::dispatch::{Caller, RemoteRequest, Reports};
use cluster::message::{Forward, ForwardedCaller, Message};
use crabcache_common::acl::{Deleted, User};
use crabcache_protocol::resp::Version;
use std::sync::Arc;

const USER_DELETED: &str = "NOPERM The user was deleted";

/// One attempt to send a request to another node.
pub(super) struct Attempt<'a> {
    server: &'a ForwardServer,
    pub(super) request: RemoteRequest<'a>,
    user: Option<Arc<User>>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        server: &'a ForwardServer,
        request: RemoteRequest<'a>,
    ) -> Result<Attempt<'a>, NotDone> {
        // Looked up for each attempt, so that a blocked client's changed rules take effect.
        match server.node().acl.restricted_user(request.caller.user) {
            Ok(user) => Ok(Attempt { server, request, user }),
            Err(Deleted) => Err(NotDone::failed(USER_DELETED)),
        }
    }

    /// The client, if it needs a report of the keys that its script reads.
    pub(super) fn reader(&self) -> Option<u64> {
        self.request.caller.reports.reads.then_some(self.request.caller.id)
    }

    /// Appends the message with its headers.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let Attempt { server, request, .. } = *self;
        let caller @ Caller { id, mut reports, .. } = request.caller;
        out.reserve(request.commands.len() + 64);
        put_reply_limit(request.reply_bytes_max, out);
        if std::mem::take(&mut reports.spans)
            && let Some(parent) = server.node().tracer.forwarding(id)
        {
            put_trace(parent, out);
        }
        if reports != Reports::NONE
            && let Some(feeds) = server.feeds.get()
        {
            put_header(feeds.remote_id(id), reports, out);
        }
        let forward = Forward {
            resp3: caller.version == Version::Resp3,
            readonly: caller.readonly,
            caller: ForwardedCaller {
                no_touch: caller.no_touch,
                is_replica: caller.is_replica,
                database: caller.database.number(),
                shown_as_zero: caller.numbering.zero.number(),
                user: self.user.as_ref().map_or(&[], |user| user.name().as_bytes()),
            },
            groups: request.kind.groups().cloned(),
            transaction: request.is_transaction(),
            request: request.commands,
        };
        put(&Message::Forward(forward), out);
    }
}

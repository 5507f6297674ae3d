//! The sender of a command, as far as it affects how the command runs.

use super::Answer;
use crate::messages::Tracked;
use cluster::database::{Database, Numbering};
use cluster::slot::Group;
use crabcache_common::acl::{Context, Denial, UserId};
use crabcache_engine::engine::Access;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::command::{Args, Time};
use crabcache_protocol::resp::Version;
use std::net::SocketAddr;

/// The error for a forwarded command that only the client's own node can execute.
pub(super) const NOT_FORWARDED: &str = "ERR this command cannot be forwarded to another node";

/// How a command reached this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A client of this node sent it.
    Client,
    /// Another node forwarded it.
    Peer,
    /// A client of this node sent it in a forwarded request, of which this node executes a part.
    /// It was counted when it was forwarded.
    Loopback,
}

/// What the node that executes a client's forwarded commands reports to the client's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reports {
    /// That the client is the writer of a change, for NOLOOP.
    pub writer: bool,
    /// The keys that its scripts read, for client-side caching.
    pub reads: bool,
    /// The commands that its scripts call, for MONITOR.
    pub calls: bool,
    /// A span of their execution, which goes to the collector instead.
    pub spans: bool,
}

impl Reports {
    /// Nothing.
    pub const NONE: Reports = Reports { writer: false, reads: false, calls: false, spans: false };
}

/// The sender of a command. A forwarded request carries it to the node that executes the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The ID of the client. In a forwarded request it is 0, unless `reports` needs it.
    pub id: u64,
    /// How its commands reach this node.
    pub origin: Origin,
    /// The protocol of its replies.
    pub version: Version,
    /// Whether it has authenticated, or need not.
    pub authenticated: bool,
    /// Its user.
    pub user: UserId,
    /// Whether replicas may serve its reads (READONLY).
    pub readonly: bool,
    /// Whether its reads leave eviction state unchanged (CLIENT NO-TOUCH).
    pub no_touch: bool,
    /// Whether it is a RESP2 subscriber, which may only change its subscriptions.
    pub only_subscribes: bool,
    /// Whether it uses the Sentinel port, which has only a few commands.
    pub is_sentinel: bool,
    /// Whether it uses a `replicated` database listener that acts as a replica, and so may not
    /// write.
    pub is_replica: bool,
    /// Whether it uses the REST API, which holds whole replies in memory.
    pub is_http: bool,
    /// What other nodes report about its commands.
    pub reports: Reports,
    /// Whether it has sent MULTI.
    pub in_transaction: bool,
    /// Whether commands for other nodes are forwarded instead of redirected.
    pub forwards: bool,
    /// The index of its listener, which selects the addresses in redirections.
    pub entrance: u8,
    /// The database that it has selected.
    pub database: Database,
    /// The numbers under which it sees the databases.
    pub numbering: Numbering,
}

impl Caller {
    /// The caller of a forwarded request in database 0. It has all permissions.
    pub const fn remote(
        origin: Origin,
        version: Version,
        readonly: bool,
        no_touch: bool,
    ) -> Caller {
        Caller {
            id: 0,
            origin,
            version,
            authenticated: true,
            user: UserId::NODE,
            readonly,
            no_touch,
            only_subscribes: false,
            is_sentinel: false,
            is_replica: false,
            is_http: false,
            reports: Reports::NONE,
            in_transaction: false,
            forwards: true,
            entrance: 0,
            database: Database::SPREAD,
            numbering: Numbering { zero: Database::SPREAD },
        }
    }

    /// Whether it may run only some commands.
    #[inline]
    pub(super) fn is_restricted(&self) -> bool {
        !self.authenticated || self.only_subscribes || self.is_sentinel || self.is_replica
    }

    /// Whether its accesses count for eviction.
    #[inline]
    pub(super) fn access(&self) -> Access {
        if self.no_touch { Access::Untouched } else { Access::Counted }
    }
}

/// The state of a client's connection that commands read or change.
pub(crate) trait ClientSession {
    /// The address that MONITOR shows; `None` if the commands are not shown on this node.
    fn address(&self) -> Option<SocketAddr>;

    /// The ID of its current request, if it is a client of the REST API.
    fn request_id(&self) -> Option<String> {
        None
    }

    /// Its client-side caching state, if tracking is on.
    fn tracked(&self) -> Option<&Tracked>;

    /// Receives each command that a script is about to execute.
    fn note_call(&self, spec: &Spec, args: Args<'_>) {
        let _ = (spec, args);
    }

    /// Receives the duration of a script's command that uses no data, and whether it has failed.
    fn count_call(&mut self, spec: &Spec, nanos: u64, has_failed: bool) {
        let _ = (spec, nanos, has_failed);
    }

    /// Receives each error that a script's command gets.
    fn count_error(&mut self, text: &str) {
        let _ = text;
    }

    /// Records a write to a group, for WAIT.
    fn note_write(&mut self, group: Group);

    /// Records that a command was denied.
    fn note_denial(&mut self, spec: &Spec, denial: &Denial<'_>, context: Context);

    /// Executes a command about the connection or the node inside a transaction or script. Returns
    /// false, without a reply, if the command would have to wait.
    fn run(&mut self, command: SessionCommand<'_>, now: Time, out: &mut Answer<'_>) -> bool;
}

/// A command about the connection or the node, with its arguments.
pub(crate) type SessionCommand<'a> = (&'static Spec, SessionOp, Args<'a>);

/// Stands in for a client that is connected to another node.
pub(crate) struct NoSession;

impl ClientSession for NoSession {
    fn address(&self) -> Option<SocketAddr> {
        None
    }

    fn tracked(&self) -> Option<&Tracked> {
        None
    }

    fn note_write(&mut self, _: Group) {}

    fn note_denial(&mut self, _: &Spec, _: &Denial<'_>, _: Context) {}

    fn run(&mut self, _: SessionCommand<'_>, _: Time, out: &mut Answer<'_>) -> bool {
        out.error(NOT_FORWARDED);
        true
    }
}

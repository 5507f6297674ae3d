//! Reports events to the audit log, and the flushes that this node executes.

use super::{Answer, ClientSession, Dispatch, NodeContext, Origin};
use crate::audit::{Event, Kind, OK, Stamp, Via};
use crabcache_common::clock;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::spec::{self, CommandId, Spec};
use crabcache_protocol::resp::outcomes;

const FLUSHALL: CommandId = spec::id_of("flushall");
const FLUSHDB: CommandId = spec::id_of("flushdb");

/// Whether a command is FLUSHALL or FLUSHDB.
#[inline]
pub(crate) fn is_flush(spec: &Spec) -> bool {
    spec.id == FLUSHALL || spec.id == FLUSHDB
}

/// The name of a command as the audit log shows it, such as `CONFIG SET`.
pub(crate) fn audited_name(spec: &Spec) -> String {
    spec.name.replace('|', " ").to_ascii_uppercase()
}

/// The outcome of the command with this reply.
pub(crate) fn outcome_of(reply: &[u8]) -> &str {
    outcomes(reply).next().flatten().unwrap_or(OK)
}

impl NodeContext {
    /// Records an event if `guard.audit` asks for its kind.
    pub fn record(&self, event: &Event<'_>) {
        if self.audit.records(event.kind) {
            self.audit.record(event, self.audit_stamp());
        }
    }

    /// The present time and state of the cluster.
    pub(crate) fn audit_stamp(&self) -> Stamp {
        let view = self.views.get();
        Stamp {
            at_ms: clock::now().0,
            monotonic_ms: clock::monotonic_nanos() / 1_000_000,
            node: view.as_ref().map(|view| view.me().number()),
            revision: view.as_ref().map(|view| view.state().revision),
        }
    }
}

impl Answer<'_> {
    /// Writes a reply that was captured from this answer, and whose errors are counted already.
    pub(crate) fn pass_on(&mut self, reply: &[u8]) {
        match outcomes(reply).next().flatten() {
            Some(text) => self.repeated_error(text),
            None => self.raw(reply),
        }
    }
}

impl Dispatch<'_> {
    /// The caller's database, as the object of FLUSHDB.
    pub(crate) fn flushed_database(&self, spec: &Spec) -> Option<String> {
        (spec.id == FLUSHDB).then(|| format!("database {}", self.caller.database.number()))
    }

    /// Records a flush. The node of a client records those that it forwards, except in scripts.
    /// The entry is written when the batch is committed.
    #[cold]
    pub(crate) fn audit_flush(
        &self,
        spec: &Spec,
        via: Via,
        client: &dyn ClientSession,
        outcome: &str,
    ) {
        let (via, address) = match self.caller.origin {
            Origin::Client => (via, client.address()),
            Origin::Loopback | Origin::Peer if via == Via::Script => (via, None),
            Origin::Peer => (Via::Peer, None),
            Origin::Loopback => return,
        };
        if !self.node.audit.records(Kind::Change) {
            return;
        }
        let (user, object) = (self.node.acl.user(self.caller.user), self.flushed_database(spec));
        let request_id = client.request_id();
        let event = Event {
            kind: Kind::Change,
            user: user.as_ref().map(|user| user.name()),
            address,
            via,
            command: &audited_name(spec),
            object: object.as_deref(),
            request_id: request_id.as_deref(),
            outcome,
        };
        self.node.audit.defer(&event, self.node.audit_stamp());
        self.has_audit_entries.set(true);
    }

    /// Writes the recorded flushes. Call it when no shard is locked, since it waits for the file.
    #[inline]
    pub(super) fn write_audit_entries(&self) {
        if self.has_audit_entries.get() {
            self.node.audit.flush();
        }
    }
}

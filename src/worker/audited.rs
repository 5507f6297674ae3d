//! Records a client's command in the audit log once its outcome is known, which may be only when
//! another node has replied.

use super::{Session, Shared};
use crate::audit::{Event, Kind, OK, Via};
use crate::dispatch::{Dispatch, audited_name, is_flush, outcome_of};
use crabcache_protocol::command::spec::Spec;
use futures_util::StreamExt;
use std::net::SocketAddr;
use std::sync::Arc;

const UNKNOWN: &str = "unknown: the connection ended before the reply";

/// A command that has begun. If this is dropped without an outcome, that is recorded as unknown.
pub(crate) struct Audited {
    shared: Arc<Shared>,
    kind: Kind,
    user: Option<String>,
    address: SocketAddr,
    via: Via,
    command: String,
    object: Option<String>,
    outcome: Option<String>,
    request_id: Option<String>,
    /// Whether the command was to be recorded when it began. It may turn the log off.
    was_wanted: bool,
    /// Whether it has secret arguments, which its error might quote.
    pub(crate) has_secrets: bool,
    /// Whether it succeeds by ending the node, without a reply.
    pub(crate) ends_node: bool,
}

impl Audited {
    /// Begins a command of a session; `command` must be redacted.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        session: &Session,
        (kind, via): (Kind, Via),
        command: String,
    ) -> Audited {
        Audited {
            shared: shared.clone(),
            kind,
            user: session.client.user().map(|user| user.name().into()),
            address: session.client.peer,
            via,
            command,
            object: None,
            outcome: None,
            request_id: session.client.request_id(),
            was_wanted: shared.audit.records(kind),
            has_secrets: false,
            ends_node: false,
        }
    }

    /// Begins a command that is forwarded, if it is a flush.
    pub(super) fn flush(
        (shared, dispatch): (&Arc<Shared>, &Dispatch<'_>),
        session: &Session,
        spec: &Spec,
        via: Via,
    ) -> Option<Audited> {
        is_flush(spec).then(|| {
            let mut audited =
                Audited::new(shared, session, (Kind::Change, via), audited_name(spec));
            audited.object = dispatch.flushed_database(spec);
            audited
        })
    }

    /// Records the command with this outcome.
    pub(crate) fn end(mut self, outcome: &str) {
        self.outcome = Some(match outcome.split_once(' ').filter(|_| self.has_secrets) {
            Some((code, _)) => format!("{code} (redacted)"),
            None => outcome.into(),
        });
    }

    /// Records the command when the first part of the session's reply is there, before it is sent.
    pub(crate) fn end_later(self, session: &Session) {
        if let Some(pending) = &mut *session.client.pending.lock() {
            let reply =
                std::mem::replace(&mut pending.answer, Box::pin(futures_util::stream::empty()));
            let mut audited = Some(self);
            pending.answer = Box::pin(reply.inspect(move |part| {
                if let Some(audited) = audited.take().filter(|_| !part.is_empty()) {
                    audited.end(outcome_of(part));
                }
            }));
        }
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        let shared = &self.shared;
        if !self.was_wanted && !shared.audit.records(self.kind) {
            return;
        }
        let has_ended_node = self.ends_node && shared.status.flags().is_ending();
        let event = Event {
            kind: self.kind,
            user: self.user.as_deref(),
            address: Some(self.address),
            via: self.via,
            request_id: self.request_id.as_deref(),
            command: &self.command,
            object: self.object.as_deref(),
            outcome: self.outcome.as_deref().unwrap_or(if has_ended_node { OK } else { UNKNOWN }),
        };
        shared.audit.record(&event, shared.audit_stamp());
    }
}

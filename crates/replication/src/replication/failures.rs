//! Logs why the full sync of a group fails repeatedly. A single failure is normal, for example
//! while the primary changes.

use super::{Driver, Host};
use crate::limits::{RESYNC_FAILURES_LOGGED_MIN, RESYNC_WARNING_MS};
use crate::logging::log;
use cluster::message::{Message, ResyncDone};
use cluster::node::NodeId;
use cluster::replication::Input;
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeMap;

const UNEXPECTED: &str = "this node knows another primary or epoch, or is stopping";
const NO_MEMORY: &str = "the copy does not fit into memory.max_memory";

#[derive(Default)]
pub(super) struct ResyncFailures {
    /// Consecutive failures with each other node, in either direction.
    counts: BTreeMap<(NodeId, Group), u32>,
    /// The reason that applies if this node refuses the group's incoming sync now.
    reasons: BTreeMap<Group, &'static str>,
    logged: Option<Millis>,
}

impl ResyncFailures {
    /// Notes the result of an incoming sync, which this node sends to the primary.
    pub(super) fn note_reply(&mut self, to: NodeId, message: &Message<'_>, now: Millis) {
        if let Message::ResyncDone(done) = message {
            let reason = self.reasons.remove(&done.group).unwrap_or(UNEXPECTED);
            self.note(to, done.group, (!done.complete).then_some(reason), now);
        }
    }

    /// Notes the result of an outgoing sync.
    pub(super) fn note_result(&mut self, from: NodeId, done: &ResyncDone, now: Millis) {
        let reason = "the replica refused it, and logs why";
        self.note(from, done.group, (!done.complete).then_some(reason), now);
    }

    fn note(&mut self, node: NodeId, group: Group, reason: Option<&str>, now: Millis) {
        if let Some(failures) = self.count((node, group), reason.is_some(), now) {
            let (node, group) = (node.number(), group.number());
            log!(WARN, node, group, failures, reason, "a full sync keeps failing");
        }
    }

    /// Returns the number of consecutive failures if it is time to log it.
    fn count(&mut self, link: (NodeId, Group), has_failed: bool, now: Millis) -> Option<u32> {
        if !has_failed {
            self.counts.remove(&link);
            return None;
        }
        let count = self.counts.entry(link).or_default();
        *count = count.saturating_add(1);
        let is_recent = self.logged.is_some_and(|at| now.since(at) < RESYNC_WARNING_MS);
        if *count < RESYNC_FAILURES_LOGGED_MIN || is_recent {
            return None;
        }
        self.logged = Some(now);
        Some(*count)
    }
}

impl<H: Host> Driver<H> {
    /// Notes an event that may end a full sync, before replication handles it.
    pub(super) fn note_resync_event(&mut self, input: &Input<'_>) {
        let awaits = |group, id| self.core_is(|core| core.awaits(group, id));
        let (group, reason) = match *input {
            Input::ResyncFailed(to, group, _) => {
                let reason = "the replica or the link ended the stream, or writes outpaced it";
                return self.host.lock().failures.note(to, group, Some(reason), self.host.now());
            }
            Input::Message(_, Message::ResyncEnd(ref end)) => match awaits(end.group, end.id) {
                true => (end.group, "this node has later records than the primary's copy"),
                false => (end.group, UNEXPECTED),
            },
            Input::ResyncRefused(_, group, _) if self.intake.has_refused(group) => {
                (group, NO_MEMORY)
            }
            Input::ResyncRefused(_, group, _) if self.host.is_log_stuck() => {
                (group, "this node's WAL cannot be written")
            }
            Input::ResyncRefused(_, group, id) => match awaits(group, id) {
                true => (group, "the copy is invalid, or cannot replace this node's old one yet"),
                false => (group, UNEXPECTED),
            },
            Input::Verified(ref end, false) => match self.intake.has_refused(end.group) {
                true => (end.group, NO_MEMORY),
                false => (end.group, "the copy does not match the primary's digest"),
            },
            Input::Saved(group, _, false) => (group, "the copy cannot be written to data.dir"),
            _ => return,
        };
        self.host.lock().failures.reasons.insert(group, reason);
    }
}

#[cfg(test)]
mod tests {
    use super::{Group, Millis, NodeId, RESYNC_WARNING_MS, ResyncFailures};

    #[test]
    fn only_repeated_failures_are_logged_and_not_too_often() {
        let mut failures = ResyncFailures::default();
        let link = (NodeId::new(1).unwrap(), Group::new(0).unwrap());
        let mut count = |has_failed, ms| failures.count(link, has_failed, Millis(ms));
        assert_eq!([true, true, false, true, true].map(|it| count(it, 0)), [None; 5]);
        assert_eq!([0, 1, RESYNC_WARNING_MS].map(|ms| count(true, ms)), [Some(3), None, Some(5)]);
    }
}

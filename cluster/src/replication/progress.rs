//! A primary's reports to its replicas, which prepare them for a failover.
//!
//! A replica keeps the records that another in-sync replica may lack, because as the next primary
//! it would have to send them. The primary reports when that is no longer necessary. It also tells
//! learners when they have all its records. If it then loses its lease, and so cannot add them to
//! the in-sync set, they can still take over without a loss.

use super::led::{Led, LinkState};
use super::{Output, Piece, Replication};
use crate::message::{Acked, Message};
use crate::mutant::Mutant;
use crate::node::{Member, NodeId};
use crate::record::Seq;
use crate::slot::Group;
use crate::time::Millis;

/// The time between two reports.
const REPORT_MS: u64 = 100;
/// How long a learner counts as caught up after a report.
const CAUGHT_UP_MS: u64 = 300;

impl<P: Piece> Replication<P> {
    /// Whether this node had all records of the group's primary a moment ago, although it is not
    /// in the in-sync set.
    pub fn is_caught_up(&self, group: Group, now: Millis) -> bool {
        let held = self.held(group);
        held.position.is_some() && held.caught_up.is_some_and(|at| now.since(at) < CAUGHT_UP_MS)
    }

    /// The record after which this node keeps all others of the group, even if no replica is
    /// waiting for them.
    pub(super) fn reserved_after(&self, group: Group) -> Seq {
        let held = self.held(group);
        match self.led.get(group) {
            _ if Mutant::NoRecordsForSuccessor.is_on() => Seq(u64::MAX),
            Some(led) if self.is_sync(group) => led.commit.seq,
            None if held.has_siblings => held.replicated,
            _ => Seq(u64::MAX),
        }
    }

    /// Sends the reports that are due.
    pub(super) fn report_progress(&mut self, now: Millis) {
        if now.since(self.progress_reported) < REPORT_MS {
            return;
        }
        self.progress_reported = now;
        let up = |(&node, peer): (&NodeId, &super::PeerState)| {
            Some(Member { node, incarnation: peer.up? })
        };
        for member in self.peers.iter().filter_map(up).collect::<Vec<_>>() {
            let (mut replicated, mut caught_up) = (Vec::new(), Vec::new());
            for group in Group::with_pinned() {
                let Some(led) = self.led.get(group) else { continue };
                let Some(acked) = self.acked_by(member.node, group) else { continue };
                let entry = |seq| Acked { group, epoch: led.epoch, seq };
                if acked == led.last && !self.is_sync(group) && !led.in_sync.contains(&member) {
                    caught_up.push(entry(acked));
                }
                let Some(entry) = self.replicated(group, led).map(entry) else { continue };
                let link = self.peers.get_mut(&member.node).and_then(|peer| peer.link(group));
                if let Some(link) = link.filter(|link| link.replicated < entry.seq) {
                    link.replicated = entry.seq;
                    replicated.push(entry);
                }
            }
            let messages = [
                (!replicated.is_empty()).then_some(Message::Replicated(replicated)),
                (!caught_up.is_empty()).then_some(Message::CaughtUp(caught_up)),
            ];
            self.outputs
                .extend(messages.into_iter().flatten().map(|it| Output::Send(member.node, it)));
        }
    }

    /// The last record that no in-sync replica can still ask for. `None` if that is unknown, or if
    /// the group has only one replica, which keeps nothing.
    fn replicated(&self, group: Group, led: &Led) -> Option<Seq> {
        led.holders().nth(2)?;
        if self.is_sync(group) {
            return Some(led.commit.seq);
        }
        let mut others = led.in_sync.iter().filter(|member| member.node != self.me.node);
        others.try_fold(led.last, |last, member| match self.link(member.node, group)?.state {
            LinkState::Streaming { acked, .. } => Some(last.min(acked)),
            LinkState::Queued(_) | LinkState::Resyncing { .. } => Some(last),
            LinkState::Waiting => None,
        })
    }

    /// Handles an entry of [`Message::Replicated`].
    pub(super) fn note_replicated(&mut self, from: NodeId, entry: &Acked) {
        let held = self.held_mut(entry.group);
        if held.follows(from) && held.epoch == entry.epoch {
            held.replicated = entry.seq;
        }
    }

    /// Handles an entry of [`Message::CaughtUp`].
    pub(super) fn note_caught_up(&mut self, from: NodeId, entry: &Acked, now: Millis) {
        let held = self.held_mut(entry.group);
        let has_all = |own: Acked| own.epoch == entry.epoch && own.seq >= entry.seq;
        if held.follows(from) && held.acked(entry.group).is_some_and(has_all) {
            held.caught_up = Some(now);
        }
    }
}

//! Decides when a replica may empty its copy of a group, because a resync does not fit beside it.
//!
//! The replica asks its primary, since only the primary knows whether a proposal may still add the
//! replica to the in-sync set, and what the other replicas are doing. The primary first takes the
//! replica out of that set, and lets the replicas of a group take turns.

use super::led::{Led, Link, LinkState};
use super::{Output, Piece, Replication};
use crate::control::Change;
use crate::discard::{Grounds, may_discard};
use crate::message::Message;
use crate::mutant::Mutant;
use crate::node::NodeId;
use crate::record::Seq;
use crate::slot::Group;
use crate::time::Millis;

/// How long a rebuild waits for another replica to connect, or to enter the in-sync set.
pub const REBUILD_WAIT_MS_MAX: u64 = 5_000;
/// A rebuild no longer waits for a replica whose resync has failed this many times in a row.
const REBUILD_FAILURES_MAX: u32 = 6;

impl<P: Piece> Replication<P> {
    /// Reports that an incoming resync does not fit beside the old data. Pass in no more of it
    /// while [`Replication::awaits_discard`]. It then continues after [`Output::Discard`], or is no
    /// longer taken.
    pub fn request_discard(&mut self, from: NodeId, group: Group, id: u64) {
        if !self.takes_chunk(from, group, id) {
            return;
        }
        self.held_mut(group).requested_discard = Some(id);
        self.outputs.push_back(Output::Send(from, Message::DiscardRequest { group, id }));
    }

    /// Whether the incoming resync of the group waits for the primary's decision.
    pub fn awaits_discard(&self, group: Group) -> bool {
        self.held(group).requested_discard.is_some_and(|id| self.awaits(group, id))
    }

    /// Whether this node is in the group's in-sync set, as far as it knows.
    pub fn is_in_sync(&self, group: Group) -> bool {
        self.held(group).is_in_sync
    }

    /// Handles [`Message::DiscardReply`].
    pub(super) fn discard_decided(
        &mut self,
        from: NodeId,
        group: Group,
        id: u64,
        is_granted: bool,
    ) {
        if !self.takes_chunk(from, group, id) || !self.awaits_discard(group) {
            return;
        }
        self.held_mut(group).requested_discard = None;
        if is_granted {
            self.void(group);
            self.outputs.push_back(Output::Discard(group));
        } else {
            self.held_mut(group).stop_receiving();
        }
    }

    /// Handles [`Message::DiscardRequest`]. After a denial, the resync starts again as soon as the
    /// request would be granted.
    pub(super) fn discard_requested(&mut self, from: NodeId, group: Group, id: u64, now: Millis) {
        let mut is_granted = self.may_rebuild(from, group, now);
        match self.resyncing(from, group, id) {
            // What the replica had stored must not count towards its return to the in-sync set.
            Some(link) if is_granted => (link.awaits_rebuild, link.stored) = (false, Seq(0)),
            Some(link) => {
                link.awaits_rebuild = true;
                self.outputs.push_back(Output::CancelResync(from, group, id));
                self.resync_failed(from, group, id, now);
            }
            None => is_granted = false,
        }
        self.outputs.push_back(Output::Send(from, Message::DiscardReply { group, id, is_granted }));
    }

    /// Whether the replica may empty its copy now.
    pub(super) fn may_rebuild(&self, node: NodeId, group: Group, now: Millis) -> bool {
        let led = self.led.get(group);
        let is_in_sync = led.is_some_and(|led| may_be_in_sync(led, node));
        may_discard(Grounds::Redundant { is_in_sync, primary_holds: led.is_some() })
            && led.is_some_and(|led| self.has_turn(node, group, led, now))
    }

    /// The change that takes the next replica to be rebuilt out of the in-sync set.
    pub(super) fn demotion(&self, group: Group, led: &Led, now: Millis) -> Option<Change> {
        let remove = led.holders().find(|&node| {
            self.link(node, group).is_some_and(|link| link.awaits_rebuild)
                && may_be_in_sync(led, node)
                && self.has_turn(node, group, led, now)
        })?;
        Some(Change::Demote { by: self.me, remove })
    }

    /// Whether another replica can take this one's place in a failover, or none is about to.
    fn has_turn(&self, node: NodeId, group: Group, led: &Led, now: Millis) -> bool {
        let others = || led.holders().filter(|other| ![node, self.me.node].contains(other));
        let is_substitute = |other: NodeId| {
            self.acked_by(other, group).is_some() && (led.is_member(other) || !led.is_member(node))
        };
        let rank = |node: NodeId| (led.is_member(node), node);
        let is_recent = |at: Millis| now.since(at) < REBUILD_WAIT_MS_MAX;
        let goes_first = |other: NodeId| match self.link(other, group) {
            None => is_recent(led.since),
            Some(Link {
                state: LinkState::Waiting | LinkState::Streaming { .. }, well, ..
            }) => is_recent(*well),
            Some(link) if link.awaits_rebuild => rank(other) < rank(node),
            Some(link) => link.failures < REBUILD_FAILURES_MAX,
        };
        others().any(is_substitute) || !others().any(goes_first)
    }
}

fn may_be_in_sync(led: &Led, node: NodeId) -> bool {
    led.is_member(node) || led.expanding.contains(&node) && !Mutant::DiscardWhileExpanding.is_on()
}

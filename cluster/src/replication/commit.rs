//! When the replies of a synchronous group may be sent, and how its in-sync set changes.
//!
//! The *required* members are the in-sync set as this node has applied it, plus a learner that may
//! be in it by now. They include every node that can be promoted. A record is committed once all of
//! them have stored it in the current epoch, so durability depends on no clock. Reads also need a
//! lease from each of them; see `leases`.

use super::led::{Led, Link};
use super::{Piece, Replication};
use crate::control::{Change, Position};
use crate::message::Acked;
use crate::mutant::Mutant;
use crate::node::{Member, NodeId};
use crate::record::{Epoch, Seq};
use crate::slot::Group;
use crate::time::Millis;

/// The progress of one epoch of a group on its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// The epoch.
    pub epoch: Epoch,
    /// The last record that all other required members have stored.
    pub seq: Seq,
    /// No failover commits anything before this time.
    pub lease: Millis,
    /// Whether the epoch is over, so that nothing advances any more.
    pub has_ended: bool,
}

/// Whether a reply may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyState {
    /// Yes.
    Ready,
    /// Not yet.
    Waiting,
    /// Never: it is unknown whether its writes took effect.
    Lost,
}

impl Commit {
    /// Whether a command of this epoch that begins now can expect a reply.
    #[inline]
    pub fn is_open(&self, epoch: Epoch, now: Millis) -> bool {
        // An unlimited lease is left over from asynchronous mode.
        self.epoch == epoch && now < self.lease && self.lease < Millis(u64::MAX)
    }

    /// Decides on a reply that reflects the log up to `at`. `began` is a time between the arrival
    /// of its request and its execution.
    #[inline]
    pub fn judge(&self, at: Position, began: Millis) -> ReplyState {
        // Sequence numbers are reused after a failover.
        let epoch = if Mutant::WaitWithoutEpoch.is_on() { self.epoch } else { at.epoch };
        let is_leased = began < self.lease || Mutant::NoInSyncLease.is_on();
        if self.epoch == epoch && at.seq <= self.seq && is_leased {
            ReplyState::Ready
        } else if self.epoch > epoch || self.epoch == epoch && self.has_ended {
            ReplyState::Lost
        } else {
            ReplyState::Waiting
        }
    }
}

/// A learner that is required already, so that it lacks nothing when it enters the in-sync set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    member: Member,
    /// Nothing after this record was committed without it.
    goal: Seq,
    /// Whether `Expand` was proposed. Then only a new version of the group releases it.
    is_proposed: bool,
}

impl<P: Piece> Replication<P> {
    /// Reports the groups whose [`Commit`] has changed. Call it before [`Replication::poll`].
    pub fn poll_commits(&mut self, now: Millis, mut publish: impl FnMut(Group, Commit)) {
        self.final_commits.drain(..).for_each(|(group, commit)| publish(group, commit));
        if self.advancing.is_empty() {
            return;
        }
        for group in std::mem::take(&mut self.advancing).intersection(&self.led_sync).iter() {
            let Some(led) = self.led.get(group) else { continue };
            let commit = self.next_commit(group, led, now).unwrap_or(led.commit);
            self.led.get_mut(group).into_iter().for_each(|led| led.commit = commit);
            publish(group, commit);
            self.handover_acked(group, now);
        }
    }

    /// The age of the oldest uncommitted record, to within a tick or two.
    pub fn commit_lag_ms(&self, now: Millis) -> u64 {
        let led = self.led_sync.iter().filter_map(|group| self.led.get(group));
        let waiting = led.filter_map(|led| led.awaited.filter(|(seq, _)| led.commit.seq < *seq));
        waiting.map(|(_, since)| now.since(since)).max().unwrap_or(0)
    }

    fn next_commit(&self, group: Group, led: &Led, now: Millis) -> Option<Commit> {
        let is_short = led.in_sync.len() < self.min_isr && !Mutant::CommitBelowMinIsr.is_on();
        if is_short || now < led.held_until {
            return None;
        }
        let (mut seq, mut lease) = (led.last, self.leases.own());
        let pending = led.pending.map(|pending| pending.member);
        for member in led.in_sync.iter().copied().chain(pending).filter(|it| *it != self.me) {
            let skips = |mutant: Mutant| mutant.is_on() && Some(member) == pending;
            if !skips(Mutant::PendingIgnoredForCommits) {
                seq = seq.min(self.stored_by(member, group));
            }
            if !skips(Mutant::PendingIgnoredForLease) {
                lease = lease.min(self.leases.grants.of(member));
            }
        }
        // Without a lease, new commands are refused instead of piling up with unknown outcomes.
        if seq < led.first || self.overdue(led, now).is_some_and(|overdue| seq < overdue) {
            lease = Millis(0);
        }
        let Commit { seq: committed, lease: leased, .. } = led.commit;
        Some(Commit { seq: seq.max(committed), lease: lease.max(leased), ..led.commit })
    }

    /// A record that the members should have stored by now.
    fn overdue(&self, led: &Led, now: Millis) -> Option<Seq> {
        let (seq, since) = led.awaited?;
        (now.since(since) >= self.in_sync_timeout_ms).then_some(seq)
    }

    /// The last record of the current epoch that a member has stored, or 0.
    fn stored_by(&self, member: Member, group: Group) -> Seq {
        let peer = self.peers.get(&member.node).filter(|peer| peer.up == Some(member.incarnation));
        let link = peer.and_then(|peer| peer.links.get(usize::from(group.number())));
        link.map_or(Seq(0), |link: &Link| link.stored)
    }

    /// Handles an entry of [`crate::message::Message::Stored`].
    pub(super) fn stored(&mut self, from: NodeId, ack: &Acked, now: Millis) {
        self.acked(from, ack, now);
        let led = self.led.get(ack.group).filter(|led| led.epoch == ack.epoch);
        if led.is_some_and(|led| led.first <= ack.seq)
            && let Some(link) = self.peers.get_mut(&from).and_then(|peer| peer.link(ack.group))
            && let Some(acked) = link.state.acked()
        {
            link.stored = link.stored.max(ack.seq.min(acked));
            self.advancing.insert(ack.group);
        }
    }

    /// Follows the modes of the groups that this node leads.
    pub(super) fn apply_modes(&mut self) {
        let before = std::mem::take(&mut self.led_sync);
        let groups = self.synchronous.iter().flat_map(|database| database.groups());
        self.led_sync = groups.filter(|group| self.led.get(*group).is_some()).collect();
        for group in before.iter().filter(|group| !self.led_sync.contains(*group)) {
            // The group has become asynchronous, so its replies need not wait any longer.
            let Some(led) = self.led.get_mut(group) else { continue };
            (led.commit, led.awaited) = (Commit { epoch: led.epoch, ..Commit::default() }, None);
            let open = Commit { seq: Seq(u64::MAX), lease: Millis(u64::MAX), ..led.commit };
            self.final_commits.push((group, open));
        }
        self.advancing = self.led_sync.clone();
        let led = self.led_sync.iter().filter_map(|group| self.led.get(group));
        self.leases.set_partners(led.flat_map(Led::holders).filter(|node| *node != self.me.node));
    }

    /// Notes which records are awaited since when, and returns whether some group cannot serve.
    pub(super) fn tick_commits(&mut self, now: Millis) -> bool {
        let mut is_blocked = false;
        for group in self.led_sync.iter() {
            let Some(led) = self.led.get_mut(group) else { continue };
            if led.awaited.is_none_or(|(seq, _)| seq <= led.commit.seq) {
                led.awaited = (led.commit.seq < led.last).then_some((led.last, now));
            }
            if led.commit.lease <= now {
                is_blocked = true;
                self.advancing.insert(group);
                self.restless.insert(group);
            }
        }
        is_blocked
    }

    /// Whether a required member holds up the group, or is about to.
    fn is_failing(&self, member: Member, group: Group, led: &Led, now: Millis) -> bool {
        self.ending.contains(&member.node) && !self.all_end()
            || self.leases.unanswered_ms(member.node, now) >= self.in_sync_timeout_ms
            || self.overdue(led, now).is_some_and(|seq| self.stored_by(member, group) < seq)
    }

    /// The next change of a synchronous group's in-sync set.
    pub(super) fn next_sync_change(&mut self, group: Group, now: Millis) -> Option<Change> {
        let (led, by) = (self.led.get(group)?, self.me);
        let is_failing = |member| member != by && self.is_failing(member, group, led, now);
        let failing = led.in_sync.iter().copied().find(|member| is_failing(*member));
        if let Some(member) = failing.filter(|_| led.in_sync.len() > self.min_isr) {
            if Mutant::ShrinkWhenProposed.is_on() {
                self.led.get_mut(group)?.in_sync.retain(|other| *other != member);
            }
            return Some(Change::Shrink { by, remove: member.node, clear: true });
        }
        let is_bound = |it: &Pending| it.is_proposed && !Mutant::PendingForgotten.is_on();
        let kept = led.pending.filter(|pending| is_bound(pending) || !is_failing(pending.member));
        let mut pending = kept.or_else(|| {
            // A new member has promised the previous primary nothing.
            let mut near = self.near_learners(group, led, now).filter(|_| led.held_until <= now);
            let member = near.find(|member| !is_failing(*member))?;
            Some(Pending { member, goal: led.last.max(led.first), is_proposed: false })
        });
        if let Some(Pending { member, goal, is_proposed }) = &mut pending {
            let has_all = *goal <= self.stored_by(*member, group);
            let has_granted = led.commit.lease <= self.leases.grants.of(*member);
            // Otherwise it may yet apply an earlier removal, and drop its copy as a member.
            let peer = self.peers.get(&member.node);
            let is_informed = peer.is_some_and(|peer| led.state_version <= peer.state_version);
            self.leases.is_urgent |= !is_informed;
            *is_proposed |=
                has_all && has_granted && is_informed || Mutant::ExpandWhileLagging.is_on();
        }
        self.led.get_mut(group)?.pending = pending;
        self.advancing.insert(group);
        let add = pending.filter(|pending| pending.is_proposed)?.member;
        Some(Change::Expand { by, add, clear: true })
    }
}

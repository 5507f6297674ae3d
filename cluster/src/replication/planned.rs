//! A primary's proposals for its groups: changes of the in-sync set, and handovers. Does not choose
//! targets; those come from the planner.

use super::led::{Led, LinkState};
use super::{
    FENCE_LAG_MAX, FENCE_LAG_MS_MAX, FENCE_MS_MAX, FENCE_RETRY_MS, FENCED_MAX,
    LEAVE_SILENCE_MS_MAX, Output, PLANNED_BLOCKED_MS, PLANNED_MS, PROPOSE_RETRY_MS, Piece,
    Replication, ReplyState,
};
use crate::control::{CHANGES_MAX, Change, GroupChange, GroupConfig, Position};
use crate::liveness::Fitness;
use crate::mutant::Mutant;
use crate::node::{Member, NodeId};
use crate::record::Seq;
use crate::slot::Group;
use crate::time::Millis;

/// A hand-over under way: nothing is executed on the group.
#[derive(Debug)]
pub(super) struct Fence {
    to: Member,
    since: Millis,
    /// Where the log has ended, once that is known.
    pub(super) stopped: Option<Position>,
    /// Whether the handover was ever proposed. If so, only the control state decides its outcome.
    proposed: bool,
}

impl<P: Piece> Replication<P> {
    pub(super) fn tick_planned(&mut self, now: Millis) {
        self.resign(now);
        self.report_restarted(now);
        let interval_ms = if self.tick_commits(now) { PLANNED_BLOCKED_MS } else { PLANNED_MS };
        let groups = self.restless.clone();
        groups.iter().for_each(|group| self.abort_fence(group, now));
        let is_due = now.since(self.planned) >= interval_ms || self.leaving;
        if is_due {
            self.planned = now;
        } else if !self.is_batch_complete(now) {
            return;
        }
        let mut changes = Vec::new();
        let is_fenced = |group| self.led.get(group).is_some_and(|led| led.fence.is_some());
        let mut fenced = groups.iter().filter(|group| is_fenced(*group)).count();
        for group in groups.iter() {
            if !is_due && !self.can_advance(group, now) {
                continue;
            }
            let Some(led) = self.led.get(group).filter(|led| !self.rests(group, led, now)) else {
                self.restless.remove(group);
                continue;
            };
            if led.awaits_proposal(now) {
                continue;
            }
            let demotion = self.demotion(group, led, now);
            let change = match &led.fence {
                Some(fence) if fence.proposed => Some(self.handover(fence.to)),
                Some(_) => None,
                None if demotion.is_some() => demotion,
                None if self.is_sync(group) => self.next_sync_change(group, now),
                None => self
                    .shrink(group, led, now)
                    .or_else(|| self.expand(group, led, now))
                    .or_else(|| self.recruit(group, led)),
            };
            if let Some(change) = change {
                changes.push(self.proposal(group, change, now));
            } else if (fenced < FENCED_MAX || self.leaving) && self.begin_fence(group, now) {
                fenced += 1;
            }
        }
        self.proposals.extend(changes);
    }

    /// Whether waiting would add nothing to the next proposal, because no resync is in progress and
    /// all earlier proposals are decided. The latter also keeps a slow leader from being flooded.
    fn is_batch_complete(&self, now: Millis) -> bool {
        let awaits = |group| self.led.get(group).is_some_and(|led| led.awaits_proposal(now));
        self.resyncs.is_empty() && !self.restless.iter().any(awaits)
    }

    /// Whether a learner of the group has caught up, or its next primary is in sync.
    fn can_advance(&self, group: Group, now: Millis) -> bool {
        self.led.get(group).is_some_and(|led| {
            let moves_away = led.wanted != Some(self.me.node) && self.heir(group, led).is_some();
            moves_away || self.near_learners(group, led, now).next().is_some()
        })
    }

    /// Whether this node was chosen to lead a group with existing data, but has lost its complete
    /// replica since it reported its position.
    pub(super) fn has_lost(&self, group: Group, config: &GroupConfig) -> bool {
        let has_copy = self.led.get(group).is_some() || self.held(group).position.is_some();
        let lacks_items = self.is_sync(group) && self.held(group).is_incomplete;
        (!has_copy || lacks_items) && config.epoch != config.emptied
    }

    /// Proposes to resign from groups whose data this node has lost, so that the most up-to-date
    /// replica takes over.
    fn resign(&mut self, now: Millis) {
        let (by, groups) = (self.me, &self.groups);
        for (&group, proposed) in &mut self.vacant {
            if proposed.is_none_or(|at| now.since(at) >= PROPOSE_RETRY_MS) {
                *proposed = Some(now);
                let version = groups[index(group)].version;
                self.proposals.push(GroupChange { group, version, change: Change::Resign { by } });
            }
        }
    }

    /// Reports that this node goes on without replicas of pinned databases that have restarted, so
    /// that they count as stale until they are in sync again. They are learners already, so the
    /// proposal is rejected; only its arrival matters.
    fn report_restarted(&mut self, now: Millis) {
        let is_due = self.restarted_reported.is_none_or(|at| now.since(at) >= PROPOSE_RETRY_MS);
        if self.restarted.is_empty() || !is_due {
            return;
        }
        self.restarted_reported = Some(now);
        for &(group, remove) in &self.restarted {
            let Some(led) = self.led.get(group) else { continue };
            let change = Change::Shrink { by: self.me, remove, clear: true };
            self.proposals.push(GroupChange { group, version: led.version, change });
        }
    }

    /// Whether the group needs no work: no handover is due, and all replicas have caught up.
    fn rests(&self, group: Group, led: &Led, now: Millis) -> bool {
        let is_ending = |node| self.ending.contains(&node);
        if self.is_sync(group) && (led.commit.lease <= now || led.holders().any(is_ending)) {
            return false;
        }
        let is_primary = match self.leaving {
            true => {
                let ends = |node| self.ending.contains(&node) && !self.all_end();
                let has_replica = led.in_sync.len() > 1;
                has_replica && self.heir(group, led).is_none() && !led.holders().any(ends)
            }
            false => led.wanted.is_none_or(|node| node == self.me.node),
        };
        let others = || led.in_sync.iter().filter(|member| member.node != self.me.node);
        let is_complete = |member: &Member| {
            let link = self.peers.get(&member.node).and_then(|peer| peer.links.get(index(group)));
            link.is_some_and(|link| link.state.acked() == Some(led.last))
        };
        is_primary && led.learners.is_empty() && led.fence.is_none() && others().all(is_complete)
    }

    /// The next batch of proposals. Polled after the outputs that may add more, so that groups
    /// handed over together need only one command.
    pub(super) fn poll_proposals(&mut self) -> Option<Output> {
        let count = self.proposals.len().min(CHANGES_MAX);
        (count > 0).then(|| Output::Propose(self.proposals.drain(..count).collect()))
    }

    fn proposal(&mut self, group: Group, change: Change, now: Millis) -> GroupChange {
        let led = self.led.get_mut(group);
        let version = led.map_or(0, |led| {
            led.proposed = Some(now);
            if let Change::Expand { add, .. } = change
                && !led.expanding.contains(&add.node)
            {
                led.expanding.push(add.node);
            }
            led.version
        });
        GroupChange { group, version, change }
    }

    fn handover(&self, to: Member) -> Change {
        Change::Handover { by: self.me, to, clear: true }
    }

    /// Proposes to remove an in-sync member that has been silent for too long, or that is shutting
    /// down together with this node, so that another node gets a replica.
    fn shrink(&self, group: Group, led: &Led, now: Millis) -> Option<Change> {
        let mut others = led.in_sync.iter().filter(|member| member.node != self.me.node);
        let ends = |node| self.leaving && self.ending.contains(&node) && !self.all_end();
        let is_out = |node| ends(node) || self.is_silent(group, led, node, now);
        let remove = others.find(|member| is_out(member.node))?.node;
        Some(Change::Shrink { by: self.me, remove, clear: true })
    }

    /// Whether the node lags and has not acknowledged anything for too long.
    fn is_silent(&self, group: Group, led: &Led, node: NodeId, now: Millis) -> bool {
        let link = self.peers.get(&node).and_then(|peer| peer.links.get(index(group)));
        let well = link.map_or(led.since, |link| link.well.max(led.since));
        let has_all = link.is_some_and(|link| link.state.acked() == Some(led.last));
        !has_all && now.since(well) >= self.in_sync_timeout_ms
    }

    /// Proposes to add a learner to the in-sync set.
    fn expand(&self, group: Group, led: &Led, now: Millis) -> Option<Change> {
        let add = self.near_learners(group, led, now).next()?;
        Some(Change::Expand { by: self.me, add, clear: true })
    }

    /// The learners that have caught up once, lag little and are still making progress.
    pub(super) fn near_learners(
        &self,
        group: Group,
        led: &Led,
        now: Millis,
    ) -> impl Iterator<Item = Member> {
        let is_near = move |node: &NodeId| {
            self.is_able(*node)
                && !self.is_silent(group, led, *node, now)
                && self.is_near(group, led, *node, now)
        };
        led.learners.iter().copied().filter(is_near).filter_map(|node| self.current(node))
    }

    /// The node's registered incarnation, if that is the one connected.
    fn current(&self, node: NodeId) -> Option<Member> {
        let incarnation = *self.incarnations.get(&node)?;
        let up = self.peers.get(&node)?.up?;
        (up == incarnation).then_some(Member { node, incarnation })
    }

    /// How many records a replica lags by; `None` until it has caught up once.
    fn lag(&self, group: Group, led: &Led, node: NodeId) -> Option<u64> {
        match self.peers.get(&node)?.links.get(index(group))?.state {
            LinkState::Streaming { acked, goal, .. } if acked >= goal => {
                Some(led.last.0.saturating_sub(acked.0))
            }
            LinkState::Streaming { .. }
            | LinkState::Waiting
            | LinkState::Queued(_)
            | LinkState::Resyncing { .. } => None,
        }
    }

    /// Whether a replica has caught up once and lags little now.
    fn is_near(&self, group: Group, led: &Led, node: NodeId, now: Millis) -> bool {
        let Some(lag) = self.lag(group, led, node) else { return false };
        let acked = Seq(led.last.0.saturating_sub(lag));
        let is_young = |ms| ms <= FENCE_LAG_MS_MAX;
        lag <= FENCE_LAG_MAX || self.waits_ms(group, acked, now).is_some_and(is_young)
    }

    /// The in-sync member that should take over the group: the desired primary, or one that can
    /// relay the group to it, or, if this node is leaving, the one with the least lag.
    fn heir(&self, group: Group, led: &Led) -> Option<Member> {
        let others = led.in_sync.iter().filter(|member| member.node != self.me.node);
        let able = others.filter(|member| {
            self.current(member.node) == Some(**member) && self.is_able(member.node)
        });
        let lag = |member: &&Member| self.lag(group, led, member.node).unwrap_or(u64::MAX);
        match self.leaving {
            // Pinned databases stay together.
            true if group.is_pinned() => {
                able.min_by_key(|member| (Some(member.node) != led.wanted, member.node)).copied()
            }
            true => able.min_by_key(lag).copied(),
            false => able.copied().find(|member| {
                let is_cut =
                    |node| led.wanted.is_some_and(|it| self.broken_links.contains(node, it));
                let relays = is_cut(self.me.node)
                    && !is_cut(member.node)
                    && !Mutant::NoRelayedHandover.is_on();
                (Some(member.node) == led.wanted || relays)
                    && self.fitness(member.node) == Fitness::Fit
            }),
        }
    }

    /// Whether this leaving node still leads a group that another node could take over.
    pub fn has_heirs(&self, now: Millis) -> bool {
        // A node that does not report its position may be leaving too.
        let answers = |group: Group, node: NodeId| {
            let link = self.peers.get(&node).and_then(|peer| peer.links.get(index(group)));
            link.is_some_and(|link| !link.is_mute(LEAVE_SILENCE_MS_MAX, now))
        };
        let heir = |group| self.heir(group, self.led.get(group)?);
        Group::with_pinned().any(|group| heir(group).is_some_and(|to| answers(group, to.node)))
    }

    /// Whether synchronous groups would stall without this leaving node, and are about to drop it.
    pub fn is_required(&self) -> bool {
        self.peers.keys().filter(|node| self.is_able(**node)).count() >= self.min_isr
            && self.sync_groups.iter().any(|group| self.held(group).is_in_sync)
    }

    /// How many groups have their only complete replica on this leaving node, while another node
    /// could still receive one.
    pub fn unshared(&self) -> usize {
        if self.all_end() {
            return 0;
        }
        let may_take = |node| node != self.me.node && !self.refusing.contains(&node);
        let can_recruit = self.peers.keys().any(|node| self.is_able(*node));
        let is_unshared = |group: &Group| match self.led.get(*group) {
            Some(led) => {
                self.heir(*group, led).is_none()
                    && (can_recruit && led.in_sync.len() == 1 || led.holders().any(may_take))
            }
            None => false,
        };
        Group::with_pinned().filter(is_unshared).count()
    }

    /// Whether all other connected nodes are shutting down too.
    pub(super) fn all_end(&self) -> bool {
        let mut up = self.peers.iter().filter(|(_, peer)| peer.up.is_some()).map(|(node, _)| node);
        !self.ending.is_empty() && up.all(|node| self.ending.contains(node))
    }

    /// Whether the node is connected and can take a replica.
    fn is_able(&self, node: NodeId) -> bool {
        let serves = !self.refusing.contains(&node) && !self.ending.contains(&node);
        let works =
            self.fitness(node).fault().is_none() && !self.broken_links.contains(self.me.node, node);
        serves && works && node != self.me.node && self.current(node).is_some()
    }

    fn fitness(&self, node: NodeId) -> Fitness {
        self.impairments.get(&node).map_or(Fitness::Fit, |report| report.fitness)
    }

    /// Proposes a new learner if this leaving node has the group's only complete replica, and no
    /// node that stays is receiving one.
    fn recruit(&self, group: Group, led: &Led) -> Option<Change> {
        let is_shared = led.in_sync.len() > 1 || led.holders().any(|node| self.is_able(node));
        if !self.leaving || is_shared {
            return None;
        }
        let others = self.peers.keys().copied().filter(|node| self.is_able(*node));
        let others: Vec<NodeId> = others.collect();
        // Spread the slot groups evenly over the candidates, and keep pinned databases together.
        let next = if group.is_pinned() { 0 } else { index(group).checked_rem(others.len())? };
        others.get(next).copied().map(Change::AddLearner)
    }

    /// Begins a handover if the next primary has nearly caught up, and returns whether it did.
    fn begin_fence(&mut self, group: Group, now: Millis) -> bool {
        let Some(led) = self.led.get(group) else { return false };
        let is_ready = !self.is_sync(group) || led.pending.is_none() && now < led.commit.lease;
        let may_begin = led.fence.is_none() && now >= led.fence_not_before && is_ready;
        let Some(to) = self.heir(group, led).filter(|_| may_begin) else { return false };
        if !self.is_near(group, led, to.node, now) || self.is_silent(group, led, to.node, now) {
            return false;
        }
        if let Some(led) = self.led.get_mut(group) {
            led.fence = Some(Fence { to, since: now, stopped: None, proposed: false });
        }
        self.outputs.push_back(Output::Stop(group));
        true
    }

    /// Aborts a handover that takes too long, unless it was proposed and so may still take effect.
    fn abort_fence(&mut self, group: Group, now: Millis) {
        let Some(led) = self.led.get_mut(group) else { return };
        let is_late = |fence: &mut Fence| !fence.proposed && now.since(fence.since) >= FENCE_MS_MAX;
        if led.fence.take_if(is_late).is_some() {
            led.fence_not_before = now.after(FENCE_RETRY_MS);
            self.outputs.push_back(Output::Resume(group));
        }
    }

    pub(super) fn stopped(&mut self, group: Group, position: Position, now: Millis) {
        match self.led.get_mut(group) {
            Some(led) => {
                if let Some(fence) = &mut led.fence {
                    fence.stopped = Some(position);
                    self.handover_acked(group, now);
                }
            }
            None => self.log_ended(group, position),
        }
    }

    /// Proposes the handover once the next primary has acknowledged the last record.
    pub(super) fn handover_acked(&mut self, group: Group, now: Millis) {
        let Some(led) = self.led.get_mut(group) else { return };
        let Some(fence) = led.fence.as_mut().filter(|fence| !fence.proposed) else { return };
        let Some(end) = fence.stopped else { return };
        let link = self.peers.get(&fence.to.node).and_then(|peer| peer.links.get(index(group)));
        let has_all = link.and_then(|link| link.state.acked()).is_some_and(|at| at >= end.seq);
        // Then every held reply can be sent, and the successor need not wait for a lease to end.
        let is_committed = led.commit.judge(end, now) == ReplyState::Ready
            || !self.synchronous.contains(group.database())
            || Mutant::HandoverBeforeCommit.is_on();
        if has_all && is_committed {
            fence.proposed = true;
            let change = self.handover_of(group);
            let proposal = change.map(|change| self.proposal(group, change, now));
            self.proposals.extend(proposal);
        }
    }

    fn handover_of(&self, group: Group) -> Option<Change> {
        let fence = self.led.get(group)?.fence.as_ref()?;
        Some(self.handover(fence.to))
    }
}

fn index(group: Group) -> usize {
    usize::from(group.number())
}

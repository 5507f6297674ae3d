//! Plans the failover of groups whose primary is dead, cut off or failing: promotes a complete
//! replica or recreates the group. Knows neither how failures are detected nor what a replica
//! contains.

use super::command::Change;
use super::departures::{data_wait_ms, waits_for_disks};
use super::health::{Health, Position};
use super::state::{ControlState, GroupConfig};
use crate::database::Database;
use crate::discard::{Grounds, may_discard};
use crate::mutant::Mutant;
use crate::node::{Member, NodeId, is_majority};
use crate::slot::Group;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How long the failover of a synchronous group waits for a late position. That replica has no
/// further acknowledged writes, but needs a resync if it has more records than the new primary.
const SYNC_WAIT_MS: u64 = 200;

/// For each node, the groups whose positions it must be asked for before [`super::plan`] can choose
/// new primaries. Plan once all have answered or the call has timed out, and ask again while groups
/// wait. [`Silences`](super::Silences) bounds the wait for a node that does not answer.
pub fn positions_wanted(state: &ControlState, health: &Health) -> BTreeMap<NodeId, Vec<Group>> {
    let mut wanted: BTreeMap<NodeId, Vec<Group>> = BTreeMap::new();
    for (group, config) in state.groups_with_pinned() {
        if !state.needs_successor(group, config, health) {
            continue;
        }
        for member in state.successors(group, health) {
            wanted.entry(member.node).or_default().push(group);
        }
    }
    wanted
}

/// The change to propose for the group, if its primary is dead, cut off or failing.
pub(crate) fn fail_over(
    state: &ControlState,
    health: &Health,
    now: Millis,
    group: Group,
) -> Option<Change> {
    let config = state.group(group);
    if !state.needs_successor(group, config, health) {
        return None;
    }
    if state.awaits_position(group, health, now) && !Mutant::LatePositionIsIgnored.is_on() {
        return None;
    }
    let copies = state.successors(group, health).filter_map(|member| {
        let position = health.positions.get(&(member.node, group))?;
        Some((member, *position))
    });
    let from = config.primary;
    let mut copies: Vec<(Member, Position)> = copies.filter(|(to, _)| Some(*to) != from).collect();
    let has_caught_up = |member: &Member| {
        config.primary.is_some_and(|it| health.reachability.running.contains(&it.node))
            && health.caught_up.contains(&(member.node, group))
            && state.promotes_learners(group)
            && !Mutant::CaughtUpIsIgnored.is_on()
    };
    let in_sync = copies.iter().any(|(it, _)| config.in_sync.contains(it) || has_caught_up(it));
    // A restarted primary may have more records, but none of those was committed.
    if in_sync && !state.promotes_learners(group) && !Mutant::LongerLearnerIsChosen.is_on() {
        copies.retain(|(member, _)| config.in_sync.contains(member));
    }
    if !state.has_dead_primary(config, health) {
        state.keep_best_successors(group, health, &mut copies);
        if !in_sync || copies.is_empty() {
            return None;
        }
    }
    // An in-sync node that may return is better than any learner. A learner that was in sync until
    // it restarted takes over after a while, unless it may lack writes that the absent disk holds.
    let is_overdue = |node| {
        (lacks_nothing(state, group, &copies) || !waits_for_disks(state, health))
            && health.is_gone_for(node, state.settings.lost_group_after_ms, now)
            && !is_stale(state, group, &copies)
    };
    let is_expected =
        |it: &Member| state.may_return(*it, group, health, now) && !is_overdue(it.node);
    if !in_sync && config.in_sync.iter().any(is_expected) {
        return None;
    }
    let mut learners = config.learners.iter().filter_map(|node| state.member(*node));
    if config.has_resigned() && learners.any(|it| state.may_return(it, group, health, now)) {
        return None;
    }
    let is_silent = |node| !health.is_up(node) || !health.has_answered(node, group);
    if !in_sync && !state.is_sync(group) && is_stale(state, group, &copies) {
        // A pinned database may hold jobs, so only an operator gives up its latest writes: with
        // `recover`, or by forgetting the nodes that had them.
        let is_awaited = state.latest_holders(group).any(|member| is_silent(member.node))
            || !copies.is_empty()
                && config.in_sync.iter().any(|it| state.member(it.node).is_some());
        if group.is_pinned() && is_awaited {
            return None;
        }
        // A stale cache would serve values that were invalidated.
        if !group.is_pinned() && !Mutant::StaleReplicaTakesOver.is_on() {
            copies.retain(|(member, _)| state.restarted_replicas(group).any(|it| it == *member));
        }
    }
    let preferred = state.follows_standalone(group).then(|| standalone_primary(state, health, now));
    let unreachable =
        Grounds::Unreachable { is_cache: !group.is_pinned() && !state.is_sync(group) };
    match most_complete(config, &copies, preferred.flatten()) {
        _ if !in_sync && state.recovers_by_itself(group) => {
            let mut holders = config.nodes().filter(|node| state.member(*node).is_some());
            if holders.any(is_silent) { None } else { recover(state, health, now, group, copies) }
        }
        Some(to) => Some(Change::Failover { from, to }),
        None if state.is_sync(group) && !Mutant::RecreateLostGroup.is_on() => None,
        // Even a stale replica of a pinned database is worth waiting for.
        None if state.has_absent_holder(config, health) && !may_discard(unreachable) => None,
        None => recreate(state, health, now, group),
    }
}

/// Continues a synchronous group from the longest of these logs, as `cluster recover` does.
fn recover(
    state: &ControlState,
    health: &Health,
    now: Millis,
    group: Group,
    mut copies: Vec<(Member, Position)>,
) -> Option<Change> {
    copies.retain(|(member, _)| state.check_active(member.node).is_ok());
    match most_complete(state.group(group), &copies, None) {
        Some(to) => Some(Change::Recreate { to }),
        None => recreate(state, health, now, group),
    }
}

/// Whether one of these learners was the primary, or gets what it lacks from the active cluster.
fn lacks_nothing(state: &ControlState, group: Group, copies: &[(Member, Position)]) -> bool {
    let has_copy = |primary| copies.iter().any(|(member, _)| *member == primary);
    state.restarted_primary(group).is_some_and(has_copy) || !state.pairing.role.is_source()
}

/// Whether the most up-to-date of these learners is known to lack writes.
fn is_stale(state: &ControlState, group: Group, copies: &[(Member, Position)]) -> bool {
    let best = copies.iter().map(|(_, position)| *position).max();
    let is_best = |member| best.is_some_and(|best| copies.contains(&(member, best)));
    !state.restarted_replicas(group).any(is_best) && !state.group(group).has_resigned()
}

/// The node that leads database 16, or is about to.
fn standalone_primary(state: &ControlState, health: &Health, now: Millis) -> Option<Member> {
    let group = Database::STANDALONE.group()?;
    match fail_over(state, health, now, group) {
        Some(Change::Failover { to, .. }) => Some(to),
        _ => state.group(group).primary,
    }
}

/// The most up-to-date replica. Ties go to an in-sync member, then to the preferred one, then
/// follow the target's order.
fn most_complete(
    config: &GroupConfig,
    copies: &[(Member, Position)],
    preferred: Option<Member>,
) -> Option<Member> {
    let wish = |node| config.target.iter().position(|&wanted| wanted == node);
    let best = copies.iter().max_by_key(|(member, position)| {
        let in_sync = config.in_sync.contains(member);
        let wish = wish(member.node).unwrap_or(usize::MAX);
        (*position, in_sync, Some(*member) == preferred, Reverse((wish, member.node)))
    });
    best.map(|(member, _)| *member)
}

/// Recreates a group without usable replicas on the first available node, preferring its target.
/// Waits for learners that have not reported a position, up or down, unless the group is a cache
/// and they are stale.
fn recreate(state: &ControlState, health: &Health, now: Millis, group: Group) -> Option<Change> {
    let config = state.group(group);
    let mut learners = config.learners.iter().filter_map(|&node| state.member(node));
    let may_help = |member: Member| {
        group.is_pinned()
            || state.is_sync(group)
            || state.restarted_replicas(group).any(|it| it == member)
    };
    if learners.any(|member| may_help(member) && state.may_return(member, group, health, now)) {
        return None;
    }
    let able = |node: &NodeId| {
        let takes = state.nodes.get(node).is_some_and(|known| known.takes_copies());
        health.is_up(*node) && takes
    };
    let mut wanted = config.target.iter().chain(state.nodes.keys()).copied();
    let to = wanted.find_map(|node| state.member(node).filter(|_| able(&node)))?;
    Some(Change::Recreate { to })
}

impl ControlState {
    /// The nodes that a group is waiting for, given those that are up: the ones with its
    /// latest writes or else any with a replica. Empty if a node that is up can take over without
    /// an operator.
    pub fn awaited_nodes(&self, group: Group, up: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let config = self.group(group);
        let is_down = |node: &NodeId| !up.contains(node);
        let in_sync = config.in_sync.iter().filter(|member| self.is_current(**member));
        let mut nodes: Vec<NodeId> = in_sync.map(|member| member.node).collect();
        match nodes.is_empty() {
            true => nodes.extend(self.restarted_replicas(group).map(|member| member.node)),
            false => nodes.extend(self.restarted_primary(group).map(|member| member.node)),
        }
        if !nodes.iter().all(is_down) {
            return Vec::new();
        }
        if nodes.is_empty() && (group.is_pinned() || self.is_sync(group) || config.has_resigned()) {
            nodes.extend(config.learners.iter().copied().filter(is_down));
        }
        nodes.sort_unstable();
        nodes
    }

    /// The members that are not known to lack writes of a group.
    fn latest_holders(&self, group: Group) -> impl Iterator<Item = Member> {
        let in_sync = self.group(group).in_sync.iter().copied();
        in_sync.filter(|member| self.is_current(*member)).chain(self.restarted_replicas(group))
    }

    /// Whether a running node that may have the longest log has yet to report its position. That
    /// includes restarted nodes: after all have restarted, only the last to register is in sync.
    fn awaits_position(&self, group: Group, health: &Health, now: Millis) -> bool {
        if self.is_sync(group) && !Mutant::BusyReplicaBlocksSync.is_on() {
            let primary = self.group(group).primary;
            let down_since = primary.and_then(|primary| health.down_since.get(&primary.node));
            if down_since.is_none_or(|at| now.since(*at) >= SYNC_WAIT_MS) {
                return false;
            }
        }
        let is_given_up = |node| {
            health.unresponsive.contains(&node) && !Mutant::SilentReplicaBlocksFailover.is_on()
        };
        let is_late = |node| !health.has_answered(node, group) && !is_given_up(node);
        let mut late = self.successors(group, health).filter(|member| is_late(member.node));
        late.any(|member| self.latest_holders(group).any(|holder| holder == member))
    }

    /// Whether the group has no live primary.
    pub(super) fn has_dead_primary(&self, config: &GroupConfig, health: &Health) -> bool {
        self.is_formed()
            && config
                .primary
                .is_none_or(|primary| !self.is_current(primary) || health.is_down(primary.node))
    }

    fn needs_successor(&self, group: Group, config: &GroupConfig, health: &Health) -> bool {
        let may_lead = |it: &Member| self.is_current(*it) && health.is_sound(it.node);
        self.has_dead_primary(config, health)
            || (self.has_cut_off_primary(group, health) || self.has_failing_primary(group, health))
                && config.in_sync.iter().any(may_lead)
    }

    /// Keeps the replicas that may replace a primary that is up: sound ones that lack no write.
    fn keep_best_successors(
        &self,
        group: Group,
        health: &Health,
        copies: &mut Vec<(Member, Position)>,
    ) {
        // Any in-sync replica of a synchronous group has all acknowledged writes.
        let most = copies.iter().map(|(_, at)| *at).max().filter(|_| !self.is_sync(group));
        copies.retain(|(_, at)| Some(*at) >= most || Mutant::ShorterLogSucceeds.is_on());
        let is_sound = |(to, _): &(Member, Position)| {
            health.is_sound(to.node) || Mutant::FaultyReplicaSucceeds.is_on()
        };
        // A sound replica cannot catch up with a primary that is cut off, but it can with the next.
        let needs_detour = most.is_some()
            && self.has_cut_off_primary(group, health)
            && !Mutant::CutOffPrimaryAwaitsSoundReplica.is_on();
        if !needs_detour || copies.iter().any(is_sound) {
            copies.retain(is_sound);
        }
    }

    /// Whether the primary cannot write its log, and enough nodes can decide and serve without it.
    fn has_failing_primary(&self, group: Group, health: &Health) -> bool {
        let view = &health.reachability;
        let works = |node| health.is_up(node) && !view.faulty.contains(&node);
        let sound = health.up.iter().filter(|node| health.is_sound(**node));
        self.group(group).primary.is_some_and(|primary| view.failing.contains(&primary.node))
            && (is_majority(self.voters(), works) || Mutant::FaultyVotersAllowTakeover.is_on())
            && sound.count() >= self.settings.floor(group.database())
            && !Mutant::FailingPrimaryStays.is_on()
    }

    /// Whether the primary is sidelined, and reaches too few nodes to hand the group over.
    fn has_cut_off_primary(&self, group: Group, health: &Health) -> bool {
        let (config, view) = (self.group(group), &health.reachability);
        let is_sidelined = |primary: &Member| view.sidelined.contains(&primary.node);
        let Some(primary) = config.primary.filter(is_sidelined) else { return false };
        let reaches = |node: NodeId| health.is_up(node) && view.connects(primary.node, node);
        let reached = config.in_sync.iter().filter(|member| reaches(member.node)).count();
        let is_cut_off = self.is_sync(group) && reached < self.settings.floor(group.database())
            || !health.up.difference(&view.sidelined).any(|node| reaches(*node));
        is_cut_off && !Mutant::CutOffPrimaryStays.is_on()
    }

    /// Live members that may have a complete replica: those in sync and, in asynchronous mode,
    /// learners. Sidelined nodes count only if the primary is dead.
    fn successors(&self, group: Group, health: &Health) -> impl Iterator<Item = Member> {
        let config = self.group(group);
        let is_dead = self.has_dead_primary(config, health);
        let in_sync = config.in_sync.iter().copied().filter(|member| self.is_current(*member));
        let recovers = is_dead && self.recovers_by_itself(group);
        // The last member to restart is no learner, but its log may be the longest.
        let markers = config.in_sync.iter().filter(move |it| recovers && !self.is_current(**it));
        let learners = config.learners.iter().chain(markers.map(|marker| &marker.node));
        let has_learners = recovers
            || self.promotes_learners(group)
                && (is_dead || !Mutant::TakeoverIgnoresLearners.is_on());
        let learners = learners.filter(move |_| has_learners).filter_map(|node| self.member(*node));
        in_sync.chain(learners).filter(move |Member { node, .. }| {
            health.is_up(*node) && (is_dead || !health.reachability.sidelined.contains(node))
        })
    }

    /// Whether a node that may have a replica is not up.
    fn has_absent_holder(&self, config: &GroupConfig, health: &Health) -> bool {
        let in_sync = config.in_sync.iter().copied().filter(|member| self.is_current(*member));
        let learners = config.learners.iter().filter_map(|node| self.member(*node));
        in_sync.chain(learners).any(|member| !health.is_up(member.node))
    }

    /// Whether this member's replica may still return: it is not known to be lost.
    fn may_return(&self, member: Member, group: Group, health: &Health, now: Millis) -> bool {
        let given_up_after = data_wait_ms(self, health, member.node);
        if !self.is_current(member) {
            return false;
        }
        if health.is_up(member.node) {
            return !health.has_answered(member.node, group);
        }
        !health.is_gone_for(member.node, given_up_after, now)
    }

    /// Whether a synchronous group without an intact replica continues from its longest log, once
    /// all its nodes are up. That has every acknowledged write unless the power has failed. A
    /// cluster that is not active has no clients whose writes depend on it.
    fn recovers_by_itself(&self, group: Group) -> bool {
        self.is_sync(group)
            && (self.settings.is_sync_by_default() || !self.pairing.role.is_source())
    }

    /// Whether a failover may choose a replica that is not in sync.
    pub(super) fn promotes_learners(&self, group: Group) -> bool {
        !self.is_sync(group) || Mutant::PromoteLearner.is_on()
    }
}

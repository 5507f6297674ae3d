//! Moves groups towards their desired placement, a bounded number at a time, by setting targets and
//! adding and removing replicas. The primaries do the rest: they report when a replica is complete
//! and hand their role over. Knows nothing of failover.

use super::command::Change;
use super::departures::is_lost;
use super::health::Health;
use super::placement::Candidate;
use super::state::{ControlState, GroupConfig};
use super::successors::{Tolerance, spread};
use crate::database::Database;
use crate::mutant::Mutant;
use crate::node::{Member, Node, NodeId};
use crate::slot::Group;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The next steps of the group towards its target.
pub(crate) fn next_steps(state: &ControlState, health: &Health, group: Group) -> Vec<Change> {
    let config = state.group(group);
    let steps = new_copies(state, health, config, &config.target);
    if !steps.is_empty() {
        return steps;
    }
    let relieved = relieved_target(health, config).filter(|_| !group.is_pinned());
    if let Some(target) = relieved.filter(|target| state.check_target(target).is_ok()) {
        return vec![Change::Target(target)];
    }
    let primary = config.primary.map(|primary| primary.node);
    if let Some((from, &to)) = primary.zip(config.target.first())
        && !health.reachability.connects(from, to)
    {
        return relay(state, health, config, [from, to]).into_iter().collect();
    }
    let superfluous = config.superfluous(state, health);
    let superfluous = superfluous.filter(|node| !is_needed_copy(state, health, group, *node));
    if !state.is_sync(group) {
        return superfluous.map(Change::RemoveReplica).into_iter().collect();
    }
    // A synchronous group is unavailable below its floor, so it cannot wait for `down_to_lost`.
    let is_usable = |node: &NodeId| {
        let is_complete = config.in_sync(*node).is_some();
        config.can_rely_on(*node, health) && (is_complete || state.has_room(*node, health))
    };
    let floor = state.settings.floor(group.database());
    if config.nodes().filter(is_usable).count() < floor {
        let free = state.nodes.keys().copied().filter(|node| !config.is_holder(*node));
        let free: Vec<NodeId> = free.filter(is_usable).collect();
        let index = usize::from(group.number()).checked_rem(free.len());
        return index.map(|index| Change::AddLearner(free[index])).into_iter().collect();
    }
    let members = config.in_sync.iter().map(|member| member.node).filter(is_usable);
    let is_spare = members.filter(|node| Some(*node) != superfluous).count() >= floor;
    superfluous.filter(|_| is_spare).map(Change::RemoveReplica).into_iter().collect()
}

/// Whether the group would have too few working replicas without that of `node`. Active nodes that
/// are down count towards the number that it should have, so a drain waits until they return or
/// are removed.
fn is_needed_copy(state: &ControlState, health: &Health, group: Group, node: NodeId) -> bool {
    let config = state.group(group);
    let works = |it: &&Member| state.is_current(**it) && health.is_up(it.node);
    let working = || config.in_sync.iter().filter(works);
    let active = state.nodes.values().filter(|it| it.takes_copies()).count();
    working().any(|member| member.node == node)
        && working().count() <= state.settings.factor_of(group.database()).min(active)
        && !Mutant::DrainDropsNeededCopy.is_on()
}

/// The target with an in-sync replica in place of a sidelined primary, or of its successor that is
/// down. That copies nothing, so it does not wait for other moves.
fn relieved_target(health: &Health, config: &GroupConfig) -> Option<Vec<NodeId>> {
    let sidelined = &health.reachability.sidelined;
    let first = config.target.first()?;
    let is_stuck = config.has_sidelined_primary(health)
        && !health.is_up(*first)
        && !Mutant::SidelinedPrimaryWaits.is_on();
    if !sidelined.contains(first) && !is_stuck {
        return None;
    }
    let can_lead = |node: &NodeId| {
        config.can_rely_on(*node, health)
            && !sidelined.contains(node)
            && config.in_sync(*node).is_some()
    };
    let mut target = config.target.clone();
    target.swap(0, config.target.iter().position(can_lead)?);
    Some(target)
}

/// Adds a learner that reaches both the primary and its successor, unless the group has one. The
/// group is handed over by way of that node, because the link between the two is broken.
fn relay(
    state: &ControlState,
    health: &Health,
    config: &GroupConfig,
    ends: [NodeId; 2],
) -> Option<Change> {
    let can_relay = |node: &NodeId| {
        health.is_up(*node) && ends.iter().all(|end| health.reachability.connects(*node, *end))
    };
    if config.nodes().any(|node| can_relay(&node)) {
        return None;
    }
    let mut nodes = state.nodes.keys().copied().filter(can_relay);
    nodes.find(|node| state.has_room(*node, health)).map(Change::AddLearner)
}

/// Fills a short target with sidelined nodes, whose replicas are better than none.
pub(super) fn add_sidelined(
    state: &ControlState,
    health: &Health,
    group: Group,
    target: &mut Vec<NodeId>,
) {
    let (config, factor) = (state.group(group), state.settings.factor_of(group.database()));
    let is_active = |node: &NodeId| state.nodes.get(node).is_some_and(Node::takes_copies);
    let mut nodes: Vec<_> =
        health.reachability.sidelined.iter().copied().filter(is_active).collect();
    nodes.sort_by_key(|node| !config.target.contains(node));
    target.extend(nodes.into_iter().take(factor.saturating_sub(target.len())));
}

/// Adds as learners the nodes of `target` that have no replica and can take one now.
pub(super) fn new_copies(
    state: &ControlState,
    health: &Health,
    config: &GroupConfig,
    target: &[NodeId],
) -> Vec<Change> {
    let missing = target.iter().copied().filter(|node| !config.is_holder(*node));
    missing.filter(|node| state.has_room(*node, health)).map(Change::AddLearner).collect()
}

/// New targets of slot groups that improve the balance, each with its first steps, up to the limit
/// on concurrent moves.
pub(super) fn next_targets(
    state: &ControlState,
    health: &Health,
    now: Millis,
) -> Vec<(Group, Vec<Change>)> {
    let mut limit = MoveLimit::new(state, health);
    let candidates = candidates(state, health, now);
    if limit.is_reached(None) || candidates.is_empty() {
        return Vec::new();
    }
    let kept: Vec<Vec<NodeId>> =
        state.groups().map(|(_, config)| kept_target(config, &candidates, health)).collect();
    let mut wanted = state.place(&kept, &candidates);
    let spreads = state.is_large()
        && wanted == kept
        && state.is_settled()
        && candidates.iter().all(|node| node.gains);
    if spreads {
        spread(&mut wanted, &candidates, Tolerance::Double, state.settings.moves_max.into());
    }
    for (group, target) in Group::all().zip(&mut wanted) {
        add_sidelined(state, health, group, target);
    }
    let differ = state.groups().zip(wanted).filter(|((_, config), then)| config.target != *then);
    let mut differ: Vec<_> =
        differ.map(|((group, config), then)| (group, &config.target, then)).collect();
    let factor = state.settings.factor_of(Database::SPREAD).min(candidates.len());
    differ.retain(|(_, now, then)| {
        then.len() >= factor || !gives_up_replica(now, then, &candidates, health)
    });
    // Groups that some nodes cannot reach come first, then those that lack a replica.
    differ.sort_by_key(|(group, now, then)| {
        let kept = now.iter().filter(|node| candidates.iter().any(|one| one.id == **node));
        let is_repair = kept.count() < then.len();
        let config = state.group(*group);
        let is_urgent = config.has_sidelined_primary(health) && !Mutant::RepairsComeFirst.is_on();
        (!is_urgent, !is_repair, if is_repair { config.in_sync.len() } else { 0 })
    });
    differ.retain(|(_, _, then)| !then.is_empty());
    // Nothing can be copied from a group that waits for its nodes.
    differ.retain(|(group, ..)| !state.has_dead_primary(state.group(*group), health));
    // Placement would undo half of an exchange.
    differ.retain(|(group, _, then)| spreads || limit.admit(*group, then));
    let begin = |(group, _, then): (Group, _, Vec<NodeId>)| {
        let copies = new_copies(state, health, state.group(group), &then);
        (group, [vec![Change::Target(then)], copies].concat())
    };
    differ.into_iter().map(begin).collect()
}

/// The nodes from which placement starts. If the group must leave a node and its new node refuses
/// the replica, another node may take it instead. A complete replica that was about to be removed
/// fills a place that has become free, which saves a copy.
fn kept_target(config: &GroupConfig, candidates: &[Candidate], health: &Health) -> Vec<NodeId> {
    let refuses =
        |node: &NodeId| health.refuses_replicas.contains(node) && config.in_sync(*node).is_none();
    let must_leave = || config.nodes().any(|node| candidates.iter().all(|one| one.id != node));
    let kept = config.target.iter().copied().filter(|node| !(refuses(node) && must_leave()));
    let complete = config.in_sync.iter().map(|member| member.node).filter(|it| health.is_up(*it));
    kept.chain(complete.filter(|node| !config.target.contains(node))).collect()
}

/// Whether a target that is too short would drop a live node only because other nodes refuse
/// replicas. The group then stays where it is until they have space.
pub(super) fn gives_up_replica(
    now: &[NodeId],
    then: &[NodeId],
    candidates: &[Candidate],
    health: &Health,
) -> bool {
    let refuses =
        |one: &Candidate| health.refuses_replicas.contains(&one.id) && !then.contains(&one.id);
    candidates.iter().any(refuses)
        && now.iter().any(|node| !then.contains(node) && health.is_up(*node))
}

/// The nodes that may hold groups: active, not lost and not sidelined.
pub(super) fn candidates(state: &ControlState, health: &Health, now: Millis) -> Vec<Candidate> {
    let mut nodes = state.candidates(|id| state.has_room(id, health));
    let sidelined = &health.reachability.sidelined;
    nodes.retain(|node| !is_lost(state, health, node.id, now) && !sidelined.contains(&node.id));
    nodes
}

/// Applies `moves_max`: to a whole small cluster, or to each node of a large one.
struct MoveLimit<'a> {
    state: &'a ControlState,
    health: &'a Health,
    /// Moves in progress by node; under `None` in a small cluster.
    counts: BTreeMap<Option<NodeId>, u16>,
}

impl<'a> MoveLimit<'a> {
    fn new(state: &'a ControlState, health: &'a Health) -> MoveLimit<'a> {
        let mut limit = MoveLimit { state, health, counts: BTreeMap::new() };
        for (group, config) in state.groups().filter(|(_, it)| is_moving(state, it, health)) {
            limit.add(&limit.parties(group, &config.target));
        }
        limit
    }

    fn parties(&self, group: Group, target: &[NodeId]) -> BTreeSet<Option<NodeId>> {
        if !self.state.is_large() {
            return BTreeSet::from([None]);
        }
        let config = self.state.group(group);
        let receivers = target.iter().copied().filter(|node| config.in_sync(*node).is_none());
        let nodes = receivers.chain(config.primary.map(|primary| primary.node));
        nodes.filter(|_| !self.health.empty_groups.contains(group)).map(Some).collect()
    }

    fn add(&mut self, parties: &BTreeSet<Option<NodeId>>) {
        parties.iter().for_each(|party| *self.counts.entry(*party).or_default() += 1);
    }

    fn is_reached(&self, party: Option<NodeId>) -> bool {
        self.counts.get(&party).is_some_and(|count| *count >= self.state.settings.moves_max)
    }

    /// Counts a new move if it is within the limit, and returns whether it is.
    fn admit(&mut self, group: Group, target: &[NodeId]) -> bool {
        let parties = self.parties(group, target);
        let fits = !parties.iter().any(|party| self.is_reached(*party));
        if fits {
            self.add(&parties);
        }
        fits
    }
}

/// Whether the group counts towards the limit on concurrent moves. It does not while it waits for a
/// node that is down, unreachable, full or draining, so that it does not block others. Nor does it
/// if only a surplus replica remains to be removed: the next move may begin in the same command.
fn is_moving(state: &ControlState, config: &GroupConfig, health: &Health) -> bool {
    let stuck = |node: &NodeId| config.in_sync(*node).is_none() && !state.has_room(*node, health);
    let takes = |node: &NodeId| state.nodes.get(node).is_some_and(Node::takes_copies);
    let waits = |node: &NodeId| {
        stuck(node) || !takes(node) || !health.is_up(*node) || !config.reaches(*node, health)
    };
    if config.target.is_empty()
        || config.target.iter().any(waits)
        || state.has_dead_primary(config, health)
    {
        return false;
    }
    let primary = config.primary.map(|primary| primary.node);
    primary != config.target.first().copied()
        || !config.target.iter().all(|node| config.in_sync(*node).is_some())
}

impl ControlState {
    /// Whether the node may be given another replica now.
    fn has_room(&self, node: NodeId, health: &Health) -> bool {
        let takes = self.nodes.get(&node).is_some_and(|known| known.takes_copies());
        takes && health.may_vote(node) && !health.refuses_replicas.contains(&node)
    }
}

impl GroupConfig {
    fn has_sidelined_primary(&self, health: &Health) -> bool {
        self.primary.is_some_and(|primary| health.reachability.sidelined.contains(&primary.node))
    }

    /// Whether the primary's data link to the node works.
    fn reaches(&self, node: NodeId, health: &Health) -> bool {
        self.primary.is_none_or(|primary| health.reachability.connects(primary.node, node))
    }

    /// Whether the node is up, is not shutting down, can write its log, and is reached by the
    /// primary.
    fn can_rely_on(&self, node: NodeId, health: &Health) -> bool {
        let is_failing = health.reachability.failing.contains(&node);
        health.may_vote(node) && !is_failing && self.reaches(node, health)
    }

    /// A replica that is neither in the target nor needed. An in-sync one stays until all target
    /// replicas are in sync. A learner is removed once enough replicas are in sync, on any nodes;
    /// until then it may be the last one left if the primary dies. Replicas on nodes that are
    /// shutting down or unreachable do not count.
    fn superfluous(&self, state: &ControlState, health: &Health) -> Option<NodeId> {
        if self.target.is_empty() {
            return None;
        }
        let unwanted = |node: &NodeId| !self.target.contains(node);
        let learner = self.learners.iter().copied().find(unwanted);
        let stays = |it: Member| {
            state.is_current(it)
                && !health.ending.contains(&it.node)
                && self.reaches(it.node, health)
        };
        let complete = |node: &NodeId| self.in_sync(*node).is_some_and(stays);
        let primary = self.primary.map(|primary| primary.node);
        let done = primary.is_some() && self.target.iter().all(complete);
        let current = self.in_sync.iter().filter(|member| stays(**member));
        let enough = current.count() >= self.target.len();
        let replicas = self.in_sync.iter().map(|member| member.node);
        let replica = replicas.filter(|node| Some(*node) != primary).find(unwanted);
        learner.filter(|_| done || enough).or(replica.filter(|_| done))
    }
}

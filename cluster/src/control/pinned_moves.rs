//! Chooses the nodes of pinned databases. They are never moved for balance, only when a node can no
//! longer hold them, the replication factor changes, or another zone becomes available. Databases
//! that follow database 16 get its target.

use super::command::{Change, ControlCommand};
use super::health::Health;
use super::moves::{add_sidelined, candidates, gives_up_replica, new_copies};
use super::placement::Candidate;
use super::state::{ControlState, GroupConfig};
use crate::database::Database;
use crate::features::DATABASES_PROTOCOL;
use crate::node::NodeId;
use crate::slot::Group;
use crate::time::Millis;

/// The command that creates the pinned groups, if they are missing and all members support them.
pub(super) fn creation(
    state: &ControlState,
    health: &Health,
    now: Millis,
) -> Option<ControlCommand> {
    if state.protocol < DATABASES_PROTOCOL || state.has_databases() {
        return None;
    }
    // Empty groups fit on a node that refuses replicas, too.
    let mut nodes = candidates(state, health, now);
    nodes.iter_mut().for_each(|node| node.gains = health.is_up(node.id));
    let target = first_target(state, &nodes);
    (!target.is_empty()).then_some(ControlCommand::CreateDatabases(target))
}

/// The nodes on which the pinned groups are created.
pub(super) fn first_target(state: &ControlState, nodes: &[Candidate]) -> Vec<NodeId> {
    let mut target = Vec::new();
    fill(&mut target, state.settings.factor_max(), nodes, &GroupConfig::default());
    target
}

/// New targets of pinned groups, each with its first steps. A group without a primary keeps its
/// target, since nothing can be copied from it.
pub(super) fn next_targets(
    state: &ControlState,
    health: &Health,
    now: Millis,
) -> Vec<(Group, Vec<Change>)> {
    let nodes = candidates(state, health, now);
    let served = || state.pinned_groups().filter(|(_, c)| !state.has_dead_primary(c, health));
    let standalone = served().find(|(group, _)| group.database() == Database::STANDALONE);
    let factor = |group: Group| state.settings.factor_of(group.database());
    let shared = standalone.map(|(standalone, _)| {
        let followers = served().filter(|(group, _)| state.follows_standalone(*group));
        let followers = followers.filter(|(group, _)| factor(*group) >= factor(standalone));
        let followers: Vec<&GroupConfig> = followers.map(|(_, config)| config).collect();
        wanted(state, health, &nodes, standalone, &followers)
    });
    // Followers that a stopping node has already handed over must not be sent back to it.
    let is_stopping = |target: &[NodeId]| target.first().is_some_and(|n| health.ending.contains(n));
    let next = |(group, config): (Group, &GroupConfig)| {
        let follows = state.follows_standalone(group);
        let target = match &shared {
            Some(shared) if follows && is_stopping(shared) => return None,
            Some(shared)
                if follows && factor(group) != state.settings.factor_of(Database::STANDALONE) =>
            {
                let own = wanted(state, health, &nodes, group, &[]);
                let further = own.into_iter().filter(|node| !shared.contains(node));
                shared.iter().copied().chain(further).take(factor(group)).collect()
            }
            Some(shared) if follows || group.database() == Database::STANDALONE => shared.clone(),
            _ => wanted(state, health, &nodes, group, &[]),
        };
        let is_valid = !target.is_empty() && state.check_target(&target).is_ok();
        (is_valid && target != config.target).then(|| {
            let copies = new_copies(state, health, config, &target);
            (group, [vec![Change::Target(target)], copies].concat())
        })
    };
    served().filter_map(next).collect()
}

/// The target of a group, and of the groups that follow it.
fn wanted(
    state: &ControlState,
    health: &Health,
    nodes: &[Candidate],
    group: Group,
    followers: &[&GroupConfig],
) -> Vec<NodeId> {
    let config = state.group(group);
    let factor = state.settings.factor_of(group.database()).min(nodes.len());
    let is_candidate = |node: &NodeId| nodes.iter().any(|one| one.id == *node);
    let mut target: Vec<NodeId> = config.target.iter().copied().filter(is_candidate).collect();
    if target.first() != config.target.first() {
        // The desired primary is gone. Prefer a successor that causes the least disruption.
        let primary = config.primary.map(|member| member.node);
        target.sort_by_key(|node| (Some(*node) != primary, config.in_sync(*node).is_none()));
    }
    target.truncate(factor);
    fill(&mut target, factor, nodes, config);

    let lacks = |node| followers.iter().chain([&config]).any(|c| c.in_sync(node).is_none());
    let must_leave = !config.nodes().all(|node| is_candidate(&node));
    // An operator may have chosen the first node, so it stays unless that would block a drain.
    for index in usize::from(!must_leave)..target.len() {
        let node = target[index];
        let others: Vec<NodeId> = target.iter().copied().filter(|other| *other != node).collect();
        let free = nodes.iter().filter(|one| one.id != node);
        let Some(other) = best(free, &others, nodes, config) else { break };
        let is_full = health.refuses_replicas.contains(&node) && lacks(node);
        let adds_zone = shares_zone(node, &others, nodes) && !shares_zone(other, &others, nodes);
        if is_full || adds_zone && index > 0 {
            target[index] = other;
        }
    }
    if target.len() < factor && gives_up_replica(&config.target, &target, nodes, health) {
        return config.target.clone();
    }
    add_sidelined(state, health, group, &mut target);
    target
}

/// Extends a target to `factor` nodes, as far as there are nodes that can take a replica.
fn fill(target: &mut Vec<NodeId>, factor: usize, nodes: &[Candidate], config: &GroupConfig) {
    while target.len() < factor
        && let Some(node) = best(nodes.iter(), target, nodes, config)
    {
        target.push(node);
    }
}

/// The best node of `choice` to add to a target: one in a new zone, then one that has a replica.
fn best<'a>(
    choice: impl Iterator<Item = &'a Candidate>,
    target: &[NodeId],
    nodes: &[Candidate],
    config: &GroupConfig,
) -> Option<NodeId> {
    let primary = config.primary.map(|member| member.node);
    let able = choice.filter(|one| one.gains && !target.contains(&one.id)).map(|one| one.id);
    able.min_by_key(|&node| {
        let holds = (Some(node) != primary, config.in_sync(node).is_none());
        (shares_zone(node, target, nodes), holds, node)
    })
}

fn shares_zone(node: NodeId, others: &[NodeId], nodes: &[Candidate]) -> bool {
    let zone = |id: NodeId| nodes.iter().find(|one| one.id == id).map(|one| &one.zone);
    others.iter().any(|other| zone(*other) == zone(node))
}

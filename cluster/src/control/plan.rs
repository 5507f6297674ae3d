//! Plans the leader's next proposals. Knows neither Raft nor the network: it is a pure function,
//! called after every change and periodically.

use super::CHANGES_MAX;
use super::command::{Change, ControlCommand, GroupChange};
use super::failover::fail_over;
use super::health::Health;
use super::moves::{next_steps, next_targets};
use super::pinned_moves;
use super::state::ControlState;
use super::voters::wanted_voters;
use crate::slot::Group;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The commands to propose now, most urgent first: failovers, steps of moves, then voters. Steps
/// are batched into as few commands as possible, since each costs a disk write on every voter.
/// Steps that depend on other nodes follow in a later plan. An empty plan means that there is
/// nothing to do, or that other nodes must act first.
pub fn plan(state: &ControlState, health: &Health, now: Millis) -> Vec<ControlCommand> {
    if !state.is_formed() {
        return Vec::new();
    }
    let groups = || state.groups_with_pinned().map(|(group, _)| group);
    let urgent: Changes = groups()
        .filter_map(|group| Some((group, vec![fail_over(state, health, now, group)?])))
        .collect();
    let alive = |group: &Group| {
        !state.has_dead_primary(state.group(*group), health) && !urgent.contains_key(group)
    };
    let mut steps: Changes = groups()
        .filter(alive)
        .map(|group| (group, next_steps(state, health, group)))
        .filter(|(_, steps)| !steps.is_empty())
        .collect();
    for (group, begin) in next_targets(state, health, now) {
        if !urgent.contains_key(&group) {
            steps.entry(group).or_insert(begin);
        }
    }
    // Steps towards a target that is being replaced would be wasted.
    let pinned = pinned_moves::next_targets(state, health, now).into_iter();
    steps.extend(pinned.filter(|(group, _)| !urgent.contains_key(group)));
    let mut commands = batched(state, urgent);
    commands.extend(pinned_moves::creation(state, health, now));
    commands.extend(batched(state, steps));
    let voters = wanted_voters(state, health, now);
    if !voters.is_empty() && !state.voters().eq(voters.iter().copied()) {
        commands.push(ControlCommand::Voters(voters.into_iter().collect()));
    }
    commands
}

/// The changes of each group, in order.
type Changes = BTreeMap<Group, Vec<Change>>;

fn batched(state: &ControlState, changes: Changes) -> Vec<ControlCommand> {
    // Each change produces the version that the next expects, so a rejection also rejects the rest.
    let versioned = |(group, changes): (Group, Vec<Change>)| {
        let versions = state.group(group).version..;
        let each = move |(version, change)| GroupChange { group, version, change };
        versions.zip(changes).map(each)
    };
    let all: Vec<GroupChange> = changes.into_iter().flat_map(versioned).collect();
    all.chunks(CHANGES_MAX).map(|some| ControlCommand::Change(some.to_vec())).collect()
}

//! Remembers which nodes shut down cleanly, and decides how long the cluster waits for them before
//! it rebuilds their replicas, gives up their data, or removes them.

use super::command::{ControlCommand, Rejection};
use super::health::Health;
use super::state::{ControlState, GroupConfig};
use super::voters::TOLERANT_NODES_MIN;
use crate::mutant::Mutant;
use crate::node::{Member, NodeId, Phase};
use crate::time::Millis;

/// A stopped node is lost after this part of `down_to_lost`, which leaves time for a restart.
const RESTART_PART: u64 = 5;
/// The same for nodes that stop together, which a rolling restart never causes.
const SCALE_DOWN_PART: u64 = 100;
/// If an operator has set `lost_group_after`, the disk of a stopped node gets this many times that.
const DISK_WAIT_FACTOR: u64 = 120;
/// The upper bound of that wait, unless `lost_group_after` itself is longer.
const DISK_WAIT_MS_MAX: u64 = 3_600_000;

/// Whether the node has announced its shutdown and has not started since.
pub(super) fn is_stopping(state: &ControlState, health: &Health, node: NodeId) -> bool {
    health.ending.contains(&node) || !health.is_up(node) && state.stopped.contains_key(&node)
}

/// Whether the node has been down for so long that its replicas are rebuilt elsewhere.
pub(super) fn is_lost(state: &ControlState, health: &Health, node: NodeId, now: Millis) -> bool {
    let wait_ms = state.settings.down_to_lost_ms;
    if health.is_down_for(node, wait_ms, now) {
        return true;
    }
    let stopped_at = |id: NodeId| {
        health.down_since.get(&id).filter(|_| health.is_down(id) && is_stopping(state, health, id))
    };
    let Some(since) = stopped_at(node) else { return false };
    let active = || state.nodes.iter().filter(|(_, it)| it.takes_copies()).map(|(id, _)| *id);
    let mut others = active().filter(|id| *id != node).filter_map(stopped_at);
    let is_scale_down = others.any(|other| other.0.abs_diff(since.0) < wait_ms / RESTART_PART);
    let part = if is_scale_down { SCALE_DOWN_PART } else { RESTART_PART };
    let staying = active().filter(|id| health.may_vote(*id)).count();
    now.since(*since) >= wait_ms / part
        && staying >= TOLERANT_NODES_MIN.max(state.settings.factor_max())
        && !is_needed(state, health, node)
}

/// Whether no timeout gives up the writes on the disk of a node that is down.
pub(super) fn waits_for_disks(state: &ControlState, health: &Health) -> bool {
    health.has_disks && state.settings.waits_for_disks() && !Mutant::TimeoutDiscardsDisks.is_on()
}

/// How long a group waits for a node that is down and has writes which no live node has.
pub(super) fn data_wait_ms(state: &ControlState, health: &Health, node: NodeId) -> u64 {
    if waits_for_disks(state, health) {
        return u64::MAX;
    }
    let wait_ms = state.settings.lost_group_after_ms;
    // When a whole cluster stops, no majority is left to record that.
    let has_stopped = is_stopping(state, health, node) || health.unseen.contains(&node);
    if !(has_stopped && health.has_disks) {
        return wait_ms;
    }
    wait_ms.saturating_mul(DISK_WAIT_FACTOR).min(DISK_WAIT_MS_MAX).max(wait_ms)
}

/// The next command that records a shutdown, or removes a node that shut down at least
/// `gone_after_ms` ago. With 0, no node is removed.
pub fn plan_departure(
    state: &ControlState,
    health: &Health,
    gone_after_ms: u64,
    now: Millis,
) -> Option<ControlCommand> {
    let mut down = health.down_since.keys().filter_map(|node| state.member(*node));
    down.find_map(|member @ Member { node, incarnation }| {
        if state.stopped.get(&node) != Some(&incarnation) {
            return health.ending.contains(&node).then_some(ControlCommand::Stopped(member));
        }
        let is_due = gone_after_ms > 0
            && health.is_down_for(node, gone_after_ms, now)
            && !is_needed(state, health, node);
        is_due.then_some(ControlCommand::SetPhase {
            node,
            phase: Phase::Gone,
            at: Some(state.revision),
        })
    })
}

/// Whether the node has a group of which no live node has a complete replica.
fn is_needed(state: &ControlState, health: &Health, node: NodeId) -> bool {
    let is_live = |member: &Member| state.is_current(*member) && health.is_up(member.node);
    let needs =
        |config: &GroupConfig| config.is_holder(node) && !config.in_sync.iter().any(is_live);
    state.groups_with_pinned().any(|(_, config)| needs(config))
}

impl ControlState {
    /// Records a clean shutdown, and returns whether that is new.
    pub(super) fn note_stopped(&mut self, member: Member) -> Result<bool, Rejection> {
        if !self.is_current(member) {
            return Err(Rejection::Incarnation);
        }
        Ok(self.stopped.insert(member.node, member.incarnation) != Some(member.incarnation))
    }
}

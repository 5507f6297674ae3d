//! Remembers which nodes shut down cleanly, and plans the removal of those that stay away.

use super::command::{ControlCommand, Rejection};
use super::health::Health;
use super::state::{ControlState, GroupConfig};
use crate::features::DEPARTURES_PROTOCOL;
use crate::node::{Member, NodeId, Phase};
use crate::time::Millis;

/// The next command towards removing the nodes that shut down at least `gone_after_ms` ago.
pub fn plan_departure(
    state: &ControlState,
    health: &Health,
    gone_after_ms: u64,
    now: Millis,
) -> Option<ControlCommand> {
    if gone_after_ms == 0 || state.protocol < DEPARTURES_PROTOCOL {
        return None;
    }
    let mut down = health.down_since.keys().filter_map(|node| state.member(*node));
    down.find_map(|member @ Member { node, incarnation }| {
        if state.stopped.get(&node) != Some(&incarnation) {
            return health.ending.contains(&node).then_some(ControlCommand::Stopped(member));
        }
        let is_due =
            health.is_down_for(node, gone_after_ms, now) && !is_needed(state, health, node);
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

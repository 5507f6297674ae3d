//! Predicts how many replicas each node would hold under other settings.

use super::command::Change;
use super::health::Health;
use super::pinned_moves::next_targets;
use super::settings::Settings;
use super::state::ControlState;
use crate::database::Database;
use crate::node::NodeId;
use crate::slot::Group;
use crate::time::Millis;
use std::collections::BTreeMap;

impl ControlState {
    /// For each node and database, the number of groups that the planner would place there under
    /// these settings, if all nodes were up and had memory.
    pub fn planned_replicas(&self, settings: &Settings) -> BTreeMap<(NodeId, Database), u64> {
        let state = ControlState { settings: settings.clone(), ..self.clone() };
        let health = Health { up: state.nodes.keys().copied().collect(), ..Health::default() };
        let spread = state.place(&state.targets(), &state.candidates(|_| true));
        let mut targets: BTreeMap<Group, Vec<NodeId>> = Group::all().zip(spread).collect();
        targets.extend(state.pinned_groups().map(|(group, it)| (group, it.target.clone())));
        for (group, changes) in next_targets(&state, &health, Millis(0)) {
            if let Some(Change::Target(target)) = changes.into_iter().next() {
                targets.insert(group, target);
            }
        }
        let mut counts = BTreeMap::new();
        for (group, target) in targets {
            for node in target {
                *counts.entry((node, group.database())).or_default() += 1;
            }
        }
        counts
    }
}

//! The cluster's settings that can be `auto`. Only the leader's plans depend on that, never the
//! result of a command, so nodes of the previous release derive the same state.

use super::command::ControlCommand;
use super::health::Health;
use super::settings::{Replication, Settings};
use super::state::ControlState;
use crate::database::DatabaseSet;
use crate::node::Phase;
use serde::{Deserialize, Serialize};

/// The default of `lost_group_after`, which applies to nodes without disks.
pub(super) const LOST_GROUP_AFTER_MS: u64 = 30_000;

/// Flags about the origin of settings. The lower four bits are unused, and 1 in earlier releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choices(u8);

/// `sync_databases` is `auto`.
const SYNC_IS_AUTO: u8 = 0x80;
/// An operator has set `lost_group_after` to the same time as its default.
const LOST_AFTER_IS_CHOSEN: u8 = 0x40;

impl Default for Choices {
    fn default() -> Choices {
        Choices(SYNC_IS_AUTO | 1)
    }
}

impl Choices {
    fn has(self, flag: u8) -> bool {
        self.0 & flag != 0
    }

    fn set(&mut self, flag: u8, is_on: bool) {
        self.0 = if is_on { self.0 | flag } else { self.0 & !flag };
    }
}

impl Settings {
    /// The value of `sync_databases`, unless it is `auto`.
    pub fn chosen_sync_databases(&self) -> Option<DatabaseSet> {
        let listed = self.extended.sync_databases;
        let is_auto =
            self.choices.has(SYNC_IS_AUTO) && (listed.is_empty() || listed == DatabaseSet::PINNED);
        (!is_auto).then_some(listed)
    }

    /// Sets `sync_databases`. With `None` it is `auto`, and [`Settings::fit_to_nodes`] must follow.
    pub fn set_sync_databases(&mut self, chosen: Option<DatabaseSet>) {
        let present = Some(self.extended.sync_databases).filter(|it| *it == DatabaseSet::PINNED);
        self.extended.sync_databases = chosen.or(present).unwrap_or_default();
        self.choices.set(SYNC_IS_AUTO, chosen.is_none());
    }

    /// Whether databases 1 to 16 are synchronous although no operator has asked for that.
    pub fn is_sync_by_default(&self) -> bool {
        self.replication == Replication::Async
            && self.chosen_sync_databases().is_none()
            && !self.extended.sync_databases.is_empty()
    }

    /// Under `auto`, makes databases 1 to 16 synchronous if there are enough nodes for all copies,
    /// and asynchronous on a single node. In between they stay as they are.
    pub fn fit_to_nodes(&mut self, nodes: usize) {
        if self.chosen_sync_databases().is_some() || self.replication == Replication::Sync {
            return;
        }
        if nodes >= self.sync_factor() && self.factor > 1 {
            self.extended.sync_databases = DatabaseSet::PINNED;
        } else if nodes <= 1 {
            self.extended.sync_databases = DatabaseSet::default();
        }
    }

    /// Whether `lost_group_after` is `auto`, so that no timeout gives up the data on a disk.
    pub fn waits_for_disks(&self) -> bool {
        self.lost_group_after_ms == LOST_GROUP_AFTER_MS && !self.choices.has(LOST_AFTER_IS_CHOSEN)
    }

    /// Sets `lost_group_after`. With `None` it is `auto`.
    pub fn set_lost_group_after_ms(&mut self, chosen: Option<u64>) {
        self.lost_group_after_ms = chosen.unwrap_or(LOST_GROUP_AFTER_MS);
        self.choices.set(LOST_AFTER_IS_CHOSEN, chosen == Some(LOST_GROUP_AFTER_MS));
    }
}

impl ControlState {
    /// The number of nodes that are meant to stay, including drained ones.
    pub fn staying_nodes(&self) -> usize {
        self.nodes.values().filter(|it| matches!(it.phase, Phase::Active | Phase::Draining)).count()
    }
}

/// The command that adapts `sync_databases = auto` to the number of nodes, if one is due.
pub fn plan_replication(state: &ControlState, health: &Health) -> Option<ControlCommand> {
    let mut settings = state.settings.clone();
    settings.fit_to_nodes(state.staying_nodes());
    if settings == state.settings || !state.is_formed() {
        return None;
    }
    // A node that is cut off may still be an asynchronous primary, and a group with too few
    // replicas would refuse commands.
    let min_isr = usize::from(settings.extended.min_isr);
    let can_turn_on = || {
        state.nodes.iter().all(|(id, node)| !node.is_member() || health.is_up(*id))
            && state.pinned_groups().all(|(_, config)| config.in_sync.len() >= min_isr)
    };
    let is_due = (!settings.is_sync_by_default() || can_turn_on())
        && state.check_settings(&settings).is_ok();
    is_due.then(|| ControlCommand::settings(settings, Some(state.revision)))
}

//! The groups of pinned databases in the control state: how they are created, stored and placed by
//! an operator. The planner's part is in `pinned_moves`.

use super::command::Rejection;
use super::state::{ControlState, GroupConfig};
use crate::database::{Database, PINNED_DATABASES};
use crate::features::DATABASES_PROTOCOL;
use crate::node::NodeId;
use crate::slot::{GROUPS, Group};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The part of the state that describes pinned databases. It is encoded after the rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedState {
    groups: [GroupConfig; PINNED_DATABASES as usize],
    separate: BTreeSet<Group>,
}

impl ControlState {
    /// Whether the groups of the pinned databases exist. They do once all members support them.
    pub fn has_databases(&self) -> bool {
        self.groups[usize::from(GROUPS)].version > 0
    }

    /// The groups of the pinned databases with their configurations, if they exist.
    pub fn pinned_groups(&self) -> impl Iterator<Item = (Group, &GroupConfig)> {
        let groups = Database::pinned().filter_map(Database::group);
        groups.map(|group| (group, self.group(group))).filter(|(_, config)| config.version > 0)
    }

    /// The slot groups, followed by those of the pinned databases if they exist.
    pub fn groups_with_pinned(&self) -> impl Iterator<Item = (Group, &GroupConfig)> {
        self.groups().chain(self.pinned_groups())
    }

    /// Whether this is the group of one of the databases 1 to 15, and is placed with database 16.
    pub fn follows_standalone(&self, group: Group) -> bool {
        group.is_pinned()
            && group.database() != Database::STANDALONE
            && !self.separate.contains(&group)
    }

    /// What must be stored about the pinned databases, if they exist.
    pub fn pinned_state(&self) -> Option<PinnedState> {
        let config = |index: usize| GroupConfig::clone(&self.groups[usize::from(GROUPS) + index]);
        let separate = self.separate.clone();
        self.has_databases().then(|| PinnedState { groups: std::array::from_fn(config), separate })
    }

    /// Restores what [`ControlState::pinned_state`] returned.
    pub fn restore_pinned(&mut self, stored: PinnedState) {
        self.groups.truncate(usize::from(GROUPS));
        self.groups.extend(stored.groups.map(Arc::new));
        self.separate = stored.separate;
    }

    /// Creates the groups on these nodes, unless they exist. Returns whether it did.
    pub(super) fn create_databases(&mut self, target: &[NodeId]) -> Result<bool, Rejection> {
        if self.protocol < DATABASES_PROTOCOL {
            return Err(Rejection::Protocol);
        }
        if self.has_databases() {
            return Ok(false);
        }
        let target = self.check_target(target)?;
        for group in Database::pinned().filter_map(Database::group) {
            let mut target = target.clone();
            // Otherwise the entry may be a stored one, which must replay with the whole target.
            if !self.settings.synchronous().is_empty() {
                target.truncate(self.settings.factor_of(group.database()));
            }
            self.groups[usize::from(group.number())] = Arc::new(self.new_group(target));
        }
        Ok(true)
    }

    /// Sets the desired primary of a pinned database, or lets it follow database 16 again. Returns
    /// whether that changed anything.
    pub(super) fn place_database(
        &mut self,
        group: Group,
        primary: Option<NodeId>,
    ) -> Result<bool, Rejection> {
        if !self.has_databases() {
            return Err(Rejection::Protocol);
        }
        if !group.is_pinned() {
            return Err(Rejection::Target);
        }
        let mut config = self.group(group).clone();
        let changed = match primary {
            Some(node) => {
                self.check_active(node)?;
                config.move_to(node);
                let detached = self.follows_standalone(group) && self.separate.insert(group);
                detached || config != *self.group(group)
            }
            None => self.separate.remove(&group),
        };
        if changed {
            // This also rejects a target that the planner chose before it knew of this command.
            config.version += 1;
            self.groups[usize::from(group.number())] = Arc::new(config);
        }
        Ok(changed)
    }
}

impl GroupConfig {
    /// Makes the actual primary the desired one, if it is in the target. Pinned groups do not fail
    /// back, because that would leave their clients connected to the wrong node.
    pub(super) fn prefer_primary(&mut self) {
        let is_primary = |node: &NodeId| self.primary.is_some_and(|member| member.node == *node);
        if let Some(index) = self.target.iter().position(is_primary) {
            self.target[..=index].rotate_right(1);
        }
    }

    /// Makes `node` the desired primary. If it is new to the target, it replaces a node without a
    /// complete replica, or else the last one.
    fn move_to(&mut self, node: NodeId) {
        let known = self.target.iter().position(|other| *other == node);
        let incomplete = || self.target.iter().position(|other| self.in_sync(*other).is_none());
        if let Some(index) = known.or_else(incomplete).or(self.target.len().checked_sub(1)) {
            self.target.remove(index);
        }
        self.target.insert(0, node);
    }
}

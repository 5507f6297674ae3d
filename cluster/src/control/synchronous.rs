//! The control state's rules for synchronous groups, whose invariant is that every current member
//! of the in-sync set has every committed record. The primary's part is `replication::commit`.

use super::settings::{Settings, SettingsError};
use super::state::{ControlState, GroupConfig};
use crate::database::{Database, DatabaseSet};
use crate::features::SYNC_PROTOCOL;
use crate::mutant::Mutant;
use crate::node::Member;
use crate::slot::Group;
use std::sync::Arc;

impl ControlState {
    /// Whether the group belongs to a synchronous database.
    pub fn is_sync(&self, group: Group) -> bool {
        self.settings.synchronous().contains(group.database())
    }

    /// Checks that the cluster can change to these settings now.
    ///
    /// # Errors
    /// The first reason against it.
    pub fn check_settings(&self, settings: &Settings) -> Result<(), SettingsError> {
        settings.check_change(&self.settings)?;
        if settings.are_extended() && self.protocol < SYNC_PROTOCOL {
            return Err(SettingsError::NotUpgraded);
        }
        let added = settings.synchronous().without(self.settings.synchronous());
        let nodes = self.nodes.values().filter(|node| node.takes_copies()).count();
        let blocks = |database| settings.floor(database) > nodes.max(self.settings.floor(database));
        if !added.is_empty() && nodes < settings.sync_factor() || Database::all().any(blocks) {
            return Err(SettingsError::TooFewNodes);
        }
        let mut groups = added.iter().flat_map(Database::groups);
        let are_served = groups.all(|group| self.group(group).primary.is_some());
        are_served.then_some(()).ok_or(SettingsError::Unserved)
    }

    /// Rejects the proposals that were made while these databases were asynchronous. A lagging
    /// member may stay in sync, since nothing commits until it has caught up.
    pub(super) fn begin_synchronous(&mut self, databases: DatabaseSet) {
        for group in databases.iter().flat_map(Database::groups) {
            self.mark_learners_stale(group);
            let config = Arc::make_mut(&mut self.groups[usize::from(group.number())]);
            config.version += u64::from(!Mutant::SwitchKeepsProposals.is_on());
        }
    }

    /// Leaves all other groups without nodes, which makes a simulation of this one fast.
    #[cfg(test)]
    pub(crate) fn keep_only(&mut self, group: Group) {
        let kept = self.group(group).clone();
        self.groups.fill(Arc::new(GroupConfig { version: 1, ..GroupConfig::default() }));
        self.groups[usize::from(group.number())] = Arc::new(kept);
    }
}

impl GroupConfig {
    /// Handles the restart of an in-sync member. It keeps its place only if it `is_intact`.
    /// Otherwise it becomes a learner, even if that stops commits until it has caught up.
    pub(super) fn restart_synchronous(&mut self, now: Member, is_intact: bool) {
        self.primary.take_if(|primary| primary.node == now.node);
        // An older entry marks a replica that was lost before the previous run.
        let is_previous = |member: &&mut Member| {
            member.node == now.node
                && (member.incarnation.next() == now.incarnation || Mutant::MarkerRevived.is_on())
        };
        match self.in_sync.iter_mut().find(is_previous) {
            Some(member) if is_intact => *member = now,
            _ if Mutant::LostMemberBlocksItsNode.is_on() => {}
            _ => self.end_life(now.node),
        }
        if !self.is_holder(now.node) {
            self.learners.push(now.node);
        }
    }
}

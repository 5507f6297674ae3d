//! Tells the two kinds of learners of a group apart: those that lost their place in the
//! in-sync set only by restarting, and stale ones, without which the primary went on taking writes.

use super::command::{Change, GroupChange};
use super::state::ControlState;
use crate::node::{Member, NodeId};
use crate::slot::Group;
use std::collections::BTreeMap;

/// Replicas that were in sync until their node restarted with its data, and
/// without which no primary has served since.
///
/// This is derived from the control log but not stored in its snapshots, so a node may know only
/// some of them; the others count as stale. It must therefore never influence the outcome of a
/// command, and states that differ only in it are equal.
#[derive(Clone, Debug, Default)]
pub(super) struct Restarted(BTreeMap<Group, BTreeMap<NodeId, Role>>);

/// What a replica was until its node restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Primary,
    Replica,
}

impl PartialEq for Restarted {
    fn eq(&self, _: &Restarted) -> bool {
        true
    }
}

impl Eq for Restarted {}

impl ControlState {
    /// The learners of a group that were in sync until they restarted, as long as no
    /// primary has served without them.
    pub fn restarted_replicas(&self, group: Group) -> impl Iterator<Item = Member> {
        let learners = self.group(group).learners.iter();
        let nodes = self.restarted.0.get(&group);
        let restarted = learners.filter(move |node| nodes.is_some_and(|it| it.contains_key(node)));
        restarted.filter_map(|node| self.member(*node))
    }

    /// The one of those that was the primary. Its log lacks at most the last moment's writes.
    pub(super) fn restarted_primary(&self, group: Group) -> Option<Member> {
        let roles = self.restarted.0.get(&group)?;
        self.restarted_replicas(group).find(|it| roles.get(&it.node) == Some(&Role::Primary))
    }

    /// Notes that a node has started. Call this before its replicas leave the in-sync sets.
    pub(super) fn note_restart(&mut self, node: NodeId, restored: bool) {
        if !restored {
            return self.forget_restarts(node);
        }
        let held = self.groups_with_pinned().filter(|(_, config)| config.in_sync(node).is_some());
        let held = held.filter(|(group, _)| !self.is_sync(*group));
        for group in held.map(|(group, _)| group).collect::<Vec<_>>() {
            let was_primary = self.group(group).primary.is_some_and(|it| it.node == node);
            let role = if was_primary { Role::Primary } else { Role::Replica };
            self.restarted.0.entry(group).or_default().insert(node, role);
        }
    }

    /// Notes that a node no longer has its replicas.
    pub(super) fn forget_restarts(&mut self, node: NodeId) {
        for nodes in self.restarted.0.values_mut() {
            nodes.remove(&node);
        }
    }

    /// Notes a proposal for the group's current version, whether or not it is accepted. If it comes
    /// from the primary, that has outlived the restarts and takes writes without those replicas.
    pub(super) fn note_proposal(&mut self, one: &GroupChange) {
        let by = match one.change {
            Change::Shrink { by, .. }
            | Change::Expand { by, .. }
            | Change::Demote { by, .. }
            | Change::Swap { by, .. }
            | Change::Handover { by, .. } => by,
            Change::Failover { .. }
            | Change::Target(_)
            | Change::AddLearner(_)
            | Change::RemoveReplica(_)
            | Change::Recreate { .. }
            | Change::Resign { .. } => return,
        };
        if self.group(one.group).primary == Some(by) {
            self.mark_learners_stale(one.group);
        }
    }

    /// Notes that a primary serves the group without its learners.
    pub(super) fn mark_learners_stale(&mut self, group: Group) {
        self.restarted.0.remove(&group);
    }
}

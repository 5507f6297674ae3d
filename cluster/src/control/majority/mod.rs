//! Decides how the survivors of a lost Raft majority continue: whether they may, and with which
//! state. The caller runs Raft and finds the survivors.

mod census;
mod generation;
#[cfg(test)]
mod tests;

pub use census::{Census, Presence, name_nodes};
pub use generation::Generation;

use super::command::{Change, ControlCommand, GroupChange, Outcome, Rejection};
use super::health::Position;
use super::state::ControlState;
use crate::database::Database;
use crate::node::{Member, NodeId, Phase, Registration};
use crate::slot::Group;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many incarnations of a lost node are skipped, because the old majority may have used them.
const SKIPPED_INCARNATIONS: u64 = 1000;
/// The start that marks a node as excluded by a recovery. No process has it.
const EXCLUDED_START: u64 = 0;

/// A running member that still has its Raft state.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// Its present process, which is not registered if it started after the majority was lost.
    pub registration: Registration,
    /// The positions of its complete replicas.
    pub positions: BTreeMap<Group, Position>,
}

/// What a recovery keeps and loses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The nodes that continue.
    pub survivors: BTreeSet<NodeId>,
    /// The groups that continue from their primary or an in-sync replica.
    pub kept: Vec<Group>,
    /// The groups that continue from a replica which may lack acknowledged writes.
    pub stale: Vec<Group>,
    /// The groups of which no survivor has a complete replica.
    pub emptied: Vec<Group>,
}

impl ControlState {
    /// Whether a recovery has removed the node, and no node has joined under its ID since.
    pub fn is_excluded(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| !it.is_member() && it.start == EXCLUDED_START)
    }

    /// The state in which only the survivors are members, only `voter` votes, and every group has
    /// a primary. An operator must accept the losses in the summary before the state is used.
    ///
    /// # Errors
    /// When a survivor is no member or does not speak the cluster's protocol, or `voter` is not
    /// among them.
    pub fn recovered(
        &self,
        survivors: &BTreeMap<NodeId, Survivor>,
        voter: NodeId,
    ) -> Result<(ControlState, Summary), Rejection> {
        let mut next = self.clone();
        // A survivor that is being drained may have the last replica of a group.
        for id in survivors.keys() {
            let node = next.nodes.get_mut(id).filter(|node| node.is_member());
            node.ok_or(Rejection::Forgotten)?.phase = Phase::Active;
        }
        for survivor in survivors.values() {
            next.require(&ControlCommand::Register(survivor.registration.clone()))?;
        }
        for (&node, known) in &self.nodes {
            if known.is_member() && !survivors.contains_key(&node) {
                next.exclude(node)?;
            }
        }
        next.require(&ControlCommand::Voters(vec![voter]))?;
        let is_active = |id: &NodeId| self.nodes[id].takes_copies();
        let has_active = survivors.keys().any(is_active);
        let heirs = survivors.keys().filter(|id| is_active(id) || !has_active);
        let heirs: Vec<Member> = heirs.filter_map(|id| next.member(*id)).collect();
        let summary = next.appoint_primaries(self, survivors, &heirs)?;
        for id in survivors.keys().filter(|_| has_active) {
            next.nodes.entry(*id).and_modify(|node| node.phase = self.nodes[id].phase);
        }
        next.version += 1;
        Ok((next, summary))
    }

    /// Assigns all synchronous groups to a node that joins under an excluded ID, if every node must
    /// hold them and they are known to fit on one. It then takes them back as after a restart. As
    /// new replicas, the last groups of a full survivor would be refused and stay unavailable.
    pub(super) fn return_replicas(&mut self, node: NodeId) {
        let groups = self.groups_with_pinned().map(|(group, _)| group);
        let groups: Vec<Group> = groups.filter(|group| self.is_sync(*group)).collect();
        let has_all = |id| groups.iter().all(|group| self.group(*group).in_sync(id).is_some());
        let members = || self.nodes.iter().filter(|(_, known)| known.is_member());
        if members().count() > self.settings.sync_factor() || !members().any(|(id, _)| has_all(*id))
        {
            return;
        }
        for group in groups {
            let config = Arc::make_mut(&mut self.groups[usize::from(group.number())]);
            if !config.is_holder(node) {
                config.target.push(node);
                config.learners.push(node);
            }
            config.version += 1;
        }
        // The planner gives no primary roles to a node once it is full.
        if self.settings.synchronous().contains(Database::SPREAD) {
            let targets = self.place(&self.targets(), &self.candidates(|_| true));
            for (config, target) in self.groups.iter_mut().zip(targets) {
                Arc::make_mut(config).target = target;
            }
        }
    }

    fn require(&mut self, command: &ControlCommand) -> Result<(), Rejection> {
        match self.apply(command) {
            Outcome::Rejected(rejection) => Err(rejection),
            _ => Ok(()),
        }
    }

    fn exclude(&mut self, node: NodeId) -> Result<(), Rejection> {
        self.require(&ControlCommand::SetPhase { node, phase: Phase::Gone, at: None })?;
        self.nodes.entry(node).and_modify(|known| {
            known.start = EXCLUDED_START;
            known.incarnation.0 += SKIPPED_INCARNATIONS;
        });
        Ok(())
    }

    /// Gives each group without a primary to its best replica, or else to one of `heirs`.
    fn appoint_primaries(
        &mut self,
        before: &ControlState,
        survivors: &BTreeMap<NodeId, Survivor>,
        heirs: &[Member],
    ) -> Result<Summary, Rejection> {
        let mut summary =
            Summary { survivors: survivors.keys().copied().collect(), ..Summary::default() };
        for (group, old) in before.groups_with_pinned() {
            let config = self.group(group);
            if config.primary.is_some() {
                summary.kept.push(group);
                continue;
            }
            let (list, change) = match self.best_replica(before, survivors, group) {
                Some(to) if self.is_sync(group) && !config.in_sync.contains(&to) => {
                    (&mut summary.stale, Change::Recreate { to })
                }
                Some(to) if old.in_sync(to.node).is_some_and(|it| before.is_current(it)) => {
                    (&mut summary.kept, Change::Failover { from: None, to })
                }
                Some(to) if config.learners.contains(&to.node) || config.in_sync.contains(&to) => {
                    (&mut summary.stale, Change::Failover { from: None, to })
                }
                Some(to) => (&mut summary.stale, Change::Recreate { to }),
                None => {
                    // Pinned databases stay together.
                    let index = if group.is_pinned() { 0 } else { usize::from(group.number()) };
                    (&mut summary.emptied, Change::Recreate { to: heirs[index % heirs.len()] })
                }
            };
            list.push(group);
            self.change(&GroupChange { group, version: config.version, change })?;
        }
        Ok(summary)
    }

    /// The survivor with the most records of a group. An in-sync replica of a synchronous group is
    /// always preferred, since it has every acknowledged write.
    fn best_replica(
        &self,
        before: &ControlState,
        survivors: &BTreeMap<NodeId, Survivor>,
        group: Group,
    ) -> Option<Member> {
        let ranked = before.group(group).nodes().filter_map(|node| {
            let Survivor { registration, positions } = survivors.get(&node)?;
            let (member, position) = (self.member(node)?, *positions.get(&group)?);
            let has_data = before.is_current(member) || registration.restored;
            let is_in_sync = self.group(group).in_sync.contains(&member);
            has_data.then_some(((is_in_sync && self.is_sync(group), position, is_in_sync), member))
        });
        ranked.max().map(|(_, member)| member)
    }
}

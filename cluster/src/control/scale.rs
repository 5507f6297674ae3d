//! What changes with the size of a cluster: which nodes stay in contact, their weights, and how
//! many former members are remembered.

use super::command::Rejection;
use super::placement::Candidate;
use super::state::{ControlState, GroupConfig};
use crate::features::{RECOVERY_PROTOCOL, SCALE_PROTOCOL};
use crate::node::{Incarnation, Member, NodeId};
use std::collections::BTreeSet;

/// Most members that all stay connected to each other.
const MESH_NODES_MAX: usize = 7;
/// Largest weight of a node.
pub const WEIGHT_MAX: u8 = 100;
/// Number of removed nodes that are remembered individually.
const GONE_NODES_MAX: usize = 128;

impl ControlState {
    /// Whether nodes stay in contact only with voters and replication partners.
    pub fn is_large(&self) -> bool {
        let mut members = self.nodes.values().filter(|node| node.is_member());
        self.protocol >= SCALE_PROTOCOL && members.nth(MESH_NODES_MAX).is_some()
    }

    /// The members with which a node keeps replication streams.
    pub fn partners(&self, node: NodeId) -> BTreeSet<NodeId> {
        let mut partners = BTreeSet::new();
        if self.is_large() {
            for (_, config) in self.groups_with_pinned() {
                let nodes = || config.nodes().chain(config.target.iter().copied());
                if nodes().any(|other| other == node) {
                    partners.extend(nodes());
                }
            }
            // Without replicas, a stopping node would have no partner to take its groups.
            if self.settings.factor == 1 && self.protocol >= RECOVERY_PROTOCOL {
                partners.extend(self.neighbours(node));
            }
        } else {
            partners.extend(self.nodes.keys());
        }
        partners.retain(|other| *other != node && self.member(*other).is_some());
        partners
    }

    /// The members up to two places before and after a node, in the circular order of their IDs.
    fn neighbours(&self, node: NodeId) -> Vec<NodeId> {
        let others = self.nodes.range(node..).chain(self.nodes.range(..node));
        let others = others.filter(|(id, it)| **id != node && it.is_member()).map(|(id, _)| *id);
        others.clone().take(2).chain(others.rev().take(2)).collect()
    }

    /// The node's share of groups and load, relative to other nodes.
    pub fn weight(&self, node: NodeId) -> u8 {
        self.weights.get(&node).copied().unwrap_or(1)
    }

    /// The active nodes, of which those that pass `gains` may receive groups.
    pub fn candidates(&self, gains: impl Fn(NodeId) -> bool) -> Vec<Candidate> {
        let active = self.nodes.iter().filter(|(_, node)| node.takes_copies());
        active
            .map(|(&id, node)| Candidate {
                id,
                zone: node.zone.clone(),
                gains: gains(id),
                weight: self.weight(id),
            })
            .collect()
    }

    /// The targets of all slot groups, in order.
    pub fn targets(&self) -> Vec<Vec<NodeId>> {
        self.groups().map(|(_, config)| config.target.clone()).collect()
    }

    /// Whether every slot group is on its target nodes and on no others.
    pub fn is_settled(&self) -> bool {
        let is_placed = |config: &GroupConfig| {
            config.primary.map(|primary| primary.node) == config.target.first().copied()
                && config.nodes().count() == config.target.len()
                && config.target.iter().all(|node| config.in_sync(*node).is_some())
        };
        self.groups().all(|(_, config)| is_placed(config))
    }

    /// Whether the ID may be that of a removed node whose entry was pruned.
    pub fn is_retired(&self, node: NodeId) -> bool {
        !self.nodes.contains_key(&node) && self.retired.is_some_and(|last| node <= last.node)
    }

    /// An incarnation that no process with this ID has exceeded.
    pub(super) fn last_incarnation(&self, node: NodeId) -> Incarnation {
        let retired = self.retired.filter(|last| node <= last.node).map(|last| last.incarnation);
        self.nodes.get(&node).map(|known| known.incarnation).or(retired).unwrap_or(Incarnation(0))
    }

    /// Prunes the removed nodes with the lowest IDs, unless a group still lists them.
    pub(super) fn retire_nodes(&mut self) {
        if self.protocol < SCALE_PROTOCOL {
            return;
        }
        let gone = self.nodes.iter().rev().filter(|(_, node)| !node.is_member());
        let old: Vec<_> = gone.skip(GONE_NODES_MAX).map(|(id, it)| (*id, it.incarnation)).collect();
        for (node, incarnation) in old {
            if !self.groups.iter().any(|config| config.is_holder(node)) {
                self.nodes.remove(&node);
                let last = self.retired.get_or_insert(Member { node, incarnation });
                last.node = last.node.max(node);
                last.incarnation = last.incarnation.max(incarnation);
            }
        }
    }

    /// Sets a member's weight, and returns whether that changed it.
    pub(super) fn set_weight(&mut self, node: NodeId, weight: u8) -> Result<bool, Rejection> {
        self.member(node).ok_or(Rejection::UnknownNode)?;
        let before = match weight {
            1 => self.weights.remove(&node),
            2..=WEIGHT_MAX => self.weights.insert(node, weight),
            _ => return Err(super::SettingsError::Bounds.into()),
        };
        Ok(before.unwrap_or(1) != weight)
    }
}

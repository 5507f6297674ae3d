//! The leader's view of node health, which is an input of the planner. Knows neither how it is
//! detected nor what follows from it.

use crate::group_set::GroupSet;
use crate::node::NodeId;
use crate::record::{Epoch, Seq};
use crate::slot::Group;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The log position of a complete replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The epoch of its last record.
    pub epoch: Epoch,
    /// Its last record.
    pub seq: Seq,
}

/// The leader's view of node health, which is an input of the planner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Nodes that are alive.
    pub up: BTreeSet<NodeId>,
    /// Nodes that are down, and since when.
    pub down_since: BTreeMap<NodeId, Millis>,
    /// Nodes whose newest incarnation has reported the positions of its complete replicas.
    pub answered: BTreeSet<NodeId>,
    /// Nodes that have answered that they cannot read their positions now.
    pub busy: BTreeSet<NodeId>,
    /// The reported positions: only of complete replicas of the requested groups.
    pub positions: BTreeMap<(NodeId, Group), Position>,
    /// Nodes that cannot take another replica.
    pub refuses_replicas: BTreeSet<NodeId>,
    /// Nodes that have announced their shutdown.
    pub ending: BTreeSet<NodeId>,
    /// Nodes that this process has never heard from. They may have stopped together with it.
    pub unseen: BTreeSet<NodeId>,
    /// Whether nodes keep their data on disk. The leader judges this by itself.
    pub has_disks: bool,
    /// Groups that had no keys a moment ago, so that moving them costs little.
    pub empty_groups: GroupSet,
}

impl Health {
    /// Whether the node is believed alive.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.up.contains(&node)
    }

    /// Whether the node may become a voter: it is alive and not shutting down.
    pub fn may_vote(&self, node: NodeId) -> bool {
        self.is_up(node) && !self.ending.contains(&node)
    }

    /// Whether the node is known to be down; false if its state is unknown.
    pub fn is_down(&self, node: NodeId) -> bool {
        !self.is_up(node) && self.down_since.contains_key(&node)
    }

    /// Whether the node has been down for at least `ms`; false if its state is unknown.
    pub fn is_down_for(&self, node: NodeId, ms: u64, now: Millis) -> bool {
        !self.is_up(node) && self.down_since.get(&node).is_some_and(|&at| now.since(at) >= ms)
    }
}

//! The leader's view of node health, which is an input of the planner. Knows neither how it is
//! detected nor what follows from it.

use crate::group_set::GroupSet;
use crate::liveness::Reachability;
use crate::mutant::Mutant;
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
    /// Nodes that are up, but have not answered for so long that failovers may pass them over.
    pub unresponsive: BTreeSet<NodeId>,
    /// Replicas whose positions their nodes cannot read now, because a long command holds them.
    pub busy: BTreeSet<(NodeId, Group)>,
    /// Learners that have all writes of a primary which is down but still sends records.
    pub caught_up: BTreeSet<(NodeId, Group)>,
    /// Which nodes run and reach each other.
    pub reachability: Reachability,
    /// When nodes that are down were last known to run, if they ran on without a lease.
    pub ran_until: BTreeMap<NodeId, Millis>,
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

/// A node's answer when the leader asks for the positions of its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replicas {
    /// The positions of its complete replicas.
    pub positions: Vec<(Group, Position)>,
    /// See [`Health::busy`].
    pub busy: Vec<Group>,
    /// See [`Health::caught_up`].
    pub caught_up: Vec<Group>,
}

impl Health {
    /// Adds the answer of a node.
    pub fn add_answer(&mut self, node: NodeId, replicas: Replicas) {
        self.answered.insert(node);
        self.positions
            .extend(replicas.positions.into_iter().map(|(group, at)| ((node, group), at)));
        self.busy.extend(replicas.busy.into_iter().map(|group| (node, group)));
        self.caught_up.extend(replicas.caught_up.into_iter().map(|group| (node, group)));
    }

    /// Whether the node has said what it holds of the group.
    pub fn has_answered(&self, node: NodeId, group: Group) -> bool {
        self.answered.contains(&node) && !self.busy.contains(&(node, group))
    }

    /// Whether no node has received anything from this one for at least `ms`. Only then may a
    /// timeout give up its data.
    pub fn is_gone_for(&self, node: NodeId, ms: u64, now: Millis) -> bool {
        let may_run = self.reachability.running.contains(&node)
            || self.ran_until.get(&node).is_some_and(|at| now.since(*at) < ms);
        self.is_down_for(node, ms, now) && (!may_run || Mutant::LeaselessIsGone.is_on())
    }

    /// Whether the node is believed alive.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.up.contains(&node)
    }

    /// Whether the node may become a voter: it is alive and not shutting down.
    pub fn may_vote(&self, node: NodeId) -> bool {
        self.is_up(node) && !self.ending.contains(&node)
    }

    /// Whether the node may take over from a primary that is up: it stays, and is neither sidelined
    /// nor faulty.
    pub(super) fn is_sound(&self, node: NodeId) -> bool {
        let Reachability { sidelined, faulty, .. } = &self.reachability;
        self.may_vote(node) && !sidelined.contains(&node) && !faulty.contains(&node)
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

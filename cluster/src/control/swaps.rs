//! Chooses a hot and a cold group that exchange their whole targets. That preserves the shares,
//! zones and successors of all nodes, so placement has nothing to correct.

use super::load::NodeLoad;
use super::placement::Candidate;
use super::state::ControlState;
use crate::group_set::GroupSet;
use crate::node::NodeId;
use crate::slot::Group;
use std::collections::BTreeMap;

/// How many of a node's costliest groups are considered.
const HOT_GROUPS_MAX: usize = 16;
/// A hot group costs at least this many times as much as its cold one; less may be noise.
const CONTRAST_MIN: f64 = 2.0;
/// The peak must fall by this part of what moves, so that a huge group is not passed around.
const GAIN_OF_MOVED_MIN: f64 = 0.2;
/// The preference for a swap that copies nothing.
const NO_COPY_BONUS: f64 = 1.5;

/// What is balanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Memory, which a group takes on all its nodes.
    Memory,
    /// CPU time, which counts on its primary.
    Cpu,
}

/// Two groups that exchange their nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Swap {
    /// The costly group.
    pub hot: Group,
    /// The cheap group.
    pub cold: Group,
    /// What the swap balances.
    pub resource: Resource,
    /// The node that it relieves.
    pub node: NodeId,
    /// That node's ratio to the mean, before and after.
    pub ratios: [f64; 2],
}

/// What a group uses.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) cpu: f64,
    pub(super) bytes: f64,
}

#[derive(Clone)]
struct NodeUse {
    id: NodeId,
    used: f64,
    /// Its part of the total, by weight.
    share: f64,
    spare_bytes: f64,
}

impl NodeUse {
    fn ratio_with(&self, more: f64) -> f64 {
        (self.used + more) / self.share
    }
}

/// The use of one resource once all groups have reached their targets.
#[derive(Clone)]
pub(super) struct Layout<'a> {
    resource: Resource,
    costs: &'a [Cost],
    /// Indices into `nodes`, by group.
    targets: Vec<Vec<usize>>,
    nodes: Vec<NodeUse>,
    excluded: GroupSet,
}

impl<'a> Layout<'a> {
    pub(super) fn new(
        state: &ControlState,
        nodes: &[Candidate],
        reports: &BTreeMap<NodeId, NodeLoad>,
        costs: &'a [Cost],
        resource: Resource,
    ) -> Layout<'a> {
        let index = |id: &NodeId| nodes.binary_search_by_key(id, |node| node.id).ok();
        let target = |group| state.group(group).target.iter().filter_map(index).collect();
        let (targets, excluded) = (Group::with_pinned().map(target).collect(), GroupSet::default());
        let mut layout = Layout { resource, costs, targets, nodes: Vec::new(), excluded };
        let mut used = vec![0.0; nodes.len()];
        for group in Group::with_pinned() {
            layout.charged(group).iter().for_each(|&node| used[node] += layout.cost(group));
        }
        let weights: f64 = nodes.iter().map(|node| f64::from(node.weight)).sum();
        let mean = used.iter().sum::<f64>().max(1.0) / weights;
        layout.nodes.extend(nodes.iter().zip(used).map(|(node, used)| NodeUse {
            id: node.id,
            used,
            share: mean * f64::from(node.weight),
            spare_bytes: reports[&node.id].spare_bytes as f64,
        }));
        layout
    }

    /// Keeps a group out of all further swaps.
    pub(super) fn exclude(&mut self, group: Group) {
        self.excluded.insert(group);
    }

    /// The nodes above this ratio to the mean, with their ratios, the highest first.
    pub(super) fn nodes_above(&self, ratio: f64) -> impl Iterator<Item = (NodeId, f64)> + use<> {
        let mut nodes: Vec<_> = self.nodes.iter().map(|it| (it.id, it.ratio_with(0.0))).collect();
        nodes.sort_by(|a, b| b.1.total_cmp(&a.1));
        nodes.into_iter().take_while(move |node| node.1 > ratio)
    }

    /// The costliest slot group, with its ratio to the share of the largest node.
    pub(super) fn hottest_group(&self) -> Option<(Group, f64)> {
        let share = self.nodes.iter().map(|node| node.share).max_by(f64::total_cmp)?;
        Group::all().map(|it| (it, self.cost(it) / share)).max_by(|a, b| a.1.total_cmp(&b.1))
    }

    /// Applies the best swap for the busiest node above `goal` whose load it lowers by `gain_min`.
    pub(super) fn swap(&mut self, goal: f64, gain_min: impl Fn(NodeId) -> f64) -> Option<Swap> {
        self.nodes_above(goal).find_map(|(id, _)| self.relieve(id, gain_min(id)))
    }

    /// Whether a series of swaps would bring a node down to this ratio, and raise none above it.
    pub(super) fn can_reach(&self, id: NodeId, ratio: f64, gain_min: f64) -> bool {
        let mut trial = self.clone();
        let is_reached =
            std::iter::from_fn(|| trial.relieve(id, gain_min)).any(|swap| swap.ratios[1] <= ratio);
        let is_raised_above =
            |(old, new): (&NodeUse, &NodeUse)| new.used > old.used && new.ratio_with(0.0) > ratio;
        is_reached && !self.nodes.iter().zip(&trial.nodes).any(is_raised_above)
    }

    /// What all nodes use together.
    pub(super) fn total(&self) -> f64 {
        self.nodes.iter().map(|node| node.used).sum()
    }

    /// Applies the best swap for one node.
    fn relieve(&mut self, id: NodeId, gain_min: f64) -> Option<Swap> {
        let (node, hot, cold) = self.best_for(id, gain_min)?;
        let before = self.nodes[node].ratio_with(0.0);
        for (leaves, arrives) in [(hot, cold), (cold, hot)] {
            let more = self.cost(arrives) - self.cost(leaves);
            for node in self.charged(leaves).to_vec() {
                self.nodes[node].used += more;
            }
            for node in self.receivers(arrives, leaves).collect::<Vec<_>>() {
                self.nodes[node].spare_bytes -= self.bytes(arrives);
            }
            self.exclude(leaves);
        }
        let ratios = [before, self.nodes[node].ratio_with(0.0)];
        Some(Swap { hot, cold, resource: self.resource, node: self.nodes[node].id, ratios })
    }

    fn best_for(&self, id: NodeId, gain_min: f64) -> Option<(usize, Group, Group)> {
        let node = self.nodes.iter().position(|node| node.id == id)?;
        let movable = Group::all().filter(|group| !self.excluded.contains(*group));
        let (mut own, others): (Vec<_>, Vec<_>) =
            movable.partition(|group| self.charged(*group).contains(&node));
        own.sort_by(|a, b| self.cost(*b).total_cmp(&self.cost(*a)));
        own.truncate(HOT_GROUPS_MAX);
        let pairs = own.iter().flat_map(|hot| others.iter().map(|cold| (*hot, *cold)));
        let scored = pairs
            .filter_map(|(hot, cold)| Some((self.score(node, hot, cold, gain_min)?, hot, cold)));
        scored.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, hot, cold)| (node, hot, cold))
    }

    /// How much a swap evens out the nodes; `None` if it gains too little or does not fit.
    fn score(&self, node: usize, hot: Group, cold: Group, gain_min: f64) -> Option<f64> {
        if self.cost(hot) <= CONTRAST_MIN * self.cost(cold) {
            return None;
        }
        let (source, moved) = (&self.nodes[node], self.cost(hot) - self.cost(cold));
        let (before, relief) = (source.ratio_with(0.0), moved / source.share);
        let takers = self.charged(cold).iter().filter(|it| !self.charged(hot).contains(it));
        let peak = takers.map(|&it| self.nodes[it].ratio_with(moved)).max_by(f64::total_cmp)?;
        let gain_min = (gain_min * before).max(GAIN_OF_MOVED_MIN * relief);
        let fits = |arrives, leaves| {
            self.receivers(arrives, leaves)
                .all(|it| self.bytes(arrives) <= self.nodes[it].spare_bytes)
        };
        let bonus = if self.receivers(hot, cold).next().is_none() { NO_COPY_BONUS } else { 1.0 };
        (relief.min(before - peak) >= gain_min && fits(hot, cold) && fits(cold, hot))
            .then_some(relief * (before - peak) * bonus)
    }

    /// The nodes that must copy `arrives` for it to take the place of `leaves`.
    fn receivers(&self, arrives: Group, leaves: Group) -> impl Iterator<Item = usize> {
        self.target(leaves).iter().copied().filter(move |it| !self.target(arrives).contains(it))
    }

    /// The nodes on which the group uses the resource.
    fn charged(&self, group: Group) -> &[usize] {
        match self.resource {
            Resource::Memory => self.target(group),
            Resource::Cpu => self.target(group).get(..1).unwrap_or_default(),
        }
    }

    fn target(&self, group: Group) -> &[usize] {
        &self.targets[usize::from(group.number())]
    }

    fn bytes(&self, group: Group) -> f64 {
        self.costs[usize::from(group.number())].bytes
    }

    fn cost(&self, group: Group) -> f64 {
        match self.resource {
            Resource::Memory => self.bytes(group),
            Resource::Cpu => self.costs[usize::from(group.number())].cpu,
        }
    }
}

//! Places groups on nodes by consistent hashing with bounded loads, starting from the current map
//! and moving only the surplus. Knows only targets, not the actual replicas and roles.

use super::settings::Settings;
use super::state::ControlState;
use crate::database::Database;
use crate::features::RECOVERY_PROTOCOL;
use crate::node::NodeId;
use crate::ring::Ring;
use crate::slot::{GROUPS, Group};
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// A node that may keep groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node's ID.
    pub id: NodeId,
    /// Its zone.
    pub zone: String,
    /// Whether the node may receive more groups. A node that is down only keeps those it has.
    pub gains: bool,
    /// Its share relative to the other nodes, at least 1.
    pub weight: u8,
}

/// Computes each group's target, desired primary first, from the `current` targets. Among nodes
/// that may gain, the counts of replicas and of primaries follow the weights to within one. A
/// group's replicas are in different zones as far as that allows. Well-placed replicas stay.
pub fn place(
    current: &[Vec<NodeId>],
    nodes: &[Candidate],
    settings: &Settings,
) -> Vec<Vec<NodeId>> {
    Map::new(current, nodes, settings).solve()
}

impl ControlState {
    /// Like [`place`], but if all nodes have a zone, keeping each group in two zones ranks above
    /// equal shares. That depends on the protocol, so that a stored log replays alike.
    pub fn place(&self, current: &[Vec<NodeId>], nodes: &[Candidate]) -> Vec<Vec<NodeId>> {
        let mut map = Map::new(current, nodes, &self.settings);
        map.spans_zones = self.protocol >= RECOVERY_PROTOCOL
            && map.diversity_max > 1
            && nodes.iter().all(|node| !node.zone.is_empty());
        map.solve()
    }
}

/// Targets with nodes as indices, and the counts derived from them.
#[derive(Debug)]
pub(super) struct Map {
    ids: Vec<NodeId>,
    /// The number of each node's zone.
    pub(super) zones: Vec<usize>,
    pub(super) gains: Vec<bool>,
    pub(super) weights: Vec<usize>,
    /// How many replicas a group should have.
    factor: usize,
    pub(super) targets: Vec<Vec<usize>>,
    /// For each node, how many targets include it.
    pub(super) copies: Vec<usize>,
    /// For each node, how many targets have it as primary.
    pub(super) primaries: Vec<usize>,
    /// The ring. Like `owners`, it is built only when something must be placed.
    ring: OnceCell<Ring>,
    owners: OnceCell<Vec<usize>>,
    virtual_nodes: u16,
    seed: u64,
    /// The targets before this placement.
    pub(super) before: Vec<Vec<usize>>,
    /// Most zones that a group can span.
    pub(super) diversity_max: usize,
    /// Whether keeping each group in two zones ranks above equal shares.
    pub(super) spans_zones: bool,
}

impl Map {
    fn new(current: &[Vec<NodeId>], nodes: &[Candidate], settings: &Settings) -> Map {
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
        let number: BTreeMap<NodeId, usize> = ids.iter().copied().zip(0..).collect();
        let mut names: Vec<&str> = nodes.iter().map(|node| node.zone.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        let zone = |node: &Candidate| names.partition_point(|name| *name < node.zone.as_str());
        let factor = settings.factor_of(Database::SPREAD).min(ids.len());
        let numbers = |target: &Vec<NodeId>| {
            let kept = target.iter().filter_map(|node| number.get(node).copied());
            kept.take(factor).collect()
        };
        let targets: Vec<Vec<usize>> = current.iter().map(numbers).collect();
        let (mut copies, mut primaries) = (vec![0; ids.len()], vec![0; ids.len()]);
        for target in &targets {
            target.iter().for_each(|&at| copies[at] += 1);
            target.first().into_iter().for_each(|&at| primaries[at] += 1);
        }
        let before = targets.clone();
        let diversity_max = names.len().min(factor);
        let zones = nodes.iter().map(zone).collect();
        let gains = nodes.iter().map(|node| node.gains).collect();
        Map {
            ids,
            zones,
            gains,
            weights: nodes.iter().map(|node| node.weight.into()).collect(),
            factor,
            targets,
            copies,
            primaries,
            before,
            diversity_max,
            spans_zones: false,
            ring: OnceCell::new(),
            owners: OnceCell::new(),
            virtual_nodes: settings.virtual_nodes,
            seed: settings.hash_seed,
        }
    }

    fn solve(mut self) -> Vec<Vec<NodeId>> {
        self.fill();
        self.balance_copies();
        self.span_zones();
        self.mend_zones();
        self.balance_primaries();
        self.targets.iter().map(|target| target.iter().map(|&at| self.ids[at]).collect()).collect()
    }

    fn ring(&self) -> &Ring {
        let make = || Ring::new(self.ids.iter().copied(), self.virtual_nodes, self.seed);
        self.ring.get_or_init(make)
    }

    /// The number of a node, by its id.
    fn number(&self, id: NodeId) -> Option<usize> {
        self.ids.iter().position(|known| *known == id)
    }

    /// The first node on the ring from the group's position.
    pub(super) fn owner(&self, g: usize) -> usize {
        let owner = |group| self.ring().owner(group).and_then(|id| self.number(id)).unwrap_or(0);
        self.owners.get_or_init(|| Group::all().map(owner).collect())[g]
    }

    /// Fills targets that are too short with the next nodes on the ring that have capacity.
    fn fill(&mut self) {
        if self.targets.iter().all(|target| target.len() >= self.factor) {
            return;
        }
        let blank = self.targets.iter().all(Vec::is_empty);
        let caps =
            [self.copy_caps(self.factor * self.targets.len()), self.first_caps(self.targets.len())];
        for group in Group::all() {
            let g = usize::from(group.number());
            let wants = self.factor.saturating_sub(self.targets[g].len());
            if wants == 0 {
                continue;
            }
            let walk: Vec<usize> =
                self.ring().walk(group).into_iter().filter_map(|id| self.number(id)).collect();
            for _ in 0..wants {
                let Some(to) = self.choose(g, &walk, &caps, blank) else { break };
                self.copies[to] += 1;
                self.primaries[to] += usize::from(self.targets[g].is_empty());
                self.targets[g].push(to);
            }
        }
    }

    /// The best node of `walk` for another replica of `g`. Capacity ranks above zone, since a
    /// surplus would have to move again; then come longer slot ranges, then ring order.
    fn choose(
        &self,
        g: usize,
        walk: &[usize],
        caps: &[Vec<usize>; 2],
        blank: bool,
    ) -> Option<usize> {
        let first = self.targets[g].is_empty();
        let able = walk.iter().copied().filter(|&at| self.may_take(g, at));
        able.min_by_key(|&at| {
            let full = self.copies[at] >= caps[0][at];
            let full_first = first && self.primaries[at] >= caps[1][at];
            let lonely = first && !blank && self.run_score(g, at) <= 0;
            (full, full_first, !self.is_new_zone(g, at), lonely)
        })
    }

    /// Whether node `at` may receive a replica of `g`.
    pub(super) fn may_take(&self, g: usize, at: usize) -> bool {
        self.gains[at] && !self.targets[g].contains(&at)
    }

    fn is_new_zone(&self, g: usize, at: usize) -> bool {
        self.targets[g].iter().all(|&other| self.zones[other] != self.zones[at])
    }

    /// How many zones `g` would span with `to` at index `i`.
    pub(super) fn diversity(&self, g: usize, i: usize, to: usize) -> usize {
        if self.diversity_max < 2 {
            return self.diversity_max;
        }
        let target = &self.targets[g];
        let zone = |j: usize| self.zones[if i == j { to } else { target[j] }];
        let new = |&j: &usize| (0..j).all(|before| zone(before) != zone(j));
        (0..target.len()).filter(new).count()
    }

    /// How many zones `g` spans.
    pub(super) fn diversity_now(&self, g: usize) -> usize {
        self.targets[g].first().map_or(0, |&first| self.diversity(g, 0, first))
    }

    /// How much slot ranges improve with `to` as primary of `g`: the adjacent groups that it leads,
    /// minus those that the current primary leads.
    pub(super) fn run_score(&self, g: usize, to: usize) -> i32 {
        let now = self.targets[g].first();
        let side = |at: Option<usize>| {
            let neighbour =
                at.and_then(|at| self.targets.get(at)).and_then(|target| target.first());
            i32::from(neighbour == Some(&to)) - i32::from(now.is_some() && neighbour == now)
        };
        side(g.checked_sub(1)) + side(Some(g + 1).filter(|&at| at < usize::from(GROUPS)))
    }

    /// Replaces the node at index `i` of `g` with `to`.
    pub(super) fn replace(&mut self, g: usize, i: usize, to: usize) {
        let from = std::mem::replace(&mut self.targets[g][i], to);
        self.copies[from] -= 1;
        self.copies[to] += 1;
        if i == 0 {
            self.primaries[from] -= 1;
            self.primaries[to] += 1;
        }
    }

    /// Makes the node at index `i` of `g` its primary.
    pub(super) fn promote(&mut self, g: usize, i: usize) {
        let (from, to) = (self.targets[g][0], self.targets[g][i]);
        self.targets[g].swap(0, i);
        self.primaries[from] -= 1;
        self.primaries[to] += 1;
    }
}

//! Spreads each primary's replicas over several nodes, so that no single node inherits its load.
//! Replicas are only exchanged between groups, so every node keeps its share.

use super::placement::Candidate;
use crate::node::NodeId;
use std::collections::BTreeSet;

/// Over how many nodes the groups of a failed primary should be divided.
const SUCCESSORS: usize = 10;

/// How far above an even share a successor may be.
#[derive(Clone, Copy)]
pub(super) enum Tolerance {
    /// Not at all, for empty groups.
    Even = 1,
    /// Twice the share, since each exchange copies two groups.
    Double = 2,
}

/// Exchanges the first replicas of up to `exchanges_max` pairs of groups.
pub(super) fn spread(
    targets: &mut [Vec<NodeId>],
    nodes: &[Candidate],
    tolerance: Tolerance,
    mut exchanges_max: usize,
) {
    let Some(mut table) = Table::new(targets, nodes, tolerance) else { return };
    let mut stuck = BTreeSet::new();
    for g in 0..targets.len() {
        let pair = table.pair(g);
        if exchanges_max == 0 || !table.is_excessive(pair) || stuck.contains(&pair) {
            continue;
        }
        let Some(h) = table.counterpart(g) else {
            stuck.insert(pair);
            continue;
        };
        for (group, new) in [(g, table.pair(h).1), (h, pair.1)] {
            let (primary, old) = table.pair(group);
            table.inherited[primary][old] -= 1;
            table.inherited[primary][new] += 1;
            (table.targets[group][1], targets[group][1]) = (new, nodes[new].id);
        }
        exchanges_max -= 1;
    }
}

/// Targets with nodes as indices: every node of a new cluster runs this on its control thread.
struct Table {
    targets: Vec<Vec<usize>>,
    /// The number of groups by primary and first replica.
    inherited: Vec<Vec<usize>>,
    /// For each primary, the most groups that one node should inherit.
    limits: Vec<usize>,
    zones: Vec<Option<usize>>,
}

impl Table {
    /// `None` unless every group has a replica and is on these nodes.
    fn new(targets: &[Vec<NodeId>], nodes: &[Candidate], tolerance: Tolerance) -> Option<Table> {
        let index = |id: &NodeId| nodes.iter().position(|node| node.id == *id);
        let targets = targets.iter().map(|target| target.iter().map(index).collect());
        let targets: Vec<Vec<usize>> = targets.collect::<Option<_>>()?;
        let mut inherited = vec![vec![0; nodes.len()]; nodes.len()];
        for target in &targets {
            inherited[*target.first()?][*target.get(1)?] += 1;
        }
        let successors = nodes.len().saturating_sub(1).clamp(1, SUCCESSORS);
        let limit =
            |row: &Vec<usize>| row.iter().sum::<usize>().div_ceil(successors) * tolerance as usize;
        let zone = |node: &Candidate| nodes.iter().position(|first| first.zone == node.zone);
        let (limits, zones) =
            (inherited.iter().map(limit).collect(), nodes.iter().map(zone).collect());
        Some(Table { targets, inherited, limits, zones })
    }

    /// The primary and the first replica of a group.
    fn pair(&self, group: usize) -> (usize, usize) {
        (self.targets[group][0], self.targets[group][1])
    }

    fn is_excessive(&self, (primary, replica): (usize, usize)) -> bool {
        self.inherited[primary][replica] > self.limits[primary]
    }

    /// Whether a node may replace the group's first replica.
    fn accepts(&self, group: usize, new: usize) -> bool {
        let (target, (primary, old)) = (&self.targets[group], self.pair(group));
        let shares_zone =
            |node: usize| target.iter().any(|&it| it != old && self.zones[it] == self.zones[node]);
        self.inherited[primary][new] < self.limits[primary]
            && !target.contains(&new)
            && (!shares_zone(new) || shares_zone(old))
    }

    /// The best group for an exchange. Nodes that already share a group need no new connection.
    fn counterpart(&self, group: usize) -> Option<usize> {
        let (primary, old) = self.pair(group);
        let is_new =
            |a: usize, b: usize| u8::from(self.inherited[a][b] + self.inherited[b][a] == 0);
        let (mut best, mut best_rank) = (None, (u8::MAX, true));
        for other in 0..self.targets.len() {
            let pair = self.pair(other);
            let rank = (is_new(primary, pair.1) + is_new(pair.0, old), !self.is_excessive(pair));
            if rank < best_rank && self.accepts(group, pair.1) && self.accepts(other, old) {
                (best, best_rank) = (Some(other), rank);
                if rank == (0, false) {
                    break;
                }
            }
        }
        best
    }
}

//! Spreads each primary's replicas over several nodes, so that no single node inherits its load.
//! Replicas are only exchanged between groups, so every node keeps its share.

use super::placement::Candidate;
use crate::node::NodeId;
use std::collections::{BTreeMap, BTreeSet};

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
    if targets.iter().any(|target| target.len() < 2) {
        return;
    }
    let (mut led, mut inherited) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, usize>::new());
    for target in &*targets {
        *led.entry(target[0]).or_default() += 1;
        *inherited.entry((target[0], target[1])).or_default() += 1;
    }
    let successors = nodes.len().saturating_sub(1).clamp(1, SUCCESSORS);
    let limit = |primary| led[&primary].div_ceil(successors) * tolerance as usize;
    let zones: BTreeMap<_, _> = nodes.iter().map(|node| (node.id, &node.zone)).collect();
    let mut stuck = BTreeSet::new();
    for g in 0..targets.len() {
        let pair = (targets[g][0], targets[g][1]);
        let count = |pair| inherited.get(&pair).copied().unwrap_or(0);
        if exchanges_max == 0 || count(pair) <= limit(pair.0) || stuck.contains(&pair) {
            continue;
        }
        let accepts = |target: &[NodeId], new| {
            let others = || target.iter().filter(|node| **node != target[1]);
            let shares_zone = |node| others().any(|other| zones.get(other) == zones.get(&node));
            !target.contains(&new)
                && count((target[0], new)) < limit(target[0])
                && (!shares_zone(new) || shares_zone(target[1]))
        };
        // Nodes that already share a group need no new connection.
        let is_new = |a, b| u8::from(count((a, b)) + count((b, a)) == 0);
        let best = (0..targets.len())
            .filter(|&h| accepts(&targets[g], targets[h][1]) && accepts(&targets[h], pair.1))
            .min_by_key(|&h| {
                let other = (targets[h][0], targets[h][1]);
                (is_new(pair.0, other.1) + is_new(other.0, pair.1), count(other) <= limit(other.0))
            });
        let Some(h) = best else {
            stuck.insert(pair);
            continue;
        };
        for (index, new) in [(g, targets[h][1]), (h, pair.1)] {
            let target = &mut targets[index];
            *inherited.entry((target[0], target[1])).or_default() -= 1;
            *inherited.entry((target[0], new)).or_default() += 1;
            target[1] = new;
        }
        exchanges_max -= 1;
    }
}

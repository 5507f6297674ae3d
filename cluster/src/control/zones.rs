//! Keeps every group in at least two zones, even if the nodes of small zones then hold more than
//! their share. Works only on a map of node indices.

use super::placement::Map;

/// The most that a node holds for the sake of zones, in percent of its share.
const SHARE_PERCENT_MAX: usize = 150;

impl Map {
    /// If `caps` leave too few replicas outside one zone, returns that zone and how many replicas
    /// the other zones should hold together.
    pub(super) fn oversized_zone(&self, caps: &[usize]) -> Option<(usize, usize)> {
        if !self.spans_zones {
            return None;
        }
        let mut by_zone = vec![0; caps.len()];
        self.zones.iter().zip(caps).for_each(|(&zone, cap)| by_zone[zone] += cap);
        let (zone, inside) = by_zone.into_iter().enumerate().max_by_key(|(_, count)| *count)?;
        let (total, weights) = (caps.iter().sum::<usize>(), self.weights.iter().sum::<usize>());
        let most = |at: usize| {
            let most = (total * self.weights[at] * SHARE_PERCENT_MAX).div_ceil(100 * weights);
            if self.gains[at] { most } else { most.min(self.copies[at]) }
        };
        let others = (0..caps.len()).filter(|&at| self.zones[at] != zone);
        let outside = others.map(most).sum::<usize>().min(self.targets.len()).min(total);
        (outside > total - inside).then_some((zone, outside))
    }

    /// Gives each group within one zone a replica from a group that has two outside that zone.
    pub(super) fn span_zones(&mut self) {
        if !self.spans_zones {
            return;
        }
        let mut confined: Vec<(usize, usize)> = (0..self.targets.len())
            .filter(|&g| self.targets[g].len() > 1 && self.diversity_now(g) == 1)
            .map(|g| (self.zones[self.targets[g][0]], g))
            .collect();
        confined.sort_unstable();
        for groups in confined.chunk_by(|a, b| a.0 == b.0) {
            let zone = groups[0].0;
            let donors: Vec<usize> =
                (0..self.targets.len()).filter(|&h| self.replicas_outside(h, zone) > 1).collect();
            for &(_, g) in groups {
                let exchange = donors.iter().find_map(|&h| Some((h, self.exchange(g, h, zone)?)));
                if let Some((h, (i, j))) = exchange {
                    let (inside, outside) = (self.targets[g][i], self.targets[h][j]);
                    self.replace(g, i, outside);
                    self.replace(h, j, inside);
                }
            }
        }
    }

    fn replicas_outside(&self, g: usize, zone: usize) -> usize {
        self.targets[g].iter().filter(|&&at| self.zones[at] != zone).count()
    }

    /// The indices of the replicas that `g`, which is confined to `zone`, can exchange with `h`.
    fn exchange(&self, g: usize, h: usize, zone: usize) -> Option<(usize, usize)> {
        if self.replicas_outside(h, zone) < 2 || self.replicas_outside(g, zone) > 0 {
            return None;
        }
        let i = self.targets[g].iter().rposition(|&at| self.may_take(h, at))?;
        let j = self.targets[h].iter().rposition(|&at| self.zones[at] != zone && self.gains[at])?;
        Some((i, j))
    }
}

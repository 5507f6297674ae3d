//! Balances replicas, zones and primaries; every step reduces the imbalance. Works only on a map of
//! node indices. The leader runs this whenever it plans, so a balanced map is cheap to check, and
//! possible moves are scanned once rather than once per step.

use super::placement::Map;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// A move of a replica to another node. Better moves compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Move {
    score: i32,
    /// The group, the index in its target that changes, and the new node.
    place: Reverse<(usize, usize, usize)>,
    /// Whether the new node also becomes primary, although it replaces a non-primary.
    promote: bool,
}

/// How many replicas and how many primary roles each node should have.
#[derive(Debug)]
struct Caps {
    copies: Vec<usize>,
    first: Vec<usize>,
}

/// For each node, the group and target index through which it could receive a replica or role.
type Links = Vec<Option<(usize, usize)>>;

/// Constraints on a move.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// The group must not span fewer zones afterwards.
    zoned: bool,
    /// The move must not cause additional copying.
    free: bool,
}

/// The constraints to try, strictest first.
const BOUNDS: [Bounds; 3] = [
    Bounds { zoned: true, free: true },
    Bounds { zoned: true, free: false },
    Bounds { zoned: false, free: false },
];

impl Map {
    /// How many of `total` replicas each node should have. The remainder goes to the nodes with the
    /// most replicas, unless their zone would have more replicas than there are groups. On a tie, a
    /// node with surplus primaries gets the smaller share.
    pub(super) fn copy_caps(&self, total: usize) -> Vec<usize> {
        let first_caps = self.first_caps(self.primaries.iter().sum());
        let rank = |at: usize, each: usize, given: &[usize]| {
            let zone = (0..given.len()).filter(|&other| self.zones[other] == self.zones[at]);
            let crowded = self.diversity_max > 1
                && zone.map(|other| given[other]).sum::<usize>() >= self.targets.len();
            let lacks = (each + 1).saturating_sub(self.copies[at]);
            let passes = self.primaries[at].saturating_sub(first_caps[at]);
            (crowded, lacks, passes)
        };
        let by_weight = caps(total, &self.copies, self, |_| true, rank);
        let Some((zone, outside)) = self.oversized_zone(&by_weight) else { return by_weight };
        let others = caps(outside, &self.copies, self, |at| self.zones[at] != zone, rank);
        caps(total - outside, &others, self, |at| self.zones[at] == zone, rank)
    }

    /// How many of `total` groups each node should lead. The remainder goes to the nodes that
    /// already lead the most.
    pub(super) fn first_caps(&self, total: usize) -> Vec<usize> {
        caps(
            total,
            &self.primaries,
            self,
            |_| true,
            |at, each, _| Reverse(total + self.primaries[at] - each),
        )
    }

    /// Moves replicas from nodes with too many to nodes with too few. Zone diversity is reduced
    /// only as a last resort.
    pub(super) fn balance_copies(&mut self) {
        let caps = Caps {
            copies: self.copy_caps(self.copies.iter().sum()),
            first: self.first_caps(self.primaries.iter().sum()),
        };
        for bounds in BOUNDS {
            // Each round moves a surplus replica, so the number of replicas bounds the rounds.
            for _ in 0..self.targets.iter().map(Vec::len).sum() {
                if !(0..self.copies.len()).any(|at| self.lacks_copies(at, &caps)) {
                    return;
                }
                self.move_copies(&caps, bounds);
                if !self.copy_chain(&caps, bounds) {
                    break;
                }
            }
        }
    }

    fn lacks_copies(&self, at: usize, caps: &Caps) -> bool {
        self.gains[at] && self.copies[at] < caps.copies[at]
    }

    /// Applies the best direct move until none is left. All moves are scored once, and again only
    /// where a move may have improved them: in its group and the adjacent ones. A score that has
    /// dropped is detected when its move is popped.
    fn move_copies(&mut self, caps: &Caps, bounds: Bounds) {
        let mut steps = BinaryHeap::new();
        (0..self.targets.len()).for_each(|g| self.find_steps(g, caps, bounds, &mut steps));
        while let Some(step) = steps.pop() {
            let Reverse((g, i, to)) = step.place;
            let Some(now) = self.scored(g, i, to, caps, bounds) else { continue };
            if now.score < step.score {
                steps.push(now);
                continue;
            }
            self.replace(g, i, to);
            if now.promote {
                self.promote(g, i);
            }
            for near in g.saturating_sub(1)..(g + 2).min(self.targets.len()) {
                self.find_steps(near, caps, bounds, &mut steps);
            }
        }
    }

    fn find_steps(&self, g: usize, caps: &Caps, bounds: Bounds, steps: &mut BinaryHeap<Move>) {
        for (i, &from) in self.targets[g].iter().enumerate() {
            if self.copies[from] > caps.copies[from] {
                let all = 0..self.copies.len();
                steps.extend(all.filter_map(|to| self.scored(g, i, to, caps, bounds)));
            }
        }
    }

    /// Scores moving replica `i` of group `g` to node `to`; `None` if that does not improve the
    /// balance or violates `bounds`. In order of weight: more zones, no extra copying, balance of
    /// primaries, longer slot ranges, the ring's choice.
    fn scored(&self, g: usize, i: usize, to: usize, caps: &Caps, bounds: Bounds) -> Option<Move> {
        let target = &self.targets[g];
        let evens = self.lacks_copies(to, caps) && self.copies[target[i]] > caps.copies[target[i]];
        if !evens || !self.may_take(g, to) || !self.is_within(g, i, to, bounds) {
            return None;
        }
        let zones = self.zones_won(g, i, to);
        let first = target[0];
        let passes = self.primaries[first] > caps.first[first];
        let role_moves = passes && self.primaries[to] < caps.first[to];
        let promote = role_moves && i > 0;
        let role = match (i == 0, role_moves) {
            (_, true) => 200,
            (false, false) => 100,
            (true, false) => 0,
        };
        let free = i32::from(self.is_free(g, i)) * 400;
        let run = if i == 0 || promote { self.run_score(g, to) * 10 } else { 0 };
        let ring = i32::from(self.owner(g) == to);
        let score = zones * 1000 + free + role + run + ring;
        Some(Move { score, place: Reverse((g, i, to)), promote })
    }

    fn is_within(&self, g: usize, i: usize, to: usize, bounds: Bounds) -> bool {
        (!bounds.zoned || self.zones_won(g, i, to) >= 0) && (!bounds.free || self.is_free(g, i))
    }

    /// Whether replica `i` of `g` is absent from the current map, so that moving it costs nothing.
    fn is_free(&self, g: usize, i: usize) -> bool {
        !self.before[g].contains(&self.targets[g][i])
    }

    fn zones_won(&self, g: usize, i: usize, to: usize) -> i32 {
        let (then, now) = (self.diversity(g, i, to), self.diversity_now(g));
        // A group's second zone is worth more than its third.
        let worth = if self.spans_zones && then.min(now) == 1 { 2 } else { 1 };
        worth * then.cmp(&now) as i32
    }

    /// Shifts one replica per hop along a chain of nodes, for when no direct move is possible.
    fn copy_chain(&mut self, caps: &Caps, bounds: Bounds) -> bool {
        let links = |map: &Map, from| map.copy_links(from, bounds);
        let chain = self.chain(&self.copies, &caps.copies, |from| links(self, from));
        for pair in chain.windows(2).rev() {
            if let Some((g, i)) = links(self, pair[0])[pair[1]] {
                self.replace(g, i, pair[1]);
            }
        }
        !chain.is_empty()
    }

    /// For each node, a replica that it could take from `from`.
    fn copy_links(&self, from: usize, bounds: Bounds) -> Links {
        let mut links = vec![None; self.copies.len()];
        for (g, target) in self.targets.iter().enumerate() {
            let Some(i) = target.iter().position(|&at| at == from) else { continue };
            if bounds.free && !self.is_free(g, i) {
                continue;
            }
            for (to, link) in links.iter_mut().enumerate().filter(|(_, link)| link.is_none()) {
                let able = self.may_take(g, to) && self.is_within(g, i, to, bounds);
                *link = able.then_some((g, i));
            }
        }
        links
    }

    /// Swaps replicas between groups where that adds a zone to one of them.
    pub(super) fn mend_zones(&mut self) {
        let wanted = self.diversity_max;
        if wanted < 2 {
            return;
        }
        let mut missed = self.zones_missed();
        for g in 0..self.targets.len() {
            while missed.iter().any(|&count| count > 0)
                && self.diversity_now(g) < wanted.min(self.targets[g].len())
                && self.mend(g, &missed)
            {
                missed = self.zones_missed();
            }
        }
    }

    /// For each zone, how many more groups it could cover with its number of replicas. Swaps do not
    /// change that number, so none helps if all results are 0.
    fn zones_missed(&self) -> Vec<usize> {
        let count = self.zones.iter().max().map_or(0, |most| most + 1);
        let (mut copies, mut groups) = (vec![0_usize; count], vec![0_usize; count]);
        for target in &self.targets {
            for (i, &at) in target.iter().enumerate() {
                let zone = self.zones[at];
                copies[zone] += 1;
                groups[zone] +=
                    usize::from(target[..i].iter().all(|&other| self.zones[other] != zone));
            }
        }
        let most = copies.into_iter().map(|copies| copies.min(self.targets.len()));
        most.zip(groups).map(|(most, groups)| most - groups).collect()
    }

    fn mend(&mut self, g: usize, missed: &[usize]) -> bool {
        for i in (0..self.targets[g].len()).rev() {
            let a = self.targets[g][i];
            let helps = |b: usize| missed[self.zones[a]] > 0 || missed[self.zones[b]] > 0;
            for h in 0..self.targets.len() {
                for j in (0..self.targets[h].len()).rev() {
                    let b = self.targets[h][j];
                    let able = helps(b) && self.may_take(g, b) && self.may_take(h, a);
                    if able && self.zones_won(g, i, b) > 0 && self.zones_won(h, j, a) >= 0 {
                        self.replace(g, i, b);
                        self.replace(h, j, a);
                        return true;
                    }
                }
            }
        }
        false
    }

    /// Swaps roles within groups until no node has too many primaries. Causes no extra copying.
    pub(super) fn balance_primaries(&mut self) {
        let mut caps = self.first_caps(self.primaries.iter().sum());
        // Each promotion reduces the imbalance by one, and may be preceded by a swap of caps.
        for _ in 0..2 * self.targets.len() {
            if let Some((g, i)) = self.role_move(&caps) {
                self.promote(g, i);
            } else if let Some((from, to)) = self.cap_move(&caps) {
                caps.swap(from, to);
            } else if !self.role_exchange(&caps) && !self.role_chain(&caps) {
                return;
            }
        }
    }

    /// Finds two nodes that should swap caps: the first is over its cap and cannot pass a primary
    /// role on directly, while the second has a cap one higher and can.
    fn cap_move(&self, caps: &[usize]) -> Option<(usize, usize)> {
        let mut gives = vec![false; caps.len()];
        for target in &self.targets {
            let takes = |&at: &usize| self.lacks_roles(at, caps);
            target.first().into_iter().for_each(|&at| gives[at] |= target.iter().any(takes));
        }
        let all = || (0..caps.len()).filter(|&at| self.gains[at]);
        let over = all().filter(|&at| self.primaries[at] > caps[at]);
        over.into_iter().find_map(|keeps| {
            let cap = caps[keeps] + 1;
            let odd = |&at: &usize| {
                self.weights[at] == self.weights[keeps]
                    && caps[at] == cap
                    && self.primaries[at] == cap
            };
            Some((keeps, all().filter(odd).find(|&at| gives[at])?))
        })
    }

    fn lacks_roles(&self, at: usize, caps: &[usize]) -> bool {
        self.gains[at] && self.primaries[at] < caps[at]
    }

    /// Moves a replica with its primary role from a node with too many primaries to one with too
    /// few, and cancels the move of a non-primary replica between them. The same amount is copied,
    /// and one role moves where a chain would move several.
    fn role_exchange(&mut self, caps: &[usize]) -> bool {
        let passed = self.passed(caps);
        for (g, target) in self.targets.iter().enumerate() {
            let Some(&from) = target.first() else { continue };
            for (&(_, to), &(h, i)) in passed.range((from, 0)..(from + 1, 0)) {
                if self.may_take(g, to) && self.zones_won(g, 0, to) >= 0 {
                    self.replace(h, i, from);
                    self.replace(g, 0, to);
                    return true;
                }
            }
        }
        false
    }

    /// For each pair of a node with too many primaries and one with too few, a group and target
    /// index whose replica moves from the first to the second without the primary role.
    fn passed(&self, caps: &[usize]) -> BTreeMap<(usize, usize), (usize, usize)> {
        let mut passed = BTreeMap::new();
        for (h, target) in self.targets.iter().enumerate() {
            for (i, &to) in target.iter().enumerate().skip(1) {
                if !self.lacks_roles(to, caps) || self.before[h].contains(&to) {
                    continue;
                }
                for &from in &self.before[h] {
                    let gives = self.primaries[from] > caps[from] && !target.contains(&from);
                    if gives && self.zones_won(h, i, from) >= 0 {
                        passed.entry((from, to)).or_insert((h, i));
                    }
                }
            }
        }
        passed
    }

    fn role_move(&self, caps: &[usize]) -> Option<(usize, usize)> {
        let mut best: Option<(i32, usize, usize)> = None;
        for (g, target) in self.targets.iter().enumerate() {
            let Some(&first) = target.first() else { continue };
            if self.primaries[first] <= caps[first] {
                continue;
            }
            // A group whose primary changes anyway changes once for both reasons.
            let changes = i32::from(self.before[g].first() != Some(&first)) * 10;
            for (i, &to) in target.iter().enumerate().skip(1) {
                if !self.lacks_roles(to, caps) {
                    continue;
                }
                let score = changes + self.run_score(g, to);
                if best.is_none_or(|(most, ..)| score > most) {
                    best = Some((score, g, i));
                }
            }
        }
        best.map(|(_, g, i)| (g, i))
    }

    fn role_chain(&mut self, caps: &[usize]) -> bool {
        let chain = self.chain(&self.primaries, caps, |from| self.role_links(from));
        for pair in chain.windows(2).rev() {
            if let Some((g, i)) = self.role_links(pair[0])[pair[1]] {
                self.promote(g, i);
            }
        }
        !chain.is_empty()
    }

    /// For each node, a primary role that it could take from `from`.
    fn role_links(&self, from: usize) -> Links {
        let mut links = vec![None; self.primaries.len()];
        let led =
            self.targets.iter().enumerate().filter(|(_, target)| target.first() == Some(&from));
        for (g, target) in led {
            for (i, &to) in target.iter().enumerate().skip(1) {
                links[to] = links[to].or(Some((g, i)));
            }
        }
        links
    }

    /// The shortest path over links from a node above its cap to one below; empty if there is none.
    fn chain(
        &self,
        counts: &[usize],
        caps: &[usize],
        links: impl Fn(usize) -> Links,
    ) -> Vec<usize> {
        let mut came_from: Vec<Option<usize>> = vec![None; counts.len()];
        let mut reached: Vec<usize> =
            (0..counts.len()).filter(|&at| counts[at] > caps[at]).collect();
        let mut next = 0;
        while let Some(&at) = reached.get(next) {
            next += 1;
            for (to, _) in links(at).iter().enumerate().filter(|(_, link)| link.is_some()) {
                if !self.gains[to] || reached.contains(&to) {
                    continue;
                }
                came_from[to] = Some(at);
                if counts[to] < caps[to] {
                    let mut way: Vec<usize> =
                        std::iter::successors(Some(to), |&at| came_from[at]).collect();
                    way.reverse();
                    return way;
                }
                reached.push(to);
            }
        }
        Vec::new()
    }
}

/// Divides `total` by weight; the remainder goes to those with the lowest rank. A node
/// that may not gain keeps at most what it has, and the others share the rest. `rank` receives the
/// node, the smaller share and the caps assigned so far. Nodes outside the pool keep their counts.
fn caps<K: Ord>(
    total: usize,
    counts: &[usize],
    map: &Map,
    is_in_pool: impl Fn(usize) -> bool,
    rank: impl Fn(usize, usize, &[usize]) -> K,
) -> Vec<usize> {
    let mut caps = counts.to_vec();
    let mut pool: Vec<usize> = (0..counts.len()).filter(|&at| is_in_pool(at)).collect();
    let mut rest = total;
    let weights = loop {
        let weights = pool.iter().map(|&at| map.weights[at]).sum::<usize>();
        let most = |at: usize| if map.gains[at] { map.targets.len() } else { counts[at] };
        let is_capped = |&at: &usize| most(at) <= rest * map.weights[at] / weights;
        let Some(index) = pool.iter().position(is_capped) else { break weights };
        let at = pool.remove(index);
        caps[at] = most(at);
        rest = rest.saturating_sub(caps[at]);
    };
    pool.iter().for_each(|&at| caps[at] = rest * map.weights[at] / weights);
    let more = rest - pool.iter().map(|&at| caps[at]).sum::<usize>();
    pool.retain(|&at| !(rest * map.weights[at]).is_multiple_of(weights));
    for _ in 0..more {
        let best = (0..pool.len()).min_by_key(|&i| rank(pool[i], caps[pool[i]], &caps));
        let Some(best) = best else { break };
        caps[pool.remove(best)] += 1;
    }
    caps
}

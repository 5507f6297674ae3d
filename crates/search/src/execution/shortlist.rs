//! The documents that may be among the best, which are loaded once all shards have been scanned.

use std::collections::BinaryHeap;
use std::sync::Arc;

use super::best::Rank;
use super::limits::POSTPONED_MAX;
use crate::value::Value;
use crate::vector::Bounds;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    pub shard: usize,
    pub number: u32,
}

/// Documents are added either all by their ranks, or all by the bounds of their distances.
#[derive(Default)]
pub(super) struct Shortlist {
    keep: usize,
    /// The best ranks, or the smallest upper bounds.
    ranks: BinaryHeap<(Rank, Location)>,
    /// Documents with their lower bounds.
    postponed: Vec<(f64, Location)>,
    rank_bytes: usize,
}

/// Whether a distance is worse than a rank, whatever the key.
#[inline]
pub(super) fn is_beyond(distance: f64, cutoff: Option<&Rank>) -> bool {
    matches!(cutoff, Some(Rank { value: Value::Number(limit), .. }) if distance > *limit)
}

impl Shortlist {
    pub(super) fn new(keep: usize) -> Shortlist {
        Shortlist { keep, ..Shortlist::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.rank_bytes + self.postponed.capacity() * size_of::<(f64, Location)>()
    }

    /// Every document that was left out is worse than this.
    #[inline]
    pub(super) fn cutoff(&self) -> Option<&Rank> {
        self.ranks.peek().filter(|_| self.ranks.len() == self.keep).map(|(rank, _)| rank)
    }

    pub(super) fn add(&mut self, rank: Rank, location: Location) {
        self.rank_bytes += rank.bytes();
        self.ranks.push((rank, location));
        if self.ranks.len() > self.keep {
            self.rank_bytes -= self.ranks.pop().map_or(0, |(rank, _)| rank.bytes());
        }
    }

    /// Returns false if the list is full, so that the caller has to load the document now.
    pub(super) fn postpone(&mut self, bounds: Bounds, location: Location) -> bool {
        if bounds.upper.is_finite() && !is_beyond(bounds.upper, self.cutoff()) {
            let value = Value::Number(bounds.upper);
            self.add(Rank { value, descending: false, key: Arc::default() }, location);
        }
        let has_space = self.postponed.len() < POSTPONED_MAX;
        if has_space {
            self.postponed.push((bounds.lower, location));
        }
        has_space
    }

    pub(super) fn finish(self) -> Winners {
        let (cutoff, is_by_bounds) = (self.cutoff().cloned(), !self.postponed.is_empty());
        let mut locations: Vec<_> = if is_by_bounds {
            let near = self.postponed.iter().filter(|it| !is_beyond(it.0, cutoff.as_ref()));
            near.map(|it| it.1).collect()
        } else {
            self.ranks.iter().map(|it| it.1).collect()
        };
        locations.sort_unstable_by(|a, b| b.cmp(a));
        Winners { locations, cutoff, is_by_bounds }
    }
}

pub(super) struct Winners {
    /// The documents that are still to be loaded, in descending order.
    pub locations: Vec<Location>,
    cutoff: Option<Rank>,
    is_by_bounds: bool,
}

impl Winners {
    /// Whether loaded rows with this cutoff beat every document that the shortlist left out.
    pub(super) fn are_confirmed_by(&self, loaded: Option<&Rank>) -> bool {
        match (&self.cutoff, loaded) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(cutoff), Some(loaded)) if self.is_by_bounds => {
                loaded.value.order(&cutoff.value, false).is_le()
            }
            (Some(cutoff), Some(loaded)) => loaded <= cutoff,
        }
    }
}

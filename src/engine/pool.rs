//! The node's memory limit as one counter that all shards draw from, and what each shard could
//! return to it. Only atomics, so a shard uses it under its own lock. See decision 0017.

use super::extents::Extents;
use super::layout::Layout;
use crate::limits::{EXCUSED_DEBT_PART, LOADING_LARGE_VALUES, LOOSE_PART, OVERHEAD_PART};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The value of a limit that is not set.
pub(super) const NO_LIMIT: u64 = u64::MAX;

/// The free memory of a node. It is negative while the node is in debt: after an overdraft, or
/// after the limit was lowered.
#[derive(Debug)]
pub(super) struct Pool {
    limit: AtomicU64,
    /// A lower limit for now, because nodes with replicas of this node's groups have less memory.
    ceiling: AtomicU64,
    /// The sum of what shards have taken.
    charged: AtomicU64,
    /// Memory outside the engine that counts against the limit.
    overhead: AtomicU64,
    /// Size of the values of one command that is being received, if they exceed the share of the
    /// limit that all values outside of shards may use together.
    largest_request: AtomicU64,
    /// The part of the debt that scripts and transactions have caused.
    unit_debt: AtomicU64,
    /// The upper bound of `tolerated_debt`; 0 unless a log is being loaded.
    loading_extra: AtomicU64,
    /// Debt that is no reason to evict or refuse.
    tolerated_debt: AtomicU64,
    extents: Arc<Extents>,
    /// Number of shards of database 0.
    spread_shards: usize,
    offers: Box<[PublishedOffer]>,
}

/// What a shard could return to the pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Offer {
    /// Bytes that it can free without evicting.
    pub(super) unused_bytes: u64,
    /// Bytes that the policy may evict.
    pub(super) evictable_bytes: u64,
    /// The position of its eviction hand, …
    pub(super) turns: u64,
    /// … and that position after the next item. The fewer items, the larger the difference.
    pub(super) next_turn: u64,
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct PublishedOffer {
    unused_bytes: AtomicU64,
    evictable_bytes: AtomicU64,
    turns: AtomicU64,
    next_turn: AtomicU64,
}

impl Pool {
    /// Creates a pool without a limit, for this many shards of database 0 and the pinned ones.
    pub(super) fn new(shards: usize, extents: Arc<Extents>) -> Pool {
        Pool {
            limit: AtomicU64::new(NO_LIMIT),
            ceiling: AtomicU64::new(NO_LIMIT),
            charged: AtomicU64::new(0),
            overhead: AtomicU64::new(0),
            largest_request: AtomicU64::new(0),
            unit_debt: AtomicU64::new(0),
            loading_extra: AtomicU64::new(0),
            tolerated_debt: AtomicU64::new(0),
            extents,
            spread_shards: shards,
            offers: Layout::new(shards).all().map(|_| PublishedOffer::default()).collect(),
        }
    }

    /// The memory limit, or [`NO_LIMIT`].
    #[inline]
    pub(super) fn limit(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    /// Changes the limit and returns the previous one.
    pub(super) fn set_limit(&self, bytes: u64) -> u64 {
        self.limit.swap(bytes, Relaxed)
    }

    /// The limit in force: the lower of limit and ceiling.
    #[inline]
    pub(super) fn bound(&self) -> u64 {
        self.limit().min(self.ceiling.load(Relaxed))
    }

    /// Number of shards of database 0.
    pub(super) fn shard_count(&self) -> usize {
        self.spread_shards
    }

    /// Sets the ceiling to the result of `compute`, plus what replicas have added meanwhile.
    pub(super) fn update_ceiling(&self, compute: impl FnOnce() -> u64) {
        let before = self.ceiling.load(Relaxed);
        let new = compute();
        let _ = self.ceiling.fetch_update(Relaxed, Relaxed, |current| {
            Some(new.saturating_add(current.saturating_sub(before)))
        });
    }

    /// Raises the ceiling for data of a replica, to which it does not apply.
    pub(super) fn raise_ceiling(&self, bytes: u64) {
        let raise = |ceiling: u64| (ceiling != NO_LIMIT).then(|| ceiling.saturating_add(bytes));
        let _ = self.ceiling.fetch_update(Relaxed, Relaxed, raise);
    }

    /// The memory outside the engine that counts against the limit.
    pub(super) fn overhead(&self) -> u64 {
        self.overhead.load(Relaxed).min(self.limit() / OVERHEAD_PART)
    }

    /// Reports the memory outside the engine.
    pub(super) fn set_overhead(&self, bytes: u64) {
        self.overhead.store(bytes, Relaxed);
    }

    /// Most bytes of values outside of shards, while one command receives `own` bytes. One command
    /// may use the whole limit; all others share a part of the rest.
    pub(super) fn loose_max(&self, own: u64) -> u64 {
        let (bound, own) = (self.bound(), own.max(self.largest_request.load(Relaxed)));
        let own = if own > bound / LOOSE_PART { own.min(bound) } else { 0 };
        own + (bound - own) / LOOSE_PART
    }

    /// Notes that one command is receiving values of this size.
    pub(super) fn note_request(&self, bytes: u64) {
        if bytes > self.bound() / LOOSE_PART {
            self.largest_request.fetch_max(bytes, Relaxed);
        }
    }

    /// Forgets the largest request once its values are stored or dropped.
    pub(super) fn expire_request(&self) {
        if self.extents.staying_bytes() <= self.bound() / LOOSE_PART {
            self.largest_request.store(0, Relaxed);
        }
    }

    /// Sets the most debt that loading a log may tolerate.
    pub(super) fn set_loading_extra(&self, bytes: u64) {
        self.loading_extra.store(bytes, Relaxed);
        self.tolerated_debt.store(0, Relaxed);
    }

    /// Notes the size of a large value that a log record writes. Groups are loaded independently,
    /// so it may arrive before the eviction that made space for it, or before its old version goes.
    pub(super) fn note_replayed(&self, bytes: u64) {
        if let extra @ 1.. = self.loading_extra.load(Relaxed) {
            let bytes = bytes.min(self.limit() / 3).saturating_mul(LOADING_LARGE_VALUES);
            self.tolerated_debt.fetch_max(bytes.min(extra), Relaxed);
        }
    }

    /// Whether the node is loading a log and has not used up the debt that it tolerates for that.
    pub(super) fn is_tolerating_debt(&self) -> bool {
        let tolerated = self.tolerated_debt.load(Relaxed);
        tolerated > 0 && self.debt() < tolerated
    }

    /// The part of the limit that shards may use. Unsent replies can keep any amount of deleted
    /// values alive, so they count only up to [`Pool::loose_max`].
    #[inline]
    fn for_shards(&self) -> i64 {
        let loose = match self.extents.staying_bytes() {
            0 => 0,
            loose => loose.min(self.loose_max(0)),
        };
        signed(self.bound()) - signed(loose + self.overhead())
    }

    /// Free bytes; negative while the node is in debt.
    #[inline]
    pub(super) fn free(&self) -> i64 {
        self.for_shards() - signed(self.charged())
    }

    /// Bytes by which the node exceeds its limit.
    pub(super) fn debt(&self) -> u64 {
        self.free().min(0).unsigned_abs()
    }

    /// Notes an overdraft of a script or transaction.
    pub(super) fn add_unit_debt(&self, bytes: u64) {
        self.unit_debt.fetch_add(bytes, Relaxed);
    }

    /// Debt that does not count against the overdraft of scripts and transactions, because replicas
    /// or overhead have caused it. Call this regularly, so that repaid overdrafts are forgotten.
    pub(super) fn excused_debt(&self) -> u64 {
        let debt = self.debt();
        let of_units = self.unit_debt.fetch_min(debt, Relaxed);
        debt.saturating_sub(of_units).min(self.bound() / EXCUSED_DEBT_PART)
    }

    /// Whether less than one in `part` bytes of the limit is free.
    pub(super) fn has_less_than(&self, part: u64) -> bool {
        let bound = self.bound();
        bound != NO_LIMIT && self.free() < signed(bound / part)
    }

    /// The sum of what shards have taken.
    #[inline]
    pub(super) fn charged(&self) -> u64 {
        self.charged.load(Relaxed)
    }

    /// Takes `bytes` if they are free.
    pub(super) fn take(&self, bytes: u64) -> bool {
        let most = self.for_shards();
        let add = |charged: u64| charged.checked_add(bytes).filter(|sum| signed(*sum) <= most);
        self.charged.fetch_update(Relaxed, Relaxed, add).is_ok()
    }

    /// Changes what a shard has taken from `old` to `new`, even if that puts the node in debt.
    pub(super) fn adjust(&self, old: u64, new: u64) {
        if old != new {
            self.charged.fetch_add(new.wrapping_sub(old), Relaxed);
        }
    }

    /// Publishes a shard's offer.
    pub(super) fn publish(&self, shard: usize, offer: Offer) {
        let published = &self.offers[shard];
        published.unused_bytes.store(offer.unused_bytes, Relaxed);
        published.evictable_bytes.store(offer.evictable_bytes, Relaxed);
        published.turns.store(offer.turns, Relaxed);
        published.next_turn.store(offer.next_turn, Relaxed);
    }

    /// The last offer of each shard, with its index.
    pub(super) fn offers(&self) -> impl Iterator<Item = (usize, Offer)> + Clone {
        let read = |published: &PublishedOffer| Offer {
            unused_bytes: published.unused_bytes.load(Relaxed),
            evictable_bytes: published.evictable_bytes.load(Relaxed),
            turns: published.turns.load(Relaxed),
            next_turn: published.next_turn.load(Relaxed),
        };
        self.offers.iter().map(read).enumerate()
    }

    /// Bytes that would be free after all shards had returned what they offer, plus tolerated debt.
    pub(super) fn obtainable(&self) -> i64 {
        let offered = self.offers().map(|(_, offer)| offer.unused_bytes + offer.evictable_bytes);
        self.free() + signed(offered.sum()) + signed(self.tolerated_debt.load(Relaxed))
    }
}

/// A size as a signed number that can be added to a few others.
#[inline]
pub(super) fn signed(bytes: u64) -> i64 {
    bytes.min(u64::MAX >> 4) as i64
}

#[cfg(test)]
mod tests {
    use super::{Extents, NO_LIMIT, Pool};

    fn pool(limit: u64) -> Pool {
        let pool = Pool::new(2, Extents::new());
        pool.set_limit(limit);
        pool
    }

    #[test]
    fn concurrent_takers_get_exactly_the_limit() {
        let pool = pool(100_000);
        let taken: usize = std::thread::scope(|scope| {
            let take = || (0..100_000).filter(|_| pool.take(1)).count();
            let threads: Vec<_> = (0..4).map(|_| scope.spawn(take)).collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).sum()
        });
        assert_eq!((taken, pool.free()), (100_000, 0));
    }

    #[test]
    fn nothing_can_be_taken_until_a_debt_is_repaid() {
        let pool = pool(1000);
        pool.adjust(0, 1200);
        assert!(pool.debt() == 200 && !pool.take(0));
        pool.adjust(1200, 900);
        assert!(!pool.take(101) && pool.take(100));
    }

    #[test]
    fn only_debt_that_units_did_not_cause_is_excused() {
        let pool = pool(1600);
        pool.adjust(0, 1680);
        pool.add_unit_debt(30);
        assert_eq!(pool.excused_debt(), 50);
        pool.adjust(1680, 1600);
        assert_eq!(pool.excused_debt(), 0);
        pool.adjust(1600, 2000);
        assert_eq!(pool.excused_debt(), 100);
    }

    #[test]
    fn overhead_counts_up_to_a_part_of_the_limit() {
        let pool = pool(1200);
        pool.set_overhead(100);
        assert_eq!(pool.free(), 1100);
        pool.set_overhead(5000);
        assert_eq!(pool.free(), 900);
    }

    #[test]
    fn replicas_that_arrive_while_the_ceiling_is_computed_raise_it() {
        let pool = pool(1000);
        pool.raise_ceiling(50);
        pool.update_ceiling(|| 400);
        assert_eq!(pool.bound(), 400);
        pool.update_ceiling(|| {
            pool.raise_ceiling(50);
            500
        });
        assert_eq!(pool.bound(), 550);
        pool.update_ceiling(|| NO_LIMIT);
        assert_eq!(pool.bound(), 1000);
    }
}

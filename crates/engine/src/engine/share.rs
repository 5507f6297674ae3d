//! One database's view of the node's pool: what it may still take, and which databases must free
//! memory for it.
//!
//! Shares are never assigned. Any database takes free memory, up to its quota or ceiling. When none
//! is left, the one with the most evictable data evicts, which results in max-min fairness. Only
//! database 0 has memory set aside, its minimum.

use super::Policy;
use super::pool::{NO_LIMIT, Offer, Pool, signed};
use crate::limits::{EXCUSED_DEBT_PART, OVERDRAFT_PART, SHARE_TOLERANCE_PART};
use cluster::database::Database;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// With less than this many blocks left below its cap, a database frees memory itself.
const CAP_MARGIN_BLOCKS: u64 = 2;

/// What the pool knows about one database.
#[derive(Debug)]
#[repr(align(64))]
pub(super) struct Ledger {
    /// The quota of a pinned database. For database 0, a limit that is lower for now because nodes
    /// with replicas of this node's groups have less memory.
    cap: AtomicU64,
    /// Whether the cap is a quota, and not the ceiling that other nodes require.
    is_quota: AtomicBool,
    /// What the shard of a pinned database has taken. Database 0 has the rest of the pool's sum.
    charged: AtomicU64,
    /// The part of the debt that its scripts and transactions have caused.
    unit_debt: AtomicU64,
    /// Whether its policy may evict any key.
    evicts_all: AtomicBool,
    /// See [`Policy::is_for_cache`].
    has_cache_policy: AtomicBool,
    /// Whether the policy is `noeviction`.
    never_evicts: AtomicBool,
    /// Whether a pinned database follows a log. It must then stay complete, whatever its quota.
    is_following: AtomicBool,
}

impl Default for Ledger {
    fn default() -> Ledger {
        Ledger {
            cap: AtomicU64::new(NO_LIMIT),
            is_quota: AtomicBool::new(false),
            charged: AtomicU64::new(0),
            unit_debt: AtomicU64::new(0),
            evicts_all: AtomicBool::new(false),
            has_cache_policy: AtomicBool::new(false),
            never_evicts: AtomicBool::new(true),
            is_following: AtomicBool::new(false),
        }
    }
}

/// The pool as one database sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share<'a> {
    pub(super) pool: &'a Pool,
    pub(super) database: Database,
}

impl Pool {
    /// The view of a database.
    #[inline]
    pub(super) fn share(&self, database: Database) -> Share<'_> {
        Share { pool: self, database }
    }

    /// The databases that free memory for `borrower`, or with `None` for values outside of the
    /// shards: those that hold any, but not database 0 within its minimum.
    pub(super) fn lenders(
        &self,
        borrower: Option<Database>,
    ) -> impl Iterator<Item = Share<'_>> + Clone {
        let spread = self.share(Database::SPREAD);
        let lends = borrower == Some(Database::SPREAD) || spread.lendable_max() > 0;
        let pinned = self.pinned_in_use().map(|database| self.share(database));
        lends.then_some(spread).into_iter().chain(pinned)
    }

    /// Bytes that would be free after all shards had returned what they offer, plus tolerated debt.
    pub(super) fn obtainable(&self) -> i64 {
        let offered = self.lenders(None).map(Share::lendable_bytes).sum::<u64>();
        self.free() + signed(offered) + signed(self.tolerated_debt())
    }
}

impl<'a> Share<'a> {
    #[inline]
    fn ledger(self) -> &'a Ledger {
        self.pool.ledger(self.database)
    }

    /// Whether its policy may evict any key.
    pub(super) fn evicts_all(self) -> bool {
        self.ledger().evicts_all.load(Relaxed)
    }

    /// See [`Policy::is_for_cache`].
    pub(super) fn has_cache_policy(self) -> bool {
        self.ledger().has_cache_policy.load(Relaxed)
    }

    /// Whether its policy may evict some keys.
    pub(super) fn evicts(self) -> bool {
        !self.ledger().never_evicts.load(Relaxed)
    }

    pub(super) fn set_policy(self, policy: Policy) {
        self.ledger().never_evicts.store(policy == Policy::NoEviction, Relaxed);
        self.ledger().evicts_all.store(policy.evicts_all(), Relaxed);
        self.ledger().has_cache_policy.store(policy.is_for_cache(), Relaxed);
    }

    /// Whether it has the policy of a cache, and no more state than cache entries.
    pub(super) fn is_cache(self) -> bool {
        self.has_cache_policy() && self.state_bytes() <= self.cache_bytes()
    }

    pub(super) fn state_bytes(self) -> u64 {
        self.offers().map(|(_, offer)| offer.state_bytes).sum()
    }

    /// The size of the items that it or their primaries may evict.
    fn cache_bytes(self) -> u64 {
        self.offers().map(|(_, offer)| offer.evictable_bytes + offer.replica_bytes).sum()
    }

    /// The memory that no eviction frees.
    pub(super) fn firm_bytes(self) -> u64 {
        match self.has_cache_policy() {
            true => self.state_bytes(),
            false => self.charged().saturating_sub(self.cache_bytes()),
        }
    }

    /// Notes whether a pinned database is a replica or is being loaded.
    pub(super) fn set_following(self, is_following: bool) {
        self.ledger().is_following.store(is_following, Relaxed);
    }

    fn is_following(self) -> bool {
        self.ledger().is_following.load(Relaxed)
    }

    /// Its quota or ceiling, or [`NO_LIMIT`].
    #[inline]
    pub(super) fn cap(self) -> u64 {
        self.ledger().cap.load(Relaxed)
    }

    pub(super) fn is_cap_a_quota(self) -> bool {
        self.ledger().is_quota.load(Relaxed)
    }

    /// Changes the cap of a pinned database and returns the previous one.
    pub(super) fn set_cap(self, bytes: u64, is_quota: bool) -> u64 {
        self.ledger().is_quota.store(is_quota, Relaxed);
        self.ledger().cap.swap(bytes, Relaxed)
    }

    /// Sets the ceiling to the result of `compute`, plus what replicas have added meanwhile.
    pub(super) fn update_ceiling(self, compute: impl FnOnce() -> u64) {
        let before = self.cap();
        let new = compute();
        let _ = self.ledger().cap.try_update(Relaxed, Relaxed, |current| {
            Some(new.saturating_add(current.saturating_sub(before)))
        });
    }

    /// Raises the ceiling of database 0 for data of a replica, to which it does not apply.
    pub(super) fn raise_ceiling(self, bytes: u64) {
        if !self.database.is_pinned() {
            let raise = |ceiling: u64| (ceiling != NO_LIMIT).then(|| ceiling.saturating_add(bytes));
            let _ = self.ledger().cap.try_update(Relaxed, Relaxed, raise);
        }
    }

    /// The limit in force: the lower of the node's limit and the cap.
    #[inline]
    pub(super) fn bound(self) -> u64 {
        self.pool.limit().min(self.cap())
    }

    /// What its shards have taken.
    pub(super) fn charged(self) -> u64 {
        match self.database.is_pinned() {
            true => self.ledger().charged.load(Relaxed),
            false => self.pool.charged().saturating_sub(self.pool.pinned_charged()),
        }
    }

    /// Bytes left below its cap; negative above it.
    #[inline]
    pub(super) fn free_below_cap(self) -> i64 {
        match self.cap() {
            NO_LIMIT => signed(NO_LIMIT),
            _ if self.is_following() => signed(NO_LIMIT),
            cap => signed(cap) - signed(self.charged()),
        }
    }

    /// The node's free memory that this database may use; negative if it must be freed.
    #[inline]
    pub(super) fn free_in_node(self) -> i64 {
        self.usable(self.pool.free())
    }

    /// What this database may use if the node has `free` bytes. The minimum of database 0 is kept
    /// from the others, and stays available to it even if they have overdrawn.
    #[inline]
    fn usable(self, free: i64) -> i64 {
        match self.database.is_pinned() {
            true if self.is_following() => free,
            true => free - self.pool.spread_shortfall().max(0),
            false if self.pool.is_shared() => free.max(self.pool.spread_shortfall()),
            false => free,
        }
    }

    /// Bytes that it may take; negative while it is in debt.
    #[inline]
    pub(super) fn free(self) -> i64 {
        self.free_in_node().min(self.free_below_cap())
    }

    /// Bytes by which it exceeds its cap, or the node its limit.
    pub(super) fn debt(self) -> u64 {
        self.free().min(0).unsigned_abs()
    }

    /// Whether less than one in `part` bytes of the cap or of the node's limit is free.
    pub(super) fn has_less_than(self, part: u64) -> bool {
        let is_low = |free: i64, limit: u64| limit != NO_LIMIT && free < signed(limit / part);
        is_low(self.free_in_node(), self.pool.limit()) || is_low(self.free_below_cap(), self.cap())
    }

    /// Whether the node is loading its data under a memory limit.
    pub(super) fn is_loading(self) -> bool {
        self.pool.is_loading()
    }

    /// Whether the node is loading a log and has not used up the debt that it tolerates for that.
    pub(super) fn is_tolerating_debt(self) -> bool {
        let tolerated = self.pool.tolerated_debt();
        tolerated > 0 && self.debt() < tolerated
    }

    /// Notes an overdraft of a script or transaction.
    pub(super) fn add_unit_debt(self, bytes: u64) {
        self.ledger().unit_debt.fetch_add(bytes, Relaxed);
    }

    /// The part of its debt that ends with the requests in flight.
    pub(super) fn request_debt(self) -> u64 {
        self.debts().1
    }

    /// Its debt if no request were in flight, and the rest of its debt.
    fn debts(self) -> (u64, u64) {
        let (budget, below_cap) = (self.pool.budget(), self.free_below_cap());
        let free = budget.data() - signed(self.pool.charged());
        let debt = |free: i64| self.usable(free).min(below_cap).min(0).unsigned_abs();
        let lasting = debt(free + signed(budget.requests()));
        (lasting, debt(free).saturating_sub(lasting))
    }

    /// Debt that does not count against the overdraft of scripts and transactions: some of what
    /// replicas, overhead or other databases have caused, and all that requests have. Otherwise
    /// clients that read nothing could stop the consumers of a full queue.
    pub(super) fn excused_debt(self) -> u64 {
        let (lasting, of_requests) = self.debts();
        let of_others = lasting.saturating_sub(self.ledger().unit_debt.fetch_min(lasting, Relaxed));
        of_others.min(self.bound() / EXCUSED_DEBT_PART) + of_requests
    }

    /// Forgets the overdrafts of scripts and transactions that have been repaid. Call this
    /// regularly.
    pub(super) fn forget_repaid_unit_debt(self) {
        self.ledger().unit_debt.fetch_min(self.debts().0, Relaxed);
    }

    /// Takes `bytes` if they are free.
    pub(super) fn take(self, bytes: u64) -> bool {
        if self.free_below_cap() < signed(bytes) {
            return false;
        }
        let is_taken = self.pool.take_if(bytes, |free| self.usable(free) >= signed(bytes));
        if is_taken {
            self.note_charge(0, bytes);
        }
        is_taken
    }

    /// Changes what a shard has taken from `old` to `new`, even if that causes a debt.
    pub(super) fn adjust(self, old: u64, new: u64) {
        if old != new {
            self.pool.adjust(old, new);
            self.note_charge(old, new);
        }
    }

    /// The caller holds the lock of the shard, which is the only one of a pinned database.
    fn note_charge(self, old: u64, new: u64) {
        if self.database.is_pinned() {
            let (charged, change) = (&self.ledger().charged, new.wrapping_sub(old));
            let before = charged.fetch_add(change, Relaxed);
            self.pool.note_pinned_charge(self.database, before, before.wrapping_add(change));
        }
    }

    /// The last offer of each of its shards, with the shard's index.
    pub(super) fn offers(self) -> impl Iterator<Item = (usize, Offer)> + Clone + 'a {
        self.pool.offers(self.database)
    }

    fn offered_bytes(self) -> u64 {
        self.offers().map(|(_, offer)| offer.unused_bytes + offer.evictable_bytes).sum()
    }

    /// The most that it gives up for others.
    fn lendable_max(self) -> u64 {
        match self.database.is_pinned() || !self.pool.is_shared() {
            true => u64::MAX,
            false => self.pool.spread_shortfall().min(0).unsigned_abs(),
        }
    }

    /// What it could give up for others. Its replicas shrink only after this node has reported
    /// its smaller share, so they count as far as the node may overdraw until then.
    fn lendable_bytes(self) -> u64 {
        let replicas = match self.pool.is_shared() {
            true => self.offers().map(|(_, offer)| offer.replica_bytes).sum(),
            false => 0,
        };
        let awaited = replicas.min(self.pool.limit() / OVERDRAFT_PART);
        (self.offered_bytes() + awaited).min(self.lendable_max())
    }

    /// All databases of the node.
    pub(super) fn databases(self) -> impl Iterator<Item = Share<'a>> {
        Database::all().map(|database| self.pool.share(database))
    }

    /// The other databases that free memory for this one.
    fn rivals(self) -> impl Iterator<Item = Share<'a>> {
        let lenders = self.pool.lenders(Some(self.database));
        lenders.filter(move |other| other.database != self.database)
    }

    /// Bytes that it could take after all shards had returned what they offer, plus tolerated debt.
    pub(super) fn obtainable(self) -> i64 {
        let free = self.obtainable_in_node().min(self.free_below_cap());
        free + signed(self.offered_bytes()) + signed(self.pool.tolerated_debt())
    }

    /// Like [`Share::free_in_node`], after the other databases had returned what they offer.
    pub(super) fn obtainable_in_node(self) -> i64 {
        let of_others = self.rivals().map(Share::lendable_bytes).sum::<u64>();
        self.usable(self.pool.free() + signed(of_others))
    }

    /// The size by which databases are compared when one must evict: all memory of a cache except
    /// its state, or else that of the keys that may be evicted. 0 if there are none.
    pub(super) fn weight(self) -> u64 {
        match self.cache_bytes() {
            bytes @ 1.. if self.has_cache_policy() => {
                self.charged().saturating_sub(self.state_bytes()).max(bytes.min(self.charged()))
            }
            bytes => bytes,
        }
    }

    /// Whether memory that other databases free is of no use to this one.
    pub(super) fn is_at_cap(self) -> bool {
        self.free_below_cap() < signed(CAP_MARGIN_BLOCKS * self.pool.block_bytes())
    }

    /// Whether a larger database must evict before this one does.
    #[inline]
    pub(super) fn is_below_share(self) -> bool {
        self.pool.is_shared() && self.has_larger_rival()
    }

    #[cold]
    fn has_larger_rival(self) -> bool {
        let largest = self.rivals().map(Share::weight).max().unwrap_or(0);
        largest > 0 && !self.is_at_cap() && !is_due(self.weight(), largest)
    }

    /// Whether a shard other than `shard` can free memory for this database without evicting.
    pub(super) fn is_unused_elsewhere(self, shard: usize) -> bool {
        let has_unused = |share: Share<'_>| {
            let can_free = |offer: Offer| offer.unused_bytes + offer.compressible_bytes > 0;
            share.offers().any(|(other, offer)| other != shard && can_free(offer))
        };
        has_unused(self)
            || self.pool.is_shared() && !self.is_at_cap() && self.rivals().any(has_unused)
    }
}

/// Whether a database of this weight evicts while the heaviest has `largest`. The tolerance lets
/// databases of about equal size evict under the locks that they hold.
pub(super) fn is_due(weight: u64, largest: u64) -> bool {
    weight + weight / SHARE_TOLERANCE_PART >= largest
}

#[cfg(test)]
mod tests {
    use super::{Database, NO_LIMIT, Offer, Pool, Share};
    use crate::engine::extents::Extents;

    /// A pool with two shards of database 0, whose minimum is 32 bytes.
    fn pool(limit: u64) -> Pool {
        let pool = Pool::new(2, 1, Extents::new());
        pool.set_limit(limit);
        pool
    }

    fn share(pool: &Pool, number: u8) -> Share<'_> {
        pool.share(Database::new(number).expect("a database"))
    }

    /// Charges a database for `bytes`, of which it may evict `evictable_bytes`.
    fn fill(share: Share<'_>, bytes: u64, evictable_bytes: u64) {
        share.adjust(0, bytes);
        let (shard, _) = share.offers().next().expect("a shard");
        share.pool.publish(shard, Offer { evictable_bytes, ..Offer::default() });
    }

    #[test]
    fn concurrent_takers_get_exactly_the_limit() {
        let pool = pool(100_000);
        let taken: usize = std::thread::scope(|scope| {
            let take = || (0..100_000).filter(|_| share(&pool, 0).take(1)).count();
            let threads: Vec<_> = (0..4).map(|_| scope.spawn(take)).collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).sum()
        });
        assert_eq!((taken, pool.free()), (100_000, 0));
    }

    #[test]
    fn nothing_can_be_taken_until_a_debt_is_repaid() {
        let pool = pool(1000);
        let spread = share(&pool, 0);
        spread.adjust(0, 1200);
        assert!(spread.debt() == 200 && !spread.take(0));
        spread.adjust(1200, 900);
        assert!(!spread.take(101) && spread.take(100));
    }

    #[test]
    fn only_debt_that_units_did_not_cause_is_excused() {
        let pool = pool(1600);
        let spread = share(&pool, 0);
        spread.adjust(0, 1680);
        spread.add_unit_debt(30);
        assert_eq!(spread.excused_debt(), 50);
        spread.adjust(1680, 1600);
        assert_eq!(spread.excused_debt(), 0);
        spread.adjust(1600, 2000);
        assert_eq!(spread.excused_debt(), 100);
    }

    #[test]
    fn a_lower_limit_reduces_the_overhead_at_once() {
        let pool = pool(4800);
        pool.set_overhead(1000);
        pool.set_limit(1200);
        assert_eq!(pool.free(), 900);
    }

    #[test]
    fn gaps_count_beside_other_overhead_but_not_twice() {
        let pool = pool(1200);
        pool.set_overhead(200);
        pool.set_fragmented(150, 200);
        assert_eq!(pool.free(), 1000);
        pool.set_fragmented(400, 480);
        assert_eq!(pool.free(), 750, "these gaps were not measured as other overhead");
        pool.set_overhead(100);
        assert_eq!(pool.free(), 700);
    }

    #[test]
    fn replicas_that_arrive_while_the_ceiling_is_computed_raise_it() {
        let pool = pool(1000);
        let spread = share(&pool, 0);
        spread.raise_ceiling(50);
        spread.update_ceiling(|| 400);
        assert_eq!(spread.bound(), 400);
        spread.update_ceiling(|| {
            spread.raise_ceiling(50);
            500
        });
        assert_eq!((spread.bound(), share(&pool, 1).bound()), (550, 1000));
        spread.update_ceiling(|| NO_LIMIT);
        assert_eq!(spread.bound(), 1000);
    }

    #[test]
    fn database_0_keeps_its_minimum_even_if_others_overdraw() {
        let pool = pool(1000);
        let (spread, queue) = (share(&pool, 0), share(&pool, 1));
        assert!(!queue.take(969) && queue.take(968));
        queue.adjust(968, 1100);
        assert!(!spread.take(33) && spread.take(32));
        queue.adjust(1100, 0);
        assert!(!pool.is_shared() && spread.take(968));
    }

    #[test]
    fn only_the_heaviest_database_evicts_unless_another_is_at_its_quota() {
        let pool = pool(1000);
        let [spread, cache, queue] = [0, 1, 2].map(|number| share(&pool, number));
        spread.set_policy(super::Policy::TinyLfu);
        fill(spread, 300, 250);
        fill(cache, 200, 200);
        fill(queue, 500, 0);
        assert_eq!([spread, cache, queue].map(Share::is_below_share), [false, true, true]);
        assert_eq!(queue.obtainable(), 450);
        cache.set_cap(200, true);
        assert!(!cache.is_below_share() && cache.obtainable() == 200);
    }
}

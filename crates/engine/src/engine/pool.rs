//! The node's memory limit as one counter that all shards draw from, and what each shard could
//! return to it. Only atomics, so a shard uses it under its own lock. `share` has the view of one
//! database. See `docs/internals/memory.md`.

use super::BLOCKS_PER_SHARD_LEAST;
use super::budget::{
    self, Budget, Sample, budget, headroom_bytes, overhead_max, transient_allowance,
};
use super::cause::ByCause;
use super::charges::{Charges, MemoryClass};
use super::compaction::Turnover;
use super::extents::Extents;
use super::huge_replicas::Loan;
use super::layout::Layout;
use super::share::{Ledger, Share};
use crate::limits::{
    LOADING_LARGE_VALUES, LOOSE_PART, RETAINED_PART, SPREAD_MIN_PART, SPREAD_MIN_PART_MAX,
    TRANSIENT_BYTES_MIN,
};
use cluster::database::{DATABASES, Database};
use cluster::mutant::Mutant;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

/// The value of a limit that is not set.
pub(super) const NO_LIMIT: u64 = u64::MAX;

/// The free memory of a node. It is negative while the node is in debt: after an overdraft, or
/// after the limit was lowered.
#[derive(Debug)]
pub(super) struct Pool {
    limit: AtomicU64,
    /// How far the limit is below the configured one.
    lowered: AtomicU64,
    /// The sum of what shards have taken.
    charged: AtomicU64,
    /// The part of it that pinned databases have taken, …
    pinned_charged: AtomicU64,
    /// … and a bit for each of those that has taken anything, at its number.
    pinned_in_use: AtomicU32,
    /// Memory outside the engine that counts against the limit, other than gaps.
    overhead: AtomicU64,
    /// Gaps in the general allocator that count against the limit.
    fragmented: AtomicU64,
    pub(super) charges: Arc<Charges>,
    pub(super) turnover: Arc<Turnover>,
    /// Size of the values of one command that is being received, if they exceed the share of the
    /// limit that all values outside of shards may use together.
    largest_request: AtomicU64,
    /// The upper bound of `tolerated_debt`; 0 unless a log is being loaded.
    loading_extra: AtomicU64,
    /// Debt that is no reason to evict or refuse.
    tolerated_debt: AtomicU64,
    is_loading: AtomicBool,
    /// The memory that the machine has for the process.
    usable: AtomicU64,
    /// Free memory that running transactions count on.
    promised: AtomicU64,
    /// Bytes beyond the limit that shards may use until huge replicas are evicted.
    borrowed: AtomicU64,
    /// Whether the node's cluster is a standby.
    is_standby: AtomicBool,
    pub(super) loan: Mutex<Loan>,
    pub(super) refusals: Mutex<ByCause>,
    extents: Arc<Extents>,
    layout: Layout,
    block_bytes: u64,
    ledgers: [Ledger; DATABASES],
    offers: Box<[PublishedOffer]>,
}

/// What a shard could return to the pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Offer {
    /// Bytes that it can free without evicting.
    pub(super) unused_bytes: u64,
    /// Bytes of segments that it is overdue to compress.
    pub(super) compressible_bytes: u64,
    /// Bytes that the policy may evict.
    pub(super) evictable_bytes: u64,
    /// Bytes of replicas of database 0 that their primaries would evict if this node had less room.
    pub(super) replica_bytes: u64,
    /// Bytes that a cache keeps as state.
    pub(super) state_bytes: u64,
    /// The position of its eviction hand, …
    pub(super) turns: u64,
    /// … and that position after the next item. The fewer items, the larger the difference.
    pub(super) next_turn: u64,
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct PublishedOffer {
    unused_bytes: AtomicU64,
    compressible_bytes: AtomicU64,
    evictable_bytes: AtomicU64,
    replica_bytes: AtomicU64,
    state_bytes: AtomicU64,
    turns: AtomicU64,
    next_turn: AtomicU64,
}

impl Pool {
    /// Creates a pool without a limit, for this many shards of database 0 and the pinned ones.
    pub(super) fn new(shards: usize, block_bytes: usize, extents: Arc<Extents>) -> Pool {
        let turnover = Arc::<Turnover>::default();
        Pool {
            limit: AtomicU64::new(NO_LIMIT),
            lowered: AtomicU64::new(0),
            charged: AtomicU64::new(0),
            pinned_charged: AtomicU64::new(0),
            pinned_in_use: AtomicU32::new(0),
            overhead: AtomicU64::new(0),
            fragmented: AtomicU64::new(0),
            charges: Arc::new(Charges::new(turnover.clone())),
            turnover,
            largest_request: AtomicU64::new(0),
            loading_extra: AtomicU64::new(0),
            tolerated_debt: AtomicU64::new(0),
            is_loading: AtomicBool::new(false),
            usable: AtomicU64::new(NO_LIMIT),
            promised: AtomicU64::new(0),
            borrowed: AtomicU64::new(0),
            is_standby: AtomicBool::new(false),
            loan: Mutex::default(),
            refusals: Mutex::default(),
            extents,
            layout: Layout::new(shards),
            block_bytes: block_bytes as u64,
            ledgers: Default::default(),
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
        self.overhead.fetch_min(overhead_max(bytes, self.holds_only_caches()), Relaxed);
        self.set_lowered(0);
        let old = self.limit.swap(bytes, Relaxed);
        self.charges.set_spare(headroom_bytes(bytes, self.usable()));
        old
    }

    pub(super) fn set_lowered(&self, bytes: u64) {
        self.lowered.store(bytes, Relaxed);
    }

    /// Whether certainly neither the control group nor requests in flight reduce the limit.
    #[inline]
    pub(super) fn has_plain_limit(&self) -> bool {
        self.lowered.load(Relaxed) == 0 && self.charges.transient_bytes() <= TRANSIENT_BYTES_MIN
    }

    /// Number of shards of database 0.
    pub(super) fn shard_count(&self) -> usize {
        self.layout.shards(Database::SPREAD).len()
    }

    pub(super) fn block_bytes(&self) -> u64 {
        self.block_bytes
    }

    #[inline]
    pub(super) fn ledger(&self, database: Database) -> &Ledger {
        &self.ledgers[database.index()]
    }

    /// Whether any pinned database holds memory.
    #[inline]
    pub(super) fn is_shared(&self) -> bool {
        self.pinned_in_use.load(Relaxed) != 0
    }

    /// The pinned databases that hold memory.
    pub(super) fn pinned_in_use(&self) -> impl Iterator<Item = Database> + Clone + use<> {
        let mut bits = self.pinned_in_use.load(Relaxed);
        std::iter::from_fn(move || {
            let database = Database::new(bits.trailing_zeros() as u8)?;
            bits &= bits - 1;
            Some(database)
        })
    }

    /// The sum of what pinned databases have taken.
    pub(super) fn pinned_charged(&self) -> u64 {
        self.pinned_charged.load(Relaxed)
    }

    /// Notes that what a pinned database has taken has changed from `old` to `new`.
    pub(super) fn note_pinned_charge(&self, database: Database, old: u64, new: u64) {
        self.pinned_charged.fetch_add(new.wrapping_sub(old), Relaxed);
        if (old == 0) != (new == 0) {
            self.pinned_in_use.fetch_xor(1 << database.number(), Relaxed);
        }
    }

    /// The memory that database 0 keeps, whatever the others need.
    pub(super) fn spread_min(&self) -> u64 {
        let least = (self.shard_count() * BLOCKS_PER_SHARD_LEAST) as u64 * self.block_bytes;
        least.clamp(self.limit() / SPREAD_MIN_PART, self.limit() / SPREAD_MIN_PART_MAX)
    }

    /// Bytes by which database 0 is below its minimum; negative above it.
    pub(super) fn spread_shortfall(&self) -> i64 {
        signed(self.spread_min()) - signed(self.share(Database::SPREAD).charged())
    }

    /// Whether all databases with data are caches.
    pub(super) fn holds_only_caches(&self) -> bool {
        self.lenders(None).all(Share::is_cache)
    }

    pub(super) fn fragmented(&self) -> u64 {
        self.fragmented.load(Relaxed)
    }

    /// New gaps may have been measured as other overhead, and must not count twice.
    pub(super) fn set_fragmented(&self, bytes: u64, all_overhead: u64) {
        if bytes > self.fragmented() {
            self.overhead.fetch_min(all_overhead.saturating_sub(bytes), Relaxed);
        }
        self.fragmented.store(bytes, Relaxed);
    }

    /// Sets the measured memory that counts against the limit.
    pub(super) fn set_overhead(&self, bytes: u64) {
        self.overhead.store(bytes, Relaxed);
    }

    /// Size of the large values that are being received.
    pub(super) fn incoming_bytes(&self) -> u64 {
        self.extents.incoming_bytes()
    }

    /// Most bytes of values outside of shards, while one command receives `own` bytes.
    pub(super) fn loose_max(&self, own: u64) -> u64 {
        budget::loose_max(self.limit(), own.max(self.largest_request.load(Relaxed)))
    }

    /// Notes that one command is receiving values of this size.
    pub(super) fn note_request(&self, bytes: u64) {
        if bytes > self.limit() / LOOSE_PART {
            self.largest_request.fetch_max(bytes, Relaxed);
        }
    }

    /// Forgets the largest request once its values are stored or dropped.
    pub(super) fn expire_request(&self) {
        if self.extents.staying_bytes() <= self.limit() / LOOSE_PART {
            self.largest_request.store(0, Relaxed);
        }
    }

    #[inline]
    pub(super) fn usable(&self) -> u64 {
        self.usable.load(Relaxed)
    }

    pub(super) fn set_usable(&self, bytes: u64) {
        self.usable.store(bytes, Relaxed);
        self.charges.set_spare(headroom_bytes(self.limit(), bytes));
    }

    /// What admitted units may add beyond the overdraft. Loading gets at least as much.
    pub(super) fn headroom(&self) -> u64 {
        let loading = self.loading_extra.load(Relaxed).min(self.limit());
        headroom_bytes(self.limit(), self.usable()).max(loading)
    }

    /// Whether the process has memory for a copy of a received value that could not be reserved.
    pub(super) fn survives_copy(&self, bytes: u64) -> bool {
        let (limit, allowance) = (self.limit(), transient_allowance(self.limit()));
        let used = self.charged() + self.budget().lasting() + self.charges.transient_bytes();
        bytes <= allowance || used + bytes <= limit.saturating_add(allowance + self.headroom())
    }

    /// Notes that a transaction counts on `bytes`, and returns what others count on.
    pub(super) fn promise(&self, bytes: u64) -> u64 {
        self.promised.fetch_add(bytes, Relaxed)
    }

    pub(super) fn end_promise(&self, bytes: u64) {
        self.promised.fetch_sub(bytes, Relaxed);
    }

    #[inline]
    pub(super) fn borrowed(&self) -> u64 {
        self.borrowed.load(Relaxed)
    }

    pub(super) fn set_borrowed(&self, bytes: u64) {
        self.borrowed.store(bytes, Relaxed);
    }

    #[inline]
    pub(super) fn is_standby(&self) -> bool {
        self.is_standby.load(Relaxed)
    }

    pub(super) fn set_standby(&self, is_standby: bool) {
        self.is_standby.store(is_standby, Relaxed);
    }

    pub(super) fn is_loading(&self) -> bool {
        self.is_loading.load(Relaxed)
    }

    /// Sets the most debt that loading a log may tolerate; `None` when it has ended.
    pub(super) fn set_loading_extra(&self, bytes: Option<u64>) {
        self.is_loading.store(bytes.is_some(), Relaxed);
        self.loading_extra.store(bytes.unwrap_or(0), Relaxed);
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

    /// Debt that is no reason to evict or refuse, while a log is loaded.
    pub(super) fn tolerated_debt(&self) -> u64 {
        self.tolerated_debt.load(Relaxed)
    }

    /// How many bytes the shards may use now, and why.
    #[inline(always)]
    pub(super) fn budget(&self) -> Budget {
        budget(&Sample {
            limit: self.limit(),
            lowered: self.lowered.load(Relaxed),
            is_standby: self.is_standby() && !Mutant::NoExtraMemoryForStandby.is_on(),
            borrowed: self.borrowed(),
            tolerated_debt: self.tolerated_debt(),
            loose: self.extents.staying_bytes(),
            largest_request: self.largest_request.load(Relaxed),
            overhead: self.overhead.load(Relaxed),
            fragmentation: self.fragmented(),
            client_state: self.charges.client_state_bytes(),
            transient: self.charges.transient_bytes(),
            buffers: self.charges.bytes(MemoryClass::Buffers),
        })
    }

    /// Free bytes; negative while the node is in debt.
    #[inline]
    pub(super) fn free(&self) -> i64 {
        self.budget().data() - signed(self.charged())
    }

    /// Releases the retained pages of large values unless they fit into the free memory. They give
    /// way to everything else, so [`Pool::free`] does not subtract them.
    #[inline]
    pub(super) fn trim_retained(&self) {
        let bytes = self.extents.retained_bytes();
        if bytes > 0 && self.limit() != NO_LIMIT && !self.may_retain(bytes) {
            self.extents.release_retained();
        }
    }

    #[inline(never)]
    fn may_retain(&self, bytes: u64) -> bool {
        bytes <= self.limit() / RETAINED_PART && signed(bytes) <= self.free()
    }

    /// Bytes by which the node exceeds its limit.
    pub(super) fn debt(&self) -> u64 {
        self.free().min(0).unsigned_abs()
    }

    /// The sum of what shards have taken.
    #[inline]
    pub(super) fn charged(&self) -> u64 {
        self.charged.load(Relaxed)
    }

    /// Takes `bytes` if `is_enough` accepts the free memory. Shards use `Share::take`.
    #[inline]
    pub(super) fn take_if(&self, bytes: u64, is_enough: impl Fn(i64) -> bool) -> bool {
        let most = self.budget().data();
        let add = |sum: u64| sum.checked_add(bytes).filter(|_| is_enough(most - signed(sum)));
        let before = self.charged.try_update(Relaxed, Relaxed, add);
        before.inspect(|before| self.turnover.note_charged(before + bytes)).is_ok()
    }

    /// Changes the sum by the difference of `old` and `new`. Shards use `Share::adjust`.
    pub(super) fn adjust(&self, old: u64, new: u64) {
        let change = new.wrapping_sub(old);
        self.turnover.note_charged(self.charged.fetch_add(change, Relaxed).wrapping_add(change));
    }

    /// Publishes a shard's offer.
    pub(super) fn publish(&self, shard: usize, offer: Offer) {
        let published = &self.offers[shard];
        published.unused_bytes.store(offer.unused_bytes, Relaxed);
        published.compressible_bytes.store(offer.compressible_bytes, Relaxed);
        published.evictable_bytes.store(offer.evictable_bytes, Relaxed);
        published.replica_bytes.store(offer.replica_bytes, Relaxed);
        published.state_bytes.store(offer.state_bytes, Relaxed);
        published.turns.store(offer.turns, Relaxed);
        published.next_turn.store(offer.next_turn, Relaxed);
    }

    /// The last offer of each shard of a database, with the shard's index.
    pub(super) fn offers(
        &self,
        database: Database,
    ) -> impl Iterator<Item = (usize, Offer)> + Clone {
        let read = |published: &PublishedOffer| Offer {
            unused_bytes: published.unused_bytes.load(Relaxed),
            compressible_bytes: published.compressible_bytes.load(Relaxed),
            evictable_bytes: published.evictable_bytes.load(Relaxed),
            replica_bytes: published.replica_bytes.load(Relaxed),
            state_bytes: published.state_bytes.load(Relaxed),
            turns: published.turns.load(Relaxed),
            next_turn: published.next_turn.load(Relaxed),
        };
        let shards = self.layout.shards(database);
        shards.clone().zip(self.offers[shards].iter().map(read))
    }
}

/// A size as a signed number that can be added to a few others.
#[inline]
pub(super) fn signed(bytes: u64) -> i64 {
    bytes.min(u64::MAX >> 4) as i64
}

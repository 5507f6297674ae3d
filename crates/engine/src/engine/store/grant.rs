//! The shard's account with the node's pool: takes memory a block at a time, overdraws when other
//! shards must evict or an atomic unit must finish, and returns what it no longer needs.

use super::room::SPARE_BLOCKS;
use super::segments::Region;
use super::{Full, Store};
use crate::engine::Cause;
use crate::engine::pool::{NO_LIMIT, Offer, Pool, signed};
use crate::engine::share::Share;
use crate::limits::{DEFERRED_EVICTION_PART, OVERDRAFT_PART, RESERVE_PART, TRACKING_FREE_PART};
use cluster::database::Database;
use crabcache_protocol::command::Time;
use std::sync::Arc;

/// Blocks beyond its use that a shard keeps, so that it does not take and return them in turns.
const KEPT_BLOCKS: u64 = SPARE_BLOCKS + 2;
/// Maintenance returns those blocks if, in all shards, they would exceed this part of the limit.
const KEPT_PART: u64 = 32;
/// The reserve and the overdraft are at least this many blocks for each shard, since items of each
/// TTL class begin a new one.
const OVERDRAFT_BLOCKS_MIN: u64 = 2;

/// Whether a command is part of a script or transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::engine) enum Unit {
    /// It is not.
    None,
    /// It is a read whose reply is only measured, so it counts as neither a hit nor a miss.
    Measuring,
    /// It is such a read, and stands for a command that stores what it returns.
    MeasuringResult,
    /// It is, so eviction waits until the unit ends.
    Open,
    /// The unit was also admitted, so it may overdraw even if nothing can be evicted.
    Admitted,
    /// The unit only removes, moves or changes data, so it may overdraw whatever the node owes.
    Removing,
}

impl Unit {
    #[inline]
    pub(in crate::engine) fn is_measured(self) -> bool {
        matches!(self, Unit::Measuring | Unit::MeasuringResult)
    }

    #[inline]
    pub(in crate::engine) fn is_admitted(self) -> bool {
        self >= Unit::Admitted
    }
}

/// Bytes that a shard has overdrawn, to be reclaimed once it is unlocked.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Debt {
    pub(in crate::engine) database: Database,
    pub(in crate::engine) bytes: u64,
    pub(in crate::engine) now: Time,
}

impl Debt {
    /// The sum of two debts. If their databases differ, maintenance enforces the cap of the one
    /// that owes less.
    pub(in crate::engine) fn join(self, other: Debt) -> Debt {
        let database = if self.bytes > other.bytes { self.database } else { other.database };
        Debt { database, bytes: self.bytes + other.bytes, now: other.now }
    }
}

/// The state of the account besides `Store::granted_bytes`. The pool is charged for the sum of the
/// granted and the overdrawn bytes.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) pool: Arc<Pool>,
    pub(super) shard: usize,
    database: Database,
    /// Bytes overdrawn since the shard was locked.
    overdrawn_bytes: u64,
    /// The largest write among them.
    largest_write: u64,
    /// Granted bytes that are kept for values about to be stored.
    reserved_bytes: u64,
    /// Why the shard last had to free memory.
    pub(super) shortage: Cause,
    /// The time of the last write that needed memory.
    now: Time,
    /// Since when maintenance has found a pinned database empty.
    pub(super) empty_since: Option<Time>,
}

impl Account {
    pub(super) fn new(pool: Arc<Pool>, shard: usize, database: Database) -> Account {
        let (now, empty_since) = (Time(0), None);
        Account {
            pool,
            shard,
            database,
            overdrawn_bytes: 0,
            largest_write: 0,
            reserved_bytes: 0,
            shortage: Cause::Limit,
            now,
            empty_since,
        }
    }
}

impl Store {
    /// The pool as this shard's database sees it.
    #[inline]
    pub(in crate::engine) fn share(&self) -> Share<'_> {
        self.account.pool.share(self.account.database)
    }

    /// Whether the node has a memory limit, or the database a cap.
    #[inline]
    pub(super) fn has_memory_limit(&self) -> bool {
        self.granted_bytes != NO_LIMIT
    }

    #[inline]
    pub(super) fn block_bytes(&self) -> u64 {
        self.arena.block_bytes() as u64
    }

    /// Opens or closes the account after the pool's limit or the database's cap has changed.
    pub(in crate::engine) fn follow_pool_limit(&mut self) {
        let is_limited = self.share().bound() != NO_LIMIT;
        if is_limited && !self.has_memory_limit() {
            self.granted_bytes = 0;
            self.set_granted(self.used_bytes());
            self.publish_offer();
        } else if !is_limited && self.has_memory_limit() {
            self.set_granted(0);
            self.granted_bytes = NO_LIMIT;
        }
    }

    /// Whether `bytes` more are within what the shard has taken or overdrawn.
    pub(super) fn is_covered(&self, bytes: u64) -> bool {
        self.missing_for(bytes) == 0
    }

    fn charged_bytes(&self) -> u64 {
        self.granted_bytes.saturating_add(self.account.overdrawn_bytes)
    }

    /// Bytes that the shard must obtain to store `bytes` more.
    pub(super) fn missing_for(&self, bytes: u64) -> u64 {
        self.used_bytes().saturating_add(bytes).saturating_sub(self.charged_bytes())
    }

    /// Sets the granted bytes and clears the overdraft, whether or not the pool has the difference.
    fn set_granted(&mut self, bytes: u64) {
        self.share().adjust(self.charged_bytes(), bytes);
        self.granted_bytes = bytes;
        (self.account.overdrawn_bytes, self.account.largest_write) = (0, 0);
    }

    /// Ensures that `bytes` more are granted, if the pool has them.
    pub(super) fn acquire(&mut self, bytes: u64) -> bool {
        let wanted = self.used_bytes().saturating_add(bytes);
        if wanted <= self.granted_bytes {
            return true;
        }
        self.note_memory_pressure();
        let missing = wanted.saturating_sub(self.charged_bytes());
        // At least a block if possible, so that growing collections seldom write to the counter.
        let mut amounts = [missing.max(self.block_bytes()), missing].into_iter();
        let Some(taken) = amounts.find(|bytes| self.share().take(*bytes)) else {
            self.account.shortage = self.share().eviction_cause();
            return false;
        };
        self.granted_bytes = self.charged_bytes() + taken;
        self.account.overdrawn_bytes = 0;
        self.is_unsettled = true;
        true
    }

    /// Starts to count accesses when the node is nearly full.
    pub(super) fn note_memory_pressure(&mut self) {
        self.tracking = self.tracking || self.is_near_memory_limit();
    }

    pub(super) fn is_near_memory_limit(&self) -> bool {
        self.share().has_less_than(TRACKING_FREE_PART)
            || self.segments.has_fewer_addresses_than(TRACKING_FREE_PART)
    }

    /// Adds to the granted bytes, whether or not the pool has them.
    fn force(&mut self, bytes: u64) {
        self.share().adjust(0, bytes);
        self.granted_bytes += bytes;
        self.is_unsettled = true;
    }

    /// Charges the shard for `bytes` of a value that it has just received, and that the pool
    /// counted as loose until then.
    ///
    /// # Errors
    /// [`Full`] when the node is in debt with it and cannot repay that.
    pub(super) fn adopt_value(&mut self, local: usize, bytes: u64, now: Time) -> Result<(), Full> {
        if bytes == 0 || !self.has_memory_limit() {
            return Ok(());
        }
        self.settle_later(now);
        self.force(bytes);
        let owed = self.share().debt().min(bytes);
        let may_stay = owed == 0
            || self.unlimited
            || self.roles.is_replica(local)
            || self.unit.is_admitted() && (self.is_within_overdraft(0) || self.memory_max() > 0)
            || self.is_small_and_evictable(bytes)
            || self.can_obtain(0);
        self.granted_bytes -= owed;
        self.account.overdrawn_bytes += owed;
        self.account.largest_write = self.account.largest_write.max(owed);
        if may_stay && !self.is_cache() && !self.is_covered(self.block_bytes()) {
            // The value has its memory, so it is not refused for the few bytes of its key.
            self.force(self.block_bytes());
        }
        may_stay.then_some(()).ok_or(Full)
    }

    /// Bytes that the shard could store if all shards freed and evicted what they can.
    pub(in crate::engine) fn obtainable_bytes(&mut self) -> i64 {
        if !self.has_memory_limit() {
            return signed(NO_LIMIT);
        }
        self.publish_offer();
        self.share().obtainable() + self.slack_bytes()
    }

    /// The largest value that a command may build for this shard.
    pub(in crate::engine) fn memory_max(&mut self) -> u64 {
        let overdraft = if self.unit.is_admitted() {
            (self.overdraft_max() + self.share().excused_debt()).saturating_add(self.headroom())
        } else {
            0
        };
        overdraft.saturating_add_signed(self.obtainable_bytes())
    }

    /// Bytes that the shard has taken and does not use; negative if it uses more.
    pub(in crate::engine) fn slack_bytes(&self) -> i64 {
        signed(self.charged_bytes()) - signed(self.used_bytes())
    }

    /// Whether an overdraft for `bytes` could be repaid. In a cache, small writes qualify even if
    /// replicas fill the node.
    pub(in crate::engine) fn is_repayable(&mut self, bytes: u64) -> bool {
        self.is_small_and_evictable(bytes) || self.can_obtain(bytes)
    }

    /// Whether eviction can free `bytes`, on this node or on the primaries of huge replicas.
    fn can_obtain(&mut self, bytes: u64) -> bool {
        let missing = signed(bytes) - self.obtainable_bytes();
        missing <= 0
            || !self.replaying
                && (!self.database().is_pinned() || self.share().free_below_cap() >= signed(bytes))
                && self.account.pool.borrow(missing.unsigned_abs())
    }

    /// What the current command may add beyond the overdraft. Requests for which the node could not
    /// evict have taken from the same spare memory.
    fn headroom(&self) -> u64 {
        let spare = || self.account.pool.headroom().saturating_sub(self.share().request_debt());
        match self.unit {
            Unit::None | Unit::Measuring | Unit::MeasuringResult | Unit::Open => 0,
            Unit::Admitted if self.database().is_pinned() => spare(),
            Unit::Admitted => spare().min(self.share().bound()),
            Unit::Removing => NO_LIMIT,
        }
    }

    /// Whether a write fits into the reserve of a cache. Eviction does not bound the growth of
    /// state, so beside any of that the debt must be within the overdraft.
    fn is_small_and_evictable(&self, bytes: u64) -> bool {
        let has_state = self.segments.sums(Region::State).items > 0;
        self.is_cache()
            && bytes <= self.part_of_limit(RESERVE_PART)
            && (!has_state || self.share().debt() <= self.overdraft_max())
    }

    /// Whether `bytes` more stay within the overdraft of operations that must not fail halfway. A
    /// quota only keeps them from beginning: its overdraft could be smaller than one job.
    pub(super) fn is_within_overdraft(&self, bytes: u64) -> bool {
        let share = self.share();
        let (free, overdraft) = match share.database.is_pinned() {
            true => {
                let of_node = self.account.pool.limit() / OVERDRAFT_PART;
                (share.free_in_node(), self.overdraft_max().max(of_node))
            }
            false => (share.free(), self.overdraft_max()),
        };
        let beyond = signed(share.excused_debt() + overdraft) + signed(self.headroom());
        signed(self.missing_for(bytes)) <= free + beyond
    }

    /// How far the database may exceed its limit for operations that must not fail halfway.
    pub(in crate::engine) fn overdraft_max(&self) -> u64 {
        self.part_of_limit(OVERDRAFT_PART)
    }

    /// One in `part` bytes of the database's limit, and at least a few blocks for each shard.
    pub(super) fn part_of_limit(&self, part: u64) -> u64 {
        let least = OVERDRAFT_BLOCKS_MIN * self.block_bytes() * self.shards_in_database();
        (self.share().bound() / part).max(least)
    }

    fn shards_in_database(&self) -> u64 {
        if self.account.database.is_pinned() { 1 } else { self.account.pool.shard_count() as u64 }
    }

    /// Whether the shard has overdrawn so much under one lock that the debt must be repaid before
    /// the next command. The largest write does not count, or the next one could evict it.
    #[inline]
    pub(in crate::engine) fn is_overextended(&self) -> bool {
        let Account { overdrawn_bytes, largest_write, .. } = &self.account;
        self.is_unsettled
            && *overdrawn_bytes > largest_write + KEPT_BLOCKS * self.block_bytes()
            && self.share().debt() > largest_write + self.share().bound() / DEFERRED_EVICTION_PART
    }

    /// Charges the pool for `bytes` more although it does not have them.
    ///
    /// # Errors
    /// [`Full`] when that could not be repaid and no admitted unit needs it.
    pub(super) fn overdraw(&mut self, bytes: u64) -> Result<(), Full> {
        if self.is_covered(bytes) {
            return Ok(());
        }
        // The overdraft comes on top of what can be evicted, with which the unit was admitted.
        let is_admitted = self.unit.is_admitted()
            && (self.is_within_overdraft(bytes) || bytes <= self.memory_max());
        if !is_admitted && !self.is_repayable(bytes) {
            return Err(Full);
        }
        let missing = self.missing_for(bytes);
        self.share().adjust(0, missing);
        if is_admitted {
            self.share().add_unit_debt(missing);
        }
        self.account.overdrawn_bytes += missing;
        self.account.largest_write = self.account.largest_write.max(bytes);
        self.is_unsettled = true;
        Ok(())
    }

    /// The time by which another thread may expire this shard's items. While a log is loaded, each
    /// shard is at its own point in it, and a later record may still extend a TTL.
    pub(super) fn own_time(&mut self, now: Time) -> Time {
        if self.is_loading() { now.min(self.account.now) } else { now }
    }

    pub(super) fn is_loading(&mut self) -> bool {
        self.journal().is_some_and(|journal| journal.is_off())
    }

    /// Has the account settled when the shard is unlocked.
    #[inline]
    pub(super) fn settle_later(&mut self, now: Time) {
        self.is_unsettled = true;
        self.account.now = now;
    }

    /// Like [`Store::settle_later`], if a deletion has left memory that other shards could use.
    #[inline]
    pub(super) fn note_freed(&mut self, now: Time) {
        if self.has_memory_limit() && self.room_left(KEPT_BLOCKS + 1) {
            self.settle_later(now);
        }
    }

    /// Whether there is work to do when the shard is unlocked.
    #[inline]
    pub(in crate::engine) fn needs_settling(&self) -> bool {
        self.is_unsettled || !self.garbage.is_empty()
    }

    /// Does the eviction that writes have deferred, and brings the account up to date. Returns what
    /// is still overdrawn.
    pub(in crate::engine) fn settle(&mut self) -> Option<Debt> {
        let now = self.account.now;
        if self.has_memory_limit() {
            self.pay_deferred(now);
        }
        let bytes = self.balance_account(KEPT_BLOCKS);
        (bytes > 0).then_some(Debt { database: self.account.database, bytes, now })
    }

    /// Charges the pool for what the shard uses, returns what exceeds that by more than
    /// `kept_blocks`, and publishes the offer. Returns by how much the use exceeded the grant.
    pub(super) fn balance_account(&mut self, kept_blocks: u64) -> u64 {
        self.is_unsettled = false;
        if !self.has_memory_limit() {
            return 0;
        }
        let (used, granted) = (self.used_bytes(), self.granted_bytes);
        let is_unused = self.account.database.is_pinned() && self.segments.blocks() == 0;
        let kept_blocks = if is_unused { 0 } else { kept_blocks };
        self.set_granted(granted.clamp(used, self.wanted_bytes(kept_blocks)));
        self.publish_offer();
        used.saturating_sub(granted)
    }

    /// Like [`Store::balance_account`], for maintenance.
    pub(super) fn update_account(&mut self, now: Time) {
        self.account.now = now;
        let kept_by_all = KEPT_BLOCKS * self.block_bytes() * self.account.pool.shard_count() as u64;
        let is_small = kept_by_all > self.share().bound() / KEPT_PART;
        self.balance_account(if is_small { 0 } else { KEPT_BLOCKS });
    }

    fn wanted_bytes(&self, kept_blocks: u64) -> u64 {
        self.used_bytes() + self.account.reserved_bytes + kept_blocks * self.block_bytes()
    }

    /// Bytes that the shard could return while keeping its spare blocks.
    pub(super) fn surplus_bytes(&self) -> u64 {
        self.granted_bytes.saturating_sub(self.wanted_bytes(SPARE_BLOCKS))
    }

    /// Takes `bytes` for a value that is about to be stored, unless they cannot be obtained. The
    /// caller reclaims the node's debt afterwards.
    pub(in crate::engine) fn reserve(&mut self, bytes: u64) -> bool {
        if !self.has_memory_limit() || self.obtainable_bytes() < signed(bytes) {
            return false;
        }
        self.account.reserved_bytes += bytes;
        self.force(bytes);
        true
    }

    /// Ends a reservation.
    pub(in crate::engine) fn end_reservation(&mut self, bytes: u64) {
        self.account.reserved_bytes -= bytes;
        self.is_unsettled = true;
    }

    /// Publishes what the shard could return to the pool.
    pub(super) fn publish_offer(&mut self) {
        let (unused_bytes, evictable_bytes) = (self.unused_bytes(), self.evictable_bytes());
        let (turns, next_turn) = self.join_rotation(evictable_bytes > 0);
        let replica_bytes = self.shrinkable_replica_bytes();
        let state_bytes = self.segments.sums(Region::State).total_bytes();
        let offer = Offer {
            unused_bytes,
            compressible_bytes: self.compressible_bytes(),
            evictable_bytes,
            replica_bytes,
            state_bytes,
            turns,
            next_turn,
        };
        self.account.pool.publish(self.account.shard, offer);
        if self.account.database.is_pinned() {
            let is_following = self.is_loading() || self.roles.has_replicas();
            self.share().set_following(is_following);
        }
    }

    /// See [`Offer::replica_bytes`].
    fn shrinkable_replica_bytes(&self) -> u64 {
        let sums = self.segments.sums(Region::Replica);
        let shrinks = self.policy.is_for_cache() && !self.account.database.is_pinned();
        if shrinks { sums.bytes + sums.big_bytes } else { 0 }
    }

    /// Memory that is about to be freed, or that cleaning frees before anything is evicted.
    fn unused_bytes(&self) -> u64 {
        let flushed = self.graveyard.len() as u64 * self.block_bytes() + self.flushed_bytes();
        // Open segments are not cleaned.
        let open = (self.segments.open_count() as u64).max(SPARE_BLOCKS) * self.block_bytes();
        let dead = self.excess_dead_bytes().saturating_sub(open);
        flushed + self.larges.freeing_bytes() + dead
    }

    /// Approximate size of the items that the policy may evict.
    pub(super) fn evictable_bytes(&self) -> u64 {
        if self.account.database.is_pinned() && self.roles.has_replicas() {
            return 0;
        }
        if self.policy.only_volatile() {
            return self.volatile_size_for_writes().0;
        }
        if !self.policy.is_for_cache() || self.is_reserve_only(0) {
            return 0;
        }
        let regions: &[Region] = match self.roles.is_promoting() {
            true => &[Region::Window, Region::Main, Region::Replica],
            false => &[Region::Window, Region::Main],
        };
        let sums = regions.iter().map(|region| self.segments.sums(*region));
        sums.map(|sums| sums.bytes + sums.big_bytes).sum()
    }
}

//! Makes space when a limit is reached, and determines how much of this work each write does. A
//! write performs one bounded step. If that does not free enough it overdraws, and the rest is
//! reclaimed after the shard is unlocked. `evict` chooses the items.

use super::grant::Unit;
use super::item::Draft;
use super::segments::Region;
use super::{Full, Store};
use crate::engine::Cause;
use crate::engine::pool::signed;
use crate::limits::{COMPACT_LEAVES_MAX, LARGE_PARTS_PER_STEP, RESERVE_PART, STEP_ITEMS_MAX};
use crabcache_protocol::command::Time;

/// Blocks that a shard keeps free, so that no write has to wait for a whole segment.
pub(super) const SPARE_BLOCKS: u64 = 2;
/// Bytes of items removed for each byte written while one spare block is left. A write thereby
/// frees more than it uses, even if two regions and the index need blocks at the same time …
const DEBT_FACTOR: i64 = 4;
/// … and while none is left. A segment then becomes free after a few percent of the writes that
/// fill one, and no write has to empty one alone.
const DEBT_FACTOR_URGENT: i64 = 32;
/// Most items or segments that one write frees beyond what it strictly needs.
const STEPS_MAX: u32 = 64;
/// Most steps of a write that cannot overdraw.
const FREE_STEPS_MAX: u32 = 16 * 1024;
/// Steps towards a lowered limit in each maintenance round.
pub(super) const SHRINK_STEPS: u32 = 64;
/// Bytes of debt repaid by a step of cleaning, in which at least one item was examined.
const CLEAN_DEBT: i64 = 256;
/// Percentage of dead bytes in the segments above which cleaning comes before eviction, …
const DEAD_SHARE_MAX: u64 = 8;
/// … and that percentage after roles have changed: moving groups must not cost other groups keys.
/// It also applies in a standby, which must keep all keys that the active cluster keeps.
const DEAD_SHARE_MAX_MOVING: u64 = 2;
/// Least number of items in the reserve beside replicas.
const RESERVE_ITEMS_MIN: u64 = 2;

impl super::StoreStats {
    /// The memory in use once all dead bytes are freed whose cleaning comes before eviction.
    pub fn bytes_after_cleaning(&self) -> u64 {
        let tolerated = self.live_bytes * DEAD_SHARE_MAX / (100 - DEAD_SHARE_MAX);
        self.used_bytes.saturating_sub(self.dead_bytes.saturating_sub(tolerated))
    }
}

/// Whether a step towards free memory may evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    /// It only frees what is unused.
    Never,
    /// It evicts unless other databases or shards are due first.
    InTurn,
    /// Its database was chosen to evict, so it waits only for the other shards of that one.
    Chosen,
    /// It evicts for this cause, regardless of other shards.
    Forced(Cause),
}

impl Store {
    /// Makes space to append an item. `Ok(true)` means that the index has changed.
    #[inline]
    pub(super) fn make_room(
        &mut self,
        local: usize,
        draft: &Draft<'_>,
        is_new: bool,
        now: Time,
    ) -> Result<bool, Full> {
        let bounded = self.has_memory_limit() || self.limit_items != u64::MAX;
        if !bounded && self.index.is_ready() {
            return Ok(false);
        }
        if self.roles.is_replica(local) {
            return self.make_room_for_replica(draft, now);
        }
        self.make_room_bounded(draft, is_new, now)
    }

    fn make_room_bounded(
        &mut self,
        draft: &Draft<'_>,
        is_new: bool,
        now: Time,
    ) -> Result<bool, Full> {
        self.segments.begin_step();
        let mut changed = false;
        if is_new && self.len() >= self.limit_items && !self.unlimited {
            changed |= self.free_items(now)?;
        }
        if self.has_memory_limit() {
            // A large value that moves here counts twice for a moment, which is no reason to evict.
            if !(self.unlimited && draft.big) {
                changed |= self.pay(draft.len() as u64, now);
            }
            if self.segments.is_short_of_addresses() && self.eviction() != Eviction::Never {
                changed |= self.free_addresses_step(now);
            }
            let region = if is_new { self.default_region() } else { Region::Main };
            let region = self.region_for(draft, region);
            let blocks = u64::from(self.segments.needs_block(region, draft, now))
                + u64::from(!self.index.is_ready());
            if blocks > 0 {
                changed |= self.free_bytes(blocks * self.block_bytes(), now)?;
            } else if region == Region::State {
                self.check_room_beside_replicas(draft.len() as u64)?;
            }
        }
        while !self.index.is_ready() {
            if !self.index.grow() {
                return Err(Full);
            }
        }
        if is_new {
            self.start_tracking();
            self.balance(now);
        }
        self.segments.work().assert_bounded();
        Ok(changed)
    }

    /// Whether the shard has been granted `blocks` more than it uses.
    #[inline]
    pub(super) fn room_left(&self, blocks: u64) -> bool {
        self.used_bytes() + blocks * self.block_bytes() <= self.granted_bytes
    }

    /// Makes space for one more item, and returns whether the index has changed. Above a lowered
    /// limit, a write frees slightly more than it uses; [`Store::shrink_step`] does the rest.
    #[cold]
    fn free_items(&mut self, now: Time) -> Result<bool, Full> {
        let goal = self.limit_items.max(self.len());
        for step in 0..FREE_STEPS_MAX {
            let (room, enough) = (self.len() < goal, self.segments.work().is_enough());
            if self.len() < self.limit_items || room && (enough || step >= STEPS_MAX) {
                return Ok(true);
            }
            let may_meet_replicas = || self.roles.has_replicas() && self.evictable_bytes() > 0;
            if enough && (self.has_flushed() || may_meet_replicas()) {
                // Flushed or demoted items may precede the next victim, so maintenance evicts it.
                return Ok(true);
            }
            let expiries = self.counters.expiries;
            let gone = !enough && self.expire_step(now) || self.evict_led(Cause::ItemLimit, now);
            if !gone && self.counters.expiries == expiries {
                if self.roles.is_promoting() && self.evictable_bytes() > 0 {
                    // Later writes evict the promoted items that this step moves.
                    self.promote_step(now);
                    return Ok(true);
                }
                let fits = room || self.unit.is_admitted() || self.is_reserve_only(1);
                return fits.then_some(true).ok_or(Full);
            }
        }
        if self.len() < goal || self.unit.is_admitted() { Ok(true) } else { Err(Full) }
    }

    /// What the current write may evict. Commands of an atomic unit and changes of a collection
    /// rely on the keys that they have read, so they overdraw instead.
    fn eviction(&self) -> Eviction {
        if self.is_editing || self.unit != Unit::None { Eviction::Never } else { Eviction::InTurn }
    }

    /// Frees some memory for `bytes` more while space is short, and returns whether anything was
    /// evicted or moved.
    #[inline]
    pub(super) fn pay(&mut self, bytes: u64, now: Time) -> bool {
        if self.room_left(SPARE_BLOCKS) {
            self.evicting.debt = 0;
            return false;
        }
        self.pay_when_short(bytes, now)
    }

    fn pay_when_short(&mut self, bytes: u64, now: Time) -> bool {
        if self.acquire(SPARE_BLOCKS * self.block_bytes()) {
            self.evicting.debt = 0;
            self.settle_later(now);
            return false;
        }
        if self.share().is_below_share() {
            // The shard overdraws when it needs a block, and a larger database then evicts.
            self.evicting.debt = 0;
            return false;
        }
        // At most a segment is needed next, so large items do not repay more than that.
        let block = self.block_bytes();
        let added = signed(bytes.min(block)) * self.debt_factor();
        self.evicting.debt = (self.evicting.debt + added).min(signed(block));
        if self.eviction() == Eviction::Never {
            self.settle_later(now);
            return false;
        }
        self.work_off_debt(STEPS_MAX, now);
        true
    }

    /// The debt that a write incurs for each of its bytes.
    pub(super) fn debt_factor(&self) -> i64 {
        if self.room_left(1) { DEBT_FACTOR } else { DEBT_FACTOR_URGENT }
    }

    /// Does the work that [`Store::pay`] has deferred.
    pub(super) fn pay_deferred(&mut self, now: Time) {
        if self.evicting.debt > 0 {
            self.segments.begin_step();
            self.work_off_debt(STEP_ITEMS_MAX as u32, now);
        }
    }

    fn work_off_debt(&mut self, steps_max: u32, now: Time) {
        for _ in 0..steps_max {
            if self.evicting.debt <= 0
                || self.room_left(SPARE_BLOCKS)
                || self.segments.work().is_enough()
            {
                return;
            }
            if !self.relieve(Eviction::InTurn, now) {
                self.evicting.debt = 0;
            }
        }
    }

    /// Ensures that `bytes` more are covered by the pool, by freeing memory or by an overdraft.
    /// Returns whether the index has changed, in which case slots found earlier are invalid. While
    /// the node is in debt, a write frees only what it uses, and maintenance does the rest.
    #[cold]
    pub(super) fn free_bytes(&mut self, bytes: u64, now: Time) -> Result<bool, Full> {
        self.settle_later(now);
        let eviction = self.eviction();
        let is_deferred = eviction == Eviction::Never && self.is_covered(bytes);
        if self.unlimited || is_deferred || self.acquire(bytes) {
            return Ok(false);
        }
        if self.is_hopeless(bytes) {
            return self.overdraw(bytes).map(|()| false);
        }
        self.compare_hands();
        // Open segments whose items were all evicted occupy blocks without need.
        self.segments.close_empty();
        self.compact_step();
        for _ in 0..STEPS_MAX {
            if self.used_bytes() + bytes <= self.granted_bytes
                || self.segments.work().is_enough()
                || !self.relieve(eviction, now)
            {
                break;
            }
        }
        // Callers normally unlock the shard long before this.
        if eviction == Eviction::InTurn && self.is_overextended() && !self.share().is_below_share()
        {
            self.free_at_length(bytes, Eviction::Forced(self.account.shortage), now);
        } else if self.overdraw(bytes).is_err() {
            self.free_at_length(bytes, eviction, now);
        }
        self.overdraw(bytes).map(|()| true)
    }

    /// Whether a large write would not fit even after all eviction and cleaning.
    fn is_hopeless(&mut self, bytes: u64) -> bool {
        bytes > SPARE_BLOCKS * self.block_bytes()
            && !self.is_repayable(bytes.saturating_sub(self.dead_bytes()))
    }

    /// Frees memory until `bytes` more are covered, in any number of steps.
    fn free_at_length(&mut self, bytes: u64, eviction: Eviction, now: Time) {
        for step in 0..FREE_STEPS_MAX {
            self.segments.work().assert_bounded();
            self.segments.begin_step();
            if step.is_multiple_of(SHRINK_STEPS) {
                self.segments.close_empty();
                self.compact_step();
            }
            if self.is_covered(bytes) || !self.relieve(eviction, now) {
                return;
            }
            self.counters.long_writes += u64::from(step == 0);
        }
    }

    /// Whether the groups that the node leads, with `items` more, are within the reserve that
    /// eviction leaves alone. Replicas that fill the memory must not block writes, and their
    /// primaries will soon reduce them. State counts too, or it could grow without bound.
    pub(super) fn is_reserve_only(&self, items: u64) -> bool {
        if !self.roles.has_replicas() || !self.policy.is_for_cache() || self.roles.is_promoting() {
            return false;
        }
        let led =
            [Region::Window, Region::Main, Region::State].map(|region| self.segments.sums(region));
        let bytes: u64 = led.iter().map(|sums| sums.bytes + sums.big_bytes).sum();
        let items: u64 = led.iter().map(|sums| sums.items).sum::<u64>() + items;
        let shards = self.account.pool.shard_count() as u64;
        bytes + self.block_bytes() <= self.part_of_limit(RESERVE_PART) / shards
            && items <= (self.limit_items / RESERVE_PART).max(RESERVE_ITEMS_MIN)
    }

    /// Like [`Store::evict_one`], except for the reserve beside replicas.
    fn evict_led(&mut self, cause: Cause, now: Time) -> bool {
        !self.is_reserve_only(1) && self.evict_one(cause, now)
    }

    /// Performs a step towards freeing a block of the index, and returns whether it did anything.
    pub(super) fn compact_step(&mut self) -> bool {
        let any = self.index.compact();
        if any {
            self.segments.count(|work| work.leaves += COMPACT_LEAVES_MAX);
        }
        any
    }

    fn dead_bytes(&self) -> u64 {
        self.segments.len_sum() - self.segments.live_bytes()
    }

    /// Dead bytes beyond the share at which cleaning comes before eviction.
    pub(super) fn excess_dead_bytes(&self) -> u64 {
        let is_moving = self.roles.has_changed_recently(self.cleaning.last_step());
        let keeps_keys = is_moving || self.account.pool.is_standby();
        let share = if keeps_keys { DEAD_SHARE_MAX_MOVING } else { DEAD_SHARE_MAX };
        self.dead_bytes().saturating_sub(self.segments.len_sum() * share / 100)
    }

    /// Performs a step towards more space: removes dead items, compresses, and then evicts.
    /// Returns whether anything was done.
    pub(super) fn relieve(&mut self, eviction: Eviction, now: Time) -> bool {
        // The choice of a shard has considered compression, and other causes gain nothing from it.
        let may_compress = matches!(eviction, Eviction::Never | Eviction::InTurn);
        if self.free_unused(now) || may_compress && self.compress_step(now) {
            return true;
        }
        let is_due = match eviction {
            Eviction::Never => false,
            Eviction::InTurn if self.share().is_below_share() => false,
            Eviction::InTurn | Eviction::Chosen => {
                self.may_advance_hand() && !self.share().is_tolerating_debt()
            }
            Eviction::Forced(_) => true,
        };
        if is_due {
            let cause = match eviction {
                Eviction::Forced(cause) => cause,
                _ => self.account.shortage,
            };
            let expiries = self.counters.expiries;
            if self.evict_led(cause, now) || self.counters.expiries > expiries {
                return true;
            }
        } else if self.is_cache() {
            // Evicting elsewhere or later is much cheaper than cleaning nearly full segments.
            return false;
        }
        self.free_remains(now)
    }

    /// Performs a step of the work that frees memory cheaply and without eviction.
    pub(super) fn free_unused(&mut self, now: Time) -> bool {
        if let Some(block) = self.graveyard.pop() {
            self.arena.give(block);
            return true;
        }
        if self.larges.free_step() {
            // Counts up to where the step ends.
            let left = STEP_ITEMS_MAX.saturating_sub(self.segments.work().items);
            self.segments.count(|work| work.items += LARGE_PARTS_PER_STEP.min(left));
            return true;
        }
        if self.expire_step(now) || self.search.any() && self.sweep_indexes_step() {
            return true;
        }
        let is_cleaning = self.excess_dead_bytes() > 0 && self.clean_step(now, 1);
        self.evicting.debt -= i64::from(is_cleaning) * CLEAN_DEBT;
        is_cleaning
    }

    /// Performs a step of the expensive work that is left when nothing can be evicted.
    pub(super) fn free_remains(&mut self, now: Time) -> bool {
        self.evicting.debt -= CLEAN_DEBT;
        self.promote_step(now)
            || self.compress_step(now)
            || self.clean_step(now, 0)
            || self.segments.close_empty()
            || self.compact_step()
    }

    /// Performs some steps towards a lowered limit on items, and returns whether there is more to
    /// do.
    pub(super) fn shrink_step(&mut self, now: Time) -> bool {
        for _ in 0..SHRINK_STEPS {
            if self.len() <= self.limit_items
                || !self.relieve(Eviction::Forced(Cause::ItemLimit), now)
            {
                return false;
            }
            if self.segments.work().is_enough() {
                break;
            }
        }
        true
    }

    /// Whether the segments are about to outgrow the offsets of the index.
    pub(in crate::engine) fn is_short_of_addresses(&self) -> bool {
        self.segments.is_short_of_addresses()
    }

    /// Performs some steps of eviction while the segments are about to outgrow the offsets of the
    /// index, whatever memory the node has left. Returns whether it did anything.
    #[cold]
    pub(super) fn free_addresses_step(&mut self, now: Time) -> bool {
        let mut steps = 0;
        while steps < STEP_ITEMS_MAX
            && self.segments.is_short_of_addresses()
            && !self.segments.work().is_enough()
            && self.has_memory_limit()
            && self.evictable_bytes() > 0
            && self.relieve(Eviction::Forced(Cause::ShardSize), now)
        {
            steps += 1;
        }
        steps > 0
    }

    /// Calls `write` without checking the limit, to store a value that is removed elsewhere.
    pub(in crate::engine) fn moving_in<T>(&mut self, write: impl FnOnce(&mut Store) -> T) -> T {
        let unlimited = std::mem::replace(&mut self.unlimited, true);
        let done = write(self);
        self.unlimited = unlimited;
        done
    }

    /// Calls `edit`, which changes a value that was read before, without evicting anything.
    #[inline]
    pub(super) fn editing<T>(&mut self, edit: impl FnOnce(&mut Store) -> T) -> T {
        let is_editing = std::mem::replace(&mut self.is_editing, true);
        let done = edit(self);
        self.is_editing = is_editing;
        done
    }

    /// Makes space for `bytes` outside of the segments, for a large value or collection.
    ///
    /// # Errors
    /// [`Full`] when there is none, unless the key belongs to a replica, which must be complete.
    pub(super) fn make_room_outside(
        &mut self,
        local: usize,
        bytes: u64,
        now: Time,
    ) -> Result<(), Full> {
        if !self.has_memory_limit() {
            return Ok(());
        }
        self.account.pool.note_replayed(bytes);
        let is_replica = self.roles.is_replica(local);
        if is_replica {
            self.share().raise_ceiling(bytes);
        }
        self.segments.begin_step();
        if !self.unlimited {
            self.pay(bytes, now);
        }
        match self.is_covered(bytes) || self.free_bytes(bytes, now).is_ok() || is_replica {
            true => Ok(()),
            false => Err(Full),
        }
    }
}

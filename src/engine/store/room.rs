//! Makes space when a limit is reached, and determines how much of this work each write does. A
//! write performs one bounded step. If that does not free enough, it may exceed the limit slightly,
//! and later writes free more. `evict` chooses the items.

use super::item::Draft;
use super::segments::Region;
use super::{Full, Store};
use crate::command::Time;
use crate::limits::{COMPACT_LEAVES_MAX, CREDIT_PART, LARGE_PARTS_PER_STEP, STEP_ITEMS_MAX};

/// Blocks kept free below the limit, so that no write has to wait for a whole segment.
pub(super) const SPARE_BLOCKS: u64 = 2;
/// Bytes of items removed for each byte written while one spare block is left. A write thereby
/// frees more than it uses, even if two regions and the index need blocks at the same time …
const DEBT_FACTOR: i64 = 4;
/// … and while none is left. A segment then becomes free after a few percent of the writes that
/// fill one, and no write has to empty one alone.
const DEBT_FACTOR_URGENT: i64 = 32;
/// Most items or segments that one write frees beyond what it strictly needs.
const STEPS_MAX: u32 = 64;
/// Most steps of a write that must not exceed the limit.
const FREE_STEPS_MAX: u32 = 16 * 1024;
/// Steps towards a lowered limit in each maintenance round.
pub(super) const SHRINK_STEPS: u32 = 64;
/// Bytes of debt repaid by a step of cleaning, in which at least one item was examined.
const CLEAN_DEBT: i64 = 256;
/// Percentage of dead bytes in the segments above which cleaning comes before eviction.
const DEAD_SHARE_MAX: u64 = 8;
/// How far deadlines, and led groups beside replicas, may exceed the limit, as a part of it, …
const OVERDRAFT_PART: u64 = 64;
/// … or this many blocks if that is more, since items of each TTL class begin a new one.
const OVERDRAFT_BLOCKS_MIN: u64 = 2;
/// The same for the number of items.
const OVERDRAFT_ITEMS_MIN: u64 = 2;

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
        let bounded = self.limit_bytes != u64::MAX || self.limit_items != u64::MAX;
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
        if self.limit_bytes != u64::MAX {
            // A large value that moves here counts twice for a moment, which is no reason to evict.
            if !(self.unlimited && draft.big) {
                changed |= self.pay(draft.len(), now);
            }
            let region = if is_new { self.default_region() } else { Region::Main };
            let blocks = u64::from(self.segments.needs_block(region, draft, now))
                + u64::from(!self.index.is_ready());
            if blocks > 0 {
                changed |= self.free_blocks(blocks, now)?;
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

    pub(super) fn room_left(&self, blocks: u64) -> bool {
        let bytes = blocks * self.arena.block_bytes() as u64;
        self.used_bytes() + bytes <= self.limit_bytes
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
            let expiries = self.counters.expiries;
            let gone = !enough && self.expire_step(now) || self.evict_led(now);
            if !gone && self.counters.expiries == expiries {
                return (room || self.beside_copies(0, 1)).then_some(true).ok_or(Full);
            }
        }
        if self.len() < goal { Ok(true) } else { Err(Full) }
    }

    /// Repays memory for `bytes` more while space is short, and returns whether anything was
    /// evicted or moved.
    fn pay(&mut self, bytes: usize, now: Time) -> bool {
        if self.room_left(SPARE_BLOCKS) {
            self.evicting.debt = 0;
            return false;
        }
        let factor = if self.room_left(1) { DEBT_FACTOR } else { DEBT_FACTOR_URGENT };
        // At most a segment is needed next, so large items do not repay more than that.
        let block = self.arena.block_bytes() as i64;
        self.evicting.debt = (self.evicting.debt + bytes as i64 * factor).min(block);
        let mut steps = 0;
        while self.evicting.debt > 0
            && steps < STEPS_MAX
            && !self.room_left(SPARE_BLOCKS)
            && !self.segments.work().is_enough()
            && self.relieve(now)
        {
            steps += 1;
        }
        true
    }

    /// Ensures that `blocks` more fit, and returns whether the index has changed, in which case
    /// slots found earlier are invalid. If a little is still missing after one bounded step, the
    /// limit may be exceeded. Above a limit that was just lowered, which happens whenever the node
    /// divides its memory again, a write frees only what it uses; [`Store::pay`] and
    /// [`Store::shrink_step`] do the rest.
    #[cold]
    pub(super) fn free_blocks(&mut self, blocks: u64, now: Time) -> Result<bool, Full> {
        if self.unlimited {
            return Ok(false);
        }
        let bytes = blocks * self.arena.block_bytes() as u64;
        let used = self.used_bytes();
        self.anchor = self.limit_bytes.max(self.anchor.min(used));
        // Open segments whose items were all evicted occupy blocks without need.
        self.segments.close_empty();
        let mut changed = self.compact_step();
        let mut steps = 0;
        while self.used_bytes() + bytes > self.anchor {
            if steps >= STEPS_MAX || self.segments.work().is_enough() {
                let most = self.anchor.saturating_add(self.limit_bytes / CREDIT_PART);
                if self.used_bytes() + bytes <= most {
                    break;
                }
                return self.free_at_length(bytes, most.max(used), now);
            }
            if !self.relieve(now) {
                return self.beside_copies(bytes, 0).then_some(changed).ok_or(Full);
            }
            steps += 1;
            changed = true;
        }
        Ok(changed)
    }

    /// Evicts items until `bytes` more fit below `goal`, in any number of steps: for large values,
    /// and for shards that are too small to exceed their limit by a block.
    fn free_at_length(&mut self, bytes: u64, goal: u64, now: Time) -> Result<bool, Full> {
        self.counters.long_writes += 1;
        for step in 0..FREE_STEPS_MAX {
            self.segments.work().assert_bounded();
            self.segments.begin_step();
            if step.is_multiple_of(SHRINK_STEPS) {
                self.segments.close_empty();
                self.compact_step();
            }
            if self.used_bytes() + bytes <= goal {
                // Above a recently lowered limit, maintenance continues the work.
                return Ok(true);
            }
            if !self.relieve(now) {
                return self.beside_copies(bytes, 0).then_some(true).ok_or(Full);
            }
        }
        Err(Full)
    }

    /// Whether led groups may grow by this much although the limit is reached. Replicas that fill
    /// the memory must not block writes where eviction is allowed: a small part is reserved for led
    /// groups until other primaries have reduced what this node has no space for.
    pub(super) fn beside_copies(&self, bytes: u64, items: u64) -> bool {
        if !self.roles.has_replicas() || !self.evicts_any() {
            return false;
        }
        let led = [Region::Window, Region::Main].map(|region| self.segments.sums(region));
        let bytes: u64 = led.iter().map(|sums| sums.bytes + sums.big_bytes).sum::<u64>() + bytes;
        let items: u64 = led.iter().map(|sums| sums.items).sum::<u64>() + items;
        let items_most = (self.limit_items / OVERDRAFT_PART).max(OVERDRAFT_ITEMS_MIN);
        bytes <= self.overdraft() && items <= items_most
    }

    /// Like [`Store::evict_one`], except for the part reserved beside replicas.
    fn evict_led(&mut self, now: Time) -> bool {
        !self.beside_copies(self.arena.block_bytes() as u64, 1) && self.evict_one(now)
    }

    /// Performs a step towards freeing a block of the index, and returns whether it did anything.
    fn compact_step(&mut self) -> bool {
        let any = self.index.compact();
        if any {
            self.segments.count(|work| work.leaves += COMPACT_LEAVES_MAX);
        }
        any
    }

    /// Performs some steps towards a lowered limit, and returns whether there is more to do.
    pub(super) fn shrink_step(&mut self, now: Time) -> bool {
        if self.used_bytes() > self.limit_bytes && self.compact_step() {
            return true;
        }
        for _ in 0..SHRINK_STEPS {
            let above = self.used_bytes() > self.limit_bytes || self.len() > self.limit_items;
            if !above || !self.relieve(now) {
                return false;
            }
            if self.segments.work().is_enough() {
                break;
            }
        }
        true
    }

    /// Performs a step towards more space: removes dead items first, then lets the policy evict.
    /// Returns whether anything was done.
    pub(super) fn relieve(&mut self, now: Time) -> bool {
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
        if self.expire_step(now) {
            return true;
        }
        let dead = self.segments.len_sum() - self.segments.live_bytes();
        if dead * 100 > self.segments.len_sum() * DEAD_SHARE_MAX && self.clean_step(now, 1) {
            self.evicting.debt -= CLEAN_DEBT;
            return true;
        }
        let expiries = self.counters.expiries;
        if self.evict_led(now) || self.counters.expiries > expiries || self.roles_step(now) {
            return true;
        }
        self.evicting.debt -= CLEAN_DEBT;
        self.clean_step(now, 0) || self.segments.close_empty() || self.compact_step()
    }

    /// Whether an operation that must not fail for lack of a few bytes may still take a block.
    /// Under `noeviction`, deadlines are what frees memory later.
    pub(super) fn may_overdraw(&self) -> bool {
        let block = self.arena.block_bytes() as u64;
        self.used_bytes() + block <= self.bytes_goal().saturating_add(self.overdraft())
    }

    /// How far such operations may exceed the limit.
    fn overdraft(&self) -> u64 {
        let least = OVERDRAFT_BLOCKS_MIN * self.arena.block_bytes() as u64;
        (self.limit_bytes / OVERDRAFT_PART).max(least)
    }

    /// Calls `write` without checking the limit, to store a value that is removed elsewhere.
    pub(in crate::engine) fn moving_in<T>(&mut self, write: impl FnOnce(&mut Store) -> T) -> T {
        let unlimited = std::mem::replace(&mut self.unlimited, true);
        let done = write(self);
        self.unlimited = unlimited;
        done
    }

    /// Reduces the shard's part of the memory limit, and returns by how much.
    pub(in crate::engine) fn lose_bound(&mut self, bytes: u64) -> u64 {
        if self.limit_bytes == u64::MAX {
            return 0;
        }
        let lost = bytes.min(self.limit_bytes);
        self.move_limits(self.limit_bytes - lost, self.limit_items);
        lost
    }

    /// Increases the limit by what another shard has given.
    pub(in crate::engine) fn gain_bound(&mut self, bytes: u64) {
        self.move_limits(self.limit_bytes.saturating_add(bytes), self.limit_items);
    }

    /// The limits have changed. Maintenance frees what exceeds them, and no write has to wait for
    /// it.
    pub(super) fn bounds_moved(&mut self) {
        let held = self.anchor.min(self.used_bytes());
        self.anchor = self.limit_bytes.max(held);
    }
}

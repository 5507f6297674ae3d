//! Reserves the memory that a request needs beside the data, before it is allocated. Requests share
//! an allowance beside the memory limit. For more, the node evicts or the request is refused.
//!
//! A command that is reading values cannot evict in its own shards. If the others do not free
//! enough, it fails without a change. [`Retry`] then evicts in all shards, and repeats it.
//! A command that reserves in steps checks its total first, so that it is not refused halfway.

use super::budget::transient_allowance;
use super::execute::Target;
use super::guards::Guards;
use super::pool::NO_LIMIT;
use super::reclaim::WithShard;
use super::store::Unit;
use super::types::Results;
use super::{Charge, Engine, Full, MemoryClass, Store};
use crate::limits::commands::{
    WORKING_ATTEMPTS_MAX, WORKING_DEBT_PART, WORKING_ROUNDS_MAX, WORKING_STEP_PART,
};
use crate::limits::{LOOSE_PART, WORKING_STEP_BYTES};
use crabcache_protocol::command::Time;
use std::cell::Cell;
use std::sync::{Arc, OnceLock, Weak};

/// Redis's text, which clients recognise, followed by the reason.
pub(super) const NO_WORKING_MEMORY: &str = "OOM command not allowed when used memory > \
    'maxmemory'. The command needs more memory than the node can free for it: process less data \
    at once, or raise memory.max_memory.";

/// See [`Engine::on_freed`].
static RETURN_FREED: OnceLock<fn()> = OnceLock::new();

thread_local! {
    /// What the current execution of a command has asked for, and whether that was refused.
    static DEMAND: Cell<(usize, bool)> = const { Cell::new((0, false)) };
    /// What a [`Retry`] has reserved for that execution.
    static CREDIT: Cell<Option<Charge>> = const { Cell::new(None) };
}

/// A shard's way to its engine. Each shard has its own count of references, which the threads
/// therefore do not contend for.
#[derive(Clone, Debug, Default)]
pub(super) struct EngineRef {
    engine: Arc<Weak<Engine>>,
    shard: usize,
}

/// The working memory of one command, reserved until this is dropped. It borrows nothing and evicts
/// only in shards that are not locked, so it may grow while values are being read. Create it before
/// the memory that it counts, so that it is dropped afterwards.
#[derive(Debug)]
pub struct Working {
    engine: Arc<Weak<Engine>>,
    now: Time,
    is_admitted: bool,
    pub(super) results: Results,
    evicts: bool,
    bytes: usize,
    reserved_bytes: usize,
    charge: Option<Charge>,
    unreserved: Option<Charge>,
    /// Whether it has exceeded the allowance, and so has taken memory that data will use again.
    has_displaced: bool,
}

impl Working {
    /// One that refuses nothing.
    #[cfg(test)]
    pub(super) fn unlimited() -> Working {
        let engine = Engine::new(&super::EngineOptions::default());
        engine.lock(0).store().working(0, Time(0)).expect("it needs no memory")
    }

    /// Another reservation of the same command, which is empty.
    pub(super) fn sibling(&self) -> Working {
        Working {
            engine: self.engine.clone(),
            bytes: 0,
            reserved_bytes: WORKING_STEP_BYTES,
            charge: None,
            unreserved: None,
            has_displaced: false,
            ..*self
        }
    }

    /// Makes it fail instead of evicting.
    pub(super) fn forbid_eviction(&mut self) {
        self.evicts = false;
    }

    /// Reserves `bytes` more. Call it before allocating them.
    ///
    /// # Errors
    /// [`Full`] if the node cannot make space for them.
    #[inline]
    pub fn add(&mut self, bytes: usize) -> Result<(), Full> {
        let bytes = self.bytes.saturating_add(bytes);
        if bytes > self.reserved_bytes {
            self.reserve(bytes)?;
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Whether the node could make space for `bytes` more. It evicts nothing.
    #[inline]
    pub(super) fn could_add(&self, bytes: usize) -> bool {
        self.fits(bytes, self.is_admitted || self.results.is_forecast)
    }

    /// Refuses a command that is about to add `bytes` in several steps, before the first evicts.
    ///
    /// # Errors
    /// [`Full`] if the node could not make space for all of them.
    #[inline]
    pub(super) fn check(&self, bytes: usize) -> Result<(), Full> {
        if self.could_add(bytes) { Ok(()) } else { Err(self.refuse(bytes)) }
    }

    /// Like [`Working::check`], for a command that reserves only what exceeds the headroom. Its
    /// reservation may fall back on that same headroom, so the machine must have the whole amount.
    ///
    /// # Errors
    /// [`Full`] if it does not.
    pub(super) fn check_machine(&self, bytes: usize) -> Result<(), Full> {
        if self.fits(bytes, true) { Ok(()) } else { Err(self.refuse(bytes)) }
    }

    #[inline]
    fn fits(&self, bytes: usize, is_admitted: bool) -> bool {
        let has_space = |engine: Arc<Engine>| {
            let missing = self.uncharged_bytes(bytes).saturating_sub(credit_bytes());
            missing as u64 <= engine.reservable_bytes(0, is_admitted)
        };
        self.bytes.saturating_add(bytes) <= self.reserved_bytes
            || self.engine.upgrade().is_none_or(has_space)
    }

    /// The estimate is cautious beside other requests, so a [`Retry`] tries a real reservation.
    #[cold]
    fn refuse(&self, bytes: usize) -> Full {
        DEMAND.set((DEMAND.get().0.saturating_add(self.uncharged_bytes(bytes)), true));
        Full
    }

    /// By how much its charge would grow for `bytes` more.
    fn uncharged_bytes(&self, bytes: usize) -> usize {
        let all = self.bytes.saturating_add(bytes).saturating_add(WORKING_STEP_BYTES);
        all.saturating_sub(self.charge.as_ref().map_or(0, Charge::bytes))
    }

    /// Notes that `bytes` were freed. They stay reserved for later additions.
    #[inline]
    pub fn remove(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Returns `bytes` to the node, for data that the command is about to store.
    pub fn release(&mut self, bytes: usize) {
        self.remove(bytes);
        self.reserved_bytes = self.bytes.max(WORKING_STEP_BYTES);
        if let Some(charge) = &mut self.charge {
            charge.set(self.reserved_bytes);
        }
    }

    /// Notes that the command allocates `bytes` in all, including those that it has reserved.
    pub(super) fn expect(&mut self, bytes: usize) {
        let more = bytes.saturating_sub(self.bytes);
        let count = |engine: Arc<Engine>| engine.charges().counted(MemoryClass::Unreserved, more);
        self.unreserved = self.engine.upgrade().map(count);
    }

    /// Appends an item to a list whose memory this counts.
    ///
    /// # Errors
    /// [`Full`] if the list must grow, and the node cannot make space for that.
    #[inline]
    pub fn push<T>(&mut self, list: &mut Vec<T>, item: T) -> Result<(), Full> {
        if list.len() == list.capacity() {
            // While it is copied, the old block and half of the new one are resident.
            let more = list.len().max(8);
            self.add(more * size_of::<T>())?;
            list.reserve_exact(more);
        }
        list.push(item);
        Ok(())
    }

    #[cold]
    fn reserve(&mut self, bytes: usize) -> Result<(), Full> {
        // A large addition is rarely followed by small ones, so it gets no more than it needs.
        let step = (self.reserved_bytes / WORKING_STEP_PART).max(WORKING_STEP_BYTES);
        let bytes = bytes.saturating_add(WORKING_STEP_BYTES).max(self.reserved_bytes + step);
        let Some(engine) = self.engine.upgrade() else { return Ok(()) };
        let empty = || engine.charges().charge(MemoryClass::Working);
        let charge = self.charge.get_or_insert_with(empty);
        let added = bytes.saturating_sub(charge.bytes());
        if let Some(mut credit) = CREDIT.take() {
            let moved = added.min(credit.bytes());
            credit.set(credit.bytes() - moved);
            charge.add(moved);
            CREDIT.set(Some(credit));
        }
        let evicts = self.evicts;
        // This thread may hold any shard, so it waits for none.
        let with_shard: &mut WithShard<'_> = &mut |shard, step| {
            if evicts && let Some(mut guard) = engine.spin_for_lock(shard) {
                step(guard.store());
            }
        };
        let done = engine.grow_working(
            charge,
            bytes,
            engine.spare_bytes(self.is_admitted),
            self.now,
            with_shard,
        );
        DEMAND.set((DEMAND.get().0.saturating_add(added), done.is_err()));
        done?;
        self.reserved_bytes = bytes;
        self.has_displaced |= engine.transient_excess(0) > 0;
        Ok(())
    }
}

impl Drop for Working {
    #[inline]
    fn drop(&mut self) {
        if self.has_displaced {
            return_freed();
        }
    }
}

/// What a [`Retry`] has reserved, and the command has not used yet.
fn credit_bytes() -> usize {
    let credit = CREDIT.take();
    let bytes = credit.as_ref().map_or(0, Charge::bytes);
    CREDIT.set(credit);
    bytes
}

#[cold]
fn return_freed() {
    RETURN_FREED.get().into_iter().for_each(|callback| callback());
}

impl Store {
    /// Reserves `bytes` of working memory for the command that has locked this shard.
    ///
    /// # Errors
    /// [`Full`] if the node cannot make space for them.
    #[inline]
    pub fn working(&self, bytes: usize, now: Time) -> Result<Working, Full> {
        let mut working = Working {
            engine: self.engine.engine.clone(),
            now,
            is_admitted: self.unit.is_admitted(),
            results: Results {
                record_copies: self.record_copies(),
                is_forecast: self.unit == Unit::MeasuringResult,
            },
            evicts: true,
            bytes: 0,
            reserved_bytes: WORKING_STEP_BYTES,
            charge: None,
            unreserved: None,
            has_displaced: false,
        };
        working.add(bytes).map(|()| working)
    }

    /// See [`Engine::headroom_bytes`].
    pub(super) fn headroom_bytes(&self) -> usize {
        self.engine.engine.upgrade().map_or(0, |engine| engine.headroom_bytes() as usize)
    }
}

impl Target<'_> {
    /// See [`Store::working`].
    #[inline]
    pub(super) fn working(&self, bytes: usize) -> Result<Working, Full> {
        self.store.working(bytes, self.now)
    }

    /// Like [`Target::working`], for a reservation that does not grow. A small one costs nothing.
    #[inline]
    pub(super) fn reserve(&self, bytes: usize) -> Result<Option<Working>, Full> {
        if bytes > WORKING_STEP_BYTES { self.working(bytes).map(Some) } else { Ok(None) }
    }
}

/// The shards that a command has locked, and its keys.
pub(super) trait HeldShards {
    /// The store of a shard, if the command has locked it.
    fn store(&mut self, shard: usize) -> Option<&mut Store>;
    /// Calls `visit` for the first keys of the command.
    fn visit_keys(&mut self, visit: &mut dyn FnMut(&mut Target<'_>));
    /// The first key.
    fn first(&mut self) -> Target<'_>;
}

impl HeldShards for Target<'_> {
    fn store(&mut self, shard: usize) -> Option<&mut Store> {
        (self.store.engine.shard == shard).then_some(&mut *self.store)
    }

    fn visit_keys(&mut self, visit: &mut dyn FnMut(&mut Target<'_>)) {
        visit(self);
    }

    fn first(&mut self) -> Target<'_> {
        Target { store: self.store, key: self.key, now: self.now, access: self.access }
    }
}

/// Begins an execution of a command that may reserve working memory.
#[inline]
pub(super) fn begin_command() {
    DEMAND.set((0, false));
}

/// Whether this thread's last reservation was refused.
pub(super) fn was_refused() -> bool {
    DEMAND.get().1
}

/// Makes space for a command that has failed for lack of working memory, and keeps that for its
/// next execution.
#[derive(Default)]
pub(super) struct Retry {
    attempts: u32,
    /// What was reserved for the last execution.
    bytes: usize,
}

impl Retry {
    /// Evicts in all shards, and returns whether the command should be executed again.
    #[cold]
    pub(super) fn prepare(&mut self, held: &mut dyn HeldShards) -> bool {
        drop(CREDIT.take());
        self.attempts += 1;
        let at = held.first();
        let (now, is_admitted) = (at.now, at.store.unit.is_admitted());
        let engine = at.store.engine.engine.upgrade();
        let Some(engine) = engine.filter(|_| self.attempts < WORKING_ATTEMPTS_MAX) else {
            return false;
        };
        let mut credit = engine.charges().charge(MemoryClass::Working);
        held.visit_keys(&mut |at| at.store.pin(at.key.hash));
        let with_shard: &mut WithShard<'_> = &mut |shard, step| match held.store(shard) {
            Some(store) => step_in_held(store, step),
            None => engine.with_free_shard(shard, step),
        };
        // A command that fails again reserves as it goes, so it gets more than it has asked for.
        let is_reserved = [self.bytes / 2, self.bytes / WORKING_STEP_PART].iter().any(|more| {
            let bytes = DEMAND.get().0.saturating_add(*more);
            engine
                .grow_working(&mut credit, bytes, engine.spare_bytes(is_admitted), now, with_shard)
                .is_ok()
        });
        held.visit_keys(&mut |at| at.store.unpin(at.key.hash));
        self.bytes = credit.bytes();
        CREDIT.set(Some(credit));
        is_reserved
    }
}

/// Lets a shard that stays locked free memory, and drops the large values that it has evicted.
fn step_in_held(store: &mut Store, step: &mut dyn FnMut(&mut Store)) {
    step(store);
    drop(store.take_garbage());
}

impl Drop for Retry {
    fn drop(&mut self) {
        drop(CREDIT.take());
    }
}

impl Engine {
    /// Lets the shards reach the engine.
    pub(super) fn connect_shards(&mut self) {
        let handle = Arc::new(self.handle(self.database));
        for shard in self.all_shards() {
            let engine = Arc::new(Arc::downgrade(&handle));
            self.lock(shard).store().engine = EngineRef { engine, shard };
        }
        self.for_shards = Some(handle);
    }

    /// Sets a callback that makes the process's allocator return this thread's unused memory. It
    /// runs when memory passes between data and requests. Only the first callback counts.
    pub fn on_freed(callback: fn()) {
        RETURN_FREED.get_or_init(|| callback);
    }

    /// Raises a charge of working memory to `bytes`, and makes space for them. The caller may
    /// hold shards, which then evict nothing.
    ///
    /// # Errors
    /// [`Full`] if there is not enough space. The charge is then unchanged.
    pub fn grow_charge(&self, charge: &mut Charge, bytes: usize, now: Time) -> Result<(), Full> {
        self.grow_working(charge, bytes, self.spare_bytes(false), now, &mut |shard, step| {
            self.with_free_shard(shard, step)
        })
    }

    /// The error for a request whose working memory was refused. Each call counts a refusal.
    pub fn no_working_memory(&self) -> &'static str {
        self.count_refusal();
        NO_WORKING_MEMORY
    }

    /// The most working memory that a command could reserve after storing `stored` bytes.
    pub(super) fn reservable_bytes(&self, stored: u64, is_admitted: bool) -> u64 {
        let (limit, others) = (self.pool.limit(), self.pool.charges.transient_bytes());
        if limit == NO_LIMIT {
            return u64::MAX;
        }
        let obtainable = self.pool.obtainable().max(0).unsigned_abs().saturating_sub(stored);
        let beyond =
            obtainable.min(limit / LOOSE_PART).saturating_add(self.spare_bytes(is_admitted));
        transient_allowance(limit).saturating_add(beyond.saturating_sub(others))
    }

    /// See [`Transaction::reserve`](super::Transaction::reserve).
    pub(super) fn reserve_within(
        &self,
        held: &mut Guards<'_>,
        charge: &mut Option<Charge>,
        bytes: u64,
        now: Time,
    ) -> Result<u64, Full> {
        let (spare, allowance) = (self.spare_bytes(true), transient_allowance(self.pool.limit()));
        if let Some(missing @ 1..) = bytes.checked_sub(spare) {
            let charge = charge.get_or_insert_with(|| self.charges().charge(MemoryClass::Working));
            let missing = charge.bytes().max(missing as usize);
            // The unit could lose keys that it uses, so its own shards evict last.
            let is_reserved = [false, true].into_iter().any(|evicts_held| {
                let with_shard: &mut WithShard<'_> = &mut |shard, step| match held.get_mut(shard) {
                    Some(guard) if evicts_held => step_in_held(guard.store(), step),
                    Some(_) => {}
                    None => self.with_free_shard(shard, step),
                };
                self.grow_working(charge, missing, 0, now, with_shard).is_ok()
            });
            is_reserved.then_some(()).ok_or(Full)?;
        }
        let own = charge.as_ref().map_or(0, Charge::bytes) as u64;
        Ok(spare.saturating_add(own.max(allowance) + self.pool.free().max(0).unsigned_abs()))
    }

    fn with_free_shard(&self, shard: usize, step: &mut dyn FnMut(&mut Store)) {
        if let Some(mut guard) = self.try_lock(shard) {
            step(guard.store());
        }
    }

    /// By how much requests in flight would exceed their allowance with `added` bytes more.
    fn transient_excess(&self, added: u64) -> u64 {
        let bytes = self.pool.charges.transient_bytes().saturating_add(added);
        bytes.saturating_sub(transient_allowance(self.pool.limit()))
    }

    /// What requests may take from the machine where eviction does not free it. An admitted unit
    /// must not fail halfway, so it gets all that the machine has.
    fn spare_bytes(&self, is_admitted: bool) -> u64 {
        let (pool, limit) = (&self.pool, self.pool.limit());
        let all = pool.usable().saturating_sub(limit.saturating_add(transient_allowance(limit)));
        pool.headroom().max(if is_admitted { all } else { 0 })
    }

    /// Like [`Engine::grow`]. Clients that do not read must not make the commands of others fail,
    /// so working memory that fits into the allowance by itself is always granted.
    fn grow_working(
        &self,
        charge: &mut Charge,
        bytes: usize,
        spare: u64,
        now: Time,
        with_shard: &mut WithShard<'_>,
    ) -> Result<(), Full> {
        if self.grow(charge, bytes, spare, now, with_shard).is_ok() {
            return Ok(());
        }
        let added = bytes.saturating_sub(charge.bytes()) as u64;
        let all = self.pool.charges.bytes(MemoryClass::Working).saturating_add(added);
        if all > transient_allowance(self.pool.limit()) {
            return Err(Full);
        }
        charge.set(bytes);
        Ok(())
    }

    /// Raises a charge. What eviction does not free may take `spare` bytes beyond the limit.
    fn grow(
        &self,
        charge: &mut Charge,
        bytes: usize,
        spare: u64,
        now: Time,
        with_shard: &mut WithShard<'_>,
    ) -> Result<(), Full> {
        let (pool, added) = (&self.pool, bytes.saturating_sub(charge.bytes()) as u64);
        if added == 0 || pool.limit() == NO_LIMIT || self.transient_excess(added) == 0 {
            charge.set(bytes);
            return Ok(());
        }
        // What eviction may not free for requests must come from the machine.
        let beyond = self.transient_excess(added).saturating_sub(pool.limit() / LOOSE_PART);
        let spare = spare.checked_sub(beyond).ok_or(Full)?;
        // Writers are always slightly in debt, and a node that cannot evict stays so.
        let tolerated = spare.saturating_add(pool.limit() / WORKING_DEBT_PART);
        let (older_debt, old) = (pool.debt(), charge.set(bytes));
        let owed = |debt: u64| debt.min(pool.budget().requests());
        let is_enough = |debt: u64| debt <= older_debt || owed(debt) <= tolerated;
        if is_enough(pool.obtainable().min(0).unsigned_abs()) {
            // Values that the log or a reply still holds are not free after their eviction.
            for _ in 0..WORKING_ROUNDS_MAX {
                if !self.evict_for_requests(owed(pool.debt()), now, with_shard)
                    || is_enough(pool.debt())
                {
                    break;
                }
            }
            if is_enough(pool.debt()) {
                return Ok(());
            }
        }
        charge.set(old);
        Err(Full)
    }

    /// Frees about `bytes` and returns their pages to the system. Returns whether it freed any.
    fn evict_for_requests(&self, bytes: u64, now: Time, with_shard: &mut WithShard<'_>) -> bool {
        let mut has_freed = false;
        if bytes > 0 {
            self.repay_transient(bytes, now, &mut |shard, step| {
                with_shard(shard, &mut |store| {
                    let before = store.used_bytes();
                    step(store);
                    has_freed |= store.used_bytes() < before;
                });
            });
        }
        self.pool.trim_retained();
        self.arena.release_surplus();
        if has_freed {
            return_freed();
        }
        has_freed
    }
}

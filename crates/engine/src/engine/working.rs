//! Reserves the memory that a request needs beside the data, before it is allocated. Requests share
//! an allowance beside the memory limit. For more, the node evicts or the request is refused.

use super::pool::{NO_LIMIT, signed};
use super::{Charge, Engine, Full, MemoryClass, Store};
use crate::limits::{LOOSE_PART, TRANSIENT_BYTES_MIN, TRANSIENT_PART, WORKING_STEP_BYTES};
use crabcache_protocol::command::Time;
use std::sync::{Arc, Weak};

/// The bytes that requests in flight may take beside this memory limit.
#[inline]
pub(super) fn transient_allowance(limit: u64) -> u64 {
    (limit / TRANSIENT_PART).max(TRANSIENT_BYTES_MIN)
}

/// A shard's way to its engine. Each shard has its own count of references, which the threads
/// therefore do not contend for.
#[derive(Clone, Debug, Default)]
pub(super) struct EngineRef(Arc<Weak<Engine>>);

/// The working memory of one command, reserved until this is dropped. It borrows nothing and evicts
/// only in shards that the command has not locked, so it may grow while values are being read.
#[derive(Debug)]
pub struct Working {
    engine: EngineRef,
    now: Time,
    bytes: usize,
    reserved_bytes: usize,
    charge: Option<Charge>,
}

impl Working {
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

    /// Notes that `bytes` were freed. They stay reserved for later additions.
    #[inline]
    pub fn remove(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    #[cold]
    fn reserve(&mut self, bytes: usize) -> Result<(), Full> {
        let bytes = bytes.saturating_add(WORKING_STEP_BYTES);
        if let Some(engine) = self.engine.0.upgrade() {
            let empty = || engine.charges().charge(MemoryClass::Working);
            engine.grow_charge(self.charge.get_or_insert_with(empty), bytes, self.now)?;
        }
        self.reserved_bytes = bytes;
        Ok(())
    }
}

impl Store {
    /// Reserves `bytes` of working memory for the command that has locked this shard.
    #[inline]
    pub fn working(&self, bytes: usize, now: Time) -> Result<Working, Full> {
        let (engine, reserved_bytes) = (self.engine.clone(), WORKING_STEP_BYTES);
        let mut working = Working { engine, now, bytes: 0, reserved_bytes, charge: None };
        working.add(bytes).map(|()| working)
    }
}

impl Engine {
    /// Lets the shards reach the engine.
    pub(super) fn connect_shards(&mut self) {
        let handle = Arc::new(self.handle(self.database));
        for shard in self.all_shards() {
            self.lock(shard).store().engine = EngineRef(Arc::new(Arc::downgrade(&handle)));
        }
        self.for_shards = Some(handle);
    }

    /// Raises a charge for a request in flight to `bytes`, and makes space for them. The caller may
    /// hold shards, which then evict nothing.
    ///
    /// # Errors
    /// [`Full`] if there is not enough space. The charge is then unchanged.
    pub fn grow_charge(&self, charge: &mut Charge, bytes: usize, now: Time) -> Result<(), Full> {
        let (pool, limit) = (&self.pool, self.pool.limit());
        let added = bytes.saturating_sub(charge.bytes()) as u64;
        let wanted = pool.charges.transient_bytes().saturating_add(added);
        let excess = wanted.saturating_sub(transient_allowance(limit));
        let added = added.min(excess);
        if limit != NO_LIMIT && added > 0 && excess > limit / LOOSE_PART {
            return Err(Full);
        }
        let old = charge.set(bytes);
        if added == 0 || self.make_transient_room(added, now) {
            return Ok(());
        }
        charge.set(old);
        Err(Full)
    }

    /// Makes space for `added` bytes that the pool already counts, and returns whether there is
    /// enough. What eviction cannot free may come from the machine's spare memory.
    fn make_transient_room(&self, added: u64, now: Time) -> bool {
        let (pool, headroom) = (&self.pool, self.pool.headroom());
        let older_debt = pool.debt().saturating_sub(added);
        if pool.obtainable() + signed(headroom) < 0 {
            return false;
        }
        self.repay_by_all_means(None, added, now);
        pool.trim_retained();
        self.arena.release_surplus();
        pool.debt() <= older_debt.saturating_add(headroom)
    }
}

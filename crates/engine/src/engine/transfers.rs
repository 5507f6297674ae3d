//! Makes space for the copies of large values that travel between nodes.

use super::budget::transient_allowance;
use super::pool::NO_LIMIT;
use super::{Charge, Engine, Full, MemoryClass};
use crate::limits::LOOSE_PART;
use crabcache_protocol::command::Time;

impl Engine {
    /// The bytes that requests in flight may take beside this memory limit.
    #[inline]
    pub fn allowance_beside(max_memory: u64) -> u64 {
        transient_allowance(max_memory)
    }

    /// Reserves memory for a copy that is about to be made.
    ///
    /// # Errors
    /// [`Full`] if there is not enough space. Nothing was evicted then.
    pub fn reserve_transfer(&self, bytes: usize, now: Time) -> Result<Charge, Full> {
        let charge = self.charges().counted(MemoryClass::Transfers, bytes);
        let excess = self.excess_in_flight();
        if excess > self.pool.limit() / LOOSE_PART || excess > 0 && self.pool.obtainable() < 0 {
            return Err(Full);
        }
        self.evict_for_transfers(now);
        Ok(charge)
    }

    /// Makes as much space as possible for a copy that cannot be refused, and for the messages that
    /// have arrived already.
    pub fn make_room_for_transfer(&self, bytes: usize, now: Time) {
        let _charge = self.charges().counted(MemoryClass::Transfers, bytes);
        self.evict_for_transfers(now);
    }

    /// The bytes of requests in flight that count against the limit.
    pub fn excess_in_flight(&self) -> u64 {
        match self.pool.limit() {
            NO_LIMIT => 0,
            limit => self.charges().transient_bytes().saturating_sub(transient_allowance(limit)),
        }
    }

    fn evict_for_transfers(&self, now: Time) {
        if let excess @ 1.. = self.excess_in_flight() {
            self.repay_by_all_means(None, excess, now);
            self.pool.trim_retained();
            self.arena.release_surplus();
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::{Engine, EngineOptions};
    use crabcache_protocol::command::Time;

    const MIB: usize = 1 << 20;

    #[test]
    fn transfers_take_spare_memory_then_the_allowance_then_half_of_the_limit() {
        let engine =
            Engine::new(&EngineOptions { max_memory: Some(64 << 20), ..Default::default() });
        let reserve = |mebibytes| engine.reserve_transfer(mebibytes * MIB, Time(0));
        assert!(reserve(64 + 16 + 32).is_ok() && reserve(64 + 16 + 33).is_err());
        engine.set_machine_bytes(64 << 20);
        let part = reserve(16 + 32).expect("memory").attach(vec![0; 10]).slice(9..);
        assert!(reserve(1).is_err());
        drop(part);
        assert!(reserve(1).is_ok());
    }
}

//! Counts the memory of the tables that a node keeps for its clients. It counts against the memory
//! limit from the moment it is taken, like data.

use super::compaction::Turnover;
use crate::limits::{
    CLIENT_TABLE_BYTES_MIN, CLIENT_TABLE_SMALL_BYTES, CLIENT_TABLE_TIMES, TURNOVER_STEP_BYTES,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A table that clients can make grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientTable {
    /// Subscriptions to channels and patterns.
    Subscriptions,
    /// Keys and prefixes of client-side caching.
    Tracking,
    /// Watched keys.
    Watches,
    /// The keys that blocked clients wait for.
    Blocked,
}

/// The bytes of each table.
#[derive(Debug, Default)]
pub struct ClientMemory {
    total: AtomicU64,
    by_table: [AtomicU64; 4],
    turnover: Arc<Turnover>,
    /// The total when its change was last added to `turnover`.
    reported: AtomicU64,
}

impl ClientMemory {
    pub(super) fn new(turnover: Arc<Turnover>) -> ClientMemory {
        ClientMemory { turnover, ..ClientMemory::default() }
    }

    /// Counts `new` bytes of a table instead of `old` ones.
    pub fn change(&self, table: ClientTable, old: usize, new: usize) {
        if old != new {
            let difference = (new as u64).wrapping_sub(old as u64);
            self.by_table[table as usize].fetch_add(difference, Relaxed);
            let total = self.total.fetch_add(difference, Relaxed).wrapping_add(difference);
            if total.abs_diff(self.reported.load(Relaxed)) >= TURNOVER_STEP_BYTES {
                self.turnover.add(total.abs_diff(self.reported.swap(total, Relaxed)));
            }
        }
    }

    /// The bytes of a table.
    pub fn bytes(&self, table: ClientTable) -> u64 {
        self.by_table[table as usize].load(Relaxed)
    }

    /// The bytes of all tables.
    #[inline]
    pub fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    /// Whether a client may have `own` bytes of a table that would then hold `all` of its
    /// `bytes_max`. It may take only a part of what is left, so that others get some too.
    pub fn admits(own: usize, all: u64, bytes_max: u64) -> bool {
        own <= CLIENT_TABLE_BYTES_MIN
            || own <= CLIENT_TABLE_SMALL_BYTES && all <= bytes_max
            || own as u64 <= bytes_max.saturating_sub(all).saturating_mul(CLIENT_TABLE_TIMES)
    }

    /// An empty charge to a table.
    pub fn charge(self: &Arc<ClientMemory>, table: ClientTable) -> Charge {
        Charge { memory: self.clone(), table, bytes: 0 }
    }
}

/// Bytes of a table that count until this is dropped.
#[derive(Debug)]
pub struct Charge {
    memory: Arc<ClientMemory>,
    table: ClientTable,
    bytes: usize,
}

impl Charge {
    /// The bytes that it counts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes them.
    pub fn set(&mut self, bytes: usize) {
        self.memory.change(self.table, std::mem::replace(&mut self.bytes, bytes), bytes);
    }

    /// Counts more bytes.
    pub fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::ClientMemory;

    #[test]
    fn many_clients_fill_a_table_and_each_can_still_have_a_few_keys() {
        let (bytes_max, mut all) = (16 << 20, 0);
        for _ in 0..8000 {
            all += if ClientMemory::admits(30_000, all + 30_000, bytes_max) { 30_000 } else { 0 };
        }
        assert!((bytes_max - 30_000..=bytes_max).contains(&all), "{all}");
        assert!(ClientMemory::admits(3000, 2 * bytes_max, bytes_max));
    }
}

//! Lets a shard exceed its part of the memory limit until the limits are divided again, as far as
//! the node has free memory: for writes whose size is not known before the shard is locked.

use super::room::SPARE_BLOCKS;
use super::{Arena, Store};
use crate::engine::extents::Extents;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The free memory of a node.
#[derive(Debug, Default)]
pub(in crate::engine) struct FreeMemory {
    /// What was free at the last division, less the loans since.
    bytes: AtomicU64,
    /// The result of [`shared_bytes`] at that division.
    shared_bytes: AtomicU64,
}

impl FreeMemory {
    /// Notes what is free now.
    pub(in crate::engine) fn set(&self, bytes: u64, arena: &Arena, extents: &Extents) {
        self.shared_bytes.store(shared_bytes(arena, extents), Ordering::Relaxed);
        self.bytes.store(bytes, Ordering::Relaxed);
    }
}

/// Memory of all shards that can be read without their locks: all but large collections.
fn shared_bytes(arena: &Arena, extents: &Extents) -> u64 {
    (arena.blocks_used() * arena.block_bytes()) as u64 + extents.value_bytes()
}

/// What a shard knows about memory beyond its limit.
#[derive(Debug, Default)]
pub(in crate::engine) struct Loans {
    /// `None` for the only shard of a node, which has the whole limit.
    pub(in crate::engine) free: Option<Arc<FreeMemory>>,
    /// Bytes borrowed since a division read the shard's use, which that division must not revoke.
    pub(in crate::engine) borrowed_bytes: u64,
    /// Bytes of a log to load before the shard asks again for a division, which did not help.
    pub(in crate::engine) unasked_bytes: u64,
}

impl Loans {
    /// About how much the shard could borrow.
    pub(in crate::engine) fn available_bytes(&self) -> u64 {
        self.free.as_ref().map_or(0, |free| free.bytes.load(Ordering::Relaxed))
    }
}

impl Store {
    /// How much higher the limit must be so that `bytes` more cause no eviction.
    pub(in crate::engine) fn missing_for(&self, bytes: u64) -> u64 {
        (self.used_bytes() + bytes + self.margin_bytes()).saturating_sub(self.limit_bytes)
    }

    /// A write may evict if it leaves less than this below the limit.
    pub(in crate::engine) fn margin_bytes(&self) -> u64 {
        (SPARE_BLOCKS + 2) * self.arena.block_bytes() as u64
    }

    /// Raises the limit so that `bytes` more fit, if the node has that much free. The next
    /// maintenance step takes the memory from the other shards.
    pub(in crate::engine) fn borrow_for(&mut self, bytes: u64) {
        let missing = self.missing_for(bytes);
        let Some(free) = self.loans.free.as_ref().filter(|_| missing > 0 && !self.unlimited) else {
            return;
        };
        let take = |left: u64| {
            let left = left.checked_sub(bytes.max(missing))?;
            let before = free.shared_bytes.load(Ordering::Relaxed);
            let grown = shared_bytes(&self.arena, &self.extents).saturating_sub(before);
            (grown <= left).then_some(left)
        };
        if free.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
            self.gain_bound(missing);
            self.loans.borrowed_bytes += missing;
            self.is_tight = true;
        }
    }
}

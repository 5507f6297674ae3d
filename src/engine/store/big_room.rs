//! Makes space for large values, in steps between which others can use the shard. The policy
//! decides which items are evicted.

use super::room::{SHRINK_STEPS, SPARE_BLOCKS};
use super::{Full, Store};
use crate::command::Time;
use std::sync::atomic::Ordering;

/// Progress of making space for a large value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum BigRoom {
    /// There is enough space.
    Enough,
    /// Not yet; continue.
    Going,
    /// The shard's part of the limit is too small.
    LimitTooSmall,
    /// There is no space, and nothing may be evicted.
    Full,
}

impl Store {
    /// Performs some steps towards space for large values of `bytes`. `granted` means that the
    /// shard has already received the largest possible part of the limit for them.
    pub(in crate::engine) fn big_room_step(
        &mut self,
        bytes: u64,
        granted: bool,
        now: Time,
    ) -> BigRoom {
        if self.limit_bytes == u64::MAX {
            return BigRoom::Enough;
        }
        let bytes = self.bigs.bytes_of(bytes as usize);
        let blocks = bytes.div_ceil(self.arena.block_bytes() as u64) + 2;
        if !granted && self.is_narrow_for(bytes) {
            return BigRoom::LimitTooSmall;
        }
        if bytes > self.limit_bytes {
            return BigRoom::Full;
        }
        self.segments.begin_step();
        for _ in 0..SHRINK_STEPS {
            if self.room_left(blocks) {
                return BigRoom::Enough;
            }
            if !self.relieve(now) {
                return BigRoom::Full;
            }
            if self.segments.work().is_enough() {
                break;
            }
        }
        self.segments.work().assert_bounded();
        BigRoom::Going
    }

    /// Performs some steps towards a lowered limit, and returns whether there is more to do.
    pub(in crate::engine) fn give_up_step(&mut self, now: Time) -> bool {
        self.segments.begin_step();
        let more = self.shrink_step(now);
        self.segments.work().assert_bounded();
        more
    }

    /// Approximate size of the values that take at least `from` bytes.
    pub(in crate::engine) fn giant_bytes(&self, from: u64) -> u64 {
        self.bigs.sizes.bytes_from(from) + self.larges.sizes.bytes_from(from)
    }

    /// Whether the shard's part of the limit is small for a large value of `bytes`.
    pub(in crate::engine) fn is_narrow_for(&self, bytes: u64) -> bool {
        bytes > self.limit_bytes / 2
    }

    /// How much higher the limit must be so that `bytes` more cause no eviction.
    pub(in crate::engine) fn missing_for(&self, bytes: u64) -> u64 {
        (self.used_bytes() + bytes + self.margin_bytes()).saturating_sub(self.limit_bytes)
    }

    /// A write may evict if it leaves less than this below the limit.
    pub(in crate::engine) fn margin_bytes(&self) -> u64 {
        (SPARE_BLOCKS + 2) * self.arena.block_bytes() as u64
    }

    /// Raises the limit so that `bytes` more fit, if the node has that much free: for commands
    /// whose size is not known before the shard is locked. The next maintenance step takes the
    /// memory from the other shards.
    pub(in crate::engine) fn borrow_for(&mut self, bytes: u64) {
        let bytes = self.missing_for(bytes);
        if self.unlimited || bytes == 0 {
            return;
        }
        let take = |free: u64| free.checked_sub(bytes);
        if self.node_free_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
            self.gain_bound(bytes);
            self.is_tight = true;
        }
    }

    /// Evicts items until a large value of `bytes` fits.
    pub(super) fn make_room_for_big(&mut self, bytes: u64, now: Time) -> Result<(), Full> {
        if self.limit_bytes == u64::MAX || self.unlimited {
            return Ok(());
        }
        if bytes > self.limit_bytes {
            return Err(Full);
        }
        self.free_blocks(self.blocks_of(bytes), now).map(|_| ())
    }
}

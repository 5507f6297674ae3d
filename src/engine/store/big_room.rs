//! Makes space for large values, in steps between which others can use the shard. The policy
//! decides which items are evicted.

use super::room::SHRINK_STEPS;
use super::{Full, Store};
use crate::command::Time;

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

//! Makes space for large values before their shard is locked: while they are received, and before
//! they are copied. Eviction then happens in bounded steps, and the limit holds throughout.

mod ahead;

pub use ahead::Room;

use super::pool::{NO_LIMIT, signed};
use super::{BigBuffer, Engine};
use crate::limits::{COPY_LEAVES_PART, FORESEEN_VALUE_PART, RESERVATION_PART, RESERVE_PART};
use cluster::database::Database;
use crabcache_protocol::command::{Time, Value};

/// Space for values that a shard is about to store. The shard keeps it until this is dropped,
/// which locks the shard.
#[must_use = "to be dropped when the command is done"]
pub struct Reservation<'a> {
    engine: &'a Engine,
    shard: usize,
    bytes: u64,
}

impl std::fmt::Debug for Reservation<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Reservation { shard, bytes, .. } = self;
        f.debug_struct("Reservation").field("shard", shard).field("bytes", bytes).finish()
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.engine.lock(self.shard).store().end_reservation(self.bytes);
    }
}

impl Engine {
    /// Like [`Engine::buffer`], but the buffer may contain bytes of earlier values. The caller must
    /// [claim](Engine::claim) each part before its use, and overwrite all of it before freezing.
    pub fn incoming_buffer(&self, len: usize) -> Option<BigBuffer> {
        self.extents.incoming_buffer(len)
    }

    /// Claims the first `filled` bytes of `buffer`, after making space for them, and returns
    /// whether there is enough. `before` is the size of earlier values of the same command. Only
    /// the claimed part may be filled, so that the memory limit also holds for values being
    /// received.
    pub fn claim(&self, buffer: &mut BigBuffer, filled: usize, before: u64, now: Time) -> bool {
        let old = buffer.claimed_bytes();
        if !buffer.claim(filled) || self.max_memory().is_none() {
            return true;
        }
        let (own, added) = (buffer.claimed_bytes() + before, buffer.claimed_bytes() - old);
        self.pool.trim_retained();
        let rest = self.value_bytes_of(buffer.len()).saturating_sub(buffer.claimed_bytes());
        let fits =
            (old > 0 || self.may_obtain(own, rest, now)) && self.make_loose_room(own, added, now);
        if !fits {
            buffer.set_claimed(old);
        }
        fits
    }

    /// Whether there may be space for the `rest` of a value, after `own` bytes of its command. A
    /// huge one would otherwise evict everything as it arrives, and be refused in the end.
    fn may_obtain(&self, own: u64, rest: u64, now: Time) -> bool {
        let pool = &self.pool;
        let is_owed = pool.is_shared() && signed(own + rest) <= pool.spread_shortfall();
        if rest <= pool.limit() / FORESEEN_VALUE_PART || is_owed {
            return true;
        }
        // The log will free its values, and primaries may evict huge replicas.
        let needed = signed(rest) - signed(self.log.held_bytes() + pool.replica_bytes());
        if pool.obtainable() < needed && rest <= pool.limit() {
            self.compact_for(None, rest, now);
        }
        pool.obtainable() >= needed
    }

    /// Makes space for `added` bytes outside of the shards, which the pool already counts, and
    /// returns whether there is enough. The caller's command has `own` such bytes in all.
    fn make_loose_room(&self, own: u64, added: u64, now: Time) -> bool {
        let (pool, loose) = (&self.pool, self.extents.staying_bytes());
        // Deleted and evicted values stay until the log has written them. The log has its own
        // bounds, so they are no reason to refuse a value.
        let loose = loose.saturating_sub(self.log.held_bytes()).max(self.incoming_bytes());
        if loose > pool.limit() || loose > own && loose > pool.loose_max(own) {
            return false;
        }
        pool.note_request(own);
        let debt = pool.debt();
        if debt == 0 {
            return true;
        }
        self.repay_by_all_means(None, added, now);
        // Maintenance repays older debt, and replicas that fill the node must not block writes.
        let spread = pool.share(Database::SPREAD);
        pool.obtainable() >= 0
            || spread.is_cache() && own <= pool.limit() / RESERVE_PART
            || pool.is_shared() && signed(own) <= pool.spread_shortfall()
            || pool.borrow(pool.obtainable().min(0).unsigned_abs())
    }

    /// Memory needed by a value of this length in a buffer of its own.
    pub(super) fn value_bytes_of(&self, len: usize) -> u64 {
        self.extents.value_bytes_of(len)
    }

    /// Whether a large value and a copy of it fit into the node, however much must be evicted.
    pub(super) fn may_copy(&self, len: usize) -> bool {
        let max = self.pool.share(self.database).bound();
        max == NO_LIMIT || 2 * self.value_bytes_of(len) <= max - max / COPY_LEAVES_PART
    }

    /// Whether a value is in one of this engine's buffers, and therefore already counts.
    pub(super) fn is_ours(&self, value: Value<'_>) -> bool {
        matches!(value, Value::Shared(bytes) if self.extents.owns(bytes))
    }

    /// Makes space for large values of `bytes` in a shard, of which `here` bytes are already in
    /// this engine's buffers. `None` if they need none, or if there is none: the caller that stores
    /// them reports that.
    #[cold]
    pub(super) fn reserve(
        &self,
        shard: usize,
        bytes: u64,
        here: u64,
        now: Time,
    ) -> Option<Reservation<'_>> {
        let bytes = bytes.saturating_sub(here);
        let share = self.pool.share(self.layout.groups(shard).database());
        // Smaller amounts are overdrawn and repaid afterwards.
        if bytes <= share.bound() / RESERVATION_PART {
            return None;
        }
        if share.obtainable() < signed(bytes) && bytes <= share.bound() {
            self.compact_for(Some(share.database), bytes, now);
        }
        if !self.lock(shard).store().reserve(bytes) {
            return None;
        }
        self.repay_by_all_means(Some(share.database), bytes, now);
        Some(Reservation { engine: self, shard, bytes })
    }
}

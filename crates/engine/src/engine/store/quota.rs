//! Adapts a shard to the size of its database: its quota, and being empty.

use super::Store;
use crabcache_protocol::command::Time;

/// An empty pinned database returns its memory after this long. A queue is often empty for moments.
const EMPTY_MS: u64 = 1000;
/// A shard has at most one open segment for this many blocks of its limit.
const BLOCKS_PER_OPEN_SEGMENT: u64 = 16;

impl Store {
    /// Adapts to a new quota of the database.
    pub(in crate::engine) fn follow_quota(&mut self) {
        self.follow_pool_limit();
        self.limit_open_segments();
    }

    /// On average half of each open segment is empty, which must be at most 3 % of the limit.
    pub(super) fn limit_open_segments(&mut self) {
        let pool = &self.account.pool;
        let quota = if self.database().is_pinned() { self.share().cap() } else { u64::MAX };
        let blocks = (pool.limit() / pool.shard_count() as u64).min(quota) / self.block_bytes();
        self.segments.set_open_max((blocks / BLOCKS_PER_OPEN_SEGMENT) as usize);
    }

    /// Frees the index, open segments and statistics of a pinned database that has stayed empty.
    pub(super) fn release_if_empty(&mut self, now: Time) {
        let is_released = || self.used_bytes() == self.search_bytes();
        if !self.database().is_pinned() || !self.is_empty() || is_released() {
            self.account.empty_since = None;
        } else if self.account.empty_since.get_or_insert(now).0.abs_diff(now.0) >= EMPTY_MS {
            self.drop_all();
            self.account.empty_since = None;
        }
    }
}

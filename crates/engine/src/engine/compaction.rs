//! Compacts the large collections of all shards, one bounded step at a time. The allocator's pages
//! hold collections of any shard, so a pass covers the whole node.

use super::Engine;
use super::store::CompactionCursor;
use crate::limits::{COMPACT_MOVED_BYTES_MIN, COMPACT_MOVED_PART, SHARD_TRY_LOCK_MS_MAX};
use std::collections::VecDeque;
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use values::{Census, Compactor};

/// Consecutive passes over all large collections. The first one only finds the fragmented memory.
#[derive(Debug, Default)]
pub struct Compaction {
    compactor: Compactor,
    /// The shards that the current pass has not finished. They take turns, which is about the order
    /// in which their collections were allocated.
    shards: VecDeque<(usize, CompactionCursor)>,
}

/// The bytes by which large collections have grown and shrunk. Only that fragments their memory.
#[derive(Default)]
pub(super) struct Turnover {
    bytes: AtomicU64,
    notify_at: AtomicU64,
    notify: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Turnover {
    pub(super) fn add(&self, bytes: u64) {
        if self.bytes.fetch_add(bytes, Relaxed) + bytes >= self.notify_at.load(Relaxed) {
            self.notify.get().inspect(|notify| notify());
        }
    }
}

impl fmt::Debug for Turnover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turnover").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

#[doc(hidden)]
impl Engine {
    /// Performs a step of a pass on one shard, and returns the result if the pass has ended. A
    /// shard that a long command holds is tried again later.
    pub fn compact_step(&self, compaction: &mut Compaction) -> Option<Census> {
        let Compaction { compactor, shards } = compaction;
        if shards.is_empty() {
            shards.extend(self.all_shards().map(|shard| (shard, CompactionCursor::default())));
        }
        let (shard, mut cursor) = shards.pop_front()?;
        let locked = self.lock_soon(shard, Duration::from_millis(SHARD_TRY_LOCK_MS_MAX));
        if !locked.is_some_and(|mut it| it.store().compact_collections(&mut cursor, compactor)) {
            shards.push_back((shard, cursor));
        }
        let budget = || self.large_collection_bytes() / COMPACT_MOVED_PART;
        shards.is_empty().then(|| compactor.end_pass(budget().max(COMPACT_MOVED_BYTES_MIN)))
    }

    /// The bytes by which large collections have grown and shrunk so far.
    pub fn turnover_bytes(&self) -> u64 {
        self.pool.turnover.bytes.load(Relaxed)
    }

    /// Sets a callback for [`Engine::notify_after_turnover`]. It runs while a shard is locked, so
    /// it must be fast and must not call the engine. Only the first callback counts.
    pub fn on_turnover(&self, notify: impl Fn() + Send + Sync + 'static) {
        let _ = self.pool.turnover.notify.set(Box::new(notify));
    }

    /// Has the callback run once [`Engine::turnover_bytes`] has grown by this much.
    pub fn notify_after_turnover(&self, bytes: u64) {
        self.pool.turnover.notify_at.store(self.turnover_bytes().saturating_add(bytes), Relaxed);
    }

    /// Reports fragmented memory that counts against the limit. It is a part of the overhead that
    /// [`Engine::set_overhead_bytes`] reports, so the larger of the two counts.
    pub fn set_fragmented_bytes(&self, bytes: u64) {
        self.pool.set_fragmented(bytes);
    }
}

//! Compacts the large collections and search indexes of all shards, one bounded step at a time. The
//! allocator's pages hold data of any shard, so a pass covers the whole node.

use super::store::CompactionCursor;
use super::{Engine, Store};
use crate::limits::{
    COMPACT_MOVED_BYTES_MIN, COMPACT_MOVED_PART, SHARD_TRY_LOCK_MS_MAX, TURNOVER_STEP_BYTES,
};
use search::IndexCursor;
use std::collections::VecDeque;
use std::fmt;
use std::mem::{replace, take};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use values::{Census, Compactor};

/// Consecutive passes over all shards. The first one only finds the fragmented memory.
#[derive(Debug, Default)]
pub struct Compaction {
    compactor: Compactor,
    /// The shards that the current pass has not finished. They take turns, which is about the order
    /// in which their data was allocated.
    shards: VecDeque<(usize, ShardCursor)>,
}

/// Where a pass continues in a shard.
#[derive(Debug, Default)]
struct ShardCursor {
    collections: CompactionCursor,
    /// The position of an index among those of the shard, and the place within it.
    indexes: (usize, IndexCursor),
}

impl ShardCursor {
    /// Performs a step, and returns whether the pass has finished the shard.
    fn step(&mut self, store: &mut Store, compactor: &mut Compactor) -> bool {
        store.compact_collections(&mut self.collections, compactor)
            && store.compact_indexes(&mut self.indexes, compactor)
    }
}

/// The bytes by which heap data has grown and shrunk: large collections, search indexes and the
/// tables of clients. They live in the general allocator, and only their changes fragment it.
#[derive(Default)]
pub(super) struct Turnover {
    bytes: AtomicU64,
    /// The part of it that the [`TurnoverMeter`]s have reported.
    metered_bytes: AtomicU64,
    /// The sum of the sizes that they have reported.
    metered_size: AtomicU64,
    notify_at: AtomicU64,
    /// The sum taken from the pool at which `notify` runs too, or 0 for never.
    notify_at_charged: AtomicU64,
    notify: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Turnover {
    #[cold]
    pub(super) fn add(&self, bytes: u64) {
        if self.bytes.fetch_add(bytes, Relaxed) + bytes >= self.notify_at.load(Relaxed) {
            self.notify();
        }
    }

    /// Notes that the shards have now taken this much from the pool.
    #[inline]
    pub(super) fn note_charged(&self, charged: u64) {
        if (1..=charged).contains(&self.notify_at_charged.load(Relaxed)) {
            self.notify();
        }
    }

    #[cold]
    fn notify(&self) {
        self.notify.get().inspect(|notify| notify());
    }
}

/// Adds the changes of one shard's collections, or of its indexes, to the [`Turnover`] in steps.
#[derive(Debug, Default)]
pub(super) struct TurnoverMeter {
    /// `None` in the placeholder that `mem::take` leaves, which must not allocate.
    turnover: Option<Arc<Turnover>>,
    /// Growth and shrinking that `turnover` does not include yet.
    unreported_bytes: u64,
    /// The size that it includes.
    reported_size: u64,
}

impl TurnoverMeter {
    pub(super) fn new(turnover: Arc<Turnover>) -> TurnoverMeter {
        TurnoverMeter { turnover: Some(turnover), ..TurnoverMeter::default() }
    }

    /// Notes that the measured data has grown or shrunk by `changed_bytes`, and now has this size.
    #[inline]
    pub(super) fn note(&mut self, changed_bytes: u64, size: u64) {
        self.unreported_bytes += changed_bytes;
        if self.unreported_bytes >= TURNOVER_STEP_BYTES
            && let Some(turnover) = &self.turnover
        {
            let growth = size.wrapping_sub(replace(&mut self.reported_size, size));
            turnover.metered_size.fetch_add(growth, Relaxed);
            turnover.metered_bytes.fetch_add(self.unreported_bytes, Relaxed);
            turnover.add(take(&mut self.unreported_bytes));
        }
    }
}

impl fmt::Debug for Turnover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turnover").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl Engine {
    /// Performs a step of a pass on one shard, and returns the result if the pass has ended. A
    /// shard that a long command holds is tried again later.
    pub fn compact_step(&self, compaction: &mut Compaction) -> Option<Census> {
        let Compaction { compactor, shards } = compaction;
        if shards.is_empty() {
            shards.extend(self.all_shards().map(|shard| (shard, ShardCursor::default())));
        }
        let (shard, mut cursor) = shards.pop_front()?;
        let locked = self.lock_soon(shard, Duration::from_millis(SHARD_TRY_LOCK_MS_MAX));
        if !locked.is_some_and(|mut it| cursor.step(it.store(), compactor)) {
            shards.push_back((shard, cursor));
        }
        let budget = || (self.large_collection_bytes() + self.search_bytes()) / COMPACT_MOVED_PART;
        shards.is_empty().then(|| compactor.end_pass(budget().max(COMPACT_MOVED_BYTES_MIN)))
    }

    /// The bytes by which the heap data has grown and shrunk so far.
    pub fn turnover_bytes(&self) -> u64 {
        self.pool.turnover.bytes.load(Relaxed)
    }

    /// The part of [`Engine::turnover_bytes`] that large collections and indexes have caused.
    pub fn compactable_turnover_bytes(&self) -> u64 {
        self.pool.turnover.metered_bytes.load(Relaxed)
    }

    /// The size of large collections, search indexes and the tables of clients.
    pub fn heap_data_bytes(&self) -> u64 {
        self.pool.turnover.metered_size.load(Relaxed) + self.pool.charges.client_state_bytes()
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

    /// Has the callback also run once the data has grown by this much. `None` disables that.
    pub fn notify_after_growth(&self, bytes: Option<u64>) {
        let charged = bytes.map_or(0, |bytes| self.pool.charged() + bytes);
        self.pool.turnover.notify_at_charged.store(charged, Relaxed);
    }

    /// Reports fragmented memory that counts against the limit. It is added to the overhead that
    /// [`Engine::set_overhead_bytes`] reports, as far as both fit into `all_overhead`.
    pub fn set_fragmented_bytes(&self, bytes: u64, all_overhead: u64) {
        self.pool.set_fragmented(bytes, all_overhead);
    }

    /// What [`Engine::set_fragmented_bytes`] has reported.
    pub fn fragmented_bytes(&self) -> u64 {
        self.pool.fragmented()
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::{Engine, EngineOptions};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    #[test]
    fn growth_runs_the_callback_only_on_request() {
        let (engine, has_run) =
            (Engine::new(&EngineOptions::default()), Arc::new(AtomicBool::new(false)));
        let flag = has_run.clone();
        engine.on_turnover(move || flag.store(true, Relaxed));
        let take = |bytes| engine.pool.take_if(bytes, |_| true) && has_run.swap(false, Relaxed);
        assert!(!take(5000));
        engine.notify_after_growth(Some(1000));
        assert_eq!([take(999), take(1)], [false, true]);
        engine.notify_after_growth(Some(1000));
        engine.pool.adjust(0, 1000);
        assert!(has_run.swap(false, Relaxed), "an overdraft");
        engine.notify_after_growth(None);
        assert!(!take(5000));
    }
}

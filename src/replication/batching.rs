//! Decides when new records leave. Workers check this at the end of each round.
//!
//! The first record after a pause leaves at once, and so do records that a client or a handover
//! waits for. Others wait until [`BATCH_DELAY`] has passed since the last batch, or until there
//! are [`BATCH_BYTES`].

use super::shared::{Shared, now};
use crate::limits::REPLICATION_RETRY_MS;
use crate::limits::flows::{BATCH_BYTES, BATCH_DELAY, COLLECT_RETRY, INLINE_BYTES_MAX};
use crabcache_common::clock;
use crabcache_control::limits::lanes::{STANDBY_BELL_MS, STANDBY_MS};
use crabcache_control::peer::Lanes;
use crabcache_engine::engine::Collect;
use crabcache_replication::replication::{Host, settle};
use crabcache_wal::limits::WAL_TICK_MS;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::time::Duration;

/// There are new records.
const RECORDED: u8 = 1;
/// A client or a handover waits for acknowledgements.
const AWAITED: u8 = 2;

const _: () = assert!(WAL_TICK_MS + STANDBY_BELL_MS <= STANDBY_MS);

#[derive(Default)]
#[repr(align(128))]
pub(super) struct Batching {
    /// The reasons for the next batch.
    pending: AtomicU8,
    /// When it is due, in monotonic nanoseconds.
    due_nanos: AtomicU64,
    /// The last such time for which a timer was set.
    timer_nanos: AtomicU64,
    /// The size of the records that the last batch had to leave in their shards.
    left_bytes: AtomicU64,
    /// Whether a thread of the pool is collecting. It schedules the next batch when it is done.
    is_in_pool: AtomicBool,
}

impl Shared {
    /// Subscribes to new records, waiting clients and the rounds of the workers.
    pub(super) fn start_batching(self: &Arc<Shared>) {
        let [of_engine, of_commits] = [(); 2].map(|()| Arc::downgrade(self));
        self.driver.engine.on_log(move || {
            let Some(shared) = of_engine.upgrade() else { return };
            shared.driver.followers.note_record(now);
            shared.request_batch(RECORDED);
        });
        self.commits.on_hurry(Box::new(move || {
            of_commits.upgrade().inspect(|shared| shared.request_batch(AWAITED));
        }));
        if let Some(lanes) = &self.lanes {
            let shared = self.clone();
            lanes.set_hook(Box::new(move || shared.send_batch_if_due()));
        }
    }

    fn request_batch(&self, reason: u8) {
        if self.batching.pending.fetch_or(reason, SeqCst) & reason != 0 {
            return;
        }
        if reason == AWAITED {
            self.note_activity(now());
        }
        let Some(lanes) = &self.lanes else { return self.has_work.notify_one() };
        // The standby thread steps in if the worker's round ends late. Its frequent checks are not
        // needed yet if the log's thread is about to wake for the same record.
        if reason == AWAITED || !self.source.is_log_asleep() {
            lanes.expect_hook();
        }
        if lanes.current().is_none() {
            self.schedule(Duration::ZERO);
        }
    }

    /// Runs a short job that may add records, and collects them at once if no batch was pending.
    /// The standby thread then need not watch for the end of the round.
    pub(super) fn with_batch<T>(self: &Arc<Shared>, job: impl FnOnce() -> T) -> T {
        let pending = &self.batching.pending;
        let was_pending = pending.fetch_or(RECORDED, SeqCst) & RECORDED != 0;
        let result = job();
        if !was_pending {
            self.send_batch_if_due();
            self.watch_pending_batch();
        }
        result
    }

    /// Has the standby thread send a pending batch, unless a worker does so first.
    pub(super) fn watch_pending_batch(&self) {
        if self.batching.pending.load(SeqCst) != 0 {
            self.lanes.iter().for_each(Lanes::expect_hook);
        }
    }

    fn schedule(&self, delay: Duration) {
        self.lanes.iter().for_each(|lanes| lanes.schedule(lanes.current().unwrap_or(0), delay));
    }

    #[inline]
    fn send_batch_if_due(self: &Arc<Shared>) {
        let Batching { pending, due_nanos, timer_nanos, is_in_pool, .. } = &self.batching;
        let reasons = pending.load(Relaxed);
        if reasons == 0 || is_in_pool.load(SeqCst) {
            return;
        }
        let due = due_nanos.load(Relaxed);
        let left = due.saturating_sub(clock::monotonic_nanos());
        if reasons & AWAITED != 0 || left == 0 || self.collectable_bytes() >= BATCH_BYTES {
            self.send_batch();
        } else if timer_nanos.load(Relaxed) != due {
            // Records come faster than batches, so replicas may fall behind.
            self.note_activity(now());
            timer_nanos.store(due, Relaxed);
            self.schedule(Duration::from_nanos(left));
        }
    }

    /// The size of the waiting records, without those that the last batch could not collect.
    fn collectable_bytes(&self) -> u64 {
        self.driver.engine.log_bytes().saturating_sub(self.batching.left_bytes.load(Relaxed))
    }

    /// Collects and sends the new records without blocking.
    pub(super) fn send_batch(self: &Arc<Shared>) {
        // Collecting encodes large collections, which can take a second.
        if self.driver.engine.log_bytes() > INLINE_BYTES_MAX as u64 {
            return self.send_batch_from_pool();
        }
        let reasons = self.batching.pending.swap(0, AcqRel);
        self.send_collected(reasons, self.collect(Collect::Immediate));
    }

    /// Has the new records collected and sent by a thread that may wait.
    pub(super) fn send_batch_from_pool(self: &Arc<Shared>) {
        self.note_activity(now());
        let reasons = self.batching.pending.swap(0, AcqRel);
        if self.batching.is_in_pool.swap(true, AcqRel) {
            self.send_collected(reasons, None);
        } else {
            let shared = self.clone();
            self.run_in_pool(move || {
                let held = shared.collect(Collect::Waiting);
                shared.batching.is_in_pool.store(false, SeqCst);
                if shared.batching.pending.load(SeqCst) != 0 {
                    shared.schedule(Duration::ZERO);
                }
                shared.send_collected(reasons, held);
            });
        }
    }

    /// `held` is the result of [`Shared::collect`]. What it has left out is tried again soon.
    fn send_collected(self: &Arc<Shared>, reasons: u8, held: Option<Vec<usize>>) {
        let Batching { pending, due_nanos, left_bytes, .. } = &self.batching;
        let is_complete = held.as_ref().is_some_and(Vec::is_empty);
        let mut state = self.lock();
        let has_sent = self.send_records(&mut state, reasons & AWAITED != 0);
        settle(&**self, &mut state);
        // A long command must not end the batching of all other shards.
        let is_brief = held.is_none()
            || state.uncollected.values().all(|since| now().since(*since) < REPLICATION_RETRY_MS);
        drop(state);
        if has_sent || !is_complete {
            due_nanos.store(clock::monotonic_nanos() + BATCH_DELAY.as_nanos() as u64, Relaxed);
        }
        left_bytes.store(if is_complete { 0 } else { self.driver.engine.log_bytes() }, Relaxed);
        if !is_complete {
            // The data thread takes care of shards that stay held.
            self.note_activity(now());
            let is_awaited = is_brief && reasons & AWAITED != 0;
            pending.fetch_or(if is_awaited { AWAITED } else { RECORDED }, AcqRel);
            self.schedule(if is_awaited { COLLECT_RETRY } else { BATCH_DELAY });
        }
    }
}

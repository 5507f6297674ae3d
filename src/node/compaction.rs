//! The thread that compacts large collections and search indexes when their memory is fragmented.
//! It sleeps until they or the tables of clients change, or until other data grows beside their
//! gaps. See `docs/internals/memory.md`.

use super::resident::Resident;
use crate::limits::{COMPACTION_CHECK_MS, COMPACTION_CHECKS, COMPACTION_SLICE_NANOS};
use crate::worker::{Shared, allocator};
use crabcache_common::clock;
use crabcache_common::free_memory;
use crabcache_common::vitals::{Fragmentation, Gaps, HeapSample};
use crabcache_engine::engine::Compaction;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The running thread, which ends when this is dropped.
pub(super) struct CompactionThread {
    thread: Option<JoinHandle<()>>,
    is_ending: Arc<AtomicBool>,
}

struct Compactor {
    shared: Arc<Shared>,
    resident: Resident,
    fragmentation: Fragmentation,
    is_ending: Arc<AtomicBool>,
}

impl CompactionThread {
    pub(super) fn start(shared: &Arc<Shared>, resident: Resident) -> io::Result<CompactionThread> {
        let (fragmentation, is_ending) = (Fragmentation::default(), Arc::<AtomicBool>::default());
        let compactor = Compactor {
            shared: shared.clone(),
            resident,
            fragmentation,
            is_ending: is_ending.clone(),
        };
        let thread = thread::Builder::new().name("compaction".into()).spawn(|| compactor.run())?;
        let handle = thread.thread().clone();
        shared.engine.on_turnover(move || handle.unpark());
        Ok(CompactionThread { thread: Some(thread), is_ending })
    }
}

impl Drop for CompactionThread {
    fn drop(&mut self) {
        self.is_ending.store(true, Ordering::Release);
        let thread = self.thread.take().inspect(|thread| thread.thread().unpark());
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the compaction thread panicked");
        }
    }
}

impl Compactor {
    fn run(mut self) {
        let (mut last_turnover, mut checks_left) = (0, 0_u32);
        while !self.is_ending.load(Ordering::Acquire) {
            let (turnover, sample) = (self.shared.engine.turnover_bytes(), self.sample());
            if self.fragmentation.is_due(&sample) && !self.shared.status.flags().is_loading() {
                self.compact();
            }
            // The effect of a change may show a little later than the change.
            let has_changed = std::mem::replace(&mut last_turnover, turnover) != turnover;
            checks_left =
                if has_changed { COMPACTION_CHECKS } else { checks_left.saturating_sub(1) };
            if checks_left == 0 {
                // Only buffers are freed now, and they are reused soon.
                allocator::discard_large_blocks(false);
            }
            let (engine, bytes) = (&self.shared.engine, sample.step() / 2);
            engine.notify_after_turnover(bytes);
            engine.notify_after_growth(self.fragmentation.has_uncounted_gaps().then_some(bytes));
            match checks_left > 0 || self.fragmentation.counted_bytes(&sample) > 0 {
                true => thread::park_timeout(Duration::from_millis(COMPACTION_CHECK_MS)),
                false => thread::park(),
            }
        }
    }

    /// Measures the node's memory, and reports what is fragmented.
    fn sample(&mut self) -> HeapSample {
        let engine = &self.shared.engine;
        let other_overhead = engine.overhead_bytes().saturating_sub(engine.fragmented_bytes());
        let sample = HeapSample {
            limit: engine.max_memory(),
            resident: self.resident.bytes(),
            accounted: engine.accounted_bytes(),
            heap_data: engine.heap_data_bytes(),
            unavailable: other_overhead + engine.budget().requests() + engine.reserved_bytes(),
            turnover: engine.compactable_turnover_bytes(),
        };
        // Loading must not evict for the sake of its own buffers.
        if !self.shared.status.flags().is_loading() {
            self.fragmentation.observe(&sample);
        }
        self.report(&sample);
        sample
    }

    fn report(&self, sample: &HeapSample) {
        let counted = self.fragmentation.counted_bytes(sample);
        self.shared.engine.set_fragmented_bytes(counted, sample.excess());
        self.shared.metrics.compaction.fragmented_bytes.set(self.fragmentation.bytes(sample));
        allocator::discard_large_blocks(self.fragmentation.has_lasting_gaps(sample));
    }

    /// Runs passes until too little is left to gain.
    fn compact(&mut self) {
        let shared = self.shared.clone();
        let (mut compaction, meter) = (Compaction::default(), &shared.metrics.compaction);
        shared.engine.notify_after_turnover(u64::MAX);
        shared.engine.notify_after_growth(None);
        meter.running.set(1);
        while !self.is_ending.load(Ordering::Acquire) {
            let (began, mut census) = (clock::monotonic_nanos(), None);
            while census.is_none() && clock::monotonic_nanos() - began < COMPACTION_SLICE_NANOS {
                census = shared.engine.compact_step(&mut compaction);
            }
            free_memory::return_now();
            let sample = self.sample();
            if let Some(census) = census {
                meter.moved_bytes.add(census.moved);
                let gaps = Gaps { all: census.fragmented, returnable: census.returnable };
                // Spare capacity is worth another pass even if the allocator has little slack.
                let accounted = sample.accounted.saturating_sub(census.spare);
                let shrunk = HeapSample { accounted, ..sample };
                let goes_on = self.fragmentation.end_pass(&shrunk, gaps, census.moved > 0);
                self.report(&sample);
                if !goes_on {
                    break;
                }
            }
            let times = self.fragmentation.pause_times(&sample);
            thread::park_timeout(Duration::from_nanos(times * COMPACTION_SLICE_NANOS));
        }
        meter.running.set(0);
    }
}

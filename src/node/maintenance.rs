//! The thread for periodic work on the whole node that may wait for shards: applying memory
//! limits, measuring memory overhead, collecting for `insight`, and dropping abandoned backups and
//! the registrations of clients that have gone.

use super::compaction::CompactionThread;
use super::resident::Resident;
use crate::limits::{
    OVERHEAD_CHANGE_PART, OVERHEAD_NEAR_LIMIT_PART, OVERHEAD_SAMPLE_MS, OVERHEAD_SETTLED_MS,
    REBALANCE_MS,
};
use crate::messages::Sweep;
use crate::server::Operator;
use crate::worker::Shared;
use crabcache_common::clock;
use crabcache_common::free_memory;
use crabcache_common::insight::Collector;
use crabcache_common::vitals::{MemorySample, Overhead};
use crabcache_engine::engine::{Engine, MemoryClass};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The running thread, which ends when this is dropped.
pub(super) struct Maintenance {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
    _compaction: CompactionThread,
}

impl Maintenance {
    pub(super) fn start(
        shared: Arc<Shared>,
        operator: Arc<Operator>,
        is_clustered: bool,
    ) -> io::Result<Maintenance> {
        let (stop, stopped) = mpsc::channel();
        let resident = Resident::new(&shared.engine, is_clustered);
        let _compaction = CompactionThread::start(&shared, resident)?;
        let (last_resident, overhead) = Default::default();
        let meter = OverheadMeter { resident, last_resident, overhead };
        shared.insight.start_sampling(&shared.engine);
        let thread = thread::Builder::new()
            .name("maintenance".into())
            .spawn(move || run(&shared, &operator, meter, &stopped))?;
        Ok(Maintenance { stop, thread: Some(thread), _compaction })
    }
}

fn run(
    shared: &Shared,
    operator: &Operator,
    mut meter: OverheadMeter,
    stopped: &mpsc::Receiver<()>,
) {
    let mut collector = Collector::new(&shared.insight, &shared.engine, clock::boot_millis());
    let (mut rebalance_due_ms, mut measure_due_ms) = (0, 0);
    let (mut tracking_sweep, mut settled_at_ms) = (Sweep::default(), None);
    loop {
        let now_ms = clock::boot_millis();
        if now_ms >= rebalance_due_ms {
            operator.apply_data_limit();
            if !shared.status.flags().is_loading() {
                shared.engine.rebalance();
                collector.tick(clock::boot_millis());
            }
            operator.server().sweep();
            super::huge_pages::opt_out();
            shared.tracking.sweep(&mut tracking_sweep);
            shared.waiters.rest(&shared.engine);
            rebalance_due_ms = clock::boot_millis() + REBALANCE_MS;
        }
        if now_ms >= measure_due_ms {
            let is_changing = meter.measure(shared, collector.bytes());
            if is_changing {
                settled_at_ms = Some(now_ms + OVERHEAD_SETTLED_MS);
            } else if settled_at_ms.take_if(|at_ms| now_ms >= *at_ms).is_some()
                && shared.engine.overhead_bytes() > 0
            {
                // The buffers of a past load would otherwise keep displacing data.
                free_memory::request_return();
                free_memory::return_now();
            }
            let is_urgent = is_changing || meter.is_near_limit(&shared.engine);
            let pause_ms = if is_urgent { OVERHEAD_SAMPLE_MS } else { REBALANCE_MS };
            measure_due_ms = rebalance_due_ms.min(clock::boot_millis() + pause_ms);
        }
        let pause_ms = collector.step(clock::now(), clock::boot_millis()).unwrap_or(REBALANCE_MS);
        let wait_ms = pause_ms.min(measure_due_ms.saturating_sub(clock::boot_millis()));
        if stopped.recv_timeout(Duration::from_millis(wait_ms)) != Err(RecvTimeoutError::Timeout) {
            break;
        }
    }
}

/// Tells the engine how much memory the process holds beside the data.
struct OverheadMeter {
    resident: Resident,
    last_resident: u64,
    overhead: Overhead,
}

impl OverheadMeter {
    /// Whether a buffer that fills at the speed of writes, such as the backlog for a dead replica,
    /// could take the process far past its limit between two slow samples.
    fn is_near_limit(&self, engine: &Engine) -> bool {
        let limit = engine.max_memory();
        limit.is_some_and(|limit| self.last_resident >= limit - limit / OVERHEAD_NEAR_LIMIT_PART)
    }

    /// Takes a sample, and returns whether resident memory has changed much since the last one.
    /// `simulation_bytes` is known exactly, so no allowance applies to it.
    fn measure(&mut self, shared: &Shared, simulation_bytes: u64) -> bool {
        let engine = &shared.engine;
        // Loading must not evict for the sake of its own buffers.
        let Some(limit) = engine.max_memory().filter(|_| !shared.status.flags().is_loading())
        else {
            engine.set_overhead_bytes(0);
            return false;
        };
        let sample = MemorySample {
            limit,
            resident: self.resident.bytes(),
            data: engine.accounted_bytes() + engine.fragmented_bytes() + simulation_bytes,
            requests: engine.budget().requests(),
            unreserved: engine.charges().bytes(MemoryClass::Unreserved),
            large_collections: engine.large_collection_bytes() + engine.search_bytes(),
            known: shared.scripting.runtime_bytes()
                + shared.buffers.used()
                + shared.mailboxes.bytes(),
        };
        engine.set_overhead_bytes(self.overhead.update(&sample) + simulation_bytes);
        let before = std::mem::replace(&mut self.last_resident, sample.resident);
        before.abs_diff(sample.resident) > limit / OVERHEAD_CHANGE_PART
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        // This fails only if the thread has already ended.
        let _ = self.stop.send(());
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the maintenance thread panicked");
        }
    }
}

//! Maintains home shards between commands: expiry, cleaning and releasing memory, in small steps.

use crate::clock;
use crate::limits;
use crate::worker::latency::Source;
use crate::worker::{Worker, allocator};
use std::rc::Rc;
use std::time::Duration;

/// Performs maintenance forever.
pub(crate) async fn upkeep(worker: Rc<Worker>) {
    let engine = worker.shared.engine.clone();
    let workers = worker.shared.metrics.worker_count();
    let home: Vec<usize> = engine.all_shards().skip(worker.index).step_by(workers).collect();
    let mut pace_ms = limits::UPKEEP_MS_MIN;
    let mut batches_before = 0;
    let (mut rest_ms, mut was_busy) = (0, true);
    let (mut due, mut more, mut unused_ms) = (Vec::new(), false, 0);
    loop {
        match pace_ms {
            limits::UPKEEP_MS_MAX => clock::ticks::next(pace_ms).await,
            _ => tokio::time::sleep(Duration::from_millis(pace_ms)).await,
        }
        let metrics = worker.metrics();
        metrics.beat(clock::monotonic_nanos());
        clock::compare();
        unused_ms += pace_ms;
        let includes_unused = unused_ms >= limits::UPKEEP_UNUSED_MS;
        if includes_unused {
            unused_ms = 0;
        }
        due.clear();
        due.extend(home.iter().filter(|s| more || includes_unused || !engine.is_unused(**s)));
        more = step(&worker, &due);
        let mut rounds = 0;
        while more && rounds < limits::UPKEEP_ROUNDS_MAX {
            // Connections with work to do have priority.
            tokio::task::yield_now().await;
            more = step(&worker, &due);
            rounds += 1;
        }
        let batches = metrics.batches.get();
        let idle = rounds == 0 && batches == batches_before;
        // Occasional health checks by clients do not count as activity.
        let rests = rounds == 0 && batches - batches_before <= limits::UPKEEP_REST_BATCHES;
        batches_before = batches;
        rest_ms = if rests { rest_ms + pace_ms } else { 0 };
        was_busy |= !rests;
        if was_busy && rest_ms >= limits::UPKEEP_REST_MS {
            allocator::return_free_memory();
            was_busy = false;
        }
        pace_ms = match (more, idle) {
            (true, _) => 1,
            (false, false) => limits::UPKEEP_MS_MIN,
            (false, true) => (pace_ms * 2).clamp(limits::UPKEEP_MS_MIN, limits::UPKEEP_MS_MAX),
        };
    }
}

/// Performs one bounded step on each of these shards, and returns whether there is more to do.
fn step(worker: &Worker, shards: &[usize]) -> bool {
    if worker.shared.status.flags().is_loading() {
        // While data is loading, time follows its log: items past their deadline may receive
        // another one from a later record.
        return false;
    }
    let mut more = false;
    for shard in shards {
        // The clients of this worker do not wait for a script that runs on another one.
        let wait = Duration::from_micros(limits::UPKEEP_LOCK_US_MAX);
        let Some(mut locked) = worker.shared.engine.lock_soon(*shard, wait) else { continue };
        let began = clock::monotonic_nanos();
        more |= locked.store().upkeep(clock::now());
        let nanos = clock::monotonic_nanos().saturating_sub(began);
        worker.shared.latency.note(Source::ExpireCycle, clock::now().0, nanos);
        worker.metrics().upkeep_steps.add(1);
    }
    more
}

//! Maintains home shards between commands: expiry, cleaning and releasing memory, in small steps.

use super::sweep::sweep;
use crate::limits::{self, UPKEEP_MS_MAX, UPKEEP_MS_MIN};
use crate::worker::connection::outage::LeaseWatch;
use crate::worker::latency::Source;
use crate::worker::{Worker, allocator};
use crabcache_common::clock;
use crabcache_common::free_memory;
use std::task::Waker;
use std::time::Duration;

const MS: u64 = 1_000_000;

/// The periodic work of a worker. It runs in passes of one or more steps, between the rounds of the
/// event loop.
pub(super) struct Upkeep {
    home: Vec<usize>,
    /// The shards of the current pass.
    shards: Vec<usize>,
    /// The runs of the current pass that have left more to do.
    runs: u32,
    /// Whether the last step has left more to do.
    has_more: bool,
    /// When the next step is due, in monotonic nanoseconds.
    due: u64,
    /// The pause before the current pass.
    pace_ms: u64,
    /// The worker's number of batches after the previous pass.
    batches: u64,
    /// The time since unused shards were last included.
    unused_ms: u64,
    /// How long the worker has been nearly idle, and whether it has memory to return since.
    rest_ms: u64,
    was_busy: bool,
    sweep_due: u64,
    lease: LeaseWatch,
    /// Makes the event loop call [`Upkeep::resume`].
    waker: Waker,
}

impl Upkeep {
    pub(super) fn new(worker: &Worker, waker: Waker) -> Upkeep {
        Upkeep {
            home: home_shards(worker, worker.index).collect(),
            shards: Vec::new(),
            runs: 0,
            has_more: false,
            due: clock::monotonic_nanos() + UPKEEP_MS_MIN * MS,
            pace_ms: UPKEEP_MS_MIN,
            batches: 0,
            unused_ms: 0,
            rest_ms: 0,
            was_busy: true,
            sweep_due: 0,
            lease: LeaseWatch::default(),
            waker,
        }
    }

    /// When the next step is due, in monotonic nanoseconds.
    #[inline]
    pub(super) fn due(&self) -> u64 {
        self.due
    }

    /// Whether the last step has left more to do.
    #[inline]
    pub(super) fn has_more(&self) -> bool {
        self.has_more
    }

    /// Whether the next step should run before it is due, as soon as no connection has work.
    #[inline]
    pub(super) fn is_in_pass(&self) -> bool {
        self.runs > 0
    }

    /// Ends the long pause of a dormant worker.
    #[cold]
    pub(super) fn resume(&mut self) {
        (self.due, self.pace_ms, self.rest_ms) = (clock::monotonic_nanos(), UPKEEP_MS_MIN, 0);
    }

    /// Performs the next step, or several if it is late.
    #[inline(never)]
    pub(super) fn run(&mut self, worker: &Worker) {
        let began = clock::monotonic_nanos();
        worker.metrics().beat(began);
        if !self.is_in_pass() {
            self.begin_pass(worker);
        }
        // With thousands of busy clients, one step per round would be too few to keep up.
        let until = began + catch_up_nanos(began.saturating_sub(self.due));
        loop {
            self.has_more = step(worker, self.shards.iter().copied());
            if !self.has_more || clock::monotonic_nanos() >= until {
                break;
            }
        }
        if self.has_more && self.runs < limits::UPKEEP_ROUNDS_MAX {
            self.runs += 1;
            self.due = clock::monotonic_nanos() + limits::ROUNDS_NANOS_MAX;
        } else {
            self.end_pass(worker);
        }
        // The sweep needs no wake-up of its own if it runs early.
        if self.due > self.sweep_due {
            self.sweep_due = clock::monotonic_nanos() + limits::SWEEP_MS * MS;
            sweep(worker, &mut self.lease);
            allocator::follow_limit(worker.shared.engine.max_memory());
        }
    }

    fn begin_pass(&mut self, worker: &Worker) {
        clock::compare();
        worker.shared.load.dormant.leave(worker.index);
        self.unused_ms += self.pace_ms;
        let includes_unused = self.unused_ms >= limits::UPKEEP_UNUSED_MS;
        if includes_unused {
            self.unused_ms = 0;
        }
        let (engine, includes_all) = (&worker.shared.engine, self.has_more || includes_unused);
        self.shards.clear();
        self.shards.extend(self.home.iter().filter(|it| includes_all || !engine.is_unused(**it)));
    }

    fn end_pass(&mut self, worker: &Worker) {
        let has_worked = std::mem::take(&mut self.runs) > 0;
        let total = worker.metrics().batches.get();
        let batches = total - std::mem::replace(&mut self.batches, total);
        // Occasional health checks by clients do not count as activity.
        let rests = !has_worked && batches <= limits::UPKEEP_REST_BATCHES;
        self.rest_ms = if rests { self.rest_ms + self.pace_ms } else { 0 };
        self.was_busy |= !rests;
        if self.was_busy && self.rest_ms >= limits::UPKEEP_REST_MS {
            free_memory::return_now();
            self.was_busy = false;
        }
        self.pace_ms = match (self.has_more, has_worked) {
            (true, _) => 1,
            (false, true) => UPKEEP_MS_MIN,
            (false, false) => next_pace_ms(self.pace_ms, batches),
        };
        let (load, is_idle) = (&worker.shared.load, self.pace_ms == UPKEEP_MS_MAX);
        match worker.index {
            0 if is_idle => load.dormant.check(|other| has_work(worker, other)),
            0 => load.dormant.wake_all(),
            index
                if self.rest_ms >= limits::UPKEEP_REST_MS
                    && !load.serves(index)
                    && load.dormant.enter(index, &self.waker) =>
            {
                self.pace_ms = limits::SWEEP_MS;
            }
            _ => {}
        }
        self.due = clock::monotonic_nanos() + self.pace_ms * MS;
    }
}

fn home_shards(worker: &Worker, owner: usize) -> impl Iterator<Item = usize> {
    worker.shared.engine.all_shards().skip(owner).step_by(worker.shared.metrics.worker_count())
}

/// Performs a step for a dormant worker, up to the first shard that needs more, and returns whether
/// that worker has to continue itself.
fn has_work(worker: &Worker, dormant: usize) -> bool {
    let mut used = home_shards(worker, dormant).filter(|it| !worker.shared.engine.is_unused(*it));
    worker.shared.load.serves(dormant) || used.any(|shard| step(worker, [shard]))
}

/// The pause after a pass that found little to do, by the previous pause and the batches in it.
/// Passes are frequent only while batches are more frequent.
fn next_pace_ms(pace_ms: u64, batches: u64) -> u64 {
    match batches * UPKEEP_MS_MIN > pace_ms {
        true => UPKEEP_MS_MIN,
        false => (pace_ms * 2).clamp(UPKEEP_MS_MIN, UPKEEP_MS_MAX),
    }
}

/// For how long steps follow each other if the first one is this late.
fn catch_up_nanos(delay_nanos: u64) -> u64 {
    (delay_nanos / limits::UPKEEP_DELAY_PART).min(limits::UPKEEP_CATCH_UP_NANOS_MAX)
}

/// Performs one bounded step on each of these shards, and returns whether there is more to do.
fn step(worker: &Worker, shards: impl IntoIterator<Item = usize>) -> bool {
    if worker.shared.status.flags().is_loading() {
        // While data is loading, time follows its log: items past their deadline may receive
        // another one from a later record.
        return false;
    }
    let mut more = false;
    for shard in shards {
        // The clients of this worker do not wait for a script that runs on another one.
        let wait = Duration::from_micros(limits::UPKEEP_LOCK_US_MAX);
        let Some(mut locked) = worker.shared.engine.lock_soon(shard, wait) else { continue };
        let began = clock::monotonic_nanos();
        more |= locked.store().upkeep(clock::now());
        let nanos = clock::monotonic_nanos().saturating_sub(began);
        worker.shared.latency.note(Source::ExpireCycle, clock::now().0, nanos);
        worker.metrics().upkeep_steps.add(1);
    }
    more
}

#[cfg(test)]
mod tests {
    use super::{UPKEEP_MS_MAX, UPKEEP_MS_MIN, next_pace_ms};

    /// The pause that results from a steady number of batches per second.
    fn settled_pace_ms(from_ms: u64, rate: u64) -> u64 {
        (0..10).fold(from_ms, |pace_ms, _| next_pace_ms(pace_ms, (pace_ms * rate).div_ceil(1000)))
    }

    #[test]
    fn a_light_load_wakes_the_worker_no_more_often_than_none() {
        for from_ms in [1, UPKEEP_MS_MIN, UPKEEP_MS_MAX] {
            let paces = [0, 40, 1000].map(|rate| settled_pace_ms(from_ms, rate));
            assert_eq!(paces, [UPKEEP_MS_MAX, UPKEEP_MS_MAX, UPKEEP_MS_MIN]);
        }
    }
}

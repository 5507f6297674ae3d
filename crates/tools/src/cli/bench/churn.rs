//! Opens and closes connections at a steady rate beside the load, to show what new clients cost
//! the others.

use super::control::Target;
use super::error::BenchError;
use super::pace::{Arrivals, Schedule};
use crate::limits::operators::BENCH_CONNECT_THREADS;
use crabcache_common::clock::monotonic_nanos;
use fastrand::Rng;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The connections that were tried after the warm-up.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct NewConnections {
    /// The requested rate.
    pub(super) rate: f64,
    pub(super) opened: u64,
    pub(super) failed: u64,
    /// Why one of them failed.
    pub(super) failure: Option<String>,
}

/// The threads that open connections. They end when this is dropped.
pub(super) struct Churn {
    threads: Vec<JoinHandle<NewConnections>>,
    stop: Arc<AtomicBool>,
    rate: f64,
}

impl Churn {
    /// Starts to open `rate` connections per second, and counts them from `measure_from`.
    pub(super) fn start(
        target: &Target,
        rate: f64,
        measure_from: u64,
    ) -> Result<Churn, BenchError> {
        let mut churn = Churn { threads: Vec::new(), stop: Arc::default(), rate };
        let (start, count) = (monotonic_nanos(), BENCH_CONNECT_THREADS as f64);
        for number in 0..BENCH_CONNECT_THREADS {
            let offset = number as f64 / count;
            let schedule = Schedule::new(rate / count, Arrivals::Constant, start, offset);
            let (target, stop) = (target.clone(), Arc::clone(&churn.stop));
            let thread = thread::Builder::new()
                .name(format!("connect-{number}"))
                .spawn(move || run(&target, schedule, measure_from, &stop));
            churn.threads.push(thread.map_err(BenchError::io("start a thread"))?);
        }
        Ok(churn)
    }

    /// Stops, and adds up what the threads counted.
    pub(super) fn finish(mut self) -> NewConnections {
        self.interrupt();
        let mut sum = NewConnections { rate: self.rate, ..NewConnections::default() };
        for part in self.threads.drain(..).filter_map(|thread| thread.join().ok()) {
            sum.opened += part.opened;
            sum.failed += part.failed;
            sum.failure = sum.failure.or(part.failure);
        }
        sum
    }

    fn interrupt(&self) {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.iter().for_each(|thread| thread.thread().unpark());
    }
}

impl Drop for Churn {
    fn drop(&mut self) {
        self.interrupt();
    }
}

fn run(
    target: &Target,
    mut schedule: Schedule,
    measure_from: u64,
    stop: &AtomicBool,
) -> NewConnections {
    let (mut counts, mut random) = (NewConnections::default(), Rng::with_seed(0));
    while !stop.load(Ordering::Relaxed) {
        let now = monotonic_nanos();
        if now < schedule.due_nanos() {
            thread::park_timeout(Duration::from_nanos(schedule.due_nanos() - now));
            continue;
        }
        schedule.step(&mut random);
        match target.control().and_then(|mut control| control.ping()) {
            _ if now < measure_from => {}
            Ok(()) => counts.opened += 1,
            Err(error) => {
                counts.failed += 1;
                counts.failure.get_or_insert_with(|| error.to_string());
            }
        }
    }
    counts
}

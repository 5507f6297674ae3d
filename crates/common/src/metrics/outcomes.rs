//! What the clients of each database experience: failures, waits and latency. The node that a
//! client is connected to counts them, wherever its commands are executed.

use super::{Counter, Distribution, Failure, Recorder};
use crate::limits::COMMAND_LATENCY_GROUPING;
use std::sync::OnceLock;

/// The counters of one database on one worker.
#[derive(Debug, Default)]
pub struct OutcomeCounters {
    failures: [Counter; Failure::ALL.len()],
    /// See [`Outcomes::delayed`].
    pub delayed: Counter,
    /// See [`Outcomes::replica_reads`].
    pub replica_reads: Counter,
    /// See [`Outcomes::waiting`].
    pub waiting: Counter,
    /// See [`Outcomes::oldest_wait_ms`].
    pub oldest_wait_ms: Counter,
    /// Allocated on first use, since most databases are never used.
    latency: OnceLock<Recorder<COMMAND_LATENCY_GROUPING>>,
}

impl OutcomeCounters {
    /// Counts commands that have failed.
    pub fn fail(&self, failure: Failure, commands: u64) {
        self.failures[failure as usize].add(commands);
    }

    /// Counts an error reply if it reports a failure.
    pub fn error(&self, reply: &str) {
        if let Some(failure) = Failure::of(reply) {
            self.fail(failure, 1);
        }
    }

    /// Counts commands whose replies were ready after `nanos`.
    #[inline]
    pub fn finish(&self, commands: u64, nanos: u64) {
        if commands > 0 {
            self.latency.get_or_init(Recorder::default).record(nanos, commands);
        }
    }
}

/// The outcomes of the commands on one database, summed over all workers.
#[derive(Clone, Debug)]
pub struct Outcomes {
    /// Failed commands, in the order of [`Failure::ALL`].
    pub failures: [u64; Failure::ALL.len()],
    /// Commands that have ended after waiting for the server for at least a second.
    pub delayed: u64,
    /// Commands, transactions and scripts that have read this node's replica.
    pub replica_reads: u64,
    /// Clients that have waited that long and are still waiting. Updated every second.
    pub waiting: u64,
    /// The longest wait of these clients, or 0 if there are none.
    pub oldest_wait_ms: u64,
    /// The times from request to reply, including those of failed commands.
    pub latency: Distribution,
}

impl Default for Outcomes {
    fn default() -> Outcomes {
        let (failures, latency) = (Default::default(), Distribution::new(COMMAND_LATENCY_GROUPING));
        Outcomes { failures, delayed: 0, replica_reads: 0, waiting: 0, oldest_wait_ms: 0, latency }
    }
}

impl Outcomes {
    /// The number of commands that have failed for this reason.
    pub fn failed(&self, failure: Failure) -> u64 {
        self.failures[failure as usize]
    }

    /// The number of commands that have failed for any reason.
    pub fn failed_total(&self) -> u64 {
        self.failures.iter().sum()
    }

    /// Whether a client of this node has used the database.
    pub fn is_used(&self) -> bool {
        self.waiting + self.failed_total() + self.latency.count() > 0
    }

    pub(super) fn add(&mut self, worker: &OutcomeCounters) {
        self.failures.iter_mut().zip(&worker.failures).for_each(|(to, from)| *to += from.get());
        self.delayed += worker.delayed.get();
        self.replica_reads += worker.replica_reads.get();
        self.waiting += worker.waiting.get();
        self.oldest_wait_ms = self.oldest_wait_ms.max(worker.oldest_wait_ms.get());
        if let Some(latency) = worker.latency.get() {
            latency.add_to(&mut self.latency);
        }
    }

    /// Subtracts an earlier state. Gauges keep their current values.
    pub(super) fn subtract(&mut self, earlier: &Outcomes) {
        for (to, from) in self.failures.iter_mut().zip(earlier.failures) {
            *to = to.saturating_sub(from);
        }
        self.delayed = self.delayed.saturating_sub(earlier.delayed);
        self.replica_reads = self.replica_reads.saturating_sub(earlier.replica_reads);
        self.latency.subtract(&earlier.latency);
    }
}

/// The ages of a node's oldest writes that are not safe yet. Each is 0 if there is no such write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteAges {
    /// The log has not written it, or has not completed a sync that is due.
    pub unlogged_ms: u64,
    /// A replica of a group that this node leads has not acknowledged it.
    pub unreplicated_ms: u64,
    /// A synchronous group that this node leads has not committed it.
    pub uncommitted_ms: u64,
}

//! Counters and latencies of the workers: recorded where things happen, summed on request; and a
//! table of all numbers with the names under which they are shown. Knows no clock, socket, command
//! table or text format.

mod counter;
mod disk;
mod errors;
mod facts;
mod failure;
mod histogram;
mod memory;
mod metric;
mod outcomes;
mod process;
mod pulse;
mod rates;
mod reading;
mod requests;
mod script_calls;
mod snapshot;
mod standby;
mod table;
mod worker;

pub use counter::Counter;
pub use disk::{LoadFacts, LoadMeter, LogFacts, LogHealth, RecoveryFacts, SaveFacts};
pub use facts::{
    AccessFacts, FollowerFacts, Groups, KeyspaceFacts, MessageFacts, NodeFacts, ScriptFacts,
    SeenCluster, SyncFacts,
};
pub use failure::Failure;
pub use histogram::{Distribution, Recorder};
pub use memory::CompactionMeter;
pub use metric::{Metric, Number, Part, Source};
pub use outcomes::{OutcomeCounters, Outcomes, WriteAges};
pub use process::{Process, system_memory_bytes, system_name, thread_cpu_seconds};
pub use pulse::PulseTotals;
pub use rates::{Rates, Sample};
pub use reading::{Detail, Reading};
pub use requests::RequestCounts;
pub use script_calls::ScriptCalls;
pub use snapshot::{CommandTotals, LatencyRow, ShardTotals, Snapshot};
pub use standby::{StandbyFacts, StandbyGroups};
pub use worker::{Totals, WorkerCounters, WorkerMetrics};

use cluster::database::{DATABASES, Database};
use parking_lot::Mutex;
use rates::Sampler;
use std::sync::atomic::{AtomicU64, Ordering};

/// All metrics.
pub static METRICS: &[Metric] = &{
    const LEN: usize = table::METRICS.len() + memory::METRICS.len() + standby::METRICS.len();
    let mut all = [table::METRICS[0]; LEN];
    let (of_node, rest) = all.split_at_mut(table::METRICS.len());
    let (of_memory, of_standby) = rest.split_at_mut(memory::METRICS.len());
    of_node.copy_from_slice(table::METRICS);
    of_memory.copy_from_slice(memory::METRICS);
    of_standby.copy_from_slice(standby::METRICS);
    all
};

/// Index of a command or subcommand in the command table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandIndex(pub u16);

/// What metrics need from the command table.
#[derive(Clone, Copy, Debug)]
pub struct Commands {
    /// Number of commands and subcommands.
    pub count: usize,
    /// Returns the name in lower case; `client|list` for a subcommand.
    pub name: fn(CommandIndex) -> &'static str,
    /// Returns the family, by which `/metrics` groups latencies.
    pub family: fn(CommandIndex) -> &'static str,
}

/// All counters of a node.
#[derive(Debug)]
pub struct Metrics {
    commands: Commands,
    workers: Box<[WorkerMetrics]>,
    /// Counters of commands executed for other nodes, by threads that are not workers.
    for_others: Mutex<WorkerMetrics>,
    sampler: Sampler,
    memory_peak_bytes: AtomicU64,
    /// For each database, when another node last postponed a command because it is paused.
    paused_nanos: [AtomicU64; DATABASES],
    /// Progress of loading.
    pub load: LoadMeter,
    /// Progress of compaction.
    pub compaction: CompactionMeter,
    /// Requests of the REST API.
    pub requests: RequestCounts,
    /// What scripts of other nodes have called here.
    pub script_calls: Mutex<ScriptCalls>,
}

impl Metrics {
    /// Creates counters for this number of workers and these commands.
    pub fn new(workers: usize, commands: Commands) -> Metrics {
        Metrics {
            commands,
            workers: (0..workers.max(1)).map(|_| WorkerMetrics::new(commands.count)).collect(),
            for_others: Mutex::new(WorkerMetrics::new(commands.count)),
            sampler: Sampler::default(),
            memory_peak_bytes: AtomicU64::new(0),
            paused_nanos: Default::default(),
            load: LoadMeter::default(),
            compaction: CompactionMeter::default(),
            requests: RequestCounts::default(),
            script_calls: Mutex::default(),
        }
    }

    /// The counters that only worker `i` may change.
    #[inline]
    pub fn worker(&self, i: usize) -> &WorkerMetrics {
        &self.workers[i]
    }

    /// Calls `count` with the counters of commands executed for other nodes. Any thread may call
    /// this.
    pub fn count_for_peers(&self, count: impl FnOnce(&WorkerMetrics)) {
        count(&self.for_others.lock());
    }

    /// Records that a primary of the database is paused at this monotonic time.
    pub fn note_pause(&self, database: Database, nanos: u64) {
        self.paused_nanos[database.index()].store(nanos, Ordering::Relaxed);
    }

    /// The time of the last [`Metrics::note_pause`]. Waits before it are not the server's fault.
    pub fn last_pause_nanos(&self, database: Database) -> u64 {
        self.paused_nanos[database.index()].load(Ordering::Relaxed)
    }

    /// Number of workers.
    pub fn worker_count(&self) -> usize {
        self.workers.len()
    }

    /// The command table that the counters refer to.
    pub fn commands(&self) -> Commands {
        self.commands
    }

    /// Sums of all counters since the start.
    pub fn snapshot(&self) -> Snapshot {
        self.snapshot_with(Detail::Full)
    }

    fn snapshot_with(&self, detail: Detail) -> Snapshot {
        let mut sums = Snapshot::of(&self.workers, self.commands, detail);
        sums.add(&self.for_others.lock(), detail);
        sums
    }

    /// Records a sample for [`Metrics::rates`]. Call it every `limits::RATE_SAMPLE_MS`.
    pub fn sample(&self, nanos: u64) {
        let mut sample = Sample { nanos, ..Sample::default() };
        for worker in &self.workers {
            sample.commands += worker.commands.get();
            sample.bytes_in += worker.counters.bytes_in.get();
            sample.bytes_out += worker.counters.bytes_out.get();
        }
        sample.commands += self.for_others.lock().commands.get();
        self.sampler.push(sample);
    }

    /// Rates over the last `limits::RATE_SAMPLES` samples.
    pub fn rates(&self) -> Rates {
        self.sampler.rates()
    }

    /// Records the memory in use and returns the highest value so far.
    pub fn memory_peak(&self, used_bytes: u64) -> u64 {
        self.memory_peak_bytes.fetch_max(used_bytes, Ordering::Relaxed).max(used_bytes)
    }

    /// Workers without a sign of life for more than `millis_max` at the monotonic time `nanos`.
    pub fn stalled(&self, nanos: u64, millis_max: u64) -> Vec<usize> {
        let late = |w: &WorkerMetrics| nanos.saturating_sub(w.last_beat()) / 1_000_000 > millis_max;
        (0..self.workers.len()).filter(|i| late(&self.workers[*i])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{CommandIndex, Commands, Metrics};

    /// A small table to count by.
    pub(super) const TABLE: Commands = Commands {
        count: 4,
        name: |i| ["get", "set", "del", "config|get"][usize::from(i.0)],
        family: |i| ["get", "set", "key", "server"][usize::from(i.0)],
    };

    #[test]
    fn the_peak_is_the_highest_seen() {
        let metrics = Metrics::new(1, TABLE);
        assert_eq!(metrics.memory_peak(70), 70);
        assert_eq!(metrics.memory_peak(30), 70);
        assert_eq!(metrics.memory_peak(71), 71);
    }

    #[test]
    fn a_worker_without_beat_is_stalled() {
        let metrics = Metrics::new(2, TABLE);
        let second = 1_000_000_000;
        metrics.worker(0).beat(9 * second);
        metrics.worker(1).beat(2 * second);
        assert_eq!(metrics.stalled(10 * second, 5_000), [1]);
        assert_eq!(metrics.stalled(10 * second, 8_000), [0; 0]);
    }

    #[test]
    fn rates_come_from_all_workers() {
        let metrics = Metrics::new(2, TABLE);
        metrics.sample(0);
        metrics.worker(0).batch(&[(CommandIndex(0), 30)], 10);
        metrics.worker(1).batch(&[(CommandIndex(1), 70)], 10);
        metrics.worker(1).bytes_in.add(500);
        metrics.sample(500_000_000);
        let rates = metrics.rates();
        assert_eq!((rates.ops_per_sec, rates.bytes_in_per_sec), (200.0, 1000.0));
    }
}

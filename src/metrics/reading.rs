//! All numbers of a node at one moment. INFO, STATS and `/metrics` are made from it.

use super::{Metrics, NodeFacts, Process, Rates, Snapshot};
use crate::engine::{StatsReader, StoreStats};

/// All numbers of a node at one moment.
#[derive(Clone, Debug)]
pub struct Reading {
    /// Facts about the node.
    pub facts: NodeFacts,
    /// Counters of the workers.
    pub counted: Snapshot,
    /// Statistics of each shard.
    pub shards: Vec<StoreStats>,
    /// Current rates.
    pub rates: Rates,
    /// Highest memory use of the data so far.
    pub memory_peak_bytes: u64,
    /// Bytes of large values outside of the shards: those being received, and those needed only by
    /// unsent replies.
    pub loose_bytes: u64,
    /// Bytes of values that are still being received, which are part of `loose_bytes`.
    pub incoming_bytes: u64,
    /// Fields of hashes that were removed after their deadline.
    pub expired_fields: u64,
    /// Numbers from the kernel.
    pub process: Process,
    /// Number of worker threads.
    pub workers: u64,
}

impl Reading {
    /// Collects the current numbers. Never blocks on a shard.
    pub fn now(engine: &StatsReader, metrics: &Metrics, facts: NodeFacts) -> Reading {
        let shards = engine.shards();
        let used_bytes = shards.iter().map(|shard| shard.used_bytes).sum();
        Reading {
            facts,
            counted: metrics.snapshot(),
            shards,
            rates: metrics.rates(),
            memory_peak_bytes: metrics.memory_peak(used_bytes),
            loose_bytes: engine.loose_bytes(),
            incoming_bytes: engine.incoming_bytes(),
            expired_fields: engine.expired_fields(),
            process: Process::now(),
            workers: metrics.worker_count() as u64,
        }
    }

    /// The sum of a number over all shards.
    pub fn sum(&self, number: impl Fn(&StoreStats) -> u64) -> u64 {
        self.shards.iter().map(number).sum()
    }

    /// Memory of live items; never more than the data uses.
    pub fn dataset_bytes(&self) -> u64 {
        self.sum(|shard| shard.live_bytes).min(self.sum(|shard| shard.used_bytes))
    }

    /// Memory of the data and of the buffers of connections.
    pub fn allocated_bytes(&self) -> u64 {
        self.sum(|shard| shard.used_bytes) + self.counted.buffer_bytes
    }

    /// Resident memory relative to the memory of the data; 0 without data.
    pub fn fragmentation(&self) -> f64 {
        let used = self.sum(|shard| shard.used_bytes);
        if used > 0 { self.process.resident_bytes as f64 / used as f64 } else { 0.0 }
    }

    /// How long items with a deadline still live on average, in milliseconds.
    pub fn mean_ttl_ms(&self) -> u64 {
        StoreStats::mean_ttl_ms(&self.shards, self.facts.unix_ms)
    }
}

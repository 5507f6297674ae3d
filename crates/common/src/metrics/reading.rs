//! All numbers of a node at one moment. INFO, STATS and `/metrics` are made from it.

use super::{KeyspaceFacts, Metrics, NodeFacts, Process, Rates, Snapshot};
use cluster::database::{Database, PINNED_DATABASES};
use crabcache_engine::engine::{Budget, ByCause, StatsReader, StoreStats};

/// All numbers of a node at one moment.
#[derive(Clone, Debug)]
pub struct Reading {
    /// Facts about the node.
    pub facts: NodeFacts,
    /// Counters of the workers.
    pub counted: Snapshot,
    /// Statistics of each shard of database 0.
    pub shards: Vec<StoreStats>,
    /// Statistics of each pinned database, beginning with database 1.
    pub pinned: Vec<StoreStats>,
    /// For each database, the keys in the groups that this node is the primary of. Empty without a
    /// cluster.
    pub primary_keys: Vec<u64>,
    /// Current rates.
    pub rates: Rates,
    /// Highest memory use of the data so far.
    pub memory_peak_bytes: u64,
    /// Bytes of large values outside of the shards: those being received, and those needed only by
    /// unsent replies.
    pub loose_bytes: u64,
    /// Bytes of values that are still being received, which are part of `loose_bytes`.
    pub incoming_bytes: u64,
    /// The terms of the memory limit; all 0 without a limit.
    pub budget: Budget,
    /// Commands that were refused for lack of memory.
    pub refusals: ByCause,
    /// Fields of hashes that were removed after their deadline.
    pub expired_fields: u64,
    /// Numbers from the kernel.
    pub process: Process,
    /// Number of worker threads.
    pub workers: u64,
}

/// Which numbers a reading has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Those that the default sections of INFO show, which are quick to collect. The numbers of
    /// each command, latencies, open files and threads are missing.
    Brief,
    /// All.
    Full,
}

impl Reading {
    /// Collects the current numbers. Never blocks on a shard.
    pub fn now(
        engine: &StatsReader,
        metrics: &Metrics,
        facts: NodeFacts,
        detail: Detail,
    ) -> Reading {
        let mut shards = engine.all_shards();
        let used_bytes = shards.iter().map(|shard| shard.used_bytes).sum();
        let pinned = shards.split_off(shards.len() - usize::from(PINNED_DATABASES));
        let databases = if facts.cluster_enabled { engine.databases() } else { Vec::new() };
        Reading {
            facts,
            counted: metrics.snapshot_with(detail),
            shards,
            pinned,
            primary_keys: databases.into_iter().map(|(_, keys)| keys).collect(),
            rates: metrics.rates(),
            memory_peak_bytes: metrics.memory_peak(used_bytes),
            loose_bytes: engine.loose_bytes(),
            incoming_bytes: engine.incoming_bytes(),
            budget: engine.budget().unwrap_or_default(),
            refusals: engine.refusals(),
            expired_fields: engine.expired_fields(),
            process: if detail == Detail::Full { Process::now() } else { Process::usage() },
            workers: metrics.worker_count() as u64,
        }
    }

    /// The sum of a number over the shards of all databases.
    pub fn sum(&self, number: impl Fn(&StoreStats) -> u64) -> u64 {
        self.shards.iter().chain(&self.pinned).map(number).sum()
    }

    /// The statistics of the shards of a database.
    pub fn shards_of(&self, database: Database) -> &[StoreStats] {
        match database.index().checked_sub(1) {
            Some(index) => self.pinned.get(index..=index).unwrap_or_default(),
            None => &self.shards,
        }
    }

    /// Database 0, and the pinned databases that have keys or have counted anything, with their
    /// shards. The counters of a queue thus stay while it is empty.
    pub fn used_databases(&self) -> impl Iterator<Item = (Database, &[StoreStats])> {
        let is_used = |s: &StoreStats| s.items + s.hits + s.misses + s.evictions > 0;
        let all = Database::all().map(|database| (database, self.shards_of(database)));
        all.filter(move |(database, shards)| !database.is_pinned() || shards.iter().any(is_used))
    }

    /// The keys of a database without those of this node's replicas, so that the numbers of all
    /// nodes add up. Shards do not count keys with a TTL by group, so that number is an estimate.
    pub fn keyspace(&self, database: Database) -> KeyspaceFacts {
        let shards = self.shards_of(database);
        let stored: u64 = shards.iter().map(|shard| shard.items).sum();
        let expiring: u64 = shards.iter().map(|shard| shard.items_with_deadline).sum();
        let keys = self.primary_keys.get(database.index()).copied().unwrap_or(stored);
        let scaled = (u128::from(expiring) * u128::from(keys)).div_ceil(stored.max(1).into());
        KeyspaceFacts {
            keys,
            expiring_keys: u64::try_from(scaled).unwrap_or(keys),
            mean_ttl_ms: StoreStats::mean_ttl_ms(shards, self.facts.unix_ms),
        }
    }

    /// Memory of live items; never more than the data uses.
    pub fn dataset_bytes(&self) -> u64 {
        self.sum(|shard| shard.live_bytes).min(self.sum(|shard| shard.used_bytes))
    }

    /// Memory of the data, of the buffers of connections, and of unread messages.
    pub fn allocated_bytes(&self) -> u64 {
        let buffers = self.counted.buffer_bytes + self.facts.memory.messages_bytes;
        self.sum(|shard| shard.used_bytes) + buffers
    }

    /// Resident memory relative to the memory of the data; 0 without data.
    pub fn fragmentation(&self) -> f64 {
        let used = self.sum(|shard| shard.used_bytes);
        if used > 0 { self.process.resident_bytes as f64 / used as f64 } else { 0.0 }
    }
}

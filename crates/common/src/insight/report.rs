//! What a node reports about its databases, and how the reports of several nodes add up.

use super::OtherMemory;
use super::curve::Curve;
use super::prefixes::PrefixTable;
use crabcache_engine::limits::insight::{LARGEST_KEYS_MAX, PREFIX_ROWS_MAX, RATIO_SAMPLES_MIN};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The report of one node, or the sum of several. Names are raw bytes that may contain personal
/// data, so they must be masked and escaped before they are shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Whether `insight.enabled` is set; in a sum, on any node.
    pub is_enabled: bool,
    /// Whether a walk is running or about to start, so that newer memory figures will follow.
    pub is_walking: bool,
    /// Time since the last complete walk began; in a sum, the longest. `None` before the first.
    pub walk_age_ms: Option<u64>,
    /// Database 0 and the others that are in use, in ascending order.
    pub databases: Vec<DatabaseReport>,
    /// The memory that belongs to no database.
    pub other_memory: OtherMemory,
}

/// The part of a report about one database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseReport {
    /// The number of the database.
    pub database: u8,
    /// The prefixes, largest first.
    pub prefixes: Vec<PrefixRow>,
    /// Everything that has no row in `prefixes`.
    pub other: Counts,
    /// The largest keys, largest first.
    pub largest: Vec<LargeKey>,
    /// Approximate memory of replicas, which no prefix includes.
    pub replica_bytes: u64,
    /// Memory that holds no key: free parts of the index and of segments, and statistics.
    pub overhead_bytes: u64,
    /// How much less memory the keys and replicas take than is shown, because of compression.
    pub saved_bytes: u64,
    /// The period that the traffic counts cover.
    pub traffic_ms: u64,
    /// `None` without a limit, with a very small one, or under a policy that is not simulated.
    pub curve: Option<Curve>,
}

/// The keys that share a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PrefixRow {
    /// A pattern such as `user:*:cart`, or a configured prefix followed by `*`.
    pub name: Vec<u8>,
    /// Whether the prefix is listed in `insight.prefixes`.
    pub is_configured: bool,
    /// A bit for each segment that is `*` because it had too many values. Only merging needs it.
    pub collapsed: u8,
    /// Its memory and traffic.
    pub counts: Counts,
    /// One of its keys.
    pub example: Option<Example>,
}

/// A key that shows what a prefix stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Example {
    /// Whether it is known only from the traffic, so that it may never have existed.
    pub is_sampled: bool,
    /// The key, or its beginning if it is long.
    pub name: Vec<u8>,
    /// Whether `name` is only the beginning.
    pub is_truncated: bool,
}

/// Memory as counted by the last walk, and traffic as estimated from samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    /// Keys on their primaries.
    pub keys: u64,
    /// Their memory, as MEMORY USAGE reports it.
    pub bytes: u64,
    /// Keys that never expire.
    pub keys_without_ttl: u64,
    /// Memory of the keys that never expire.
    pub bytes_without_ttl: u64,
    /// Reads that found their key.
    pub hits: u64,
    /// Reads that did not.
    pub misses: u64,
    /// Changes of values and TTLs, and deletions.
    pub writes: u64,
    /// Keys that were evicted.
    pub evictions: u64,
    /// Keys that expired.
    pub expiries: u64,
    /// The number of samples behind `hits` and `misses`.
    pub read_samples: u64,
}

/// One of the largest keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LargeKey {
    /// The key, or its beginning if it is very long.
    pub name: Vec<u8>,
    /// Whether `name` is only the beginning.
    pub is_truncated: bool,
    /// Its type, as TYPE reports it.
    pub kind: String,
    /// Its memory, as MEMORY USAGE reports it.
    pub bytes: u64,
    /// Whether it expires.
    pub has_ttl: bool,
}

impl Report {
    /// Adds the report of another node.
    pub fn merge(&mut self, other: Report) {
        self.is_enabled |= other.is_enabled;
        self.is_walking |= other.is_walking;
        self.walk_age_ms = self.walk_age_ms.max(other.walk_age_ms);
        self.other_memory.add(&other.other_memory);
        for part in other.databases {
            match self.databases.binary_search_by_key(&part.database, |own| own.database) {
                Ok(at) => self.databases[at].merge(part),
                Err(at) => self.databases.insert(at, part),
            }
        }
    }

    /// Divides a node's rows among its databases. What one does not need goes to the others.
    pub(super) fn limit_rows(&mut self) {
        let mut databases: Vec<_> = self.databases.iter_mut().collect();
        databases.sort_by_key(|database| Reverse(database.prefixes.len()));
        let mut left = PREFIX_ROWS_MAX;
        while let Some(database) = databases.pop() {
            database.limit_rows(left / (databases.len() + 1));
            left -= database.prefixes.len();
        }
    }
}

impl DatabaseReport {
    /// The sum of all prefixes and `other`.
    pub fn total(&self) -> Counts {
        let mut total = self.other;
        self.prefixes.iter().for_each(|row| total.add(&row.counts));
        total
    }

    /// Converts one of this report's traffic counts to a rate.
    pub fn per_second(&self, count: u64) -> f64 {
        if self.traffic_ms == 0 { 0.0 } else { count as f64 * 1000.0 / self.traffic_ms as f64 }
    }

    /// Joins the rows that only random identifiers have caused. Call it on the sum of all nodes.
    pub fn fold_rare_prefixes(&mut self) {
        let mut table = PrefixTable::default();
        table.add_rows(&self.prefixes, &self.other);
        table.fold_rare();
        (self.prefixes, self.other) = table.rows();
    }

    pub(super) fn merge(&mut self, mut other: DatabaseReport) {
        let traffic_ms = self.traffic_ms.max(other.traffic_ms);
        let mut table = PrefixTable::default();
        for part in [&mut *self, &mut other] {
            part.extrapolate_traffic(traffic_ms);
            table.add_rows(&part.prefixes, &part.other);
        }
        (self.prefixes, self.other) = table.rows();
        self.largest.append(&mut other.largest);
        self.largest.sort_by(|a, b| (b.bytes, &a.name).cmp(&(a.bytes, &b.name)));
        // A key that has moved can be in the walks of two nodes.
        self.largest.dedup_by(|a, b| a.name == b.name && !a.is_truncated);
        self.largest.truncate(LARGEST_KEYS_MAX);
        self.replica_bytes += other.replica_bytes;
        self.overhead_bytes += other.overhead_bytes;
        self.saved_bytes += other.saved_bytes;
        if let Some(curve) = &other.curve {
            self.curve.get_or_insert_default().add(curve);
        }
    }

    /// Scales the traffic to a longer period, so that the rates of all nodes add up.
    fn extrapolate_traffic(&mut self, traffic_ms: u64) {
        let factor = traffic_ms as f64 / self.traffic_ms.max(1) as f64;
        self.traffic_ms = traffic_ms;
        for counts in self.prefixes.iter_mut().map(|row| &mut row.counts).chain([&mut self.other]) {
            let Counts { hits, misses, writes, evictions, expiries, .. } = counts;
            for count in [hits, misses, writes, evictions, expiries] {
                *count = (*count as f64 * factor).round() as u64;
            }
        }
    }

    /// Keeps the configured prefixes and those with the largest share of the memory or the reads.
    fn limit_rows(&mut self, rows: usize) {
        let total = self.total();
        let share = |part: u64, all: u64| (u128::from(part) << 64) / u128::from(all.max(1));
        self.prefixes.sort_by_cached_key(|PrefixRow { is_configured, counts, .. }| {
            let weight = share(counts.bytes, total.bytes).max(share(counts.reads(), total.reads()));
            Reverse((*is_configured, weight))
        });
        for row in self.prefixes.drain(rows.min(self.prefixes.len())..) {
            self.other.add(&row.counts);
        }
        self.prefixes.sort_by_key(|row| Reverse(row.counts.bytes));
    }
}

impl Counts {
    /// Adds other counts.
    pub fn add(&mut self, other: &Counts) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.keys_without_ttl += other.keys_without_ttl;
        self.bytes_without_ttl += other.bytes_without_ttl;
        self.hits += other.hits;
        self.misses += other.misses;
        self.writes += other.writes;
        self.evictions += other.evictions;
        self.expiries += other.expiries;
        self.read_samples += other.read_samples;
    }

    /// Hits and misses together.
    pub fn reads(&self) -> u64 {
        self.hits + self.misses
    }

    /// The hit ratio from 0 to 1; `None` if there are too few samples.
    pub fn hit_ratio(&self) -> Option<f64> {
        (self.read_samples >= RATIO_SAMPLES_MIN)
            .then(|| self.hits as f64 / self.reads().max(1) as f64)
    }
}

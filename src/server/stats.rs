//! Counters for clients: since the last CONFIG RESETSTAT, summed and per shard. Contains STATS;
//! INFO uses the same numbers. Prometheus does not, because its counters must never decrease.

mod document;

use crabcache_common::metrics::{Detail, Metrics, NodeFacts, Reading, Snapshot};
use crabcache_engine::engine::{ByCause, StatsReader, StoreStats};
use document::Document;
use parking_lot::Mutex;
use std::sync::Arc;

/// Source of the numbers for INFO, STATS and LATENCY.
pub struct Statistics {
    engine: StatsReader,
    metrics: Arc<Metrics>,
    /// Counts before the last CONFIG RESETSTAT, which are subtracted. This way, each counter keeps
    /// its single writer.
    baseline: Mutex<Option<Baseline>>,
}

struct Baseline {
    counted: Snapshot,
    shards: Vec<StoreStats>,
    expired_fields: u64,
    refusals: ByCause,
}

impl Statistics {
    /// Creates statistics for this engine and these workers.
    pub fn new(engine: StatsReader, metrics: Arc<Metrics>) -> Statistics {
        Statistics { engine, metrics, baseline: Mutex::new(None) }
    }

    /// Collects the current numbers, with totals since the last reset. Never blocks on a shard.
    pub fn reading(&self, facts: NodeFacts) -> Reading {
        self.reading_with(facts, Detail::Full)
    }

    /// Like [`Statistics::reading`], perhaps with fewer numbers.
    pub fn reading_with(&self, facts: NodeFacts, detail: Detail) -> Reading {
        let mut reading = Reading::now(&self.engine, &self.metrics, facts, detail);
        if let Some(baseline) = &*self.baseline.lock() {
            reading.counted = reading.counted.since(&baseline.counted);
            reading.expired_fields = reading.expired_fields.saturating_sub(baseline.expired_fields);
            reading.refusals = reading.refusals.since(&baseline.refusals);
            let shards = reading.shards.iter_mut().chain(&mut reading.pinned);
            for (now, then) in shards.zip(&baseline.shards) {
                subtract(now, then);
            }
        }
        reading
    }

    /// CONFIG RESETSTAT: restarts counting at zero.
    pub fn reset(&self) {
        let (counted, shards) = (self.metrics.snapshot(), self.engine.all_shards());
        let (expired_fields, refusals) = (self.engine.expired_fields(), self.engine.refusals());
        *self.metrics.script_calls.lock() = crabcache_common::metrics::ScriptCalls::default();
        *self.baseline.lock() = Some(Baseline { counted, shards, expired_fields, refusals });
    }

    /// Counters of the workers only, for LATENCY HISTOGRAM and INFO commandstats. Locks no shard.
    pub fn snapshot(&self) -> Snapshot {
        let now = self.metrics.snapshot();
        match &*self.baseline.lock() {
            Some(baseline) => now.since(&baseline.counted),
            None => now,
        }
    }
}

/// Subtracts the totals of an earlier state. Gauges keep their current values.
fn subtract(now: &mut StoreStats, then: &StoreStats) {
    now.hits = now.hits.saturating_sub(then.hits);
    now.misses = now.misses.saturating_sub(then.misses);
    now.evictions = now.evictions.saturating_sub(then.evictions);
    now.evicted_for = now.evicted_for.since(&then.evicted_for);
    now.admissions = now.admissions.saturating_sub(then.admissions);
    now.rejections = now.rejections.saturating_sub(then.rejections);
    now.expiries = now.expiries.saturating_sub(then.expiries);
}

/// Share of reads that found an item; `None` if there were no reads.
pub fn hit_ratio(hits: u64, misses: u64) -> Option<f64> {
    let reads = hits + misses;
    (reads > 0).then(|| hits as f64 / reads as f64)
}

/// Reply to STATS: one line of JSON.
pub fn json(reading: &Reading) -> String {
    // It contains only numbers and strings, so this cannot fail.
    serde_json::to_string(&Document::new(reading)).unwrap_or_default()
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Statistics, hit_ratio, json};
    use crabcache_common::metrics::{
        CommandIndex, Commands, Metrics, NodeFacts, Process, Rates, Reading,
    };
    use crabcache_engine::engine::{
        Budget, ByCause, Engine, EngineOptions, StatsReader, StoreStats,
    };
    use serde_json::Value;
    use std::sync::Arc;

    pub(in crate::server) const TABLE: Commands = Commands {
        count: 4,
        name: |i| ["get", "set", "info", "config|get"][usize::from(i.0)],
        family: |i| ["get", "set", "server", "server"][usize::from(i.0)],
    };

    /// A shard that has something of everything.
    const FULL: StoreStats = StoreStats {
        items: 1_000,
        state_items: 0,
        state_bytes: 0,
        items_with_deadline: 10,
        deadline_sum_ms: 17_000_002_000_000,
        hits: 225,
        misses: 75,
        evictions: 4,
        evicted_for: ByCause::NONE,
        admissions: 6,
        rejections: 2,
        expiries: 3,
        used_bytes: 1_048_576,
        live_bytes: 786_432,
        index_bytes: 16_384,
        big_bytes: 32_768,
        dead_bytes: 65_536,
        compressed_items: 0,
        saved_bytes: 0,
    };

    /// A node that has done a little, the same every time.
    pub(in crate::server) fn example() -> Reading {
        let metrics = Metrics::new(1, TABLE);
        let worker = metrics.worker(0);
        worker.calls(CommandIndex(0), 300, 1_000);
        worker.calls(CommandIndex(0), 1, 100_000);
        worker.calls(CommandIndex(1), 20, 2_000);
        worker.rejected(Some(CommandIndex(3)));
        worker.failed(CommandIndex(1));
        worker.error("ERR syntax error");
        worker.error("OOM command not allowed");
        worker.shard_run(1, 2, 321, Some(1_000));
        worker.connections_accepted.add(5);
        worker.connections_open.add(2);
        worker.bytes_in.add(9_000);
        worker.bytes_out.add(7_000);
        worker.reads.add(30);
        worker.writes.add(29);
        worker.buffer_bytes.set(4_096);
        worker.input_bytes_max.raise(20_480);
        let facts = NodeFacts {
            version: "0.1.0",
            redis_version: "7.4.0",
            build_id: "00112233aabbccdd".into(),
            run_id: "0123456789abcdef0123456789abcdef01234567".into(),
            os: "Linux 6.1.0 x86_64".into(),
            process_id: 42,
            executable: "/usr/bin/crabcache".into(),
            tcp_port: 7001,
            started_ms: 1_700_000_000_000,
            now_ms: 1_700_000_090_500,
            unix_ms: 1_700_000_090_500,
            monotonic_nanos: 90_500_000_000,
            system_memory_bytes: 8 << 30,
            max_memory_bytes: 6 << 30,
            policy: "allkeys-tinylfu",
            max_clients: 10_000,
            ..NodeFacts::default()
        };
        let (bytes_in_per_sec, bytes_out_per_sec) = (2_048.0, 1_536.0);
        let rates = Rates { ops_per_sec: 123.4, bytes_in_per_sec, bytes_out_per_sec };
        Reading {
            facts,
            counted: metrics.snapshot(),
            shards: vec![StoreStats::default(), FULL],
            pinned: Vec::new(),
            primary_keys: Vec::new(),
            rates,
            memory_peak_bytes: 2_097_152,
            loose_bytes: 24_576,
            incoming_bytes: 4_096,
            budget: Budget::default(),
            refusals: ByCause::NONE,
            expired_fields: 7,
            process: Process {
                resident_bytes: 4_194_304,
                cpu_user_seconds: 1.5,
                cpu_system_seconds: 0.25,
                ..Process::default()
            },
            workers: 1,
        }
    }

    fn number(value: &Value, path: &str) -> f64 {
        value.pointer(path).and_then(Value::as_f64).unwrap_or_else(|| panic!("{path}: {value}"))
    }

    #[test]
    fn stats_are_json_for_the_node_and_each_shard() {
        let text = json(&example());
        assert!(!text.contains('\n'));
        let value: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["node"]["version"], "0.1.0");
        assert_eq!(number(&value, "/node/uptime_seconds"), 90.0);
        assert_eq!(number(&value, "/global/operations"), 321.0);
        assert_eq!(number(&value, "/global/hit_ratio"), 0.75);
        assert_eq!(number(&value, "/global/memory/used_bytes"), 1_048_576.0);
        assert_eq!(number(&value, "/global/evictions"), 4.0);
        assert_eq!(number(&value, "/node/incoming_bytes"), 4_096.0);
        let p50 = number(&value, "/global/latency_us/p50");
        assert!((1.0..1.0 * 33.0 / 32.0).contains(&p50), "{p50}");
        assert!(number(&value, "/global/latency_us/p99.9") >= 100.0);
        assert_eq!(value["shards"].as_array().unwrap().len(), 2);
        assert_eq!(value["shards"][0]["hit_ratio"], Value::Null);
        assert_eq!(value["shards"][0]["latency_us"], Value::Null);
        for key in ["operations", "hits", "misses", "items", "expiries", "admissions"] {
            assert!(number(&value, &format!("/shards/1/{key}")) > 0.0, "{key}");
        }
        assert!(number(&value, "/shards/1/latency_us/p95") >= 1.0);
        assert_eq!(number(&value, "/shards/1/shard"), 1.0);
        assert_eq!(number(&value, "/commands/get/calls"), 301.0);
        assert_eq!(number(&value, "/commands/config|get/rejected"), 1.0);
        assert_eq!(number(&value, "/errors/OOM"), 1.0);
        assert_eq!(number(&value, "/clients/connected"), 2.0);
        assert_eq!(number(&value, "/network/bytes_in_per_second"), 2_048.0);
    }

    #[test]
    fn stats_are_as_recorded() {
        let text = json(&example()).replace("},", "},\n");
        let golden = include_str!("stats_golden.txt").trim_end();
        assert_eq!(text, golden, "STATS has changed; if that is meant, record it:\n{text}");
    }

    #[test]
    fn a_reset_hides_what_was_before() {
        let engine = Arc::new(Engine::new(&EngineOptions { shards: 2, ..Default::default() }));
        let metrics = Arc::new(Metrics::new(1, TABLE));
        let statistics = Statistics::new(StatsReader::new(engine), Arc::clone(&metrics));
        metrics.worker(0).calls(CommandIndex(0), 5, 100);
        assert_eq!(statistics.reading(NodeFacts::default()).counted.commands_processed, 5);
        statistics.reset();
        metrics.worker(0).calls(CommandIndex(0), 2, 100);
        assert_eq!(statistics.reading(NodeFacts::default()).counted.commands_processed, 2);
        assert_eq!(statistics.snapshot().latency().count(), 2);
        assert_eq!(metrics.snapshot().commands_processed, 7);
        assert_eq!(statistics.reading(NodeFacts::default()).shards.len(), 2);
    }

    #[test]
    fn a_ratio_of_nothing_is_none() {
        assert_eq!(hit_ratio(0, 0), None);
        assert_eq!(hit_ratio(1, 3), Some(0.25));
    }
}

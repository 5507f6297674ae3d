//! Checks that no metric changes its name, labels, type or value, with an invented node whose
//! numbers differ from each other.

use super::collector::families;
use cluster::database::Database;
use crabcache_common::insight::{Counts, Totals};
use crabcache_common::metrics::{
    AccessFacts, CommandIndex, Commands, Failure, FollowerFacts, Groups, LoadFacts, LogFacts,
    LogHealth, Metrics, NodeFacts, Process, Rates, Reading, RecoveryFacts, SaveFacts, SeenCluster,
    StandbyFacts, StandbyGroups, SyncFacts, WriteAges,
};
use crabcache_engine::engine::{Budget, ByCause, StoreStats};
use prometheus::TextEncoder;
use std::collections::BTreeSet;

/// Types and samples, in alphabetical order. Not recorded are help texts and buckets.
const GOLDEN: &str = include_str!("metrics_golden.txt");

const TABLE: Commands = Commands {
    count: 3,
    name: |i| ["get", "set", "config|get"][usize::from(i.0)],
    family: |i| ["get", "set", "server"][usize::from(i.0)],
};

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

fn counters() -> Metrics {
    let metrics = Metrics::new(2, TABLE);
    let worker = metrics.worker(1);
    worker.batch(&[(CommandIndex(0), 90), (CommandIndex(1), 10)], 800);
    worker.rejected(Some(CommandIndex(2)));
    worker.failed(CommandIndex(1));
    worker.error("WRONGPASS invalid");
    worker.shard_run(1, 2, 100, Some(800));
    let outcomes = worker.outcomes(Database::SPREAD);
    outcomes.fail(Failure::OutOfMemory, 8001);
    outcomes.finish(4, 250_000_000);
    outcomes.delayed.set(8002);
    outcomes.waiting.set(8003);
    outcomes.oldest_wait_ms.set(8500);
    let all = [
        &worker.connections_accepted,
        &worker.connections_moved,
        &worker.connections_rejected,
        &worker.connections_timed_out,
        &worker.query_overflows,
        &worker.output_overflows,
        &worker.bytes_in,
        &worker.bytes_out,
        &worker.reads,
        &worker.writes,
        &worker.commands_forwarded,
        &worker.commands_of_others,
        &worker.batches,
        &worker.protocol_errors,
        &worker.auth_failures,
        &worker.upkeep_steps,
        &worker.connections_open,
        &worker.connections_blocked,
        &worker.buffer_bytes,
        &worker.input_bytes_max,
        &worker.output_bytes_max,
    ];
    (1001..).zip(all).for_each(|(n, counter)| counter.set(n));
    metrics
}

fn saves() -> SaveFacts {
    SaveFacts {
        last_unix: 1_700_000_050,
        is_there: true,
        changes: 2001,
        in_progress: true,
        last_ms: Some(2_500),
        count: 2002,
        rewrites: 2003,
        last_bytes: 2004,
        ..SaveFacts::default()
    }
}

fn log() -> LogFacts {
    LogFacts {
        policy: "sync",
        health: LogHealth::Well,
        written_bytes: 3001,
        syncs: 3002,
        slow_syncs: 3003,
        errors: 3004,
        unsynced_bytes: 3005,
        waiting_bytes: 3006,
        segments: 3007,
        bytes: 3008,
        recovery: Some(RecoveryFacts { millis: 3_500, records: 3009, items: 3010 }),
        load: LoadFacts { is_applying: true, bytes: 3011, bytes_total: 3012 },
        ..LogFacts::default()
    }
}

fn seen() -> SeenCluster {
    SeenCluster {
        leased: true,
        groups: Groups {
            total: 1024,
            without_primary: 6001,
            under_replicated: 6002,
            one_copy: 6003,
            moving: 6004,
            lost: 6005,
        },
        nodes_up: 6006,
        nodes_down: 6007,
        behind_ms: 1500,
        sync: Some(SyncFacts {
            groups: 6008,
            in_sync_min: 2,
            below_min_isr: 6009,
            commit_lag_ms: 750,
            ..SyncFacts::default()
        }),
    }
}

fn facts() -> NodeFacts {
    NodeFacts {
        version: "0.1.0",
        redis_version: "7.4.0",
        build_id: "00112233aabbccdd".into(),
        run_id: "0123456789abcdef0123456789abcdef01234567".into(),
        os: "Linux 6.1.0 x86_64".into(),
        process_id: 42,
        tcp_port: 7001,
        started_ms: 1_700_000_000_000,
        now_ms: 1_700_000_090_500,
        unix_ms: 1_700_000_090_500,
        system_memory_bytes: 8 << 30,
        max_memory_bytes: 6 << 30,
        max_items: 4001,
        policy: "allkeys-tinylfu",
        workers_active: 4002,
        max_clients: 4003,
        loading: true,
        saves: saves(),
        log: log(),
        backup_in_progress: true,
        backup_last_unix: 1_700_000_000,
        cluster_enabled: true,
        cluster: vec![("cluster_state", 1), ("cluster_slots_fail", 16)],
        records: 70,
        followers: vec![FollowerFacts {
            host: "10.0.0.2".into(),
            port: 7001,
            lag_records: 8,
            lag_ms: 2500,
        }],
        seen: Some(seen()),
        standby: Some(StandbyFacts {
            role: "standby".into(),
            groups: StandbyGroups { following: 6101, diverged: 6102, ..StandbyGroups::default() },
            lag_ms: 125,
            backlog_bytes: 6103,
            copies: 6104,
            ..StandbyFacts::default()
        }),
        findings: vec![("node_down".into(), "bad")],
        access: AccessFacts {
            denied: 7001,
            limited: 7002,
            failed_handshakes: 7003,
            client_expiry: Some(7004),
            node_expiry: Some(7005),
            ca_expiry: Some(7006),
            issuer_expiry: Some(7007),
            node_checksum: None,
            certificate_error: None,
            ignores_password: false,
        },
        quotas: [(Database::STANDALONE, 8004)].into(),
        write_ages: WriteAges { unlogged_ms: 125, unreplicated_ms: 250, uncommitted_ms: 750 },
        insight: vec![Totals {
            database: 0,
            estimated_misses: Some([9004, 9003, 9002, 9001]),
            dropped_events: 9005,
            prefixes: vec![("a\"b:".into(), Counts { keys: 9006, ..Counts::default() })],
        }],
        write_delay_ms: 50,
        slowlog_len: 4004,
        slowlog_last_id: 4005,
        slowlog_last_micros: 4006,
        ..NodeFacts::default()
    }
}

fn reading() -> Reading {
    Reading {
        facts: facts(),
        counted: counters().snapshot(),
        shards: vec![StoreStats { items: 7, ..StoreStats::default() }, FULL],
        pinned: Vec::new(),
        primary_keys: Vec::new(),
        rates: Rates::default(),
        memory_peak_bytes: 5001,
        loose_bytes: 5002,
        incoming_bytes: 5003,
        budget: Budget { limit: 1000, buffers: 10, working: 20, ..Budget::default() },
        refusals: ByCause::NONE,
        expired_fields: 7,
        process: Process {
            resident_bytes: 4_194_304,
            virtual_bytes: 5004,
            cpu_user_seconds: 1.5,
            cpu_system_seconds: 0.25,
            threads: 5005,
            open_files: 5006,
            open_files_max: 5007,
        },
        workers: 5008,
    }
}

#[test]
fn recorded_metrics_stay() {
    let text = TextEncoder::new().encode_to_string(&families(&reading(), true, true)).unwrap();
    let now: BTreeSet<&str> = text.lines().collect();
    let missing: Vec<&str> = GOLDEN.lines().filter(|line| !now.contains(line)).collect();
    assert!(missing.is_empty(), "dashboards may need {missing:#?}");
}

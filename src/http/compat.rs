//! Metrics under the names of redis_exporter, so that dashboards and alerts made for it work.

use super::collector::each_command;
use super::families::Families;
use crabcache_common::metrics::{FollowerFacts, KeyspaceFacts, METRICS, NodeFacts, Reading};

/// Adds them, except for those that are rows of [`METRICS`].
pub(super) fn families(out: &mut Families, reading: &Reading) {
    for metric in METRICS.iter().filter(|metric| (metric.is_shown)(reading)) {
        let help = match metric.label {
            Some((label, value)) => format!("Same as {}{{{label}=\"{value}\"}}.", metric.name),
            None => format!("Same as {}.", metric.name),
        };
        for name in metric.redis {
            out.add(name, &help, metric.is_counter, &[], metric.number(reading).as_f64());
        }
    }
    instance(out, &reading.facts);
    keyspace(out, reading);
    commands(out, reading);
    replicas(out, &reading.facts);
}

fn instance(out: &mut Families, facts: &NodeFacts) {
    let NodeFacts { redis_version, build_id, run_id, os, policy, .. } = facts;
    let (port, process) = (facts.tcp_port.to_string(), facts.process_id.to_string());
    let labels = [
        ("role", "master"),
        ("redis_version", *redis_version),
        ("redis_build_id", build_id),
        ("redis_mode", if facts.cluster_enabled { "cluster" } else { "standalone" }),
        ("os", os),
        ("maxmemory_policy", policy),
        ("tcp_port", &port),
        ("run_id", run_id),
        ("process_id", &process),
        ("master_replid", run_id),
    ];
    let help = "Information about the instance, as labels.";
    out.add("redis_instance_info", help, false, &labels, 1.0);
}

fn keyspace(out: &mut Families, reading: &Reading) {
    for (database, _) in reading.used_databases() {
        let KeyspaceFacts { keys, expiring_keys, mean_ttl_ms } = reading.keyspace(database);
        let name = format!("db{database}");
        let db = [("db", &*name)];
        out.add("redis_db_keys", "Keys, without those of replicas.", false, &db, keys as f64);
        let help = "Keys with a TTL, without those of replicas; estimated in a cluster.";
        out.add("redis_db_keys_expiring", help, false, &db, expiring_keys as f64);
        let help = "Average remaining TTL of keys that have one.";
        out.add("redis_db_avg_ttl_seconds", help, false, &db, mean_ttl_ms as f64 / 1000.0);
    }
}

fn commands(out: &mut Families, reading: &Reading) {
    let mut each = |name, help, number| each_command(out, reading, (name, "cmd"), help, number);
    each("redis_commands_total", "Executed commands.", |c| c.calls as f64);
    let help = "Time spent in commands.";
    each("redis_commands_duration_seconds_total", help, |c| c.nanos as f64 / 1e9);
    let help = "Commands rejected before execution.";
    each("redis_commands_rejected_calls_total", help, |c| c.rejected as f64);
    let help = "Commands that returned an error.";
    each("redis_commands_failed_calls_total", help, |c| c.failed as f64);
    for (code, count) in reading.counted.errors_by_code() {
        out.add("redis_errors_total", "Error replies.", true, &[("err", code)], count as f64);
    }
}

/// The cluster, and the nodes with replicas of groups that this one leads, as INFO shows them.
/// Offsets are numbers of log records.
fn replicas(out: &mut Families, facts: &NodeFacts) {
    for (name, value) in &facts.cluster {
        let help = "Same as in CLUSTER INFO; a state of 1 is ok.";
        out.add(&format!("redis_{name}"), help, false, &[], *value as f64);
    }
    for of in &facts.followers {
        let FollowerFacts { host, port, lag_records, lag_ms } = of;
        let port = port.to_string();
        let labels = [("slave_ip", &**host), ("slave_port", &port), ("slave_state", "online")];
        let offset = facts.records.saturating_sub(*lag_records) as f64;
        let help = "Replication offset of a replica node, in records.";
        out.add("redis_connected_slave_offset_bytes", help, false, &labels, offset);
        let help = "Replication lag of a replica node.";
        let lag = (lag_ms / 1000) as f64;
        out.add("redis_connected_slave_lag_seconds", help, false, &labels, lag);
    }
}

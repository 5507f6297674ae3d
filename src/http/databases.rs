//! Metrics with a label for each database, by its real number.

use super::families::Families;
use cluster::database::Database;
use crabcache_common::insight::{Counts, Totals};
use crabcache_common::metrics::{Failure, Outcomes, Reading};
use crabcache_engine::engine::StoreStats;
use crabcache_engine::limits::insight::SCALES;
use prometheus::proto::MetricType;

type Number<T> = fn(&T) -> u64;

/// Name, help text and source of each family.
const FAMILIES: [(&str, &str, Number<StoreStats>); 5] = [
    ("crabcache_db_items", "Keys per database, including those of replicas.", |s| s.items),
    ("crabcache_db_memory_used_bytes", "Memory used by data, per database.", |s| s.used_bytes),
    ("crabcache_db_hits_total", "Keyspace hits per database.", |s| s.hits),
    ("crabcache_db_misses_total", "Keyspace misses per database.", |s| s.misses),
    ("crabcache_db_evictions_total", "Keys evicted per database.", |s| s.evictions),
];

/// The same for the configured key prefixes.
const PREFIX_FAMILIES: [(&str, &str, Number<Counts>); 8] = [
    ("crabcache_prefix_keys", "Keys per prefix.", |c| c.keys),
    ("crabcache_prefix_bytes", "Memory used by keys, per prefix.", |c| c.bytes),
    ("crabcache_prefix_bytes_without_ttl", "Memory of keys without a TTL, per prefix.", |c| {
        c.bytes_without_ttl
    }),
    ("crabcache_prefix_hits_total", "Estimated hits per prefix.", |c| c.hits),
    ("crabcache_prefix_misses_total", "Estimated misses per prefix.", |c| c.misses),
    ("crabcache_prefix_writes_total", "Estimated writes per prefix.", |c| c.writes),
    ("crabcache_prefix_evictions_total", "Estimated evictions per prefix.", |c| c.evictions),
    ("crabcache_prefix_expiries_total", "Estimated expiries per prefix.", |c| c.expiries),
];

/// Adds the families for the databases in use, and the quotas.
pub(super) fn families(out: &mut Families, reading: &Reading) {
    for (database, shards) in reading.used_databases() {
        let number = database.to_string();
        for (name, help, source) in FAMILIES {
            let sum = shards.iter().map(source).sum::<u64>() as f64;
            out.add(name, help, name.ends_with("_total"), &[("db", &number)], sum);
        }
    }
    for (database, bytes) in &reading.facts.quotas {
        let (help, number) = ("Memory quota of a database.", database.to_string());
        out.add("crabcache_db_memory_max_bytes", help, false, &[("db", &number)], *bytes as f64);
    }
    outcomes(out, reading);
    reading.facts.insight.iter().for_each(|totals| insight(out, totals));
}

/// Adds the estimated misses of a database, and the numbers of its configured prefixes.
fn insight(out: &mut Families, totals: &Totals) {
    let number = totals.database.to_string();
    let db = ("db", number.as_str());
    for (scale, misses) in SCALES.iter().zip(totals.estimated_misses.into_iter().flatten()) {
        let help = "Estimated keyspace misses with this multiple of the memory.";
        let labels = [db, ("scale", &scale.to_string())];
        out.add("crabcache_estimated_misses_total", help, true, &labels, misses as f64);
    }
    let help = "Sampled accesses that were dropped before they were counted.";
    let dropped = totals.dropped_events as f64;
    out.add("crabcache_insight_dropped_events_total", help, true, &[db], dropped);
    for (prefix, counts) in &totals.prefixes {
        for (name, help, source) in PREFIX_FAMILIES {
            let labels = [db, ("prefix", prefix.as_str())];
            out.add(name, help, name.ends_with("_total"), &labels, source(counts) as f64);
        }
    }
}

/// Adds the outcomes of the databases that this node stores or that its clients have used.
fn outcomes(out: &mut Families, reading: &Reading) {
    let is_stored = |database| reading.used_databases().any(|(used, _)| used == database);
    let used: Vec<(String, &Outcomes)> = Database::all()
        .zip(&reading.counted.databases)
        .filter(|(database, outcomes)| outcomes.is_used() || is_stored(*database))
        .map(|(database, outcomes)| (database.to_string(), outcomes))
        .collect();
    for (number, outcomes) in &used {
        let db = ("db", number.as_str());
        for failure in Failure::ALL {
            let help = "Commands that failed for a reason on the server's side, by error code.";
            let (labels, count) = ([db, ("code", failure.code())], outcomes.failed(failure));
            out.add("crabcache_db_failed_commands_total", help, true, &labels, count as f64);
        }
        let help = "Commands that waited for the server for at least a second.";
        out.add("crabcache_db_delayed_commands_total", help, true, &[db], outcomes.delayed as f64);
        let help = "Clients that have been waiting for the server for at least a second.";
        out.add("crabcache_db_waiting_clients", help, false, &[db], outcomes.waiting as f64);
        let help = "The longest current wait for the server, if it is at least a second.";
        let seconds = outcomes.oldest_wait_ms as f64 / 1000.0;
        out.add("crabcache_db_oldest_wait_seconds", help, false, &[db], seconds);
    }
    let help = "Time from request to reply, including forwarding, commit and fsync.";
    let mut family =
        out.begin("crabcache_db_request_duration_seconds", help, MetricType::HISTOGRAM);
    for (number, outcomes) in &used {
        family.latency(&[("db", number)], &outcomes.latency);
    }
}

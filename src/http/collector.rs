//! Collects the metrics for `/metrics`: `crabcache_*`, process metrics, and `redis_*` for
//! dashboards made for redis_exporter. Totals are computed at each scrape; no metric has a label
//! per key or client.

use super::HttpState;
use super::compat;
use super::families::Families;
use crabcache_common::metrics::{
    CommandTotals, Detail, LogHealth, METRICS, Reading, RequestCounts,
};
use crabcache_common::vitals::CODES;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{MetricFamily, MetricType};
use std::collections::HashMap;
use std::sync::atomic::Ordering;

/// Collects all metrics of a node.
pub(super) struct NodeCollector {
    state: HttpState,
    /// The registry identifies the collector by the metrics that it names. One is enough.
    desc: Desc,
}

impl NodeCollector {
    /// Collects from `state`.
    ///
    /// # Errors
    /// None in practice: the name is a fixed and valid one.
    pub(super) fn new(state: HttpState) -> Result<NodeCollector, prometheus::Error> {
        let help = "Version of CrabCache, as a label".to_owned();
        let desc = Desc::new("crabcache_info".to_owned(), help, Vec::new(), HashMap::new())?;
        Ok(NodeCollector { state, desc })
    }
}

impl Collector for NodeCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let HttpState { stats, metrics, facts, ready, redis_compat, .. } = &self.state;
        let reading = Reading::now(stats, metrics, facts(), Detail::Full);
        let mut all = families(&reading, ready.load(Ordering::Acquire), redis_compat());
        all.extend(requests(&metrics.requests));
        all
    }
}

fn requests(counts: &RequestCounts) -> Vec<MetricFamily> {
    let (mut out, help) = (Families::default(), "Requests of the REST API.");
    for ((endpoint, status), count) in counts.all() {
        let labels = [("endpoint", endpoint), ("status", &status.to_string())];
        out.add("crabcache_http_requests_total", help, true, &labels, count as f64);
    }
    out.into_vec()
}

/// All metrics, with those of redis_exporter if `redis_compat`.
pub(super) fn families(reading: &Reading, ready: bool, redis_compat: bool) -> Vec<MetricFamily> {
    let mut out = Families::default();
    for metric in METRICS.iter().filter(|metric| (metric.is_shown)(reading)) {
        if redis_compat || !metric.name.starts_with("redis_") {
            let number = metric.number(reading).as_f64();
            out.add(metric.name, metric.help, metric.is_counter, metric.label.as_slice(), number);
        }
    }
    let labels = [("version", reading.facts.version), ("policy", reading.facts.policy)];
    out.add("crabcache_info", "Version and eviction policy, as labels.", false, &labels, 1.0);
    let ready = f64::from(u8::from(ready));
    out.add("crabcache_ready", "Whether the node accepts clients.", false, &[], ready);
    findings(&mut out, reading);
    commands(&mut out, reading);
    shards(&mut out, reading);
    super::databases::families(&mut out, reading);
    if reading.facts.log.health != LogHealth::Off {
        log(&mut out, reading);
    }
    if redis_compat {
        compat::families(&mut out, reading);
    }
    out.into_vec()
}

/// All findings from the start, so that an alert sees them begin.
fn findings(out: &mut Families, reading: &Reading) {
    let help = "Whether the node reports this finding about itself or its cluster; see \
        docs/operate/playbooks.md.";
    for (code, level) in CODES {
        let is_found = reading.facts.findings.iter().any(|(found, _)| found == code);
        let labels = [("code", code), ("level", level.name())];
        out.add("crabcache_finding", help, false, &labels, f64::from(u8::from(is_found)));
    }
}

fn commands(out: &mut Families, reading: &Reading) {
    let mut each = |name, help, number| each_command(out, reading, (name, "command"), help, number);
    each("crabcache_commands_total", "Executed commands.", |c| c.calls as f64);
    each("crabcache_commands_failed_total", "Commands that returned an error.", |c| {
        c.failed as f64
    });
    let help = "Commands rejected before execution.";
    each("crabcache_commands_rejected_total", help, |c| c.rejected as f64);
    let help = "Execution time of commands, by family.";
    let mut family = out.begin("crabcache_command_duration_seconds", help, MetricType::HISTOGRAM);
    for (name, latency) in &reading.counted.latency_by_family() {
        family.latency(&[("family", name)], latency);
    }
    for (code, count) in reading.counted.errors_by_code() {
        let labels = [("code", code)];
        out.add("crabcache_errors_total", "Error replies, by code.", true, &labels, count as f64);
    }
}

/// Adds a counter with a label for each command in use.
pub(super) fn each_command(
    out: &mut Families,
    reading: &Reading,
    (name, label): (&str, &str),
    help: &str,
    number: fn(&CommandTotals) -> f64,
) {
    let mut family = out.begin(name, help, MetricType::COUNTER);
    for (command, totals) in reading.counted.used_commands() {
        family.count(&[(label, command)], number(totals));
    }
}

fn shards(out: &mut Families, reading: &Reading) {
    for (i, shard) in reading.shards.iter().enumerate() {
        let number = i.to_string();
        let labels = [("shard", &*number)];
        let items = shard.items as f64;
        out.add("crabcache_shard_items", "Keys per shard.", false, &labels, items);
        let help = "Memory used by data, per shard.";
        let used = shard.used_bytes as f64;
        out.add("crabcache_shard_memory_used_bytes", help, false, &labels, used);
        if let Some(counted) = reading.counted.shards.get(i) {
            let help = "Commands executed on each shard.";
            let operations = counted.operations as f64;
            out.add("crabcache_shard_operations_total", help, true, &labels, operations);
        }
    }
}

fn log(out: &mut Families, reading: &Reading) {
    let log = &reading.facts.log;
    for state in ["loading", "ok", "failing", "given_up"] {
        let is_current = f64::from(u8::from(state == log.health.name()));
        let help = "State of the WAL: 1 for the current state.";
        out.add("crabcache_wal_state", help, false, &[("state", state)], is_current);
    }
    let help = "WAL fsync latency.";
    out.begin("crabcache_wal_sync_duration_seconds", help, MetricType::HISTOGRAM)
        .latency(&[], &log.sync_latency);
}

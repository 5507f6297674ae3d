//! What a node reports about itself to others, and the view of all nodes that is made from it.

use super::history::rounded;
use super::{Finding, History, Level, Series, headline};
use crate::metrics::{Groups, StandbyFacts};
use serde::{Deserialize, Serialize};

/// A node's report about itself. Fields that a node of another version does not send are empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    /// Its number; 0 without a cluster.
    pub id: u64,
    /// Address for clients.
    pub address: String,
    /// Address of its dashboard; empty if there is none for others.
    pub page: String,
    /// Version of CrabCache.
    pub version: String,
    /// Seconds since its start.
    pub uptime_s: u64,
    /// Number of items.
    pub items: u64,
    /// The swaps that it has advised or started as the leader.
    pub swaps: Vec<super::SwapReport>,
    /// Current memory of the data in bytes; `None` before the first sample.
    pub memory: Option<u64>,
    /// Memory limit of the data in bytes; 0: none.
    pub memory_max: u64,
    /// Most connections allowed.
    pub clients_max: u64,
    /// Processor cores in use.
    pub cpu: f32,
    /// Its clients' recent commands per second, by database; `None` before the second sample.
    pub database_ops: Option<Vec<f32>>,
    /// Lines of the last ten minutes.
    pub lines: Lines,
    /// Its part in a pair of clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyFacts>,
    /// What it found out about itself.
    pub findings: Vec<Finding>,
}

/// The lines of the overview: points of the last ten minutes, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Lines {
    /// Commands a second from clients.
    pub ops: Vec<f32>,
    /// Commands a second that other nodes have forwarded.
    pub peer_ops: Vec<f32>,
    /// 99th percentile of the execution time of reads and writes in microseconds.
    pub p99_us: Vec<f32>,
    /// 99th percentile of the time from a request to its reply in microseconds.
    pub client_p99_us: Vec<f32>,
    /// Reads a second that found an item.
    pub hits: Vec<f32>,
    /// Reads a second that found none.
    pub misses: Vec<f32>,
    /// Memory of the data in bytes; of several nodes, percent of the limit on the fullest.
    pub memory: Vec<f32>,
    /// Connected clients.
    pub clients: Vec<f32>,
}

/// The cluster at a glance, or a node without one.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Overview {
    /// Time of the answer, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The node that answers; 0 without a cluster.
    pub asked: u64,
    /// Start of the cluster's ID; empty without one.
    pub cluster: String,
    /// Copies of each item.
    pub copies: u32,
    /// The advised or recent swaps, the newest first.
    pub swaps: Vec<super::SwapReport>,
    /// The synchronous databases.
    pub sync_databases: Vec<u8>,
    /// Their groups, if there are any.
    pub sync: Option<super::SyncFacts>,
    /// The cluster's pair, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyFacts>,
    /// Whether all is well: `well`, `attention` or `bad`.
    pub state: &'static str,
    /// What operators should know, the most urgent first.
    pub findings: Vec<Finding>,
    /// Lines of all nodes together.
    pub total: Lines,
    /// The nodes.
    pub nodes: Vec<Row>,
    /// Numbers of groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Groups>,
}

/// A node in the overview.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Row {
    /// Its number; 0 without a cluster.
    pub id: u64,
    /// Its zone.
    pub zone: String,
    /// `up`, `down`, or what it is doing.
    pub state: String,
    /// Whether it has reported recently. Otherwise its numbers are not known.
    pub known: bool,
    /// Groups that it leads.
    pub primaries: u32,
    /// Groups of which it has a complete copy.
    pub copies: u32,
    /// How far its replicas are behind, in milliseconds; `None` if there are none.
    pub behind_ms: Option<u64>,
    /// Commands a second over the last ten minutes.
    pub ops: Vec<f32>,
    /// 99th percentile of the execution time of reads and writes in microseconds.
    pub p99_us: f32,
    /// 99th percentile of the time from a request to its reply in microseconds, if it is known.
    pub client_p99_us: Option<f32>,
    /// Processor cores in use, if that is known.
    pub cpu: Option<f32>,
    /// Share of reads that found an item; `None` if there were none.
    pub hit_ratio: Option<f32>,
    /// Memory of the data in bytes.
    pub memory: f32,
    /// Connected clients.
    pub clients: f32,
    /// Its report; only the parts that do not change quickly.
    #[serde(flatten)]
    pub vitals: Still,
}

/// Parts of a report that the overview shows as they are.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Still {
    address: String,
    page: String,
    version: String,
    uptime_s: u64,
    items: u64,
    memory_max: u64,
    clients_max: u64,
}

/// A node's version, memory and load in CRABCACHE STATUS. What it has not reported is `None`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeUsage {
    /// Version of CrabCache.
    pub version: Option<String>,
    /// Keys that it stores, including replicas.
    pub keys: Option<u64>,
    /// Memory of the data.
    pub memory_bytes: Option<u64>,
    /// Its limit; 0: none.
    pub memory_max_bytes: Option<u64>,
    /// Commands a second, including those that other nodes have forwarded.
    pub ops: Option<f64>,
    /// Processor cores in use.
    pub cpu: Option<f64>,
    /// 99th percentile of the time from a request to its reply; 0 without requests.
    pub client_p99_us: Option<f64>,
}

impl NodeUsage {
    /// The latest numbers of a report.
    pub fn of(vitals: &Vitals) -> NodeUsage {
        let row = Row::default().with(vitals);
        let decimal = |number: f32| (f64::from(number) * 100.0).round() / 100.0;
        NodeUsage {
            version: Some(vitals.version.clone()),
            keys: Some(vitals.items),
            memory_bytes: Some(vitals.memory.unwrap_or(row.memory as u64)),
            memory_max_bytes: Some(vitals.memory_max),
            ops: row.ops.last().copied().map(decimal),
            cpu: row.cpu.map(decimal),
            client_p99_us: row.client_p99_us.map(decimal),
        }
    }
}

impl Lines {
    /// The lines of a node.
    pub fn of(history: &History) -> Lines {
        Lines {
            ops: history.line(Series::Ops),
            peer_ops: history.line(Series::PeerOps),
            p99_us: history.line(Series::P99),
            client_p99_us: history.line(Series::ClientP99),
            hits: history.line(Series::Hits),
            misses: history.line(Series::Misses),
            memory: history.line(Series::Memory),
            clients: history.line(Series::Clients),
        }
    }
}

impl Row {
    /// Adds what the node itself has reported.
    pub fn with(mut self, vitals: &Vitals) -> Row {
        let (lines, last) =
            (&vitals.lines, |line: &[f32]| line.last().copied().unwrap_or_default());
        let reads = last(&lines.hits) + last(&lines.misses);
        self.known = true;
        // The total counts a forwarded command once, but it is work for both nodes.
        self.ops = joined(&[&lines.ops, &lines.peer_ops], |a, b| a + b);
        self.p99_us = last(&lines.p99_us);
        self.client_p99_us = lines.client_p99_us.last().copied();
        self.cpu = Some(rounded(vitals.cpu));
        self.hit_ratio = (reads > 0.0).then(|| rounded(last(&lines.hits) / reads));
        self.memory = last(&lines.memory);
        self.clients = last(&lines.clients);
        self.vitals = Still {
            address: vitals.address.clone(),
            page: vitals.page.clone(),
            version: vitals.version.clone(),
            uptime_s: vitals.uptime_s,
            items: vitals.items,
            memory_max: vitals.memory_max,
            clients_max: vitals.clients_max,
        };
        self
    }
}

/// Completes an overview with the reports of its nodes.
pub fn overview(mut overview: Overview, reports: &[Vitals]) -> Overview {
    for row in &mut overview.nodes {
        if let Some(vitals) = reports.iter().find(|vitals| vitals.id == row.id) {
            *row = std::mem::take(row).with(vitals);
        }
    }
    overview.findings.extend(reports.iter().flat_map(|vitals| vitals.findings.clone()));
    overview.findings = headline(overview.findings);
    overview.state = match overview.findings.first().map(|first| first.level) {
        Some(Level::Bad) => "bad",
        Some(Level::Attention) => "attention",
        Some(Level::Notice) | None => "well",
    };
    overview.total = total(reports);
    overview.standby = StandbyFacts::sum(reports.iter().filter_map(|it| it.standby.as_ref()));
    overview.swaps = reports.iter().flat_map(|vitals| vitals.swaps.clone()).collect();
    overview
}

/// One line for all nodes: sums, but the worst of latency and memory.
fn total(reports: &[Vitals]) -> Lines {
    let join = |line: fn(&Lines) -> &Vec<f32>, join: fn(f32, f32) -> f32| {
        let lines: Vec<&Vec<f32>> = reports.iter().map(|vitals| line(&vitals.lines)).collect();
        joined(&lines, join)
    };
    let fullest: Vec<Vec<f32>> = reports.iter().filter_map(percent).collect();
    Lines {
        ops: join(|lines| &lines.ops, |a, b| a + b),
        peer_ops: join(|lines| &lines.peer_ops, |a, b| a + b),
        p99_us: join(|lines| &lines.p99_us, f32::max),
        client_p99_us: join(|lines| &lines.client_p99_us, f32::max),
        hits: join(|lines| &lines.hits, |a, b| a + b),
        misses: join(|lines| &lines.misses, |a, b| a + b),
        memory: joined(&fullest.iter().collect::<Vec<_>>(), f32::max),
        clients: join(|lines| &lines.clients, |a, b| a + b),
    }
}

/// Memory of a node relative to its limit; `None` without a limit.
fn percent(vitals: &Vitals) -> Option<Vec<f32>> {
    let max = vitals.memory_max as f32;
    let part = |bytes: &f32| rounded(bytes * 100.0 / max);
    (max > 0.0).then(|| vitals.lines.memory.iter().map(part).collect())
}

/// Joins lines that end at the same time and may begin at different ones.
fn joined(lines: &[&Vec<f32>], join: fn(f32, f32) -> f32) -> Vec<f32> {
    let longest = lines.iter().map(|line| line.len()).max().unwrap_or(0);
    let mut all: Vec<Option<f32>> = vec![None; longest];
    for line in lines {
        for (to, value) in all[longest - line.len()..].iter_mut().zip(*line) {
            *to = Some(to.map_or(*value, |sum| join(sum, *value)));
        }
    }
    all.into_iter().map(|sum| rounded(sum.unwrap_or_default())).collect()
}

#[cfg(test)]
mod tests {
    use super::{Lines, Overview, Row, Vitals, overview};
    use crate::vitals::Finding;

    fn report(id: u64, ops: &[f32], memory: f32) -> Vitals {
        let lines = Lines {
            ops: ops.to_vec(),
            peer_ops: vec![4.0],
            p99_us: vec![id as f32],
            client_p99_us: vec![7000.0],
            hits: vec![9.0],
            misses: vec![1.0],
            memory: vec![memory],
            clients: vec![5.0],
        };
        Vitals { id, memory_max: 200, lines, ..Vitals::default() }
    }

    #[test]
    fn nodes_are_joined_and_the_missing_one_is_known_as_such() {
        let rows = [1, 2, 3].map(|id| Row { id, ..Row::default() });
        let mut late = report(2, &[1.0, 2.0], 50.0);
        late.findings = vec![Finding::new("slow", Some(2), "node 2 is slow".into())];
        let reports = [report(1, &[10.0], 100.0), late];
        let seen = overview(Overview { nodes: rows.to_vec(), ..Overview::default() }, &reports);
        assert_eq!(seen.total.ops, [1.0, 12.0], "lines end together");
        assert_eq!(seen.nodes[1].ops, [1.0, 6.0], "a node also shows what it does for others");
        assert_eq!((seen.total.p99_us[0], seen.total.memory[0]), (2.0, 50.0));
        assert_eq!(seen.nodes.iter().map(|row| row.known).collect::<Vec<_>>(), [true, true, false]);
        assert_eq!((seen.state, seen.nodes[0].hit_ratio), ("attention", Some(0.9)));
    }

    #[test]
    fn reports_of_other_versions_can_be_read() {
        let known = r#"{"id":7,"lines":{"ops":[1]},"later":{"a":1}}"#;
        let vitals: Vitals = serde_json::from_str(known).expect("a report");
        assert_eq!((vitals.id, &vitals.lines.ops[..]), (7, &[1.0][..]));
    }
}

//! Structures that define the JSON of STATS.

use super::hit_ratio;
use crabcache_common::metrics::{
    CommandTotals, Distribution, Metric, Number, Part, Reading, ShardTotals, Source,
};
use crabcache_engine::engine::StoreStats;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;

/// The whole reply.
#[derive(Serialize)]
pub(super) struct Document<'a> {
    node: Node<'a>,
    global: Share,
    clients: Numbers,
    network: Network,
    commands: BTreeMap<&'static str, Command>,
    errors: &'a BTreeMap<Box<str>, u64>,
    shards: Vec<Share>,
}

/// The rows of a part of STATS in the table of metrics, by name.
struct Numbers(Vec<(&'static str, Number)>);

#[derive(Serialize)]
struct Node<'a> {
    version: &'a str,
    run_id: &'a str,
    process_id: u32,
    port: u16,
    uptime_seconds: u64,
    policy: &'a str,
    #[serde(flatten)]
    numbers: Numbers,
    operations_per_second: f64,
}

/// Numbers of the node or of one shard.
#[derive(Serialize)]
struct Share {
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<usize>,
    operations: u64,
    #[serde(flatten)]
    reads: Numbers,
    hit_ratio: Option<f64>,
    latency_us: Option<Latency>,
    #[serde(flatten)]
    items: Numbers,
    memory: Numbers,
    #[serde(flatten)]
    changes: Numbers,
}

#[derive(Serialize)]
struct Latency {
    p50: f64,
    p95: f64,
    p99: f64,
    #[serde(rename = "p99.9")]
    p99_9: f64,
    mean: f64,
}

#[derive(Serialize)]
struct Network {
    #[serde(flatten)]
    numbers: Numbers,
    bytes_in_per_second: f64,
    bytes_out_per_second: f64,
}

#[derive(Serialize)]
struct Command {
    calls: u64,
    failed: u64,
    rejected: u64,
    latency_us: Option<Latency>,
}

impl Serialize for Numbers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

impl Numbers {
    /// Those of the node.
    fn of_node(part: Part, reading: &Reading) -> Numbers {
        let numbers = Metric::of_stats(part).map(|(name, metric)| (name, metric.number(reading)));
        Numbers(numbers.collect())
    }

    /// Those of one shard.
    fn of_shard(part: Part, stats: &StoreStats) -> Numbers {
        let number = |(name, metric): (_, &Metric)| match metric.source {
            Source::EachShard(number) => Some((name, Number::Whole(number(stats)))),
            Source::Whole(_) | Source::Real(_) => None,
        };
        Numbers(Metric::of_stats(part).filter_map(number).collect())
    }
}

impl<'a> Document<'a> {
    /// Creates the reply from these numbers.
    pub(super) fn new(reading: &'a Reading) -> Document<'a> {
        let counted = &reading.counted;
        let commands = counted.used_commands().map(|(name, c)| (name, Command::new(c))).collect();
        let unseen = ShardTotals::default();
        let runs = |i: usize| counted.shards.get(i).unwrap_or(&unseen);
        let shards = reading.shards.iter().enumerate();
        Document {
            node: Node::new(reading),
            global: Share::node(reading),
            clients: Numbers::of_node(Part::Clients, reading),
            network: Network {
                numbers: Numbers::of_node(Part::Network, reading),
                bytes_in_per_second: reading.rates.bytes_in_per_sec,
                bytes_out_per_second: reading.rates.bytes_out_per_sec,
            },
            commands,
            errors: &counted.errors,
            shards: shards.map(|(i, stats)| Share::shard(i, stats, runs(i))).collect(),
        }
    }
}

impl<'a> Node<'a> {
    fn new(reading: &'a Reading) -> Node<'a> {
        let facts = &reading.facts;
        Node {
            version: facts.version,
            run_id: &facts.run_id,
            process_id: facts.process_id,
            port: facts.tcp_port,
            uptime_seconds: facts.uptime_seconds(),
            policy: facts.policy,
            numbers: Numbers::of_node(Part::Node, reading),
            operations_per_second: reading.rates.ops_per_sec,
        }
    }
}

impl Share {
    fn node(reading: &Reading) -> Share {
        let numbers = |part| Numbers::of_node(part, reading);
        let hits = hit_ratio(reading.sum(|s| s.hits), reading.sum(|s| s.misses));
        let counted = &reading.counted;
        Share::new(None, numbers, hits, (counted.commands_processed, &counted.latency()))
    }

    fn shard(number: usize, stats: &StoreStats, runs: &ShardTotals) -> Share {
        let numbers = |part| Numbers::of_shard(part, stats);
        let hits = hit_ratio(stats.hits, stats.misses);
        Share::new(Some(number), numbers, hits, (runs.operations, &runs.latency))
    }

    fn new(
        shard: Option<usize>,
        numbers: impl Fn(Part) -> Numbers,
        hit_ratio: Option<f64>,
        (operations, latency): (u64, &Distribution),
    ) -> Share {
        Share {
            shard,
            operations,
            reads: numbers(Part::Reads),
            hit_ratio,
            latency_us: Latency::new(latency),
            items: numbers(Part::Items),
            memory: numbers(Part::Memory),
            changes: numbers(Part::Changes),
        }
    }
}

impl Latency {
    /// `None` if nothing was measured.
    fn new(latency: &Distribution) -> Option<Latency> {
        let count = latency.count();
        let micros = |quantile| latency.quantile(quantile) as f64 / 1000.0;
        (count > 0).then(|| Latency {
            p50: micros(0.5),
            p95: micros(0.95),
            p99: micros(0.99),
            p99_9: micros(0.999),
            mean: (latency.sum() / count) as f64 / 1000.0,
        })
    }
}

impl Command {
    fn new(command: &CommandTotals) -> Command {
        Command {
            calls: command.calls,
            failed: command.failed,
            rejected: command.rejected,
            latency_us: Latency::new(&command.latency),
        }
    }
}

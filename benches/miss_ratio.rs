//! Compares the hit ratios that `insight` predicts for other sizes with those of engines that have
//! these sizes. Time is simulated and seeds are fixed, so every run gives the same result.

mod common;

use cluster::slot::Group;
use common::{Cell, EPOCH, Options, Report, Table};
use crabcache_common::insight::{self, Collector, Insight, Tally};
use crabcache_engine::engine::{Change, Engine, EngineOptions, Key, Listener, Policy, Store};
use crabcache_engine::limits::insight::SCALES;
use crabcache_protocol::command::{Time, Value};
use crabcache_tools::cli::bench::Trace;
use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

const TRACES: [(&str, &str); 5] = [
    ("OLTP", "arc/OLTP.lis.zst"),
    ("P3", "arc/P3.lis.zst"),
    ("w106", "block/w106.trace.xz"),
    ("orm-busy", "cache2k/orm-busy.trace.xz"),
    ("orm-night", "cache2k/orm-night.trace.xz"),
];
const SETUPS: [Setup; 4] = [
    Setup { name: "fixed", nodes: 1, has_mixed_sizes: false, has_ttl: false },
    Setup { name: "ttl", nodes: 1, has_mixed_sizes: false, has_ttl: true },
    Setup { name: "mixed", nodes: 1, has_mixed_sizes: true, has_ttl: false },
    Setup { name: "cluster", nodes: 3, has_mixed_sizes: true, has_ttl: false },
];
/// The cache holds this part of a trace's distinct keys.
const CACHED_PART: u64 = 10;
/// The TTL is this part of a trace's duration.
const TTL_PART: u64 = 20;
/// The memory limit of a node with mixed sizes.
const NODE_BYTES: u64 = 32 << 20;
/// Mixed sizes are log-uniform, and the largest is this many times the smallest.
const SIZE_RANGE: f64 = 100.0;
const REQUESTS_PER_TICK: usize = 1000;
const REQUESTS_PER_MS: u64 = 4;
/// With `--quick`, traces end after this many requests.
const QUICK_REQUESTS: usize = 1_000_000;

#[derive(Clone, Copy)]
struct Setup {
    name: &'static str,
    /// With several nodes, each key has one replica.
    nodes: usize,
    /// Whether memory is limited instead of the number of items.
    has_mixed_sizes: bool,
    has_ttl: bool,
}

fn main() {
    let options = Options::read(&["--traces", "--seed"]);
    let named = options.value("--traces").map(str::to_owned);
    let Some(dir) = named.or_else(|| std::env::var("CRABCACHE_TRACES").ok()) else {
        return println!("not run: no traces (--traces DIR or CRABCACHE_TRACES)");
    };
    let seed = options.value("--seed").map_or(1, |seed| seed.parse().expect("a numeric seed"));
    let requests = if options.quick { QUICK_REQUESTS } else { usize::MAX };
    let mut report = Report::new("miss_ratio");
    for setup in SETUPS.into_iter().filter(|setup| options.wants(setup.name)) {
        let title = format!("{}: real hit ratio in percent, and error of the estimate", setup.name);
        let columns = ["trace", "0.5x", "error", "1x", "error", "2x", "error", "4x", "error"];
        let (mut table, mut errors) = (Table::new(&title, &columns), Vec::new());
        for (name, file) in TRACES {
            let trace = Trace::open(&Path::new(&dir).join(file), None).expect(file);
            let ids: Vec<u64> = trace.take(requests).map(|access| access.expect(file).id).collect();
            let cached = ids.iter().collect::<HashSet<_>>().len() as u64 / CACHED_PART;
            let tallies = SCALES.map(|scale| replay(&ids, setup, cached, scale, seed));
            let estimates = tallies[1].estimated_hit_ratios().expect("enough samples");
            let mut row = vec![Cell::text(name)];
            for ((scale, tally), estimate) in SCALES.into_iter().zip(tallies).zip(estimates) {
                let real = tally.hit_ratio().expect("reads");
                let error = 100.0 * (estimate - real);
                row.extend([Cell::Number(100.0 * real, 1), Cell::Signed(error, 1)]);
                errors.extend((scale != 1.0).then_some(error.abs()));
            }
            table.row(row);
        }
        report.table(table);
        let mean = errors.iter().sum::<f64>() / errors.len() as f64;
        let worst = errors.into_iter().fold(0.0, f64::max);
        report.remark(format!("{}: mean error {mean:.1} points, worst {worst:.1}.", setup.name));
    }
    report.print(options.json);
}

/// Replays a trace as cache-aside traffic, at `scale` times the size that holds `cached` keys.
fn replay(ids: &[u64], setup: Setup, cached: u64, scale: f64, hash_seed: u64) -> Tally {
    let options = EngineOptions {
        shards: 2,
        hash_seed,
        max_memory: setup.has_mixed_sizes.then_some((scale * NODE_BYTES as f64) as u64),
        max_items: (!setup.has_mixed_sizes).then_some((scale * cached as f64) as u64),
        policy: Policy::CacheEntries,
    };
    let cluster = Cluster::new(setup.nodes, &options);
    let insights: Vec<_> = cluster.engines.iter().map(|_| Insight::new(true, &[])).collect();
    let nodes = insights.iter().zip(&cluster.engines);
    let mut collectors: Vec<_> = nodes.map(|(it, engine)| Collector::new(it, engine, 0)).collect();
    let mut tick = |ms: u64| {
        for (collector, engine) in collectors.iter_mut().zip(&cluster.engines) {
            for shard in engine.own_shards() {
                while engine.lock(shard).store().upkeep(Time(EPOCH.0 + ms)) {}
            }
            engine.rebalance();
            collector.tick(ms);
            engine.set_overhead_bytes(collector.bytes());
        }
    };
    let mean_len = NODE_BYTES * setup.nodes as u64 / setup.nodes.min(2) as u64 / cached;
    let shortest = mean_len as f64 * SIZE_RANGE.ln() / (SIZE_RANGE - 1.0);
    let value = vec![0; (shortest * SIZE_RANGE) as usize];
    let duration_ms = ids.len() as u64 / REQUESTS_PER_MS;
    for (index, id) in ids.iter().enumerate() {
        let ms = index as u64 / REQUESTS_PER_MS;
        if index % REQUESTS_PER_TICK == 0 {
            tick(ms);
        }
        let (name, now) = (id.to_le_bytes(), Time(EPOCH.0 + ms));
        let key = cluster.engines[0].key(&name);
        if !cluster.get(&key, now) {
            let len = shortest * SIZE_RANGE.powf((key.hash >> 48) as f64 / 65536.0);
            let len = if setup.has_mixed_sizes { len as usize } else { 0 };
            let deadline = setup.has_ttl.then_some(Time(now.0 + duration_ms / TTL_PART));
            cluster.set(&key, &value[..len], deadline, now);
        }
    }
    tick(duration_ms);
    let mut sum = insight::Report::default();
    insights.iter().for_each(|insight| sum.merge(insight.report(None)));
    sum.databases[0].curve.as_ref().expect("a curve").day
}

/// Engines whose replicas repeat the writes and evictions of their primaries at once.
struct Cluster {
    engines: Vec<Engine>,
    evicted: Arc<EvictedKeys>,
}

#[derive(Debug, Default)]
struct EvictedKeys(Mutex<Vec<Vec<u8>>>);

impl Listener for EvictedKeys {
    fn changed(&self, key: &[u8], change: Change) {
        if change == Change::Evicted {
            self.0.lock().expect("no panic").push(key.to_vec());
        }
    }

    fn emptied(&self, _: Group) {}
}

impl Cluster {
    fn new(nodes: usize, options: &EngineOptions) -> Cluster {
        let engines = (0..nodes).map(|_| Engine::new(options)).collect();
        let cluster = Cluster { engines, evicted: Arc::default() };
        let listener: Arc<dyn Listener> = cluster.evicted.clone();
        for (node, engine) in cluster.engines.iter().enumerate().filter(|_| nodes > 1) {
            engine.add_listener(&listener);
            let others = Group::with_pinned().filter(|group| cluster.holders(*group)[0] != node);
            others.for_each(|group| engine.become_replica(group));
        }
        cluster
    }

    /// The nodes with the primary and the replica of a group.
    fn holders(&self, group: Group) -> [usize; 2] {
        let (number, nodes) = (usize::from(group.number()), self.engines.len());
        [number % nodes, (number + 1 + number / 2 % 2) % nodes]
    }

    fn with_store<T>(&self, copy: usize, key: &Key<'_>, act: impl FnOnce(&mut Store) -> T) -> T {
        let engine = &self.engines[self.holders(key.group())[copy]];
        act(engine.lock(engine.shard_of(key)).store())
    }

    fn get(&self, key: &Key<'_>, now: Time) -> bool {
        self.with_store(0, key, |store| store.get(key, now).is_some())
    }

    fn set(&self, key: &Key<'_>, value: &[u8], deadline: Option<Time>, now: Time) {
        for copy in 0..self.engines.len().min(2) {
            let evicted = std::mem::take(&mut *self.evicted.0.lock().expect("no panic"));
            for key in evicted.iter().map(|name| self.engines[0].key(name)) {
                self.with_store(1, &key, |store| store.remove(&key, now));
            }
            self.with_store(copy, key, |store| store.set(key, Value::Slice(value), deadline, now))
                .expect("space in a cache");
        }
    }
}

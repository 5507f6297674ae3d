//! Tests the collector on real engines with a simulated clock.

use super::{Advice, Collector, Counts, Curve, Insight, Report, Tally};
use cluster::record::Epoch;
use cluster::slot::Group;
use crabcache_engine::engine::{Engine, EngineOptions, Key, Policy, Store};
use crabcache_engine::limits::insight::SCALES;
use crabcache_protocol::command::{Time, Value};

const MIB: u64 = 1 << 20;
const OPERATIONS_PER_MS: u64 = 20;

struct Node {
    engine: &'static Engine,
    insight: &'static Insight,
    collector: Collector<'static>,
    operations: u64,
    next_tick: u64,
    random: u64,
}

impl Node {
    fn new(policy: Policy, max_memory: Option<u64>, max_items: Option<u64>) -> Node {
        let options = EngineOptions { shards: 2, hash_seed: 7, max_memory, max_items, policy };
        let engine = Box::leak(Box::new(Engine::new(&options)));
        let insight = Box::leak(Box::new(Insight::new(true, &[])));
        let mut collector = Collector::new(insight, engine, 0);
        collector.tick(0);
        Node { engine, insight, collector, operations: 0, next_tick: 0, random: 1 }
    }

    fn with_items(max_items: u64) -> Node {
        Node::new(Policy::TinyLfu, None, Some(max_items))
    }

    fn now(&self) -> Time {
        Time(self.operations / OPERATIONS_PER_MS)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_mul(6364136223846793005).wrapping_add(1);
        (self.random >> 33) % end
    }

    fn pass(&mut self, ms: u64) {
        self.operations += ms * OPERATIONS_PER_MS;
        self.next_tick = self.operations + 1000;
        for shard in self.engine.own_shards() {
            while self.engine.lock(shard).store().upkeep(self.now()) {}
        }
        self.engine.rebalance();
        self.collector.tick(self.now().0);
        self.collector.step(self.now(), self.now().0);
    }

    fn act<T>(&mut self, name: &str, act: impl FnOnce(&mut Store, &Key<'_>, Time) -> T) -> T {
        self.operations += 1;
        if self.operations >= self.next_tick {
            self.pass(0);
        }
        let key = self.engine.key(name.as_bytes());
        act(self.engine.lock(self.engine.shard_of(&key)).store(), &key, self.now())
    }

    fn get(&mut self, name: &str) -> bool {
        self.act(name, |store, key, now| store.get(key, now).is_some())
    }

    fn set(&mut self, name: &str, len: usize, ttl_ms: Option<u64>) {
        self.act(name, |store, key, now| {
            let deadline = ttl_ms.map(|ms| Time(now.0 + ms));
            store.set(key, Value::Slice(&vec![0; len]), deadline, now).expect("space");
        });
    }

    /// Reads keys of uneven popularity, and stores those that are missing.
    fn cache_aside(&mut self, reads: u64, keys: u64, ttl_ms: Option<u64>) {
        for _ in 0..reads {
            let end = self.below(keys) + 1;
            let name = format!("page:{}", self.below(end));
            if self.get(&name) {
                // The clock must not depend on the hit ratio.
                self.operations += 1;
            } else {
                self.set(&name, 8, ttl_ms);
            }
        }
    }

    fn report(&mut self) -> Report {
        loop {
            self.pass(250);
            let report = self.insight.report(None);
            if !report.is_walking {
                return report;
            }
        }
    }

    fn curve(&mut self) -> Curve {
        self.pass(0);
        self.insight.report(None).databases[0].curve.clone().expect("a curve")
    }
}

fn row(report: &Report, name: &str) -> Counts {
    let mut rows = report.databases[0].prefixes.iter();
    rows.find(|row| row.name == name.as_bytes()).expect(name).counts
}

#[test]
fn memory_adds_up_across_nodes_and_after_a_failover() {
    let mut nodes = [(); 2].map(|()| Node::new(Policy::NoEviction, None, None));
    let mut sum = Report::default();
    for (index, node) in (0..).zip(&mut nodes) {
        let followed = Group::with_pinned().filter(|group| group.number() % 2 == index);
        followed.for_each(|group| node.engine.become_replica(group));
        (0..3000)
            .for_each(|i| node.set(&format!("user:{i}:cart"), 50, (i < 1000).then_some(1 << 40)));
        node.set("huge", 1 << 20, None);
        let json = serde_json::to_string(&node.report()).unwrap();
        sum.merge(serde_json::from_str(&json).unwrap());
    }
    let [survivor, _] = &mut nodes;
    let usage = |i| survivor.act(&format!("user:{i}:cart"), |it, key, now| it.item_bytes(key, now));
    let bytes: u64 = (0..3000).filter_map(usage).sum();
    assert!(sum.databases[0].replica_bytes.abs_diff(bytes + MIB) < MIB / 50);
    Group::with_pinned().for_each(|group| survivor.engine.become_primary(group, Epoch(2), Time(0)));
    for report in [sum, survivor.report()] {
        let (carts, largest) = (row(&report, "user:*:cart"), &report.databases[0].largest);
        assert_eq!((carts.keys, carts.keys_without_ttl, carts.bytes), (3000, 2000, bytes));
        assert_eq!((largest.len(), &*largest[0].name), (20, &b"huge"[..]));
    }
}

#[test]
fn rows_are_limited_and_totals_still_add_up() {
    let mut node = Node::new(Policy::NoEviction, None, None);
    for (first, second) in ('a'..='t').flat_map(|a| ('a'..='t').map(move |b| (a, b))) {
        node.set(&format!("{first}:{second}"), 1, None);
    }
    let database = &node.report().databases[0];
    assert_eq!((database.prefixes.len(), database.total().keys), (256, 400));
}

#[test]
fn traffic_is_unbiased_by_patterns_and_full_buffers_and_is_forgotten() {
    let mut node = Node::new(Policy::NoEviction, None, None);
    node.insight.configure(true, &["{a}hit".into()]);
    node.set("{a}hit", 1, None);
    let absent = node.engine.key(b"{a}miss");
    node.act("{a}hit", |store, key, now| {
        (0..200_000).flat_map(|_| [key, &absent]).for_each(|key| _ = store.get(key, now));
    });
    let report = node.report();
    let (hits, misses) = (row(&report, "{a}hit*").hits, row(&report, "{a}miss").misses);
    assert!(hits.abs_diff(200_000).max(misses.abs_diff(200_000)) < 25_000, "{hits} {misses}");
    node.pass(11 * 60 * 1000);
    assert_eq!(node.report().databases[0].total().reads(), 0);
    let exported = &node.insight.totals()[0].prefixes;
    assert_eq!((exported.len(), exported[0].1.keys, exported[0].1.hits), (1, 1, hits));
}

#[test]
fn predictions_match_resized_engines() {
    for (policy, ttl_ms) in testkit::shortened([
        (Policy::TinyLfu, None),
        (Policy::TinyLfu, Some(2000)),
        (Policy::AllKeysLru, None),
        (Policy::AllKeysLfu, None),
    ]) {
        let curves = SCALES.map(|scale| {
            let mut node = Node::new(policy, None, Some((scale * 6000.0) as u64));
            node.cache_aside(120_000, 40_000, ttl_ms);
            node.curve()
        });
        let real = curves.each_ref().map(|curve| curve.hour.hit_ratio().unwrap());
        let predicted = curves[1].hour.estimated_hit_ratios().unwrap();
        let is_near = real.iter().zip(predicted).all(|(real, it)| (real - it).abs() < 0.03);
        assert!(is_near, "{policy:?} {ttl_ms:?}: {real:?} {predicted:?}");
        assert!(matches!(curves[1].advice(), Advice::Grow { scale: 2, .. }));
    }
}

#[test]
fn expired_absent_and_deleted_keys_are_no_reason_to_grow() {
    let mut node = Node::new(Policy::AllKeysLru, None, Some(4000));
    for i in 0..50_000_u64 {
        node.cache_aside(1, 500, Some(100));
        node.get(&format!("absent:{}", i % 5000));
        // These two are evicted long before they are deleted or expire.
        node.set(&format!("deleted:{i}"), 8, None);
        node.set(&format!("expired:{i}"), 8, Some(1000));
        let old = i.wrapping_sub(4000);
        node.act(&format!("deleted:{old}"), |store, key, now| store.remove(key, now));
        node.get(&format!("deleted:{old}"));
        node.get(&format!("expired:{old}"));
        if i % 1000 == 0 {
            assert_eq!(node.curve().hour.avoidable_misses, [0; 4]);
        }
    }
    assert_eq!(node.curve().advice(), Advice::Keep);
}

#[test]
fn a_flush_empties_the_miniatures() {
    let mut node = Node::with_items(400);
    (0..2000).for_each(|i| node.set(&format!("old:{i}"), 8, None));
    // The next tick comes after the refill. One that found no keys would end the simulation.
    node.pass(0);
    node.engine.own_shards().for_each(|shard| node.engine.lock(shard).store().clear());
    (0..400).for_each(|i| node.set(&format!("new:{i}"), 8, None));
    (0..2000).for_each(|i| _ = node.get(&format!("old:{i}")));
    let hour = node.curve().hour;
    assert!(hour.events > 2000);
    assert_eq!(hour.estimated_misses, [2000; 4]);
}

#[test]
fn memory_is_allocated_late_bounded_and_freed() {
    let mut node = Node::new(Policy::TinyLfu, Some(32 * MIB), None);
    node.cache_aside(5000, 100, None);
    assert_eq!((node.curve().advice(), node.collector.bytes()), (Advice::Keep, 0));
    assert_eq!(node.collector.step(node.now(), node.now().0), None, "no extra wake-ups");
    for i in 0..400_000 {
        node.set(&format!("key:{i}"), if i < 40_000 { 1000 } else { 500 }, None);
        assert!(node.collector.bytes() < 3 * MIB / 2);
    }
    assert!(node.collector.bytes() > MIB);
    node.insight.configure(false, &[]);
    assert_eq!((node.report(), node.collector.bytes()), (Report::default(), 0));
    assert_eq!(node.insight.totals(), []);
}

#[test]
fn the_curve_follows_time_limit_and_policy() {
    let mut node = Node::with_items(1000);
    node.cache_aside(10_000, 5000, None);
    node.pass(0);
    node.pass(2 * 60 * 60 * 1000);
    assert_eq!((node.curve().hour.reads, node.curve().day.reads), (0, 10_000));
    let exported = node.insight.totals();
    node.engine.set_limits(None, Some(2000));
    assert_eq!((node.curve().day.reads, node.insight.totals()), (0, exported));
    node.engine.set_policy(Policy::VolatileTtl);
    assert_eq!(node.report().databases[0].curve, None);
}

#[test]
fn the_curve_states_the_period_since_a_failover() {
    let mut node = Node::with_items(1000);
    let followed = || Group::all().filter(|group| group.number() % 2 == 0);
    followed().for_each(|group| node.engine.become_replica(group));
    node.pass(0);
    node.pass(600_000);
    let mut sum = node.curve();
    followed().for_each(|group| node.engine.become_primary(group, Epoch(2), Time(0)));
    node.pass(0);
    node.pass(5000);
    assert_eq!(node.curve().counted_ms, Some([5000; 2]));
    sum.add(&node.curve());
    sum.add(&Curve::default());
    assert_eq!(sum.counted_ms, Some([5000, 600_000]));
}

#[test]
fn a_hot_key_drops_no_events_but_a_flood_does() {
    let mut node = Node::with_items(1000);
    node.cache_aside(10_000, 5000, None);
    node.act("hot", |store, key, now| {
        for _ in 0..10_000 {
            store.set(key, Value::Slice(b"1"), None, now).unwrap();
            store.get(key, now);
        }
    });
    assert_eq!(node.curve().hour.dropped_events, 0);
    let engine = node.engine;
    node.act("hot", |store, _, now| {
        (0..10_000).for_each(|i| _ = store.get(&engine.key(format!("{{hot}}{i}").as_bytes()), now));
    });
    assert_eq!(node.curve().advice(), Advice::EventsDropped);
}

#[test]
fn advice_needs_a_trustworthy_curve() {
    let hour = Tally {
        reads: 1000,
        misses: 200,
        sampled_reads: 500,
        estimated_misses: [400, 200, 100, 50],
        avoidable_misses: [0, 0, 110, 150],
        ..Tally::default()
    };
    let curve = |hour| Curve { hour, ..Curve::default() };
    let sentence = "Twice the memory would avoid about 50 % of misses.";
    assert_eq!(curve(hour).advice().to_string(), sentence);
    assert!((curve(hour).hit_ratio_at(0.5_f64.sqrt()).unwrap() - 0.7).abs() < 1e-9);
    assert_eq!(curve(hour).hit_ratio_at(0.4), None);
    assert_eq!(curve(Tally { avoidable_misses: [0; 4], ..hour }).advice(), Advice::Keep);
    let flat = Tally { estimated_misses: [200; 4], ..hour };
    let advice = |reads| Curve { day: Tally { reads, ..flat }, ..curve(flat) }.advice();
    assert_eq!([1000, 2000].map(advice), [Advice::Keep, Advice::Shrink]);
    for (curve, advice) in [
        (curve(Tally { sampled_reads: 399, ..hour }), Advice::TooFewReads),
        (curve(Tally { misses: 240, ..hour }), Advice::Inaccurate),
        (curve(Tally { replica_reads: 500, ..hour }), Advice::ReplicaReads),
        (Curve { is_warming_up: [false, false, true, true], ..curve(hour) }, Advice::WarmingUp),
    ] {
        assert_eq!((curve.advice(), curve.hit_ratio_at(1.5)), (advice, None));
    }
}

//! Search indexes follow every way in which items change. The crate `search` tests the queries.

use crate::engine_large::{NOW, command, logging, records};
use crate::engine_ops::{run, run_by, words};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::record::{Epoch, GroupTime, Seq};
use cluster::slot::Group;
use crabcache_engine::engine::{
    Access, Duty, Engine, EngineOptions, Followed, MemoryClass, Payload, Policy, Query, QueryStop,
    Reach, When,
};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::Reply;
use search::{Definition, Merge, Operation, Request};
use std::sync::Arc;
use testkit::Rng;

const KEYS: u32 = 60;
const HASHES: &str = "hashes PREFIX 1 d: SCHEMA n NUMERIC n AS tag TAG";
const DOCUMENTS: &str = "documents ON JSON PREFIX 1 d: SCHEMA $.n AS n NUMERIC";

fn split(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn definition(line: &str) -> Arc<Definition> {
    Arc::new(Definition::parse(&split(line)).expect("a definition"))
}

fn define(engine: &Engine, lines: &[&str]) {
    engine.set_indexes(&Vec::from_iter(lines.iter().map(|it| (Database::SPREAD, definition(it)))));
}

fn request(index: &str, query: &str, options: &str) -> Arc<Request> {
    let args = [vec![query.as_bytes()], split(options)].concat();
    Arc::new(Request::parse(Operation::Search, definition(index), &args).expect("a request"))
}

fn complete(engine: &Engine, query: &mut Query, now: Time) -> Result<(), QueryStop> {
    while let Some(shard) = query.next_shard() {
        query.step(&mut engine.lock(shard), now)?;
    }
    Ok(())
}

/// Keeps the first integer of a reply, which is the number of matches.
struct Total(Option<i64>);

impl search::Writer for Total {
    fn integer(&mut self, number: i64) {
        self.0.get_or_insert(number);
    }
    fn array(&mut self, _: usize) {}
    fn map(&mut self, _: usize) {}
    fn bulk(&mut self, _: &[u8]) {}
    fn simple(&mut self, _: &str) {}
    fn double(&mut self, _: f64) {}
    fn null(&mut self) {}
}

/// The number of matches, and the returned keys in order.
fn search(engine: &Engine, request: &Arc<Request>, now: Time) -> (usize, Vec<Vec<u8>>) {
    let mut query = engine.query(request, None, 1 << 30);
    complete(engine, &mut query, now).expect("results");
    let mut merge = Merge::new(request.clone(), vec![query.finish()], 1 << 30);
    let mut steps = std::iter::repeat_with(|| merge.step().expect("results"));
    let mut results = steps.find_map(|results| results).expect("results");
    let (mut keys, mut total) = (results.keys(), Total(None));
    results.begin(usize::MAX, false, &mut total);
    keys.sort();
    (total.0.expect("a total") as usize, keys)
}

fn name(number: u32) -> String {
    format!("{}:{{{}}}{number}", if number.is_multiple_of(7) { "other" } else { "d" }, number % 5)
}

/// Compares queries with what ordinary commands read. The queries come first, because reading
/// removes what has expired.
fn check(engine: &Engine, n: u32, now: Time, context: &str) {
    let (range, tag) = (format!("@n:[{n} {n}]"), format!("@tag:{{{n}}}"));
    for (index, query, read) in [
        (HASHES, &range, "hget KEY n"),
        (HASHES, &tag, "hget KEY n"),
        (DOCUMENTS, &range, "json.get KEY .n"),
    ] {
        // A count loads no document, so it also shows entries whose key is gone.
        let (total, _) = search(engine, &request(index, query, "LIMIT 0 0"), now);
        let (_, keys) = search(engine, &request(index, query, "RETURN 1 n LIMIT 0 100"), now);
        let value = |key: &str| run(engine, &words(&read.replace("KEY", key)), now);
        let matches =
            |key: &String| key.starts_with("d:") && value(key) == Reply::bulk(n.to_string());
        let mut expected = Vec::from_iter((0..KEYS).map(name).filter(matches).map(Vec::from));
        expected.sort();
        assert_eq!((total, keys), (expected.len(), expected), "{query} on {index}, {context}");
    }
}

fn random_command(random: &mut Rng) -> String {
    let [key, other] = [(); 2].map(|()| name(random.u32(..KEYS)));
    let (n, ms) = (random.u32(..3), random.u32(1..300));
    let padding = "x".repeat([1, 1, 300, 20_000][random.usize(..4)]);
    match random.u32(..25) {
        0..5 => format!("hset {key} n {n} padding {padding}"),
        5..9 => format!(r#"json.set {key} $ {{"padding":"{padding}","n":{n}}}"#),
        9 => format!("json.set {key} $.n {n}"),
        10 => format!("json.del {key} $.n"),
        11 => format!("hincrby {key} n 1"),
        12 => format!("hdel {key} n"),
        13 => format!("hdel {key} padding"),
        14 | 15 => format!("hpexpire {key} {ms} fields 1 n"),
        16 | 17 => format!("pexpire {key} {ms}"),
        18 => format!("persist {key}"),
        19 => format!("rename {key} {other}"),
        20 => format!("copy {key} {other} replace"),
        21 => format!("set {key} {padding} px {ms}"),
        22 if random.u8(..10) == 0 => "flushall".into(),
        _ => format!("del {key}"),
    }
}

fn upkeep(engine: &Engine, now: Time) {
    engine.own_shards().for_each(|shard| while engine.lock(shard).store().upkeep(now) {});
}

#[test]
fn queries_equal_a_scan_on_primaries_replicas_and_restarted_nodes() {
    for seed in 0..testkit::scaled(20).max(2) {
        let options = EngineOptions { shards: 2, hash_seed: seed, ..EngineOptions::default() };
        let max_items = (seed % 2 == 1).then_some(12);
        let primary = logging(&EngineOptions { max_items, ..options.clone() });
        let (replica, restarted) = (logging(&options), Engine::new(&options));
        primary.keep_groups_apart();
        for group in Group::all() {
            replica.begin_copy(group);
            replica.end_copy(group, Epoch(1), Seq(0), GroupTime(0));
        }
        for engine in [&primary, &replica, &restarted] {
            define(engine, &[HASHES, DOCUMENTS]);
        }
        let (mut random, mut now) = (Rng::with_seed(seed), NOW);
        for round in 0..100 {
            let context = format!("seed {seed}, round {round}");
            if round % 10 == 9 {
                // The next writes meet indexes that are partly built.
                define(&primary, &[]);
                define(&primary, &[HASHES, DOCUMENTS]);
            }
            for _ in 0..10 {
                // Writes index ahead of a build only under a memory limit.
                primary.set_limits(random.bool().then_some(1 << 30), max_items);
                run(&primary, &words(&random_command(&mut random)), now);
                primary.lock(random.usize(..2)).store().upkeep(now);
                now.0 += random.u64(..10);
            }
            check(&primary, round % 3, now, &context);
            for (header, bytes) in records(&primary) {
                assert_eq!(replica.follow_at(&header, &bytes, now), Ok(Followed::Applied));
                let payload = Payload { group: header.group, bytes: &bytes, now: NOW };
                restarted.apply(&[payload], &mut Vec::new()).expect("effects");
            }
            check(&replica, round % 3, now, &format!("replica, {context}"));
        }
        (0..3).for_each(|n| check(&restarted, n, now, &format!("restart, seed {seed}")));
        let has_evicted = (0..2).any(|shard| primary.lock(shard).store().stats().evictions > 0);
        assert_eq!(has_evicted, max_items.is_some());
    }
}

#[test]
fn a_query_covers_only_its_groups_and_notices_when_one_leaves() {
    let engine = logging(&EngineOptions { shards: 1, ..EngineOptions::default() });
    define(&engine, &[HASHES]);
    for i in 0..3000 {
        command(&engine, &format!("hset d:{{{}}}{i} n 1 padding {i:01000}", i % 2));
    }
    upkeep(&engine, NOW);
    let [own, other] = [b"0", b"1"].map(|tag| engine.key(tag).group());
    let (all, groups) = (request(HASHES, "*", "LIMIT 0 5000"), GroupSet::from_iter([own]));
    let disturbed = |disturb: &dyn Fn()| {
        let mut query = engine.query(&all, Some(&groups), 1 << 30);
        query.step(&mut engine.lock(0), NOW).expect("a step");
        disturb();
        complete(&engine, &mut query, NOW)
    };
    assert!(disturbed(&|| engine.clear_group(other)).is_ok());
    assert_eq!(search(&engine, &all, NOW).0, 1500);
    let rebuild = || [&[][..], &[HASHES]].into_iter().for_each(|lines| define(&engine, lines));
    assert!(matches!(disturbed(&rebuild), Err(QueryStop::Refilled)));
    assert!(matches!(disturbed(&|| engine.clear_group(own)), Err(QueryStop::Refilled)));
    engine.begin_copy(own);
    let stop = complete(&engine, &mut engine.query(&all, Some(&groups), 1 << 30), NOW);
    assert!(matches!(stop, Err(QueryStop::Unserved)));
}

const LIMIT: u64 = 4 << 20;
const TAGS: &str = "tags SCHEMA tags TAG";
const ONE: Reply = Reply::Integer(1);

fn limited(policy: Policy) -> Engine {
    Engine::new(&EngineOptions { shards: 2, max_memory: Some(LIMIT), policy, ..Default::default() })
}

fn index_bytes(engine: &Engine) -> u64 {
    engine.rebalance();
    engine.search_bytes()
}

/// Writes more than fits, in hashes whose tags are all different. Returns the number of keys.
fn fill(engine: &Engine) -> usize {
    for i in 0..5000 {
        let tags = Vec::from_iter((0..10).map(|tag| format!("{tag}{i:099}")));
        command(engine, &format!("hset {i} tags {}", tags.join(",")));
        assert!(engine.used_bytes() <= LIMIT + LIMIT / 16, "{} bytes", engine.used_bytes());
    }
    engine.own_shards().map(|shard| engine.lock(shard).store().len() as usize).sum()
}

#[test]
fn indexes_count_against_the_memory_limit_and_return_their_memory() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru, Policy::TinyLfu] {
        let (engine, plain) = (limited(policy), fill(&limited(policy)));
        define(&engine, &[TAGS]);
        upkeep(&engine, NOW);
        let kept = fill(&engine);
        assert!((plain / 5..plain * 2 / 3).contains(&kept), "{policy:?}: {kept} of {plain} keys");
        assert_eq!(search(&engine, &request(TAGS, "*", "LIMIT 0 0"), NOW).0, kept);
        command(&engine, "flushall");
        (0..2).for_each(|_| upkeep(&engine, NOW));
        assert!(engine.search_bytes() < LIMIT / 64, "{} bytes", engine.search_bytes());
    }
}

#[test]
fn a_document_whose_new_terms_would_far_exceed_the_limit_is_refused() {
    let engine = limited(Policy::NoEviction);
    let indexes = Vec::from_iter((0..12).map(|number| format!("{number}{TAGS}")));
    define(&engine, &Vec::from_iter(indexes.iter().map(String::as_str)));
    upkeep(&engine, NOW);
    let write = |count: u32| {
        let tags = Vec::from_iter((0..count).map(|tag| format!("{tag:07}")));
        command(&engine, &format!("hset {count} tags {}", tags.join(",")))
    };
    assert_ne!(write(25_000), ONE);
    assert_eq!(index_bytes(&engine), 0);
    assert_eq!(write(1000), ONE);
}

#[test]
fn the_size_of_the_heap_data_is_known_without_maintenance() {
    const MIB: u64 = 1 << 20;
    let engine = Engine::new(&EngineOptions { shards: 1, ..EngineOptions::default() });
    let size_after = |change: &dyn Fn()| {
        change();
        let known = engine.heap_data_bytes();
        engine.rebalance();
        let exact = engine.search_bytes()
            + engine.large_collection_bytes()
            + engine.charges().client_state_bytes();
        assert!(known.abs_diff(exact) < MIB / 4, "{known} instead of {exact} bytes");
        known / MIB
    };
    define(&engine, &[TAGS]);
    upkeep(&engine, NOW);
    let add = |i| _ = command(&engine, &format!("hset {i} tags {i:01000}"));
    let indexed = size_after(&|| (0..5000).for_each(add));
    let halved = size_after(&|| (0..2500).for_each(|i| _ = command(&engine, &format!("del {i}"))));
    assert!((1..indexed).contains(&halved), "{halved} of {indexed} MiB");
    assert_eq!(size_after(&|| define(&engine, &[])), 0);
    let watch = |old, new| engine.charges().change(MemoryClass::Watches, old, new);
    assert_eq!(size_after(&|| (0..4096).for_each(|_| watch(0, 1024))), 4);
    let (turnover, compactable) = (engine.turnover_bytes(), engine.compactable_turnover_bytes());
    assert!(compactable >= indexed * MIB);
    assert_eq!(size_after(&|| watch(4 << 20, 0)), 0);
    assert_eq!(engine.turnover_bytes() - turnover, 4 * MIB);
    let push = |i| _ = command(&engine, &format!("rpush list {i:01000}"));
    assert_eq!(engine.compactable_turnover_bytes(), compactable);
    assert!(size_after(&|| (0..3000).for_each(push)) >= 2);
    assert!(engine.compactable_turnover_bytes() >= compactable + 2 * MIB);
}

#[test]
fn a_build_on_a_full_node_evicts_or_waits_for_memory() {
    let count = request(TAGS, "*", "LIMIT 0 0");
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let engine = limited(policy);
        let before = fill(&engine);
        define(&engine, &[TAGS]);
        upkeep(&engine, NOW);
        assert!(engine.used_bytes() <= LIMIT + LIMIT / 16, "{} bytes", engine.used_bytes());
        if policy == Policy::NoEviction {
            let stop = complete(&engine, &mut engine.query(&count, None, 1 << 20), NOW);
            assert!(matches!(stop, Err(QueryStop::BuildPaused)));
            engine.set_limits(Some(8 * LIMIT), None);
        }
        upkeep(&engine, NOW);
        let (found, _) = search(&engine, &count, NOW);
        assert_eq!(command(&engine, "dbsize"), Reply::Integer(found as i64));
        assert_eq!(found == before, policy == Policy::NoEviction);
    }
}

#[test]
fn documents_that_are_written_during_a_build_count_with_their_index_at_once() {
    let count = request(TAGS, "*", "LIMIT 0 0");
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let [building, built] = [(); 2].map(|()| limited(policy));
        [&building, &built].into_iter().for_each(|engine| define(engine, &[TAGS]));
        upkeep(&built, NOW);
        let [during, after] = [&building, &built].map(fill);
        assert!(during < after + after / 10, "{policy:?}: {during} and {after} documents");

        // The build needs no memory for documents that are indexed already.
        building.set_limits(Some(LIMIT / 2), None);
        let (found, _) = search(&building, &count, NOW);
        assert_eq!(command(&building, "dbsize"), Reply::Integer(found as i64));
    }
}

#[test]
fn a_document_that_was_indexed_ahead_of_a_build_stays_current() {
    let engine = limited(Policy::NoEviction);
    define(&engine, &[TAGS]);
    let write = |tag| {
        for key in ["changed", "flushed"] {
            command(&engine, &format!("hset {key} tags {tag}"));
        }
    };
    write("old");
    engine.set_limits(None, None);
    engine.clear_group(engine.key(b"flushed").group());
    write("new");
    let found = |query| search(&engine, &request(TAGS, query, "LIMIT 0 0"), NOW).0;
    assert_eq!(["@tags:{old}", "@tags:{new}"].map(found), [0, 2]);
}

#[test]
fn small_changes_in_a_transaction_do_not_index_old_documents_beyond_the_limit() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let engine = limited(policy);
        fill(&engine);
        (0..5000).step_by(8).for_each(|key| _ = command(&engine, &format!("del {key}")));
        let keys = (0..5000).filter(|key| command(&engine, &format!("exists {key}")) == ONE);
        let keys = Vec::from_iter(keys);
        upkeep(&engine, NOW);
        define(&engine, &[TAGS]);
        let when = When { now: NOW, duty: Duty::Any, access: Access::Counted };
        let changed = engine.transact(Reach::All, when, |unit| {
            unit.admit();
            for key in &keys {
                let change = words(&format!("hincrby {key} visits 1"));
                let reply = run_by(&change, NOW, |it, out| unit.run(it, out).expect("locked"));
                assert_eq!(reply, ONE, "{policy:?}");
            }
        });
        assert!(changed.is_ok());
        let bytes = index_bytes(&engine);
        assert!(bytes < LIMIT / 3, "{policy:?}: {bytes} bytes");
    }
}

#[test]
fn documents_are_not_indexed_while_a_node_loads_them() {
    let engine = limited(Policy::NoEviction);
    engine.open_log();
    define(&engine, &[TAGS]);
    command(&engine, "hset loaded tags a");
    assert_eq!(index_bytes(&engine), 0);
    engine.start_log();
    command(&engine, "hset written tags a");
    assert!(index_bytes(&engine) > 0);
}

#[test]
fn indexes_and_large_hashes_count_towards_what_replicas_can_hold() {
    let used = [(&[TAGS][..], 1000), (&[], 20_000)].map(|(indexes, bytes)| {
        let engine = Engine::new(&EngineOptions { shards: 1, ..Default::default() });
        define(&engine, indexes);
        upkeep(&engine, NOW);
        engine.set_ceiling(Some(LIMIT / 1024));
        for round in 0..12 {
            engine.rebalance();
            for i in 0..1_000_000 / bytes {
                command(&engine, &format!("hset {round}:{i} tags {round}{i:0bytes$}"));
            }
        }
        engine.used_bytes()
    });
    assert!(used.iter().all(|it| (LIMIT / 2..LIMIT * 5 / 4).contains(it)), "{used:?} bytes");
}

//! Reservations of working memory on a full node whose machine has nothing to spare.

use crate::engine_large::{NOW, command};
use crate::engine_ops::{run_by, words};
use crabcache_engine::engine::{
    Access, Duty, Engine, EngineOptions, MemoryClass, Policy, Reach, When,
};
use crabcache_protocol::command::reply::Reply;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 48 * MIB;
const ELEMENTS: usize = 500_000;
/// It needs 30 MB at once, which is 13 MB more than the allowance, …
const SORT: &str = "sort list limit 0 1";
/// … and this one about as much in steps.
const SEARCH: &str = "georadius places 1 1 999 km count 1";

fn options(shards: usize, policy: Policy) -> EngineOptions {
    EngineOptions { shards, policy, max_memory: Some(LIMIT), ..EngineOptions::default() }
}

fn fill(engine: &Engine, value_bytes: usize) {
    engine.set_machine_bytes(LIMIT / 3 * 4);
    let value = "v".repeat(value_bytes);
    (0..LIMIT as usize / value_bytes)
        .for_each(|i| _ = command(engine, &format!("set {i} {value}")));
}

fn full(shards: usize, policy: Policy) -> Engine {
    let engine = Engine::new(&options(shards, policy));
    command(&engine, &format!("rpush list{}", " 1".repeat(ELEMENTS)));
    fill(&engine, 10_000);
    engine
}

fn keys(engine: &Engine) -> i64 {
    let Reply::Integer(keys) = command(engine, "dbsize") else { panic!("a number") };
    keys
}

/// Executes a command like a script that holds all shards.
fn in_script(engine: &Engine, line: &str, is_admitted: bool) -> Reply {
    let when = When { now: NOW, access: Access::Counted, duty: Duty::Any };
    let reply = engine.transact(Reach::All, when, |script| {
        if is_admitted {
            script.admit();
        }
        run_by(&words(line), NOW, |command, out| script.run(command, out).expect("a locked key"))
    });
    reply.expect("a node without a cluster")
}

#[track_caller]
fn assert_refused(reply: Reply) {
    let Reply::Error(text) = reply else { panic!("it was executed") };
    assert!(text.starts_with("OOM ") && text.contains("memory.max_memory"), "{text}");
}

#[test]
fn a_cache_evicts_for_a_command_whichever_shards_that_holds() {
    for (shards, is_script) in [(1, false), (4, false), (4, true)] {
        let engine = full(shards, Policy::CacheEntries);
        let reply = if is_script { in_script(&engine, SORT, true) } else { command(&engine, SORT) };
        assert_eq!(reply, Reply::Array(vec![Reply::bulk("1")]), "{shards} shards");
        let freed = LIMIT - engine.used_bytes();
        assert!((12 * MIB..20 * MIB).contains(&freed), "{shards} shards: {freed}");
        assert_eq!(engine.charges().transient_bytes(), 0);
    }
}

#[test]
fn a_command_that_reserves_in_steps_is_repeated_until_it_has_enough() {
    for (shards, is_script) in [(1, false), (4, true)] {
        let engine = Engine::new(&options(shards, Policy::CacheEntries));
        for part in 0..40 {
            let places: String = (0..10_000).map(|i| format!(" 1 1 {part}.{i}")).collect();
            command(&engine, &format!("geoadd places{places}"));
        }
        fill(&engine, 10_000);
        let before = keys(&engine);
        let reply =
            if is_script { in_script(&engine, SEARCH, false) } else { command(&engine, SEARCH) };
        assert!(matches!(reply, Reply::Array(_)) && keys(&engine) < before, "{reply:?}");
        assert_eq!(engine.charges().transient_bytes(), 0);
    }
}

#[test]
fn a_command_that_cannot_fit_evicts_nothing() {
    let engine = full(4, Policy::CacheEntries);
    command(&engine, &format!("rpush list{}", " 1".repeat(ELEMENTS)));
    let before = keys(&engine);
    assert_refused(command(&engine, SORT));
    assert_eq!((keys(&engine), engine.charges().transient_bytes()), (before, 0));
}

#[test]
fn a_node_that_cannot_evict_lends_only_what_its_machine_has() {
    let engine = full(4, Policy::NoEviction);
    assert_refused(command(&engine, "sort list store list"));
    assert_refused(in_script(&engine, SORT, true));
    engine.set_machine_bytes(8 * LIMIT);
    assert!(matches!(command(&engine, SORT), Reply::Array(_)));
    engine.set_machine_bytes(LIMIT / 3 * 4);
    assert_eq!(command(&engine, "lrem list 0 1"), Reply::Integer(ELEMENTS as i64));
}

#[test]
fn an_admitted_unit_gets_more_than_the_headroom() {
    let engine = Engine::new(&options(4, Policy::NoEviction));
    command(&engine, &format!("rpush list{}", " 1".repeat(4 * ELEMENTS)));
    assert_refused(in_script(&engine, SORT, false));
    assert!(matches!(in_script(&engine, SORT, true), Reply::Array(_)));
}

#[test]
fn evicted_values_that_are_still_in_use_are_not_free() {
    let engine = Engine::new(&options(4, Policy::AllKeysRandom));
    fill(&engine, 200_000);
    let replies: Vec<_> = (0..60).map(|i| command(&engine, &format!("get {}", 4 * i))).collect();
    let mut charge = engine.charges().charge(MemoryClass::Working);
    engine.grow_charge(&mut charge, 36 * MIB as usize, NOW).expect("other values are evicted");
    let (loose, all) = (engine.loose_bytes(), engine.big_bytes());
    assert!(loose > 2 * MIB && all <= 29 * MIB, "{loose} of {all}");
    drop(replies);
}

//! Patterns have one budget of steps for a whole command, and exceeding it is an error.

use crate::engine_large::{NOW, command};
use crate::engine_ops::{run_by, words};
use crabcache_engine::engine::{Access, Duty, Engine, EngineOptions, Reach, When};
use crabcache_engine::limits::commands::GLOB_COMMAND_STEPS_MAX;
use crabcache_protocol::command::reply::{Reply, errors};

fn with_keys(names: impl Iterator<Item = String>) -> Engine {
    let engine = Engine::new(&EngineOptions::default());
    names.for_each(|name| assert_eq!(command(&engine, &format!("set {name} 1")), Reply::ok()));
    engine
}

fn in_transaction(engine: &Engine, line: &str) -> Reply {
    let when = When { now: NOW, access: Access::Counted, duty: Duty::Any };
    let reply = engine.transact(Reach::All, when, |transaction| {
        run_by(&words(line), NOW, |one, out| transaction.run(one, out).expect("in reach"))
    });
    reply.expect("no role is required")
}

#[test]
fn a_pattern_that_is_costly_for_all_keys_together_is_an_error() {
    let long_names = with_keys((0..300).map(|i| format!("{}{i}", "a".repeat(2000))));
    let short_names = with_keys((0..2000).map(|i| format!("key{i}")));
    let (letters, class) = (format!("*{}b", "a".repeat(200)), format!("[{}]", "x".repeat(1 << 20)));
    for (engine, pattern) in [(long_names, letters), (short_names, class)] {
        for line in [format!("keys {pattern}"), format!("scan 0 match {pattern} count 100000")] {
            assert_eq!(command(&engine, &line), Reply::error(errors::COSTLY_PATTERN));
            assert_eq!(in_transaction(&engine, &line), Reply::error(errors::COSTLY_PATTERN));
        }
    }
}

#[test]
fn scans_of_collections_have_the_same_budget() {
    let engine = Engine::new(&EngineOptions::default());
    let pairs: String = (0..300).map(|i| format!("{i} {}{i} ", "a".repeat(2000))).collect();
    let swapped: String = (0..300).map(|i| format!("{}{i} {i} ", "a".repeat(2000))).collect();
    let pattern = format!("*{}b", "a".repeat(200));
    for (add, scan, words) in
        [("sadd", "sscan", &pairs), ("zadd", "zscan", &pairs), ("hset", "hscan", &swapped)]
    {
        command(&engine, &format!("{add} {add} {words}"));
        let reply = command(&engine, &format!("{scan} {add} 0 match {pattern} count 1000"));
        assert_eq!(reply, Reply::error(errors::COSTLY_PATTERN), "{scan}");
    }
}

#[test]
fn a_costly_match_is_found() {
    let name = "a".repeat(30_000) + "b";
    let engine = with_keys([name.clone(), "other".into()].into_iter());
    let line = format!("keys *{}b", "a".repeat(40));
    assert!(command(&engine, &line) == Reply::Array(vec![Reply::bulk(&name)]));
    assert!(in_transaction(&engine, &line) == Reply::Array(vec![Reply::bulk(&name)]));
}

#[test]
fn an_ordinary_pattern_works_on_any_number_of_keys() {
    let count = GLOB_COMMAND_STEPS_MAX / 10_000;
    let name = |i: usize| format!("{}{i}", "x".repeat(10_000));
    let engine = with_keys((0..count).map(name).chain(["x:user:7".into()]));
    let found = command(&engine, "keys *[a-zA-Z0-9_]:user:*");
    assert_eq!(found, Reply::Array(vec![Reply::bulk("x:user:7")]));
}

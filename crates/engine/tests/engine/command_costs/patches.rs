//! APPEND and SETRANGE copy and log what they change, not the whole string.

use crate::engine_large::{NOW, apply, command, content, logged_bytes, logging, records};
use crate::engine_ops::{run_by, words};
use crabcache_engine::engine::{Engine, EngineOptions, Policy};
use crabcache_protocol::command::Command;
use crabcache_protocol::command::reply::{Reply, errors};

const MIB: usize = 1 << 20;

/// Executes a command on one key as a worker does, with space made beforehand.
fn prepared(engine: &Engine, line: &str) -> Reply {
    run_by(&words(line), NOW, |command, out| {
        let Command::Key(name, op) = command else { panic!("a command on one key") };
        let key = engine.key(name);
        let shard = engine.shard_of(&key);
        let room = engine.make_room_for(shard, &key, op, NOW);
        engine.lock(shard).execute(&key, op, NOW, out);
        drop(room);
    })
}

fn address(engine: &Engine, name: &str) -> Option<*const u8> {
    let key = engine.key(name.as_bytes());
    let mut shard = engine.lock(engine.shard_of(&key));
    shard.store().peek(&key, NOW).map(|item| item.value.bytes().as_ptr())
}

/// Applies the new records of `from` to `to`, and returns their size.
fn replay(from: &Engine, to: &Engine) -> usize {
    let records = records(from);
    records.iter().for_each(|(header, payload)| apply(to, header.group, payload));
    records.iter().map(|(_, payload)| payload.len()).sum()
}

#[test]
fn repeated_append_copies_and_logs_a_linear_amount() {
    for execute in [prepared, command] {
        let (engine, replayed) = (logging(&Default::default()), Engine::new(&Default::default()));
        let (mut expected, mut copied, mut logged) = (String::new(), 0, 0);
        for i in 0..15_000 {
            let (more, before) = (format!("{i:0100}"), address(&engine, "log"));
            expected += &more;
            let reply = execute(&engine, &format!("append log {more}"));
            assert_eq!(reply, Reply::Integer(expected.len() as i64));
            copied += if address(&engine, "log") == before { 0 } else { expected.len() };
            logged += replay(&engine, &replayed);
        }
        assert!(copied < 4 * expected.len(), "{copied} bytes copied");
        assert!(logged < expected.len() * 5 / 4, "{logged} bytes logged");
        assert!(command(&engine, "get log") == Reply::bulk(&expected));
        assert!(command(&replayed, "get log") == Reply::bulk(&expected));
        assert_eq!(engine.loose_bytes(), 0);
    }
}

#[test]
fn setrange_changes_a_large_string_in_place_and_keeps_its_ttl() {
    let engine = logging(&EngineOptions::default());
    command(&engine, &format!("set text {} ex 100", "o".repeat(10 * MIB)));
    records(&engine);
    prepared(&engine, "setrange text 0 a");
    let first = address(&engine, "text");
    for offset in [1, 5 * MIB, 10 * MIB - 1, 11 * MIB] {
        prepared(&engine, &format!("setrange text {offset} b"));
        assert!(logged_bytes(&engine) < 40 && address(&engine, "text") == first, "{offset}");
    }
    let gap = command(&engine, &format!("getrange text {} {}", 10 * MIB - 2, 10 * MIB));
    assert_eq!(gap, Reply::bulk("ob\0"));
    assert_eq!(command(&engine, "ttl text"), Reply::Integer(100));
    // A reply that has not been sent keeps the value as it was.
    let unsent = command(&engine, "getrange text 0 100000");
    prepared(&engine, "setrange text 0 c");
    assert!(matches!(&unsent, Reply::Bulk(bytes) if bytes.starts_with(b"abo")));
    assert_eq!(command(&engine, "getrange text 0 2"), Reply::bulk("cbo"));
    assert!(logged_bytes(&engine) < 40);
}

#[test]
fn a_string_grows_beyond_its_shards_share_of_a_full_node() {
    let (max_memory, policy) = (Some(32 * MIB as u64), Policy::AllKeysLru);
    let engine =
        Engine::new(&EngineOptions { shards: 8, max_memory, policy, ..Default::default() });
    let value = "v".repeat(1000);
    (0..40_000).for_each(|i| drop(command(&engine, &format!("set key{i} {value}"))));
    for i in 1..=10_000 {
        assert_eq!(prepared(&engine, &format!("append log {value}")), Reply::Integer(i * 1000));
    }
    engine.rebalance();
    let used = (0..8).map(|shard| {
        while engine.lock(shard).store().upkeep(NOW) {}
        engine.lock(shard).store().used_bytes()
    });
    assert!(used.sum::<u64>() + engine.loose_bytes() <= 33 * MIB as u64);
}

#[test]
fn a_string_that_cannot_grow_stays() {
    let (max_memory, policy) = (Some(16 * MIB as u64), Policy::NoEviction);
    let engine =
        Engine::new(&EngineOptions { shards: 2, max_memory, policy, ..Default::default() });
    let line = format!("append log {}", "v".repeat(10_000));
    let appended = (0..2000).take_while(|_| matches!(prepared(&engine, &line), Reply::Integer(_)));
    let len = 10_000 * appended.count();
    assert!((7 * MIB..16 * MIB).contains(&len), "{len}");
    assert_eq!(prepared(&engine, &line), Reply::error(errors::OUT_OF_MEMORY));
    assert_eq!(command(&engine, "strlen log"), Reply::Integer(len as i64));
}

#[test]
fn the_log_stays_correct_when_appending_evicts_the_same_key() {
    let (max_memory, policy) = (Some(2 * MIB as u64), Policy::AllKeysRandom);
    let engine = logging(&EngineOptions { shards: 1, max_memory, policy, ..Default::default() });
    let replayed = Engine::new(&EngineOptions::default());
    let (first, more) = ("f".repeat(6000), "m".repeat(500));
    let mut self_evictions = 0;
    for i in 0..40_000 {
        // Keys come up in the order in which they are evicted, at varying distances.
        let name = format!("key{}", i % (100 + i / 200));
        let appends =
            matches!(command(&engine, &format!("strlen {name}")), Reply::Integer(1..14_000));
        let line =
            if appends { format!("append {name} {more}") } else { format!("set {name} {first}") };
        prepared(&engine, &line);
        self_evictions += usize::from(replay(&engine, &replayed) > first.len() && appends);
        assert!(content(&engine, &name) == content(&replayed, &name), "{name} in step {i}");
    }
    assert!(self_evictions > 0, "no APPEND had to log its whole value");
}

#[test]
fn freed_pages_are_retained_only_within_free_memory_and_until_maintenance() {
    let (max_memory, policy) = (Some(32 * MIB as u64), Policy::NoEviction);
    let options = EngineOptions { shards: 1, max_memory, policy, ..Default::default() };
    let retained = |engine: &Engine| engine.accounted_bytes() - engine.data_bytes();
    let [engine, other] = [(); 2].map(|()| Engine::new(&options));
    let free_large_value = |engine: &Engine| {
        command(engine, &format!("set large {}", "v".repeat(MIB)));
        command(engine, "del large");
        assert_eq!(retained(engine), MIB as u64);
    };
    free_large_value(&other);
    other.rebalance();
    assert_eq!(retained(&other), 0);
    free_large_value(&engine);
    for i in 0..5000 {
        let line = format!("set key{i} {}", "v".repeat(8000));
        assert_eq!(command(&engine, &line), command(&other, &line));
        assert!(retained(&engine) == 0 || engine.accounted_bytes() <= 32 * MIB as u64);
    }
    assert_eq!(retained(&engine), 0);
}

#[test]
fn a_small_string_mostly_grows_in_place_and_never_shows_its_spare_bytes() {
    let (engine, replayed) = (logging(&Default::default()), Engine::new(&Default::default()));
    let (mut expected, mut moves) = ("o".repeat(1000), 0);
    command(&engine, &format!("set text {expected} ex 10000"));
    for i in 0..1000 {
        let (before, more) = (address(&engine, "text"), format!("{i:010}"));
        expected += &"\0".repeat(i % 3);
        command(&engine, &format!("setrange text {} {more}", expected.len()));
        expected += &more;
        moves += usize::from(address(&engine, "text") != before);
        match i % 200 {
            50 => drop(command(&engine, "persist text")),
            100 => drop(command(&engine, "expire text 10000")),
            150 => drop(command(&engine, &format!("expire text {}", 10_000 + i))),
            _ => {}
        }
        replay(&engine, &replayed);
        assert!(command(&engine, "get text") == Reply::bulk(&expected), "{i}");
        assert!(content(&engine, "text") == content(&replayed, "text"), "{i}");
    }
    assert!(moves < 30, "{moves}");
}

#[test]
fn a_similar_ttl_leaves_any_value_in_place() {
    let (engine, replayed) = (logging(&Default::default()), Engine::new(&Default::default()));
    for len in [1, 16_000, MIB] {
        command(&engine, &format!("set text {} ex 10000", "o".repeat(len)));
        let before = address(&engine, "text");
        assert_eq!(command(&engine, "expire text 11000"), Reply::Integer(1));
        assert_eq!(address(&engine, "text"), before);
        assert_eq!(command(&engine, "ttl text"), Reply::Integer(11_000));
        replay(&engine, &replayed);
        assert!(content(&engine, "text") == content(&replayed, "text"));
    }
}

//! Bloom filters: their accuracy and limits, and what depends on memory and other nodes.

use super::{check, text};
use crate::engine_large::{NOW, apply, command, logging, records};
use crate::engine_ops::{run, words};
use cluster::replication::Digester;
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{Engine, EngineOptions, Followed, Policy};
use crabcache_protocol::command::reply::Reply;
use rdb::{Bloom, BloomLayer};
use std::ops::Range;

fn items(numbers: Range<u32>) -> String {
    numbers.map(|number| format!(" {number}")).collect()
}

fn found(engine: &Engine, key: &str, numbers: Range<u32>) -> usize {
    let reply = command(engine, &format!("bf.mexists {key}{}", items(numbers)));
    let Reply::Array(replies) = reply else { panic!("{reply:?}") };
    replies.iter().filter(|reply| **reply == Reply::Boolean(true)).count()
}

fn layer() -> BloomLayer {
    BloomLayer { capacity: 5, error_rate: 0.1, hashes: 4, items: 0, bits: vec![0; 8] }
}

fn restore(engine: &Engine, layers: Vec<BloomLayer>) -> String {
    let mut line = words("restore k 0");
    line.push(rdb::dump(&rdb::Value::Bloom(Bloom { expansion: 2, layers })));
    text(&run(engine, &line, NOW))
}

#[test]
fn filters_are_keys_like_any_other() {
    check(
        "BF.RESERVE k 0.001 1 => OK
         PEXPIRE k 500
         COPY k copy => 1
         BF.MADD k a b c
         RENAME k new => OK
         BF.CARD new => 3
         BF.CARD copy => 0
         SET copy 1 => OK
         SCAN 0 COUNT 100000 TYPE mbbloom-- => [0 [new]]
         SORT new => WRONGTYPE Operation against a key holding the wrong kind of value
         APPEND new 1 => WRONGTYPE Operation against a key holding the wrong kind of value
         JSON.GET new => WRONGTYPE Operation against a key holding the wrong kind of value
         + 500
         EXISTS new => 0",
    );
}

#[test]
fn invalid_options_and_limits_change_nothing() {
    check(
        "BF.RESERVE k 1 10 => ERR (0 < error rate range < 1)
         BF.RESERVE k 0.1 10 OTHER => ERR syntax error
         BF.RESERVE k 0.1 10 NONSCALING EXPANSION 2 => ERR Nonscaling filters cannot expand
         BF.RESERVE k 0.1 4294967296 => ERR capacity must be at most 4294967295
         BF.RESERVE k 0.1 999999999 => ERR the Bloom filter would exceed the maximum size of a value
         BF.RESERVE k 1e-99 1 => ERR the Bloom filter would need more than 256 layers or hash \
         functions
         BF.INSERT k ERROR 0 ITEMS a => ERR (0 < error rate range < 1)
         EXISTS k => 0
         BF.INSERT k CAPACITY 1 EXPANSION 4294967295 ITEMS a
         BF.ADD k b => ERR the Bloom filter would exceed the maximum size of a value
         BF.CARD k => 1",
    );
    let engine = Engine::new(&EngineOptions::default());
    for layers in [
        vec![],
        vec![layer(); 257],
        vec![BloomLayer { bits: vec![], ..layer() }],
        vec![BloomLayer { hashes: 1 << 40, ..layer() }],
        vec![BloomLayer { items: u64::MAX, ..layer() }],
        vec![BloomLayer { error_rate: f64::NAN, ..layer() }],
    ] {
        assert_eq!(restore(&engine, layers), "ERR Bad data format");
    }
    assert_eq!(restore(&engine, vec![layer()]), "OK");
}

#[test]
fn growing_filter_keeps_its_items_and_error_rate_with_any_size_of_batch() {
    let engine = Engine::new(&EngineOptions::default());
    for batch in [1, 10, 5000] {
        for from in (0..5000).step_by(batch as usize) {
            command(&engine, &format!("bf.madd k{batch}{}", items(from..from + batch)));
        }
        assert!(command(&engine, &format!("dump k{batch}")) == command(&engine, "dump k1"));
    }
    assert_eq!(found(&engine, "k1", 0..5000), 5000);
    assert!((100..260).contains(&found(&engine, "k1", 5000..25_000)));
}

#[test]
fn records_reproduce_filters_and_known_items_log_nothing() {
    let options = EngineOptions::default();
    let (primary, replica, loaded) = (logging(&options), logging(&options), Engine::new(&options));
    Group::all().for_each(|group| replica.become_replica(group));
    let mut digests = Vec::new();
    for line in [
        "bf.add {a}k 0",
        &format!("bf.madd {{a}}k{}", items(0..1000)),
        "bf.insert {a}large capacity 1 expansion 1000000 items 0",
        "pexpire {a}large 100000",
        "bf.madd {a}large 1 2",
        &format!("bf.insert {{a}}even capacity 50 expansion 1 items{}", items(0..160)),
        &format!("bf.madd {{a}}even{}", items(160..220)),
        "copy {a}large {a}copy",
        "bf.add {a}copy 3",
    ] {
        command(&primary, line);
        for (header, payload) in records(&primary) {
            assert_eq!(replica.follow_at(&header, &payload, NOW), Ok(Followed::Applied));
            apply(&loaded, header.group, &payload);
        }
        let state = |engine: &Engine| {
            let digest = engine.digest(Slot::of(b"a").group(), NOW, &Digester::new(1));
            digest.map(|(_, digest)| digest)
        };
        let expected = state(&primary);
        assert_eq!([state(&replica), state(&loaded)], [expected; 2], "{line:.40}");
        assert!(!digests.contains(&expected), "{line:.40}");
        digests.push(expected);
    }
    assert_eq!(["{a}k", "{a}large", "{a}copy"].map(|key| found(&loaded, key, 0..5)), [5, 3, 4]);
    command(&primary, &format!("bf.madd {{a}}k{}", items(0..1000)));
    assert!(records(&primary).is_empty());
}

#[test]
fn filters_stay_within_the_memory_limit() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let max_memory = Some(8 << 20);
        let options = EngineOptions { shards: 2, max_memory, policy, ..Default::default() };
        let engine = Engine::new(&options);
        let reply = |line: &str| text(&command(&engine, line));
        assert_eq!(reply("bf.reserve k 0.01 1 expansion 20000000"), "OK");
        assert!(reply("bf.madd k a b").starts_with("OOM"));
        assert_eq!(reply("bf.card k"), "0");
        // Each takes 138 KB.
        let stored = (0..100).filter(|i| reply(&format!("bf.reserve {i} 0.01 100000")) == "OK");
        assert_eq!(stored.count() == 100, policy == Policy::AllKeysLru);
        assert!((30..=61).contains(&reply("dbsize").parse::<u32>().unwrap()), "{policy:?}");
    }
}

#[test]
fn filter_is_built_in_place_but_growing_it_needs_memory_for_a_copy() {
    let (max_memory, policy) = (Some(48 << 20), Policy::NoEviction);
    let engine =
        Engine::new(&EngineOptions { shards: 2, max_memory, policy, ..Default::default() });
    engine.set_machine_bytes(64 << 20);
    let reply = |line: &str| text(&command(&engine, line));
    // This filter takes 36 MB, which fits only once.
    assert_eq!(reply("bf.reserve k 0.01 26000000"), "OK");
    assert_eq!(command(&engine, "bf.add k a"), Reply::Boolean(true));
    assert_eq!(reply("del k"), "1");
    let large = BloomLayer { items: 4, bits: vec![0; 19_000_000], ..layer() };
    engine.set_machine_bytes(1 << 30);
    assert_eq!(restore(&engine, vec![large]), "OK");
    engine.set_machine_bytes(64 << 20);
    let value = "x".repeat(10_000);
    (0..3000).for_each(|i| drop(reply(&format!("set {i} {value}"))));
    assert_eq!(command(&engine, "bf.add k a"), Reply::Boolean(true));
    assert_eq!(command(&engine, "bf.add k a"), Reply::Boolean(false));
    assert!(reply("bf.add k b").starts_with("OOM"));
    assert_eq!(reply("bf.card k"), "5");
}

#[test]
fn growing_filter_keeps_its_ttl() {
    check(
        "BF.RESERVE k 0.001 1 => OK
         PEXPIRE k 500
         BF.MADD k a b c d
         BF.INFO k FILTERS => [3]
         + 500
         EXISTS k => 0",
    );
}

#[test]
fn batch_is_limited_by_the_layers_that_it_may_search() {
    let engine = Engine::new(&EngineOptions::default());
    let reply = |line: &str| text(&command(&engine, line));
    assert_eq!(restore(&engine, vec![BloomLayer { hashes: 256, ..layer() }; 250]), "OK");
    assert_eq!(found(&engine, "k", 0..500), 0);
    for (start, count) in [
        ("bf.mexists k", 501),
        ("bf.madd k", 501),
        ("bf.insert new capacity 1 expansion 1 items", 2000),
    ] {
        let refused = reply(&format!("{start}{}", items(0..count)));
        assert!(refused.starts_with("ERR too many items"), "{start}: {refused:.80}");
    }
    assert_eq!([reply("bf.card k"), reply("exists new")], ["0", "0"]);
}

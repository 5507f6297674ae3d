//! A large group is flushed, resynced or dropped at once, and its memory is freed in bounded steps.

use crate::engine_ops::generate::START_MS;
use crate::engine_ops::{run, words};
use crate::engine_replica::{engine, taken};
use cluster::replication::Digester;
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{Engine, EngineOptions, Followed, Policy, StoreStats};
use crabcache_engine::limits::STEP_ITEMS_MAX;
use crabcache_protocol::command::reply::{Reply, ReplyBuilder};
use crabcache_protocol::command::{SpaceOp, Time};

const NOW: Time = Time(START_MS);
const KEYS: u64 = 20_000;
/// Upper bound of the size of a key that `fill` writes.
const ITEM_BYTES: u64 = 128;

fn group() -> Group {
    Slot::of(b"{t}").group()
}

fn call(engine: &Engine, command: &str) -> Reply {
    run(engine, &words(command), NOW)
}

/// Writes a large group, and a key of another group that keeps the shard from being cleared whole.
fn fill(engine: &Engine) {
    call(engine, "SET other 1");
    let value = "v".repeat(100);
    for i in 0..KEYS {
        let ttl = if i % 2 == 0 { "" } else { "EX 1000" };
        assert_eq!(call(engine, &format!("SET {{t}}{i} {value} {ttl}")), Reply::ok());
    }
}

fn flush(engine: &Engine) {
    let groups = std::iter::once(group()).collect();
    let done = engine.execute_within(&SpaceOp::Flush, &groups, NOW, &mut ReplyBuilder::default());
    assert_eq!(done, Ok(()));
}

fn stats(engine: &Engine) -> StoreStats {
    engine.lock(0).store().stats()
}

fn follow(primary: &Engine, replica: &Engine) {
    for (header, payload) in taken(primary) {
        assert_eq!(replica.follow_at(&header, &payload, NOW), Ok(Followed::Applied));
    }
}

fn replica() -> Engine {
    let replica = engine(1, &EngineOptions::default());
    Group::all().for_each(|group| replica.become_replica(group));
    replica
}

/// Checks that `empty` removes the group at once, and that no step frees more than its bound.
#[track_caller]
fn check_emptied_in_steps(engine: &Engine, empty: impl FnOnce()) {
    let mut before = stats(engine);
    empty();
    assert_eq!(engine.lock(0).store().group_len(group()), 0);
    assert_eq!(stats(engine).items, 1);
    assert_eq!(call(engine, "EXISTS {t}7 other"), Reply::Integer(1));
    for _ in 0..KEYS {
        let after = stats(engine);
        assert!(before.live_bytes - after.live_bytes <= STEP_ITEMS_MAX as u64 * ITEM_BYTES);
        before = after;
        if !engine.lock(0).store().upkeep(NOW) {
            break;
        }
    }
    let left = stats(engine);
    assert!(left.live_bytes < ITEM_BYTES && left.items_with_deadline == 0, "{left:?}");
    assert!(left.used_bytes < KEYS * ITEM_BYTES / 2, "{left:?}");
}

#[test]
fn flush_of_a_large_group_takes_bounded_steps_on_primary_and_replica() {
    let (primary, replica) = (engine(1, &EngineOptions::default()), replica());
    fill(&primary);
    follow(&primary, &replica);
    check_emptied_in_steps(&primary, || flush(&primary));
    check_emptied_in_steps(&replica, || follow(&primary, &replica));
}

#[test]
fn resync_and_drop_of_a_large_group_take_bounded_steps() {
    for empty in [Engine::begin_copy, Engine::drop_group] {
        let engine = engine(1, &EngineOptions::default());
        fill(&engine);
        check_emptied_in_steps(&engine, || empty(&engine, group()));
    }
}

#[test]
fn writes_after_a_flush_reuse_its_memory_under_every_policy() {
    for (name, policy) in Policy::NAMES {
        // One fill fits, two do not.
        let options = EngineOptions { max_memory: Some(4 << 20), policy, ..Default::default() };
        let (primary, replica) = (engine(1, &options), replica());
        for _ in 0..2 {
            fill(&primary);
            flush(&primary);
        }
        fill(&primary);
        assert_eq!((stats(&primary).items, stats(&primary).evictions), (KEYS + 1, 0), "{name}");
        follow(&primary, &replica);
        let digest = |engine: &Engine| engine.digest(group(), NOW, &Digester::new(1));
        assert_eq!(digest(&primary), digest(&replica), "{name}");
    }
}

#[test]
fn flushed_items_do_not_expire_in_place_of_newer_keys() {
    let engine = engine(1, &EngineOptions::default());
    fill(&engine);
    let hashes = || (0..50).map(|i| format!("{{t}}hash{i}"));
    let write_hashes = || {
        for hash in hashes() {
            call(&engine, &format!("HSET {hash} gone 1 stays 2"));
            call(&engine, &format!("HEXPIRE {hash} 5000 FIELDS 1 gone"));
        }
    };
    write_hashes();
    flush(&engine);
    write_hashes();
    call(&engine, "SET {t}1 new");
    for seconds in [2000, 6000] {
        while engine.lock(0).store().upkeep(Time(START_MS + seconds * 1000)) {}
    }
    assert_eq!(call(&engine, "GET {t}1"), Reply::bulk("new"));
    assert_eq!(stats(&engine).expiries, 0);
    // At the earlier time, a field that maintenance had not removed would still count.
    hashes().for_each(|hash| assert_eq!(call(&engine, &format!("HLEN {hash}")), Reply::Integer(1)));
}

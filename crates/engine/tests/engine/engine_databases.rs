//! Databases that share the memory of one engine: who evicts, who is refused, and quotas.

use crate::engine_ops::{run, run_by, words};
use cluster::database::Database;
use crabcache_engine::engine::{
    Access, Collect, Duty, Engine, EngineOptions, Growth, Policy, Reach, StoreStats, When,
};
use crabcache_protocol::command::reply::Reply;
use crabcache_protocol::command::{Time, Value};

const NOW: Time = Time(1_800_000_000_000);
const MIB: u64 = 1 << 20;
const LIMIT: u64 = 32 * MIB;

fn db(number: u8) -> Database {
    Database::new(number).expect("a database")
}

/// An engine whose first databases have these policies.
fn engine(policies: &[Policy]) -> Engine {
    let max_memory = Some(LIMIT);
    let engine = Engine::new(&EngineOptions { shards: 2, max_memory, ..Default::default() });
    Database::all().zip(policies).for_each(|(db, policy)| engine.set_database_policy(db, *policy));
    engine
}

/// Runs a command in a database. A word `*` stands for a value of `len` bytes.
fn write(engine: &Engine, number: u8, line: &str, len: usize) -> Reply {
    let value = |word: Vec<u8>| if word == b"*" { vec![b'v'; len] } else { word };
    let words: Vec<_> = words(line).into_iter().map(value).collect();
    run(engine.database(db(number)), &words, NOW)
}

/// Repeats a command, with a counter for `#`, until it has written `bytes`.
#[track_caller]
fn fill(engine: &Engine, number: u8, line: &str, (bytes, len): (u64, usize)) {
    for i in 0..bytes / len as u64 {
        let reply = write(engine, number, &line.replace('#', &i.to_string()), len);
        assert!(!matches!(reply, Reply::Error(_)), "{line} in {number} at {i}: {reply:?}");
    }
}

/// Repeats a command until it is refused, and returns the error.
fn fill_up(engine: &Engine, number: u8, line: &str, len: usize) -> String {
    let refusal = |i: usize| match write(engine, number, &line.replace('#', &i.to_string()), len) {
        Reply::Error(text) => Some(text.to_string()),
        _ => None,
    };
    (0..2 * LIMIT as usize / len).find_map(refusal).expect("a refusal")
}

/// Makes the node a replica of a database, and stores keys of 1000 bytes in it.
fn replicate(engine: &Engine, number: u8, count: u32, deadline: Option<Time>) {
    db(number).groups().for_each(|group| engine.become_replica(group));
    for name in (0..count).map(|i| i.to_string()) {
        let key = engine.key_in(db(number), name.as_bytes());
        let mut shard = engine.lock(engine.shard_of(&key));
        assert_eq!(shard.store().set(&key, Value::Slice(&[0; 1000]), deadline, NOW), Ok(()));
    }
}

fn sum(engine: &Engine, number: u8, part: fn(&StoreStats) -> u64) -> u64 {
    engine.shards_of(db(number)).map(|shard| part(&engine.lock(shard).store().stats())).sum()
}

fn used(engine: &Engine, number: u8) -> u64 {
    sum(engine, number, |stats| stats.used_bytes)
}

fn evictions(engine: &Engine, number: u8) -> u64 {
    sum(engine, number, |stats| stats.evictions)
}

fn maintain(engine: &Engine, now: Time) {
    while engine.all_shards().filter(|shard| engine.lock(*shard).store().upkeep(now)).count() > 0 {}
}

#[track_caller]
fn assert_near(bytes: u64, expected: u64) {
    assert!(bytes.abs_diff(expected) <= MIB, "{bytes} instead of {expected}");
}

#[test]
fn floods_evict_nothing_from_a_small_database() {
    for len in [1000, 100_000, 3_000_000] {
        let engine = engine(&[Policy::TinyLfu, Policy::VolatileLru, Policy::AllKeysLru]);
        fill(&engine, 0, "set a# *", (LIMIT * 5 / 4, len));
        fill(&engine, 1, "set lock# * ex 1000", (4 * MIB, 1000));
        fill(&engine, 2, "set a# *", (LIMIT, len));
        fill(&engine, 0, "set b# *", (LIMIT, len));
        maintain(&engine, NOW);
        assert_eq!(evictions(&engine, 1), 0, "{len}");
        assert!(evictions(&engine, 0) > 0 && evictions(&engine, 2) > 0);
        assert!(engine.used_bytes() <= LIMIT);
    }
}

#[test]
fn two_caches_get_equal_shares_whichever_is_written_more() {
    let engine = engine(&[Policy::TinyLfu, Policy::TinyLfu, Policy::NoEviction]);
    fill(&engine, 2, "rpush jobs *", (8 * MIB, 1000));
    fill(&engine, 1, "set a# *", (LIMIT, 1000));
    let half = (LIMIT - used(&engine, 2)) / 2;
    fill(&engine, 0, "set a# *", (half * 3 / 4, 1000));
    assert_eq!(evictions(&engine, 0), 0);
    for number in [0, 1] {
        fill(&engine, number, "set b# *", (LIMIT, 1000));
        assert_near(used(&engine, 0), half);
        assert_near(used(&engine, 1), half);
    }
    engine.rebalance();
    assert_near(engine.share_bytes(db(0)).expect("a limit"), half);
}

#[test]
fn a_queue_displaces_caches_down_to_the_minimum_of_database_0() {
    for (policy, line, len) in [
        (Policy::NoEviction, "rpush jobs *", 1000),
        (Policy::VolatileLru, "set job# *", 1000),
        (Policy::NoEviction, "set job# *", 200_000),
    ] {
        let engine = engine(&[Policy::TinyLfu, Policy::VolatileLru, Policy::TinyLfu, policy]);
        fill(&engine, 0, "set a# *", (LIMIT, 1000));
        fill(&engine, 1, "set a# * ex 1000", (LIMIT / 2, 1000));
        let error = fill_up(&engine, 3, line, len);
        assert!(error.contains("'maxmemory'. Database 3 is full of keys that"), "{error}");
        let jobs = used(&engine, 3);
        assert_near(jobs, LIMIT - engine.max_memory_min());
        fill(&engine, 0, "set b# *", (8 * MIB, 1000));
        assert!(sum(&engine, 0, |stats| stats.live_bytes) > engine.max_memory_min() / 2);
        assert!(evictions(&engine, 3) == 0 && engine.used_bytes() <= LIMIT + MIB / 2);
    }
}

#[test]
fn database_0_has_its_minimum_even_if_it_cannot_evict() {
    let engine = engine(&[Policy::NoEviction, Policy::NoEviction]);
    fill_up(&engine, 1, "rpush jobs *", 1000);
    fill(&engine, 0, "set a# *", (engine.max_memory_min() / 2, 1000));
    assert!(fill_up(&engine, 0, "set b# *", 1000).contains("Database 1 is full"));
}

#[test]
fn a_quota_caps_a_database_with_or_without_a_node_limit() {
    for (limit, len) in [(Some(LIMIT), 1000), (None, 1000), (Some(LIMIT), 500_000)] {
        let engine = engine(&[Policy::TinyLfu, Policy::TinyLfu, Policy::NoEviction]);
        engine.set_limits(limit, None);
        fill(&engine, 0, "set a# *", (8 * MIB, len));
        fill(&engine, 1, "set a# *", (16 * MIB, len));
        [1, 2].into_iter().for_each(|number| engine.set_quota(db(number), Some(8 * MIB)));
        maintain(&engine, NOW);
        assert_near(used(&engine, 1), 8 * MIB);
        fill(&engine, 1, "set b# *", (16 * MIB, len));
        assert!(write(&engine, 1, "set huge *", 9 << 20) != Reply::Simple("OK".into()));
        assert!(fill_up(&engine, 2, "set job# *", len).contains("Database 2 is full"));
        for number in [1, 2] {
            assert!((7 * MIB..=8 * MIB).contains(&used(&engine, number)), "{limit:?} {len}");
        }
        assert_eq!(evictions(&engine, 0), 0);
        engine.set_quota(db(2), None);
        fill(&engine, 2, "set more# *", (2 * MIB, len));
    }
}

#[test]
fn a_unit_at_the_quota_is_refused_or_runs_to_its_end() {
    let engine = engine(&[Policy::TinyLfu, Policy::NoEviction]);
    engine.set_quota(db(1), Some(4 * MIB));
    fill(&engine, 1, "rpush jobs *", (3 * MIB, 1000));
    let when = When { now: NOW, duty: Duty::Any, access: Access::Counted };
    let push = [b"rpush".to_vec(), b"jobs".to_vec(), vec![b'v'; 1000]];
    let run_unit = || {
        engine.database(db(1)).transact(Reach::All, when, |unit| {
            let has_room = unit.has_room(Growth::Adds(0));
            unit.admit();
            for _ in 0..if has_room { 3000 } else { 0 } {
                let reply =
                    run_by(&push, NOW, |command, out| unit.run(command, out).expect("locked"));
                assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
            }
            has_room
        })
    };
    assert_eq!([run_unit(), run_unit()], [Ok(true), Ok(false)]);
}

#[test]
fn neither_a_quota_limits_a_replica_nor_the_ceiling_a_pinned_database() {
    let engine = engine(&[Policy::TinyLfu; 3]);
    engine.set_quota(db(1), Some(4 * MIB));
    engine.set_ceiling(Some(4 * MIB / 1024));
    engine.rebalance();
    replicate(&engine, 1, 8000, None);
    fill(&engine, 2, "set a# *", (12 * MIB, 1000));
    fill(&engine, 0, "set a# *", (12 * MIB, 1000));
    engine.rebalance();
    maintain(&engine, NOW);
    assert_eq!([1, 2].map(|number| evictions(&engine, number)), [0, 0]);
    assert_near(used(&engine, 0), 4 * MIB);
}

#[test]
fn a_queue_overdraws_until_replicas_of_database_0_have_shrunk() {
    let engine = engine(&[Policy::TinyLfu, Policy::VolatileLru, Policy::NoEviction]);
    fill(&engine, 1, "set lock# * ex 1000", (MIB, 1000));
    replicate(&engine, 0, 28_000, None);
    fill(&engine, 2, "rpush jobs *", (LIMIT - engine.used_bytes() + LIMIT / 10, 1000));
    maintain(&engine, NOW);
    assert_eq!(evictions(&engine, 1), 0);
    fill_up(&engine, 2, "rpush jobs *", 1000);
    assert_near(engine.used_bytes(), LIMIT + LIMIT / 8);
    engine.rebalance();
    assert_near(engine.share_bytes(db(0)).expect("a limit"), LIMIT - used(&engine, 2));
}

#[test]
fn only_data_that_cannot_be_evicted_limits_new_replicas() {
    let engine = engine(&[Policy::TinyLfu, Policy::VolatileLru, Policy::VolatileLru]);
    assert_eq!(engine.capacity(), None);
    replicate(&engine, 1, 8000, Some(Time(NOW.0 + 1000)));
    replicate(&engine, 2, 4000, None);
    assert_near(engine.capacity().expect("a queue").used_bytes, 4 * MIB);
}

#[test]
fn an_emptied_database_holds_no_memory() {
    for line in ["flushdb", "del jobs"] {
        let engine = engine(&[Policy::TinyLfu, Policy::TinyLfu]);
        fill(&engine, 1, "rpush jobs *", (28 * MIB, 1000));
        maintain(&engine, NOW);
        write(&engine, 1, line, 0);
        (0..3).for_each(|second| maintain(&engine, Time(NOW.0 + 1000 * second)));
        assert_eq!((engine.used_bytes(), engine.data_bytes()), (0, 0), "{line}");
    }
}

#[test]
fn the_limit_on_items_covers_all_databases() {
    let engine = engine(&[Policy::AllKeysLru, Policy::AllKeysLru, Policy::NoEviction]);
    engine.set_limits(None, Some(1000));
    for (number, count) in [(0, 2000), (1, 2000), (2, 200)] {
        fill(&engine, number, "set a# *", (count, 1));
        engine.rebalance();
        maintain(&engine, NOW);
    }
    assert_eq!([0, 1, 2].map(|number| sum(&engine, number, |stats| stats.items)), [400, 400, 200]);
    assert!(fill_up(&engine, 2, "set b# *", 1000).contains("Database 2 is full"));
}

#[test]
fn a_locked_shard_holds_up_only_the_records_that_share_a_frame_with_it() {
    let engine = engine(&[Policy::TinyLfu, Policy::TinyLfu]);
    engine.open_log();
    engine.start_log();
    let shard = |name: &str| engine.shard_of(&engine.key(name.as_bytes()));
    let other = (0..).map(|i| format!("k{i}")).find(|name| shard(name) != shard("a")).unwrap();
    let apart = ["set a *".to_owned(), format!("set {other} *")];
    for (commands, ready) in [(&apart[..], 2), (&[format!("mset a 1 {other} *")], 1)] {
        for held in [shard("a"), shard(&other)] {
            commands.iter().for_each(|command| fill(&engine, 0, command, (1, 1)));
            fill(&engine, 1, "set k *", (1, 1));
            let (guard, mut pieces) = (engine.lock(held), Vec::new());
            assert_eq!(engine.collect_log(Collect::Waiting, &mut Vec::new(), &mut pieces), [held]);
            assert_eq!(pieces.len(), ready);
            drop(guard);
            assert!(engine.collect_log(Collect::Waiting, &mut Vec::new(), &mut pieces).is_empty());
            assert!(!engine.log_waits());
        }
    }
}

#[test]
fn a_locked_database_holds_up_neither_eviction_nor_the_log_of_the_others() {
    let engine = engine(&[Policy::TinyLfu, Policy::TinyLfu]);
    fill(&engine, 1, "set a# *", (24 * MIB, 1000));
    engine.open_log();
    engine.start_log();
    for (held, other) in [(1, 0), (0, 1)] {
        [held, other].into_iter().for_each(|number| fill(&engine, number, "set k *", (1, 1)));
        let _guards: Vec<_> = engine.shards_of(db(held)).map(|shard| engine.lock(shard)).collect();
        let mut pieces = Vec::new();
        engine.collect_log(Collect::Waiting, &mut Vec::new(), &mut pieces);
        engine.rebalance();
        let marks = pieces.iter().flat_map(|piece| piece.marks());
        assert!(marks.map(|mark| mark.group.database()).all(|database| database == db(other)));
        assert!(!pieces.is_empty() && engine.log_waits());
    }
    engine.close_log();
    let _guard = engine.lock(engine.shards_of(db(1)).start);
    fill(&engine, 0, "set a# *", (LIMIT, 1000));
    assert!(engine.data_bytes() <= LIMIT + LIMIT / 8 + MIB);
}

#[test]
fn only_pinned_databases_without_memory_are_unused() {
    let engine = engine(&[]);
    let used = || engine.all_shards().filter(|shard| !engine.is_unused(*shard)).collect::<Vec<_>>();
    assert_eq!(used(), [0, 1]);
    write(&engine, 3, "SET key *", 10);
    assert_eq!(used(), [0, 1, engine.shards_of(db(3)).start]);
}

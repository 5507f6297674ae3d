//! The causes that an engine reports for evictions and refusals, and how requests in flight share
//! the memory limit with the data.

use crate::engine_ops::{run, run_by, words};
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_engine::engine::{
    Access, Cause, Charge, Duty, Engine, EngineOptions, Growth, MemoryClass, Policy, Reach, When,
};
use crabcache_protocol::command::reply::Reply;
use crabcache_protocol::command::{Time, Value};

const NOW: Time = Time(1_800_000_000_000);
const MIB: u64 = 1 << 20;
const LIMIT: u64 = 32 * MIB;
const VALUE_BYTES: usize = 4000;

fn engine(policy: Policy) -> Engine {
    Engine::new(&EngineOptions { shards: 2, max_memory: Some(LIMIT), policy, ..Default::default() })
}

/// Repeats a command with a value, and with a counter for `#`, until it has been given more than
/// the limit. Returns how often it was refused.
fn overfill(engine: &Engine, line: &str) -> u64 {
    let is_refused = |i: &usize| {
        let mut command = words(&line.replace('#', &i.to_string()));
        command.push(vec![b'v'; VALUE_BYTES]);
        matches!(run(engine, &command, NOW), Reply::Error(_))
    };
    (0..LIMIT as usize / VALUE_BYTES * 9 / 8).filter(is_refused).count() as u64
}

/// The number of evictions for a cause, and of all.
fn evictions(engine: &Engine, cause: Cause) -> (u64, u64) {
    let shards = engine.all_shards().map(|shard| engine.lock(shard).store().stats());
    shards.fold((0, 0), |sum, shard| (sum.0 + shard.evicted_for[cause], sum.1 + shard.evictions))
}

/// Replies that clients do not read.
fn unread(engine: &Engine, bytes: u64) -> Charge {
    let mut charge = engine.charges().charge(MemoryClass::Buffers);
    charge.set(bytes as usize);
    charge
}

#[test]
fn evictions_and_refusals_count_for_the_limit_that_was_reached() {
    let pinned = Database::new(1).expect("a database");
    let cases = [
        (Cause::Limit, Database::SPREAD),
        (Cause::Container, Database::SPREAD),
        (Cause::Requests, Database::SPREAD),
        (Cause::UnequalNode, Database::SPREAD),
        (Cause::ItemLimit, Database::SPREAD),
        (Cause::UnequalNode, pinned),
        (Cause::Quota, pinned),
    ];
    for policy in [Policy::AllKeysLru, Policy::NoEviction] {
        for (cause, database) in cases {
            let engine = engine(policy);
            let _unread = unread(&engine, if cause == Cause::Requests { 24 * MIB } else { 0 });
            match (cause, database.is_pinned()) {
                (Cause::Container, _) => engine.set_lowered_limits(LIMIT / 2, LIMIT, None),
                (Cause::ItemLimit, _) => engine.set_limits(Some(LIMIT), Some(1000)),
                (Cause::UnequalNode, false) => engine.set_ceiling(Some(LIMIT / 2 / 1024)),
                (Cause::UnequalNode, true) => engine.set_database_ceiling(pinned, Some(LIMIT / 2)),
                (Cause::Quota, _) => engine.set_quota(pinned, Some(LIMIT / 2)),
                _ => {}
            }
            engine.rebalance();
            let refused = overfill(engine.database(database), "set key#");
            let (evicted_for, evicted) = evictions(&engine, cause);
            assert!(refused + evicted > 0, "{cause:?} {policy:?}");
            let counted = (engine.refusals()[cause], evicted_for);
            assert_eq!(counted, (refused, evicted), "{cause:?} {database:?} {policy:?}");
        }
    }
}

#[test]
fn replicas_that_fill_a_node_cause_refusals_there_and_evictions_on_their_primary() {
    let (primary, replica) = (engine(Policy::AllKeysLru), engine(Policy::AllKeysLru));
    run(&primary, &words("set huge value"), NOW);
    primary.evict_for_replica(b"huge", NOW);
    assert_eq!(evictions(&primary, Cause::Replicas), (1, 1));

    let own = replica.key(b"own").group();
    Group::all().filter(|group| *group != own).for_each(|group| replica.become_replica(group));
    for name in (0..7000).map(|i| format!("{{other}}{i}")) {
        let (key, value) = (replica.key(name.as_bytes()), Value::Slice(&[0; VALUE_BYTES]));
        assert_eq!(
            replica.lock(replica.shard_of(&key)).store().set(&key, value, None, NOW),
            Ok(())
        );
    }
    let large = [b"set".to_vec(), b"own".to_vec(), vec![b'v'; 8 << 20]];
    assert!(matches!(run(&replica, &large, NOW), Reply::Error(_)));
    assert_eq!(replica.refusals()[Cause::Replicas], 1);
}

#[test]
fn clients_that_read_nothing_count_as_used_memory_and_take_at_most_half_of_a_cache() {
    let engine = engine(Policy::AllKeysLru);
    let _unread = unread(&engine, 10 * LIMIT);
    assert_eq!(overfill(&engine, "set key#"), 0);
    assert!(engine.used_bytes().abs_diff(LIMIT / 2) < MIB, "{}", engine.used_bytes());
    let shards = engine.all_shards().map(|shard| engine.lock(shard).store().stats().used_bytes);
    assert_eq!(shards.sum::<u64>(), engine.used_bytes() + LIMIT / 2);
}

#[test]
fn clients_that_read_nothing_leave_the_overdraft_to_the_consumers_of_a_full_queue() {
    let engine = engine(Policy::NoEviction);
    engine.set_machine_bytes(LIMIT);
    assert!(overfill(&engine, "rpush {q}waiting") > 0);
    let _unread = unread(&engine, 10 * LIMIT);
    let when = When { now: NOW, duty: Duty::Any, access: Access::Counted };
    let push = [b"rpush".to_vec(), b"{q}active".to_vec(), vec![b'v'; VALUE_BYTES]];
    let consume = |commands: &[&[Vec<u8>]]| {
        let done = engine.transact(Reach::All, when, |unit| {
            let has_room = unit.has_room(Growth::Moves(0));
            unit.admit();
            for words in commands.iter().filter(|_| has_room) {
                let reply = run_by(words, NOW, |it, out| unit.run(it, out).expect("locked"));
                assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
            }
            has_room
        });
        done == Ok(true)
    };
    assert!((0..5000).all(|_| consume(&[&words("lpop {q}waiting"), &push])));
    assert!(!(0..5000).all(|_| consume(&[&push])), "the overdraft has an end");
    assert!(engine.used_bytes() <= LIMIT + LIMIT / 8, "{}", engine.used_bytes());
}

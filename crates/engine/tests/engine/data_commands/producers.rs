//! Idempotent producers of streams: what depends on time, memory and the versions of other nodes.

use super::{check, text};
use crate::engine_large::{NOW, apply, command, logging, records};
use crate::engine_ops::{run, words};
use cluster::replication::Digester;
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{Engine, EngineOptions, Followed, Policy};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::Reply;

#[test]
fn message_is_remembered_for_the_duration_from_its_first_arrival() {
    check(
        "XADD s IDMP p 1 * a b => 1000000-0
         + 99999
         XADD s IDMP p 1 MAXLEN 0 * other fields => 1000000-0
         XADD s IDMP q 1 * a b => 1099999-0
         + 1
         XADD s IDMP p 1 * a b => 1100000-0
         XADD s IDMP q 1 * a b => 1099999-0
         XLEN s => 3
         XCFGSET s IDMP-DURATION 1
         XADD s IDMP q 1 * a b => 1100000-1
         + 1000
         XADD s IDMP q 1 * a b => 1101000-0",
    );
}

#[test]
fn recording_a_much_later_entry_replaces_only_its_own_message() {
    check(
        "XADD s IDMP p 1 * a b
         XADD s IDMP p 2 * a b
         XADD s 5000000-0 a b
         XIDMPRECORD s p 1 5000000-0 => OK
         XADD s IDMP p 1 * a b => 5000000-0
         XADD s IDMP p 2 * a b => 1000000-1",
    );
}

#[test]
fn producers_count_against_the_memory_limit_until_they_expire_and_are_freed() {
    let (max_memory, policy) = (Some(4 << 20), Policy::NoEviction);
    let engine =
        Engine::new(&EngineOptions { shards: 1, max_memory, policy, ..Default::default() });
    let add = |producer: u64, now| {
        text(&run(&engine, &words(&format!("xadd s idmp {producer} 1 maxlen 0 * a b")), now))
    };
    let usage = || text(&command(&engine, "memory usage s")).parse::<u64>().expect("bytes");
    (0..2000).for_each(|producer| assert_eq!(add(producer, NOW), format!("{}-{producer}", NOW.0)));
    assert!(usage() > 200_000);
    let later = Time(NOW.0 + 100_000);
    let info = text(&run(&engine, &words("xinfo stream s"), later));
    assert!(info.contains("pids-tracked 0 iids-tracked 0 iids-added 2000"), "{info}");
    (0..100).for_each(|producer| _ = add(producer, later));
    assert!(usage() < 100_000);
    assert!((100..40_000).any(|producer| add(producer, later).starts_with("OOM")));
    assert_eq!(add(0, later), format!("{}-0", later.0));
}

#[test]
fn records_reproduce_the_producers_and_reveal_the_newer_format() {
    let options = EngineOptions::default();
    let (primary, replica, loaded) = (logging(&options), logging(&options), Engine::new(&options));
    Group::all().for_each(|group| replica.become_replica(group));
    for (line, has_producers) in [
        ("xadd {a}s 1 a b", false),
        ("xadd {a}s idmp p 1 * a b", true),
        ("xadd {a}s idmp p 1 * a b", true),
        ("xcfgset {a}s idmp-maxsize 2", true),
        ("xadd {a}s idmpauto p * a b", true),
        ("copy {a}s {a}t", true),
    ] {
        command(&primary, line);
        let records = records(&primary);
        assert!(!records.is_empty(), "even a duplicate must wait for the replicas");
        for (header, payload) in records {
            assert_eq!(replica.follow_at(&header, &payload, NOW), Ok(Followed::Applied));
            apply(&loaded, header.group, &payload);
        }
        let state = |engine: &Engine| {
            let digest = engine.digest(Slot::of(b"a").group(), NOW, &Digester::new(1));
            (digest.map(|(_, digest)| digest), engine.has_producers())
        };
        assert_eq!([state(&replica), state(&loaded)], [state(&primary); 2], "{line}");
        assert_eq!(primary.has_producers(), has_producers);
    }
    assert_eq!(text(&command(&loaded, "xadd {a}t idmpauto p * a b")), format!("{}-1", NOW.0));
}

#[test]
fn producers_are_not_stored_while_other_nodes_cannot_read_them() {
    let [source, engine] = [(); 2].map(|()| Engine::new(&EngineOptions::default()));
    command(&source, "xadd s idmp p 1 * a b");
    let Reply::Bulk(payload) = command(&source, "dump s") else { panic!("a payload") };
    engine.allow_producers(false);
    let restore = [words("restore s 0"), vec![payload.to_vec()]].concat();
    assert_eq!(text(&run(&engine, &restore, NOW)), "OK");
    let record = format!("xidmprecord s p 2 {}", NOW.0);
    for line in ["xadd s idmp p 1 * a b", "xcfgset s idmp-maxsize 2", &record] {
        assert!(text(&command(&engine, line)).contains("finish the upgrade"), "{line}");
    }
    assert_eq!((command(&engine, "xlen s"), engine.has_producers()), (Reply::Integer(1), false));

    // The version of a standby is unknown while it is unreachable.
    source.allow_producers(false);
    assert_eq!(text(&command(&source, "xadd s idmp p 1 * a b")), format!("{}-0", NOW.0));
}

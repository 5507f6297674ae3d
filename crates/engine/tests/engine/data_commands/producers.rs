//! Idempotent producers of streams: what depends on time and memory, and what is logged.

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
    // The messages that fill the node must not block the writes that would free them.
    let last = Time(later.0 + 100_000);
    (0..1000)
        .for_each(|producer| assert_eq!(add(producer, last), format!("{}-{producer}", last.0)));
}

#[test]
fn records_reproduce_the_producers() {
    let options = EngineOptions::default();
    let (primary, replica, loaded) = (logging(&options), logging(&options), Engine::new(&options));
    Group::all().for_each(|group| replica.become_replica(group));
    for line in [
        "xadd {a}s 1 a b",
        "xadd {a}s idmp p 1 * a b",
        "xadd {a}s idmp p 1 * a b",
        "xcfgset {a}s idmp-maxsize 2",
        "xadd {a}s idmpauto p * a b",
        "copy {a}s {a}t",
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
            digest.map(|(_, digest)| digest)
        };
        assert_eq!([state(&replica), state(&loaded)], [state(&primary); 2], "{line}");
    }
    assert_eq!(text(&command(&loaded, "xadd {a}t idmpauto p * a b")), format!("{}-1", NOW.0));
}

fn dump(engine: &Engine, key: &str) -> Vec<u8> {
    let Reply::Bulk(payload) = command(engine, &format!("dump {key}")) else { panic!("a payload") };
    payload.to_vec()
}

/// Runs RESTORE with these arguments, and the payload after the second.
fn restore(engine: &Engine, arguments: &str, payload: Vec<u8>) -> String {
    let mut words = words(&format!("restore {arguments}"));
    words.insert(3, payload);
    text(&run(engine, &words, NOW))
}

/// The payload of an empty stream whose producers have IDs of these lengths.
fn payload_with_producers(lengths: &[usize], messages: u64) -> Vec<u8> {
    let message = |seq: u64| (seq.to_string().into_bytes(), rdb::StreamId { ms: NOW.0, seq });
    let producer = |length: &usize| rdb::Producer {
        name: vec![b'p'; *length],
        messages: (0..messages).map(message).collect(),
    };
    let producers = lengths.iter().map(producer).collect();
    let idempotence = rdb::Idempotence { messages_max: 10_000, producers, ..Default::default() };
    rdb::dump(&rdb::Value::Stream(rdb::Stream { idempotence, ..Default::default() }))
}

#[test]
fn long_producer_ids_are_refused_and_left_out_of_payloads() {
    let engine = Engine::new(&EngineOptions::default());
    assert_eq!(restore(&engine, "s 0", payload_with_producers(&[256, 257], 1000)), "OK");
    let info = text(&command(&engine, "xinfo stream s"));
    assert!(info.contains("pids-tracked 1 iids-tracked 1000"), "{info}");
    for line in ["xadd s idmp ID 7 * a b", "xadd s idmpauto ID * a b", "xidmprecord s ID 7 1-1"] {
        let reply = |length| text(&command(&engine, &line.replace("ID", &"p".repeat(length))));
        assert_eq!(reply(257), "ERR producer ID must be at most 256 bytes");
        assert!(!reply(256).contains("producer ID"), "{line}");
    }
}

#[test]
fn many_messages_are_restored_copied_and_renamed_in_small_records() {
    let options = EngineOptions::default();
    let (engine, loaded) = (logging(&options), Engine::new(&options));
    assert_eq!(restore(&engine, "{a}s 0", payload_with_producers(&[256], 10_000)), "OK");
    for line in ["copy {a}s {b}s", "rename {b}s {c}s"] {
        assert!(!text(&command(&engine, line)).starts_with("ERR"), "{line}");
    }
    for (header, payload) in records(&engine) {
        assert!(payload.len() < 1 << 20, "{} bytes", payload.len());
        apply(&loaded, header.group, &payload);
    }
    assert!(dump(&loaded, "{c}s") == dump(&engine, "{a}s"));
}

#[test]
fn xinfo_examines_a_limited_number_of_producers() {
    let (engine, later) = (Engine::new(&EngineOptions::default()), Time(NOW.0 + 100_000));
    (0..600).for_each(|producer| _ = command(&engine, &format!("xadd s idmp {producer} 1 * a b")));
    run(&engine, &words("xadd s idmp new 1 * a b"), Time(NOW.0 + 1));
    let info = text(&run(&engine, &words("xinfo stream s"), later));
    assert!(info.contains("pids-tracked 101 iids-tracked 101"), "{info}");
}

#[test]
fn new_settings_forget_many_messages_and_keep_the_entries() {
    let engine = Engine::new(&EngineOptions::default());
    assert_eq!(restore(&engine, "s 0", payload_with_producers(&[1, 2], 10_000)), "OK");
    command(&engine, "xadd s 1-1 a b");
    assert_eq!(text(&command(&engine, "xcfgset s idmp-maxsize 5")), "OK");
    let info = text(&command(&engine, "xinfo stream s"));
    assert!(
        info.contains("[1-1 [a b]]") && info.contains("pids-tracked 0 iids-tracked 0"),
        "{info}"
    );
}

#[test]
fn commands_that_add_no_entry_store_no_producer() {
    let engine = Engine::new(&EngineOptions::default());
    command(&engine, "xadd missing nomkstream idmp p 1 * a b");
    command(&engine, &format!("xadd full {0}-{0} a b", u64::MAX));
    assert!(text(&command(&engine, "xadd full idmp p 1 * a b")).contains("exhausted"));
    assert_eq!(restore(&engine, "expired 1 absttl", payload_with_producers(&[1], 1)), "OK");
    assert_eq!(command(&engine, "dbsize"), Reply::Integer(1));
    assert!(!text(&command(&engine, "xinfo stream full")).contains("pids-tracked"));
}

#[test]
fn only_streams_that_use_idmp_report_its_fields() {
    let engine = Engine::new(&EngineOptions::default());
    for line in ["xadd plain * a b", "xadd sent idmp p 1 * a b", "xadd tuned * a b"] {
        command(&engine, line);
    }
    command(&engine, "xcfgset tuned idmp-maxsize 5");
    for (key, has_fields) in [("plain", false), ("sent", true), ("tuned", true)] {
        for form in ["", " full"] {
            let info = text(&command(&engine, &format!("xinfo stream {key}{form}")));
            assert!(info.starts_with("[length 1"), "{info}");
            assert_eq!(info.contains("idmp") || info.contains("ids-"), has_fields, "{info}");
        }
    }
}

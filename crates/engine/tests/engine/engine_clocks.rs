//! Clocks that were ahead, step back or differ between nodes: what has not expired by the clock of
//! the node that serves it is there, on a replica and after the log is read back.

use crate::engine_ops;

use bytes::Bytes;
use cluster::record::frame::Frame;
use cluster::record::{Epoch, Header, Record, Salt};
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{
    Engine, EngineOptions, Followed, LogPiece, Payload, WalkChunk, WalkStep,
};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;
use engine_ops::generate::{START_MS, Step, steps};
use engine_ops::{run, words};
use proptest::prelude::{ProptestConfig, any, proptest};
use std::collections::BTreeMap;

const HOUR_MS: u64 = 3_600_000;

type Items = BTreeMap<Vec<u8>, (Vec<u8>, Option<Time>)>;

fn engine() -> Engine {
    let engine = Engine::new(&EngineOptions { shards: 4, ..EngineOptions::default() });
    engine.open_log();
    engine.start_log();
    engine
}

fn replica() -> Engine {
    let replica = engine();
    Group::all().for_each(|group| replica.become_replica(group));
    replica
}

fn act(engine: &Engine, line: &str, now: u64) {
    drop(run(engine, &words(line), Time(now)));
}

fn upkeep(engine: &Engine, now: u64) {
    for shard in 0..engine.shard_count() {
        while engine.lock(shard).store().upkeep(Time(now)) {}
    }
}

/// What an engine has recorded since the last call, each group's in order.
fn taken(engine: &Engine) -> Vec<(Header, Bytes)> {
    let salt = Salt::new(7).expect("not 0");
    let (mut pieces, mut records) = (Vec::<LogPiece>::new(), Vec::new());
    engine.take_log(&mut Vec::new(), &mut pieces);
    for piece in &pieces {
        for frame in 0..piece.frames() {
            let mut bytes = Vec::new();
            piece.seal(frame, salt, |part| bytes.extend_from_slice(part));
            let frame = Frame::read(&bytes, salt).expect("a whole frame");
            let record = |r: Record<'_>| (r.header, Bytes::copy_from_slice(r.payload));
            records.extend(frame.records().map(record));
        }
    }
    records.sort_by_key(|(header, _)| (header.group, header.seq));
    records
}

/// A node that reads this log after a restart.
fn read_back(log: &[(Header, Bytes)]) -> Engine {
    let engine = engine();
    let payload = |(header, bytes): &'_ (Header, Bytes)| (header.group, bytes.clone(), header.time);
    for (group, bytes, time) in log.iter().map(payload) {
        let payload = Payload { group, bytes: &bytes, now: Time(time.0) };
        engine.apply(&[payload], &mut Vec::new()).expect("a good payload");
    }
    engine
}

fn items(engine: &Engine, now: u64) -> Items {
    let mut items = Items::new();
    for group in Group::all() {
        let shard = usize::from(group.number()) % engine.shard_count();
        let mut from = Some(0);
        while let Some(at) = from {
            from = engine.lock(shard).store().walk(group, at, 64, Time(now), |key, item| {
                items.insert(key.to_vec(), (item.value.bytes().to_vec(), item.deadline));
            });
        }
    }
    items
}

fn names(engine: &Engine, now: u64) -> Vec<String> {
    items(engine, now).into_keys().map(|key| String::from_utf8(key).expect("text")).collect()
}

/// Every way to a key that has a deadline, or had one, nearer than a jump of an hour.
const WRITES: &str = "set {x}set 1 ex 1000|setex {x}setex 1000 1|set {x}px 1 px 1000000|\
    incr {x}incr|expire {x}incr 1000|set {x}append 1 ex 1000|append {x}append 2|\
    set {x}getex 1 ex 1000|getex {x}getex persist|set {x}persist 1 ex 1000|persist {x}persist|\
    set {x}old 1 ex 1000|rename {x}old {x}renamed|persist {x}renamed|set {x}from 1 ex 1000|\
    copy {x}from {x}copied|persist {x}copied|set {x}lock 1 px 3000|pexpire {x}lock 600000";
const NAMES: [&str; 11] = [
    "{x}append",
    "{x}copied",
    "{x}from",
    "{x}getex",
    "{x}incr",
    "{x}lock",
    "{x}persist",
    "{x}px",
    "{x}renamed",
    "{x}set",
    "{x}setex",
];
const PERMANENT: [&str; 4] = ["{x}copied", "{x}getex", "{x}persist", "{x}renamed"];

#[test]
fn a_clock_that_was_ahead_once_removes_nothing_when_the_log_is_read_back() {
    let primary = engine();
    act(&primary, "set {x}ahead 1", START_MS + HOUR_MS);
    act(&primary, "del {x}ahead", START_MS + HOUR_MS);
    for line in WRITES.split('|') {
        act(&primary, line, START_MS);
        upkeep(&primary, START_MS);
    }
    let log = taken(&primary);
    let again = read_back(&log);
    upkeep(&again, START_MS + 1_000);
    assert_eq!(names(&again, START_MS + 1_000), NAMES);
    // Even when all deadlines that there ever were have passed.
    let late = read_back(&log);
    upkeep(&late, START_MS + 2 * HOUR_MS);
    assert_eq!(names(&late, START_MS + 2 * HOUR_MS), PERMANENT);
    assert_eq!(items(&late, 0).len(), PERMANENT.len(), "the others do not stay");
}

#[test]
fn a_failover_between_clocks_that_differ_loses_nothing_that_has_not_expired() {
    // Another node led before, with a clock that was ahead; this one's is right; the replica's is
    // a minute or an hour off.
    for (replicas_ms, lost) in [(-60_000, false), (60_000, false), (HOUR_MS as i64, true)] {
        let (primary, replica) = (engine(), replica());
        act(&primary, "set {x}ahead 1", START_MS + HOUR_MS);
        act(&primary, "del {x}ahead", START_MS + HOUR_MS);
        let there = START_MS.wrapping_add_signed(replicas_ms);
        for line in WRITES.split('|') {
            act(&primary, line, START_MS);
            for (header, payload) in taken(&primary) {
                let done = replica.follow_at(&header, &payload, Time(there));
                assert_eq!(done, Ok(Followed::Applied), "{line}");
            }
            upkeep(&replica, there);
        }
        Group::all().for_each(|group| replica.become_primary(group, Epoch(2), Time(there)));
        upkeep(&replica, there);
        let wanted: &[&str] = if lost { &PERMANENT } else { &NAMES };
        assert_eq!(names(&replica, there), wanted, "by a clock {replicas_ms} ms ahead");
    }
}

#[test]
fn logs_that_change_deadlines_without_the_value_are_read_whole() {
    // As nodes wrote them that took the stamp of a record for the time: it is an hour ahead.
    let (old, new) = (Some(Time(START_MS + 1_000_000)), None);
    let effects = [
        Effect::Set { key: b"{x}p", value: b"1", deadline: old },
        Effect::Set { key: b"{x}s", value: b"1", deadline: old },
        Effect::ExpireUpTo { up_to: Time(START_MS + HOUR_MS) },
        Effect::Deadline { key: b"{x}p", deadline: new },
    ];
    let engine = engine();
    for effect in effects {
        let mut bytes = Vec::new();
        effect.encode(&mut bytes);
        let group = Slot::of(b"{x}").group();
        let payload = Payload { group, bytes: &bytes, now: Time(START_MS + HOUR_MS) };
        engine.apply(&[payload], &mut Vec::new()).expect("a good payload");
    }
    assert_eq!(names(&engine, START_MS + 1_000), ["{x}p", "{x}s"]);
    assert_eq!(names(&engine, START_MS + 2 * HOUR_MS), ["{x}p"]);
}

#[test]
fn a_copy_that_left_out_what_was_dead_gets_it_back_with_its_value() {
    let (primary, replica) = (engine(), replica());
    act(&primary, "set {x}p 1 ex 1000", START_MS);
    let group = Slot::of(b"{x}").group();
    // The clock is ahead while a copy is made, and the log has come that far.
    act(&primary, "set {x}ahead 1", START_MS + HOUR_MS);
    replica.begin_copy(group);
    let (walk, mut chunk) = (primary.begin_walk(group), WalkChunk::default());
    let end = loop {
        let step = primary.walk_step(walk, Time(START_MS + HOUR_MS), &mut chunk);
        if let WalkStep::End { epoch, seq, time } = step {
            break (epoch, seq, time);
        }
    };
    let payload = Bytes::from(chunk.parts().concat());
    replica.copy_at(group, &payload, Time(START_MS)).expect("a good part");
    replica.end_copy(group, end.0, end.1, end.2);
    taken(&primary);
    act(&primary, "persist {x}p", START_MS + 1_000);
    for (header, payload) in taken(&primary) {
        assert_eq!(replica.follow(&header, &payload), Ok(Followed::Applied));
    }
    assert_eq!(names(&replica, START_MS + 2 * HOUR_MS), ["{x}ahead", "{x}p"]);
}

#[test]
fn items_long_dead_share_their_segments_while_a_log_is_read_back() {
    let primary = engine();
    for i in 0..5_000 {
        act(&primary, &format!("set {{x}}{i} 1 px {}", 1_000 + i), START_MS);
    }
    let log = taken(&primary);
    let reader = engine();
    for (header, bytes) in &log {
        let now = Time(START_MS + HOUR_MS);
        let payload = Payload { group: header.group, bytes, now };
        reader.apply(&[payload], &mut Vec::new()).expect("a good payload");
    }
    let (then, now) = (primary.used_bytes(), reader.used_bytes());
    assert!(now <= 2 * then, "{now} bytes, where the primary had {then}");
    upkeep(&reader, START_MS + HOUR_MS);
    assert_eq!(items(&reader, 0).len(), 0);
}

#[test]
fn copies_go_in_time_although_the_clock_was_a_year_ahead_for_a_moment() {
    let (primary, replica) = (engine(), replica());
    for i in 0..1_000 {
        act(&primary, &format!("set {{x}}{i} 1 ex 10"), START_MS);
    }
    let follow = |now: u64| {
        for (header, payload) in taken(&primary) {
            let done = replica.follow_at(&header, &payload, Time(now));
            assert_eq!(done, Ok(Followed::Applied));
        }
    };
    follow(START_MS);
    upkeep(&replica, START_MS + 365 * 24 * HOUR_MS);
    upkeep(&replica, START_MS + 1_000);
    assert_eq!(items(&replica, 0).len(), 1_000);
    act(&primary, "set {x}later 1", START_MS + 20_000);
    follow(START_MS + 20_000);
    (20..30).for_each(|second| upkeep(&replica, START_MS + second * 1_000));
    assert_eq!(names(&replica, 0), ["{x}later"]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: testkit::scaled(96), failure_persistence: None, ..ProptestConfig::default()
    })]

    /// The primary's clock jumps, the replica's is off and jumps too.
    #[test]
    fn what_no_clock_takes_for_dead_is_everywhere(
        steps in steps(16, 300),
        jumps in proptest::collection::vec((-8_000i64..8_000, -8_000i64..8_000), 1..40),
        often in 1usize..50,
        seed in any::<u64>(),
    ) {
        let (primary, replica) = (engine(), replica());
        let (mut passed, mut latest, mut log) = (START_MS + 10_000, 0, Vec::new());
        for (i, step) in steps.iter().enumerate() {
            let off = jumps[(i / 9 + seed as usize % 40) % jumps.len()];
            let [here, there] = [off.0, off.1].map(|ms| passed.wrapping_add_signed(ms));
            latest = latest.max(here).max(there);
            match step {
                Step::Do(words) => drop(run(&primary, words, Time(here))),
                Step::Wait(ms) => passed += ms,
                Step::Upkeep => {
                    upkeep(&primary, here);
                    upkeep(&replica, there);
                }
            }
            if i % often == 0 {
                for (header, payload) in taken(&primary) {
                    let done = replica.follow_at(&header, &payload, Time(there));
                    assert_eq!(done, Ok(Followed::Applied));
                    log.push((header, payload));
                }
            }
        }
        for (header, payload) in taken(&primary) {
            assert_eq!(replica.follow_at(&header, &payload, Time(latest)), Ok(Followed::Applied));
            log.push((header, payload));
        }
        let wanted = items(&primary, latest);
        assert_eq!(items(&replica, latest), wanted);
        assert_eq!(items(&read_back(&log), latest), wanted);
    }
}

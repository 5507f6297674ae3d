//! Large collections and bitmaps in the engine: what their log and walks carry, how much one step
//! does, and what a memory limit does to them.

use crate::engine_ops::{run, run_by, words};
use bytes::Bytes;
use cluster::record::frame::Frame;
use cluster::record::{Epoch, GroupTime, Header, Salt, Seq};
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{
    Access, Duty, Engine, EngineOptions, Followed, Payload, Policy, Reach, WalkChunk, WalkId,
    WalkStep, When,
};
use crabcache_engine::limits::{LARGE_EXPORT_BYTES, LOG_POSTPONED_BYTES, LONG_STEP_ELEMENTS_MAX};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;
use crabcache_protocol::command::reply::{Reply, ReplyWriter};
use crabcache_protocol::resp::{Encoder, Output, Version};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use testkit::Rng;

pub(crate) const NOW: Time = Time(1_800_000_000_000);
const MIB: u64 = 1 << 20;
pub(crate) const KEYS: [&str; 6] = ["{a}1", "{a}2", "{a}3", "{a}4", "{b}1", "{c}1"];

pub(crate) fn command(engine: &Engine, line: &str) -> Reply {
    run(engine, &words(line), NOW)
}

pub(crate) fn logging(options: &EngineOptions) -> Engine {
    let engine = Engine::new(options);
    engine.open_log();
    engine.start_log();
    engine
}

/// The records since the last call, in the order of their groups' logs.
pub(crate) fn records(engine: &Engine) -> Vec<(Header, Bytes)> {
    let (mut pieces, mut all, salt) = (Vec::new(), Vec::new(), Salt::new(7).expect("not 0"));
    engine.take_log(&mut Vec::new(), &mut pieces);
    assert_eq!((engine.log_bytes(), engine.log_frames()), (0, 0));
    for piece in &pieces {
        let from = all.len();
        for frame in 0..piece.frames() {
            let mut bytes = Vec::new();
            piece.seal(frame, salt, |part| bytes.extend_from_slice(part));
            let frame = Frame::read(&bytes, salt).expect("a whole frame");
            all.extend(
                frame.records().map(|one| (one.header, Bytes::copy_from_slice(one.payload))),
            );
        }
        let of_a = all[from..].iter().filter(|(header, _)| header.group == group());
        assert!(of_a.is_sorted_by_key(|(header, _)| header.seq), "frames keep their order");
    }
    all.sort_by_key(|(header, _)| header.seq);
    all
}

/// Whether the payload of a record has an effect for which [`Effect::is_short`] holds.
pub(crate) fn has_short_effect(mut payload: &[u8]) -> bool {
    std::iter::from_fn(|| Effect::decode(&mut payload).ok()).any(|effect| effect.is_short())
}

pub(crate) fn logged_bytes(engine: &Engine) -> usize {
    records(engine).iter().map(|(_, payload)| payload.len()).sum()
}

pub(crate) fn apply(to: &Engine, group: Group, bytes: &[u8]) {
    to.apply(&[Payload { group, bytes, now: NOW }], &mut Vec::new()).expect("effects");
}

fn group() -> Group {
    Slot::of(b"a").group()
}

/// Type, deadline and content of a key; only lists have an order.
pub(crate) fn content(engine: &Engine, name: &str) -> impl PartialEq + use<> {
    let key = engine.key(name.as_bytes());
    let mut shard = engine.lock(engine.shard_of(&key));
    shard.store().peek(&key, NOW).map(|item| {
        let view = item.value.elements();
        let mut all: Vec<_> = view.iter().flat_map(|view| view.iter()).map(Vec::from).collect();
        let kind = view.map(|view| view.kind().name());
        if kind != Some("list") {
            all.sort();
        }
        (kind, item.deadline, all, item.value.bytes().to_vec())
    })
}

/// A walk of the group of `{a}`, and the engine that receives it.
struct Copying {
    walk: WalkId,
    to: Engine,
}

impl Copying {
    fn new(from: &Engine) -> Copying {
        let to = Engine::new(&EngineOptions { shards: 1, ..EngineOptions::default() });
        Copying { walk: from.begin_walk(group()), to }
    }

    /// Performs a step and returns its size; `None` at the end, where both have the same.
    fn step(&self, from: &Engine) -> Option<usize> {
        let mut chunk = WalkChunk::default();
        let step = from.walk_step(self.walk, NOW, &mut chunk);
        let payload = chunk.parts().concat();
        apply(&self.to, group(), &payload);
        let mut rest = &payload[..];
        while let Ok(effect) = Effect::decode(&mut rest) {
            assert!(!effect.is_short() && effect.source().is_none(), "backups cannot have this");
        }
        assert_ne!(step, WalkStep::Overrun);
        for key in KEYS[..4].iter().filter(|_| step != WalkStep::More) {
            assert!(content(from, key) == content(&self.to, key), "{key} after a walk");
        }
        (step == WalkStep::More).then_some(chunk.len())
    }
}

fn random_command(random: &mut Rng) -> String {
    let [key, other] = [(); 2].map(|()| KEYS[random.usize(..6)]);
    let n = random.u64(..1000);
    let many = || (n..n + 400).map(|i| format!("{i} {i:0400} ")).collect::<String>();
    match random.u64(..38) {
        0 => format!("rpush {key} {}", many()),
        1 => format!("hset {key} {}", many()),
        2 => format!("zadd {key} {}", many()),
        3..=6 => format!("lpush {key} {n}"),
        7 => format!("lpop {key} 3"),
        8 | 9 => format!("hincrby {key} counter {n}"),
        10 => format!("zpopmin {key}"),
        11 | 12 => format!("rename {key} {other}"),
        13..=15 => format!("copy {key} {other} replace"),
        16 => format!("zunionstore {key} 1 {other}"),
        17 => format!("setbit {key} {} 1", n * n),
        18 => format!("bitfield {key} incrby u13 {} 77 set i64 {n} -5", n * 300),
        19 => format!("pexpire {key} {}", 100_000 + n),
        20 if n < 100 => "flushall".into(),
        21 | 22 => format!("append {key} {}", "a".repeat(1 + n as usize)),
        23 | 24 => format!("setrange {key} {} {n}", n * n / (1 + random.u64(..100))),
        25 => format!("set {key} {}", n.to_string().repeat(random.usize(1..10_000))),
        26 => format!("hset {key} 0 {n:0200} 1 {n}"),
        27 | 28 => format!("hexpire {key} {} fields 3 0 {n} {}", n % 50, n + 200),
        29 => format!("hpersist {key} fields 2 0 {}", n + 200),
        30 => format!("hgetex {key} px {} fields 2 0 1", n + 1),
        31 => format!("pfadd {key} {}", (n..2 * n).map(|i| format!("{i} ")).collect::<String>()),
        32..=34 => format!("pfadd {key} {} {}", random.u64(..), random.u64(..9)),
        _ => format!("del {key}"),
    }
}

/// Executes a command, or three as a transaction.
pub(crate) fn random_step(engine: &Engine, random: &mut Rng) {
    if random.u64(..8) > 0 {
        return drop(command(engine, &random_command(random)));
    }
    let when = When { now: NOW, access: Access::Counted, duty: Duty::Any };
    let done = engine.transact(Reach::All, when, |transaction| {
        for line in [(); 3].map(|()| random_command(random)) {
            run_by(&words(&line), NOW, |one, out| transaction.run(one, out).expect("in reach"));
        }
    });
    assert_eq!(done, Ok(()));
}

#[test]
fn log_replicas_and_walks_give_the_same_items() {
    for seed in 0..testkit::scaled(8) {
        println!("seed {seed}");
        let options = EngineOptions { shards: 4, hash_seed: seed, ..EngineOptions::default() };
        let (primary, replica, replayed) =
            (logging(&options), logging(&options), Engine::new(&options));
        if seed % 2 == 1 {
            primary.keep_groups_apart();
        }
        replica.begin_copy(group());
        replica.end_copy(group(), Epoch(1), Seq(0), GroupTime(0));
        let mut walks = [&primary, &replica].map(|from| (from, Copying::new(from)));
        let (mut random, mut ended, mut short) = (Rng::with_seed(seed), 0, 0);
        for round in 0..400 {
            (0..2).for_each(|_| random_step(&primary, &mut random));
            for (header, payload) in records(&primary) {
                apply(&replayed, header.group, &payload);
                if header.group == group() {
                    short += usize::from(has_short_effect(&payload));
                    assert_eq!(replica.follow_at(&header, &payload, NOW), Ok(Followed::Applied));
                }
            }
            for (from, copying) in &mut walks {
                if (0..random.u64(..12)).any(|_| copying.step(from).is_none()) {
                    (*copying, ended) = (Copying::new(from), ended + 1);
                }
            }
            let (i, key) = (round % 6, KEYS[round % 6]);
            assert!(content(&primary, key) == content(&replayed, key), "{key} in the log");
            assert!(i >= 4 || content(&primary, key) == content(&replica, key), "{key} replicated");
        }
        assert!(ended > 10, "{ended} walks");
        assert!(short > 0, "the replica has received no short effect");
    }
}

fn upkeep(engine: &Engine) {
    for shard in 0..engine.shard_count() {
        while engine.lock(shard).store().upkeep(NOW) {}
    }
    engine.rebalance();
}

/// Appends so many thousands of values to a list.
fn push(engine: &Engine, key: &str, value: &str, thousands: usize) {
    let words = words(&format!("rpush {key} {}", format!("{value} ").repeat(1000)));
    for _ in 0..thousands {
        assert!(matches!(run(engine, &words, NOW), Reply::Integer(_)));
        if engine.max_memory().is_some() {
            upkeep(engine);
        }
    }
}

#[test]
fn a_queue_that_grows_while_it_is_copied_keeps_its_order() {
    let engine = logging(&EngineOptions::default());
    push(&engine, "{a}1", "value", 10);
    push(&engine, "{a}2", "value", 10);
    let (copying, mut steps) = (Copying::new(&engine), 0);
    while copying.step(&engine).is_some() {
        steps += 1;
        command(&engine, &format!("lpush {{a}}1 {steps}"));
        command(&engine, &format!("lpush {{a}}2 {steps}"));
    }
    assert!(steps > 4, "{steps} steps");
}

#[test]
fn writers_of_a_collection_that_is_being_copied_are_slowed_only_beyond_an_allowance() {
    let (engine, meter) = (logging(&EngineOptions::default()), Arc::new(AtomicUsize::new(0)));
    push(&engine, "{a}1", "an-element-of-the-list", 100);
    let copying = Copying::new(&engine);
    engine.meter_walk(copying.walk, u64::MAX, meter.clone());
    copying.step(&engine);
    for (thousands, is_slowed) in [(3, false), (10, true)] {
        push(&engine, "{a}1", "an-element-of-the-list", thousands);
        assert_eq!(meter.load(Ordering::Relaxed) > 0, is_slowed);
    }
    while copying.step(&engine).is_some() {}
}

#[test]
fn ten_million_elements_are_renamed_copied_and_deleted_in_small_steps() {
    let engine = logging(&EngineOptions::default());
    push(&engine, "{a}1", "v", 10_000);
    let whole = logged_bytes(&engine);
    let walk = engine.begin_walk(group());
    let step = || {
        let mut chunk = WalkChunk::default();
        assert_eq!(engine.walk_step(walk, NOW, &mut chunk), WalkStep::More);
        assert!(chunk.len() < LARGE_EXPORT_BYTES + 100, "{} bytes in a step", chunk.len());
    };
    for line in ["rename {a}1 {a}2", "copy {a}2 {a}3", "del {a}3"] {
        (0..5).for_each(|_| step());
        command(&engine, line);
        assert!(logged_bytes(&engine) < 100, "{line}");
    }
    // Another group needs all elements, which the log reads when it collects the record.
    command(&engine, "rename {a}2 {b}1");
    assert_eq!(engine.log_bytes(), LOG_POSTPONED_BYTES);
    assert!(logged_bytes(&engine) > whole);
    assert_eq!(command(&engine, "llen {b}1"), Reply::Integer(10_000_000));
    upkeep(&engine);

    command(&engine, "del {b}1");
    free_in_steps(&engine, engine.shard_of(&engine.key(b"b")));
}

/// Maintains a shard until the engine is nearly empty.
fn free_in_steps(engine: &Engine, shard: usize) {
    let (mut before, mut steps) = (engine.used_bytes(), 0);
    while engine.lock(shard).store().upkeep(NOW) {
        let freed = before.saturating_sub(engine.used_bytes());
        assert!(freed < 2 * MIB, "a step freed {freed} bytes");
        (before, steps) = (engine.used_bytes(), steps + 1);
    }
    assert!(steps > 10 && before < 4 * MIB, "{steps} steps, {before} bytes are left");
}

#[test]
fn a_collection_that_is_renamed_takes_its_memory_along() {
    for policy in [Policy::TinyLfu, Policy::AllKeysLru, Policy::NoEviction] {
        let max_memory = Some(64 * MIB);
        let engine =
            Engine::new(&EngineOptions { shards: 4, max_memory, policy, ..Default::default() });
        (0..1000).for_each(|i| drop(command(&engine, &format!("set other{i} value"))));
        push(&engine, KEYS[0], &"v".repeat(100), 350);
        for pair in KEYS.windows(2) {
            command(&engine, &format!("rename {} {}", pair[0], pair[1]));
            upkeep(&engine);
            assert_eq!(command(&engine, "dbsize"), Reply::Integer(1001), "{policy:?} {pair:?}");
        }
        assert_eq!(command(&engine, "llen {c}1"), Reply::Integer(350_000));
        // The other shards have their part of what is left.
        (0..10_000).for_each(|i| drop(command(&engine, &format!("set more{i} {i:01000}"))));
        assert_eq!(command(&engine, "dbsize"), Reply::Integer(11_001), "{policy:?}");
    }
}

#[test]
fn a_busy_collection_stays_in_a_full_node() {
    for policy in [Policy::TinyLfu, Policy::AllKeysLru] {
        let max_memory = Some(64 * MIB);
        let engine =
            Engine::new(&EngineOptions { shards: 4, max_memory, policy, ..Default::default() });
        push(&engine, "queue", &"v".repeat(100), 200);
        let mut set = words(&format!("set key {}", "v".repeat(2000)));
        for round in 1..=1000 {
            for i in 0..50 {
                set[1] = format!("{round}:{i}").into();
                run(&engine, &set, NOW);
            }
            assert_eq!(
                command(&engine, "rpush queue v"),
                Reply::Integer(200_000 + round),
                "{policy:?}"
            );
            upkeep(&engine);
            assert!(engine.used_bytes() < 66 * MIB, "{}", engine.used_bytes());
        }
    }
}

#[test]
fn bits_change_in_place_and_only_they_are_logged() {
    let engine = logging(&EngineOptions::default());
    let key = engine.key(b"bits");
    let address = || {
        let mut shard = engine.lock(engine.shard_of(&key));
        shard.store().peek(&key, NOW).map(|item| item.value.bytes().as_ptr())
    };
    command(&engine, "setbit bits 8000000 1");
    command(&engine, "setbit bits 0 1");
    records(&engine);
    let first = address();
    for bit in [1, 4_000_000, 12_000_000] {
        command(&engine, &format!("setbit bits {bit} 1"));
        assert!(logged_bytes(&engine) < 20 && address() == first, "{bit}");
    }
    // Whatever else refers to the value keeps it as it was.
    command(&engine, "copy bits kept");
    command(&engine, "setbit bits 2 1");
    command(&engine, "setbit bits 80000000 1");
    assert_eq!(command(&engine, "bitcount kept"), Reply::Integer(5));
    assert_eq!(command(&engine, "bitcount bits"), Reply::Integer(7));
    records(&engine);
    assert_eq!(engine.loose_bytes(), 0);
    command(&engine, "del bits kept");
    assert_eq!(engine.big_bytes(), 0);
}

#[test]
fn a_walk_ends_although_a_collection_is_replaced_all_the_time() {
    let engine = logging(&EngineOptions::default());
    push(&engine, "{a}1", &"v".repeat(100), 3);
    let copying = Copying::new(&engine);
    let ends = (0..200).any(|_| {
        command(&engine, "copy {a}1 {a}2 replace");
        copying.step(&engine).is_none()
    });
    assert!(ends);
}

#[test]
fn a_bitmap_that_cannot_grow_stays() {
    let max_memory = Some(60 * MIB);
    let engine = Engine::new(&EngineOptions { shards: 4, max_memory, ..Default::default() });
    let set = |byte: u64| command(&engine, &format!("setbit bits {} 1", byte * 8));
    assert_eq!(set(7 * MIB), Reply::Integer(0));
    assert_eq!(set(40 * MIB), Reply::Integer(0), "it may be larger than a shard's share");
    assert!(matches!(set(64 * MIB - 1), Reply::Error(_)));
    assert_eq!(command(&engine, "bitcount bits"), Reply::Integer(2));
}

#[test]
fn ten_million_elements_are_read_and_evicted_in_small_steps() {
    let engine = Engine::new(&EngineOptions { shards: 1, ..EngineOptions::default() });
    push(&engine, "list", "v", 10_000);
    run_by(&words("lrange list 0 -1"), NOW, |read, reply| {
        let (mut rest, mut is_more, mut bytes) = (None, true, 0);
        while is_more {
            let mut output = Output::new();
            let out = &mut Encoder::new(&mut output, Version::Resp2);
            let (duty, access) = (Duty::Any, Access::Counted);
            match &mut rest {
                None => rest = engine.begin(read, duty, NOW, access, out).expect("served"),
                Some(rest) => {
                    is_more = engine.go_on(read, rest, duty, NOW, access, out) == Ok(true)
                }
            }
            assert!(output.len() / "$1\r\nv\r\n".len() <= LONG_STEP_ELEMENTS_MAX + 1);
            bytes += output.len();
        }
        assert_eq!(bytes, 70_000_011);
        reply.null();
    });
    engine.set_limits(Some(engine.max_memory_min()), None);
    free_in_steps(&engine, 0);
    assert_eq!(command(&engine, "exists list"), Reply::Integer(0));
}

#[test]
fn one_write_may_be_larger_than_a_shard_but_not_than_the_node() {
    let (max_memory, policy) = (Some(64 * MIB), Policy::NoEviction);
    let engine = Engine::new(&EngineOptions { max_memory, policy, ..Default::default() });
    upkeep(&engine);
    let values = format!("{} ", "v".repeat(10_000)).repeat(1200);
    let is_stored = |line: &str| matches!(command(&engine, line), Reply::Integer(_));
    assert!(is_stored("setbit bits 100000000 1") && is_stored(&format!("rpush a {values}")));
    upkeep(&engine);
    let copies = (0..8).filter(|i| is_stored(&format!("copy a copy{i}"))).count();
    assert!((2..=3).contains(&copies), "{copies}");
    upkeep(&engine);
    assert!(engine.used_bytes() < 64 * MIB);
    assert_eq!(command(&engine, "dbsize"), Reply::Integer(2 + copies as i64));
}

#[test]
fn a_log_gives_whole_collections_or_none_under_a_limit() {
    let written = logging(&EngineOptions::default());
    let mut log = Vec::new();
    for key in ["{b}1", "{c}1", "{a}1"] {
        command(&written, "del {b}1 {c}1");
        log.extend(records(&written));
        push(&written, key, &"v".repeat(100), 250);
        log.extend(records(&written));
    }
    command(&written, "setbit {a}2 80000000 1");
    log.extend(records(&written));
    (0..5000).for_each(|i| drop(command(&written, &format!("set small{i} {i:01000}"))));
    log.extend(records(&written));
    let load = |policy, mib| {
        let max_memory = Some(mib * MIB);
        let engine =
            Engine::new(&EngineOptions { shards: 4, max_memory, policy, ..Default::default() });
        log.iter().for_each(|(header, payload)| apply(&engine, header.group, payload));
        engine
    };
    for policy in [Policy::TinyLfu, Policy::AllKeysLru, Policy::NoEviction] {
        let fitting = load(policy, 56);
        assert_eq!(command(&fitting, "dbsize"), Reply::Integer(5002), "{policy:?}");
        assert!(
            KEYS.iter().all(|key| content(&fitting, key) == content(&written, key)),
            "{policy:?}"
        );
        assert_eq!(command(&load(policy, 20), "llen {a}1"), Reply::Integer(0), "{policy:?}");
    }
}

#[test]
fn bitmaps_of_one_slot_may_use_the_free_memory_of_the_node() {
    let engine = Engine::new(&EngineOptions { max_memory: Some(256 * MIB), ..Default::default() });
    upkeep(&engine);
    (0..12).for_each(|i| drop(command(&engine, &format!("setbit {{a}}{i} 24000000 1"))));
    upkeep(&engine);
    assert_eq!(command(&engine, "dbsize"), Reply::Integer(12));
}

#[test]
fn a_bitmap_is_refused_if_other_shards_have_taken_the_memory() {
    for shards in [1, 4] {
        let (max_memory, policy) = (Some(64 * MIB), Policy::NoEviction);
        let engine =
            Engine::new(&EngineOptions { shards, max_memory, policy, ..Default::default() });
        (0..4000).for_each(|i| drop(command(&engine, &format!("set small{i} {i:010000}"))));
        assert!(matches!(command(&engine, "setbit bits 300000000 1"), Reply::Error(_)));
    }
}

#[test]
fn a_log_of_one_slot_may_fill_most_of_the_node() {
    let written = logging(&EngineOptions::default());
    (0..4000).for_each(|i| drop(command(&written, &format!("set {{a}}{i} {i:010000}"))));
    let engine = Engine::new(&EngineOptions { max_memory: Some(64 * MIB), ..Default::default() });
    records(&written).iter().for_each(|(header, payload)| apply(&engine, header.group, payload));
    assert_eq!(command(&engine, "dbsize"), Reply::Integer(4000));
}

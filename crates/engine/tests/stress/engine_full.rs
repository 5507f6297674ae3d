//! An engine at its memory limit: all shards draw on one pool, and eviction spares keys in use
//! wherever they are and however large they are.

use crate::engine_ops::{run, run_by, words};
use cluster::record::Epoch;
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{
    Access, Duty, Engine, EngineOptions, Growth, Payload, Policy, Reach, When,
};
use crabcache_protocol::command::effect::Effect;
use crabcache_protocol::command::reply::Reply;
use crabcache_protocol::command::{Time, Value};
use testkit::Rng;

const NOW: Time = Time(1_800_000_000_000);
const MIB: u64 = 1 << 20;
const ITEMS_MAX: u64 = 20_000;
const RECENCY_POLICIES: [Policy; 3] = [Policy::TinyLfu, Policy::AllKeysLru, Policy::AllKeysLfu];

fn engine(policy: Policy, mib: u64, shards: usize) -> Engine {
    let max_memory = Some(mib * MIB);
    Engine::new(&EngineOptions { shards, max_memory, policy, ..Default::default() })
}

fn command(engine: &Engine, line: &str) -> Reply {
    run(engine, &words(line), NOW)
}

/// Runs a command whose last argument is a value of `len` bytes.
fn write(engine: &Engine, line: &str, len: usize) -> Reply {
    let mut words = words(line);
    words.push(vec![b'v'; len]);
    run(engine, &words, NOW)
}

#[track_caller]
fn succeed(reply: Reply) {
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
}

fn exists(engine: &Engine, key: &str) -> bool {
    command(engine, &format!("exists {key}")) == Reply::Integer(1)
}

fn evictions(engine: &Engine) -> u64 {
    (0..engine.shard_count()).map(|shard| engine.lock(shard).store().stats().evictions).sum()
}

/// Runs maintenance to its end, and returns the most memory that was in use meanwhile.
fn maintain(engine: &Engine) -> u64 {
    let mut peak = 0;
    let step = |shard| engine.lock(shard).store().upkeep(NOW);
    while (0..engine.shard_count()).filter(|shard| step(*shard)).count() > 0 {
        peak = peak.max(engine.used_bytes());
    }
    peak
}

/// Writes keys that nobody reads until `mib` MiB are written.
fn flood(engine: &Engine, prefix: &str, mib: u64) {
    (0..mib * MIB / 500).for_each(|i| succeed(write(engine, &format!("set {prefix}:{i}"), 500)));
}

#[test]
fn one_shard_may_take_all_memory_at_once() {
    for (_, policy) in Policy::NAMES {
        for tag in ["", "{t}"] {
            let engine = engine(policy, 128, 8);
            (0..16_000).for_each(|_| succeed(write(&engine, "rpush {l}", 1000)));
            let mut i = 0;
            while engine.used_bytes() < 128 * MIB * 95 / 100 {
                succeed(write(&engine, &format!("set {tag}{i}"), 10_000));
                assert_eq!(evictions(&engine), 0, "{policy:?} at {}", engine.used_bytes());
                i += 1;
            }
        }
    }
}

#[test]
fn memory_freed_in_one_shard_is_available_to_others_at_once() {
    let fills = [("set {a}#", 500), ("set {a}#", 100_000), ("rpush {a}0", 500)];
    for (fill, len) in fills {
        let engine = engine(Policy::NoEviction, 64, 4);
        let is_stored = |i: &u32| {
            !matches!(write(&engine, &fill.replace('#', &i.to_string()), len), Reply::Error(_))
        };
        let count = (0..200_000).take_while(is_stored).count();
        assert!(engine.used_bytes() > 62 * MIB && count < 200_000, "{fill}");
        (0..count).for_each(|i| succeed(command(&engine, &format!("del {{a}}{i}"))));
        flood(&engine, "{b}", 50);
    }
}

#[test]
fn memory_of_a_dropped_group_is_available_at_once_also_during_a_promotion() {
    for policy in [Policy::NoEviction, Policy::TinyLfu] {
        let engine = engine(policy, 64, 4);
        let group = |tag: &str| Slot::of(tag.as_bytes()).group();
        let dropped = group("a");
        let is_neighbour =
            |tag: &String| group(tag) != dropped && group(tag).number() % 4 == dropped.number() % 4;
        let promoted = (0..).map(|i| i.to_string()).find(is_neighbour).expect("a tag");
        [dropped, group(&promoted)].into_iter().for_each(|group| engine.become_replica(group));
        for i in 0..100_000 {
            let name = format!("{{{}}}{i}", if i % 10 == 0 { &promoted } else { "a" });
            let key = engine.key(name.as_bytes());
            let mut shard = engine.lock(engine.shard_of(&key));
            assert_eq!(shard.store().set(&key, Value::Slice(&[0; 500]), None, NOW), Ok(()));
        }
        engine.become_primary(group(&promoted), Epoch(2), NOW);
        engine.drop_group(dropped);
        engine.lock(engine.shard_of_group(dropped)).store().upkeep(NOW);
        flood(&engine, "{b}", 45);
        maintain(&engine);
        assert_eq!((evictions(&engine), engine.replica_bytes()), (0, 0), "{policy:?}");
    }
}

#[test]
fn large_keys_in_use_outlive_keys_that_nobody_reads() {
    let kinds = [
        ("xadd # * a", 300, 100, "xlen #"),
        ("rpush #", 300, 100, "lindex # 0"),
        ("append #", 1, 30_000, "getrange # 0 1"),
    ];
    for policy in RECENCY_POLICIES {
        let engine = engine(policy, 32, 2);
        flood(&engine, "old", 35);
        let keys: Vec<_> = (0..30).map(|i| (format!("hot:{i}"), kinds[i % 3])).collect();
        for (key, (add, count, len, _)) in &keys {
            (0..*count).for_each(|_| succeed(write(&engine, &add.replace('#', key), *len)));
        }
        for round in 0..1500 {
            for (key, (.., read)) in &keys {
                succeed(command(&engine, &read.replace('#', key)));
                assert!(exists(&engine, key), "{policy:?}: {key} in round {round}");
            }
            (0..100).for_each(|i| succeed(write(&engine, &format!("set {round}:{i}"), 500)));
        }
    }
}

#[test]
fn a_key_of_half_the_node_stays_while_it_is_read_and_not_longer() {
    for policy in RECENCY_POLICIES {
        for is_full_before in [false, true] {
            let engine = engine(policy, 128, 8);
            flood(&engine, "old", if is_full_before { 140 } else { 1 });
            (0..60_000).for_each(|_| succeed(write(&engine, "rpush list", 1000)));
            for i in 0..40_000 {
                (0..10).for_each(|j| succeed(write(&engine, &format!("set {i}:{j}"), 500)));
                succeed(command(&engine, "lindex list 0"));
            }
            let case = format!("{policy:?} {is_full_before}");
            assert_eq!(command(&engine, "llen list"), Reply::Integer(60_000), "{case}");
            assert!(engine.used_bytes() <= 129 * MIB, "{case}: {}", engine.used_bytes());
            if policy == Policy::AllKeysLru && is_full_before {
                flood(&engine, "new", 800);
                assert!(!exists(&engine, "list"), "{case}");
            }
        }
    }
}

#[test]
fn a_key_that_is_alone_in_the_main_region_stays_while_it_is_read() {
    for policy in RECENCY_POLICIES {
        for elements in [45_000, 55_000] {
            let engine = engine(policy, 64, 4);
            (0..elements).for_each(|_| succeed(write(&engine, "rpush list", 1000)));
            for i in 0..300 {
                (0..500).for_each(|j| succeed(write(&engine, &format!("set {i}:{j}"), 1000)));
                let len = command(&engine, "llen list");
                assert_eq!(len, Reply::Integer(elements), "{policy:?} in round {i}");
            }
        }
    }
}

/// After a flush, new keys start in the window. Without maintenance they stay there until the node
/// is full; with it, whole segments of them join the main region behind the list's open one.
#[test]
fn a_large_key_stays_while_it_is_read_after_a_full_node_was_flushed() {
    for policy in [Policy::TinyLfu, Policy::AllKeysLfu] {
        for is_maintained in [false, true] {
            let engine = engine(policy, 64, 4);
            flood(&engine, "old", 70);
            succeed(command(&engine, "flushall"));
            if is_maintained {
                maintain(&engine);
            }
            (0..45_000).for_each(|_| succeed(write(&engine, "rpush list", 1000)));
            for i in 0..100 {
                (0..500).for_each(|j| succeed(write(&engine, &format!("set {i}:{j}"), 1000)));
                let len = command(&engine, "llen list");
                assert_eq!(len, Reply::Integer(45_000), "{policy:?} {is_maintained} in round {i}");
            }
        }
    }
}

/// Its segment never fills, since no other key has a similar TTL.
#[test]
fn the_only_key_with_a_ttl_stays_while_it_is_read() {
    let engine = engine(Policy::AllKeysLru, 16, 2);
    succeed(write(&engine, "setex hot 9999", 500));
    for i in 0..200 {
        (0..500).for_each(|j| succeed(write(&engine, &format!("set {i}:{j}"), 500)));
        assert_eq!(command(&engine, "strlen hot"), Reply::Integer(500), "in round {i}");
    }
}

#[test]
fn hot_keys_of_one_slot_take_memory_from_cold_keys_in_other_shards() {
    for policy in [Policy::TinyLfu, Policy::AllKeysLru] {
        let engine = engine(policy, 64, 4);
        flood(&engine, "cold", 70);
        let count = 40 * MIB / 4000;
        let pass = || {
            let is_miss =
                |key: &String| command(&engine, &format!("strlen {key}")) == Reply::Integer(0);
            let misses = (0..count).map(|i| format!("{{t}}{i}")).filter(is_miss);
            misses.map(|key| succeed(write(&engine, &format!("set {key}"), 4000))).count()
        };
        let misses: Vec<usize> = (0..12).map(|_| pass()).collect();
        assert_eq!(misses.last(), Some(&0), "{policy:?}: {misses:?}");
    }
}

#[test]
fn volatile_policies_evict_in_other_shards() {
    for policy in [Policy::VolatileLru, Policy::VolatileTtl, Policy::VolatileRandom] {
        let engine = engine(policy, 64, 4);
        (0..60_000).for_each(|i| succeed(write(&engine, &format!("setex {{a}}{i} 9999"), 1000)));
        flood(&engine, "{b}", 50);
        assert!(engine.used_bytes() <= 65 * MIB, "{policy:?}: {}", engine.used_bytes());
    }
}

#[test]
fn a_write_is_never_applied_to_a_collection_that_it_has_evicted() {
    for (first, more) in [("rpush q", "rpushx q"), ("xadd q * a", "xadd q nomkstream * a")] {
        let engine = engine(Policy::TinyLfu, 32, 2);
        succeed(write(&engine, first, 1));
        let is_added = |reply| !matches!(reply, Reply::Integer(0) | Reply::Null | Reply::Error(_));
        let added = (0..40_000).take_while(|_| is_added(write(&engine, more, 1000))).count();
        assert!((25_000..40_000).contains(&added), "{more}: {added}");
        assert!(!exists(&engine, "q"), "{more}");
    }
}

#[test]
fn replicas_in_one_shard_do_not_make_it_refuse_writes() {
    let engine = engine(Policy::TinyLfu, 64, 4);
    let is_replica = |key: &str| Slot::of(key.as_bytes()).group().number() / 4 % 2 == 1;
    Group::all().filter(|g| g.number() / 4 % 2 == 1).for_each(|g| engine.become_replica(g));
    let tag = (0..).map(|i| format!("{{{i}}}")).find(|tag| is_replica(tag)).expect("a tag");
    for i in 0..10_000 {
        let name = format!("{tag}{i}");
        let key = engine.key(name.as_bytes());
        let mut shard = engine.lock(engine.shard_of(&key));
        assert_eq!(shard.store().set(&key, Value::Slice(&[0; 4000]), None, NOW), Ok(()));
    }
    let mut random = Rng::with_seed(1);
    for _ in 0..20_000 {
        let key = format!("l{}", random.u64(..600).pow(3) / 360_000);
        if !is_replica(&key) {
            succeed(write(&engine, &format!("rpush {key}"), 15_000));
            assert!(engine.used_bytes() < 66 * MIB, "{}", engine.used_bytes());
        }
    }
}

#[test]
fn deleted_values_that_wait_for_the_log_do_not_cause_refusals() {
    let engine = engine(Policy::TinyLfu, 32, 4);
    engine.open_log();
    engine.start_log();
    succeed(write(&engine, "set large", 11 << 20));
    succeed(command(&engine, "del large"));
    assert!(engine.loose_bytes() >= 11 * MIB);
    let mut buffers = [(); 3].map(|()| engine.buffer(7 << 20).expect("memory"));
    let claims = buffers.each_mut().map(|buffer| engine.claim(buffer, 7 << 20, 0, NOW));
    // Values that are being received still share half of the limit.
    assert_eq!(claims, [true, true, false]);
}

#[test]
fn a_promotion_needs_no_second_copy() {
    for (tag, mib) in [("", 61), ("{t}", 61), ("{t}", 30)] {
        let engine = engine(Policy::TinyLfu, 64, 4);
        Group::all().for_each(|group| engine.become_replica(group));
        for i in (0..).take_while(|_| engine.used_bytes() < mib * MIB) {
            let name = format!("{tag}{i}");
            let key = engine.key(name.as_bytes());
            let mut shard = engine.lock(engine.shard_of(&key));
            assert_eq!(shard.store().set(&key, Value::Slice(&[0; 1000]), None, NOW), Ok(()));
        }
        let before = engine.used_bytes();
        let promoted = |group: &Group| !tag.is_empty() || is_promoted(*group);
        Group::all().filter(promoted).for_each(|g| engine.become_primary(g, Epoch(2), NOW));
        let peak = maintain(&engine);
        assert!(peak < before + MIB, "{tag} {mib}: {before} grew to {peak}");
        assert_eq!(evictions(&engine), 0, "{tag} {mib}");
        assert!(engine.replica_bytes() < before * 55 / 100, "{tag} {mib}");
    }
}

/// Half of the groups of every shard, in an engine with four shards.
fn is_promoted(group: Group) -> bool {
    (group.number() / 4).is_multiple_of(2)
}

/// Overfills an engine with replicas and makes it the primary of half of them, with no maintenance
/// since. Returns the hash tags of some of those groups.
fn promote_when_full(engine: &Engine, has_ttl: impl Fn(Group) -> bool) -> Vec<String> {
    Group::all().for_each(|group| engine.become_replica(group));
    let is_full = |items: u64| match engine.max_memory() {
        Some(limit) => engine.used_bytes() >= limit * 102 / 100,
        None => items >= ITEMS_MAX * 11 / 10,
    };
    for i in (0..).take_while(|items| !is_full(*items)) {
        let name = i.to_string();
        let key = engine.key(name.as_bytes());
        let deadline = has_ttl(key.group()).then_some(Time(NOW.0 + 3_600_000));
        let mut shard = engine.lock(engine.shard_of(&key));
        assert_eq!(shard.store().set(&key, Value::Slice(&[0; 1000]), deadline, NOW), Ok(()));
    }
    maintain(engine);
    Group::all().filter(|g| is_promoted(*g)).for_each(|g| engine.become_primary(g, Epoch(2), NOW));
    let tags = (0..).map(|i| format!("{{t{i}}}"));
    tags.filter(|tag| is_promoted(Slot::of(tag.as_bytes()).group())).take(8).collect()
}

/// Whether a transaction or script that adds 100 KB to `key` may begin.
fn admits_a_unit(engine: &Engine, key: &str) -> bool {
    let when = When { now: NOW, access: Access::Counted, duty: Duty::Any };
    let keys = Reach::Keys(&[key.as_bytes()]);
    engine.transact(keys, when, |unit| unit.has_room(Growth::Adds(100_000))).expect("a primary")
}

/// Commands that store a value of the given length under the key `#`.
const WRITES: [(&str, usize); 6] = [
    ("set #", 100),
    ("set #", 3 << 20),
    ("rpush #", 100),
    ("rpush #", 67_000),
    ("hset # field", 1 << 20),
    ("mset #a 1 #b", 200_000),
];

#[test]
fn a_full_node_evicts_for_writes_right_after_its_promotion() {
    let policies = Policy::NAMES.map(|(_, policy)| policy);
    for policy in policies.into_iter().filter(|policy| *policy != Policy::NoEviction) {
        for (line, len) in WRITES {
            let engine = engine(policy, 32, 4);
            let tags = promote_when_full(&engine, |_| true);
            assert!(admits_a_unit(&engine, &tags[0]), "{policy:?}");
            for tag in &tags[..3] {
                let reply = write(&engine, &line.replace('#', tag), len);
                assert!(!matches!(reply, Reply::Error(_)), "{policy:?} {line} {len}: {reply:?}");
                assert!(engine.used_bytes() <= 33 * MIB, "{policy:?} {line} {len}");
            }
        }
    }
}

#[test]
fn a_node_at_its_limit_on_items_evicts_for_writes_right_after_its_promotion() {
    for (_, policy) in Policy::NAMES {
        let max_items = Some(ITEMS_MAX);
        let engine =
            Engine::new(&EngineOptions { shards: 4, max_items, policy, ..Default::default() });
        let tags = promote_when_full(&engine, |_| true);
        assert_eq!(admits_a_unit(&engine, &tags[0]), policy != Policy::NoEviction, "{policy:?}");
        let keys = (0..100).flat_map(|i| tags.iter().map(move |tag| format!("set {tag}{i}")));
        let refused = keys.filter(|line| write(&engine, line, 10) != Reply::ok()).count();
        assert_eq!(refused > 0, policy == Policy::NoEviction, "{policy:?}: {refused}");
        maintain(&engine);
        let items = (0..4).map(|shard| engine.lock(shard).store().len()).sum::<u64>();
        assert!(refused > 0 || items <= ITEMS_MAX, "{policy:?}: {items}");
    }
}

#[test]
fn a_promotion_of_keys_without_a_ttl_keeps_a_volatile_policy_near_the_limit() {
    for (line, len) in WRITES {
        let engine = engine(Policy::VolatileLru, 32, 4);
        let tags = promote_when_full(&engine, |group| !is_promoted(group));
        let mut keys = (0..2000).flat_map(|i| tags.iter().map(move |tag| format!("{tag}{i}")));
        assert!(keys.any(|key| {
            matches!(write(&engine, &line.replace('#', &key), len), Reply::Error(_))
        }));
        let used = engine.used_bytes();
        assert!(used <= 34 * MIB + len as u64, "{line} {len}: {used}");
        assert_eq!(evictions(&engine), 0);
    }
}

#[test]
fn a_large_mset_takes_only_what_it_stores() {
    let engine = engine(Policy::NoEviction, 256, 16);
    let pairs = (0..16_000).flat_map(|i| [i.to_string().into_bytes(), vec![b'v'; 1000]]);
    let mset: Vec<_> = std::iter::once(b"mset".to_vec()).chain(pairs).collect();
    assert_eq!(run(&engine, &mset, NOW), Reply::ok());
}

#[test]
fn a_long_transaction_evicts_cold_keys_of_other_shards_and_not_its_own() {
    for policy in RECENCY_POLICIES {
        let engine = engine(policy, 128, 8);
        flood(&engine, "cold", 140);
        let when = When { now: NOW, access: Access::Counted, duty: Duty::Any };
        let push = [b"rpush".to_vec(), b"list".to_vec(), vec![b'v'; 1000]];
        let done = engine.transact(Reach::Keys(&[b"list"]), when, |transaction| {
            for len in 1..=30_000 {
                let reply =
                    run_by(&push, NOW, |push, out| transaction.run(push, out).expect("locked"));
                assert_eq!(reply, Reply::Integer(len), "{policy:?}");
            }
        });
        assert!(done.is_ok() && exists(&engine, "list") && engine.used_bytes() <= 129 * MIB);
    }
}

#[test]
fn a_node_without_a_limit_keeps_to_the_memory_of_its_replicas() {
    let engine = Engine::new(&EngineOptions { shards: 4, ..Default::default() });
    engine.set_ceiling(Some(32 * MIB / 1024));
    engine.rebalance();
    flood(&engine, "a", 64);
    assert!(engine.used_bytes() < 34 * MIB, "{}", engine.used_bytes());
    engine.set_ceiling(None);
    engine.rebalance();
    flood(&engine, "b", 32);
    assert!(engine.used_bytes() > 60 * MIB, "{}", engine.used_bytes());
}

#[test]
fn idle_shards_of_a_small_node_return_their_spare_blocks() {
    let engine = engine(Policy::NoEviction, 4096, 16);
    flood(&engine, "a", 1);
    engine.set_limits(Some(64 * MIB), None);
    maintain(&engine);
    let is_stored = |i: &u32| write(&engine, &format!("set {{t}}{i}"), 1000) == Reply::ok();
    assert!((0..100_000).take_while(is_stored).count() < 100_000);
    assert!(engine.used_bytes() > 62 * MIB, "{}", engine.used_bytes());
}

#[test]
fn loading_evicts_nothing_for_a_large_value_that_arrives_before_the_deletion_of_another() {
    for policy in [Policy::TinyLfu, Policy::NoEviction] {
        let engine = engine(policy, 32, 4);
        flood(&engine, "small", 18);
        engine.begin_loading(u64::MAX);
        let value = vec![0; 10 << 20];
        let set = |key| Effect::Set { key, value: &value, deadline: None };
        let delete = |key| Effect::Delete { key };
        for effect in [set(b"a"), set(b"b"), set(b"c"), delete(b"a"), delete(b"b")] {
            let (mut bytes, mut refused) = (Vec::new(), Vec::new());
            effect.encode(&mut bytes);
            let group = Slot::of(effect.key().expect("a key")).group();
            let done = engine.apply(&[Payload { group, bytes: &bytes, now: NOW }], &mut refused);
            assert!(done.is_ok() && refused.is_empty(), "{policy:?}");
        }
        engine.end_loading();
        maintain(&engine);
        assert!(evictions(&engine) == 0 && exists(&engine, "c"), "{policy:?}");
    }
}

#[test]
fn overhead_displaces_data_until_it_is_gone() {
    let engine = engine(Policy::AllKeysLru, 64, 4);
    flood(&engine, "a", 70);
    engine.set_overhead_bytes(10 * MIB);
    maintain(&engine);
    assert!((52 * MIB..=54 * MIB).contains(&engine.used_bytes()), "{}", engine.used_bytes());
    engine.set_overhead_bytes(0);
    let before = evictions(&engine);
    flood(&engine, "b", 8);
    assert_eq!(evictions(&engine), before);
}

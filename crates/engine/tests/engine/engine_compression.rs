//! A full engine compresses cold strings before it evicts, and no command notices.

use crate::engine_ops::{run, words};
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_engine::engine::{
    Engine, EngineOptions, ItemValue, MemoryClass, Payload, Policy, StoreStats,
};
use crabcache_engine::limits::compression::{DICTIONARY_MS_MAX, RETIRING_MS_MIN};
use crabcache_protocol::command::effect::Effect;
use crabcache_protocol::command::reply::Reply;
use crabcache_protocol::command::{Time, Value};
use std::ops::Range;
use testkit::samples::{fragment, noise, row};

const LIMIT: u64 = 16 << 20;
/// Rows of this number take more than three times the limit.
const MANY: u64 = 110_000;
const NOW: Time = Time(1_800_000_000_000);

type Shape = fn(u64) -> Vec<u8>;

struct Cache {
    engine: Engine,
    /// The time since [`NOW`], for the trainer and for maintenance.
    clock_ms: u64,
}

fn name(number: u64) -> Vec<u8> {
    format!("item:{number}").into_bytes()
}

impl Cache {
    fn new(policy: Policy, compresses: bool) -> Cache {
        let options =
            EngineOptions { shards: 2, max_memory: Some(LIMIT), policy, ..Default::default() };
        let engine = Engine::new(&options);
        engine.set_compression(compresses);
        Cache { engine, clock_ms: 1 }
    }

    /// A cache that has been written far more rows than it can hold.
    fn full() -> Cache {
        let cache = Cache::new(Policy::CacheEntries, true);
        cache.write(0..MANY, row);
        cache
    }

    fn set(&self, name: &[u8], value: &[u8], deadline: Option<Time>) -> bool {
        let key = self.engine.key(name);
        let mut shard = self.engine.lock(self.engine.shard_of(&key));
        shard.store().set(&key, Value::Slice(value), deadline, NOW).is_ok()
    }

    /// Writes with far too few steps of maintenance for those to keep up.
    fn write(&self, numbers: Range<u64>, shape: Shape) {
        for number in numbers {
            assert!(self.set(&name(number), &shape(number), None));
            if number % 1000 == 0 {
                self.step();
                let limit = self.engine.max_memory().expect("a limit");
                assert!(self.engine.used_bytes() <= limit + limit / 32);
            }
        }
    }

    fn step(&self) -> bool {
        let upkeep = |shard| self.engine.lock(shard).store().upkeep(Time(NOW.0 + self.clock_ms));
        let has_more = (0..self.engine.shard_count()).map(upkeep).fold(false, |a, b| a | b);
        self.engine.train_dictionaries(self.clock_ms);
        has_more
    }

    fn settle(&self) {
        self.step();
        assert!((0..100_000).any(|_| !self.step()), "maintenance does not end");
    }

    /// Runs maintenance for as long as replacing dictionaries takes.
    fn retire(&mut self) {
        for _ in 0..=50 {
            self.settle();
            assert!(self.engine.used_bytes() <= LIMIT + LIMIT / 32);
            self.clock_ms += RETIRING_MS_MIN / 40;
        }
    }

    fn sum(&self, figure: fn(&StoreStats) -> u64) -> u64 {
        self.engine.all_shards().map(|it| figure(&self.engine.lock(it).store().stats())).sum()
    }

    fn dictionary_bytes(&self) -> u64 {
        self.engine.charges().bytes(MemoryClass::Dictionaries)
    }

    fn get(&self, number: u64) -> Reply {
        run(&self.engine, &[b"get".to_vec(), name(number)], NOW)
    }

    /// The numbers that are stored, after checking their values.
    fn held(&self, numbers: Range<u64>, shape: Shape) -> Vec<u64> {
        let is_held = |number: &u64| match self.get(*number) {
            Reply::Bulk(value) => value[..] == shape(*number) || panic!("another value"),
            reply => reply != Reply::Null && panic!("{reply:?}"),
        };
        numbers.filter(is_held).collect()
    }

    fn is_compressed(&self, name: &[u8]) -> bool {
        let key = self.engine.key(name);
        let mut shard = self.engine.lock(self.engine.shard_of(&key));
        let value = shard.store().peek(&key, NOW).map(|item| item.value);
        matches!(value, Some(ItemValue::Compressed(_)))
    }
}

fn plain_capacity(shape: Shape) -> u64 {
    let plain = Cache::new(Policy::CacheEntries, false);
    plain.write(0..MANY / 2, shape);
    assert_eq!(plain.dictionary_bytes(), 0);
    plain.sum(|it| it.items)
}

#[test]
fn twice_as_many_rows_fit_before_anything_is_evicted() {
    let plain = plain_capacity(row);
    for policy in [Policy::CacheEntries, Policy::AllKeysLru, Policy::AllKeysRandom] {
        let cache = Cache::new(policy, true);
        cache.write(0..plain / 2, row);
        assert_eq!((cache.sum(|it| it.compressed_items), cache.dictionary_bytes()), (0, 0));
        cache.write(plain / 2..2 * plain, row);
        assert_eq!(cache.sum(|it| it.evictions), 0, "{policy:?}");
        cache.write(2 * plain..MANY, row);
        let held = cache.held(0..MANY, row).len() as u64;
        assert!(held >= 2 * plain && held < MANY, "{policy:?}: {held} against {plain}");
    }
}

#[test]
fn writes_share_the_work_of_compressing_evenly() {
    // A shard of this size has the largest segments.
    let options = EngineOptions { shards: 1, max_memory: Some(4 * LIMIT), ..Default::default() };
    let cache = Cache { engine: Engine::new(&options), clock_ms: 1 };
    cache.engine.set_compression(true);
    let (mut counts, mut before) = (Vec::new(), 0);
    for from in (0..4 * MANY).step_by(16) {
        cache.write(from..from + 16, row);
        let after = cache.sum(|it| it.compressed_items);
        counts.push(after.saturating_sub(std::mem::replace(&mut before, after)));
    }
    assert!(before > 2 * MANY && cache.sum(|it| it.items) < 4 * MANY, "{before}");
    counts.sort_unstable();
    let [p99, p999, max] = [990, 999, 1000].map(|it| counts[(counts.len() - 1) * it / 1000]);
    assert!(p999 <= 100, "16 writes compress {p99}, {p999} and at most {max} rows");
}

#[test]
fn values_that_do_not_shrink_cost_nothing() {
    let cache = Cache::new(Policy::CacheEntries, true);
    cache.write(0..MANY / 2, noise);
    assert_eq!(cache.sum(|it| it.items), plain_capacity(noise));
    assert_eq!((cache.sum(|it| it.compressed_items), cache.dictionary_bytes()), (0, 0));
}

#[test]
fn the_gain_returns_after_the_values_change() {
    let fresh = Cache::new(Policy::AllKeysLru, true);
    fresh.write(0..MANY, fragment);
    let best = fresh.sum(|it| it.items);
    assert!(best > 2 * plain_capacity(fragment));
    for before in [row, noise] {
        let cache = Cache::new(Policy::AllKeysLru, true);
        cache.write(MANY..2 * MANY, before);
        cache.write(0..MANY, fragment);
        let held = cache.held(0..MANY, fragment).len() as u64;
        assert!(held >= best - best / 10, "{held} against {best}");
    }
}

#[test]
fn each_prefix_is_judged_by_its_own_values() {
    let cache = Cache::new(Policy::CacheEntries, true);
    let kinds: [(&str, Shape); 3] = [("row", row), ("page", fragment), ("image", noise)];
    let name = |prefix: &str, number: u64| format!("{prefix}:{number}").into_bytes();
    for number in 0..MANY / 4 {
        for (prefix, shape) in kinds {
            assert!(cache.set(&name(prefix, number), &shape(number), None));
        }
        assert!(cache.set(&name("short", number), b"1", Some(Time(NOW.0 + 60_000))));
        _ = number % 300 == 0 && cache.step();
    }
    let compressed =
        |prefix| (0..MANY / 4).filter(|it| cache.is_compressed(&name(prefix, *it))).count();
    let [rows, pages, images] = kinds.map(|(prefix, _)| compressed(prefix));
    assert!(rows > 8000 && pages > 8000 && images == 0, "{rows} {pages} {images}");
    assert!(cache.sum(|it| it.dead_bytes) < LIMIT / 8);
}

#[test]
fn only_keys_that_may_be_evicted_are_compressed() {
    for policy in [Policy::CacheEntries, Policy::VolatileLru, Policy::NoEviction] {
        let cache = Cache::new(policy, true);
        cache.engine.set_keep_prefixes(&["job:".into()]);
        let job = |number: u64| format!("job:{number}").into_bytes();
        assert!((0..3000).all(|number| cache.set(&job(number), &row(number), None)));
        for number in 0..MANY / 2 {
            cache.set(&name(number), &row(number), Some(Time(NOW.0 + 600_000)));
            _ = number % 1000 == 0 && cache.step();
        }
        assert!((0..3000).all(|number| !cache.is_compressed(&job(number))), "{policy:?}");
        let compressed = cache.sum(|it| it.compressed_items);
        assert_eq!(compressed > 20_000, policy != Policy::NoEviction, "{policy:?}: {compressed}");
    }
}

#[test]
fn hot_values_become_plain_and_displace_few_keys() {
    let cache = Cache::full();
    cache.settle();
    let (held, items) = (cache.held(0..MANY, row), cache.sum(|it| it.items));
    let compressed = Vec::from_iter(held.into_iter().filter(|it| cache.is_compressed(&name(*it))));
    for hot in compressed.chunks(500).take(4) {
        for _ in 0..200 {
            hot.iter().for_each(|number| _ = cache.get(*number));
            cache.settle();
        }
        let left = hot.iter().filter(|it| cache.is_compressed(&name(**it))).count();
        assert!(left < 25, "{left} of 500 hot values are compressed");
    }
    // Moving values needs a block or two before it frees any.
    let lost = items - cache.sum(|it| it.items);
    assert!(lost < items / 50, "{lost} of {items}");
}

#[test]
fn dictionaries_are_replaced_after_a_day_and_dropped_with_the_data() {
    let mut cache = Cache::full();
    cache.settle();
    let (before, bytes) = (cache.held(0..MANY, row).len() as u64, cache.dictionary_bytes());
    cache.clock_ms += DICTIONARY_MS_MAX;
    cache.step();
    assert!(cache.dictionary_bytes() > bytes, "the old one is still needed");
    cache.retire();
    assert!(cache.dictionary_bytes() <= bytes + 4096, "the old one is gone");
    assert!(cache.held(0..MANY, row).len() as u64 >= before - before / 20);

    assert_eq!(run(&cache.engine, &words("flushall"), NOW), Reply::Simple("OK".into()));
    cache.settle();
    assert_eq!(cache.dictionary_bytes(), 0);
    assert!(!cache.engine.train_dictionaries(cache.clock_ms));
    assert_eq!(cache.engine.plain_data_bytes(), cache.engine.data_bytes());
}

#[test]
fn turning_it_off_unpacks_all_values_within_the_limit() {
    let mut cache = Cache::full();
    cache.engine.set_compression(false);
    cache.retire();
    assert_eq!(cache.sum(|it| it.compressed_items), 0);
    assert!(cache.held(0..MANY, row).len() as u64 > plain_capacity(row) * 8 / 10);
}

#[test]
fn savings_stay_within_what_the_disk_can_hold() {
    for (snapshot_bytes, most) in [(100 * LIMIT, 7 * LIMIT), (2 * LIMIT, LIMIT), (0, 0)] {
        let cache = Cache::new(Policy::CacheEntries, true);
        cache.engine.set_snapshot_bytes_max(snapshot_bytes);
        cache.write(0..MANY / 2, |_| vec![b'x'; 4000]);
        let saved = cache.sum(|it| it.saved_bytes);
        assert!(saved <= most + LIMIT / 64 && saved >= most / 2, "{saved} of {most}");
    }
}

#[test]
fn a_node_that_compresses_less_counts_as_smaller() {
    let cache = Cache::full();
    cache.engine.rebalance();
    let fitting = |eighths| cache.engine.fitting_elsewhere(Database::SPREAD, LIMIT, eighths);
    let expected =
        LIMIT * cache.sum(|it| it.live_bytes) / cache.sum(|it| it.live_bytes + it.saved_bytes);
    assert!(fitting(0).abs_diff(expected) < LIMIT / 50 && fitting(0) < LIMIT / 2);
    assert_eq!(fitting(cache.engine.saveable_eighths()), LIMIT);
}

#[test]
fn a_renewal_waits_for_a_shard_that_a_script_holds() {
    let mut cache = Cache::full();
    cache.settle();
    let before = cache.sum(|it| it.items);
    cache.clock_ms += DICTIONARY_MS_MAX;
    let held = [0, 1].map(|shard| cache.engine.lock(shard));
    cache.engine.train_dictionaries(cache.clock_ms);
    drop(held);
    cache.retire();
    assert!(cache.sum(|it| it.items) >= before - before / 20);
}

/// Loads rows as a snapshot has them: by group.
fn load(cache: &Cache, numbers: &[u64]) -> usize {
    let mut groups = vec![Vec::new(); Group::all().count()];
    for number in numbers {
        let (key, value) = (&name(*number), &row(*number));
        let group = usize::from(cache.engine.key(key).group().number());
        Effect::Set { key, value, deadline: None }.encode(&mut groups[group]);
    }
    let payloads =
        Group::all().zip(&groups).map(|(group, bytes)| Payload { group, bytes, now: NOW });
    let mut refused = Vec::new();
    cache.engine.begin_loading(0);
    assert_eq!(cache.engine.apply(&Vec::from_iter(payloads), &mut refused), Ok(()));
    cache.engine.end_loading();
    refused.len()
}

#[test]
fn what_a_full_engine_holds_fits_when_it_is_loaded() {
    let held = Cache::full().held(0..MANY, row);
    let cache = Cache::new(Policy::CacheEntries, true);
    load(&cache, &held);
    assert!(cache.held(0..MANY, row).len() >= held.len() * 97 / 100);

    // The policy was changed after the values had been compressed.
    let (cache, most) = (Cache::new(Policy::NoEviction, true), &held[..held.len() * 9 / 10]);
    assert_eq!(load(&cache, most), 0);
    assert_eq!(cache.held(0..MANY, row), most);
}

#[test]
fn replicas_are_compressed_too() {
    let cache = Cache::new(Policy::CacheEntries, true);
    Group::all().for_each(|group| cache.engine.become_replica(group));
    let count = 2 * plain_capacity(row);
    cache.write(0..count, row);
    assert_eq!(cache.sum(|it| it.items), count);
}

#[test]
fn no_command_tells_a_compressed_value_from_a_plain_one() {
    let [plain, compressed] = [(); 2].map(|()| Engine::new(&EngineOptions::default()));
    compressed.compress_everything();
    let hyper = run_all(&plain, "pfadd h a b c\n get h").pop();
    let Some(Reply::Bulk(hyper)) = hyper else { panic!("{hyper:?}") };
    let values = [("a", row(1)), ("b", fragment(2)), ("n", b"17".to_vec()), ("h", hyper.to_vec())];
    let commands = "get a\n mget a b a none\n strlen a\n getrange b 10 -10\n memory usage a\n \
        memory usage n\n object encoding n\n dump b\n digest a\n lcs a b len\n bitcount a\n \
        bitpos b 0\n getbit a 9\n setbit a 9 1\n setbit a 99999 1\n bitfield b incrby u8 16 3\n \
        bitop xor c a b a\n append a more\n setrange a 5 new\n setrange b 20000 far\n incr n\n \
        incrbyfloat n 0.5\n pfcount h\n pfcount h h\n pfadd h d\n pfmerge c h\n getdel a\n \
        getset b new\n getex a ex 100\n expire b 100\n rename a c\n copy b c\n delifeq n 17\n \
        set n 1 ifeq 17 get\n sort names by * alpha get * get #\n \
        sort names by nosort get * store c";
    for command in commands.lines() {
        let replies = [&plain, &compressed].map(|engine| {
            run_all(engine, "flushall\n rpush names n b a b none");
            for (key, value) in &values {
                run(engine, &[b"set".to_vec(), key.as_bytes().to_vec(), value.clone()], NOW);
            }
            run_all(engine, &format!("{command}\n mget a b n h\n dump c\n ttl a\n ttl b"))
        });
        assert!(!matches!(replies[0][0], Reply::Error(_)), "{command}: {:?}", replies[0][0]);
        assert!(replies[0] == replies[1], "{command}");
    }
    let stats = |shard| compressed.lock(shard).store().stats().compressed_items;
    assert_eq!(compressed.all_shards().map(stats).sum::<u64>(), 4);
}

fn run_all(engine: &Engine, lines: &str) -> Vec<Reply> {
    lines.lines().map(|line| run(engine, &words(line), NOW)).collect()
}

//! What an engine reports as memory that its policy cannot free.

use crate::engine_ops::generate::START_MS;
use crate::engine_ops::{run, words};
use crabcache_engine::engine::{Engine, EngineOptions, Policy};
use crabcache_protocol::command::Time;

const MIB: u64 = 1 << 20;

/// An engine with 4 MB of keys without a TTL and 8 MB of keys with one.
fn filled(policy: Policy, max_items: Option<u64>) -> Engine {
    let max_memory = Some(64 * MIB);
    let options = EngineOptions { shards: 2, max_memory, max_items, policy, hash_seed: 1 };
    let (engine, value) = (Engine::new(&options), "v".repeat(4000));
    for i in 0..3000 {
        let ttl = if i < 1000 { "" } else { "EX 1000" };
        run(&engine, &words(&format!("SET {i} {value} {ttl}")), Time(START_MS));
    }
    engine
}

#[test]
fn capacity_counts_what_the_policy_cannot_evict() {
    assert_eq!(filled(Policy::TinyLfu, None).capacity(), None);
    for (policy, mb) in
        [(Policy::NoEviction, 12), (Policy::VolatileLru, 4), (Policy::VolatileTtl, 4)]
    {
        let used = filled(policy, None).capacity().expect("a limit").used_bytes;
        // The index and partly filled segments count too.
        assert!((mb..mb + 2).contains(&(used / 1_000_000)), "{policy:?}: {used}");
    }
}

#[test]
fn limit_on_items_counts_if_it_is_reached_first() {
    let capacity = filled(Policy::NoEviction, Some(6000)).capacity().expect("a limit");
    assert_eq!(capacity.limit_bytes, 2 * capacity.used_bytes);
    let capacity = filled(Policy::NoEviction, Some(600_000)).capacity().expect("a limit");
    assert_eq!(capacity.limit_bytes, 64 * MIB);
}

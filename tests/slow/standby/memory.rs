//! Standbys with as much memory as the active cluster, or less.

use super::DISCARD_WEST;
use super::pair::{EAST, Pair, Region, STATUS_WEST, WEST, single};
use crate::rollback::assert_equal;
use testkit::eventually;
use testkit::nodes::answered;
use testkit::samples::{incompressible, noise, row};

const SWITCHOVER: &str = "crabcache standby switchover -a west:7001";
const ACCEPT_LOSS: &str = "crabcache standby switchover --accept-data-loss -a west:7001";

fn queue(max_memory: &str) -> Region {
    single(&[&format!("memory.max_memory={max_memory}"), "databases.policy=16=noeviction"])
}

/// Repeats a command, with a new key each time, until the node replies OOM.
fn fill(region: &Region, before_key: &[&str], value: &str) {
    let mut client = region.nodes.plain(1);
    assert_eq!(answered(&mut client, &["SELECT", "16"]), "+OK");
    let refusal = (0..50_000).find_map(|i| {
        let key = format!("{}:{i}", before_key[0]);
        let reply = answered(&mut client, &[before_key, &[&key, value]].concat());
        reply.starts_with('-').then_some(reply)
    });
    assert!(refusal.as_ref().is_some_and(|reply| reply.contains("OOM")), "{refusal:?}");
}

#[test]
fn what_a_full_queue_has_accepted_fits_into_an_equal_standby() {
    let pair = Pair::following(queue("32MiB"), queue("32MiB"));
    let value = "v".repeat(2000);
    fill(&pair.regions[EAST], &["SET"], &value);
    pair.assert_equal(WEST);
    if cfg!(feature = "scripts") {
        // A script that begins with a deletion may use the overdraft.
        let script = "redis.call('DEL', KEYS[1]) return redis.call('RPUSH', KEYS[1], ARGV[1])";
        fill(&pair.regions[EAST], &["EVAL", script, "1"], &value);
        pair.assert_equal(WEST);
    }
}

#[test]
fn an_equal_standby_of_a_full_cache_evicts_nothing_itself() {
    check_standby_of_full_cache(30, |number| [0, 1, 2, 3].map(|i| noise(4 * number + i)).concat());
}

#[test]
fn an_equal_standby_of_a_compressed_cache_evicts_nothing_itself() {
    check_standby_of_full_cache(80, |number| [0, 1, 2, 3].map(|i| row(4 * number + i)).concat());
}

fn check_standby_of_full_cache(rounds: u64, value: fn(u64) -> Vec<u8>) {
    let cache = || single(&["memory.max_memory=32MiB"]);
    let pair = Pair::following(cache(), cache());
    let mut east = pair.regions[EAST].nodes.plain(1);
    for round in 0..rounds {
        let set = |i: u64| [b"SET".to_vec(), format!("key:{i}").into_bytes(), value(i)];
        east.run_all(&Vec::from_iter((round * 1000..(round + 1) * 1000).map(set)));
        if round % 3 == 2 {
            pair.until_following(WEST);
        }
    }
    assert!(pair.regions[EAST].connect().info("evicted_keys") > 0);
    let keys = |region: usize| pair.regions[region].connect().get::<u64>("DBSIZE");
    eventually("the same keys", || keys(EAST) == keys(WEST));
    assert_eq!(pair.regions[WEST].status()["groups"]["partial"], 0);
    pair.switch_to(WEST);
}

#[test]
fn a_switchover_to_a_standby_that_would_then_evict_is_refused() {
    const LIMIT: u64 = 16 << 20;
    let small = single(&[&format!("memory.max_memory={LIMIT}")]);
    let pair = Pair::following(single(&["standby.backlog=64MiB"]), small);
    let (mut east, mut west) = (pair.regions[EAST].connect(), pair.regions[WEST].connect());
    let mut keys = 0;
    // Ever smaller steps lead to the middle of the 3 % by which a standby may exceed its limit.
    while let Some(free) = (LIMIT + LIMIT / 64).checked_sub(west.info("used_memory"))
        && west.info("evicted_keys") == 0
    {
        let end = keys + 10 + free / 8000;
        for i in keys..end {
            east.get_with::<()>(&format!("SET key:{i}"), &[&incompressible(2000)]);
        }
        eventually("the keys", || west.get::<u64>("DBSIZE") + west.info("evicted_keys") >= end);
        keys = end;
    }
    eventually("the refusal", || {
        let (code, output) = pair.run(SWITCHOVER);
        assert_eq!(code, 1, "{output}");
        output.contains("use --accept-data-loss")
    });
    pair.until(ACCEPT_LOSS, "now active");
    eventually("the loss", || pair.regions[WEST].connect().get::<u64>("DBSIZE") < keys);
}

#[test]
fn a_smaller_standby_catches_up_once_the_queue_has_drained() {
    let pair = Pair::following(single(&["standby.backlog=128MiB"]), queue("16MiB"));
    let (mut east, value) = (pair.regions[EAST].connect(), "v".repeat(2000));
    east.run(["SELECT 16"]);
    east.run((0..15_000).map(|_| format!("RPUSH jobs {value}")));
    pair.regions[WEST].until_finding("standby_full");
    let mut west = pair.regions[WEST].connect();
    west.run(["SELECT 16"]);
    assert!(west.get::<u64>("LLEN jobs") > 1000);
    east.run(["LTRIM jobs -3 -1"]);
    pair.assert_equal(WEST);
}

#[test]
fn a_full_standby_waits_for_memory_or_evicts() {
    let small = ["memory.max_memory=16MiB", "memory.policy=noeviction", "memory.compression=false"];
    let pair = Pair::following(single(&[]), single(&small));
    let (mut east, mut west) = (pair.regions[EAST].connect(), pair.regions[WEST].connect());
    let value = |i: usize| format!("{i:04000}");
    east.run((0..6000).map(|i| format!("SET key:{i} {}", value(i))));
    pair.regions[WEST].until_finding("standby_full");
    pair.refuses(SWITCHOVER, "not following yet");
    pair.regions[WEST].configure("maxmemory 64mb");
    pair.assert_equal(WEST);

    pair.regions[WEST].configure("maxmemory-policy allkeys-lru maxmemory 16mb");
    east.run((0..6000).map(|i| format!("APPEND key:{i} !")));
    eventually("evictions", || pair.regions[WEST].status()["groups"]["partial"].as_u64() > Some(0));
    assert!(pair.until(ACCEPT_LOSS, "now active").contains("evicted"));
    let values = west.get_all::<Option<String>>((0..6000).map(|i| format!("GET key:{i}")));
    let kept: Vec<_> = values.iter().enumerate().filter(|(_, it)| it.is_some()).collect();
    assert!((1..6000).contains(&kept.len()), "{}", kept.len());
    assert!(kept.iter().all(|(i, found)| **found == Some(value(*i) + "!")));
    // The former active cluster must not keep keys that the new one will never delete.
    pair.regions[WEST].configure("maxmemory 64mb");
    pair.switch_to(EAST);
    pair.assert_equal(WEST);
}

#[test]
fn a_switchover_to_a_standby_that_has_evicted_keys_is_refused() {
    let standby = single(&["memory.max_memory=16MiB", "databases.policy=16=volatile-lru"]);
    let pair = Pair::following(queue("256MiB"), standby);
    let status = pair.until(STATUS_WEST, "memory.max_memory: 16MiB here; 256MiB on the peer");
    assert!(status.contains("volatile-lru in database 16 here"), "{status}");
    let mut east = pair.regions[EAST].connect();
    east.run(["SELECT 16"]);
    for i in 0..2000 {
        east.get_with::<()>(&format!("SETEX job:{i} 9000"), &[&incompressible(10_000)]);
    }
    let kept = pair.regions[EAST].contents();
    eventually("the refusal", || {
        let is_following = pair.run(STATUS_WEST).1.contains("would lose the evicted keys");
        is_following && pair.run(SWITCHOVER).1.contains("use --accept-data-loss")
    });
    assert!(pair.regions[EAST].is_ready_as("active"));

    pair.regions[WEST].configure("maxmemory 256mb");
    pair.until("crabcache standby detach -a west:7001", "no longer");
    pair.until(DISCARD_WEST, "standby");
    pair.switch_to(WEST);
    pair.assert_equal(EAST);
    assert_equal(&kept, &pair.regions[WEST].contents());
}

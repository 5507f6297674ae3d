//! Clusters at or near their memory limit: rolling restarts, skewed writes, and job queues behind a
//! forwarding port. `CRABCACHE_ROUNDS` sets the number of rolling restarts; the default is 1.

use crate::connection::{Info, Usage, Words, is_oom, is_retryable, words};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;
use testkit::nodes::Nodes;
use testkit::replies::Reply;
use testkit::{Client, Rng, eventually, seed};

const MIB: u64 = 1 << 20;
/// The limit of the nodes that are restarted.
const LIMIT: u64 = 64 * MIB;
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

fn usage(nodes: &Nodes) -> [Usage; 3] {
    [1, 2, 3].map(|number| nodes.client(number).usage())
}

fn value(key: usize, version: u32) -> String {
    format!("{key:08}:{version:08}:{}", "v".repeat(982))
}

fn set(key: usize, version: u32) -> Words {
    words(&["SET", &format!("key:{key}"), &value(key, version)])
}

/// Writes keys until the fullest node uses 95 % of its limit, and returns their number.
fn fill_to_95_percent(nodes: &Nodes) -> usize {
    let (mut client, mut keys) = (nodes.plain(1), 0);
    while usage(nodes).iter().all(|node| node.bytes < LIMIT * 95 / 100) {
        let batch: Vec<Words> = (keys..keys + 200).map(|key| set(key, 0)).collect();
        assert!(client.run_all(&batch).iter().all(|reply| *reply == Reply::Simple("OK".into())));
        assert_eq!(client.number(&["WAIT", "1", "60000"]), 1);
        keys += batch.len();
    }
    keys
}

/// A client that overwrites random keys through a node that stays up.
struct Writer {
    client: Client,
    random: Rng,
    /// The last acknowledged version of each key.
    versions: Vec<u32>,
}

impl Writer {
    fn write_until(&mut self, stop: &Receiver<()>) {
        while stop.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let key = self.random.usize(..self.versions.len());
            self.versions[key] += 1;
            eventually("an acknowledged write", || {
                let reply = self.client.run_all(&[set(key, self.versions[key])]).remove(0);
                let is_ok = reply == Reply::Simple("OK".into());
                let is_uncertain = matches!(&reply, Reply::Error(e) if e.starts_with("UNCERTAIN"));
                assert!(is_ok || is_uncertain || is_retryable(&reply), "{reply:?}");
                is_ok
            });
        }
    }

    /// Number of keys that are missing or lack their last write.
    fn lost_keys(&mut self) -> usize {
        let keys: Vec<usize> = (0..self.versions.len()).collect();
        let mut lost = 0;
        for batch in keys.chunks(500) {
            let gets: Vec<_> =
                batch.iter().map(|key| words(&["GET", &format!("key:{key}")])).collect();
            let replies = batch.iter().zip(self.client.run_all(&gets));
            let expected = |key: usize| Reply::bulk(value(key, self.versions[key]));
            lost += replies.filter(|(key, reply)| *reply != expected(**key)).count();
        }
        lost
    }
}

fn check_rolling_restarts(storage: &str) {
    let rounds = std::env::var("CRABCACHE_ROUNDS").map_or(1, |n| n.parse().expect("a number"));
    let mut nodes = Nodes::start(
        3,
        &[&format!("memory.max_memory={LIMIT}"), storage, "memory.compression=false"],
    );
    nodes.hurry();
    let versions = vec![0; fill_to_95_percent(&nodes)];
    println!("CRABCACHE_SEED={}: {} keys, {:?}", seed(), versions.len(), usage(&nodes));
    let client = nodes.plain(1);
    let mut writer = Writer { client, random: Rng::with_seed(seed()), versions };
    for round in 1..=rounds {
        for number in 1..=3 {
            writer.client = nodes.plain(number % 3 + 1);
            std::thread::scope(|scope| {
                let (_running, stop) = mpsc::channel();
                let writer = &mut writer;
                scope.spawn(move || writer.write_until(&stop));
                nodes.stop(number);
                nodes.start_one(number);
                eventually("a node that is ready", || nodes.is(number, "--ready"));
                nodes.until_well();
            });
            let usage = usage(&nodes);
            let is_intact = usage.iter().all(|node| node.evictions == 0);
            assert!(is_intact, "round {round}, node {number}: {usage:?}");
        }
        println!("round {round}: {:?}", usage(&nodes));
        assert_eq!(writer.lost_keys(), 0, "round {round}");
    }
}

/// A `noeviction` cluster whose nodes all refuse writes, with `jobs` in the list `{q}wait`.
fn full_queue(jobs: u64) -> Nodes {
    let nodes = Nodes::start(3, &["memory.max_memory=32MiB", "memory.policy=noeviction"]);
    let mut client = nodes.plain(1);
    let push = |job| words(&["LPUSH", "{q}wait", &format!("{job:0200}")]);
    client.run_all(&(0..jobs).map(push).collect::<Vec<_>>());
    let is_refused = (0..200).any(|batch| {
        let batch: Vec<Words> = (0..500).map(|i| set(batch * 500 + i, 0)).collect();
        client.run_all(&batch).iter().all(is_oom)
    });
    assert!(is_refused, "{:?}", usage(&nodes));
    nodes
}

/// One connection to each forwarding port: one node executes the commands, two forward them.
fn forwarding_clients(nodes: &Nodes) -> [Client; 3] {
    [1, 2, 3].map(|number| nodes.plain(number))
}

#[cfg(feature = "scripts")]
#[test]
fn forwarded_scripts_move_every_job_in_a_full_cluster() {
    let nodes = full_queue(3000);
    let mut clients = forwarding_clients(&nodes);
    let script = "local job = redis.call('RPOP', KEYS[1]) \
                  return redis.call('ZADD', KEYS[2], 1, job)";
    for job in 0..3000 {
        let reply = clients[job % 3].run(&["EVAL", script, "2", "{q}wait", "{q}active"]);
        assert_eq!(reply, Reply::Integer(1), "job {job}");
    }
    assert_eq!(clients[0].number(&["ZCARD", "{q}active"]), 3000);
}

#[test]
fn forwarded_transactions_are_applied_completely_or_refused() {
    let nodes = full_queue(10_000);
    let mut clients = forwarding_clients(&nodes);
    // Frees memory for some of the transactions.
    assert_eq!(clients[0].number(&["DEL", "{q}wait"]), 1);
    let (data, mut added) = ("d".repeat(1800), 0);
    for id in 0..3000 {
        let (client, job) = (&mut clients[id % 3], format!("{{q}}job:{id}"));
        let (hset, push) = (["HSET", &job, "data", &data], ["LPUSH", "{q}wait", &job]);
        let commands = [&["MULTI"][..], &hset, &push, &["EXEC"], &["EXISTS", &job]].map(words);
        let replies = client.run_all(&commands);
        let is_applied = !is_oom(&replies[3]);
        added += i64::from(is_applied);
        if is_applied {
            assert_eq!(replies[3], Reply::Array(vec![Reply::Integer(1), Reply::Integer(added)]));
        }
        assert_eq!(replies[4], Reply::Integer(is_applied.into()), "job {id}");
    }
    assert!((1..3000).contains(&added), "{added}");
    assert_eq!(clients[0].run(&["LLEN", "{q}wait"]), Reply::Integer(added));
}

mod quiet {
    use super::{Nodes, Reply, Rng, check_rolling_restarts, seed, usage, words};

    #[test]
    fn a_rolling_restart_at_95_percent_loses_no_key_with_disks() {
        check_rolling_restarts("wal.policy=async");
    }

    #[test]
    fn a_rolling_restart_at_95_percent_loses_no_key_without_disks() {
        check_rolling_restarts("data.dir=");
    }

    #[test]
    fn skewed_pushes_through_a_forwarding_port_evict_and_never_fail() {
        println!("CRABCACHE_SEED={}", seed());
        let nodes = Nodes::start(
            3,
            &["memory.max_memory=32MiB", "memory.policy=allkeys-tinylfu", "data.dir="],
        );
        let (mut client, mut random) = (nodes.plain(1), Rng::with_seed(seed()));
        let element = "e".repeat(3000);
        // Five times what the cluster can hold.
        for batch in 0..1000 {
            let mut push = |_| {
                let key = format!("l{}", (600.0 * random.f64().powi(3)) as u32);
                words(&["RPUSH", &key, &element, &element, &element, &element, &element])
            };
            for reply in client.run_all(&(0..16).map(&mut push).collect::<Vec<_>>()) {
                assert!(matches!(reply, Reply::Integer(_)), "batch {batch}: {reply:?}");
            }
        }
        assert!(usage(&nodes).iter().all(|node| node.evictions > 0));
    }
}

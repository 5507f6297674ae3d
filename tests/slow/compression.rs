//! A cluster that is full of compressed values keeps them through restarts, a failover and the
//! replacement of a node.

use crate::connection::{Info, is_oom, is_retryable};
use crate::growing::Growing;
use testkit::nodes::Nodes;
use testkit::replies::Reply;
use testkit::resident::Growth;
use testkit::samples::row;
use testkit::{Client, eventually};

pub(crate) const LIMIT: u64 = 16 << 20;
/// Three nodes with two copies could hold this many rows at most without compression.
pub(crate) const PLAIN_ROWS: u64 = 3 * LIMIT / 2 / 500;
const JOBS: u64 = 1000;
pub(crate) const BATCH: u64 = 1000;

/// Sends one command for a batch of keys, each followed by its row if the command is MSET.
fn run_batch(client: &mut Client, verb: &str, prefix: &str, from: u64) -> Reply {
    let mut words = vec![verb.as_bytes().to_vec()];
    for number in from..from + BATCH {
        words.push(format!("{prefix}:{number}").into_bytes());
        words.extend((verb == "MSET").then(|| row(number)));
    }
    let mut reply = Reply::Null;
    eventually("a reply without an outage", || {
        reply = client.run(&words);
        !is_retryable(&reply)
    });
    reply
}

pub(crate) fn write(client: &mut Client, prefix: &str, from: u64) {
    assert_eq!(run_batch(client, "MSET", prefix, from), Reply::ok());
    assert!(client.number(&["WAIT", "1", "60000"]) >= 1);
}

/// How many of the first `count` keys exist. Each must have its value.
pub(crate) fn held(nodes: &Nodes, number: u16, prefix: &str, count: u64) -> u64 {
    let (mut client, mut held) = (nodes.plain(number), 0);
    for from in (0..count).step_by(BATCH as usize) {
        let replies = match run_batch(&mut client, "MGET", prefix, from) {
            Reply::Array(replies) => replies,
            other => panic!("{other:?}"),
        };
        for (key, reply) in (from..).zip(replies) {
            assert!(reply == Reply::Null || reply == Reply::bulk(row(key)), "{key}: {reply:?}");
            held += u64::from(reply != Reply::Null);
        }
    }
    held
}

/// What a full cluster holds.
struct Contents {
    written: u64,
    rows: u64,
}

/// Starts three nodes. Writes jobs, which may not be evicted, and then rows until every node has
/// evicted some.
fn start_full() -> (Growing, Contents) {
    let settings = [&format!("memory.max_memory={LIMIT}"), "wal.policy=async"];
    let cluster = Growing::start(&[""; 3], &settings);
    let nodes = &cluster.nodes;
    nodes.steady_from_now();
    nodes.operate(1, &["rebalance"]);
    let (mut client, mut written) = (nodes.plain(1), 0);
    (0..JOBS).step_by(BATCH as usize).for_each(|from| write(&mut client, "rq:job", from));
    while (1..=3).any(|number| nodes.client(number).usage().evictions == 0) {
        write(&mut client, "row", written);
        written += BATCH;
    }
    let rows = held(nodes, 1, "row", written);
    assert!(rows >= 2 * PLAIN_ROWS, "{rows} rows");
    (cluster, Contents { written, rows })
}

impl Contents {
    #[track_caller]
    fn check(&self, nodes: &Nodes, through: u16, running: &[u16]) {
        let rows = held(nodes, through, "row", self.written);
        println!("{rows} of {} rows", self.rows);
        assert!(rows >= self.rows * 95 / 100, "{rows} of {} rows", self.rows);
        assert_eq!(held(nodes, through, "rq:job", JOBS), JOBS);
        running.iter().for_each(|number| wait_until_within_limit(nodes, *number));
    }
}

pub(crate) fn wait_until_within_limit(nodes: &Nodes, number: u16) {
    let is_within = || nodes.client(number).usage().bytes <= LIMIT + LIMIT / 32;
    eventually("a node within its limit", is_within);
}

fn rejoin(cluster: &mut Growing, number: u16) {
    cluster.start_again(number);
    eventually("a node that is ready", || cluster.nodes.is(number, "--ready"));
    cluster.nodes.until_well();
}

#[test]
fn compressed_values_survive_restarts_and_the_loss_of_a_disk() {
    let (mut cluster, contents) = start_full();
    for number in 1..=3 {
        cluster.nodes.stop(number);
        rejoin(&mut cluster, number);
    }
    contents.check(&cluster.nodes, 1, &[1, 2, 3]);
    (1..=3).for_each(|number| cluster.nodes.kill(number));
    (1..=3).for_each(|number| cluster.start_again(number));
    cluster.nodes.until_well();
    contents.check(&cluster.nodes, 2, &[1, 2, 3]);
    cluster.nodes.kill(3);
    std::fs::remove_dir_all(cluster.nodes.folder(3).join("data")).expect("a data directory");
    rejoin(&mut cluster, 3);
    contents.check(&cluster.nodes, 3, &[1, 2, 3]);
}

#[test]
fn compressed_values_survive_a_failover_and_the_replacement_of_the_node() {
    let (mut cluster, contents) = start_full();
    let mut resident = Growth::of(cluster.nodes.process(1));
    cluster.nodes.kill(3);
    contents.check(&cluster.nodes, 1, &[1, 2]);
    // These are the steps of `cluster replace`.
    cluster.add(4, &[]);
    eventually("its removal", || cluster.nodes.try_operate(1, &["forget", "3"]).status.success());
    cluster.nodes.operate(1, &["rebalance"]);
    cluster.nodes.until_well();
    contents.check(&cluster.nodes, 4, &[1, 2, 4]);
    assert!(cluster.nodes.client(4).info("mem_compression_saved") > LIMIT / 2);
    assert!(resident.peak_bytes() < LIMIT, "a survivor has grown by {}", resident.peak_bytes());
}

#[test]
fn turning_compression_off_evicts_evenly() {
    let (Growing { nodes, .. }, Contents { written, .. }) = start_full();
    nodes.operate(1, &["config", "set", "memory.compression=false"]);
    let is_plain = |number| nodes.client(number).info("compressed_keys") == 0;
    eventually("only plain values", || (1..=3).all(is_plain));
    let keys = [1, 2, 3].map(|number| nodes.client(number).number(&["DBSIZE"]));
    println!("{keys:?} of {PLAIN_ROWS} rows");
    assert!(keys.iter().all(|keys| *keys > PLAIN_ROWS / 6), "{keys:?} of {PLAIN_ROWS}");
    assert!(held(&nodes, 1, "row", written) > PLAIN_ROWS * 2 / 3);
    assert_eq!(held(&nodes, 1, "rq:job", JOBS), JOBS);
}

#[test]
fn a_node_that_does_not_compress_is_not_overfilled_with_replicas() {
    // A primary keeps a mebibyte for each shard in any case. A node of this size has one by
    // default.
    let settings =
        [&format!("memory.max_memory={LIMIT}"), "memory.shards=1", "cluster.replication_factor=3"];
    let nodes = Nodes::start_with(3, &settings, (3, "memory.compression=false"));
    let mut client = nodes.plain(1);
    for from in (0..2 * PLAIN_ROWS).step_by(BATCH as usize) {
        // Until the others have heard that it is full, node 3 has space only for small writes.
        eventually("a write", || !is_oom(&run_batch(&mut client, "MSET", "row", from)));
    }
    wait_until_within_limit(&nodes, 3);
    assert_eq!(nodes.client(3).info("compressed_keys"), 0);
    let rows = held(&nodes, 1, "row", 2 * PLAIN_ROWS);
    assert!(rows > PLAIN_ROWS / 3 && rows < PLAIN_ROWS * 2 / 3, "{rows} of {PLAIN_ROWS}");
}

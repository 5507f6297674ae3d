//! The wake-ups of a node that has nothing to do.

use std::fs;
use testkit::eventually;
use testkit::nodes::Nodes;

/// The voluntary context switches of a thread of node 1.
fn wake_ups(nodes: &Nodes, thread: &str) -> u64 {
    let tasks = fs::read_dir(format!("/proc/{}/task", nodes.process(1))).expect("a process");
    let mut all =
        tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok());
    let status = all.find(|it| it.starts_with(&format!("Name:\t{thread}\n"))).expect("the thread");
    let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    count.expect("a count").trim().parse().expect("a number")
}

/// How often the second worker wakes while the first one does 16 times.
fn second_workers_wake_ups(nodes: &Nodes) -> u64 {
    let [first, second] = ["worker-0", "worker-1"].map(|thread| wake_ups(nodes, thread));
    eventually("the first worker's checks", || wake_ups(nodes, "worker-0") >= first + 16);
    wake_ups(nodes, "worker-1") - second
}

#[test]
fn a_parked_worker_sleeps_and_the_keys_of_its_shards_still_expire() {
    let nodes = Nodes::start(1, &["cluster.replication_factor=1", "server.workers=2"]);
    let mut client = nodes.client(1);
    client.check(&["DEBUG", "WORKERS", "1"], "+OK\r\n");
    eventually("a dormant worker", || second_workers_wake_ups(&nodes) <= 4);
    let keys: Vec<String> = (0..200).map(|i| format!("key:{i}")).collect();
    client.run_all(&keys.iter().map(|key| ["SET", key, "v", "PX", "100"]).collect::<Vec<_>>());
    eventually("expiry", || client.text(&["INFO", "stats"]).contains("\nexpired_keys:200\r"));
    client.check(&["DEBUG", "WORKERS", "2"], "+OK\r\n");
    eventually("a serving worker's own checks", || second_workers_wake_ups(&nodes) >= 12);
}

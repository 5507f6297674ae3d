//! The documented procedures for scaling down, stopping a whole cluster and losing a zone.

use serde_json::Value;
use testkit::nodes::{Nodes, answered};
use testkit::{dataset, eventually};

const DATABASES: &[u8] = &[0, 16];
const KEYS: usize = 800;

fn fill(nodes: &Nodes) {
    nodes.hurry();
    let mut client = nodes.plain(1);
    dataset::write(&mut client, DATABASES, KEYS);
    eventually("replicated keys", || answered(&mut client, &["WAIT", "1", "1000"]) != ":0");
}

fn verify(nodes: &Nodes, number: u16) {
    dataset::verify(&mut nodes.plain(number), DATABASES, KEYS);
}

fn until_status(nodes: &Nodes, number: u16, what: &str, holds: impl Fn(&Value) -> bool) {
    eventually(what, || nodes.status(number).is_some_and(|status| holds(&status)));
}

fn output(nodes: &Nodes, number: u16, line: &str) -> String {
    let done = nodes.try_operate(number, &line.split(' ').collect::<Vec<_>>());
    String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into()
}

fn stop_together(nodes: &mut Nodes, numbers: &[u16]) {
    numbers.iter().for_each(|number| nodes.signal(*number, "TERM"));
    numbers.iter().for_each(|number| nodes.ended(*number));
}

/// Waits until a node has noticed that another is down, and has a primary for every group.
fn until_failover(nodes: &Nodes, asked: u16, down: usize) {
    until_status(nodes, asked, "the failover", |status| {
        status["nodes"][down - 1]["up"] == false
            && ["groups", "pinned_groups"].iter().all(|it| status[it]["without_primary"] == 0)
    });
}

fn scale_down_and_kill_one(nodes: &mut Nodes) {
    stop_together(nodes, &[5, 4]);
    until_failover(nodes, 1, 4);
    until_failover(nodes, 1, 5);
    eventually("restored fault tolerance", || {
        let status = output(nodes, 1, "status");
        nodes.is_well(1)
            && !status.contains("under-replicated")
            && !status.contains("another voter")
    });
    nodes.kill(3);
    until_failover(nodes, 1, 3);
    verify(nodes, 1);
    eventually("the notice", || output(nodes, 1, "status").contains("2 of 3 voters are up"));
}

#[test]
fn nodes_without_disks_survive_a_crash_after_scaling_down() {
    let mut nodes = Nodes::start(5, &["data.dir=", "cluster.leave_wait=4m"]);
    fill(&nodes);
    scale_down_and_kill_one(&mut nodes);
}

#[test]
fn nodes_with_disks_survive_a_late_start_and_a_crash_after_scaling_down() {
    // Without time for a handover, the order in which the signals arrive does not matter.
    let settings = ["wal.policy=async", "cluster.lost_group_after=2s", "cluster.leave_wait=0s"];
    let mut nodes = Nodes::start(5, &settings);
    fill(&nodes);
    stop_together(&mut nodes, &[5, 4, 3, 2, 1]);
    let chart = ["cluster.leave_wait=4m".to_owned(), "cluster.gone_after=15m".to_owned()];
    (1..=3).for_each(|number| nodes.start_with_more(number, &chart));
    // Groups that these nodes share with the late ones resume after `lost_group_after`.
    until_status(&nodes, 1, "the end of the short wait", |status| {
        (0..3).all(|index| status["nodes"][index]["incarnation"] == 2)
            && (3..5).all(|index| status["nodes"][index]["up"] == false)
            && status["groups"]["without_primary"].as_u64().is_some_and(|count| count < 512)
    });
    eventually("a ready node", || (1..=3).any(|number| nodes.is(number, "--ready")));
    (4..=5).for_each(|number| nodes.start_with_more(number, &chart));
    nodes.until_well();
    verify(&nodes, 1);
    scale_down_and_kill_one(&mut nodes);
}

#[test]
fn uneven_zones_survive_the_loss_of_the_largest() {
    let mut nodes = Nodes::prepare(5, &["data.dir="], (0, ""));
    for (number, zone) in (1..).zip(["a", "a", "a", "b", "c"]) {
        nodes.start_with_more(number, &[format!("cluster.zone={zone}")]);
    }
    nodes.until_well();
    fill(&nodes);
    for number in [4, 5] {
        eventually("no zone at risk", || {
            let status = output(&nodes, number, "status");
            status.contains("healthy: ") && !status.contains("losing zone")
        });
    }
    (1..=3).for_each(|number| nodes.kill(number));
    until_failover(&nodes, 4, 3);
    verify(&nodes, 4);
}

#[test]
fn a_node_without_replicas_or_a_disk_restarts_without_loss() {
    let settings = ["data.dir=", "cluster.replication_factor=1", "cluster.leave_wait=4m"];
    let mut nodes = Nodes::start(3, &settings);
    nodes.hurry();
    dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
    let leader = nodes.leader(1);
    nodes.stop(leader);
    nodes.start_one(leader);
    nodes.until_well();
    verify(&nodes, leader);
}

#[test]
fn synchronous_mode_needs_memory_and_resumes_from_final_snapshots() {
    let mut nodes = Nodes::start(3, &["wal.policy=none"]);
    let words = ["config", "set", "sync_databases=15,16"];
    eventually("synchronous mode", || nodes.try_operate(1, &words).status.success());
    nodes.until_well();
    fill(&nodes);
    let (mut client, value) = (nodes.plain(1), "v".repeat(100_000));
    let keys = || (0..660).map(|key| key.to_string());
    keys().for_each(|key| assert_eq!(answered(&mut client, &["SET", &key, &value]), "+OK"));
    let refusal = output(&nodes, 1, "config set replication=sync");
    assert!(refusal.contains("would need a memory.max_memory of about"), "{refusal}");
    keys().for_each(|key| drop(answered(&mut client, &["DEL", &key])));

    stop_together(&mut nodes, &[1, 2, 3]);
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    assert_eq!(dataset::intact_keys(&mut nodes.plain(2), 16, KEYS), KEYS);
}

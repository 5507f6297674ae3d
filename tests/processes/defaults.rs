//! What a cluster does without settings.

use serde_json::Value;
use testkit::nodes::{Nodes, answered};
use testkit::state::{STATE, count_present, overflow, write_all};
use testkit::{dataset, eventually};

fn prepare(count: u16, sets: &[&str]) -> Nodes {
    let mut nodes = Nodes::prepare(count, sets, (0, ""));
    nodes.use_defaults();
    nodes
}

fn until_synchronous(nodes: &Nodes, databases: usize) {
    let count = |status: Value| status["sync_databases"].as_array().map_or(0, Vec::len);
    eventually("the mode", || nodes.status(1).map(count) == Some(databases));
    nodes.until_well();
}

#[test]
fn replicas_keep_state_too() {
    let mut nodes = prepare(3, &["memory.max_memory=16MiB"]);
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    nodes.hurry();
    let client = &mut nodes.plain(1);
    write_all(client);
    overflow(client, 30);
    // Its replicas take over, and it gets its groups back by a full sync.
    nodes.stop(2);
    overflow(client, 30);
    nodes.start_one(2);
    nodes.until_well();
    overflow(client, 30);
    assert_eq!(count_present(client, STATE), STATE.len());
}

#[test]
fn a_large_queue_in_database_0_leaves_the_cache_the_rest_of_the_memory() {
    let nodes = Nodes::start(3, &["memory.max_memory=24MiB"]);
    let (client, job) = (&mut nodes.plain(1), "j".repeat(2_000));
    client.run_all(&vec![["RPUSH", "jobs", &job]; 5_000]);
    overflow(client, 100);
    assert_eq!(answered(client, &["RPUSH", "jobs", &job]), ":5001");
    for number in 1..=3 {
        eventually("a node within its limit", || {
            nodes.client(number).info("used_memory") <= 24 << 20
        });
    }
}

#[test]
fn a_cluster_that_is_full_of_state_stops_growing_and_can_be_emptied() {
    let nodes = Nodes::start(3, &["memory.max_memory=16MiB"]);
    let (client, job) = (&mut nodes.plain(1), "j".repeat(500));
    let keys: Vec<String> = (0..60_000).map(|number| format!("jobs:{number}")).collect();
    for keys in keys.chunks(100) {
        client.run_all(&Vec::from_iter(keys.iter().map(|key| ["RPUSH", key, &job, &job])));
    }
    for number in 1..=3 {
        let used = nodes.client(number).info("used_memory");
        assert!((14 << 20..18 << 20).contains(&used), "{used}");
    }
    for key in &keys[..200] {
        client.check(&["EXPIRE", key, "3600"], ":1\r\n");
        assert_eq!(client.text(&["LPOP", key]), job);
    }
}

#[test]
fn the_first_write_to_a_synchronous_database_does_not_wait_for_the_periodic_sync() {
    let mut nodes = prepare(3, &["wal.interval=1h"]);
    (1..=3).for_each(|number| nodes.start_one(number));
    until_synchronous(&nodes, 16);
    let client = &mut nodes.plain(1);
    assert_eq!(answered(client, &["SELECT", "1"]), "+OK");
    assert_eq!(answered(client, &["RPUSH", "jobs", "first"]), ":1");
}

#[test]
fn the_heartbeat_can_change_unless_an_operator_has_chosen_synchronous_databases() {
    let mut nodes = prepare(3, &[]);
    (1..=3).for_each(|number| nodes.start_one(number));
    until_synchronous(&nodes, 16);
    let text = |words: &[&str]| {
        let output = nodes.try_operate(1, words);
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    nodes.operate(1, &["config", "set", "heartbeat=900ms"]);
    assert!(text(&["config", "get", "heartbeat"]).contains("900ms"));
    assert!(text(&["config", "get", "sync_databases"]).contains("auto"));
    until_synchronous(&nodes, 16);
    nodes.operate(1, &["config", "set", "sync_databases=1"]);
    assert!(text(&["config", "set", "heartbeat=1s"]).contains("heartbeat cannot change"));
}

#[test]
fn databases_are_synchronous_from_three_nodes_on_until_one_is_left() {
    let mut nodes = prepare(3, &["cluster.join=certificate"]);
    let seeds = nodes.control_addresses()[..1].to_vec();
    (1..=2).for_each(|number| {
        nodes.start_with_seeds(number, &seeds);
        nodes.until_well();
    });
    nodes.hurry();
    nodes.operate(1, &["config", "set", "linger=0s"]);
    until_synchronous(&nodes, 0);
    dataset::write(&mut nodes.plain(1), &[0, 1], 100);
    nodes.start_with_seeds(3, &seeds);
    until_synchronous(&nodes, 16);
    for (number, databases) in [(3, 16), (2, 0)] {
        nodes.operate(1, &["remove", &number.to_string(), "--force", "--timeout", "200"]);
        nodes.kill(number);
        until_synchronous(&nodes, databases);
        let client = &mut nodes.plain(1);
        assert_eq!(answered(client, &["SELECT", "2"]), "+OK");
        assert_eq!(answered(client, &["SET", "k", "v"]), "+OK");
    }
    dataset::verify(&mut nodes.plain(1), &[0, 1], 100);
}

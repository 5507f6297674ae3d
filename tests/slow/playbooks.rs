//! Repairs that the playbooks advise, each under the fault that it is for. Those of links and full
//! disks are in `partial_faults`, and those of lost nodes in `lost_nodes`.

use crate::long_scripts::{ON_ALL_SHARDS, begin};
use crate::stalls::{self, DATABASES, KEYS, move_databases};
use crate::synchronous::select;
use serde_json::Value;
use testkit::nodes::{Nodes, answered};
use testkit::{dataset, eventually};

/// The finding with this code, if a node has it; `None` while the node has no status.
fn finding(nodes: &Nodes, asked: u16, code: &str) -> Option<Option<Value>> {
    let status = nodes.status(asked)?;
    Some(status["findings"].as_array()?.iter().find(|it| it["code"] == code).cloned())
}

/// Waits until a node's status has a finding, or no longer has it.
fn until_finding(nodes: &Nodes, asked: u16, code: &str, is_present: bool) {
    eventually(&format!("{code} is {is_present}"), || {
        finding(nodes, asked, code).is_some_and(|it| it.is_some() == is_present)
    });
}

#[test]
fn a_failed_disk_is_replaced_after_a_drain() {
    let (mut nodes, disks) = stalls::start(&["wal.policy=sync"]);
    move_databases(&nodes, 3);
    let mut writer = select(&nodes, 3, "2");
    disks[2].hang();
    writer.send_command(&["SET", "unsynced", "v"]);
    until_finding(&nodes, 1, "log_failing", true);

    nodes.operate(1, &["drain", "3"]);
    nodes.kill(3);
    disks[2].heal();
    std::fs::remove_dir_all(nodes.folder(3).join("data")).expect("a data directory");
    nodes.start_one(3);
    nodes.operate(1, &["undrain", "3"]);
    nodes.until_well();
    move_databases(&nodes, 3);
    dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
}

#[test]
fn a_forced_failover_replaces_a_node_that_hangs_but_is_up() {
    let (nodes, _disks) = stalls::start(&["server.workers=2", "server.script_time=1h"]);
    move_databases(&nodes, 3);
    let [mut client, mut other] = [select(&nodes, 3, "2"), nodes.client(3)];
    begin(&mut client, &mut other, &["EVAL", ON_ALL_SHARDS, "0"]);

    nodes.operate(1, &["failover", "3", "--force"]);
    let mut client = select(&nodes, 1, "2");
    eventually("a write", || answered(&mut client, &["SET", "late", "v"]) == "+OK");
    assert_eq!(dataset::intact_keys(&mut nodes.plain(1), 2, KEYS), KEYS);
}

#[test]
fn a_slow_resync_finishes_without_its_rate_limit() {
    let mut nodes = Nodes::start(3, &["data.dir=", "cluster.replication_factor=3"]);
    move_databases(&nodes, 1);
    let (mut client, value) = (select(&nodes, 1, "2"), "v".repeat(100_000));
    for key in 0..200 {
        assert_eq!(answered(&mut client, &["SET", &key.to_string(), &value]), "+OK");
    }
    nodes.operate(1, &["config", "set", "resync_rate=16KiB"]);
    nodes.kill(3);
    nodes.start_one(3);
    eventually("the start of the resync", || {
        nodes.status(3).is_some_and(|status| status["lease"] == true)
    });
    until_finding(&nodes, 1, "few_copies", true);

    nodes.operate(1, &["config", "set", "resync_rate=0"]);
    until_finding(&nodes, 1, "few_copies", false);
    move_databases(&nodes, 3);
    assert_eq!(answered(&mut select(&nodes, 3, "2"), &["DBSIZE"]), ":200");
}

#[test]
fn a_single_node_is_healthy_with_a_factor_of_one() {
    let nodes = Nodes::start(1, &["cluster.replication_factor=2"]);
    until_finding(&nodes, 1, "one_copy", true);
    nodes.operate(1, &["config", "set", "replication_factor=1"]);
    until_finding(&nodes, 1, "one_copy", false);
}

#[test]
fn a_full_queue_takes_writes_after_its_quota_is_raised() {
    let nodes = Nodes::start(2, &[]);
    nodes.operate(1, &["config", "set", "databases.max_memory=16=4MiB"]);
    let (mut queue, value) = (select(&nodes, 2, "16"), "v".repeat(10_000));
    let mut push = || answered(&mut queue, &["RPUSH", "jobs", &value]);
    let accepted = (0..3000).position(|_| push().starts_with("-OOM")).expect("a full queue");
    until_finding(&nodes, 1, "memory_nearly_full", true);

    nodes.operate(1, &["config", "set", "databases.max_memory=16=64MiB"]);
    until_finding(&nodes, 1, "memory_nearly_full", false);
    eventually("a push", || push() == format!(":{}", accepted + 1));
}

#[test]
fn leaked_connections_are_closed_or_given_more_space() {
    let nodes = Nodes::start(1, &[]);
    let mut admin = nodes.client(1);
    let leaked: Vec<_> = (0..93).map(|_| nodes.client(1)).collect();
    for (limit, is_nearly_full) in [("100", true), ("200", false), ("100", true)] {
        admin.check(&["CONFIG", "SET", "server.max_clients", limit], "+OK\r\n");
        until_finding(&nodes, 1, "clients_nearly_full", is_nearly_full);
    }
    for mut client in leaked {
        let address = client.stream().local_addr().expect("an address").to_string();
        admin.check(&["CLIENT", "KILL", "ADDR", &address], ":1\r\n");
        assert_eq!(client.line_or_end(), None);
    }
    until_finding(&nodes, 1, "clients_nearly_full", false);
}

/// The finding needs a minute of slow syncs.
#[test]
fn a_drain_moves_the_groups_away_from_a_slow_disk() {
    let (mut nodes, disks) = stalls::start(&["wal.policy=async", "wal.stall_timeout=0s"]);
    move_databases(&nodes, 3);
    let mut writer = select(&nodes, 1, "16");
    disks[2].delay(700, 0);
    eventually("the finding", || {
        assert_eq!(answered(&mut writer, &["SET", "late", "v"]), "+OK");
        finding(&nodes, 1, "disk_slow").flatten().is_some_and(|it| it["node"] == 3)
    });

    nodes.operate(1, &["drain", "3"]);
    nodes.kill(3);
    assert_eq!(answered(&mut writer, &["DEL", "late"]), ":1");
    dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
}

/// Three nodes in these zones, which hold the dataset.
fn start_in_zones(zones: [&str; 3], settings: &[&str]) -> Nodes {
    let mut nodes = Nodes::prepare(3, settings, (0, ""));
    for (number, zone) in (1..).zip(zones) {
        nodes.start_with_more(number, &[format!("cluster.zone={zone}")]);
    }
    nodes.until_well();
    nodes.hurry();
    dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
    nodes
}

#[test]
fn a_node_without_a_zone_is_restarted_with_one() {
    let mut nodes = start_in_zones(["a", "b", ""], &[]);
    until_finding(&nodes, 1, "zone_risk", true);
    nodes.stop(3);
    until_finding(&nodes, 1, "quorum_risk", true);

    nodes.start_with_more(3, &["cluster.zone=c".into()]);
    // Zones are judged only while all nodes are up.
    nodes.until_well();
    until_finding(&nodes, 1, "quorum_risk", false);
    until_finding(&nodes, 1, "zone_risk", false);
    assert_eq!(nodes.status(1).expect("a status")["nodes"][2]["zone"], "c");
    dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
}

#[test]
fn a_replica_lets_the_keys_survive_a_zone() {
    let mut nodes = start_in_zones(["a", "b", "c"], &["cluster.replication_factor=1"]);
    until_finding(&nodes, 1, "zone_risk", true);

    nodes.operate(1, &["config", "set", "replication_factor=2"]);
    until_finding(&nodes, 1, "zone_risk", false);
    nodes.until_well();
    nodes.kill(3);
    nodes.operate(1, &["failover", "3", "--force"]);
    dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
}

#[test]
fn more_hash_tags_spread_a_hot_group() {
    let nodes = Nodes::start(3, &["data.dir="]);
    let advise = ["balance=advise", "balance_interval=1s", "balance_min_cpu=0"];
    nodes.operate(1, &[&["config", "set"], &advise[..]].concat());
    let mut client = nodes.plain(1);
    for (tags, is_hot) in [(1, true), (300, false)] {
        let keys = Vec::from_iter((0..300).map(|key| format!("{{cart{}}}:{key}", key % tags)));
        let load = Vec::from_iter(keys.iter().map(|key| ["INCR", key]));
        let mut confirmations = 0;
        eventually(&format!("the group is hot: {is_hot}"), || {
            client.run_all(&load);
            let agrees = finding(&nodes, 1, "hot_group").is_some_and(|it| it.is_some() == is_hot);
            confirmations = if agrees { confirmations + 1 } else { 0 };
            confirmations == 20
        });
    }
}

#[test]
fn commands_that_wait_for_a_script_continue_after_script_kill() {
    let nodes = Nodes::start(1, &["server.workers=2", "server.script_time=1h"]);
    let [mut running, mut writer] = [(); 2].map(|()| select(&nodes, 1, "2"));
    let mut admin = nodes.client(1);
    begin(&mut running, &mut admin, &["EVAL", ON_ALL_SHARDS, "0"]);
    writer.send_command(&["SET", "key", "v"]);
    until_finding(&nodes, 1, "commands_waiting", true);

    admin.check(&["SCRIPT", "KILL"], "+OK\r\n");
    assert!(running.line().starts_with("-ERR"));
    writer.expect("+OK\r\n");
    until_finding(&nodes, 1, "commands_waiting", false);
}

//! Replication continues while a disk hangs or a script holds shards.

use crate::synchronous::select;
use std::process::Command;
use testkit::disk::Disk;
use testkit::nodes::{Nodes, answered};
use testkit::{Client, Node, dataset, eventually};

pub(crate) const DATABASES: &[u8] = &[0, 2, 16];
pub(crate) const KEYS: usize = 100;

/// Three nodes with their disks, which hold the dataset. Database 16 is synchronous.
pub(crate) fn start(settings: &[&str]) -> (Nodes, [Disk; 3]) {
    let settings = [&["cluster.sync_databases=16", "wal.segment_bytes=4MiB"], settings].concat();
    let mut nodes = Nodes::prepare(3, &settings, (0, ""));
    let disks = [1, 2, 3].map(|node| {
        let disk = Disk::prepare();
        nodes.set_environment(node, disk.environment());
        nodes.start_one(node);
        disk
    });
    nodes.until_well();
    nodes.hurry();
    dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
    (nodes, disks)
}

fn leads(nodes: &Nodes, node: u16, database: u8) -> bool {
    nodes.status(node).is_some_and(|status| {
        let led = status["nodes"][usize::from(node) - 1]["primary_of_databases"].as_array();
        led.is_some_and(|led| led.contains(&database.into()))
    })
}

pub(crate) fn move_databases(nodes: &Nodes, to: u16) {
    nodes.operate(to, &["move", "--db", "16", "--to", &to.to_string()]);
    eventually("the databases have moved", || [1, 2, 16].iter().all(|db| leads(nodes, to, *db)));
    nodes.until_well();
}

/// Writes a key, and waits until a replica has it.
fn write_replicated(client: &mut Client, key: &str, value: &str) {
    assert_eq!(answered(client, &["SET", key, value]), "+OK");
    client.check(&["WAIT", "1", "60000"], ":");
    assert_ne!(client.line(), "0", "no replica has received {key}");
}

/// The nodes whose logs are failing, according to the status of one node.
fn failing_logs(nodes: &Nodes, asked: u16) -> Vec<u64> {
    let status = nodes.status(asked).unwrap_or_default();
    let findings = status["findings"].as_array().into_iter().flatten();
    findings.filter(|it| it["code"] == "log_failing").filter_map(|it| it["node"].as_u64()).collect()
}

fn waiting_bytes(nodes: &Nodes, node: u16) -> u64 {
    nodes.metric(node, "crabcache_wal_waiting_bytes") as u64
}

#[test]
fn writes_during_a_hung_disk_survive_the_primary() {
    let (mut nodes, disks) = start(&["wal.policy=async", "wal.stall_timeout=0s"]);
    move_databases(&nodes, 1);
    disks[0].hang();
    // Only these do not wait for the log.
    let asynchronous = [0, 2];
    for database in asynchronous {
        let mut client = select(&nodes, 1, &database.to_string());
        (0..20).for_each(|i| write_replicated(&mut client, &format!("late:{i}"), "v"));
    }
    // The primary returns with a log that is behind its replicas.
    nodes.kill(1);
    disks[0].heal();
    nodes.start_one(1);
    nodes.until_well();
    for database in asynchronous {
        let mut client = select(&nodes, 1, &database.to_string());
        for i in 0..20 {
            assert_eq!(answered(&mut client, &["EXISTS", &format!("late:{i}")]), ":1");
        }
    }
    dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
}

#[test]
fn stalled_leader_gives_up_its_groups_and_returns_with_its_disk() {
    let (nodes, disks) = start(&["wal.policy=sync"]);
    let stalled = nodes.leader(1);
    let disk = &disks[usize::from(stalled) - 1];
    let other = stalled % 3 + 1;
    move_databases(&nodes, stalled);
    let mut writer = select(&nodes, stalled, "2");
    disk.hang();
    writer.send_command(&["SET", "unsynced", "v"]);
    assert_ne!(writer.line_or_end().as_deref(), Some("+OK"));
    for database in ["2", "16"] {
        let mut client = select(&nodes, other, database);
        eventually("a failover", || answered(&mut client, &["SET", "late", "v"]) == "+OK");
    }
    eventually("the finding", || failing_logs(&nodes, other) == [u64::from(stalled)]);
    let page = nodes.page(stalled, "/ready");
    assert!(page.starts_with("HTTP/1.1 503") && page.contains("wal.stall_timeout"), "{page}");

    disk.heal();
    eventually("a ready node", || nodes.page(stalled, "/ready").starts_with("HTTP/1.1 200"));
    eventually("no finding", || failing_logs(&nodes, other).is_empty());
    nodes.until_well();
    dataset::verify(&mut nodes.plain(stalled), DATABASES, KEYS);
    assert_eq!(answered(&mut select(&nodes, stalled, "16"), &["EXISTS", "late"]), ":1");
}

#[test]
fn a_synchronous_database_fails_over_from_a_worker_that_hangs_in_a_write() {
    let (nodes, disks) = start(&["wal.policy=async"]);
    move_databases(&nodes, 1);
    let (mut writer, mut other) = (select(&nodes, 1, "16"), select(&nodes, 2, "16"));
    disks[0].hang();
    writer.send_command(&["SET", "unwritten", "v"]);
    eventually("a failover", || leads(&nodes, 2, 16) || leads(&nodes, 3, 16));
    eventually("a write", || answered(&mut other, &["SET", "late", "v"]) == "+OK");
    disks[0].heal();
    nodes.until_well();
    dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
}

#[test]
fn replica_with_a_hung_disk_queues_a_bounded_amount_and_catches_up() {
    let settings = ["wal.policy=async", "wal.stall_timeout=0s", "cluster.replication_factor=3"];
    let (nodes, disks) = start(&settings);
    move_databases(&nodes, 1);
    let (mut client, value) = (select(&nodes, 1, "2"), "v".repeat(256 << 10));
    disks[2].hang();
    (0..96).for_each(|_| write_replicated(&mut client, "large", &value));
    eventually("a full queue", || waiting_bytes(&nodes, 3) >= 18 << 20);
    assert!(waiting_bytes(&nodes, 3) < 21 << 20);
    eventually("a reported lag", || nodes.metric(1, "crabcache_cluster_copy_lag_seconds") >= 0.5);
    disks[2].heal();
    eventually("both replicas have it", || answered(&mut client, &["WAIT", "2", "100"]) == ":2");
}

#[test]
fn node_that_continues_without_its_log_keeps_replicating() {
    let (nodes, disks) = start(&["wal.policy=sync", "wal.on_error=continue_without_wal"]);
    move_databases(&nodes, 1);
    let mut client = select(&nodes, 1, "2");
    disks[0].hang();
    write_replicated(&mut client, "during", "v");
    disks[0].heal();
    write_replicated(&mut client, "after", "v");
    assert!(nodes.page(1, "/ready").contains("log_given_up"));
}

#[test]
fn stalled_node_stops_if_it_is_configured_to() {
    let (mut nodes, disks) = start(&["wal.policy=async", "wal.on_error=stop"]);
    disks[0].hang();
    write_replicated(&mut select(&nodes, 1, "2"), "late", "v");
    eventually("it stops", || nodes.said(1).contains("stopping: wal.on_error"));
    disks[0].heal();
    nodes.ended(1);
}

#[test]
fn single_node_reports_a_stalled_sync_and_keeps_accepting_writes() {
    let (dir, disk) = (tempfile::tempdir().expect("a directory"), Disk::prepare());
    let data = format!("data.dir={}", dir.path().display());
    let settings = [&data, "wal.policy=async", "wal.stall_timeout=500ms", "wal.on_error=stop"];
    let mut command = Command::new("env");
    command.args(disk.environment().iter().map(|(name, value)| format!("{name}={value}")));
    command.arg(testkit::binary());
    let node = Node::run(command, None, &settings);
    let until_status = |status: &str| {
        let line = format!("aof_last_write_status:{status}");
        node.until(&line, |client| client.text(&["INFO", "persistence"]).contains(&line));
    };
    let mut client = node.connect();
    assert_eq!(answered(&mut client, &["DBSIZE"]), ":0");
    disk.delay(u32::MAX, 0);
    client.check(&["SET", "a", "1"], "+OK\r\n");
    until_status("err");
    client.check(&["SET", "b", "1"], "+OK\r\n");
    disk.heal();
    until_status("ok");
}

#[test]
#[cfg(feature = "scripts")]
fn script_delays_neither_the_log_nor_the_replicas_of_other_databases() {
    use crate::long_scripts::{ON_ALL_SHARDS, begin};
    use crabcache_common::clock::boot_millis;

    let (nodes, _disks) = start(&[
        "wal.policy=sync",
        "server.workers=2",
        "server.script_time=1h",
        "cluster.replication_factor=3",
    ]);
    move_databases(&nodes, 1);
    let mut clients = ["2", "16"].map(|database| select(&nodes, 1, database));
    for held in ["0", "1"] {
        let (mut runner, mut other) = (select(&nodes, 1, held), select(&nodes, 1, held));
        begin(&mut runner, &mut nodes.client(1), &["EVAL", ON_ALL_SHARDS, "0"]);
        // Incoming records need the shards of database 0, and a move needs that of database 1.
        let mut peer = nodes.client(2);
        (0..50).for_each(|i| drop(answered(&mut peer, &["SET", &format!("peer:{i}"), "v"])));
        let _moving = (held == "1").then(|| {
            let address = format!("127.0.0.1:{}", nodes.port(2));
            let words = ["cluster", "move", "--db", "1", "--to", "2", "--address", &address];
            testkit::Running(testkit::crabcache(&words).spawn().expect("it runs"))
        });
        // This outlasts the intervals of all periodic work.
        let until = boot_millis() + 2000;
        eventually("writes during the script", || {
            clients.iter_mut().for_each(|client| write_replicated(client, "late", held));
            boot_millis() > until
        });
        eventually("the script ends", || answered(&mut other, &["SCRIPT", "KILL"]) == "+OK");
        runner.line();
        eventually("node 1 catches up", || answered(&mut peer, &["WAIT", "2", "100"]) == ":2");
        eventually("the move completes", || held == "0" || leads(&nodes, 2, 1));
    }
    dataset::verify(&mut nodes.plain(2), DATABASES, KEYS);
}

//! Repairs for nodes that are down, hang, lag or are placed badly.

use super::{finding, until_finding};
use crate::long_scripts::{ON_ALL_SHARDS, begin};
use crate::slow_links::relay_between;
use crate::stalls::{self, DATABASES, KEYS, move_databases};
use crate::synchronous::select;
use crabcache_common::clock::boot_millis;
use testkit::disk::Disk;
use testkit::nodes::{Nodes, answered};
use testkit::{Client, dataset, eventually};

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
fn refused_writes_continue_when_the_node_returns_or_min_isr_is_lowered() {
    let mut nodes = Nodes::start(3, &["cluster.sync_databases=16", "wal.policy=async"]);
    nodes.operate(1, &["config", "set", "min_isr=3"]);
    nodes.hurry();
    move_databases(&nodes, 1);
    let mut client = select(&nodes, 2, "16");
    for lowers in [false, true] {
        let mut write = || answered(&mut client, &["SET", "job", "v"]);
        assert_eq!(write(), "+OK");
        nodes.kill(3);
        until_finding(&nodes, 1, "below_min_isr", true);
        eventually("the refusals are reported", || {
            write().starts_with("-NOREPLICAS")
                && finding(&nodes, 1, "writes_refused").flatten().is_some()
        });

        if lowers {
            nodes.operate(1, &["config", "set", "min_isr=1"]);
        } else {
            nodes.start_one(3);
            nodes.until_well();
        }
        until_finding(&nodes, 1, "below_min_isr", false);
        eventually("a write", || write() == "+OK");
        until_finding(&nodes, 1, "writes_refused", false);
    }
}

#[test]
fn unserved_groups_wait_for_a_raised_timeout_or_until_their_node_is_forgotten() {
    let mut nodes = Nodes::start(3, &["cluster.replication_factor=1", "wal.policy=sync"]);
    nodes.hurry();
    move_databases(&nodes, 3);
    dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
    nodes.kill(3);
    until_finding(&nodes, 1, "groups_unserved", true);
    nodes.operate(1, &["config", "set", "lost_group_after=1h"]);
    let raised = boot_millis();
    eventually("the default of 30 s has passed", || boot_millis() - raised > 33_000);
    nodes.start_one(3);
    nodes.until_well();
    dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);

    nodes.kill(3);
    until_finding(&nodes, 1, "groups_unserved", true);
    nodes.operate(1, &["forget", "3", "--force"]);
    until_finding(&nodes, 1, "groups_unserved", false);
    nodes.until_well();
    assert_eq!(answered(&mut select(&nodes, 1, "16"), &["DBSIZE"]), ":0");
    assert!(dataset::intact_keys(&mut nodes.plain(1), 0, KEYS) > 0);
}

#[test]
fn lagging_replicas_catch_up_when_their_disk_is_repaired() {
    let settings = ["wal.policy=async", "wal.stall_timeout=0s", "cluster.replication_factor=3"];
    let (nodes, disks) = stalls::start(&settings);
    nodes.operate(1, &["config", "set", "lease=60s", "in_sync_timeout=50s"]);
    move_databases(&nodes, 1);
    let (mut client, value) = (select(&nodes, 1, "2"), "v".repeat(100_000));
    disks[2].hang();
    let mut writes = 0;
    eventually("the finding", || {
        for _ in 0..10 {
            writes += 1;
            assert_eq!(
                answered(&mut client, &["SET", "large", &format!("{writes}{value}")]),
                "+OK"
            );
        }
        finding(&nodes, 1, "copies_behind").flatten().is_some()
    });

    disks[2].heal();
    until_finding(&nodes, 1, "copies_behind", false);
    move_databases(&nodes, 3);
    assert_eq!(select(&nodes, 3, "2").text(&["GET", "large"]), format!("{writes}{value}"));
}

#[test]
fn a_silent_node_reports_again_when_its_link_is_repaired() {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    let (relay, ports) = relay_between(&mut nodes);
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    nodes.hurry();
    nodes.operate(1, &["config", "set", "lease=60s", "in_sync_timeout=50s"]);
    dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
    relay.conditions().only_port = Some(ports[5]);
    relay.conditions().delay_ms = 3500;
    eventually("the finding", || {
        finding(&nodes, 1, "node_silent").flatten().is_some_and(|it| it["node"] == 3)
    });

    relay.conditions().delay_ms = 0;
    until_finding(&nodes, 1, "node_silent", false);
    nodes.until_well();
    dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
}

#[test]
fn commits_stop_lagging_when_the_link_of_a_replica_is_repaired() {
    let mut nodes = Nodes::prepare(3, &["cluster.sync_databases=16", "data.dir="], (0, ""));
    let (relay, ports) = relay_between(&mut nodes);
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    nodes.hurry();
    move_databases(&nodes, 1);
    nodes.operate(1, &["config", "set", "lease=60s", "in_sync_timeout=50s"]);
    let mut client = select(&nodes, 1, "16");
    relay.conditions().only_port = Some(ports[5]);
    for (delay_ms, lags) in [(600, true), (0, false)] {
        relay.conditions().delay_ms = delay_ms;
        eventually(&format!("a high lag is {lags}"), || {
            commit_lags(&nodes, &mut client) == Some(lags)
        });
    }
}

#[test]
fn commits_stop_lagging_when_a_busy_cache_has_left_their_replica() {
    let mut nodes = Nodes::prepare(3, &["cluster.sync_databases=16", "wal.policy=sync"], (0, ""));
    let disk = Disk::prepare();
    nodes.set_environment(2, disk.environment());
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    nodes.hurry();
    // The previous primary becomes the replica.
    move_databases(&nodes, 2);
    move_databases(&nodes, 1);
    let [mut cache, mut queue] = ["2", "16"].map(|database| select(&nodes, 1, database));
    let value = "v".repeat(1_000_000);
    disk.limit_bandwidth(1000);
    for (primary, lags) in [("1", true), ("3", false)] {
        nodes.operate(1, &["move", "--db", "2", "--to", primary]);
        nodes.until_well();
        let mut lags_beside_the_cache = || {
            cache.send_command(&["SET", "page", &value]);
            let [first, second] = [(); 2].map(|()| commit_lags(&nodes, &mut queue));
            let is_stored = cache.line() == "+OK";
            is_stored.then_some(first? | second?)
        };
        let what = format!("a high lag is {lags} with the cache on node {primary}");
        eventually(&what, || lags_beside_the_cache() == Some(lags));
    }
}

/// Whether a write to a synchronous database on node 1 lags enough for the alert, unless it fails.
fn commit_lags(nodes: &Nodes, client: &mut Client) -> Option<bool> {
    client.send_command(&["INCR", "jobs"]);
    let lag = || nodes.metric(1, "crabcache_sync_commit_lag_seconds");
    let sent = boot_millis();
    let was_high =
        std::iter::from_fn(|| (boot_millis() - sent < 600).then(lag)).any(|lag| lag > 0.25);
    client.line().starts_with(':').then_some(was_high)
}

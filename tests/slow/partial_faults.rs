//! Faults of single links, shards and disks on real nodes, and the repairs that the playbooks
//! advise. `crates/replication/tests/simulation` covers many more patterns.

#![allow(clippy::unwrap_used)]

use crate::slow_links::relay_between;
use crate::stalls::move_databases;
use crate::synchronous::select;
use jepsen::relay::Relay;
use serde_json::Value;
use std::net::SocketAddr;
use testkit::nodes::{Nodes, answered};
use testkit::{Client, dataset, eventually};

const DATABASES: &[u8] = &[0, 2, 16];
const KEYS: usize = 200;
const SYNC_16: &str = "cluster.sync_databases=16";
const NO_DISK: &str = "data.dir=";

#[derive(Clone, Copy)]
enum Port {
    Control,
    Data,
}

/// The network between some nodes.
struct Links(Relay, Vec<u16>);

impl Links {
    /// Drops this percentage of the packets between two nodes, in both directions.
    fn lose(&self, a: u16, b: u16, port: Port, percent: u8) {
        let port = |node| self.1[2 * usize::from(node - 1) + port as usize];
        let [a, b] = [a, b].map(|node| SocketAddr::from(([127, 0, 0, 1], port(node))));
        self.0.conditions().losses.extend([((a, b), percent), ((b, a), percent)]);
    }

    fn repair(&self) {
        *self.0.conditions() = Default::default();
    }
}

/// A cluster with the dataset and the default timeouts, whose pinned databases are on node 1.
fn cluster(count: u16, sets: &[&str]) -> (Nodes, Links) {
    let mut nodes = Nodes::prepare_with_default_timeouts(count, sets);
    let (relay, ports) = relay_between(&mut nodes);
    (1..=count).for_each(|node| nodes.start_one(node));
    nodes.until_well();
    nodes.hurry();
    move_databases(&nodes, 1);
    dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
    (nodes, Links(relay, ports))
}

fn status(nodes: &Nodes, asked: u16) -> Value {
    nodes.status(asked).unwrap_or_default()
}

fn until_finding(nodes: &Nodes, asked: u16, text: &str) {
    eventually(text, || status(nodes, asked)["findings"].to_string().contains(text));
}

/// The node besides node 1 that has a replica of database 2, and the third one.
fn replica_and_third(nodes: &Nodes) -> (u16, u16) {
    let has_replica = |node: &u16| {
        let mut client = nodes.client(*node);
        client.keep_open_in_outages();
        client.run_all(&[["SELECT", "2"].as_slice(), &["READONLY"]]);
        answered(&mut client, &["EXISTS", "dataset:0"]) == ":1"
    };
    let mut replica = None;
    eventually("a replica of database 2", || {
        replica = [2, 3].into_iter().find(has_replica);
        replica.is_some()
    });
    replica.map(|node| (node, 5 - node)).unwrap()
}

fn until_writable(nodes: &Nodes, asked: u16, database: u8) {
    eventually("a write", || {
        let mut client = select(nodes, asked, &database.to_string());
        answered(&mut client, &["SET", "late", "v"]) == "+OK"
    });
}

fn write_megabytes(client: &mut Client, count: usize, keys: usize) {
    let value = "v".repeat(500_000);
    for index in 0..2 * count {
        assert_eq!(answered(client, &["SET", &format!("large:{}", index % keys), &value]), "+OK");
    }
}

#[test]
fn a_removed_voter_keeps_its_vote_while_its_successor_is_down() {
    let mut nodes = Nodes::start(4, &[]);
    let has_vote = |nodes: &Nodes, asked, node: u16| {
        status(nodes, asked)["nodes"][usize::from(node) - 1]["voter"] == true
    };
    let (voters, spare): (Vec<u16>, Vec<u16>) = (1..=4).partition(|it| has_vote(&nodes, 1, *it));
    let (&[leaving, crashing, staying], &[spare]) = (&voters[..], &spare[..]) else {
        panic!("the voters are {voters:?}")
    };
    nodes.kill(spare);
    until_finding(&nodes, staying, &format!("node {spare} is down"));
    let output = nodes.try_operate(staying, &["remove", &leaving.to_string(), "--no-wait"]);
    let note = format!("keeps its vote until node {spare} can take it");
    assert!(String::from_utf8_lossy(&output.stdout).contains(&note), "{output:?}");
    nodes.kill(crashing);
    nodes.start_one(spare);
    eventually("the new voter", || has_vote(&nodes, staying, spare));
    eventually("a lease", || status(&nodes, spare)["lease"] == true);
}

#[test]
fn a_shared_memory_limit_never_keeps_a_node_from_starting() {
    let mut nodes = Nodes::prepare(3, &[SYNC_16, "memory.shards=2"], (0, ""));
    let start = |nodes: &mut Nodes, node| {
        nodes.start_program(node, &testkit::binary(), &["memory.max_memory"]);
    };
    (1..=3).for_each(|node| start(&mut nodes, node));
    nodes.until_well();
    write_megabytes(&mut select(&nodes, 1, "16"), 30, 60);
    let refused = nodes.try_operate(1, &["config", "set", "memory.max_memory=10MiB"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("cannot evict"), "{refused:?}");

    // An earlier release would have accepted that limit, and stored it on every node.
    nodes.operate(1, &["config", "set", "memory.max_memory=200MiB"]);
    nodes.stop(3);
    let path = nodes.folder(3).join("data/cluster-settings.toml");
    let stored = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, stored.replace("200MiB", "10MiB")).unwrap();
    nodes.operate(1, &["config", "set", "memory.max_memory=300MiB"]);
    start(&mut nodes, 3);
    nodes.until_well();
    assert!(nodes.said(3).contains("the cluster's last known setting"));
    eventually("the new limit", || nodes.client(3).info("maxmemory") == 300 << 20);
    assert_eq!(select(&nodes, 3, "16").number(&["DBSIZE"]), 60);
}

#[test]
fn a_node_that_stops_with_the_last_copy_exits_with_an_error() {
    let mut nodes = Nodes::prepare(3, &[NO_DISK, "cluster.replication_factor=1"], (0, ""));
    let (relay, _) = relay_between(&mut nodes);
    (1..=3).for_each(|node| nodes.start_one(node));
    nodes.until_well();
    move_databases(&nodes, 1);
    write_megabytes(&mut select(&nodes, 1, "2"), 10, 20);
    relay.conditions().bytes_per_ms = 500;
    assert_eq!(nodes.stop_for_code(1), Some(1));
    assert!(nodes.said(1).contains("stopped with the only copy of"), "{}", nodes.said(1));
}

mod quiet {
    use super::{
        DATABASES, KEYS, NO_DISK, Nodes, Port, SYNC_16, answered, cluster, dataset, eventually,
        move_databases, replica_and_third, select, status, until_finding, until_writable,
        write_megabytes,
    };
    use crate::large_writes::full_syncs;
    use crate::long_scripts::{ON_ALL_SHARDS, begin};
    use testkit::mount::Mount;

    #[test]
    fn a_failover_beside_a_busy_cache_copies_no_synchronous_replica() {
        let (mut nodes, links) = cluster(3, &[SYNC_16, NO_DISK, "log.level=debug"]);
        nodes.operate(1, &["move", "--db", "3", "--to", "2"]);
        nodes.operate(1, &["config", "set", "in_sync_timeout=20s"]);
        nodes.until_well();
        let (mut writer, mut cache) = (select(&nodes, 1, "16"), select(&nodes, 2, "3"));
        let resyncs = |nodes: &Nodes| [2, 3].map(|node| full_syncs(nodes, node, 16));
        let before = resyncs(&nodes);
        links.lose(1, 3, Port::Data, 100);
        writer.send_command(&["INCR", "counter"]);
        write_megabytes(&mut cache, 12, 4);
        nodes.kill(1);
        until_writable(&nodes, 3, 16);
        assert_eq!(resyncs(&nodes), before);
        assert_eq!(answered(&mut select(&nodes, 3, "16"), &["INCR", "counter"]), ":2");
        assert_eq!(dataset::intact_keys(&mut nodes.plain(3), 16, KEYS), KEYS);
    }

    #[test]
    fn replicas_behind_a_broken_link_are_rebuilt_and_a_drain_loses_nothing() {
        let (mut nodes, links) = cluster(3, &[NO_DISK]);
        let (replica, third) = replica_and_third(&nodes);
        links.lose(1, replica, Port::Data, 100);
        dataset::write_keys(&mut nodes.plain(third), 3, KEYS);
        until_finding(&nodes, third, &format!("groups move away from node {replica}"));
        eventually("two copies of all groups", || nodes.is_well(third));
        dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
        eventually("no clients", || nodes.page(replica, "/ready").starts_with("HTTP/1.1 503"));

        nodes.operate(third, &["drain", "1"]);
        assert_eq!(nodes.stop_for_code(1), Some(0));
        dataset::verify(&mut nodes.plain(replica), &[0, 2, 3, 16], KEYS);
    }

    #[test]
    fn a_primary_whose_data_port_works_badly_is_replaced() {
        let (nodes, links) = cluster(3, &[SYNC_16, NO_DISK]);
        for loses_only_large_packets in [false, true] {
            if loses_only_large_packets {
                let mut conditions = links.0.conditions();
                (conditions.only_port, conditions.datagram_bytes_max) =
                    (Some(links.1[1]), Some(1000));
            } else {
                [2, 3].into_iter().for_each(|node| links.lose(1, node, Port::Data, 70));
            }
            eventually("a failover", || status(&nodes, 2)["nodes"][0]["primaries"] == 0);
            until_writable(&nodes, 2, 16);
            dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
            eventually("no clients", || nodes.page(1, "/ready").starts_with("HTTP/1.1 503"));
            links.repair();
            eventually("no findings", || status(&nodes, 2)["nodes"][0]["primaries"] != 0);
            nodes.until_well();
            move_databases(&nodes, 1);
        }
    }

    #[test]
    fn a_leader_with_two_broken_links_is_replaced() {
        let (nodes, links) = cluster(5, &["cluster.lost_group_after=2s"]);
        let leader = nodes.leader(1);
        let [first, second, witness] = [1, 2, 3].map(|step| (leader + step - 1) % 5 + 1);
        [first, second].into_iter().for_each(|node| links.lose(leader, node, Port::Control, 100));
        until_finding(&nodes, witness, "control links between");
        eventually("another leader", || status(&nodes, witness)["leader"] != leader);
        nodes.until_well();
        dataset::verify(&mut nodes.plain(first), DATABASES, KEYS);
        links.repair();
        eventually("no finding", || !status(&nodes, witness).to_string().contains("control link"));
    }

    #[test]
    fn a_script_on_a_replica_delays_no_failover_of_other_databases() {
        let (mut nodes, _links) =
            cluster(3, &[SYNC_16, "server.workers=2", "server.script_time=1h"]);
        let (replica, third) = replica_and_third(&nodes);
        let [mut client, mut other] = [nodes.client(replica), nodes.client(replica)];
        begin(&mut client, &mut other, &["EVAL", ON_ALL_SHARDS, "0"]);
        nodes.kill(1);
        for database in [16, 2] {
            until_writable(&nodes, third, database);
            assert_eq!(dataset::intact_keys(&mut nodes.plain(third), database, KEYS), KEYS);
        }
        client.check_nothing();
    }

    #[test]
    fn a_full_disk_during_another_restart_leaves_no_database_down() {
        let Some(mount) = Mount::new("size=64m") else { return };
        let dir = format!("data.dir={}", mount.path().join("data").display());
        let mut nodes = Nodes::prepare_with_default_timeouts(3, &["wal.policy=async"]);
        nodes.start_with_more(1, &[dir]);
        (2..=3).for_each(|node| nodes.start_one(node));
        nodes.until_well();
        nodes.hurry();
        move_databases(&nodes, 1);
        dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
        let (replica, third) = replica_and_third(&nodes);
        nodes.stop(replica);
        until_finding(&nodes, third, &format!("node {replica} is down"));
        let (mut client, value) = (select(&nodes, 1, "2"), "v".repeat(100_000));
        let filler = mount.fill();
        eventually("a full log", || {
            // If the Raft store fails first, no majority is left and the reply is CLUSTERDOWN.
            client.send_command(&["SET", "large", &value]);
            client.line() != "+OK"
        });
        nodes.start_one(replica);
        until_writable(&nodes, third, 2);
        assert_eq!(dataset::intact_keys(&mut nodes.plain(third), 2, KEYS), KEYS);
        until_finding(&nodes, third, "node_impaired");
        assert!(!status(&nodes, third)["findings"].to_string().contains("forget"));

        drop(filler);
        nodes.until_well();
        dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
    }
}

//! Upgrades between message versions. The nodes are whole ones within the test's process, which
//! register other versions than this program has. `tests/slow/upgrade.rs` uses a real release.

use cluster::features::{OLDEST_PEER_PROTOCOL, PROTOCOLS, SEARCH_PROTOCOL};
use cluster::node::Protocols;
use crabcache::node::{Environment, NodeError, run_with};
use crabcache_common::config::Config;
use serde_json::Value;
use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use testkit::acl::call;
use testkit::nodes::{Nodes, check_answered};
use testkit::{eventually, ports};

/// Keys that are written before anything happens.
const KEYS: u32 = 500;
/// The message versions of this release, of the next one, and of one that is too old.
const CURRENT: u16 = PROTOCOLS.max;
const NEXT: u16 = CURRENT + 1;
const TOO_OLD: u16 = OLDEST_PEER_PROTOCOL - 1;
const WAYS_TO_UPGRADE: &str =
    "to 0.1.2 first, one at a time and beginning with this one, or stop all";

/// A cluster of which each node has its version.
struct World {
    nodes: Nodes,
    running: BTreeMap<u16, JoinHandle<Result<(), NodeError>>>,
}

impl World {
    fn start(&mut self, number: u16, min: u16, max: u16) {
        let mut settings = self.nodes.settings(number);
        // The one before holds its port until this process ends.
        settings.push(format!("cluster.data_port={}", ports::free_port()));
        let config = Config::load(None, std::iter::empty(), &settings).expect("settings");
        let environment =
            Environment { protocols: Protocols { min, max }, ..Environment::new(&config) };
        let run = move || run_with(config, None, environment, |_, _| {});
        self.running.insert(number, thread::spawn(run));
    }

    fn stop(&mut self, number: u16) {
        self.nodes.client(number).send_command(&["SHUTDOWN", "NOSAVE"]);
        let thread = self.running.remove(&number).expect("it runs");
        thread.join().expect("no panic").expect("a node that ends well");
    }

    /// Waits until all that run say that all is well, and speak this protocol.
    #[track_caller]
    fn until_well(&self, protocol: u16) {
        eventually("a cluster that is well", || {
            self.running.keys().all(|number| {
                let speaks = |status: Value| status["protocol"] == protocol;
                self.nodes.is_well(*number) && self.nodes.status(*number).is_some_and(speaks)
            })
        });
    }

    /// Waits until a node says that it is in trouble, with these words.
    fn until_refused(&self, number: u16, why: &str) {
        let tells =
            |status: Value| status["trouble"].as_str().is_some_and(|trouble| trouble.contains(why));
        eventually(why, || self.nodes.status(number).is_some_and(tells));
    }

    /// Waits until the others have taken over what a node led that is gone.
    fn until_followed(&self, number: u16) {
        let follows = |status: Value| {
            let leads = |node: &Value| node["id"] == number && node["primaries"] != 0;
            status["groups"]["without_primary"] == 0
                && !status["nodes"].as_array().expect("nodes").iter().any(leads)
        };
        eventually("others that take over", || {
            self.running.keys().all(|number| self.nodes.status(*number).is_some_and(follows))
        });
    }

    /// Gives all keys a value, by way of one node; it is in as many copies as there are to be.
    fn write(&self, number: u16, value: &str) {
        let mut client = self.nodes.plain(number);
        let pairs = keys().flat_map(|key| [key, value.to_owned()]);
        let words: Vec<String> = ["MSET".to_owned()].into_iter().chain(pairs).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        check_answered(&mut client, &words, "+OK\r\n");
        assert!(client.number(&["WAIT", "1", "60000"]) >= 1);
    }

    /// All keys have this value, whoever is asked.
    fn check(&self, value: &str) {
        for number in self.running.keys() {
            let mut client = self.nodes.plain(*number);
            for key in keys() {
                let answer = format!("${}\r\n{value}\r\n", value.len());
                check_answered(&mut client, &["GET", &key], &answer);
            }
        }
    }
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|i| format!("key:{i}"))
}

#[test]
fn two_versions_are_one_cluster_until_the_last_node_has_the_newer() {
    let nodes = Nodes::prepare(3, &[], (0, ""));
    let mut world = World { nodes, running: BTreeMap::new() };
    for (number, max) in [(1, CURRENT), (2, CURRENT), (3, NEXT)] {
        world.start(number, 1, max);
    }
    world.until_well(CURRENT);
    world.nodes.steady_from_now();
    world.nodes.hurry();
    world.write(3, "old");
    world.check("old");

    // The newer one goes, and the older ones take over. One that no longer speaks their protocol
    // is told so, and serves nobody.
    world.stop(3);
    world.until_followed(3);
    world.check("old");
    world.start(3, NEXT, NEXT);
    world.until_refused(3, &format!("protocol {NEXT} to {NEXT}, but the cluster uses {CURRENT}"));
    let mut client = world.nodes.plain(3);
    client.send_command(&["GET", "key:1"]);
    let answer = client.line();
    assert!(answer.starts_with("-CLUSTERDOWN The cluster is down: "), "{answer}");
    world.stop(3);
    world.check("old");

    // One after the other gets the newer version.
    for (number, spoken) in [(3, CURRENT), (1, CURRENT), (2, NEXT)] {
        if world.running.contains_key(&number) {
            world.stop(number);
        }
        world.start(number, 1, NEXT);
        world.until_well(spoken);
        world.write(number, &format!("by {number}"));
        world.check(&format!("by {number}"));
    }
    world.stop(1);
    world.start(1, 1, CURRENT);
    world.until_refused(1, &format!("protocol 1 to {CURRENT}, but the cluster uses {NEXT}"));
    world.stop(1);
    world.until_followed(1);
    world.check("by 2");
}

/// Three nodes of an old message version, with keys on their disks.
fn old_cluster(protocol: u16) -> World {
    let nodes = Nodes::prepare(3, &["wal.policy=sync", "cluster.replication_factor=3"], (0, ""));
    let mut world = World { nodes, running: BTreeMap::new() };
    (1..=3).for_each(|number| world.start(number, 1, protocol));
    world.until_well(protocol);
    world.nodes.steady_from_now();
    world.nodes.hurry();
    world.write(1, "old");
    world
}

#[test]
fn upgraded_node_ends_beside_nodes_that_are_too_old() {
    let mut world = old_cluster(TOO_OLD);
    world.stop(3);
    world.start(3, 1, CURRENT);
    eventually("the end of the node", || world.running[&3].is_finished());
    let ended = world.running.remove(&3).expect("it ran").join().expect("no panic");
    let error = ended.expect_err("a refusal").to_string();
    assert!(error.contains("runs a release before 0.1.2") && error.contains(WAYS_TO_UPGRADE));
    world.check("old");

    world.start(3, 1, TOO_OLD);
    world.until_well(TOO_OLD);
    (1..=3).for_each(|number| world.stop(number));
}

#[test]
fn node_that_is_too_old_cannot_return_after_the_others_were_upgraded() {
    let mut world = old_cluster(TOO_OLD);
    world.stop(3);
    world.until_followed(3);
    (1..=2).for_each(|number| world.stop(number));
    (1..=2).for_each(|number| world.start(number, 1, CURRENT));
    world.until_followed(3);
    world.check("old");
    world.write(1, "new");

    world.start(3, 1, TOO_OLD);
    world.until_refused(3, WAYS_TO_UPGRADE);
    world.stop(3);
    world.check("new");
    world.start(3, 1, CURRENT);
    world.until_well(CURRENT);
    world.check("new");
    (1..=3).for_each(|number| world.stop(number));
}

#[test]
fn seeds_form_no_cluster_until_the_one_that_is_too_old_is_upgraded() {
    let mut world = World { nodes: Nodes::prepare(3, &[], (0, "")), running: BTreeMap::new() };
    for (number, max) in [(1, CURRENT), (2, CURRENT), (3, TOO_OLD)] {
        world.start(number, 1, max);
    }
    world.until_refused(1, WAYS_TO_UPGRADE);
    world.stop(3);
    world.start(3, 1, CURRENT);
    world.until_well(CURRENT);
    (1..=3).for_each(|number| world.stop(number));
}

#[test]
fn indexes_are_refused_while_a_node_of_an_old_cluster_stays_down() {
    const CREATE: [&str; 5] = ["FT.CREATE", "index", "SCHEMA", "n", "NUMERIC"];
    let mut world = old_cluster(SEARCH_PROTOCOL - 1);
    world.stop(3);
    world.until_followed(3);
    (1..=2).for_each(|number| world.stop(number));
    (1..=2).for_each(|number| world.start(number, 1, CURRENT));
    world.until_followed(3);
    world.check("old");
    let mut client = world.nodes.plain(1);
    eventually("a refusal that names the node", || {
        let reply = call(&mut client, &CREATE);
        assert!(reply.starts_with('-'), "{reply}");
        reply.ends_with("upgrade is unfinished: start or forget node 3")
    });
    check_answered(&mut client, &["FLUSHALL"], "+OK\r\n");
    assert!(!world.nodes.folder(1).join("data/indexes").exists());

    world.start(3, 1, CURRENT);
    world.until_well(CURRENT);
    check_answered(&mut client, &CREATE, "+OK\r\n");
    check_answered(&mut world.nodes.plain(3), &["FT.SEARCH", "index", "*"], "*1\r\n:0\r\n");
    (1..=3).for_each(|number| world.stop(number));
}

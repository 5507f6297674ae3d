//! Nodes of different versions as one cluster. They are whole nodes that run as a part of the test,
//! and say that they speak other protocols than this program does.

use cluster::node::Protocols;
use crabcache::config::Config;
use crabcache::node::{Environment, NodeError, run_with};
use serde_json::Value;
use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use testkit::nodes::{Nodes, check_answered};
use testkit::{event_streams, eventually, ports};

/// Keys that are written before anything happens.
const KEYS: u32 = 500;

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
        client.check(&["WAIT", "1", "60000"], ":1\r\n");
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
    for (number, max) in [(1, 1), (2, 1), (3, 2)] {
        world.start(number, 1, max);
    }
    world.until_well(1);
    world.nodes.steady_from_now();
    world.nodes.hurry();
    world.write(3, "old");
    world.check("old");

    // The newer one goes, and the older ones take over. One that no longer speaks their protocol
    // is told so, and serves nobody.
    world.stop(3);
    world.until_followed(3);
    world.check("old");
    world.start(3, 2, 2);
    world.until_refused(3, "this node supports protocol 2 to 2, but the cluster uses 1");
    let mut client = world.nodes.plain(3);
    client.send_command(&["GET", "key:1"]);
    let answer = client.line();
    assert!(answer.starts_with("-CLUSTERDOWN The cluster is down: "), "{answer}");
    world.stop(3);
    world.check("old");

    // One after the other gets the newer version.
    for (number, spoken) in [(3, 1), (1, 1), (2, 2)] {
        if world.running.contains_key(&number) {
            world.stop(number);
        }
        world.start(number, 1, 2);
        world.until_well(spoken);
        world.write(number, &format!("by {number}"));
        world.check(&format!("by {number}"));
    }
    world.stop(1);
    world.start(1, 1, 1);
    world.until_refused(1, "this node supports protocol 1 to 1, but the cluster uses 2");
    world.stop(1);
    world.until_followed(1);
    world.check("by 2");
}

#[test]
fn subscribers_and_clients_of_other_nodes_count_after_the_last_upgrade() {
    let nodes = Nodes::prepare(3, &[], (0, ""));
    let mut world = World { nodes, running: BTreeMap::new() };
    for (number, max) in [(1, 14), (2, 14), (3, 13)] {
        world.start(number, 1, max);
    }
    world.until_well(13);
    let (mut subscriber, mut publisher) = (world.nodes.plain(1), world.nodes.plain(2));
    subscriber.check(&["SUBSCRIBE", "a"], "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n");
    let mut seen = || {
        let listed = publisher.text(&["CLIENT", "LIST", "TYPE", "pubsub"]).lines().count();
        (publisher.number(&["PUBLISH", "a", "x"]), listed)
    };
    assert_eq!(seen(), (0, 0));
    world.stop(3);
    world.start(3, 1, 14);
    eventually("the subscriber from before the upgrade", || seen() == (1, 1));
    (1..=3).for_each(|number| world.nodes.client(number).send_command(&["SHUTDOWN", "NOSAVE"]));
}

#[test]
fn local_listener_reads_from_primaries_while_a_node_is_older() {
    let port = ports::free_port();
    let listener = format!("server.listeners=near 127.0.0.1:{port} forward local");
    let nodes = Nodes::prepare(3, &["cluster.replication_factor=3"], (1, &listener));
    let mut world = World { nodes, running: BTreeMap::new() };
    for (number, max) in [(1, 14), (2, 14), (3, 13)] {
        world.start(number, 1, max);
    }
    world.until_well(13);
    let mut client = testkit::Client::connect(port);
    keys().take(50).for_each(|key| check_answered(&mut client, &["EXISTS", &key], ":0\r\n"));
    assert!(client.text(&["INFO", "everything"]).contains("\r\nreplica_reads:0\r\n"));
    (1..=3).for_each(|number| world.nodes.client(number).send_command(&["SHUTDOWN", "NOSAVE"]));
}

#[test]
fn event_streams_are_refused_while_a_node_is_older() {
    let port = ports::free_port();
    let nodes = Nodes::prepare(3, &[], (1, &format!("api.port={port}")));
    let mut world = World { nodes, running: BTreeMap::new() };
    for (number, max) in [(1, 8), (2, 8), (3, 7)] {
        world.start(number, 1, max);
    }
    world.until_well(7);
    assert_eq!(event_streams::get(port, "/v1/channels/a/events", "").status, 503);
    let (status, problem) = event_streams::post(port, "/v1/channels/a", "", b"1");
    assert!(status == 503 && problem.to_string().contains("upgrade"), "{problem}");
}

//! A script that runs for long on one node of a cluster of real processes.

use testkit::nodes::{Nodes, answered};
use testkit::{Client, eventually};

/// Its text does not show which keys it uses, so it holds all shards.
pub(crate) const ON_ALL_SHARDS: &str =
    "local call = redis.call call('PUBLISH', 'begun', 'x') while true do end";

/// Sends a script that publishes to `begun`, and returns when `other` has seen that.
pub(crate) fn begin(client: &mut Client, other: &mut Client, words: &[&str]) {
    other.send_command(&["SUBSCRIBE", "begun"]);
    other.skip(6);
    client.send_command(words);
    other.skip(7);
    other.check(&["RESET"], "+RESET\r\n");
}

/// A key that this node leads, whose shard is or is not the first of two.
fn key_of(client: &mut Client, is_first: bool) -> String {
    let mut keys = (0..1000).map(|i| format!("key:{i}"));
    let is_it = |key: &String| {
        let group = cluster::slot::Slot::of(key.as_bytes()).group().number();
        group.is_multiple_of(2) == is_first && answered(client, &["EXISTS", key]) == ":0"
    };
    keys.find(is_it).expect("a key")
}

#[test]
fn the_questions_of_other_nodes_break_no_link_meanwhile() {
    let nodes = Nodes::start(3, &["server.workers=2", "server.script_time=1h"]);
    let [mut client, mut other] = [nodes.client(1), nodes.client(1)];
    let key = key_of(&mut client, true);
    let (mut waiter, mut worker) = (nodes.plain(3), nodes.plain(2));
    waiter.check(&["RPUSH", &key, "job"], ":1\r\n");
    begin(&mut client, &mut other, &["EVAL", ON_ALL_SHARDS, "0"]);
    // Both make another node ask this one for something that its shards know.
    waiter.send_command(&["WAIT", "1", "0"]);
    assert!(nodes.page(2, "/v1/vitals").starts_with("HTTP/1.1 200"));
    worker.check(&["BLPOP", &key, "0"], "-TRYAGAIN The node that owns the slot is paused\r\n");
    eventually("the script ends", || answered(&mut other, &["SCRIPT", "KILL"]) == "+OK");
    assert_eq!(answered(&mut worker, &["LLEN", &key]), ":1");
    assert_eq!(waiter.line(), ":1");
}

mod quiet {
    use super::{Nodes, ON_ALL_SHARDS, answered, begin, eventually, key_of};

    #[test]
    fn its_node_serves_other_shards_meanwhile_also_for_other_nodes() {
        // Without replicas, since theirs would wait.
        let sets = [
            "server.workers=2",
            "server.script_time=1h",
            "memory.shards=2",
            "cluster.replication_factor=1",
        ];
        let nodes = Nodes::with_default_timeouts(3, &sets);
        let [mut client, mut other] = [nodes.client(1), nodes.client(1)];
        let (held, free) = (key_of(&mut client, true), key_of(&mut client, false));
        let script =
            "redis.call('PUBLISH', 'begun', 'x') while true do redis.call('GET', KEYS[1]) end";
        begin(&mut client, &mut other, &["EVAL", script, "1", &held]);
        // This takes longer than a lease lasts.
        let mut plain = nodes.plain(2);
        plain.send_command(&["GET", &held]);
        let line = plain.line();
        assert!(line.starts_with("-TRYAGAIN") || line.starts_with("-CLUSTERDOWN"), "{line}");
        assert_eq!(answered(&mut other, &["SET", &free, "1"]), "+OK");
        assert_eq!(answered(&mut plain, &["EXISTS", &free]), ":1");
        eventually("the script ends", || answered(&mut other, &["SCRIPT", "KILL"]) == "+OK");
        assert_eq!(answered(&mut plain, &["EXISTS", &held]), ":0");
    }

    #[test]
    fn a_third_node_takes_over_from_one_that_dies_meanwhile() {
        let sets = ["server.workers=2", "server.script_time=1h"];
        let mut nodes = Nodes::with_default_timeouts(3, &sets);
        let [mut client, mut other] = [nodes.client(1), nodes.client(1)];
        let mut doomed = nodes.client(2);
        let mut keys = Vec::new();
        eventually("keys of node 2 that its replicas have", || {
            let is_set = |key: &String| answered(&mut doomed, &["SET", key, "v"]) == "+OK";
            keys = (0..200).map(|i| format!("key:{i}")).filter(is_set).collect();
            doomed.send_command(&["WAIT", "1", "1000"]);
            doomed.line() == ":1" && keys.len() > 30
        });
        begin(&mut client, &mut other, &["EVAL", ON_ALL_SHARDS, "0"]);
        nodes.kill(2);
        // This needs the vote of node 1, which is asked for its replicas too.
        let mut third = nodes.client(3);
        eventually("node 3 leads a group of node 2", || {
            keys.iter().any(|key| {
                third.send_command(&["EXISTS", key]);
                third.line() == ":1"
            })
        });
        eventually("the script ends", || answered(&mut other, &["SCRIPT", "KILL"]) == "+OK");
        let mut plain = nodes.plain(3);
        keys.iter()
            .for_each(|key| assert_eq!(answered(&mut plain, &["EXISTS", key]), ":1", "{key}"));
    }
}

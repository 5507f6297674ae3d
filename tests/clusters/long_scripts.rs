//! A script that runs for long on one node of a cluster of real processes.

use crate::cluster_nodes::{Nodes, answered, within};
use crate::common::Client;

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
fn its_node_serves_other_shards_meanwhile_also_for_other_nodes() {
    // Without replicas, since theirs would wait.
    let sets = [
        "server.workers=2",
        "server.script_time=1h",
        "memory.shards=2",
        "cluster.replication_factor=1",
    ];
    let nodes = Nodes::start(3, &sets);
    nodes.until_well();
    let [mut client, mut other] = [nodes.client(1), nodes.client(1)];
    let (held, free) = (key_of(&mut client, true), key_of(&mut client, false));
    other.send_command(&["SUBSCRIBE", "begun"]);
    other.skip(6);
    let script = "redis.call('PUBLISH', 'begun', 'x') while true do redis.call('GET', KEYS[1]) end";
    client.send_command(&["EVAL", script, "1", &held]);
    other.skip(7);
    other.check(&["RESET"], "+RESET\r\n");
    // This takes longer than a lease lasts.
    let mut plain = nodes.plain(2);
    plain.send_command(&["GET", &held]);
    let line = plain.line();
    assert!(line.starts_with("-TRYAGAIN") || line.starts_with("-CLUSTERDOWN"), "{line}");
    assert_eq!(answered(&mut other, &["SET", &free, "1"]), "+OK");
    assert_eq!(answered(&mut plain, &["EXISTS", &free]), ":1");
    within("the script ends", || answered(&mut other, &["SCRIPT", "KILL"]) == "+OK");
    assert_eq!(answered(&mut plain, &["EXISTS", &held]), ":0");
}

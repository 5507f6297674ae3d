//! Replicas can hold what a script has stored, and the replicas of huge keys do not block a cache.

use crate::full_nodes::used_bytes;
use testkit::eventually;
use testkit::nodes::Nodes;
use testkit::replies::Reply;

#[cfg(feature = "scripts")]
#[test]
fn a_node_gets_back_what_a_script_stored_beyond_the_limit() {
    let settings =
        ["memory.max_memory=16MiB", "memory.policy=noeviction", "cluster.replication_factor=3"];
    let mut nodes = Nodes::start(3, &settings);
    nodes.hurry();
    let script = "local value = ('v'):rep(10000) \
                  for i = 1, 1200 do redis.call('RPUSH', KEYS[1], value) end \
                  return redis.call('LLEN', KEYS[1])";
    let mut client = nodes.plain(1);
    for len in [1200, 2400] {
        assert_eq!(client.number(&["EVAL", script, "1", "list"]), len);
        assert_eq!(client.number(&["WAIT", "2", "0"]), 2);
    }
    nodes.until_well();
    nodes.kill(3);
    nodes.start_one(3);
    eventually("the whole list on the restarted node", || {
        nodes.is(3, "--ready") && used_bytes(&nodes, 3) > 24_000_000
    });
    nodes.until_well();
    testkit::nodes::check_answered(&mut client, &["LLEN", "list"], ":2400\r\n");
}

/// Keys that `primary` leads and that `holder` can read, as primary or replica.
fn keys_on(nodes: &Nodes, primary: u16, holder: u16) -> impl Iterator<Item = String> {
    let mut clients = [primary, holder].map(|number| nodes.client(number));
    clients[1].check(&["READONLY"], "+OK\r\n");
    (0..1000).map(|i| format!("key:{i}")).filter(move |key| {
        clients.iter_mut().all(|client| client.run(&["EXISTS", key]) == Reply::Integer(0))
    })
}

#[test]
fn primaries_evict_huge_keys_whose_replicas_fill_another_node() {
    let nodes = Nodes::start(3, &["memory.max_memory=32MiB"]);
    let mut keys = Vec::new();
    for primary in [1, 2] {
        let mut client = nodes.client(primary);
        for key in keys_on(&nodes, primary, 3).take(5) {
            client.check(&["SET", &key, &"v".repeat(4_000_000)], "+OK\r\n");
            client.check(&["WAIT", "1", "0"], ":1\r\n");
            keys.push(key);
        }
    }
    let is_within_limit = || used_bytes(&nodes, 3) <= 32 << 20;
    eventually("a node within its limit", is_within_limit);

    let (mut client, own) = (nodes.client(3), keys_on(&nodes, 3, 3).next().expect("a key"));
    client.check(&["SET", &own, &"v".repeat(6_000_000)], "+OK\r\n");
    eventually("a node within its limit", is_within_limit);
    assert_eq!(client.number(&["STRLEN", &own]), 6_000_000);
    let kept: u64 = keys.iter().map(|key| nodes.plain(1).number(&["EXISTS", key])).sum();
    assert!((3..=6).contains(&kept), "{kept} keys are left");
}

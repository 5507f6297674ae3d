//! Repairs for data that cannot be evicted, and for nodes that evict differently.

use super::{Single, fill, finding, until_finding};
use crate::synchronous::select;
use testkit::nodes::{Nodes, answered, check_answered};
use testkit::{Client, binary, eventually};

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
fn a_paused_index_is_built_once_there_is_space() {
    let single = Single::start(&["memory.policy=noeviction"]);
    let mut client = single.node.connect();
    (0..2000).for_each(|n| _ = client.number(&["HSET", &format!("doc:{n}"), "t", &n.to_string()]));
    client.number(&["SETRANGE", "ballast", "40000000", "x"]);
    client.check(&["CONFIG", "SET", "maxmemory", "32mb"], "+OK\r\n");
    client.check(&["FT.CREATE", "docs", "SCHEMA", "t", "TEXT"], "+OK\r\n");
    single.until_finding("index_build_paused", true);
    client.check(&["CONFIG", "SET", "maxmemory", "128mb"], "+OK\r\n");
    single.until_finding("index_build_paused", false);
    client.check(&["FT.SEARCH", "docs", "*", "LIMIT", "0", "0"], "*1\r\n:2000\r\n");
}

#[test]
fn a_full_database_takes_writes_with_more_space_or_with_keys_to_evict() {
    type Repair = fn(&mut Client, usize);
    fn set(client: &mut Client, name: &str, value: &str) {
        client.check(&["CONFIG", "SET", name, value], "+OK\r\n");
    }
    let cases: [(&str, Repair); 4] = [
        ("memory.max_items=0", |client, _| set(client, "memory.max_memory", "64MiB")),
        ("memory.max_items=1000", |client, _| set(client, "memory.max_items", "10000")),
        ("memory.max_items=0", |client, _| set(client, "memory.policy", "allkeys-lru")),
        ("memory.max_items=0", |client, keys| {
            (0..keys).for_each(|i| client.check(&["EXPIRE", &i.to_string(), "9000"], ":1\r\n"));
        }),
    ];
    let value = "v".repeat(4000);
    let repaired = cases.map(|(limit, repair)| {
        let single =
            Single::start(&["memory.policy=volatile-lru", "memory.max_memory=16MiB", limit]);
        let mut client = single.node.connect();
        let is_refused =
            |i: usize| answered(&mut client, &["SET", &i.to_string(), &value]) != "+OK";
        let keys = (0..10_000).position(is_refused).expect("a full node");
        single.until_finding("out_of_memory", true);
        single.until_finding("memory_nearly_full", true);

        repair(&mut client, keys);
        single.until_finding("memory_nearly_full", false);
        fill(&mut client, 0..1000);
        single
    });
    repaired.iter().for_each(|single| single.until_finding("out_of_memory", false));
}

/// Starts a node that takes its memory limit from the cluster.
fn start_without_limit(nodes: &mut Nodes, number: u16) {
    nodes.start_program(number, &binary(), &["memory.max_memory"]);
}

#[test]
fn a_stopped_drain_continues_after_the_limit_is_raised_or_keys_are_deleted() {
    let mut nodes = Nodes::prepare(3, &["memory.policy=noeviction"], (0, ""));
    nodes.start_one(1);
    start_without_limit(&mut nodes, 2);
    nodes.start_one(3);
    nodes.until_well();
    nodes.hurry();
    let limit = |nodes: &Nodes, mib: u64| {
        nodes.operate(1, &["config", "set", &format!("memory.max_memory={mib}MiB")]);
        eventually("the limit", || nodes.client(2).info("maxmemory") == mib << 20);
    };
    let mut client = nodes.plain(1);
    fill(&mut client, 0..17_000);
    for deletes in [false, true] {
        limit(&nodes, 16);
        nodes.operate(1, &["drain", "3", "--no-wait"]);
        until_finding(&nodes, 1, "replicas_do_not_fit", true);

        if deletes {
            client.run_all(&Vec::from_iter(
                (9000..17_000).map(|i| ["DEL".into(), format!("key:{i}")]),
            ));
        } else {
            limit(&nodes, 64);
        }
        until_finding(&nodes, 1, "replicas_do_not_fit", false);
        nodes.operate(1, &["drain", "3"]);
        check_answered(&mut client, &["DBSIZE"], if deletes { ":9000\r\n" } else { ":17000\r\n" });
        nodes.operate(1, &["undrain", "3"]);
    }
}

#[test]
fn policies_agree_after_a_cluster_setting_and_a_restart_without_the_override() {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    (1..=2).for_each(|number| nodes.start_one(number));
    nodes.start_with_more(3, &["memory.policy=allkeys-lru".into()]);
    nodes.until_well();
    nodes.client(2).check(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"], "+OK\r\n");
    let until_listed = |nodes: &Nodes, text: &str| {
        eventually(text, || {
            let found = finding(nodes, 1, "policies_differ").flatten();
            found.is_some_and(|it| it.to_string().contains(text))
        });
    };
    until_listed(&nodes, "node 2 has volatile-lru, node 3 has allkeys-lru");

    nodes.operate(1, &["config", "set", "memory.policy=noeviction"]);
    until_listed(&nodes, "node 1 has noeviction, node 2 has noeviction, node 3 has allkeys-lru");
    nodes.stop(3);
    nodes.start_one(3);
    nodes.until_well();
    nodes.client(3).check(
        &["CONFIG", "GET", "maxmemory-policy"],
        "*2\r\n$16\r\nmaxmemory-policy\r\n$10\r\nnoeviction\r\n",
    );
    until_finding(&nodes, 3, "policies_differ", false);
}

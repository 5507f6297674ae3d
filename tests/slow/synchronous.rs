//! Synchronous databases on real nodes. `jepsen/linearizability` tests them under random faults.

use std::io::Write;
use std::net::TcpStream;
use testkit::import::Connection;
use testkit::nodes::{Nodes, answered};
use testkit::{Client, eventually};

/// Three nodes on which these databases are synchronous and fully replicated.
fn start(databases: &str, settings: &[&str]) -> Nodes {
    let nodes = Nodes::start(3, settings);
    nodes.hurry();
    let words = ["config", "set", &format!("sync_databases={databases}")];
    eventually("synchronous mode", || nodes.try_operate(1, &words).status.success());
    nodes.until_well();
    nodes
}

fn output(nodes: &Nodes, asked: u16, line: &str) -> String {
    let done = nodes.try_operate(asked, &line.split(' ').collect::<Vec<_>>());
    String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into()
}

pub(crate) fn select(nodes: &Nodes, node: u16, database: &str) -> Client {
    let mut client = nodes.plain(node);
    assert_eq!(answered(&mut client, &["SELECT", database]), "+OK");
    client
}

fn until_reply(client: &mut Client, words: &[&str], start: &str) {
    eventually(start, || answered(client, words).starts_with(start));
}

/// Waits until a primary has executed a write that it cannot commit yet.
fn until_uncommitted_write(nodes: &Nodes, primary: u16) {
    let age = r#"crabcache_oldest_write_age_seconds{awaiting="commit"}"#;
    eventually("an uncommitted write", || nodes.metric(primary, age) > 0.0);
}

fn has_finding(nodes: &Nodes, code: &str) -> bool {
    nodes.status(1).is_some_and(|status| status["findings"].to_string().contains(code))
}

#[test]
fn replies_wait_for_replicas_at_every_entry_point() {
    let nodes = start("1", &[]);
    nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
    nodes.operate(1, &["config", "set", "min_isr=3"]);
    assert!(output(&nodes, 2, "status").contains("synchronous: database 1; at least 3 of 3"));
    eventually("metrics", || nodes.page(1, "/metrics").contains("crabcache_sync_in_sync_min 3"));
    let requests = [
        ("SET a 1", "+OK"),
        ("MSET b 1 c 2", "+OK"),
        ("EVAL \"return redis.call('SET', 'd', 1)\" 0", "+OK"),
        ("EXISTS absent", ":0"),
        ("KEYS absent", "*0"),
        ("EXEC", "*1"),
    ];
    let open = |node, (request, reply): (&'static str, &'static str)| {
        let mut client = select(&nodes, node, "1");
        if request == "EXEC" {
            client.send("MULTI\r\nINCR e\r\n");
            client.skip(2);
        }
        (client, request, reply)
    };
    let mut clients: Vec<_> =
        [1, 2].into_iter().flat_map(|node| requests.map(|it| open(node, it))).collect();
    let (mut cache, mut probe) = (select(&nodes, 2, "2"), select(&nodes, 1, "1"));
    until_reply(&mut probe, &["SET", "a", "0"], "+OK");
    nodes.pause(3);
    probe.send("SET a 1\r\n");
    until_uncommitted_write(&nodes, 1);
    probe.check_nothing();
    clients.iter_mut().for_each(|(client, request, _)| client.send(format!("{request}\r\n")));
    // Another database is served meanwhile, also through the same node.
    cache.check(&["INCR", "a"], ":1\r\n");
    clients.iter_mut().for_each(|(client, ..)| client.check_nothing());
    nodes.signal(3, "CONT");
    for (mut client, request, reply) in clients {
        assert_eq!(client.line(), reply, "{request}");
    }
}

#[test]
fn writes_on_several_lanes_survive_a_failover() {
    let mut nodes = start("0", &["server.workers=3", "server.elastic=false"]);
    let keys: Vec<String> = (0..100).map(|number| format!("counter:{number}")).collect();
    std::thread::scope(|scope| {
        for node in [1, 1, 2, 2, 3, 3] {
            let (mut client, keys) = (nodes.plain(node), &keys);
            scope.spawn(move || {
                keys.iter().for_each(|key| until_reply(&mut client, &["INCR", key], ":"))
            });
        }
    });
    let mut client = nodes.plain(1);
    nodes.kill(3);
    keys.iter().for_each(|key| until_reply(&mut client, &["INCRBY", key, "0"], ":6"));
}

#[test]
fn idempotent_producer_retries_across_a_failover_and_a_full_sync() {
    let mut nodes = start("1", &[]);
    nodes.operate(1, &["move", "--db", "1", "--to", "1"]);
    let add = |nodes: &Nodes, message| {
        let mut client = select(nodes, 2, "1");
        until_reply(&mut client, &["XADD", "s", "IDMP", "p", message, "*", "a", "b"], "$");
        client.line()
    };
    let mut client = select(&nodes, 2, "1");
    until_reply(&mut client, &["XADD", "s", "MAXLEN", "0", "*", "a", "b"], "$");
    client.line();
    until_reply(&mut client, &["XCFGSET", "s", "IDMP-DURATION", "9000"], "+OK");
    let acknowledged = add(&nodes, "1");

    // The primary dies while the reply waits for a replica, so the outcome is uncertain.
    nodes.pause(3);
    client.send("XADD s IDMP p 2 * a b\r\n");
    until_uncommitted_write(&nodes, 1);
    client.check_nothing();
    nodes.kill(1);
    nodes.signal(3, "CONT");
    assert!(client.line().starts_with('-'));
    let retried = add(&nodes, "2");
    assert_eq!(add(&nodes, "1"), acknowledged);

    nodes.start_one(1);
    nodes.until_well();
    nodes.operate(2, &["move", "--db", "1", "--to", "1"]);
    assert_eq!([add(&nodes, "1"), add(&nodes, "2")], [acknowledged, retried]);
    assert_eq!(answered(&mut select(&nodes, 2, "1"), &["XLEN", "s"]), ":2");
}

#[test]
fn below_min_isr_nothing_is_executed_and_wrong_settings_are_explained() {
    let mut nodes = start("0,1", &[]);
    for (setting, reason) in [
        ("min_isr=4", "min_isr would be 4, but must be 1 to sync_replication_factor"),
        ("sync_databases=17", "databases from 0 to 16"),
        ("replication=sync sync_replication_factor=4", "fewer active nodes"),
        ("heartbeat=500ms", "heartbeat cannot change"),
        ("min_isr=3", "changed"),
    ] {
        let text = output(&nodes, 1, &format!("config set {setting}"));
        assert!(text.contains(reason), "{setting}: {text}");
    }
    assert!(output(&nodes, 1, "drain 3").contains("min_isr = 3"));
    nodes.kill(3);
    eventually("the finding", || has_finding(&nodes, "below_min_isr"));
    assert!(output(&nodes, 1, "config set replication=sync").contains("node 3 is down"));
    for node in [1, 2] {
        let mut client = select(&nodes, node, "1");
        until_reply(&mut client, &["GET", "a"], "-NOREPLICAS");
        until_reply(&mut client, &["INCR", "a"], "-NOREPLICAS");
    }
    eventually("the failover", || {
        nodes.status(1).is_some_and(|it| !it["findings"].to_string().contains("groups_unserved"))
    });
    nodes.operate(1, &["config", "set", "min_isr=2"]);
    let raised = output(&nodes, 1, "config set min_isr=3");
    assert!(raised.contains("of database 0 and database 1 will refuse commands"), "{raised}");
    nodes.operate(1, &["config", "set", "sync_databases="]);
    until_reply(&mut select(&nodes, 1, "1"), &["EXISTS", "a"], ":0");
}

#[test]
fn only_intact_nodes_resume_without_an_operator() {
    let mut nodes = start("1", &["wal.policy=async"]);
    let restart = |nodes: &mut Nodes, policy: &str| {
        (1..=3).for_each(|node| nodes.start_with_more(node, &[format!("wal.policy={policy}")]));
    };
    until_reply(&mut select(&nodes, 2, "1"), &["SADD", "jobs", "a"], ":");
    (1..=3).for_each(|node| nodes.signal(node, "TERM"));
    (1..=3).for_each(|node| nodes.ended(node));
    restart(&mut nodes, "sync");
    nodes.until_well();
    until_reply(&mut select(&nodes, 2, "1"), &["SADD", "jobs", "b"], ":");
    (1..=3).for_each(|node| nodes.kill(node));
    restart(&mut nodes, "async");
    nodes.until_well();
    until_reply(&mut select(&nodes, 3, "1"), &["SCARD", "jobs"], ":2");

    (1..=3).for_each(|node| nodes.kill(node));
    restart(&mut nodes, "async");
    eventually("all nodes", || {
        nodes
            .status(1)
            .is_some_and(|status| (0..3).all(|index| status["nodes"][index]["incarnation"] == 4))
    });
    eventually("the finding", || has_finding(&nodes, "every node is up, but none can prove"));
    until_reply(&mut select(&nodes, 1, "2"), &["SET", "cache", "1"], "+OK");
    eventually("ready nodes", || (1..=3).all(|node| nodes.is(node, "--ready")));
    assert!(
        output(&nodes, 1, "recover").contains("recovering database 1 can lose acknowledged writes")
    );
    nodes.operate(1, &["recover", "--accept-data-loss"]);
    nodes.until_well();
    until_reply(&mut select(&nodes, 3, "1"), &["SCARD", "jobs"], ":2");
}

#[test]
fn full_nodes_keep_every_acknowledged_key_through_a_failover() {
    let mut nodes = start("0", &[]);
    let (mut client, huge, value) = (nodes.plain(1), "h".repeat(12 << 20), "v".repeat(30_000));
    until_reply(&mut client, &["SET", "huge", &huge], "+OK");
    let set = |key: &u32| {
        answered(&mut client, &["SET", &key.to_string(), &value, "EX", "9000"]) == "+OK"
    };
    let stored: Vec<u32> = (0..2500).filter(set).collect();
    assert!((500..2400).contains(&stored.len()), "{}", stored.len());
    nodes.kill(1);
    let mut client = nodes.plain(2);
    until_reply(&mut client, &["STRLEN", "huge"], &format!(":{}", huge.len()));
    stored.iter().for_each(|key| until_reply(&mut client, &["EXISTS", &key.to_string()], ":1"));
}

#[test]
fn moves_and_restarts_cause_no_errors() {
    let mut nodes = start("0,16", &["wal.policy=async", "cluster.leave_wait=1m"]);
    let connect = |port| Connection::to(&format!("127.0.0.1:{port}"));
    let mut clients = [nodes.forward_port(1), nodes.standalone_port(1)].map(connect);
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            nodes.operate(1, &["move", "--db", "16", "--to", "2"]);
            nodes.stop(2);
            nodes.start_one(2);
            nodes.until_well();
            nodes.operate(1, &["drain", "3"]);
        });
        for count in (0..10_000_000).take_while(|_| !operator.is_finished()) {
            for client in &mut clients {
                assert_eq!(client.get::<u64>(&format!("INCR key{}", count % 50)), count / 50 + 1);
            }
        }
    });
}

#[test]
fn stopping_node_does_not_report_a_filled_queue_as_empty() {
    let nodes = start("16", &[]);
    nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
    until_reply(&mut select(&nodes, 2, "16"), &["RPUSH", "jobs", "a"], ":");
    let stream = TcpStream::connect(("127.0.0.1", nodes.standalone_port(2)));
    let mut worker = Client::new(stream.expect("a connection"));
    worker.check(&["LINDEX", "jobs", "0"], "$1\r\na\r\n");
    nodes.signal(2, "TERM");
    eventually("the connection to close", || {
        let is_open = worker.stream().write_all(b"BRPOPLPUSH jobs jobs 0.01\r\n").is_ok()
            && worker.stream().peek(&mut [0]).is_ok_and(|count| count > 0);
        if is_open {
            assert_eq!(worker.line(), "$1");
            assert_eq!(worker.line(), "a");
        }
        !is_open
    });
}

#[cfg(feature = "scripts")]
#[test]
fn script_on_a_replica_does_not_block_another_database() {
    use crate::long_scripts::{ON_ALL_SHARDS, begin};

    // The second worker serves SCRIPT KILL.
    let nodes = start("1", &["server.workers=2", "server.script_time=1h"]);
    nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
    nodes.operate(1, &["config", "set", "min_isr=3"]);
    let [mut script, mut other, mut cache] = [3, 3, 1].map(|node| nodes.client(node));
    let mut queue = select(&nodes, 1, "1");
    until_reply(&mut queue, &["SET", "a", "0"], "+OK");
    // It locks all of database 0, whose records from node 1 then have to wait.
    begin(&mut script, &mut other, &["EVAL", ON_ALL_SHARDS, "0"]);
    for count in 1..=100 {
        answered(&mut cache, &["SET", &count.to_string(), "1"]);
        queue.check(&["INCR", "a"], &format!(":{count}\r\n"));
    }
    until_reply(&mut other, &["SCRIPT", "KILL"], "+OK");
    until_reply(&mut cache, &["WAIT", "1", "1000"], ":1");
}

#[test]
fn node_with_too_little_memory_refuses_to_load_instead_of_evicting() {
    let mut nodes = start("0", &["wal.policy=sync"]);
    let (mut client, value) = (nodes.plain(1), "v".repeat(200_000));
    (0..220).for_each(|key| until_reply(&mut client, &["SET", &key.to_string(), &value], "+OK"));
    nodes.kill(3);
    nodes.start_with_more(3, &["memory.max_memory=16MiB".into()]);
    eventually("the refusal", || nodes.said(3).contains("Nothing was changed"));
}

//! Messages between the nodes of a cluster: published ones, and changes of keys for clients that
//! keep copies.

use std::collections::BTreeSet;
use testkit::nodes::{Nodes, check_answered};
use testkit::{Client, eventually};

/// A connection that forwards and speaks RESP3.
fn newer(nodes: &Nodes, number: u16) -> Client {
    let mut client = nodes.plain(number);
    client.send("HELLO 3\r\nECHO begun\r\n");
    while client.line() != "begun" {}
    client
}

#[test]
fn messages_reach_subscribers_of_every_node_in_order() {
    const COUNT: usize = 5000;
    let mut nodes = Nodes::start(3, &[]);
    nodes.until_well();
    let mut readers: Vec<Client> = (1..=3).map(|number| newer(&nodes, number)).collect();
    for reader in &mut readers {
        reader.check(&["SUBSCRIBE", "a"], ">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n");
    }
    let mut writer = nodes.plain(2);
    // A node that does not answer in time is left out.
    eventually("three subscribers", || {
        writer.send_command(&["PUBSUB", "NUMSUB", "a", "b"]);
        writer.expect("*4\r\n$1\r\na\r\n");
        let count = writer.line();
        writer.expect("$1\r\nb\r\n:0\r\n");
        count == ":3"
    });
    writer.check(&["PUBSUB", "CHANNELS"], "*1\r\n$1\r\na\r\n");
    // Cluster clients add up the nodes themselves.
    nodes.client(2).check(&["PUBSUB", "NUMSUB", "a"], "*2\r\n$1\r\na\r\n:1\r\n");
    writer.send((0..COUNT).map(|i| format!("PUBLISH a {i:04}\r\n")).collect::<String>());
    writer.expect(":3\r\n".repeat(COUNT));
    let message = |i| format!(">3\r\n$7\r\nmessage\r\n$1\r\na\r\n$4\r\n{i:04}\r\n");
    let all: String = (0..COUNT).map(message).collect();
    readers.iter_mut().for_each(|reader| reader.expect(&all));

    // A node that is gone stops nobody.
    nodes.kill(3);
    assert!(writer.number(&["PUBLISH", "a", "last"]) >= 2);
    let last = ">3\r\n$7\r\nmessage\r\n$1\r\na\r\n$4\r\nlast\r\n";
    readers[..2].iter_mut().for_each(|reader| reader.expect(last));
}

/// Reads invalidations until all of these keys were among them. Returns false if all copies became
/// void before that.
fn until_told(reader: &mut Client, mut keys: BTreeSet<String>) -> bool {
    while !keys.is_empty() {
        assert_eq!(reader.line(), ">2");
        reader.skip(2);
        let head = reader.line();
        if head == "_" {
            return false;
        }
        for _ in 0..head[1..].parse().expect("a number") {
            reader.skip(1);
            keys.remove(&reader.line());
        }
    }
    true
}

#[test]
fn copies_are_true_whichever_node_has_the_key() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.until_well();
    let (mut reader, mut writer) = (newer(&nodes, 1), nodes.plain(2));
    let keys: BTreeSet<String> = (0..60).map(|i| format!("key:{i}")).collect();
    let read = |reader: &mut Client, value: &str| {
        for key in &keys {
            reader.check(&["GET", key], &format!("$1\r\n{value}\r\n"));
        }
    };
    keys.iter().for_each(|key| writer.check(&["SET", key, "1"], "+OK\r\n"));
    reader.check(&["CLIENT", "TRACKING", "ON"], "+OK\r\n");
    read(&mut reader, "1");
    keys.iter().for_each(|key| writer.check(&["SET", key, "2"], "+OK\r\n"));
    until_told(&mut reader, keys.clone());
    reader.check(&["PING"], "+PONG\r\n");

    // Another node takes over: nobody knows what it changes.
    writer.check(&["WAIT", "1", "60000"], ":1\r\n");
    read(&mut reader, "2");
    let leads = |nodes: &Nodes| {
        let status = nodes.status(1)?;
        let found = status["nodes"].as_array()?.iter().find(|node| node["id"] == 3)?.clone();
        found["primaries"].as_u64()
    };
    assert!(leads(&nodes).is_some_and(|count| count > 0));
    nodes.kill(3);
    eventually("a failover", || leads(&nodes) == Some(0));
    // At least the keys of the groups that moved are told.
    assert_eq!(reader.line(), ">2");
}

/// Keys of all nodes.
fn keys() -> BTreeSet<String> {
    (0..30).map(|i| format!("key:{i}")).collect()
}

#[test]
fn a_plain_client_hears_of_the_prefixes_of_all_nodes() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.until_well();
    let mut reader = newer(&nodes, 1);
    reader.check(&["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "key:"], "+OK\r\n");
    // While nodes come and go, all copies are void instead.
    let mut hears_of_all = |nodes: &Nodes| {
        let mut writer = nodes.plain(2);
        reader.send("ECHO now\r\n");
        while reader.line() != "now" {}
        for key in keys() {
            check_answered(&mut writer, &["SET", &key, "1"], "+OK\r\n");
        }
        until_told(&mut reader, keys())
    };
    eventually("all keys", || hears_of_all(&nodes));
    nodes.kill(3);
    nodes.start_one(3);
    nodes.until_well();
    eventually("all keys after a restart", || hears_of_all(&nodes));
}

#[test]
fn a_plain_client_gets_each_event_of_the_cluster_once() {
    let nodes = Nodes::steady();
    let channel = "__keyevent@0__:expired";
    let (mut plain, mut clustered) = (nodes.plain(1), nodes.client(1));
    for reader in [&mut plain, &mut clustered] {
        reader.send_command(&["SUBSCRIBE", channel]);
        reader.skip(6);
    }
    let mut writer = nodes.plain(1);
    writer.check(&["CONFIG", "SET", "notify-keyspace-events", "Ex"], "+OK\r\n");
    let next = |reader: &mut Client| {
        reader.skip(6);
        reader.line()
    };
    // The first expire at once. Replicas remove their copies later than primaries do.
    let mut told = Vec::new();
    for millis in ["1", "1500", "1501"] {
        for key in keys() {
            let words = ["SET", &format!("{millis}:{key}"), "1", "PX", millis];
            check_answered(&mut writer, &words, "+OK\r\n");
        }
        told.extend(keys().iter().map(|_| next(&mut plain)));
    }
    assert_eq!(told.iter().collect::<BTreeSet<_>>().len(), told.len(), "{told:?}");
    // A cluster client asks each node for its own.
    writer.send_command(&["PUBLISH", channel, "end"]);
    let own = std::iter::repeat_with(|| next(&mut clustered)).take_while(|key| key != "end");
    assert!((1..told.len() * 2 / 3).contains(&own.count()));
}

#[test]
#[cfg(feature = "scripts")]
fn what_scripts_and_transactions_read_on_other_nodes_is_tracked() {
    let nodes = Nodes::steady();
    let mut writer = nodes.plain(2);
    let script = "EVAL_RO \"return redis.call('GET', KEYS[1])\" 1 KEY";
    for (i, reads) in [
        format!("CLIENT TRACKING ON|{script}"),
        format!("CLIENT TRACKING ON OPTIN|CLIENT CACHING YES|{script}"),
        format!("CLIENT TRACKING ON|MULTI|{script}|EXEC"),
        "CLIENT TRACKING ON OPTIN|MULTI|CLIENT CACHING YES|GET KEY|EXEC".into(),
    ]
    .into_iter()
    .enumerate()
    {
        for key in keys().into_iter().take(9).map(|key| format!("{i}:{key}")) {
            let mut reader = newer(&nodes, 1);
            reader.send(
                format!("{reads}|ECHO read|")
                    .replace("KEY|", &format!("{key}|"))
                    .replace('|', "\r\n"),
            );
            while reader.line() != "read" {}
            check_answered(&mut writer, &["SET", &key, "1"], "+OK\r\n");
            until_told(&mut reader, [key].into());
        }
    }
}

#[test]
fn an_invalidation_follows_the_reply_of_a_transaction_on_another_node() {
    let nodes = Nodes::steady();
    for key in keys() {
        let mut reader = newer(&nodes, 1);
        reader.check(&["CLIENT", "TRACKING", "ON"], "+OK\r\n");
        reader.send(format!("MULTI\r\nGET {key}\r\nSET {key} new\r\n"));
        reader.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n");
        reader.send("EXEC\r\n");
        // On a busy machine all copies may be void first, or the transaction may be refused.
        if reader.line() == ">2" {
            reader.skip(2);
            assert_eq!(reader.line(), "_", "{key} was told before its old value");
        }
    }
}

#[test]
#[cfg(feature = "scripts")]
fn what_a_script_reads_undeclared_on_another_node_is_not_kept() {
    let nodes = Nodes::steady();
    let mut writer = nodes.plain(2);
    for key in keys().into_iter().take(9).map(|key| format!("{{{key}}}")) {
        let (mut reader, other) = (newer(&nodes, 1), format!("{key}:v"));
        reader.check(&["CLIENT", "TRACKING", "ON"], "+OK\r\n");
        reader.send_command(&["EVAL_RO", "return redis.call('GET', KEYS[1] .. ':v')", "1", &key]);
        reader.skip(1);
        check_answered(&mut writer, &["SET", &other, "1"], "+OK\r\n");
        until_told(&mut reader, [other].into());
    }
}

#[test]
fn what_a_waiting_command_reads_on_another_node_is_not_kept() {
    let nodes = Nodes::steady();
    let mut writer = nodes.plain(2);
    for key in keys().into_iter().take(9) {
        let mut reader = newer(&nodes, 1);
        writer.check(&["XADD", &key, "1-1", "f", "v"], "$3\r\n1-1\r\n");
        reader.send(format!("CLIENT TRACKING ON\r\nXREAD BLOCK 0 STREAMS {key} 0\r\n"));
        // A replica that applies the first entry may cause an invalidation before the reply.
        while reader.line() != "v" {}
        writer.check(&["XADD", &key, "2-1", "f", "v"], "$3\r\n2-1\r\n");
        until_told(&mut reader, [key].into());
    }
}

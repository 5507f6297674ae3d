//! Collections in a cluster: forwarded, copied to replicas, moved to new nodes and taken over,
//! small and large.

use std::ops::Range;
use testkit::nodes::{Nodes, answered, check_answered};
use testkit::{Client, eventually};

const SMALL: usize = 60;
const LARGE: usize = 5000;

/// Fills collections of each type, and returns commands with the replies that they always have.
fn fill(client: &mut Client) -> Vec<(Vec<String>, String)> {
    let mut checks = Vec::new();
    let mut known = |words: &[&str], reply: String| {
        checks.push((words.iter().map(|word| (*word).to_owned()).collect(), reply));
    };
    for i in 0..SMALL {
        let len = if i % 20 == 0 { LARGE } else { 1 + i % 5 };
        let [list, set, sorted, hash] =
            ["list", "set", "sorted", "hash"].map(|kind| format!("{kind}:{i}"));
        let keys = [&list, &set, &sorted, &hash].map(String::as_str);
        (0..len).step_by(500).for_each(|from| add(client, keys, from..len.min(from + 500)));
        let last = (len - 1).to_string();
        let bulk = format!("${}\r\n{last}\r\n", last.len());
        known(&["LLEN", &list], format!(":{len}\r\n"));
        known(&["LINDEX", &list, "-1"], bulk.clone());
        known(&["SCARD", &set], format!(":{len}\r\n"));
        known(&["SISMEMBER", &set, &last], ":1\r\n".into());
        known(&["ZCARD", &sorted], format!(":{len}\r\n"));
        known(&["ZRANK", &sorted, &last], format!(":{last}\r\n"));
        known(&["HLEN", &hash], format!(":{len}\r\n"));
        known(&["HGET", &hash, &last], bulk);
    }
    // Replicas receive neither the collection again nor the whole bitmap.
    let value = "v".repeat(10_000);
    let push = [&["RPUSH", "{r}old"][..], &[value.as_str(); 20]].concat();
    client.check(&push, ":20\r\n");
    client.check(&["RENAME", "{r}old", "{r}new"], "+OK\r\n");
    known(&["LLEN", "{r}new"], ":20\r\n".into());
    known(&["EXISTS", "{r}old"], ":0\r\n".into());
    for bit in ["1000000", "7", "3000000"] {
        answered(client, &["SETBIT", "bits", bit, "1"]);
    }
    known(&["BITCOUNT", "bits"], ":3\r\n".into());
    checks
}

/// Adds these members to a list, a set, a sorted set and a hash.
fn add(client: &mut Client, [list, set, sorted, hash]: [&str; 4], members: Range<usize>) {
    let part: Vec<String> = members.map(|n| n.to_string()).collect();
    let part: Vec<&str> = part.iter().map(String::as_str).collect();
    let pairs: Vec<&str> = part.iter().flat_map(|n| [*n, *n]).collect();
    let all = [("RPUSH", list, &part), ("SADD", set, &part), ("ZADD", sorted, &pairs)];
    for (name, key, words) in all.into_iter().chain([("HSET", hash, &pairs)]) {
        client.send_command(&[&[name, key], &words[..]].concat());
        let line = client.line();
        assert!(line.starts_with(':'), "{name} {key}: {line}");
    }
}

fn check(client: &mut Client, known: &[(Vec<String>, String)]) {
    for (words, reply) in known {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        check_answered(client, &words, reply);
    }
}

#[test]
fn collections_are_whole_on_every_node_that_gets_them() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.until_well();
    let known = fill(&mut nodes.plain(1));
    check(&mut nodes.plain(2), &known);
    nodes.until_well();
    // The others have complete copies, of small and large ones.
    nodes.kill(3);
    check(&mut nodes.plain(1), &known);
    // One without data gets them, and takes over when another one goes.
    nodes.start_one(3);
    nodes.until_well();
    nodes.stop(2);
    check(&mut nodes.plain(3), &known);
}

#[test]
fn a_client_waits_for_a_list_of_another_node() {
    let nodes = Nodes::steady();
    let (mut reader, mut writer) = (nodes.plain(1), nodes.plain(2));
    for i in 0..12 {
        let key = format!("queue:{i}");
        reader.send_command(&["BLPOP", &key, "0"]);
        writer.check(&["RPUSH", &key, "job"], ":1\r\n");
        reader.expect(format!("*2\r\n${}\r\n{key}\r\n$3\r\njob\r\n", key.len()));
        reader.send_command(&["XREAD", "BLOCK", "0", "STREAMS", &format!("s{i}"), "0"]);
        writer.check(&["XADD", &format!("s{i}"), "1-1", "f", "v"], "$3\r\n1-1\r\n");
        assert_eq!(reader.line(), "*1");
        reader.skip(12);
    }
    reader.check(&["BLPOP", "queue:1", "queue:1", "0.05"], "*-1\r\n");
    // Of several slots, as workers wait for several queues. The first that has something counts.
    reader.check(&["BRPOP", "queue:1", "queue:2", "queue:3", "0.05"], "*-1\r\n");
    writer.check(&["RPUSH", "queue:3", "later", "sooner"], ":2\r\n");
    writer.check(&["RPUSH", "queue:2", "first"], ":1\r\n");
    for (queue, job) in [("queue:2", "first"), ("queue:3", "sooner"), ("queue:3", "later")] {
        let found = format!("*2\r\n$7\r\n{queue}\r\n${}\r\n{job}\r\n", job.len());
        reader.check(&["BRPOP", "queue:1", "queue:2", "queue:3", "0"], &found);
    }
    // Who has gone takes nothing, whichever node has the list.
    for i in 0..12 {
        let key = format!("queue:{i}");
        let mut gone = nodes.plain(1);
        gone.send_command(&["BLPOP", &key, "0"]);
        eventually("a client waits", || {
            reader.text(&["INFO", "clients"]).contains("blocked_clients:1\r\n")
        });
        drop(gone);
        eventually("it has gone", || {
            reader.text(&["INFO", "clients"]).contains("blocked_clients:0\r\n")
        });
        writer.check(&["RPUSH", &key, "job"], ":1\r\n");
        writer.check(&["LPOP", &key], "$3\r\njob\r\n");
    }
    // CLIENT UNBLOCK finds who waits for another node.
    reader.send_command(&["CLIENT", "ID"]);
    let id = reader.line()[1..].to_owned();
    let mut other = nodes.plain(1);
    for i in 0..4 {
        reader.send_command(&["BLPOP", &format!("queue:{i}"), "0"]);
        eventually("it is unblocked", || {
            other.send_command(&["CLIENT", "UNBLOCK", &id, "ERROR"]);
            other.line() == ":1"
        });
        reader.expect("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");
    }
}

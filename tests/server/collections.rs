//! Lists, sets, sorted sets and hashes on one node: fields that expire, and commands that wait for
//! elements.

use std::path::Path;
use std::thread;
use testkit::{Client, Node, eventually, raise_descriptor_limit};

fn start(folder: &Path) -> Node {
    let node = Node::start(&[&format!("data.dir={}", folder.display()), "wal.policy=async"]);
    node.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        !client.line().starts_with("-LOADING")
    });
    node
}

#[test]
fn thousands_of_fields_expire() {
    const FIELDS: usize = 20_000;
    let folder = tempfile::tempdir().expect("a folder");
    let mut node = start(folder.path());
    let mut client = node.connect();
    let names: Vec<String> = (0..FIELDS).map(|i| format!("field{i}")).collect();
    let pairs = names.iter().flat_map(|name| [name.as_str(), "v"]);
    let words: Vec<&str> = ["HSET", "h", "stays", "v"].into_iter().chain(pairs).collect();
    client.check(&words, &format!(":{}\r\n", FIELDS + 1));
    // The last ones later than the test lasts.
    for (part, millis) in names.chunks(FIELDS / 4).zip(["1", "100", "300", "1000000"]) {
        let count = part.len().to_string();
        let mut words = vec!["HPEXPIRE", "h", millis, "FIELDS", &count];
        words.extend(part.iter().map(String::as_str));
        client.check(&words, &format!("*{count}\r\n{}", ":1\r\n".repeat(part.len())));
    }
    client.check(&["RENAME", "h", "{h}2"], "+OK\r\n");
    client.check(&["COPY", "{h}2", "{h}3"], ":1\r\n");
    let left = format!(":{}", FIELDS / 4 + 1);
    for key in ["{h}2", "{h}3"] {
        node.until("all others are gone", |client| {
            client.send_command(&["HLEN", key]);
            client.line() == left
        });
        client.check(&["HMGET", key, "field0", "stays"], "*2\r\n$-1\r\n$1\r\nv\r\n");
    }
    node.signal("SIGKILL");
    node.ended();
    node = start(folder.path());
    // The log may lack the last ones that were removed.
    node.until("they are gone again", |client| {
        client.send_command(&["HLEN", "{h}3"]);
        client.line() == left
    });
}

#[test]
fn fields_expire_one_by_one() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["HSET", "h", "a", "1", "b", "2", "c", "3"], ":3\r\n");
    client.check(&["HPEXPIRE", "h", "1", "FIELDS", "2", "a", "none"], "*2\r\n:1\r\n:-2\r\n");
    client.check(&["HEXPIRE", "h", "1000", "FIELDS", "1", "b"], "*1\r\n:1\r\n");
    client.check(&["HPERSIST", "h", "FIELDS", "2", "b", "c"], "*2\r\n:1\r\n:-1\r\n");
    node.until("the field is gone", |client| {
        client.send_command(&["HLEN", "h"]);
        client.line() == ":2"
    });
    client.check(&["HGET", "h", "a"], "$-1\r\n");
    client.check(&["HPEXPIRE", "h", "1", "FIELDS", "2", "b", "c"], "*2\r\n:1\r\n:1\r\n");
    node.until("without fields there is no key", |client| {
        client.send_command(&["EXISTS", "h"]);
        client.line() == ":0"
    });
}

fn blocked(node: &Node, count: usize) {
    let wanted = format!("blocked_clients:{count}\r\n");
    node.until("clients wait", |client| client.text(&["INFO", "clients"]).contains(&wanted));
}

#[test]
fn who_waits_first_is_served_first() {
    let node = Node::start(&[]);
    let mut waiting: Vec<Client> = Vec::new();
    for i in 0..3 {
        let mut client = node.connect();
        client.send_command(&["BLPOP", "other", "q", "0"]);
        waiting.push(client);
        blocked(&node, i + 1);
    }
    let mut writer = node.connect();
    // A string is nothing to who waits for a list.
    writer.check(&["SET", "other", "text"], "+OK\r\n");
    writer.check(&["RPUSH", "q", "1", "2"], ":2\r\n");
    waiting[0].expect("*2\r\n$1\r\nq\r\n$1\r\n1\r\n");
    waiting[1].expect("*2\r\n$1\r\nq\r\n$1\r\n2\r\n");
    blocked(&node, 1);
    // Who has gone takes nothing.
    drop(waiting);
    blocked(&node, 0);
    for _ in 0..20 {
        let mut client = node.connect();
        client.send_command(&["BLPOP", "q", "0"]);
        blocked(&node, 1);
        client.finish();
        writer.check(&["RPUSH", "q", "3"], ":1\r\n");
        writer.check(&["LPOP", "q"], "$1\r\n3\r\n");
        blocked(&node, 0);
    }
    writer.check(&["RPUSH", "q", "3"], ":1\r\n");
    writer.check(&["BRPOP", "q", "0"], "*2\r\n$1\r\nq\r\n$1\r\n3\r\n");
    writer.check(&["BRPOP", "q", "0.01"], "*-1\r\n");
    writer.check(&["DEL", "other"], ":1\r\n");
    writer.check(&["BLMOVE", "q", "other", "LEFT", "LEFT", "0.01"], "*-1\r\n");
    writer.send("MULTI\r\nBLMOVE q other LEFT LEFT 0\r\nBLPOP q 0\r\nEXEC\r\n");
    writer.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n$-1\r\n*-1\r\n");
}

#[test]
fn a_long_pipeline_behind_a_waiting_command_hides_no_hang_up() {
    let node = Node::start(&[]);
    let (mut writer, mut client) = (node.connect(), node.connect());
    // More than the sockets hold.
    let sets = format!("SET k {}\r\n", "v".repeat(1000)).repeat(12_000);
    client.send(format!("BLPOP q 0\r\n{sets}"));
    writer.check(&["RPUSH", "q", "job"], ":1\r\n");
    client.expect(format!("*2\r\n$1\r\nq\r\n$3\r\njob\r\n{}", "+OK\r\n".repeat(12_000)));
    client.send(format!("BLPOP q 0\r\n{sets}"));
    client.finish();
    client.expect_end();
    writer.check(&["RPUSH", "q", "job"], ":1\r\n");
    writer.check(&["LLEN", "q"], ":1\r\n");
}

#[test]
fn clients_that_hang_up_in_a_long_queue_take_nothing() {
    const PAIRS: usize = 600;
    raise_descriptor_limit(4 * PAIRS as u64);
    let node = Node::start(&["server.workers=1"]);
    let mut writer = node.connect();
    let wait = || {
        let mut client = node.connect();
        client.send_command(&["BLPOP", "q", "0"]);
        client
    };
    let (mut staying, mut leaving): (Vec<_>, Vec<_>) = (0..PAIRS).map(|_| (wait(), wait())).unzip();
    blocked(&node, 2 * PAIRS);
    // The events of the first clients come last, and do not fit into the first two rounds.
    node.pause();
    let push = [&["RPUSH", "q"][..], &["job"; 2 * PAIRS]].concat();
    writer.send_command(&push);
    leaving.iter_mut().rev().for_each(Client::finish);
    node.signal("CONT");
    writer.expect(format!(":{}\r\n", 2 * PAIRS));
    staying.iter_mut().for_each(|client| client.expect("*2\r\n$1\r\nq\r\n$3\r\njob\r\n"));
    blocked(&node, 0);
    writer.check(&["LLEN", "q"], &format!(":{PAIRS}\r\n"));
}

#[test]
fn a_client_that_hangs_up_during_a_pause_takes_nothing() {
    let node = Node::start(&[]);
    let (mut writer, mut gone) = (node.connect(), node.connect());
    writer.check(&["RPUSH", "q", "job"], ":1\r\n");
    writer.check(&["CLIENT", "PAUSE", "600000", "WRITE"], "+OK\r\n");
    gone.send_command(&["BLPOP", "q", "0"]);
    blocked(&node, 1);
    gone.finish();
    writer.check(&["CLIENT", "UNPAUSE"], "+OK\r\n");
    assert_eq!(gone.rest(), b"-UNBLOCKED The client closed the connection\r\n");
    writer.check(&["LLEN", "q"], ":1\r\n");
}

#[test]
fn readers_of_a_stream_all_get_what_is_new() {
    let node = Node::start(&[]);
    let mut writer = node.connect();
    writer.check(&["XADD", "s", "1-1", "f", "old"], "$3\r\n1-1\r\n");
    let readers: Vec<_> = (0..3)
        .map(|i| {
            let mut reader = node.connect();
            reader.send_command(&["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]);
            blocked(&node, i + 1);
            thread::spawn(move || {
                reader.expect(
                    "*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*2\r\n$3\r\n2-1\r\n\
                     *2\r\n$1\r\nf\r\n$3\r\nnew\r\n",
                );
            })
        })
        .collect();
    writer.check(&["XADD", "s", "2-1", "f", "new"], "$3\r\n2-1\r\n");
    readers.into_iter().for_each(|reader| reader.join().expect("the new entry"));
}

/// Its shard has a sixteenth of the memory at first.
#[test]
fn a_collection_may_take_most_of_the_memory() {
    let node = Node::start(&["memory.max_memory=64MiB", "server.workers=1"]);
    let (mut client, value) = (node.connect(), "v".repeat(10_000));
    for policy in ["noeviction", "allkeys-lru"] {
        client.check(&["CONFIG", "SET", "maxmemory-policy", policy], "+OK\r\n");
        for len in 1..=3500 {
            client.check(&["RPUSH", "list", &value], &format!(":{len}\r\n"));
        }
        client.check(&["DEL", "list"], ":1\r\n");
    }
}

#[test]
fn info_counts_expired_fields() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["HSET", "h", "a", "1", "b", "2", "c", "3"], ":3\r\n");
    client.check(&["HPEXPIRE", "h", "1", "FIELDS", "2", "a", "b"], "*2\r\n:1\r\n:1\r\n");
    node.until("two fields have expired", |client| {
        client.text(&["INFO", "stats"]).contains("expired_subkeys:2\r\n")
    });
    client.check(&["CONFIG", "RESETSTAT"], "+OK\r\n");
    assert!(client.text(&["INFO", "stats"]).contains("expired_subkeys:0\r\n"));
}

#[test]
fn pipelined_hset_counts_the_new_fields_of_a_large_hash() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["HSET", "hash", "f0", "old"], ":1\r\n");
    // One existing field, and a new one twice.
    let set = |i: usize| format!("HSET hash f{} a f{i} b f{i} c\r\n", i / 2);
    client.send((1..5000).map(set).collect::<String>());
    client.expect(":1\r\n".repeat(4999));
    client.check(&["HPEXPIRE", "hash", "1", "FIELDS", "1", "f7"], "*1\r\n:1\r\n");
    eventually("the field expires", || {
        client.send_command(&["HEXISTS", "hash", "f7"]);
        client.line() == ":0"
    });
    client.check(&["HSET", "hash", "f7", "new", "f8", "old"], ":1\r\n");
    client.check(&["HLEN", "hash"], ":5000\r\n");
}

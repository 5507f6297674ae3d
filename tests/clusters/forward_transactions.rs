//! Transactions on keys of another node, over real links: which node executes them, what a watch
//! notices, and what happens when the slot moves.

use crate::links::{HIGH, linked};
use std::thread;
use testkit::replies::Reply;
use testkit::{Client, eventually};

const CROSSED: &str = "-CROSSSLOT Keys in request don't hash to the same slot. Database 0 is \
    spread over the cluster; for job queues and transactions, end the URL with /1\r\n";
const ABORTED: &str = "-EXECABORT Transaction discarded because of previous errors.\r\n";
const QUEUED: &str = "+QUEUED\r\n";

#[test]
fn the_node_of_the_slot_executes_all_of_it() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.send("MULTI\nSET foo 1\nPING\nINCR foo\nECHO x\nMGET foo {foo}2\nEXEC\nGET foo\n");
    client.expect(["+OK\r\n", &QUEUED.repeat(5), "*5\r\n+OK\r\n+PONG\r\n:2\r\n"].concat());
    client.expect("$1\r\nx\r\n*2\r\n$1\r\n2\r\n$-1\r\n$1\r\n2\r\n");
    client.send("MULTI\nINCR foo\nAPPEND foo x\nINCR foo\nEXEC\nMULTI\nINCR foo\nNOSUCH\nEXEC\n");
    client.expect(["+OK\r\n", &QUEUED.repeat(3), "*3\r\n:3\r\n:2\r\n"].concat());
    client.expect("-ERR value is not an integer or out of range\r\n+OK\r\n+QUEUED\r\n");
    client.skip(1);
    client.expect(ABORTED);
    client.send("MULTI\nSET foo 3\nFLUSHALL\nEXEC\n");
    client.expect("+OK\r\n+QUEUED\r\n");
    assert!(client.line().starts_with("-ERR Commands on the whole keyspace are not allowed"));
    client.expect(ABORTED);
    let large = "v".repeat(3 * 1024 * 1024);
    client.check(&["MULTI"], "+OK\r\n");
    client.check(&["SET", HIGH, &large], QUEUED);
    client.check(&["GET", HIGH], QUEUED);
    client.check(&["EXEC"], &format!("*2\r\n+OK\r\n${}\r\n{large}\r\n", large.len()));
}

#[test]
fn only_a_cache_may_read_or_store_strings_of_several_slots() {
    let (world, _links) = linked(2);
    for node in &world.nodes {
        let mut client = node.connect(1);
        client
            .send("MULTI\nMSET foo 1 bar 2\nEXPIRE foo 100\nSETEX bar 100 3\nPERSIST bar\nEXEC\n");
        client.expect(["+OK\r\n", &QUEUED.repeat(4), "*4\r\n+OK\r\n:1\r\n+OK\r\n:1\r\n"].concat());
        client.send("MULTI\nMGET foo bar\nTTL bar\nEXEC\nMULTI\nDEL foo\nUNLINK bar\nEXEC\n");
        client.expect(["+OK\r\n", &QUEUED.repeat(2)].concat());
        client.expect("*2\r\n*2\r\n$1\r\n1\r\n$1\r\n3\r\n:-1\r\n");
        client.expect(["+OK\r\n", &QUEUED.repeat(2), "*2\r\n:1\r\n:1\r\n"].concat());
    }
    let mut client = world.nodes[0].connect(1);
    // A watch needs a transaction that is atomic.
    client.send("WATCH foo\nMULTI\nSET foo 3\nSET bar 3\nEXEC\n");
    client.expect(["+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n", CROSSED].concat());
    client.send("WATCH foo\nMULTI\nMSET foo 3 bar 3\nEXEC\nMULTI\nMSETNX foo 3 bar 3\nEXEC\n");
    client.expect(["+OK\r\n+OK\r\n", CROSSED, ABORTED, "+OK\r\n", CROSSED, ABORTED].concat());
    let others = "TIME, BLPOP list 0, EVAL 'return 1' 1 foo, GET foo, INCR foo, SET foo 1 NX, \
        SET foo 1 GET, EXPIRE foo 9 NX, GETDEL foo, HSET foo a b, RPUSH jobs a, PUBLISH news x";
    for command in others.split(", ") {
        client.send(format!("MULTI\nSET foo 3\nSET bar 3\n{command}\nEXEC\nEXISTS foo bar\n"));
        client.expect(["+OK\r\n", &QUEUED.repeat(3), CROSSED, ":0\r\n"].concat());
    }
    client.send("MULTI\nHGET foo a\nHGET bar a\nEXEC\n");
    client.expect(["+OK\r\n", &QUEUED.repeat(2), CROSSED].concat());
    // Such a database holds state, not a cache.
    world.connect(0).check(&["CONFIG", "SET", "maxmemory-policy", "noeviction"], "+OK\r\n");
    client.send("MULTI\nSET foo 3\nSET bar 3\nEXEC\nEXISTS foo bar\n");
    client.expect(["+OK\r\n", &QUEUED.repeat(2), CROSSED, ":0\r\n"].concat());
}

#[test]
fn a_transaction_that_has_begun_is_executed_although_its_client_has_gone() {
    let (world, _links) = linked(2);
    for round in 0..20 {
        let mut client = world.nodes[0].connect(1);
        let sets = (0..30).map(|i| format!("DEL foo bar\nSET key:{round}:{i} 1\n"));
        client.send(["MULTI\n", &sets.collect::<String>()].concat());
        client.skip(61);
        // It does not wait for a reply, which the node cannot send.
        client.send("EXEC\n");
    }
    let mut client = world.nodes[0].connect(1);
    eventually("all keys", || {
        client.send_command(&["DBSIZE"]);
        client.line() == ":600"
    });
}

#[test]
fn scripts_run_there_in_their_place() {
    const ADD: &str = "return redis.call('INCRBY', KEYS[1], ARGV[1])";
    /// SHA1 of [`ADD`].
    const ADD_SHA1: &str = "8cd00688c05c46bde4a2e60658ef20a2e5c0b248";
    let (world, _links) = linked(2);
    let (mut client, mut other) = (world.nodes[0].connect(1), world.connect(1));
    client.check(&["MULTI"], "+OK\r\n");
    let commands: [&[&str]; 7] = [
        &["SET", "foo", "1"],
        &["EVAL", ADD, "1", "foo", "5"],
        &["PING"],
        &["SCRIPT", "LOAD", ADD],
        &["EVALSHA", ADD_SHA1, "1", "foo", "2"],
        &["EVAL", "return redis.call('NOSUCH')", "1", "foo"],
        &["GET", "foo"],
    ];
    commands.iter().for_each(|words| client.check(words, QUEUED));
    client.send("EXEC\n");
    client.expect(format!("*7\r\n+OK\r\n:6\r\n+PONG\r\n$40\r\n{ADD_SHA1}\r\n:8\r\n"));
    assert!(client.line().starts_with("-ERR Unknown Redis command called from script"));
    client.expect("$1\r\n8\r\n");
    other.check(&["GET", "foo"], "$1\r\n8\r\n");
    // Watches count as without scripts.
    for (change, reply) in [("EXISTS foo", "*1\r\n:9\r\n"), ("SET foo 1", "*-1\r\n")] {
        client.check(&["WATCH", "foo"], "+OK\r\n");
        other.send(format!("{change}\n"));
        other.line();
        client.check(&["MULTI"], "+OK\r\n");
        client.check(&["EVALSHA", ADD_SHA1, "1", "foo", "1"], QUEUED);
        client.check(&["EXEC"], reply);
    }
}

/// What a client gets that adds one to `foo` in a transaction.
fn added(client: &mut Client) -> Option<String> {
    client.send("MULTI\nINCR foo\nEXEC\n");
    client.expect("+OK\r\n+QUEUED\r\n");
    (client.line() == "*1").then(|| client.line())
}

#[test]
fn keys_of_another_node_can_be_watched() {
    let (world, _links) = linked(2);
    let (mut client, mut other) = (world.nodes[0].connect(1), world.connect(1));
    for (change, sum) in [("SET {foo}3 1", Some(":1")), ("SET {foo}2 1", None), ("DEL foo", None)] {
        client.check(&["WATCH", "foo", "{foo}2"], "+OK\r\n");
        other.send(format!("{change}\n"));
        other.skip(1);
        assert_eq!(added(&mut client).as_deref(), sum, "{change}");
    }
    // A watch ends with UNWATCH, DISCARD and EXEC. It counts without commands on data, too.
    for end in ["UNWATCH", "MULTI\nDISCARD"] {
        client.check(&["WATCH", "foo"], "+OK\r\n");
        other.check(&["SET", "foo", "5"], "+OK\r\n");
        client.send(format!("{end}\n"));
        client.skip(end.lines().count());
        assert_eq!(added(&mut client).as_deref(), Some(":6"));
    }
    client.send("WATCH foo\nSET foo 1\nMULTI\nPING\nEXEC\nWATCH foo\nWATCH bar\n");
    client.expect(["+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n+OK\r\n", CROSSED].concat());
    client.send("MULTI\nGET bar\nEXEC\n");
    client.expect(["+OK\r\n+QUEUED\r\n", CROSSED].concat());
}

#[test]
fn a_key_of_another_node_is_watched_once_however_often_it_is_named() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    let watched_bytes = || world.nodes[1].shared.other_memory().watches_bytes;
    client.check(&["WATCH", "foo", "{foo}2", "foo"], "+OK\r\n");
    let bytes = watched_bytes();
    world.connect(1).check(&["SET", "foo", "1"], "+OK\r\n");
    (0..50).for_each(|_| client.check(&["WATCH", "{foo}2", "foo"], "+OK\r\n"));
    assert!(bytes > 0 && watched_bytes() == bytes);
    assert!(client.text(&["CLIENT", "INFO"]).contains(" watch=2 "));
    assert_eq!(added(&mut client), None);
}

#[test]
fn a_watch_ends_when_the_slot_moves() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["WATCH", HIGH], "+OK\r\n");
    world.publish(&|_| vec![0]);
    assert_eq!(added(&mut client), None);
    assert!(added(&mut client).is_some());
    client.check(&["WATCH", HIGH], "+OK\r\n");
    world.publish(&|_| vec![1]);
    assert_eq!(added(&mut client), None);
}

#[test]
fn counters_that_are_read_under_a_watch_lose_nothing() {
    const TIMES: u64 = 50;
    let (world, _links) = linked(2);
    let adders: Vec<_> = [0, 1, 0, 1].map(|node| world.nodes[node].connect(1)).into();
    let adders: Vec<_> = adders
        .into_iter()
        .map(|mut client| {
            thread::spawn(move || {
                let mut done = 0;
                while done < TIMES {
                    client.send("WATCH foo\nGET foo\n");
                    client.expect("+OK\r\n");
                    let n = match client.line().as_str() {
                        "$-1" => 0,
                        _ => client.line().parse::<u64>().expect("a number"),
                    };
                    client.send(format!("MULTI\nSET foo {}\nEXEC\n", n + 1));
                    client.expect("+OK\r\n+QUEUED\r\n");
                    if client.line() == "*1" {
                        client.expect("+OK\r\n");
                        done += 1;
                    }
                }
            })
        })
        .collect();
    adders.into_iter().for_each(|adder| adder.join().expect("it ends"));
    world.connect(1).check(&["GET", HIGH], &format!("$3\r\n{}\r\n", 4 * TIMES));
}

#[test]
fn a_forwarded_transaction_returns_all_replies_or_does_not_run() {
    let (world, _links) = linked(2);
    let (mut client, value) = (world.nodes[0].connect(1), "v".repeat(1_000_000));
    (1..=10).for_each(|len| assert_eq!(client.number(&["RPUSH", HIGH, &value]), len));
    let mut read_and_delete = |reads: usize| {
        let reads = vec![vec!["LRANGE", HIGH, "0", "-1"]; reads];
        let commands = [vec![vec!["MULTI"]], reads, vec![vec!["DEL", HIGH], vec!["EXEC"]]];
        client.run_all(&commands.concat()).pop().expect("a reply")
    };
    assert!(matches!(read_and_delete(60), Reply::Error(text) if text.starts_with("EXECABORT")));
    let mut replies = read_and_delete(3).array();
    assert_eq!(replies.pop(), Some(Reply::Integer(1)));
    assert!(replies.into_iter().all(|list| list.array().len() == 10));
}

//! Scripts on keys of another node, over real links: the node that leads the slot runs them.

use crate::forward::{HIGH, LOW, linked};
use cluster::database::DATABASES_PROTOCOL;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const ADD: &str = "return redis.call('INCRBY', KEYS[1], ARGV[1])";
/// SHA1 of [`ADD`].
const ADD_SHA1: &str = "8cd00688c05c46bde4a2e60658ef20a2e5c0b248";

#[test]
fn the_node_of_the_slot_runs_them() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    for key in [HIGH, LOW] {
        client.check(&["EVAL", ADD, "1", key, "5"], ":5\r\n");
        client.check(&["EVALSHA", ADD_SHA1, "1", key, "2"], ":7\r\n");
        client.check(&["EVAL_RO", "return {KEYS[1], redis.call('GET', KEYS[1])}", "1", key], &{
            format!("*2\r\n${}\r\n{key}\r\n$1\r\n7\r\n", key.len())
        });
    }
    let mut there = world.connect(1);
    there.check(&["GET", HIGH], "$1\r\n7\r\n");
    // In order with other commands, and in the protocol of the client.
    client.send(format!("SET {HIGH} 1\nEVALSHA {ADD_SHA1} 1 {HIGH} 1\nINCR {HIGH}\nGET {LOW}\n"));
    client.expect("+OK\r\n:2\r\n:3\r\n$1\r\n7\r\n");
    client.send("HELLO 3\nECHO ready\n");
    while client.line() != "ready" {}
    client.check(&["EVAL", "redis.setresp(3) return {double = 0.5}", "1", HIGH], ",0.5\r\n");
}

#[test]
fn mistakes_are_told_as_on_one_node() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    let unknown = "-NOSCRIPT No matching script. Please use EVAL.\r\n";
    client.check(&["EVALSHA", &"f".repeat(40), "1", HIGH], unknown);
    let crossed = "-CROSSSLOT Keys in request don't hash to the same slot; use the \
        standalone port or a database from 1 to 15\r\n";
    client.check(&["EVAL", ADD, "2", HIGH, LOW, "1"], crossed);
    client.check(&["SET", HIGH, "text"], "+OK\r\n");
    let place = format!("script: {ADD_SHA1}, on @user_script:1.");
    let error = format!("-ERR value is not an integer or out of range {place}\r\n");
    client.check(&["EVAL", ADD, "1", HIGH, "1"], &error);
    let writes = "return redis.call('SET', KEYS[1], 1)";
    client.send_command(&["EVAL_RO", writes, "1", HIGH]);
    assert!(client.line().starts_with("-ERR Write commands are not allowed"));
    client.check(&["GET", HIGH], "$4\r\ntext\r\n");
}

#[test]
fn they_follow_a_slot_that_moves() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["EVAL", ADD, "1", HIGH, "1"], ":1\r\n");
    world.publish(&|_| vec![0]);
    client.check(&["EVAL", ADD, "1", HIGH, "1"], ":1\r\n");
    world.publish(&|_| vec![1]);
    client.check(&["EVAL", ADD, "1", HIGH, "1"], ":2\r\n");
}

#[test]
fn the_source_is_sent_only_when_the_primary_lacks_it() {
    let (world, links) = linked(2);
    world.publish_with(&|_| vec![1], |parts| {
        Arc::make_mut(&mut Arc::make_mut(&mut parts.published).state).protocol = DATABASES_PROTOCOL;
    });
    let (mut client, mut there) = (world.nodes[0].connect(1), world.connect(1));
    let mut check = |commands: &str, replies: &str, calls: u64| {
        let before = links[1].calls.load(Ordering::Relaxed);
        client.send(commands);
        client.expect(replies);
        assert_eq!(links[1].calls.load(Ordering::Relaxed) - before, calls, "{commands}");
    };
    check(&format!("SCRIPT LOAD \"{ADD}\"\n"), &format!("$40\r\n{ADD_SHA1}\r\n"), 0);
    let add = format!("EVALSHA {ADD_SHA1} 1 {HIGH} 1\n");
    check(&format!("{add}GET {HIGH}\n"), ":1\r\n$1\r\n1\r\n", 3);
    check(&add, ":2\r\n", 1);

    // Nothing of a transaction runs before its scripts are there, and it keeps its watch.
    there.check(&["SCRIPT", "FLUSH"], "+OK\r\n");
    let transaction = format!("WATCH {HIGH}\nMULTI\nINCR {HIGH}\n{add}EXEC\n");
    let queued = "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n";
    check(&transaction, &format!("{queued}*2\r\n:3\r\n:4\r\n"), 3);
    check(&transaction, &format!("{queued}*2\r\n:5\r\n:6\r\n"), 2);

    // A script's own NOSCRIPT is no reason to run it again.
    let source = "redis.call('INCR', KEYS[1]) return redis.error_reply('NOSCRIPT mine')";
    let hash = there.text(&["SCRIPT", "LOAD", source]);
    check(&format!("SCRIPT LOAD \"{source}\"\n"), &format!("$40\r\n{hash}\r\n"), 0);
    check(&format!("EVALSHA {hash} 1 {HIGH}\n"), "-NOSCRIPT mine\r\n", 1);
    there.check(&["GET", HIGH], "$1\r\n7\r\n");
}

#[test]
fn a_pause_of_writes_lets_read_only_scripts_pass() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["CLIENT", "PAUSE", "600000", "WRITE"], "+OK\r\n");
    client.check(&["EVAL", "#!lua flags=no-writes\nreturn 7", "1", HIGH], ":7\r\n");
    client.check(&["CLIENT", "UNPAUSE"], "+OK\r\n");
}

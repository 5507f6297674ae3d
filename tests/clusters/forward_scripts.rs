//! Scripts on keys of another node, over real links: the node that leads the slot runs them.

use crate::cluster_world::World;
use crate::links::{HIGH, LOW, linked};
use bytes::Bytes;
use cluster::message::{Forward, Forwarded, ForwardedCaller, Message, Undone};
use crabcache::dispatch::Buffers;
use futures_util::FutureExt;
use testkit::resp;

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
    let crossed = "-CROSSSLOT Keys in request don't hash to the same slot. Database 0 \
        is spread over the cluster; for job queues and transactions, end the URL with /1\r\n";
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
    world.publish(&|_| vec![1]);
    let (mut client, mut there) = (world.nodes[0].connect(1), world.connect(1));
    let mut check = |commands: &str, replies: &str, requests: u64| {
        let before = links[1].requests();
        client.send(commands);
        client.expect(replies);
        assert_eq!(links[1].requests() - before, requests, "{commands}");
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

/// The body of a call that forwards a script.
fn call_of(words: &[&str]) -> Bytes {
    let forward = Forward {
        resp3: false,
        readonly: false,
        caller: ForwardedCaller::default(),
        groups: None,
        transaction: true,
        request: &resp(words),
    };
    let mut message = Vec::new();
    Message::Forward(forward).encode(&mut message);
    [&(message.len() as u32).to_le_bytes()[..], &message].concat().into()
}

#[test]
fn no_script_runs_while_unsent_replies_fill_the_budget() {
    const COUNT: usize = 64;
    let world = World::start(1, &[]);
    let (shared, mut client) = (&world.nodes[0].shared, world.connect(0));
    let value = "v".repeat(Buffers::bytes_max(shared.engine.max_memory()) as usize / COUNT);
    client.check(&["SET", "{a}value", &value], "+OK\r\n");
    let source = "redis.call('INCR', KEYS[1]) return redis.call('GET', KEYS[2])";
    let call = call_of(&["EVAL", source, "2", "{a}runs", "{a}value"]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let (server, mut unsent) = (crabcache::node::forward::server(shared), Vec::new());
        for attempt in 0.. {
            assert!(attempt < 10 * COUNT, "only {} replies are unsent", unsent.len());
            let mut answer = server.answer(call.clone());
            // The worker is rarely so fast that the reply is there at once.
            if (&mut answer).now_or_never().is_none() {
                unsent.push(answer);
            }
            shared.inboxes.all_have_turned().await;
            if unsent.len() == COUNT {
                break;
            }
        }
        let runs = client.number(&["INCRBY", "{a}runs", "0"]);
        let reply = server.answer(call.clone()).await.expect("a reply");
        assert!(reply.len() < value.len(), "the script has run");
        let paused = Message::Forwarded(Forwarded::Undone(Undone::Paused));
        assert_eq!(Message::decode(&reply[4..]), Ok(paused));
        assert_eq!(client.number(&["INCRBY", "{a}runs", "0"]), runs);

        for answer in unsent.split_off(COUNT - 1).into_iter().chain([server.answer(call)]) {
            assert!(answer.await.expect("a reply").len() > value.len());
        }
        drop(unsent);
        assert!(server.is_idle());
    });
}

//! What forwarded transactions, scripts, blocking commands and commands on many keys cost: the
//! requests, commands, writes and changes of thread that they cause.

use crate::cluster_world::{Value, World, ask, reply};
use crate::links::{HIGH, LOW, Link, Transport, linked, linked_by};
use cluster::slot::{GROUPS, Slot};
use crabcache::limits::{FORWARD_REPLY_BYTES_MAX, FORWARD_STEP_MS_MAX};
use crabcache_common::clock;
use testkit::{Client, eventually};

const ADD: &str = "return redis.call('INCR', KEYS[1])";

/// Repeats an exchange until it changes a counter by exactly `expected`. On a busy machine a reply
/// may be late or a channel may stall, and the request then takes a slower path.
fn costs(expected: u64, counter: impl Fn() -> u64, mut exchange: impl FnMut()) {
    eventually(&format!("an exchange that costs {expected}"), || {
        let before = counter();
        exchange();
        counter() - before == expected
    });
}

/// Keys of the second of two nodes, each in another group.
fn high_keys(count: usize) -> Vec<String> {
    let mut groups = std::collections::BTreeSet::new();
    let is_new = |key: &String| {
        let group = Slot::of(key.as_bytes()).group().number();
        group >= GROUPS / 2 && groups.insert(group)
    };
    (0..).map(|i| format!("key{i}")).filter(is_new).take(count).collect()
}

fn on_keys(client: &mut Client, name: &str, words: &[String]) -> Value {
    let words: Vec<&str> = [name].into_iter().chain(words.iter().map(String::as_str)).collect();
    ask(client, &words)
}

fn bulks(texts: &[String]) -> Value {
    Value::Array(texts.iter().cloned().map(Value::Bulk).collect())
}

/// Sets each key to its name.
fn set_to_names(client: &mut Client, keys: &[String]) {
    let pairs: Vec<String> = keys.iter().flat_map(|key| [key.clone(), key.clone()]).collect();
    assert_eq!(on_keys(client, "MSET", &pairs), Value::Simple("OK".into()));
}

#[test]
fn a_command_on_many_keys_is_one_command_for_each_node() {
    let (world, links) = linked(3);
    let mut client = world.nodes[0].connect(1);
    let keys: Vec<String> = (0..100).chain([7, 7]).map(|i| format!("key{i}")).collect();
    set_to_names(&mut client, &keys);
    assert_eq!(on_keys(&mut client, "MGET", &keys), bulks(&keys));
    for (name, count) in [("EXISTS", 102), ("TOUCH", 102), ("UNLINK", 100), ("DEL", 0)] {
        assert_eq!(on_keys(&mut client, name, &keys), Value::Integer(count), "{name}");
    }
    assert_eq!(links.iter().map(Link::commands).collect::<Vec<_>>(), [0, 6, 6]);
}

/// The number of requests that the first node has continued in a future.
fn futures(world: &World) -> u64 {
    world.nodes[0].shared.exchange().expect("an exchange").resumed_requests()
}

#[test]
fn no_kind_of_client_or_request_needs_a_future() {
    for transport in [Transport::Lanes, Transport::Traced] {
        let (world, _links) = linked_by(3, transport);
        let keys: Vec<String> = (0..50).map(|i| format!("key{i}")).collect();
        let pipeline: String = keys.iter().map(|key| format!("GET {key}\n")).collect();
        let values: String =
            keys.iter().map(|key| format!("${}\r\n{key}\r\n", key.len())).collect();
        let pop = format!("RPUSH {HIGH} job\nBLPOP {HIGH} 0\n");
        let silent = format!("CLIENT REPLY SKIP\nSET {HIGH} 1\nDEL {HIGH}\n");
        for setup in [&["CLIENT", "SETNAME", "plain"], &["CLIENT", "TRACKING", "ON"]] {
            let mut client = world.nodes[0].connect(1);
            client.check(setup, "+OK\r\n");
            costs(0, || futures(&world), || set_to_names(&mut client, &keys));
            let mget = || assert_eq!(on_keys(&mut client, "MGET", &keys), bulks(&keys));
            costs(0, || futures(&world), mget);
            for (commands, replies) in [
                (&pipeline, &values[..]),
                (&pop, ":1\r\n*2\r\n$3\r\nfoo\r\n$3\r\njob\r\n"),
                (&silent, ":1\r\n"),
            ] {
                let exchange = || {
                    client.send(commands);
                    client.expect(replies);
                };
                costs(0, || futures(&world), exchange);
            }
        }
    }
}

#[test]
fn a_late_reply_needs_no_future_until_its_group_moves() {
    let (world, links) = linked(2);
    let mut client = on_channel(&world, &links);
    links[1].silence();
    // A request that finds the channel stalled needs a future from the start.
    eventually("a request that waits without a future", || {
        client = world.nodes[0].connect(1);
        let (before, began) = ((links[1].requests(), futures(&world)), clock::boot_millis());
        client.send_command(&["EXISTS", HIGH]);
        let is_late = || clock::boot_millis() > began + 4 * FORWARD_STEP_MS_MAX;
        eventually("a late reply", || links[1].requests() > before.0 && is_late());
        futures(&world) == before.1
    });
    world.publish(&|_| vec![0]);
    client.expect(":0\r\n");
}

#[test]
fn a_pipeline_for_several_nodes_executes_each_command_once() {
    let (world, links) = linked(2);
    let mut client = on_channel(&world, &links);
    client.check(&["SET", "{foo}text", "a"], "+OK\r\n");
    let wrong = "-ERR value is not an integer or out of range\r\n";
    let pipeline = format!("INCR {HIGH}\nINCR {LOW}\nINCR {{foo}}text\nINCR {LOW}\nINCR {HIGH}\n");
    // Nothing is late, then the part of this node, and then that of the other.
    for (round, late) in [None, Some((0, LOW)), Some((1, HIGH))].into_iter().enumerate() {
        let fence = |is_on| {
            for (node, key) in late.iter() {
                let engine = &world.nodes[*node].shared.engine;
                engine.set_fenced(Slot::of(key.as_bytes()).group(), is_on);
            }
        };
        let before = futures(&world);
        fence(true);
        client.send(&pipeline);
        eventually("a request that continues", || futures(&world) > before);
        fence(false);
        let (first, second) = (2 * round + 1, 2 * round + 2);
        client.expect(format!(":{first}\r\n:{first}\r\n{wrong}:{second}\r\n:{second}\r\n"));
    }
    assert!(client.text(&["INFO", "errorstats"]).contains("errorstat_ERR:count=3\r\n"));
}

#[test]
fn no_part_is_executed_twice_when_another_has_to_wait() {
    let (world, links) = linked(2);
    let mut client = on_channel(&world, &links);
    for (late, early) in [(0, 1), (1, 0)] {
        client.check(&["MSET", LOW, "1", HIGH, "2"], "+OK\r\n");
        let group = Slot::of([LOW, HIGH][late].as_bytes()).group();
        world.nodes[late].shared.engine.set_fenced(group, true);
        client.send_command(&["DEL", LOW, HIGH]);
        let mut other = world.connect(early);
        eventually("the other part", || other.number(&["SETNX", [LOW, HIGH][early], "new"]) == 1);
        world.nodes[late].shared.engine.set_fenced(group, false);
        client.expect(":2\r\n");
        client.check(&["EXISTS", LOW, HIGH], ":1\r\n");
    }
}

#[test]
fn the_part_of_a_silent_node_is_repeated_only_if_it_reads() {
    for (name, expected) in [("EXISTS", ":1"), ("DEL", "-UNCERTAIN")] {
        let (world, links) = linked(2);
        let mut client = on_channel(&world, &links);
        client.check(&["SET", LOW, "1"], "+OK\r\n");
        links[1].silence();
        let before = links[1].requests();
        client.send_command(&[name, LOW, HIGH]);
        eventually("a request", || links[1].requests() > before);
        world.publish(&|_| vec![0]);
        let line = client.line();
        assert!(line.starts_with(expected), "{name}: {line}");
    }
}

#[test]
fn a_part_whose_groups_move_to_different_nodes_follows_them() {
    let (world, links) = linked(3);
    world.publish(&|_| vec![1]);
    let (mut client, keys) = (world.nodes[0].connect(1), high_keys(30));
    let fenced = Slot::of(keys[0].as_bytes()).group();
    world.nodes[1].shared.engine.set_fenced(fenced, true);
    std::thread::scope(|scope| {
        scope.spawn(|| set_to_names(&mut client, &keys));
        eventually("the groups that are not fenced", || links[1].requests() > 0);
        world.publish(&move |group| vec![if group == fenced { 2 } else { 1 }]);
    });
    assert_eq!(on_keys(&mut client, "MGET", &keys), bulks(&keys));
    assert_eq!([1, 2].map(|node| world.connect(node).number(&["DBSIZE"])), [29, 1]);
}

#[test]
fn values_that_exceed_one_reply_are_fetched_by_group() {
    let (world, links) = linked(2);
    let (mut client, keys) = (world.nodes[0].connect(1), high_keys(10));
    let value = "v".repeat(FORWARD_REPLY_BYTES_MAX / 8);
    keys.iter().for_each(|key| client.check(&["SET", key, &value], "+OK\r\n"));
    let before = links[1].requests();
    assert!(on_keys(&mut client, "MGET", &keys) == bulks(&vec![value; keys.len()]));
    assert_eq!(links[1].requests() - before, 2, "eight values fill a reply");
}

/// A client of the first of two nodes, whose requests to the second have begun to use a channel.
fn on_channel(world: &World, links: &[Link]) -> Client {
    let mut client = world.nodes[0].connect(1);
    costs(0, || links[1].calls(), || client.check(&["EXISTS", HIGH], ":0\r\n"));
    client
}

#[test]
fn the_worker_that_receives_a_script_runs_it() {
    // On a slow machine only a node's first scripts count as short.
    eventually("scripts that change no thread", || {
        let (world, links) = linked(2);
        let mut client = on_channel(&world, &links);
        let hash = world.connect(1).text(&["SCRIPT", "LOAD", ADD]);
        client.check(&["EVALSHA", &hash, "1", HIGH], ":1\r\n");
        client.send(format!("MULTI\nEVALSHA {hash} 1 {HIGH}\nEXEC\n"));
        client.expect("+OK\r\n+QUEUED\r\n*1\r\n:2\r\n");
        links[1].queued_scripts() == 0
    });
}

#[test]
fn long_scripts_are_left_to_any_worker() {
    let (world, links) = linked(2);
    let mut client = on_channel(&world, &links);
    let long = "local sum = 0 for i = 1, 1000000 do sum = sum + i % 2 end return sum";
    (0..6).for_each(|_| client.check(&["EVAL", long, "1", HIGH], ":500000\r\n"));
    assert!(links[1].queued_scripts() >= 4);
}

#[test]
fn a_transaction_keeps_its_scripts_when_the_primary_forgets_them() {
    let (world, _links) = linked(2);
    let (mut client, mut there) = (world.nodes[0].connect(1), world.connect(1));
    let hash = client.text(&["SCRIPT", "LOAD", ADD]).to_uppercase();
    there.text(&["SCRIPT", "LOAD", ADD]);
    client.send(format!("MULTI\nSCRIPT FLUSH\nEVALSHA {hash} 1 {HIGH}\nEXEC\n"));
    client.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:1\r\n");
    let forgotten = ask(&mut there, &["EVALSHA", &hash, "1", HIGH]);
    assert!(matches!(&forgotten, Value::Error(it) if it.starts_with("NOSCRIPT")), "{forgotten:?}");
}

fn socket_writes(world: &World) -> u64 {
    world.nodes[0].shared.metrics.worker(0).writes.get()
}

#[test]
fn the_replies_to_a_transaction_leave_in_one_write() {
    let (world, _links) = linked(2);
    let (mut client, mut other) = (world.nodes[0].connect(1), world.connect(0));
    let run = || {
        client.send(format!("MULTI\nRPUSH {HIGH} job\nLPOP {HIGH}\nEXEC\n"));
        client.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n$3\r\njob\r\n");
        // A write is counted after it was made, but before the worker reads this.
        other.send("CLIENT REPLY OFF\nQUIT\n");
        other.expect_end();
        other.reconnect();
    };
    costs(1, || socket_writes(&world), run);
}

#[test]
fn queued_commands_are_confirmed_although_the_primary_is_silent() {
    let (world, links) = linked(2);
    let mut client = on_channel(&world, &links);
    links[1].silence();
    let before = links[1].requests();
    client.send(format!("MULTI\nDEL {HIGH}\nEXEC\n"));
    client.expect("+OK\r\n+QUEUED\r\n");
    eventually("a request", || links[1].requests() > before);
    world.publish(&|_| vec![0]);
    let outcome = reply(&mut client);
    assert!(matches!(&outcome, Value::Error(it) if it.starts_with("UNCERTAIN")), "{outcome:?}");
}

#[test]
fn replies_that_are_turned_off_stay_off() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["RPUSH", "{foo}jobs", "a", "b", "c"], ":3\r\n");
    let (script, pop) = (format!("EVAL \"{ADD}\" 1 {HIGH}\n"), "BLPOP {foo}jobs 0\n");
    client.send(format!("CLIENT REPLY SKIP\n{script}CLIENT REPLY SKIP\n{pop}"));
    client.send(format!("CLIENT REPLY OFF\n{script}{pop}MULTI\n{script}EXEC\nCLIENT REPLY ON\n"));
    client.send(format!("{script}{pop}"));
    client.expect("+OK\r\n:4\r\n*2\r\n$9\r\n{foo}jobs\r\n$1\r\nc\r\n");
}

#[test]
fn a_blocking_command_that_finds_nothing_is_sent_once_before_it_waits() {
    let (world, links) = linked(2);
    let (mut client, mut producer) = (world.nodes[0].connect(1), world.connect(1));
    let places = || world.nodes[1].shared.waiters.places();
    let run = || {
        client.send(format!("BLMOVE {HIGH} {{foo}}taken LEFT LEFT 0\nPING\n"));
        eventually("a registration", || places() == 1);
        producer.check(&["RPUSH", HIGH, "job"], ":1\r\n");
        client.expect("$3\r\njob\r\n+PONG\r\n");
        eventually("no registration", || places() == 0);
    };
    costs(2, || links[1].requests(), run);
}

#[test]
fn a_blocking_command_on_several_slots_of_one_group_stays_whole() {
    let (world, _links) = linked(2);
    let (mut client, mut producer) = (world.nodes[0].connect(1), world.connect(1));
    let keys = ["queue:88", "queue:224"];
    let [first, second] = keys.map(|key| Slot::of(key.as_bytes()));
    assert!(first != second && first.group() == second.group());
    producer.check(&["RPUSH", keys[1], "job"], ":1\r\n");
    assert_eq!(ask(&mut client, &["BLPOP", keys[0], keys[1], "0"]).list()[1].text(), "job");
    client.send_command(&["BZPOPMIN", keys[0], keys[1], "0"]);
    eventually("a registration", || world.nodes[1].shared.waiters.places() == 2);
    producer.check(&["ZADD", keys[0], "1", "member"], ":1\r\n");
    assert_eq!(reply(&mut client).list()[1].text(), "member");
}

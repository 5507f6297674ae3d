//! Commands that go to the node that keeps their group, over real links between nodes in the
//! process of the test: all scopes, hand-overs that clients do not notice, and bad days.

use crate::cluster_world::{SHORT_WAIT_MS, Value, World, a_while, ask, reply, with_short_wait};
use crate::links::{HIGH, LOW, linked};
use cluster::slot::{GROUPS, Group, Slot};
use crabcache::limits::FORWARD_FRAME_BYTES_MAX;
use crabcache_common::clock::monotonic_nanos;
use std::collections::BTreeSet;
use std::sync::Arc;
use testkit::{Client, eventually};

fn group_of(key: &str) -> Group {
    Slot::of(key.as_bytes()).group()
}

/// Waits until so many connections of a node wait for something.
fn waiting(world: &World, node: usize, count: u64) {
    let metrics = &world.nodes[node].shared.metrics;
    eventually("connections that wait", || metrics.worker(0).connections_blocked.get() == count);
}

fn names(value: &Value) -> BTreeSet<String> {
    value.list().iter().map(|name| name.text().to_owned()).collect()
}

#[test]
fn short_requests_travel_on_lanes_and_long_ones_in_calls() {
    let (world, links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["SET", HIGH, "opens the channel"], "+OK\r\n");
    // A channel that has stalled on a busy machine is avoided for a while.
    eventually("a request without a call", || {
        let before = links[1].calls();
        client.check(&["SET", HIGH, "short"], "+OK\r\n");
        links[1].calls() == before
    });
    let before = links[1].calls();
    client.check(&["SET", HIGH, &"v".repeat(FORWARD_FRAME_BYTES_MAX)], "+OK\r\n");
    assert_eq!(links[1].calls(), before + 1);
}

#[test]
fn json_mget_spans_nodes_and_json_mset_stays_in_one_slot() {
    let (world, _links) = linked(3);
    let mut client = world.nodes[0].connect(1);
    let keys: Vec<String> = (0..30).map(|i| format!("key{i}")).collect();
    for (i, key) in keys.iter().enumerate().skip(1) {
        client.check(&["JSON.SET", key, "$", &format!(r#"{{"n":{i}}}"#)], "+OK\r\n");
    }
    let names: Vec<&str> = keys.iter().map(String::as_str).collect();
    let values = ask(&mut client, &[&["JSON.MGET"], &names[..], &["$.n"]].concat());
    let expected: Vec<_> = (1..30).map(|i| Value::Bulk(format!("[{i}]"))).collect();
    assert_eq!((values.list().len(), &values.list()[1..]), (30, &expected[..]));
    client.send_command(&["JSON.MSET", LOW, "$", "1", HIGH, "$", "2"]);
    assert!(client.line().starts_with("-CROSSSLOT"));
}

#[test]
fn a_plain_client_sees_one_cache() {
    let (world, _links) = linked(3);
    let mut client = world.nodes[0].connect(1);
    for i in 0..300 {
        client.send_command(&["SET", &format!("key{i}"), &i.to_string()]);
    }
    client.expect("+OK\r\n".repeat(300));
    // In order, though they come from three nodes.
    for i in 0..300 {
        client.send_command(&["GET", &format!("key{i}")]);
        client.send_command(&["INCR", &format!("key{i}")]);
    }
    for i in 0..300 {
        assert_eq!(reply(&mut client), Value::Bulk(i.to_string()));
        assert_eq!(reply(&mut client), Value::Integer(i + 1));
    }
    let all: BTreeSet<String> = (0..300).map(|i| format!("key{i}")).collect();
    client.check(&["DBSIZE"], ":300\r\n");
    assert_eq!(names(&ask(&mut client, &["KEYS", "*"])), all);
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let step = ask(&mut client, &["SCAN", &cursor, "COUNT", "7"]);
        found.extend(step.list()[1].list().iter().map(|name| name.text().to_owned()));
        cursor = step.list()[0].text().to_owned();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(found.len(), 300, "each key once");
    assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), all);
    assert!(all.contains(ask(&mut client, &["RANDOMKEY"]).text()));
    client.check(&["SCAN", "99999999999999"], "*2\r\n$1\r\n0\r\n*0\r\n");
    client.check(&["FLUSHALL"], "+OK\r\n");
    client.check(&["DBSIZE"], ":0\r\n");
    client.check(&["RANDOMKEY"], "$-1\r\n");
    client.check(&["KEYS", "*"], "*0\r\n");
}

#[test]
fn keys_of_many_slots_are_put_together_in_order() {
    let (world, _links) = linked(3);
    let mut client = world.nodes[2].connect(1);
    let keys: Vec<String> = (0..100).map(|i| format!("key{i}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let pairs: Vec<&str> = keys.iter().flat_map(|key| [*key, *key]).collect();
    client.check(&[&["MSET"][..], &pairs].concat(), "+OK\r\n");
    let values = ask(&mut client, &[&["MGET", "nobody"][..], &keys, &["key7", ""]].concat());
    let texts: Vec<&str> = values.list()[1..=100].iter().map(Value::text).collect();
    assert_eq!(texts, keys);
    assert_eq!(values.list()[0], Value::Null);
    assert_eq!(values.list()[101..], [Value::Bulk("key7".into()), Value::Null]);
    client.check(&["EXISTS", "key1", "key2", "key1", "nobody"], ":3\r\n");
    client.check(&["TOUCH", "key1", "key2", "nobody"], ":2\r\n");
    client.check(&["DEL", "key1", "key2", "key2"], ":2\r\n");
    client.check(&["UNLINK", "key3", "key4"], ":2\r\n");
    client.check(&["DBSIZE"], ":96\r\n");
    // Of one slot, and atomic, wherever it is.
    for tag in ["{a}", "{b}", "{foo}", "{bar}"] {
        let (one, two) = (format!("{tag}1"), format!("{tag}2"));
        client.check(&["MSETNX", &one, "x", &two, "y"], ":1\r\n");
        client.check(&["RENAME", &one, &two], "+OK\r\n");
        client.check(&["GET", &two], "$1\r\nx\r\n");
    }
    // What is wrong with a command is said where it is executed, and changes nothing else.
    client.send_command(&["INCR", "{foo}2"]);
    client.send_command(&["INCR", "{bar}2"]);
    client.send_command(&["PING"]);
    let not_a_number = "-ERR value is not an integer or out of range\r\n";
    client.expect(format!("{not_a_number}{not_a_number}+PONG\r\n"));
}

#[test]
fn what_is_done_for_others_is_counted_where_it_is_done() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["SET", HIGH, "x"], "+OK\r\n");
    client.check(&["GET", HIGH], "$1\r\nx\r\n");
    client.send_command(&["INCR", HIGH]);
    assert!(client.line().starts_with("-ERR "));
    client.check(&["GET", LOW], "$-1\r\n");
    let stats = |node: usize| world.connect(node).text(&["INFO", "everything"]);
    let (here, there) = (stats(0), stats(1));
    for (words, times) in [("cmdstat_get:calls=1,", 1), ("commands_of_others:3\r\n", 1)] {
        assert_eq!(there.matches(words).count(), times, "{there}");
    }
    let failed = |line: &str| line.starts_with("cmdstat_incr:") && line.contains("failed_calls=1");
    assert!(there.lines().any(failed), "{there}");
    // The node that clients ask counts what they ask.
    assert!(here.contains("cmdstat_get:calls=2,"), "{here}");
    assert!(here.contains("commands_forwarded:3\r\n"), "{here}");
    assert!(here.contains("commands_of_others:0\r\n"), "{here}");
}

#[test]
fn large_values_and_the_newer_protocol_go_along() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    let large = "v".repeat(3 * 1024 * 1024);
    client.check(&["SET", HIGH, &large], "+OK\r\n");
    assert_eq!(ask(&mut client, &["GET", HIGH]), Value::Bulk(large.clone()));
    client.check(&["MSET", LOW, &large, HIGH, &large], "+OK\r\n");
    let both = ask(&mut client, &["MGET", HIGH, LOW]);
    assert_eq!(both.list(), [Value::Bulk(large.clone()), Value::Bulk(large)]);
    client.send_command(&["HELLO", "3"]);
    reply(&mut client);
    client.check(&["GET", "{foo}nobody"], "_\r\n");
    client.check(&["MGET", "{foo}nobody", "{bar}nobody"], "*2\r\n_\r\n_\r\n");
}

#[test]
fn a_fenced_group_is_waited_for() {
    let (world, _links) = linked(2);
    let engine = &world.nodes[1].shared.engine;
    let mut plain = world.nodes[0].connect(1);
    let mut direct = world.connect(1);
    plain.check(&["SET", HIGH, "1"], "+OK\r\n");
    engine.set_fenced(group_of(HIGH), true);
    plain.send_command(&["SET", HIGH, "2"]);
    // Those behind it wait too, and are answered in order.
    plain.send_command(&["SET", LOW, "2"]);
    direct.send_command(&["MGET", HIGH, "{foo}2"]);
    direct.send_command(&["PING"]);
    waiting(&world, 0, 1);
    waiting(&world, 1, 1);
    let mut flusher = world.connect(1);
    flusher.send_command(&["FLUSHALL"]);
    waiting(&world, 1, 2);
    a_while(100);
    plain.check_nothing();
    direct.check_nothing();
    // Other groups are served, and this one can be looked at.
    let beside = |key: &String| group_of(key).number() > group_of(HIGH).number();
    let other = (0..).map(|i| format!("key{i}")).find(beside).expect("a key");
    world.connect(1).check(&["SET", &other, "1"], "+OK\r\n");
    flusher.check_nothing();
    engine.set_fenced(group_of(HIGH), false);
    plain.expect("+OK\r\n+OK\r\n");
    assert_eq!(reply(&mut direct).list().len(), 2);
    assert_eq!(reply(&mut direct), Value::Simple("PONG".into()));
    flusher.expect("+OK\r\n");
}

#[test]
fn a_pause_holds_what_others_forward() {
    let (world, _links) = linked(2);
    let (mut plain, mut other) = (world.nodes[0].connect(1), world.nodes[0].connect(1));
    plain.check(&["SET", HIGH, "1"], "+OK\r\n");
    // Of the node that carries it out, and of the one that is asked.
    for node in [1, 0] {
        let mut operator = world.connect(node);
        operator.check(&["CLIENT", "PAUSE", "600000", "WRITE"], "+OK\r\n");
        plain.send_command(&["INCR", HIGH]);
        waiting(&world, 0, 1);
        other.send_command(&["GET", HIGH]);
        let before = if node == 1 { "1" } else { "2" };
        assert_eq!(reply(&mut other), Value::Bulk(before.into()));
        a_while(100);
        plain.check_nothing();
        operator.check(&["CLIENT", "UNPAUSE"], "+OK\r\n");
        assert_eq!(reply(&mut plain), Value::Integer(2 + i64::from(node == 0)));
    }
}

#[test]
fn nobody_waits_for_another_node_as_long_as_it_is_paused() {
    with_short_wait(|| {
        let (world, _links) = linked(2);
        let mut plain = world.nodes[0].connect(1);
        plain.check(&["SET", HIGH, "1"], "+OK\r\n");
        let mut operator = world.connect(1);
        operator.check(&["CLIENT", "PAUSE", "600000"], "+OK\r\n");
        for words in [&["GET", HIGH][..], &["DBSIZE"]] {
            plain.check(words, "-TRYAGAIN The node that owns the slot is paused\r\n");
        }
        operator.check(&["CLIENT", "UNPAUSE"], "+OK\r\n");
        plain.check(&["DBSIZE"], ":1\r\n");
    });
}

#[test]
fn a_group_that_goes_to_another_node_is_followed() {
    let (world, _links) = linked(2);
    let mut plain = world.nodes[0].connect(1);
    let mut direct = world.connect(1);
    let large = "v".repeat(100_000);
    world.nodes[1].shared.engine.set_fenced(group_of(HIGH), true);
    plain.send_command(&["SET", HIGH, "there"]);
    plain.send_command(&["GET", HIGH]);
    // Its value cannot be read again from the socket.
    direct.send_command(&["SET", HIGH, &large]);
    waiting(&world, 0, 1);
    waiting(&world, 1, 1);
    world.publish(&|_| vec![0]);
    plain.expect("+OK\r\n$5\r\nthere\r\n");
    direct.expect(format!("-MOVED 12182 127.0.0.1:{}\r\n", world.port(0)));
}

#[test]
fn what_may_have_been_carried_out_is_not_sent_again() {
    let (world, links) = linked(2);
    let mut writer = world.nodes[0].connect(1);
    let mut reader = world.nodes[0].connect(1);
    writer.check(&["SET", HIGH, "1"], "+OK\r\n");
    links[1].silence();
    let before = links[1].requests();
    writer.send_command(&["SET", HIGH, "2"]);
    eventually("a request", || links[1].requests() == before + 1);
    reader.send_command(&["GET", HIGH]);
    eventually("a request", || links[1].requests() == before + 2);
    // A failover: another has the group now, empty.
    world.publish(&|_| vec![0]);
    let answer = reply(&mut writer);
    assert!(matches!(&answer, Value::Error(text) if text.starts_with("UNCERTAIN ")), "{answer:?}");
    assert_eq!(reply(&mut reader), Value::Null);
    writer.check(&["SET", HIGH, "3"], "+OK\r\n");
}

#[test]
fn a_dead_node_without_a_successor_is_not_waited_for_longer_than_anybody_else() {
    let (world, links) = linked(2);
    let (mut writer, mut reader) = (world.nodes[0].connect(1), world.nodes[0].connect(1));
    writer.check(&["SET", HIGH, "1"], "+OK\r\n");
    links[1].silence();
    let before = links[1].requests();
    writer.send_command(&["SET", HIGH, "2"]);
    eventually("the write's request", || links[1].requests() > before);
    reader.send_command(&["GET", HIGH]);
    eventually("the read's request", || links[1].requests() > before + 1);
    let away = world.nodes[1].id;
    let halves = |group: Group| vec![usize::from(group.number() >= GROUPS / 2)];
    world.publish_with(&halves, |parts| {
        Arc::make_mut(&mut parts.published).down.insert(away);
    });
    for (client, code) in [(&mut writer, "UNCERTAIN "), (&mut reader, "CLUSTERDOWN ")] {
        let answer = reply(client);
        let told = "the node is down, and no replica has been promoted";
        let is_told =
            matches!(&answer, Value::Error(t) if t.starts_with(code) && t.ends_with(told));
        assert!(is_told, "{answer:?}");
    }
}

#[test]
fn what_was_not_sent_waits_for_who_comes_next() {
    let (world, mut links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["SET", HIGH, "1"], "+OK\r\n");
    links[1].stop();
    let away = world.nodes[1].id;
    eventually("a link that is gone", || links[0].endpoint.ready(away).is_err());
    client.send_command(&["SET", HIGH, "2"]);
    client.send_command(&["DBSIZE"]);
    waiting(&world, 0, 1);
    world.publish(&|_| vec![0]);
    client.expect("+OK\r\n:1\r\n");
}

#[test]
fn nobody_waits_for_ever() {
    with_short_wait(|| {
        // If each command waited separately, `eventually` would give up.
        const COMMANDS: usize = 400;
        let (world, mut links) = linked(2);
        let of_foo = group_of(HIGH);
        links[1].stop();
        let (mut plain, mut direct) = (world.nodes[0].connect(1), world.connect(0));
        let began = monotonic_nanos();
        plain.send_command(&["MGET", LOW, HIGH]);
        let answer = reply(&mut plain);
        assert!(matches!(&answer, Value::Error(t) if t.starts_with("CLUSTERDOWN ")), "{answer:?}");
        world.publish(&move |group| if group == of_foo { vec![] } else { vec![0] });
        for client in [&mut plain, &mut direct] {
            client.send(testkit::resp(&["GET", HIGH]).repeat(COMMANDS));
            client.send_command(&["PING"]);
        }
        for client in [&mut plain, &mut direct] {
            let mut left = COMMANDS;
            eventually("a pipeline that waits once", || {
                client.expect("-CLUSTERDOWN Hash slot not served\r\n");
                left -= 1;
                left == 0
            });
            client.expect("+PONG\r\n");
        }
        let passed_ms = (monotonic_nanos() - began) / 1_000_000;
        // A slow machine cannot break a lower bound.
        assert!(passed_ms >= 2 * SHORT_WAIT_MS, "gave up after {passed_ms} ms");
    });
}

#[test]
fn what_goes_together_travels_together() {
    let (world, links) = linked(2);
    let mut client: Client = world.nodes[0].connect(1);
    client.check(&["SET", HIGH, "0"], "+OK\r\n");
    let before = links[1].requests();
    client.send(testkit::resp(&["INCR", HIGH]).repeat(1000));
    for i in 1..=1000 {
        assert_eq!(reply(&mut client), Value::Integer(i));
    }
    let requests = links[1].requests() - before;
    assert!(requests < 100, "{requests} requests for 1000 commands");
}

#[test]
fn long_answers_come_as_the_client_takes_them() {
    let (world, links) = linked(2);
    let mut client: Client = world.nodes[0].connect(1);
    let (long, count) = ("v".repeat(17 * 1024 * 1024), 2);
    let name = |i: usize| format!("{{{HIGH}}}{i}");
    for i in 0..count {
        client.check(&["SET", &name(i), &long], "+OK\r\n");
    }
    let before = links[1].requests();
    (0..count).for_each(|i| client.send_command(&["GET", &name(i)]));
    assert_eq!(client.line(), format!("${}", long.len()));
    assert_eq!(links[1].requests() - before, 1, "the second value was fetched ahead");
    client.expect(format!("{long}\r\n"));
    for _ in 1..count {
        assert_eq!(reply(&mut client), Value::Bulk(long.clone()));
    }
    client.check(&["PING"], "+PONG\r\n");
}

#[test]
fn a_forwarded_pipeline_is_written_whole_before_it_is_read() {
    let (world, _links) = linked(2);
    let mut client: Client = world.nodes[0].connect(1);
    let page = "p".repeat(6 * 1024 * 1024);
    let answer = format!("${}\r\n{page}\r\n", page.len());
    client.check(&["SET", HIGH, &page], "+OK\r\n");
    for key in [HIGH, LOW] {
        let commands = [&["GET", HIGH][..], &["SET", key, &page], &["GET", key]];
        client.send(commands.map(testkit::resp).concat());
        client.expect(format!("{answer}+OK\r\n{answer}"));
    }
}

#[test]
fn long_lists_come_in_parts() {
    let (world, _links) = linked(3);
    let mut client: Client = world.nodes[0].connect(1);
    let keys: Vec<String> = (0..5000).map(|i| format!("key{i}")).collect();
    let value = |key: &str| format!("{key}-").repeat(200);
    for key in &keys {
        client.send_command(&["SET", key, &value(key)]);
    }
    client.expect("+OK\r\n".repeat(keys.len()));
    let words: Vec<&str> = std::iter::once("MGET").chain(keys.iter().map(String::as_str)).collect();
    let values = ask(&mut client, &words);
    for (key, found) in keys.iter().zip(values.list()) {
        assert_eq!(*found, Value::Bulk(value(key)));
    }
    assert_eq!(values.list().len(), keys.len());
    let all: BTreeSet<String> = keys.iter().filter(|key| key.ends_with('7')).cloned().collect();
    assert_eq!(names(&ask(&mut client, &["KEYS", "*7"])), all);
    client.check(&["PING"], "+PONG\r\n");
}

#[test]
fn a_group_that_moves_away_leaves_the_others_of_its_message_alone() {
    let (world, links) = linked(2);
    let mut client: Client = world.nodes[0].connect(1);
    let other = (0..).map(|i| format!("key{i}"));
    let is_other =
        |key: &String| group_of(key).number() >= GROUPS / 2 && group_of(key) != group_of(HIGH);
    let other = other.into_iter().find(is_other).expect("a key");
    client.check(&["SET", HIGH, "0"], "+OK\r\n");
    links[1].silence();
    let before = links[1].requests();
    client
        .send([testkit::resp(&["SET", HIGH, "1"]), testkit::resp(&["SET", &other, "1"])].concat());
    // A write that has not been sent yet would simply go to its new primary.
    eventually("a request", || links[1].requests() > before);
    waiting(&world, 0, 1);
    let of_high = group_of(HIGH);
    let half = |group: Group| usize::from(group.number() >= GROUPS / 2);
    world.publish(&move |group| vec![if group == of_high { 0 } else { half(group) }]);
    // Who keeps the other one is there, and may still say what came of both.
    a_while(600);
    waiting(&world, 0, 1);
    world.publish(&|_| vec![0]);
    for _ in 0..2 {
        let answer = reply(&mut client);
        assert!(matches!(&answer, Value::Error(t) if t.starts_with("UNCERTAIN ")), "{answer:?}");
    }
}

//! Forwarding between real nodes, whose workers send and execute the commands themselves.

use crabcache_common::clock::boot_millis;
use std::thread;
use testkit::nodes::{Nodes, answered};
use testkit::{Client, eventually, resp};

/// A cluster without replicas. Node 1 has another number of workers than the others.
fn start(sets: &[&str]) -> Nodes {
    let common = ["cluster.replication_factor=1", "server.workers=1"];
    Nodes::start_with(3, &[&common, sets].concat(), (1, "server.workers=3"))
}

/// Keys of which a node is the primary.
fn keys_of(nodes: &Nodes, node: u16) -> impl Iterator<Item = String> + use<> {
    let mut client = nodes.client(node);
    let keys = (0..10_000).map(|i| format!("key:{i}"));
    keys.filter(move |key| answered(&mut client, &["EXISTS", key]).starts_with(':'))
}

fn bulk(value: &str) -> String {
    format!("${}\r\n{value}\r\n", value.len())
}

/// Sends requests and gets replies on both sides of the size at which they take another way.
fn check_own_replies(mut client: Client, key: &str) {
    let counter = format!("{{{key}}}:count");
    for (count, len) in (1..=60).zip([1, 3000, 65_400, 65_600, 20, 300_000].into_iter().cycle()) {
        let value = format!("{key}:{count}:{}", "v".repeat(len));
        client.check(&["SET", key, &value], "+OK\r\n");
        client.check(&["GET", key], &bulk(&value));
        client.send_all(&[["GET", key], ["INCR", &counter], ["INCR", key], ["GET", key]]);
        client.expect(format!("{}:{count}\r\n", bulk(&value)));
        assert!(client.line().starts_with("-ERR value is not an integer"));
        client.expect(bulk(&value));
    }
}

#[test]
fn each_client_gets_its_own_replies_while_workers_are_parked_and_woken() {
    let nodes = start(&[]);
    let ways = [(1, 2), (2, 1), (1, 3)]
        .into_iter()
        .flat_map(|(entry, owner)| keys_of(&nodes, owner).take(3).map(move |key| (entry, key)));
    let clients: Vec<_> = ways
        .map(|(entry, key)| (nodes.plain(entry), key))
        .map(|(client, key)| thread::spawn(move || check_own_replies(client, &key)))
        .collect();
    let (mut admin, mut counts) = (nodes.client(1), ["3", "1", "2"].into_iter().cycle());
    eventually("the clients finish", || {
        admin.check(&["DEBUG", "WORKERS", counts.next().unwrap()], "+OK\r\n");
        clients.iter().all(thread::JoinHandle::is_finished)
    });
    clients.into_iter().for_each(|client| client.join().unwrap());
}

#[test]
fn a_node_whose_only_worker_is_blocked_still_serves_other_nodes() {
    let nodes = start(&["memory.shards=2", "server.script_time=1h"]);
    let in_shard = |shard| {
        let shard_of = |key: &str| cluster::slot::Slot::of(key.as_bytes()).group().number() % 2;
        keys_of(&nodes, 2).find(|key| shard_of(key) == shard).unwrap()
    };
    let (held, free, mut client) = (in_shard(0), in_shard(1), nodes.plain(1));
    (1..=200).for_each(|count| assert_eq!(client.number(&["INCR", &free]), count));
    let script = "redis.log(redis.LOG_WARNING, 'blocking') while true do end";
    let mut blocker = nodes.client(2);
    blocker.send_command(&["EVAL", script, "1", &held]);
    eventually("the script runs", || nodes.said(2).contains("blocking"));
    (201..=400).for_each(|count| assert_eq!(client.number(&["INCR", &free]), count));
    // This node has no channel yet.
    let mut other = nodes.plain(3);
    (401..=600).for_each(|count| assert_eq!(other.number(&["INCR", &free]), count));
}

#[test]
fn a_command_on_many_keys_continues_after_its_own_part_is_synced() {
    let nodes = start(&["wal.policy=sync"]);
    let [own, other] = [1, 2].map(|node| keys_of(&nodes, node).next().unwrap());
    let mut client = nodes.plain(1);
    for _ in 0..20 {
        client.send(format!("MSET {own} a {other} b\nMGET {other} {own}\nDEL {own} {other}\n"));
        client.expect(format!("+OK\r\n*2\r\n{}{}:2\r\n", bulk("b"), bulk("a")));
    }
}

#[test]
fn a_rate_limit_only_slows_a_forwarded_client() {
    let nodes = start(&["guard.wait=200ms"]);
    let (key, mut client) = (keys_of(&nodes, 2).next().unwrap(), nodes.plain(1));
    client.check(&["CONFIG", "SET", "guard.rate_per_address", "50"], "+OK\r\n");
    (1..=100).for_each(|count| assert_eq!(client.number(&["INCR", &key]), count));
}

#[test]
fn a_dead_node_does_not_fail_the_commands_behind_a_long_reply() {
    let mut nodes = start(&[]);
    let [lost, kept] = [2, 3].map(|node| keys_of(&nodes, node).next().unwrap());
    let (mut client, value) = (nodes.plain(1), "v".repeat(300_000));
    // The batches of a connection grow with its first commands.
    (0..8).for_each(|_| client.check(&["SET", &kept, &value], "+OK\r\n"));
    nodes.kill(2);
    client.send_all(&[["GET", &lost], ["GET", &kept], ["DEL", &kept]]);
    assert!(client.line().starts_with("-CLUSTERDOWN"));
    client.expect(bulk(&value) + ":1\r\n");
}

#[test]
fn clients_that_do_not_read_get_no_more_than_the_buffers_hold() {
    let nodes = start(&["memory.max_memory=64MiB"]);
    let (key, value) = (keys_of(&nodes, 3).next().unwrap(), "v".repeat(1 << 20));
    let mut reader = nodes.plain(2);
    reader.check(&["SET", &key, &value], "+OK\r\n");
    let mut clients: Vec<_> = (0..60).map(|_| nodes.plain(2)).collect();
    clients.iter_mut().for_each(|client| client.send_all(&[["GET", &key]; 12]));
    // The others have a turn between any two of these requests.
    for _ in 0..12 {
        reader.check(&["GET", &key], &bulk(&value));
        let list = reader.text(&["CLIENT", "LIST"]);
        let sizes = list.split(' ').filter_map(|it| it.strip_prefix("omem=")?.parse::<u64>().ok());
        let unsent = sizes.reduce(|sum, size| sum + size).unwrap();
        assert!(unsent <= 16 << 20, "{unsent} bytes");
    }
    (0..12).for_each(|_| clients[0].expect(bulk(&value)));
}

/// The number of lines of CLIENT LIST that match.
fn count_clients(admin: &mut Client, is_counted: impl Fn(&str) -> bool) -> usize {
    admin.text(&["CLIENT", "LIST"]).lines().filter(|line| is_counted(line)).count()
}

/// Each of many clients repeats a request for a node that has frozen meanwhile. With its reply, the
/// request has at least 48,000 bytes.
fn check_window(request: impl Fn(&str, &str) -> (Vec<u8>, String)) {
    const CLIENTS: u64 = 300;
    // The window of this node has 2 MiB, and opens again after 250 ms without replies.
    const CLIENTS_PER_WINDOW: u64 = 48;
    let nodes = start(&["memory.max_memory=128MiB"]);
    let [frozen, healthy] = [3, 1].map(|node| keys_of(&nodes, node).next().expect("a key"));
    let (mut other, value) = (nodes.plain(2), "v".repeat(48_000));
    other.check(&["SET", &frozen, &value], "+OK\r\n");
    let mut short = nodes.plain(2);
    short.check(&["GET", &frozen], &bulk(&value));
    let (request, reply) = request(&frozen, &value);
    let mut clients = Vec::from_iter((0..CLIENTS).map(|_| nodes.plain(2)));
    clients.iter_mut().for_each(|client| client.send(&request));
    clients.iter_mut().for_each(|client| client.expect(&reply));

    nodes.pause(3);
    let began_ms = boot_millis();
    clients.iter_mut().for_each(|client| client.send(&request));
    other.send_command(&["SET", &healthy, &value]);
    // Short commands overtake the queue, also after a long reply.
    short.check(&["PING"], "+PONG\r\n");
    short.check(&["APPEND", &healthy, ""], ":");
    let mut admin = nodes.client(2);
    let mut forwarded = || {
        let count = count_clients(&mut admin, |line| line.contains(" flags=b")) as u64;
        let windows = 1 + (boot_millis() - began_ms) / 250;
        assert!(count <= windows * CLIENTS_PER_WINDOW, "{count} clients in {windows} windows");
        count
    };
    let mut first = 0;
    eventually("a full window", || {
        first = forwarded();
        first > 0
    });
    assert!(first < CLIENTS - 10, "short commands have waited for the window");
    eventually("the window opens again", || forwarded() > first + 10);
    nodes.signal(3, "CONT");
    other.expect("+OK\r\n");
    clients.iter_mut().for_each(|client| client.expect(&reply));
}

#[test]
fn long_requests_are_forwarded_one_window_at_a_time() {
    check_window(|key, value| (resp(&["SET", key, value]), "+OK\r\n".into()));
}

#[test]
fn pipelines_are_forwarded_one_window_at_a_time() {
    check_window(|key, value| {
        (resp(&["SET", key, &value[..1000]]).repeat(48), "+OK\r\n".repeat(48))
    });
}

#[test]
fn requests_for_long_replies_are_forwarded_one_window_at_a_time() {
    check_window(|key, value| (resp(&["GET", key]), bulk(value)));
}

#[test]
fn transactions_on_many_slots_are_forwarded_one_window_at_a_time() {
    check_window(|key, value| {
        let commands = [&["MULTI"][..], &["SET", key, value], &["DEL", "other"], &["EXEC"]];
        (commands.map(resp).concat(), "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:0\r\n".into())
    });
}

#[test]
fn values_that_need_several_reads_are_forwarded_one_window_at_a_time() {
    check_window(|key, value| (resp(&["SET", key, &value.repeat(2)]), "+OK\r\n".into()));
}

/// Many clients queue behind a full window, and then stall after this input about a local key.
fn check_stalled_clients(input: impl Fn(&str) -> Vec<u8>) {
    const CLIENTS: usize = 50;
    let nodes = start(&["memory.max_memory=128MiB"]);
    let [frozen, local] = [3, 2].map(|node| keys_of(&nodes, node).next().expect("a key"));
    let (mut admin, value) = (nodes.client(2), "v".repeat(600_000));
    admin.check(&["SET", &local, &value], "+OK\r\n");
    let [mut writers, mut clients] = [4, CLIENTS].map(|count| {
        let mut clients = Vec::from_iter((0..count).map(|_| nodes.plain(2)));
        clients.iter_mut().for_each(|client| client.check(&["PING"], "+PONG\r\n"));
        clients
    });
    let input = input(&local);

    nodes.pause(3);
    writers.iter_mut().for_each(|writer| writer.send_command(&["SET", &frozen, &value]));
    eventually("a full window", || {
        count_clients(&mut admin, |line| line.contains(" flags=b")) == writers.len()
    });
    clients.iter_mut().for_each(|client| client.send(&input));
    let mut admitted = || count_clients(&mut admin, |line| !line.contains(" qbuf=0 "));
    eventually("the window opens again", || admitted() > 0);
    // Each of these requests takes a round of the worker.
    let are_all_admitted = (0..5).any(|_| admitted() == CLIENTS);
    nodes.signal(3, "CONT");
    assert!(are_all_admitted, "stalled clients have filled the window");
}

#[test]
fn clients_that_do_not_read_leave_the_window_free() {
    check_stalled_clients(|key| resp(&["GET", key]).repeat(3000));
}

#[test]
fn slow_uploads_leave_the_window_free() {
    check_stalled_clients(|key| resp(&["SET", key, &"v".repeat(600_000)])[..4000].to_vec());
}

/// A client is admitted with the first half of a request. The second half arrives together with
/// the start of a long command, which must wait for the window again.
fn check_admission_ends(nodes: &Nodes, request: &[u8], reply: &str) {
    let [frozen, local] = [3, 2].map(|node| keys_of(nodes, node).nth(1).expect("a key"));
    let connect = |name: &str| {
        let mut client = nodes.plain(2);
        client.check(&["CLIENT", "SETNAME", name], "+OK\r\n");
        client
    };
    let mut writers = ["first", "second"].map(|name| [name; 4].map(connect));
    let (mut client, mut admin) = (connect("subject"), nodes.client(2));
    let mut count = |name: &str, field: &str| {
        let name = format!(" name={name} ");
        count_clients(&mut admin, |line| line.contains(&name) && line.contains(field))
    };
    let filler = resp(&["SET", &frozen, &"v".repeat(600_000)]);
    let next = resp(&["SET", &local, &"v".repeat(8000)]);
    let (head, tail) = request.split_at(request.len() / 2);

    nodes.pause(3);
    writers[0].iter_mut().for_each(|writer| writer.send(&filler));
    eventually("a full window", || count("first", " flags=b") == 4);
    client.send(head);
    eventually("the client is admitted", || count("subject", " qbuf=0 ") == 0);
    let began_ms = boot_millis();
    writers[1].iter_mut().for_each(|writer| writer.send(&filler));
    eventually("the window is full again", || count("second", " flags=b") == 4);
    client.send([tail, &next[..100]].concat());
    client.expect(reply);
    client.send(&next[100..]);
    client.expect("+OK\r\n");
    let has_opened = boot_millis() - began_ms >= 250 || count("second", " flags=b") < 4;
    nodes.signal(3, "CONT");
    assert!(has_opened, "the next command has overtaken the queue");
}

#[test]
fn the_command_behind_a_forwarded_transaction_waits_for_the_window() {
    let nodes = start(&["memory.max_memory=128MiB"]);
    let (key, value) = (keys_of(&nodes, 1).next().expect("a key"), "v".repeat(8000));
    let request = [&["MULTI"][..], &["SET", &key, &value], &["EXEC"]].map(resp).concat();
    check_admission_ends(&nodes, &request, "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n");
}

#[test]
fn the_command_behind_a_write_that_wakes_a_client_waits_for_the_window() {
    let nodes = start(&["memory.max_memory=128MiB"]);
    let (key, mut consumer) = (keys_of(&nodes, 2).next().expect("a key"), nodes.client(2));
    consumer.send_command(&["BLPOP", &key, "0"]);
    let mut admin = nodes.client(2);
    eventually("a blocked client", || admin.info("blocked_clients") == 1);
    check_admission_ends(&nodes, &resp(&["RPUSH", &key, &"v".repeat(8000)]), ":1\r\n");
}

//! Sends the same commands through every entry point of `dispatch`, and checks that rules, replies
//! and side effects are the same at all of them. Each test runs once for each transport between
//! the nodes, and with tracing on.
//!
//! The intended differences: a script converts replies to Lua and back, and adds its location to
//! errors; a transaction with a refused command is refused as a whole.

use crate::cluster_world::{Value, World, ask, reply};
use crate::links::{Link, Transport, linked_on};
use crabcache_common::metrics::{Failure, Outcomes};
use crabcache_wal::wal::files::{Files, StuckFiles, SystemFiles};
use serde_json::json;
use std::sync::Arc;
use tempfile::TempDir;
use testkit::rest::Http;
use testkit::{Client, eventually, ports, resp};

/// The node that leads the slot of `{foo}`, and the other one.
const OWNER: usize = 1;
const OTHER: usize = 0;
const KEY: &str = "{foo}a";
const CALL: &str = "return redis.pcall(unpack(ARGV))";

/// How a command is sent.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Alone,
    /// Behind a command on a key of the other node, where the port forwards.
    Pipelined,
    /// MULTI, the command and EXEC in one write.
    WholeTransaction,
    /// The same, each after the reply to the one before.
    QueuedTransaction,
    Script,
    ScriptInTransaction,
}

/// Where it is sent.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Port {
    /// The client port of the key's node.
    Direct,
    /// The forwarding port of the key's node.
    OwnForwarding,
    /// The forwarding port of the other node.
    OtherForwarding,
}

#[derive(Clone, Copy, Debug)]
struct Entry(Form, Port);

fn entries() -> Vec<Entry> {
    let mut forms = vec![Form::Alone, Form::Pipelined, Form::WholeTransaction];
    forms.push(Form::QueuedTransaction);
    if cfg!(feature = "scripts") {
        forms.extend([Form::Script, Form::ScriptInTransaction]);
    }
    let ports = [Port::Direct, Port::OwnForwarding, Port::OtherForwarding];
    ports.into_iter().flat_map(|port| forms.iter().map(move |form| Entry(*form, port))).collect()
}

impl Entry {
    /// The node that the client is connected to.
    fn node(self) -> usize {
        if self.1 == Port::OtherForwarding { OTHER } else { OWNER }
    }

    fn connect(self, world: &World) -> Client {
        match self.1 {
            Port::Direct => world.nodes[OWNER].connect(0),
            Port::OwnForwarding => world.nodes[OWNER].connect(1),
            Port::OtherForwarding => world.nodes[OTHER].connect(1),
        }
    }

    /// Sends a command without waiting for the reply that [`Entry::receive`] reads.
    fn send(self, client: &mut Client, command: &[&str]) {
        let script = [&["EVAL", CALL, "1", KEY], command].concat();
        let mut queue = |words: &[&str]| {
            client.check(&["MULTI"], "+OK\r\n");
            ask(client, words);
            client.send_command(&["EXEC"]);
        };
        match self.0 {
            Form::QueuedTransaction => queue(command),
            Form::ScriptInTransaction => queue(&script),
            Form::Alone => client.send_command(command),
            Form::Script => client.send_command(&script),
            Form::Pipelined => {
                let first = if self.1 == Port::Direct { "{foo}unused" } else { "bar" };
                client.send([resp(&["TYPE", first]), resp(command)].concat());
            }
            Form::WholeTransaction => {
                client.send([resp(&["MULTI"]), resp(command), resp(&["EXEC"])].concat());
            }
        }
    }

    /// The reply to the command, without the replies around it.
    fn receive(self, client: &mut Client) -> Value {
        let before = match self.0 {
            Form::Pipelined => 1,
            Form::WholeTransaction => 2,
            _ => 0,
        };
        client.skip(before);
        match (self.0, reply(client)) {
            (Form::Alone | Form::Pipelined | Form::Script, value) => value,
            (_, Value::Array(mut replies)) if replies.len() == 1 => replies.remove(0),
            (_, refusal) => refusal,
        }
    }

    fn run(self, client: &mut Client, command: &[&str]) -> Value {
        self.send(client, command);
        self.receive(client)
    }
}

fn cluster(transport: Transport, sets: &[&str]) -> (World, Vec<Link>) {
    linked_on(2, transport, sets, Arc::new(SystemFiles))
}

/// A cluster under `wal.policy = sync`, whose syncs can be held up.
fn cluster_with_log(transport: Transport) -> (TempDir, StuckFiles, World, Vec<Link>) {
    let directory = tempfile::tempdir().expect("a directory");
    let data = format!("data.dir={}/{{node}}", directory.path().display());
    let disk = StuckFiles::new(Arc::new(SystemFiles));
    let files: Arc<dyn Files> = Arc::new(disk.clone());
    let (world, links) = linked_on(2, transport, &["wal.policy=sync", &data], files);
    let mut admin = world.nodes[OWNER].connect(1);
    eventually("loaded nodes", || ask(&mut admin, &["DBSIZE"]) == Value::Integer(0));
    (directory, disk, world, links)
}

/// A number from the outcomes of database 0, for each node.
fn outcomes(world: &World, number: fn(&Outcomes) -> u64) -> [u64; 2] {
    [0, 1].map(|node| number(&world.nodes[node].shared.metrics.pulse().databases[0]))
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// A command that prepares the key, and the command under test.
const COMMANDS: &[(&str, &str)] = &[
    ("SET {foo}a 1", "GET {foo}a"),
    ("SET {foo}a 1", "SET {foo}a 2 EX 1000"),
    ("SET {foo}a x", "INCR {foo}a"),
    ("SET {foo}a 1", "LPUSH {foo}a x"),
    ("SET {foo}a 1", "MGET {foo}a {foo}b"),
    ("SET {foo}a 1", "DEL {foo}a {foo}b"),
    ("SET {foo}a 1", "RENAME {foo}a {foo}b"),
    ("SET {foo}a 1", "EXPIRE {foo}a 1000"),
    ("RPUSH {foo}a x y", "LMOVE {foo}a {foo}b LEFT RIGHT"),
    ("HSET {foo}a f 1", "HINCRBY {foo}a f 2"),
    ("SADD {foo}a x", "SREM {foo}a x"),
];

/// Everything that a command is seen to do on the node of its keys.
#[derive(Debug, PartialEq)]
struct Effects {
    reply: Value,
    keys: [Value; 2],
    /// Keyspace notifications and invalidations.
    messages: Vec<Value>,
    /// The calls and failed calls in INFO commandstats.
    counts: [u64; 2],
}

fn counts(admin: &mut Client, command: &str) -> [u64; 2] {
    let info = admin.text(&["INFO", "commandstats"]);
    let prefix = format!("cmdstat_{}:", command.to_lowercase());
    let line = info.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap_or_default();
    ["calls=", "failed_calls="].map(|name| {
        let field = line.split(',').find_map(|field| field.strip_prefix(name));
        field.map_or(0, |number| number.parse().expect("a number"))
    })
}

/// Receives the keyspace notifications and invalidations of the owner.
fn listener(world: &World) -> (Client, String) {
    let mut client = world.connect(OWNER);
    let Value::Integer(id) = ask(&mut client, &["CLIENT", "ID"]) else { panic!("no ID") };
    for channel in ["__redis__:invalidate", "__keyspace@0__:{foo}a", "__keyspace@0__:{foo}b", "end"]
    {
        ask(&mut client, &["SUBSCRIBE", channel]);
    }
    (client, id.to_string())
}

fn messages(listener: &mut Client, admin: &mut Client) -> Vec<Value> {
    ask(admin, &["PUBLISH", "end", ""]);
    let all = std::iter::repeat_with(|| reply(listener));
    all.take_while(|message| message.list()[1].text() != "end").collect()
}

fn effects(world: &World, entry: Entry, commands: (&str, &str)) -> Effects {
    effects_of(world, commands, |command| entry.run(&mut entry.connect(world), command))
}

fn effects_of(
    world: &World,
    (prepare, command): (&str, &str),
    run: impl FnOnce(&[&str]) -> Value,
) -> Effects {
    let (mut admin, mut tracker) = (world.connect(OWNER), world.connect(OWNER));
    let (mut listener, id) = listener(world);
    ask(&mut admin, &["DEL", KEY, "{foo}b"]);
    ask(&mut admin, &words(prepare));
    tracker.check(&["CLIENT", "TRACKING", "ON", "REDIRECT", &id], "+OK\r\n");
    ask(&mut tracker, &["EXISTS", KEY]);
    messages(&mut listener, &mut admin);

    let command = words(command);
    let before = counts(&mut admin, command[0]);
    let reply = run(&command);
    let after = counts(&mut admin, command[0]);
    let mut messages = messages(&mut listener, &mut admin);
    // The order of a notification and an invalidation is not defined.
    messages.sort_by_key(|message| message.list()[1].text().starts_with("__redis__"));
    let keys = [KEY, "{foo}b"].map(|key| ask(&mut admin, &["TYPE", key]));
    Effects { reply, keys, messages, counts: [0, 1].map(|i| after[i] - before[i]) }
}

fn replies_and_side_effects_are_the_same(transport: Transport) {
    // Keyspace notifications keep commands off the fast paths.
    for events in ["", "KA"] {
        let (world, _links) = cluster(transport, &[&format!("server.keyspace_events={events}")]);
        for command in COMMANDS {
            let expected = effects(&world, Entry(Form::Alone, Port::Direct), *command);
            assert_eq!(expected.counts[0], 1, "{command:?}");
            let is_change = !expected.messages.is_empty();
            assert_eq!(is_change, expected.counts[1] == 0 && !command.1.contains("GET "));
            for entry in entries() {
                assert_eq!(effects(&world, entry, *command), expected, "{entry:?} {command:?}");
            }
        }
    }
}

/// Executes a command at one of the REST API's endpoints.
fn over_http(port: u16, endpoint: &str, command: &[&str]) -> Value {
    fn convert(json: &serde_json::Value) -> Value {
        match json {
            serde_json::Value::String(text) if text == "OK" => Value::Simple(text.clone()),
            serde_json::Value::String(text) => Value::Bulk(text.clone()),
            serde_json::Value::Array(elements) => {
                Value::Array(elements.iter().map(convert).collect())
            }
            other => other.as_i64().map_or(Value::Null, Value::Integer),
        }
    }
    let body = if endpoint.is_empty() { json!(command) } else { json!([command]) };
    let line = format!("POST /v1/commands{endpoint}");
    let json = Http::connect(port).call(&line, &[], body.to_string()).json();
    let json = json.get(0).unwrap_or(&json);
    json["error"].as_str().map_or_else(|| convert(&json["result"]), |it| Value::Error(it.into()))
}

fn the_rest_api_has_the_same_rules_replies_and_side_effects(transport: Transport) {
    // `{node}` replaces the last digit of the port.
    let tens = ports::reserve(&Vec::from_iter(0..11)).div_ceil(10);
    let (world, _links) =
        cluster(transport, &[&format!("api.port={tens}{{node}}"), "server.keyspace_events=KA"]);
    let entries = [OWNER, OTHER].into_iter().flat_map(|node| {
        ["", "/pipeline", "/multi-exec"].map(|endpoint| (tens * 10 + node as u16, endpoint))
    });
    for command in COMMANDS {
        let expected = effects(&world, Entry(Form::Alone, Port::Direct), *command);
        for (port, endpoint) in entries.clone() {
            let found = effects_of(&world, *command, |words| over_http(port, endpoint, words));
            assert_eq!(found, expected, "{port} {endpoint} {command:?}");
        }
    }
    world.connect(OWNER).check(&["CONFIG", "SET", "server.validation", "strict"], "+OK\r\n");
    world.nodes[OWNER].shared.status.set_full(true);
    for (port, endpoint) in entries {
        for (command, error) in [(["GETDEL", "{foo}\u{1}"], "not allowed"), (["INCR", KEY], "OOM")]
        {
            let refusal = over_http(port, endpoint, &command);
            let Value::Error(text) = &refusal else { panic!("{port} {endpoint}: {refusal:?}") };
            assert!(text.contains(error) || text.starts_with("EXECABORT"), "{endpoint}: {text}");
        }
    }
    assert_eq!(outcomes(&world, Outcomes::failed_total), [3, 3]);
}

fn a_rule_about_keys_holds_on_the_node_that_executes(transport: Transport) {
    let (world, _links) = cluster(transport, &[]);
    let (mut admin, key) = (world.connect(OWNER), "{foo}\u{1}");
    admin.check(&["CONFIG", "SET", "server.validation", "strict"], "+OK\r\n");
    for entry in entries() {
        for command in [&["SET", key, "1"][..], &["MSET", KEY, "1", key, "1"]] {
            let refusal = entry.run(&mut entry.connect(&world), command);
            let Value::Error(text) = &refusal else { panic!("{entry:?}: {refusal:?}") };
            let is_refusal = ["ERR key is not allowed", "EXECABORT"].map(|s| text.starts_with(s));
            assert!(is_refusal.contains(&true), "{entry:?}: {text}");
        }
    }
    admin.check(&["DBSIZE"], ":0\r\n");
}

fn a_full_node_refuses_writes_that_need_memory_but_not_deletions(transport: Transport) {
    let (world, _links) = cluster(transport, &[]);
    world.nodes[OWNER].shared.status.set_full(true);
    for entry in entries() {
        let client = &mut entry.connect(&world);
        let refusal = entry.run(client, &["SET", KEY, "1"]);
        let Value::Error(text) = &refusal else { panic!("{entry:?}: {refusal:?}") };
        assert!(text.contains("OOM") || text.starts_with("EXECABORT"), "{entry:?}: {text}");
        assert_eq!(entry.run(client, &["DEL", KEY]), Value::Integer(0), "{entry:?}");
    }
}

fn a_failure_counts_once_on_the_node_of_its_client(transport: Transport) {
    let (world, _links) = cluster(transport, &[]);
    world.connect(OWNER).check(&["SET", KEY, "1"], "+OK\r\n");
    world.nodes[OWNER].shared.status.set_full(true);
    let redirect = ask(&mut world.connect(OTHER), &["GET", KEY]);
    assert!(matches!(redirect, Value::Error(_)));
    let mut expected = [0, 0];
    for entry in entries() {
        let client = &mut entry.connect(&world);
        for command in [&["LLEN", KEY][..], &["SET", KEY, "2"]] {
            assert!(matches!(entry.run(client, command), Value::Error(_)), "{entry:?}");
        }
        expected[entry.node()] += 1;
        assert_eq!(outcomes(&world, |it| it.failed(Failure::OutOfMemory)), expected, "{entry:?}");
        assert_eq!(outcomes(&world, Outcomes::failed_total), expected, "{entry:?}");
    }
}

fn a_busy_or_loading_node_fails_commands_but_probes_do_not_count(transport: Transport) {
    let (world, _links) = cluster(transport, &[]);
    let (mut client, status) = (world.connect(OWNER), &world.nodes[OWNER].shared.status);
    for is_busy in [true, false] {
        status.set_busy(is_busy);
        status.set_loading(!is_busy);
        ask(&mut client, &["PING"]);
        ask(&mut client, &["GET", KEY]);
    }
    status.set_loading(false);
    assert_eq!(outcomes(&world, |it| it.failed(Failure::Busy))[OWNER], 1);
    assert_eq!(outcomes(&world, |it| it.failed(Failure::Loading))[OWNER], 1);
}

fn a_wait_for_the_disk_is_reported_before_it_ends(transport: Transport) {
    let (_directory, disk, world, _links) = cluster_with_log(transport);
    let log = world.nodes[OWNER].shared.log.as_ref().expect("a log");
    let (stuck, mut expected) = (disk.stick(), [0, 0]);
    let mut clients = Vec::new();
    for entry in entries() {
        let mut client = entry.connect(&world);
        entry.send(&mut client, &["INCR", KEY]);
        expected[entry.node()] += 1;
        clients.push((entry, client));
    }
    eventually("waiting clients", || outcomes(&world, |it| it.waiting) == expected);
    assert!(outcomes(&world, |it| it.oldest_wait_ms).iter().all(|ms| *ms >= 1000));
    eventually("an old write", || log.unlogged_ms() >= 1000);
    drop(stuck);
    for (entry, client) in &mut clients {
        entry.receive(client);
    }
    eventually("no waiting client", || outcomes(&world, |it| it.waiting) == [0, 0]);
    eventually("no old write", || log.unlogged_ms() == 0);
    let delayed = outcomes(&world, |it| it.delayed);
    assert!(delayed[0] >= expected[0] && delayed[1] >= expected[1], "{delayed:?}");
}

fn requested_waits_are_not_reported(transport: Transport) {
    let (_directory, disk, world, _links) = cluster_with_log(transport);
    let failed_while_loading = outcomes(&world, Outcomes::failed_total);
    let mut clients = Vec::new();
    let mut send = |command: &str| {
        for port in [Port::Direct, Port::OtherForwarding] {
            let mut client = Entry(Form::Alone, port).connect(&world);
            client.send_command(&words(command));
            clients.push(client);
        }
    };
    send("BLPOP {foo}list 0");
    send("WAIT 9 0");
    world.connect(OWNER).check(&["CLIENT", "PAUSE", "600000", "WRITE"], "+OK\r\n");
    send("SET {foo}a 1");
    // A later wait for the disk shows when the earlier waits would have been reported.
    let _stuck = disk.stick();
    let mut last = world.connect(OTHER);
    last.send_command(&["SET", "bar", "1"]);
    let log = world.nodes[OTHER].shared.log.as_ref().expect("a log");
    eventually("an old write", || log.unlogged_ms() >= 2500);
    assert_eq!(outcomes(&world, |it| it.waiting)[OWNER], 0);
    eventually("no further waiting client", || outcomes(&world, |it| it.waiting)[OTHER] <= 1);
    assert_eq!(outcomes(&world, Outcomes::failed_total), failed_while_loading);
}

fn no_touch_applies(transport: Transport) {
    let sets = ["memory.max_items=10", "memory.shards=1", "memory.policy=allkeys-lru"];
    let (world, _links) = cluster(transport, &sets);
    let mut admin = world.connect(OWNER);
    for entry in entries() {
        for (mode, survives) in [("ON", ":0\r\n"), ("OFF", ":1\r\n")] {
            admin.check(&["FLUSHALL"], "+OK\r\n");
            for name in 'a'..='j' {
                admin.check(&["SET", &format!("{{foo}}{name}"), "1"], "+OK\r\n");
            }
            let client = &mut entry.connect(&world);
            client.check(&["CLIENT", "NO-TOUCH", mode], "+OK\r\n");
            assert_eq!(entry.run(client, &["GET", KEY]), Value::Bulk("1".into()));
            admin.check(&["SET", "{foo}new", "1"], "+OK\r\n");
            admin.send_command(&["EXISTS", KEY]);
            assert_eq!(admin.line() + "\r\n", survives, "{entry:?}, NO-TOUCH {mode}");
        }
    }
}

fn replies_wait_for_the_log(transport: Transport) {
    let (_directory, disk, world, _links) = cluster_with_log(transport);
    let mut admin = world.nodes[OWNER].connect(1);
    let engine = &world.nodes[OWNER].shared.engine;
    let group = engine.key(KEY.as_bytes()).group();
    let flushes = [Port::Direct, Port::OwnForwarding, Port::OtherForwarding]
        .map(|port| (Entry(Form::Alone, port), &["FLUSHALL"][..]));
    let writes = entries()
        .into_iter()
        .flat_map(|entry| [(entry, &["INCR", KEY][..]), (entry, &["DEL", KEY, "{foo}b"][..])]);
    for (entry, command) in writes.chain(flushes) {
        admin.check(&["SET", KEY, "1"], "+OK\r\n");
        let (client, before) = (&mut entry.connect(&world), engine.log_seq(group));
        let stuck = disk.stick();
        entry.send(client, command);
        eventually("a write that is not durable", || engine.log_seq(group) > before);
        eventually("a sync that is held up", || stuck.holds_a_sync());
        // A round trip between the nodes, in which a reply that does not wait would arrive.
        ask(&mut world.nodes[OTHER].connect(1), &["WATCH", KEY]);
        let early =
            if entry.0 == Form::WholeTransaction { "+OK\r\n+QUEUED\r\n" } else { "+none\r\n" };
        let mut arrived = [0; 64];
        client.stream().set_nonblocking(true).expect("a socket");
        let len = client.stream().peek(&mut arrived).unwrap_or(0);
        assert!(early.as_bytes().starts_with(&arrived[..len]), "{entry:?} {command:?}");
        client.stream().set_nonblocking(false).expect("a socket");
        drop(stuck);
        assert!(!matches!(entry.receive(client), Value::Error(_)), "{entry:?} {command:?}");
    }
}

fn a_blocked_client_is_served_before_the_next_command_of_its_waker(transport: Transport) {
    let (world, _links) = cluster(transport, &[]);
    let blocked = &world.nodes[OWNER].shared.metrics.worker(0).connections_blocked;
    for entry in entries() {
        let mut waiter = world.connect(OWNER);
        eventually("no blocked client", || blocked.get() == 0);
        waiter.send_command(&["BLPOP", KEY, "0"]);
        eventually("a blocked client", || blocked.get() == 1);
        let client = &mut entry.connect(&world);
        entry.send(client, &["RPUSH", KEY, "job"]);
        client.send_command(&["LPOP", KEY]);
        assert_eq!(entry.receive(client), Value::Integer(1), "{entry:?}");
        assert_eq!(reply(client), Value::Null, "{entry:?}");
        assert_eq!(reply(&mut waiter).list()[1].text(), "job");
    }
}

fn a_blocked_command_is_counted_and_notified_once(transport: Transport) {
    let (world, _links) = cluster(transport, &["server.keyspace_events=KA"]);
    let (mut admin, (mut listener, _)) = (world.connect(OWNER), listener(&world));
    for port in [Port::Direct, Port::OwnForwarding, Port::OtherForwarding] {
        let mut waiter = Entry(Form::Alone, port).connect(&world);
        let node = if port == Port::OtherForwarding { OTHER } else { OWNER };
        let (mut stats, metrics) = (world.connect(node), &world.nodes[node].shared.metrics);
        let before = counts(&mut stats, "blpop")[0];
        waiter.send_command(&["BLPOP", KEY, "0"]);
        eventually("a blocked client", || metrics.worker(0).connections_blocked.get() == 1);
        admin.check(&["RPUSH", KEY, "job"], ":1\r\n");
        assert_eq!(reply(&mut waiter).list()[1].text(), "job");
        let messages = messages(&mut listener, &mut admin);
        let events: Vec<&str> = messages.iter().map(|message| message.list()[2].text()).collect();
        assert_eq!(events, ["rpush", "lpop", "del"], "{port:?}");
        assert_eq!(counts(&mut stats, "blpop")[0], before + 1, "{port:?}");
    }
}

fn a_pipeline_feeds_blocked_clients_without_a_sync_for_each(transport: Transport) {
    let (_directory, disk, world, _links) = cluster_with_log(transport);
    let blocked = &world.nodes[OWNER].shared.metrics.worker(0).connections_blocked;
    let engine = &world.nodes[OWNER].shared.engine;
    let group = engine.key(KEY.as_bytes()).group();
    for port in [Port::Direct, Port::OtherForwarding] {
        let mut waiters = [1, 2, 3].map(|count| {
            let mut waiter = world.connect(OWNER);
            waiter.send_command(&["BLPOP", KEY, "0"]);
            eventually("a blocked client", || blocked.get() == count);
            waiter
        });
        let mut producer = Entry(Form::Alone, port).connect(&world);
        // Batches of a new connection are short at first.
        producer.send(resp(&["TYPE", KEY]).repeat(16));
        producer.skip(16);
        let (stuck, before) = (disk.stick(), engine.log_seq(group).0);
        producer.send(["a", "b", "c"].map(|job| resp(&["RPUSH", KEY, job])).concat());
        eventually("all pushes and pops", || engine.log_seq(group).0 >= before + 6);
        drop(stuck);
        producer.skip(3);
        for (waiter, job) in waiters.iter_mut().zip(["a", "b", "c"]) {
            assert_eq!(reply(waiter).list()[1].text(), job, "{port:?}");
        }
    }
}

/// Defines the tests `lanes::NAME`, `calls::NAME` and `traced::NAME` for each function.
macro_rules! on_all_transports {
    ($($test:ident,)*) => {
        mod lanes {
            $(#[test] fn $test() { super::$test(super::Transport::Lanes) })*
        }
        mod calls {
            $(#[test] fn $test() { super::$test(super::Transport::Calls) })*
        }
        mod traced {
            $(#[test] fn $test() { super::$test(super::Transport::Traced) })*
        }
    };
}

on_all_transports! {
    replies_and_side_effects_are_the_same,
    the_rest_api_has_the_same_rules_replies_and_side_effects,
    a_rule_about_keys_holds_on_the_node_that_executes,
    a_full_node_refuses_writes_that_need_memory_but_not_deletions,
    a_failure_counts_once_on_the_node_of_its_client,
    a_busy_or_loading_node_fails_commands_but_probes_do_not_count,
    a_wait_for_the_disk_is_reported_before_it_ends,
    requested_waits_are_not_reported,
    no_touch_applies,
    replies_wait_for_the_log,
    a_blocked_client_is_served_before_the_next_command_of_its_waker,
    a_blocked_command_is_counted_and_notified_once,
    a_pipeline_feeds_blocked_clients_without_a_sync_for_each,
}

//! What clients make a node keep for them is counted, is bounded, and harms no other client.

use std::io::Read;
use testkit::certificates::Pki;
use testkit::ports::free_port;
use testkit::replies::Reply;
use testkit::{Client, Node, eventually, resp};

const OK: &str = "+OK\r\n";
const MIB: u64 = 1 << 20;

/// Its tables of clients may take 16 MiB, or a part of that.
fn start(sets: &[&str]) -> Node {
    Node::start(&[&["memory.max_memory=64MiB", "server.workers=2"], sets].concat())
}

fn long_name(number: usize) -> String {
    format!("{number:030000}")
}

fn error_of(reply: Reply) -> Option<String> {
    if let Reply::Error(text) = reply { Some(text) } else { None }
}

#[test]
fn tracked_names_count_and_go_with_their_client() {
    let node = start(&[]);
    let (mut reader, mut admin) = (node.connect(), node.connect());
    reader.check(&["CLIENT", "TRACKING", "ON"], OK);
    (0..1000).for_each(|i| reader.check(&["EXISTS", &long_name(i)], ":0\r\n"));
    let bytes = admin.info("mem_tracking");
    assert!((7 * MIB..=8 * MIB).contains(&bytes) && admin.info("used_memory") + 100 >= bytes);
    let insight = admin.text(&["CRABCACHE", "INSIGHT"]);
    assert!(insight.contains(&format!("\"tracking_bytes\":{bytes},")), "{insight}");
    drop(reader);
    eventually("an empty table", || {
        admin.info("mem_tracking") + admin.info("tracking_total_keys") == 0
    });
}

#[test]
fn too_many_prefixes_are_refused_and_overlaps_are_found_among_many() {
    let node = start(&[]);
    let mut client = node.connect();
    let mut track = |names: Vec<String>| {
        let prefixes = names.iter().flat_map(|name| ["PREFIX", name]);
        let words: Vec<&str> =
            ["CLIENT", "TRACKING", "ON", "BCAST"].into_iter().chain(prefixes).collect();
        error_of(client.run(&words))
    };
    let refusal = track((0..200).map(long_name).collect()).expect("an error");
    assert!(refusal.contains("too many prefixes") && refusal.contains("memory.max_memory"));
    assert_eq!(track((0..10_000).map(|i| format!("{i}:")).collect()), None);
    for (new, other) in [("77", "77:"), ("77:a", "77:"), ("77:", "77:")] {
        let refusal = track(vec!["x".into(), new.into()]).expect("an error");
        assert!(refusal.contains(&format!("'{new}' overlaps with an existing prefix '{other}'")));
    }
    assert_eq!(track(vec!["77a".into()]), None);
}

#[test]
fn a_client_that_watches_too_much_is_refused_alone() {
    let node = start(&[]);
    let (mut greedy, mut other) = (node.connect(), node.connect());
    let refusal = (0..1000).find_map(|i| error_of(greedy.run(&["WATCH", &long_name(i)])));
    assert!(refusal.expect("an error").contains("an eighth of memory.max_memory"));
    assert!((8 * MIB..12 * MIB).contains(&other.info("mem_watches")));
    greedy.check(&["WATCH", &long_name(0)], OK);
    (0..20).for_each(|i| other.check(&["WATCH", &long_name(i)], OK));
    assert_eq!(other.info("watching_clients"), 2);
    drop(greedy);
    other.check(&["UNWATCH"], OK);
    eventually("no watches", || other.info("mem_watches") + other.info("watching_clients") == 0);
}

#[test]
fn watching_a_key_again_is_ignored() {
    let node = start(&[]);
    let (mut client, mut writer) = (node.connect(), node.connect());
    let names: Vec<String> = (0..100).map(|i| format!("stock:{i}")).collect();
    let watch = format!("WATCH {}\r\n", names.join(" "));
    client.send(watch.repeat(700));
    client.expect(OK.repeat(700));
    assert!(client.text(&["CLIENT", "INFO"]).contains(" watch=100 "));
    writer.check(&["SET", "stock:7", "1"], OK);
    client.send(watch + "MULTI\r\nEXEC\r\n");
    client.expect("+OK\r\n+OK\r\n*-1\r\n");
}

#[test]
fn a_client_that_waits_for_too_many_keys_is_refused_alone() {
    let node = start(&[]);
    let (mut greedy, mut other) = (node.connect(), node.connect());
    let words =
        [vec!["BLPOP".into()], (0..150).map(long_name).collect(), vec!["0".into()]].concat();
    let refusal = error_of(greedy.run(&words)).expect("an error");
    assert!(refusal.contains("too many keys to wait for") && refusal.contains("memory.max_memory"));
    other.send_command(&["BLPOP", &long_name(0), "0"]);
    eventually("a blocked client", || greedy.info("mem_blocked") > 60_000);
    greedy.check(&["LPUSH", &long_name(0), "job"], ":1\r\n");
    other.expect(resp(&[&long_name(0), "job"]));
    eventually("no blocked client", || greedy.info("mem_blocked") == 0);
}

fn subscribe(mut client: Client, channel: &str) -> Client {
    client.send_command(&["SUBSCRIBE", channel]);
    client.skip(6);
    client
}

#[test]
fn the_subscriber_with_the_largest_backlog_is_disconnected_at_the_limit_of_the_node() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("node.sock");
    let socket = format!("server.unix_socket={}", path.display());
    let node = start(&[&socket, "server.write_timeout=0s"]);
    // The buffers of Unix sockets have a fixed size.
    let [mut idle, mut slow] = ["a", "b"].map(|name| subscribe(Client::connect_unix(&path), name));
    let (mut reader, mut writer, text) =
        (subscribe(node.connect(), "a"), node.connect(), "x".repeat(10_000));
    (0..100).for_each(|_| writer.check(&["PUBLISH", "b", &text], ":1\r\n"));
    let message = resp(&["message", "a", &text]);
    let is_disconnected = (0..2000).any(|_| {
        let count = writer.number(&["PUBLISH", "a", &text]);
        reader.expect(&message);
        assert!(writer.info("mem_messages") < 9 * MIB);
        count == 1
    });
    assert!(is_disconnected);
    let all = idle.rest();
    let end = String::from_utf8_lossy(&all[all.len() / message.len() * message.len()..]);
    assert!(end.starts_with("-ERR Too many unread") && end.contains("memory.max_memory"), "{end}");
    slow.expect(resp(&["message", "b", &text]).repeat(100));
}

#[test]
fn replies_follow_earlier_messages_that_the_socket_has_not_taken() {
    let (pki, port) = (Pki::new(), free_port());
    let sets = [pki.settings(), vec![format!("tls.port={port}")]].concat();
    let node = Node::start(&sets.iter().map(String::as_str).collect::<Vec<_>>());
    let (mut plain, mut tls) = (subscribe(node.connect(), "a"), pki.connect(port, None));
    tls.check(&["SUBSCRIBE", "a"], "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n");
    // Copied, referenced and large messages, together more than a socket takes.
    let lengths = [8, 900, 1100, 9000, 20_000, 70_000].into_iter().cycle().take(900);
    let texts: Vec<String> =
        lengths.enumerate().map(|(i, len)| format!("{i:04}").repeat(len / 4)).collect();
    let mut writer = node.connect();
    texts.iter().for_each(|text| writer.check(&["PUBLISH", "a", text], ":2\r\n"));
    assert!(writer.info("mem_messages") > MIB);
    plain.send("PING\r\n");
    tls.send("PING\r\n");
    let mut expected: Vec<u8> =
        texts.iter().flat_map(|text| resp(&["message", "a", text])).collect();
    expected.extend(resp(&["pong", ""]));
    for socket in [plain.stream() as &mut dyn Read, &mut tls.0] {
        let mut received = vec![0; expected.len()];
        socket.read_exact(&mut received).expect("all messages");
        assert!(received == expected);
    }
}

#[test]
fn a_burst_of_invalidations_events_or_monitor_lines_disconnects_nobody() {
    let node = start(&["server.keyspace_events=E$"]);
    let kinds = [
        ("HELLO 3\r\nCLIENT TRACKING ON BCAST\r\nECHO begun\r\n", "begun"),
        ("SUBSCRIBE __keyevent@0__:set\r\n", ":1"),
        ("MONITOR\r\n", "+OK"),
    ];
    let mut clients = Vec::new();
    for (commands, last) in kinds.into_iter().flat_map(|kind| [kind; 100]) {
        let mut client = node.connect();
        client.send(commands);
        while client.line() != last {}
        clients.push(client);
    }
    // Copies for all clients would take 27 MB.
    let names: Vec<String> = (0..3).map(long_name).collect();
    let sets = names.iter().map(|name| format!("SET {name} 1\r\n")).collect::<String>();
    let mut writer = node.connect();
    writer.send(format!("MULTI\r\n{sets}EXEC\r\n"));
    writer.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n+OK\r\n+OK\r\n+OK\r\n");
    for client in &mut clients {
        names.iter().for_each(|name| while !client.line().contains(name) {});
    }
}

/// A node with one worker, and the path of its Unix socket, whose buffers have a fixed size.
fn start_with_socket(sets: &[&str]) -> (Node, std::path::PathBuf, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("node.sock");
    let socket = format!("server.unix_socket={}", path.display());
    (start(&[&[&socket, "server.workers=1"], sets].concat()), path, directory)
}

#[test]
fn a_blocked_client_that_does_not_read_lets_the_next_one_take_its_turn() {
    let (node, path, _directory) = start_with_socket(&[]);
    let (mut writer, text) = (node.connect(), "x".repeat(500_000));
    writer.check(&["XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM"], OK);
    let read = "XREADGROUP GROUP group consumer BLOCK 0 COUNT 1 STREAMS stream >\r\n";
    for (wait, write) in [("BLPOP list 0\r\n", "RPUSH list"), (read, "XADD stream * field")] {
        let (mut stalled, mut next) = (Client::connect_unix(&path), node.connect());
        stalled.send(format!("HELLO 3\r\nSUBSCRIBE news\r\n{wait}"));
        eventually("one blocked client", || writer.info("blocked_clients") == 1);
        next.send(wait);
        eventually("two blocked clients", || writer.info("blocked_clients") == 2);
        (0..6).for_each(|_| _ = writer.number(&["PUBLISH", "news", &text]));
        for (client, job) in [(&mut next, "first"), (&mut stalled, "second")] {
            writer.run(&format!("{write} {job}").split(' ').collect::<Vec<_>>());
            while client.line() != job {}
        }
    }
}

#[test]
fn a_subscriber_that_has_caught_up_is_no_longer_stalled() {
    let (node, path, _directory) = start_with_socket(&["server.subscriber_limit=1MiB"]);
    let (mut reader, mut writer) = (subscribe(Client::connect_unix(&path), "a"), node.connect());
    let (large, small) = ("x".repeat(2_000_000), "y".repeat(8000));
    writer.check(&["PUBLISH", "a", &large], ":1\r\n");
    reader.expect(resp(&["message", "a", &large]));
    let script = "for i = 1, 140 do redis.call('publish', 'a', ARGV[1]) end return 1";
    writer.check(&["EVAL", script, "0", &small], ":1\r\n");
    reader.expect(resp(&["message", "a", &small]).repeat(140));
}

#[test]
fn large_messages_of_scripts_that_wait_for_others_disconnect_no_reader() {
    let (node, path, _directory) = start_with_socket(&[]);
    let (mut reader, mut writer) = (subscribe(node.connect(), "a"), node.connect());
    let script = "return redis.call('publish', ARGV[1], string.rep('z', 2200000))";
    let names = (0..10).map(|i| i.to_string());
    let idle = names.map(|name| {
        let client = subscribe(Client::connect_unix(&path), &name);
        writer.check(&["EVAL", script, "0", &name], ":1\r\n");
        client
    });
    let (_idle, text) = (Vec::from_iter(idle), "x".repeat(8000));
    let info = writer.text(&["INFO", "crabcache"]);
    assert!(writer.info("mem_messages") < MIB && info.contains("loose_bytes:22"), "{info}");
    writer.send_all(&[["PUBLISH", "a", &text]; 5]);
    reader.expect(resp(&["message", "a", &text]).repeat(5));
}

#[test]
fn a_pipeline_reaches_hundreds_of_different_patterns_and_the_publisher_itself() {
    let node = start(&["server.workers=1"]);
    let (pattern, text) = (|i: usize| format!("room:[a{i}]*"), "x".repeat(8000));
    let subscribe = |i: usize| {
        let mut client = node.connect();
        client.send(format!("HELLO 3\r\nPSUBSCRIBE {}\r\n", pattern(i)));
        while client.line() != pattern(i) {}
        client
    };
    let mut clients: Vec<Client> = (0..400).map(subscribe).collect();
    clients[0].send_all(&[["PUBLISH", "room:a", &text]; 7]);
    for client in &mut clients {
        (0..7).for_each(|_| while client.line() != text {});
    }
    assert_eq!(node.connect().info("client_output_buffer_limit_disconnections"), 0);
}

//! Clients that write all before they read, that read late or never, and that ask for much at once:
//! they get their answers, and the node stays within its memory.

use testkit::resident::Growth;
use testkit::{Client, Node, eventually, resp};

const MIB: usize = 1 << 20;

/// Sends everything before it reads the first answer.
fn write_then_read(client: &mut Client, commands: &[u8], answers: &[u8]) {
    client.send(commands);
    client.expect(answers);
}

#[test]
fn a_pipeline_is_written_whole_before_it_is_read() {
    let node = Node::start(&["memory.max_memory=1GiB"]);
    let mut client = node.connect();
    let page = "p".repeat(32 * MIB);
    client.check(&["SET", "page:1", &page], "+OK\r\n");
    // A value that gets a buffer of its own comes while an answer waits, and another behind it.
    let commands = [
        resp(&["GET", "page:1"]),
        resp(&["SET", "page:2", &page[..20 * MIB]]),
        resp(&["SET", "page:3", &page[..MIB]]),
        resp(&["STRLEN", "page:2"]),
    ];
    let head = format!("${}\r\n", page.len());
    let answers = [&head, &page, "\r\n+OK\r\n+OK\r\n:20971520\r\n"].concat();
    write_then_read(&mut client, &commands.concat(), answers.as_bytes());
    // Many small answers that come to much more than sockets hold.
    let small = "s".repeat(128);
    client.check(&["SET", "small", &small], "+OK\r\n");
    let answers = format!("$128\r\n{small}\r\n").repeat(400_000);
    write_then_read(&mut client, &resp(&["GET", "small"]).repeat(400_000), answers.as_bytes());
    client.check(&["PING"], "+PONG\r\n");
}

#[test]
fn a_client_that_hangs_up_behind_its_pipeline_gets_all_answers() {
    let node = Node::start(&[]);
    let value = "v".repeat(1000);
    node.connect().check(&["SET", "k", &value], "+OK\r\n");
    for last in [&b""[..], b"QUIT\r\n"] {
        let mut client = node.connect();
        client.send(resp(&["GET", "k"]).repeat(20_000));
        client.send(last);
        client.finish();
        client.expect(format!("$1000\r\n{value}\r\n").repeat(20_000));
        client.expect(if last.is_empty() { "" } else { "+OK\r\n" });
        client.expect_end();
    }
}

#[test]
fn commands_of_a_million_words_work() {
    let node = Node::start(&["memory.max_memory=1GiB"]);
    let mut client = node.connect();
    let names: Vec<String> = (0..1_100_000).map(|i| format!("k{i}")).collect();
    let pairs = names[..600_000].iter().flat_map(|name| [name.as_str(), "v"]);
    let words: Vec<&str> = std::iter::once("MSET").chain(pairs).collect();
    client.check(&words, "+OK\r\n");
    let words: Vec<&str> = std::iter::once("DEL").chain(names.iter().map(String::as_str)).collect();
    client.check(&words, ":600000\r\n");
}

#[test]
fn whoever_sends_too_much_is_told_so() {
    let node = Node::start(&["memory.max_memory=1GiB"]);
    // All of it is sent before the client looks for an answer.
    let refused = |bytes: &[u8], error: &str| {
        let mut client = node.connect();
        client.send(bytes);
        client.expect(format!("-ERR {error}\r\n"));
        client.expect_end();
    };
    let value = "v".repeat(MIB);
    let names: Vec<String> = (0..150).map(|i| format!("k{i}")).collect();
    let pairs = names.iter().flat_map(|name| [name.as_str(), &value]);
    let words: Vec<&str> = std::iter::once("MSET").chain(pairs).collect();
    let most = "command is too long: the limit is 67108864 bytes (server.query_limit)";
    refused(&resp(&words), most);
    let most = "invalid bulk length: the limit is 67108864 bytes (server.validation)";
    refused(&resp(&["SET", "k", &"v".repeat(65 * MIB)]), &format!("Protocol error: {most}"));
    refused("x".repeat(70 * MIB).as_bytes(), "Protocol error: too big inline request");
    node.connect().check(&["DBSIZE"], ":0\r\n");
}

/// Fills a node with values of 5000 bytes, until it evicts.
fn filled(sets: &[&str]) -> (Node, Vec<String>) {
    let node = Node::start(sets);
    let value = "v".repeat(5000);
    let names: Vec<String> = (0..45_000).map(|i| format!("key:{i:0>8}")).collect();
    let mut client = node.connect();
    for names in names.chunks(1000) {
        let commands: Vec<u8> =
            names.iter().flat_map(|name| resp(&["SET", name, &value])).collect();
        client.send(commands);
        client.expect("+OK\r\n".repeat(names.len()));
    }
    (node, names)
}

#[test]
fn unread_answers_stay_within_the_bound() {
    let (node, names) = filled(&["memory.max_memory=192MiB", "server.workers=2"]);
    // An eighth of the bound, what it takes to make answers, and what the allocator keeps.
    let most = node.resident_bytes() + (64 << 20);
    let recent = &names[names.len() - 10_000..];
    let mget: Vec<&str> =
        std::iter::once("MGET").chain(recent.iter().map(String::as_str)).collect();
    let mget = resp(&mget);
    let scan = resp(&["SCAN", "0", "COUNT", "10000000"]);
    let keys = resp(&["KEYS", "*"]);
    let mut deaf: Vec<Client> = (0..10).map(|_| node.connect()).collect();
    for (i, client) in deaf.iter_mut().enumerate() {
        for command in [&mget, &keys, &scan, &mget, &mget] {
            client.send(command);
        }
        node.connect().check(&["PING"], "+PONG\r\n");
        let held = node.resident_bytes();
        assert!(held < most, "{} MiB with {} clients", held >> 20, i + 1);
    }
    // Who reads is served beside them, and they themselves when they begin to.
    let mut reader = node.connect();
    reader.send(&mget);
    deaf.push(reader);
    for client in deaf.iter_mut().rev().take(3) {
        assert_eq!(client.line(), "*10000");
        let mut found = 0;
        for _ in 0..10_000 {
            match client.line().as_str() {
                "$-1" => {}
                "$5000" => {
                    client.expect("v".repeat(5000) + "\r\n");
                    found += 1;
                }
                other => panic!("{other}"),
            }
        }
        assert!(found > 5000, "{found} of 10000 values");
        let held = node.resident_bytes();
        assert!(held < most, "{} MiB while one reads", held >> 20);
    }
}

/// A pipeline of 56 KB with 50 short commands. Its empty lines make the node pause before them.
fn pipeline_that_pauses() -> Vec<u8> {
    [b"\r\n".repeat(2000), resp(&["SET", "key", &"v".repeat(1000)]).repeat(50)].concat()
}

#[test]
fn short_commands_are_executed_while_other_clients_hold_all_buffers() {
    let node = Node::start(&["memory.max_memory=128MiB"]);
    let long = resp(&[&["DEL"][..], &["k".repeat(1000).as_str(); 31]].concat());
    let mut stalled = Vec::from_iter((0..600).map(|_| node.connect()));
    stalled.iter_mut().for_each(|client| client.send(&long[..30_000]));
    let mut client = node.connect();
    eventually("full buffers", || client.info("mem_clients_normal") >= 16 * MIB as u64);
    write_then_read(&mut client, &pipeline_that_pauses(), &b"+OK\r\n".repeat(50));
}

#[test]
fn the_start_of_a_command_does_not_keep_the_buffer_of_a_long_pipeline() {
    let node = Node::start(&[]);
    let growth = Growth::of(node.process());
    let commands = [pipeline_that_pauses(), b"*1\r\n$4\r\nPI".into()].concat();
    let mut clients = Vec::from_iter((0..600).map(|_| node.connect()));
    for client in &mut clients {
        write_then_read(client, &commands, &b"+OK\r\n".repeat(50));
    }
    assert!(growth.bytes() < 16 * MIB as u64, "{} bytes", growth.bytes());
    clients.iter_mut().for_each(|client| write_then_read(client, b"NG\r\n", b"+PONG\r\n"));
}

#[test]
fn paused_pipelines_stay_in_their_sockets_once_the_buffers_are_full() {
    const CLIENTS: u64 = 900;
    let node = Node::start(&["memory.max_memory=128MiB", "server.workers=1"]);
    let mut admin = node.connect();
    admin.check(&["CLIENT", "PAUSE", "600000", "WRITE"], "+OK\r\n");
    let commands = resp(&["SET", "key", &"v".repeat(1000)]).repeat(50);
    let mut clients = Vec::from_iter((0..CLIENTS).map(|_| node.connect()));
    clients.iter_mut().for_each(|client| client.send(&commands));
    eventually("all clients wait", || admin.info("blocked_clients") == CLIENTS);
    let held = admin.info("mem_clients_normal");
    assert!(held <= 16 * MIB as u64, "{held} bytes");
    admin.check(&["CLIENT", "UNPAUSE"], "+OK\r\n");
    clients.iter_mut().for_each(|client| client.expect(b"+OK\r\n".repeat(50)));
}

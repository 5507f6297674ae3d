//! Publish and subscribe, byte by byte as Redis answers, and clients that do not read.

use std::io::Read;
use testkit::{Client, Node, PATIENCE, eventually};

/// What a message to a channel looks like.
fn message(kind: char, words: &[&str]) -> String {
    let words = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("{kind}{}\r\n{}", words.len(), words.collect::<String>())
}

#[test]
fn subscribers_get_messages_and_may_do_little_else() {
    let node = Node::start(&["server.workers=2"]);
    let (mut reader, mut writer) = (node.connect(), node.connect());
    reader.send("SUBSCRIBE a b a\r\nPSUBSCRIBE n*s\r\nSSUBSCRIBE a\r\n");
    reader.expect(
        "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n*3\r\n$9\r\nsubscribe\r\n$1\r\nb\r\n:2\r\n",
    );
    reader.expect("*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:2\r\n");
    reader.expect("*3\r\n$10\r\npsubscribe\r\n$3\r\nn*s\r\n:3\r\n");
    reader.expect("*3\r\n$10\r\nssubscribe\r\n$1\r\na\r\n:1\r\n");
    writer.send("PUBLISH a 1\r\nPUBLISH news 2\r\nSPUBLISH a 3\r\nPUBLISH none 4\r\n");
    writer.expect(":1\r\n:1\r\n:1\r\n:0\r\n");
    reader.expect(message('*', &["message", "a", "1"]));
    reader.expect(message('*', &["pmessage", "n*s", "news", "2"]));
    reader.expect(message('*', &["smessage", "a", "3"]));
    reader.send("GET a\r\nPING\r\nPING hi\r\nNOSUCH\r\n");
    reader.expect(
        "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
         are allowed in this context\r\n*2\r\n$4\r\npong\r\n$0\r\n\r\n\
         *2\r\n$4\r\npong\r\n$2\r\nhi\r\n",
    );
    reader.expect("-ERR unknown command 'NOSUCH', with args beginning with: \r\n");
    reader.send(
        "UNSUBSCRIBE x a\r\nUNSUBSCRIBE\r\nUNSUBSCRIBE\r\nSUNSUBSCRIBE a\r\nPUNSUBSCRIBE\r\n",
    );
    reader.expect("*3\r\n$11\r\nunsubscribe\r\n$1\r\nx\r\n:3\r\n");
    reader.expect("*3\r\n$11\r\nunsubscribe\r\n$1\r\na\r\n:2\r\n");
    reader.expect("*3\r\n$11\r\nunsubscribe\r\n$1\r\nb\r\n:1\r\n");
    reader.expect("*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:1\r\n");
    reader.expect("*3\r\n$12\r\nsunsubscribe\r\n$1\r\na\r\n:0\r\n");
    reader.expect("*3\r\n$12\r\npunsubscribe\r\n$3\r\nn*s\r\n:0\r\n");
    reader.check(&["GET", "a"], "$-1\r\n");
    reader.send("SUBSCRIBE a\r\nRESET\r\nGET a\r\n");
    reader.expect("*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n+RESET\r\n$-1\r\n");
    writer.check(&["PUBLISH", "a", "5"], ":0\r\n");
}

/// A connection that speaks RESP3.
fn newer(node: &Node) -> Client {
    let mut client = node.connect();
    client.send("HELLO 3\r\nECHO begun\r\n");
    while client.line() != "begun" {}
    client
}

#[test]
fn messages_come_beside_replies_in_the_newer_protocol() {
    let node = Node::start(&["server.workers=2"]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    reader.send("SUBSCRIBE a\r\nGET a\r\nUNSUBSCRIBE b\r\nPING\r\n");
    reader.expect(">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n_\r\n");
    reader.expect(">3\r\n$11\r\nunsubscribe\r\n$1\r\nb\r\n:1\r\n+PONG\r\n");
    for len in [1, 16_384, 16_385, 1_000_000] {
        let text = "x".repeat(len);
        writer.check(&["PUBLISH", "a", &text], ":1\r\n");
        reader.expect(message('>', &["message", "a", &text]));
    }
    // One that publishes to itself gets its reply first.
    reader.check(&["PUBLISH", "a", "me"], ":1\r\n");
    reader.expect(message('>', &["message", "a", "me"]));
    reader.send("CLIENT REPLY OFF\r\nSUBSCRIBE b\r\nGET a\r\nCLIENT REPLY ON\r\n");
    reader.expect(">3\r\n$9\r\nsubscribe\r\n$1\r\nb\r\n:2\r\n+OK\r\n");
}

#[test]
fn messages_of_one_publisher_stay_in_order() {
    const COUNT: usize = 20_000;
    let node = Node::start(&["server.workers=2"]);
    let mut readers: Vec<Client> = (0..8).map(|_| newer(&node)).collect();
    for reader in &mut readers {
        reader.check(&["SUBSCRIBE", "a"], ">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n");
    }
    let publish = |i: usize| format!("PUBLISH a {i}\r\n");
    let mut writer = node.connect();
    writer.send((0..COUNT).map(publish).collect::<String>());
    writer.expect(":8\r\n".repeat(COUNT));
    let all = (0..COUNT).map(|i| message('>', &["message", "a", &i.to_string()]));
    let all = all.collect::<String>();
    readers.iter_mut().for_each(|reader| reader.expect(&all));
}

#[test]
fn who_subscribed_to_what() {
    let node = Node::start(&[]);
    let (mut reader, mut admin) = (node.connect(), node.connect());
    reader.send("SUBSCRIBE a b\r\nPSUBSCRIBE a*\r\nSSUBSCRIBE c\r\n");
    reader.skip(24);
    admin.check(&["PUBSUB", "CHANNELS"], "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
    admin.check(&["PUBSUB", "CHANNELS", "b*"], "*1\r\n$1\r\nb\r\n");
    admin.check(&["PUBSUB", "NUMSUB", "a", "x"], "*4\r\n$1\r\na\r\n:1\r\n$1\r\nx\r\n:0\r\n");
    admin.check(&["PUBSUB", "NUMPAT"], ":1\r\n");
    admin.check(&["PUBSUB", "SHARDCHANNELS"], "*1\r\n$1\r\nc\r\n");
    admin.check(&["PUBSUB", "SHARDNUMSUB", "c"], "*2\r\n$1\r\nc\r\n:1\r\n");
    let listed = admin.text(&["CLIENT", "LIST", "TYPE", "pubsub"]);
    assert!(listed.contains(" flags=P db=0 sub=2 psub=1 ssub=1 "), "{listed}");
    assert_eq!(listed.lines().count(), 1);
    drop(reader);
    eventually("no channel", || admin.text(&["CLIENT", "LIST", "TYPE", "pubsub"]).is_empty());
    admin.check(&["PUBSUB", "NUMPAT"], ":0\r\n");
}

#[test]
fn who_does_not_read_is_closed_and_others_are_not() {
    let node = Node::start(&["server.subscriber_limit=1MiB", "server.workers=2"]);
    let [mut idle, mut reader, mut writer] = [newer(&node), newer(&node), newer(&node)];
    for client in [&mut idle, &mut reader] {
        client.check(&["SUBSCRIBE", "a"], ">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n");
    }
    let text = "x".repeat(10_000);
    let expected = message('>', &["message", "a", &text]);
    // Sockets hold a few megabytes.
    let mut rounds = 0;
    eventually("one subscriber", || {
        rounds += 1;
        writer.send_command(&["PUBLISH", "a", &text]);
        let line = writer.line();
        reader.expect(&expected);
        line == ":1"
    });
    assert!(rounds > 100, "after {rounds} messages");
    idle.stream().set_read_timeout(Some(PATIENCE)).expect("a socket");
    let mut all = Vec::new();
    idle.stream().read_to_end(&mut all).expect("the end");
    let end = b"-ERR Too many unread messages for this connection (server.subscriber_limit)\r\n";
    assert!(all.ends_with(end) && all.starts_with(expected.as_bytes()));
    assert_eq!((all.len() - end.len()) % expected.len(), 0, "whole messages only");
}

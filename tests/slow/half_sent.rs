//! Many clients that send half of a large command, which makes the node pause reading.

use std::io::Write;
use std::net::TcpStream;
use testkit::{Node, resp};

#[test]
fn commands_half_sent_by_many_stay_within_the_bound() {
    let node = Node::start(&["memory.max_memory=64MiB", "server.workers=2"]);
    node.connect().check(&["SET", "k", "v"], "+OK\r\n");
    let before = node.resident_bytes();
    let part = resp(&["0123456789"])[4..].repeat(10_000);
    let half: Vec<TcpStream> = (0..20)
        .map(|_| {
            let mut stream = TcpStream::connect(node.address()).expect("the node listens");
            stream.write_all(b"*1000000\r\n$3\r\nDEL\r\n").expect("it takes bytes");
            // It may be refused meanwhile, and reads on then.
            (0..40).for_each(|_| stream.write_all(&part).expect("it takes bytes"));
            stream
        })
        .collect();
    let more = node.resident_bytes().saturating_sub(before);
    assert!(more < 64 << 20, "{} MiB of half commands", more >> 20);
    node.connect().check(&["GET", "k"], "$1\r\nv\r\n");
    drop(half);
}

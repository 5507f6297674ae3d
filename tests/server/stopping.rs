//! What the clients of a node receive when it stops.

use std::io::Write;
use std::net::TcpStream;
use testkit::{Node, eventually};

#[test]
fn a_popped_job_reaches_a_client_that_writes_before_it_reads() {
    let mut node = Node::start(&[]);
    // More than the client's system buffers, and less than the node's does.
    let (mut client, job) = (node.connect(), "j".repeat(400_000));
    node.connect().check(&["LPUSH", "jobs", &job], ":1\r\n");
    client.send_command(&["BRPOP", "jobs", "0"]);
    client.expect("*2\r\n$4\r\njobs\r\n$400000\r\n");
    node.signal("TERM");
    eventually("a closed port", || TcpStream::connect(node.address()).is_err());
    // Input on a closed socket resets the connection, which discards what it has not sent.
    let mut pings = 0..100;
    eventually("some pings", || {
        client.stream().write_all(b"PING\r\n").is_err() || pings.next().is_none()
    });
    assert_eq!(client.rest().len(), job.len() + 2);
    assert!(node.ended().success());
}

//! Signals that do not mean the end of a node, and terminals that go away.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use testkit::Node;

#[test]
fn a_terminal_that_closes_and_log_rotation_end_no_node() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = format!("data.dir={}", folder.path().display());
    let mut node = Node::start(&[&dir]);
    node.logged("node: ready");
    let mut client = node.connect();
    client.check(&["SET", "a", "1"], "+OK\r\n");
    for name in ["HUP", "USR1", "USR2", "PIPE"] {
        node.signal(name);
        client.check(&["INCR", "a"], ":2\r\n");
        client.check(&["DECR", "a"], ":1\r\n");
    }
    node.signal("QUIT");
    assert!(node.ended().success());
    // It has saved, as at any orderly end.
    let node = Node::start(&[&dir]);
    node.logged("node: ready");
    node.connect().check(&["GET", "a"], "$1\r\n1\r\n");
}

#[test]
fn a_node_whose_log_nobody_reads_goes_on() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
    command
        .args(["server", "--set", "data.dir=", "--set", "server.port=0", "--set", "http.port=0"])
        .env_clear();
    let mut child = command.stderr(Stdio::piped()).spawn().expect("the binary runs");
    let mut lines = BufReader::new(child.stderr.take().expect("a pipe")).lines();
    assert!(lines.any(|line| line.expect("a line").contains("is ready")));
    drop(lines);
    // It says that it ends, to nobody.
    let pid = child.id().to_string();
    assert!(Command::new("kill").arg(&pid).status().expect("kill runs").success());
    assert!(child.wait().expect("a child").success());
}

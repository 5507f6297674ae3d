//! A node without a log warns when its snapshot will not fit, and fails if it cannot save it.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use testkit::mount::Mount;
use testkit::{Client, Node, eventually, ports, resp};

fn start(directory: &Path, sets: &[&str]) -> Node {
    let dir = format!("data.dir={}", directory.display());
    let node = Node::start(&[&[dir.as_str()], sets].concat());
    node.logged("node: ready");
    node
}

fn page(port: u16, path: &str) -> String {
    let mut client = Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a port"));
    client.send(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"));
    String::from_utf8(client.rest()).expect("text")
}

/// Writes keys with values of 1,000 bytes.
fn fill(client: &mut Client, keys: std::ops::Range<usize>) {
    let value = "v".repeat(1000);
    for first in keys.step_by(100) {
        let set = |i| resp(&["SET", &format!("key:{i}"), &value]);
        client.send((first..first + 100).flat_map(set).collect::<Vec<u8>>());
        client.expect("+OK\r\n".repeat(100));
    }
}

#[test]
fn disk_full_warns_of_a_first_snapshot_that_will_not_fit() {
    let Some(mount) = Mount::new("size=8m") else { return };
    let port = ports::free_port();
    let mut node = start(&mount.path().join("data"), &[&format!("http.port={port}")]);
    let mut client = node.connect();
    fill(&mut client, 0..12_000);
    eventually("the finding", || page(port, "/v1/findings").contains("a snapshot needs 11 MiB"));
    // Without a log, no space is needed for its segments.
    client.check(&["FLUSHALL"], "+OK\r\n");
    fill(&mut client, 0..6000);
    eventually("the finding ends", || !page(port, "/v1/findings").contains("disk_full"));

    fill(&mut client, 6000..12_000);
    node.signal("TERM");
    assert_eq!(node.ended().code(), Some(1));
    node.logged("the final snapshot failed");
}

#[test]
fn the_exit_code_tells_whether_data_was_lost() {
    for (policy, stop, code) in [
        ("none", &[][..], 1),
        ("none", &["SHUTDOWN", "FORCE"], 1),
        ("none", &["SHUTDOWN", "NOSAVE"], 0),
        ("sync", &["SHUTDOWN", "SAVE", "FORCE"], 0),
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut node = start(directory.path(), &[&format!("wal.policy={policy}")]);
        let mut client = node.connect();
        client.check(&["SET", "k", "v"], "+OK\r\n");
        // No snapshot can be written while a file is in the place of their directory.
        let snapshots = directory.path().join("snapshots");
        std::fs::remove_dir_all(&snapshots).expect("a directory");
        std::fs::write(&snapshots, "").expect("a file");
        client.send_command(&["SHUTDOWN", "SAVE"]);
        assert!(client.line().starts_with("-ERR save failed"));
        if stop.is_empty() {
            node.signal("TERM")
        } else {
            client.send_command(stop)
        }
        assert_eq!(node.ended().code(), Some(code), "{policy}, {stop:?}");
    }
}

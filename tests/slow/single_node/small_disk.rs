//! The log on a disk that is small, or that something else has filled.

#![allow(clippy::unwrap_used)]

use std::fs::File;
use std::path::Path;
use testkit::mount::Mount;
use testkit::nodes::answered;
use testkit::{Client, Node, eventually};

fn start(mount: &Mount, policy: &str) -> (Node, Client) {
    let dir = format!("data.dir={}", mount.path().join("data").display());
    let node = Node::start(&[&dir, &format!("wal.policy={policy}")]);
    node.until("its data is loaded", |client| answered(client, &["DBSIZE"]).starts_with(':'));
    let client = node.connect();
    (node, client)
}

/// Takes all free space, and keeps it until the file is truncated.
fn fill(dir: &Path) -> File {
    let mut file = File::options().create(true).append(true).open(dir.join("filler")).unwrap();
    std::io::copy(&mut std::io::repeat(0), &mut file).unwrap_err();
    file
}

#[test]
fn the_log_never_fills_a_small_disk() {
    for (policy, keys) in [("async", 10), ("sync", 40)] {
        let Some(mount) = Mount::new("size=80m") else { return };
        let (node, mut client) = start(&mount, policy);
        let value = "v".repeat(400_000);
        for index in 0..600 {
            client.check(&["SET", &format!("key:{}", index % keys), &value], "+OK\r\n");
        }
        client.check(&["SET", "last", "v"], "+OK\r\n");
        client.check(&["WAITAOF", "1", "0", "0"], "*2\r\n:1\r\n:0\r\n");
        drop(node);
        assert_eq!(start(&mount, policy).1.number(&["DBSIZE"]), keys + 1);
    }
}

#[test]
fn a_node_starts_on_a_full_disk_serves_reads_and_recovers() {
    for policy in ["async", "sync"] {
        let Some(mount) = Mount::new("size=32m") else { return };
        let (node, mut client) = start(&mount, policy);
        client.check(&["SET", "old", "v"], "+OK\r\n");
        client.check(&["WAITAOF", "1", "0", "0"], "*2\r\n:1\r\n:0\r\n");
        drop(node);
        let filler = fill(mount.path());

        let (node, mut client) = start(&mount, policy);
        client.check(&["GET", "old"], "$1\r\nv\r\n");
        assert!(answered(&mut client, &["SET", "new", "v"]).starts_with("-MISCONF"));
        filler.set_len(0).unwrap();
        eventually("a write", || answered(&mut client, &["SET", "new", "v"]) == "+OK");
        client.check(&["WAITAOF", "1", "0", "0"], "*2\r\n:1\r\n:0\r\n");
        drop(node);
        assert_eq!(start(&mount, policy).1.number(&["EXISTS", "old", "new"]), 2);
    }
}

#[test]
fn a_log_that_is_too_long_for_the_remaining_space_frees_itself() {
    let Some(mount) = Mount::new("size=200m") else { return };
    let (node, mut client) = start(&mount, "async");
    let value = "v".repeat(400_000);
    (0..80).for_each(|_| client.check(&["SET", "key", &value], "+OK\r\n"));
    client.check(&["WAITAOF", "1", "0", "0"], "*2\r\n:1\r\n:0\r\n");
    drop(node);
    let filler = fill(mount.path());
    filler.set_len(filler.metadata().unwrap().len() - (3 << 20)).unwrap();

    let (_node, mut client) = start(&mount, "async");
    (0..200).for_each(|_| client.check(&["SET", "key", &value], "+OK\r\n"));
}

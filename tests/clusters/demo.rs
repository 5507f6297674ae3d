//! `crabcache demo` as people run it: three processes that form a cluster and lose a member.

use crate::cluster_nodes::{HURRY, answered};
use crate::common;
use crate::demo_world;

use common::eventually;
use demo_world::{Demo, crabcache, within_patience};

/// Writes where it belongs, following redirections.
fn set(demo: &Demo, key: &str, value: &str) -> u16 {
    let mut node = 1;
    for _ in 0..4 {
        let mut client = demo.client(node);
        let line = answered(&mut client, &["SET", key, value]);
        if line == "+OK" {
            return node;
        }
        let port: u16 =
            line.rsplit(':').next().expect("a part").parse().unwrap_or_else(|_| panic!("{line}"));
        assert!(line.starts_with("-MOVED "), "{line}");
        node = port - demo.base;
    }
    panic!("nobody takes {key}");
}

#[test]
fn three_processes_are_one_cache() {
    let dir = tempfile::tempdir().expect("a folder");
    let demo = Demo::start(dir.path());
    let owner = set(&demo, "hello", "world");
    // Read on another node: on its copy, or by way of the owner.
    demo.well(3);
    let json = demo.cluster(&["status", "--json"]).stdout;
    let status: serde_json::Value = serde_json::from_slice(&json).expect("JSON");
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3));
    assert_eq!(status["groups"]["without_primary"], 0);
    let other = owner % 3 + 1;
    let mut client = demo.client(other);
    assert!(answered(&mut client, &["GET", "hello"]).starts_with("-MOVED "));
    // A node that is removed waits for its clients.
    drop(client);
    eventually("a copy of it", || {
        (1..=3).filter(|node| *node != owner).any(|node| {
            let mut client = demo.client(node);
            client.check(&["READONLY"], "+OK\r\n");
            client.send_command(&["GET", "hello"]);
            client.line() == "$5"
        })
    });
    // Whichever node is asked shows the numbers of all.
    let seen = || -> serde_json::Value {
        serde_json::from_str(&demo.page(other, "/v1/vitals")).expect("JSON")
    };
    let knows = |node: &serde_json::Value| node["known"] == true && node["state"] == "up";
    eventually("the numbers of all nodes", || {
        let seen = seen();
        let nodes = seen["nodes"].as_array().expect("nodes");
        nodes.len() == 3 && nodes.iter().all(knows) && seen["state"] == "well"
    });
    assert!(within_patience(|| {
        let found = serde_json::from_str(&demo.page(other, "/v1/key?name=hello"));
        found.is_ok_and(|key: serde_json::Value| key["node"] == owner && key["exists"] == true)
    }));
    // The same ports again: refused, and the demo goes on.
    let port = demo.base.to_string();
    let again = crabcache(&["demo", "--port-base", &port]).output().expect("the binary runs");
    let error = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(
        !again.status.success() && error.contains("choose other ports with --port-base PORT"),
        "{error}"
    );
    demo.text(HURRY);
    let removed = demo.text(&["remove", "3", "--timeout", "300"]);
    assert!(removed.ends_with("node 3 was removed; you can stop its process\n"), "{removed}");
    assert!(set(&demo, "hello", "again") < 3);
    demo.stop();
    assert!(dir.path().join("node-1/log").exists());
}

//! The life of a demo cluster: restarts, a failover, and a node that is added and removed.

use testkit::demo::Demo;
use testkit::nodes::check_answered;
use testkit::{Client, crabcache, within_patience};

/// Enough that each node is primary of many.
const KEYS: usize = 300;

fn key(i: usize) -> String {
    format!("key:{i}")
}

/// Writes all keys by way of a node, as a client that knows no cluster, until each is taken.
fn write_all(demo: &Demo, node: u16, value: &str) {
    let mut client = demo.plain(node);
    for i in 0..KEYS {
        check_answered(&mut client, &["SET", &key(i), value], "+OK\r\n");
    }
}

/// Reads all keys by way of a node; the values must be these at once.
#[track_caller]
fn read_all(demo: &Demo, node: u16, value: &str) {
    let mut client = demo.plain(node);
    for i in 0..KEYS {
        let answer = format!("${}\r\n{value}\r\n", value.len());
        check_answered(&mut client, &["GET", &key(i)], &answer);
    }
}

/// Waits until each key has this value on two of three nodes.
fn copied(demo: &Demo, value: &str) {
    let has = |client: &mut Client, i: usize| {
        client.send_command(&["GET", &key(i)]);
        match client.line().as_str() {
            "$-1" => false,
            line if line.starts_with('$') => client.line() == value,
            _ => false,
        }
    };
    let mut clients: Vec<Client> = (1..=3).map(|node| demo.client(node)).collect();
    clients.iter_mut().for_each(|client| client.check(&["READONLY"], "+OK\r\n"));
    for i in 0..KEYS {
        let twice = || clients.iter_mut().map(|c| has(c, i)).filter(|has| *has).count() == 2;
        assert!(within_patience(twice), "{} has too few copies", key(i));
    }
}

/// Stops all, as people do, and starts all: the data is there, by way of each node.
fn all_again(demo: Demo, nodes: usize, value: &str) -> Demo {
    let base = demo.base;
    let dir = demo.stop();
    for node in 1..=3 {
        let data = dir.join(format!("node-{node}")).join("data");
        assert!(data.join("wal").is_dir(), "{}", data.display());
        let data = data.to_str().expect("a name");
        let found = crabcache(&["wal", "verify", "--data-dir", data]).output().expect("it runs");
        assert!(found.status.success(), "{}", String::from_utf8_lossy(&found.stdout));
    }
    let demo = Demo::start_at(&dir, base);
    demo.well(nodes);
    (1..=3).for_each(|node| read_all(&demo, node, value));
    demo
}

#[test]
fn the_story_of_three_nodes() {
    let dir = tempfile::tempdir().expect("a folder");
    let demo = Demo::start(dir.path());
    write_all(&demo, 1, "one");
    copied(&demo, "one");
    let mut demo = all_again(demo, 3, "one");

    demo.kill(3);
    write_all(&demo, 1, "two");
    read_all(&demo, 2, "two");
    demo.status_until("node 3 is down", |text| text.contains("down: node 3"));
    // The dashboard, health and metrics of another node say the same.
    let finding = r#"{"code":"node_down","level":"bad""#;
    assert!(within_patience(|| demo.page(2, "/v1/findings").contains(finding)));
    let finding = "crabcache_finding{code=\"node_down\",level=\"bad\"} 1";
    assert!(within_patience(|| demo.page(2, "/metrics").contains(finding)));
    assert!(within_patience(|| demo.page(2, "/health").contains("node_down")));
    demo.bring_back(3);
    demo.well(3);
    read_all(&demo, 3, "two");

    demo.add();
    let text = demo.text(&["rebalance", "--timeout", "300"]);
    assert!(text.ends_with("the cluster is balanced\n"), "{text}");
    demo.well(4);
    read_all(&demo, 4, "two");
    // The one that was added comes back with the others.
    let demo = all_again(demo, 4, "two");
    read_all(&demo, 4, "two");
    write_all(&demo, 4, "three");

    demo.text(&["remove", "4", "--timeout", "300"]);
    demo.well(3);
    read_all(&demo, 1, "three");
    // Who was removed says so, to whoever asks.
    let says = |mut client: Client| {
        client.send_command(&["GET", &key(0)]);
        client.line() == "-CLUSTERDOWN This node was removed from its cluster"
    };
    assert!(within_patience(|| says(demo.plain(4)) && says(demo.client(4))));
    // Groups have come and gone on all of them; who was removed stays away.
    all_again(demo, 3, "three").stop();
}

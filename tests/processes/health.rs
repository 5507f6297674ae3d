//! `cluster status` reports what clients experience, and shows every node and database.

use serde_json::{Value, json};
use std::net::UdpSocket;
use testkit::dashboard::Browser;
use testkit::disk::Disk;
use testkit::logs::{show_a_stall, unexplained_warnings, warnings};
use testkit::nodes::{Nodes, answered};
use testkit::{Client, eventually};

fn select(nodes: &Nodes, node: u16, database: &str) -> Client {
    let mut client = nodes.plain(node);
    client.keep_open_in_outages();
    client.check(&["SELECT", database], "+OK\r\n");
    client
}

/// The first finding with this code in the status of node 1, or null.
fn finding(nodes: &Nodes, code: &str) -> Value {
    let status = nodes.status(1).unwrap_or_default();
    let mut findings = status["findings"].as_array().into_iter().flatten();
    findings.find(|finding| finding["code"] == code).cloned().unwrap_or_default()
}

/// Waits until `cluster status` has this exit code and these parts, ignoring the width of columns.
fn until_status(nodes: &Nodes, exit_code: i32, parts: &[&str]) {
    eventually(&format!("a status with {parts:?}"), || {
        let done = nodes.try_operate(1, &["status"]);
        let text = String::from_utf8_lossy(&done.stdout);
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        done.status.code() == Some(exit_code) && parts.iter().all(|part| text.contains(part))
    });
}

/// Sends QUIC Initial packets that cannot be decrypted, like the late ones of a closed connection.
fn send_stray_packets(address: &str) {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    // Only one in four has valid reserved bits.
    for filler in 0..32 {
        let mut packet = [&[0xc0, 0, 0, 0, 1, 8][..], &[filler; 8], &[0, 0, 0x44, 0x9e]].concat();
        packet.resize(1200, filler);
        socket.send_to(&packet, address).expect("a sent packet");
    }
}

#[test]
fn findings_name_their_hosts_in_json_and_in_the_log() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.kill(3);
    let hosts = json!([{ "node": 3, "host": "127.0.0.1" }]);
    eventually("the host in the status", || finding(&nodes, "node_down")["hosts"] == hosts);
    eventually("the host in the log", || {
        nodes.said(1).contains(r#"finding: node 3 is down code="node_down" hosts="127.0.0.1""#)
    });
    let events = Browser::new(nodes.http_port(1)).get("/v1/events").json();
    assert!(events.as_array().expect("events").iter().any(|it| it["hosts"] == hosts), "{events}");
}

#[test]
fn first_start_warns_of_nothing_but_a_node_that_loses_its_cluster_does() {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    for number in 1..=2 {
        nodes.start_one(number);
        eventually("a node that waits for seeds", || {
            nodes.said(number).contains("waiting for seed")
        });
        assert_eq!(warnings(&nodes.said(number)), [""; 0]);
    }
    send_stray_packets(&nodes.control_addresses()[0]);
    nodes.start_one(3);
    nodes.until_well();
    let events = [1, 2, 3].map(|it| Browser::new(nodes.http_port(it)).get("/v1/events").json());
    let logs = [1, 2, 3].map(|number| nodes.said(number));
    let has_stalled = show_a_stall(&logs, None);
    for (log, events) in logs.iter().zip(events) {
        assert_eq!(unexplained_warnings(log, has_stalled), [""; 0]);
        let is_notice = |event: &Value| event["level"] == "notice";
        assert!(has_stalled || events.as_array().unwrap().iter().all(is_notice), "{events}");
    }
    (2..=3).for_each(|number| nodes.kill(number));
    let is_warning = |line: &str| line.contains("WARN") && line.contains("is not in sync");
    eventually("a warning", || nodes.said(1).lines().any(is_warning));
    until_status(&nodes, 1, &["recover-majority", "starved of CPU"]);
}

#[test]
fn status_shows_versions_memory_and_all_keys() {
    let nodes = Nodes::start(3, &["memory.max_memory=64MiB"]);
    let mut client = nodes.plain(2);
    for key in 0..50 {
        assert_eq!(answered(&mut client, &["SET", &key.to_string(), "v"]), "+OK");
    }
    assert_eq!(answered(&mut select(&nodes, 2, "16"), &["SET", "job", "v"]), "+OK");
    let row = format!(" 3 {} ", env!("CARGO_PKG_VERSION"));
    until_status(&nodes, 0, &[&row, " 64.0 MiB ", "replicas 0 50 ", " 16 1 ", " total 51 "]);
    eventually("the load of node 2", || {
        answered(&mut client, &["EXISTS", "1"]);
        let status = nodes.status(1).unwrap_or_default();
        let is_positive = |field: &str| status["nodes"][1][field].as_f64() > Some(0.0);
        status["keys"] == 51
            && ["memory_bytes", "ops", "client_p99_us"].into_iter().all(is_positive)
    });
}

#[test]
fn full_queue_is_reported_and_full_cache_is_not() {
    let sets = ["databases.policy=1=volatile-lru", "databases.max_memory=1=4MiB,16=8MiB"];
    let nodes = Nodes::start(3, &sets);
    let (mut cache, mut queue) = (select(&nodes, 2, "1"), select(&nodes, 2, "16"));
    let value = "v".repeat(10_000);
    for key in 0..600 {
        assert_eq!(answered(&mut cache, &["SET", &key.to_string(), &value, "EX", "3600"]), "+OK");
    }
    let mut push = || answered(&mut queue, &["RPUSH", "jobs", &value]);
    (0..730).for_each(|_| assert!(push().starts_with(':')));
    until_status(&nodes, 0, &["warning: database 16 is nearly full"]);

    assert!((0..1000).any(|_| push().starts_with("-OOM")));
    until_status(&nodes, 1, &["database 16 ran out of memory: a client of node 2 received OOM"]);
    assert_eq!(answered(&mut queue, &["DEL", "jobs"]), ":1");
    eventually("the end of the warning", || finding(&nodes, "memory_nearly_full").is_null());
}

#[test]
fn waiting_client_is_reported_although_no_cause_is_detected() {
    let mut nodes = Nodes::prepare(1, &["wal.policy=sync", "wal.stall_timeout=0s"], (0, ""));
    let disk = Disk::prepare();
    nodes.set_environment(1, disk.environment());
    nodes.start_one(1);
    nodes.until_well();
    nodes.steady_from_now();
    let mut client = select(&nodes, 1, "3");
    assert_eq!(answered(&mut client, &["SET", "key", "1"]), "+OK");
    disk.hang();
    client.send_command(&["SET", "key", "2"]);
    until_status(&nodes, 1, &["commands on database 3 are", "has stalled writes: not logged"]);
    assert_eq!(finding(&nodes, "writes_stalled")["node"], 1);
    disk.heal();
    until_status(&nodes, 0, &[]);
}

#[test]
fn drain_keeps_its_copies_until_enough_nodes_are_up() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.operate(1, &["config", "set", "down_to_lost=10s"]);
    nodes.kill(3);
    eventually("the warning", || {
        nodes.try_operate(1, &["undrain", "2", "--no-wait"]);
        let told = nodes.try_operate(1, &["drain", "2", "--no-wait"]).stdout;
        String::from_utf8_lossy(&told).contains("with node 3 down, too few nodes can take")
    });
    eventually("the wait for the lost node", || {
        let waited = nodes.try_operate(1, &["drain", "2", "--timeout", "1"]);
        assert!(!waited.status.success(), "the drain has finished with one copy");
        let text = String::from_utf8_lossy(&[waited.stdout, waited.stderr].concat()).into_owned();
        text.contains("fewer copies with `forget 3`")
    });
    nodes.start_one(3);
    nodes.operate(1, &["drain", "2"]);
}

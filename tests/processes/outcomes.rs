//! What a node reports about its clients when it forwards them to a synchronous database.

use crabcache_common::clock;
use crabcache_common::metrics::Failure;
use testkit::dashboard::Browser;
use testkit::database_scenarios::check;
use testkit::disk::Disk;
use testkit::nodes::{Nodes, check_answered};
use testkit::{Client, eventually};

#[test]
fn a_forwarding_node_reports_what_its_clients_experience() {
    let disk = Disk::prepare();
    let settings = ["wal.policy=sync", "wal.stall_timeout=0s", "cluster.sync_databases=16"];
    let mut nodes = Nodes::prepare(3, &settings, (0, ""));
    for node in 1..=3 {
        nodes.set_environment(node, disk.environment());
        nodes.start_one(node);
    }
    nodes.until_well();
    nodes.steady_from_now();
    let client = &mut nodes.plain(1);
    client.keep_open_in_outages();
    check(client, "SELECT 16", "+OK");
    check_answered(client, &["SET", "key", "value"], "+OK\r\n");
    let mut primary = None;
    eventually("the primary", || {
        primary = nodes.status(1).and_then(|status| status["databases"][0]["primary"].as_u64());
        primary.is_some()
    });
    let primary = primary.expect("a node") as u16;
    let front = primary % 3 + 1;

    slow_commands_name_their_client(&nodes, front, primary);
    disk.delay(50, 0);
    latency_includes_forwarding_and_commit(&nodes, front);
    disk.hang();
    unfinished_writes_age_and_then_fail(&nodes, front, primary);
    disk.heal();
}

fn slow_commands_name_their_client(nodes: &Nodes, front: u16, primary: u16) {
    let client = &mut Client::connect(nodes.standalone_port(front));
    let address = client.stream().local_addr().expect("an address").to_string();
    check(client, "CLIENT SETNAME reporter", "+OK");
    for node in [front, primary] {
        check(&mut nodes.client(node), "CONFIG SET slowlog-log-slower-than 500", "+OK");
    }
    let text = "a".repeat(1000);
    check_answered(client, &["SET", "text", &text], "+OK\r\n");
    check_answered(client, &["LCS", "text", "text", "LEN"], ":1000\r\n");
    let mut entries = Vec::new();
    eventually("the slow command", || {
        let traffic = Browser::new(nodes.http_port(primary)).get("/v1/traffic").json();
        entries = traffic["slow"].as_array().cloned().unwrap_or_default();
        entries.retain(|it| it["command"].as_str().is_some_and(|it| it.starts_with("LCS")));
        entries.iter().any(|entry| entry["node"] == primary)
    });
    for entry in entries {
        let client = ["address", "name", "user"].map(|field| entry[field].as_str());
        assert_eq!(client, [&address, "reporter", "default"].map(Some));
    }
}

fn latency_includes_forwarding_and_commit(nodes: &Nodes, front: u16) {
    let client = &mut nodes.plain(front);
    client.keep_open_in_outages();
    check(client, "SELECT 16", "+OK");
    // The dashboard averages over an interval, which at first includes the time before this load.
    eventually("a p99 and a command rate like the client's", || {
        let mut times: Vec<u64> = (0..50)
            .map(|_| {
                let began = clock::monotonic_nanos();
                client.run(&["SET", "key", "value"]);
                clock::monotonic_nanos() - began
            })
            .collect();
        times.sort();
        let measured = times[times.len() * 99 / 100] as f64 / 1e3;
        let vitals = Browser::new(nodes.http_port(front)).get("/v1/vitals").json();
        let shown = vitals["total"]["client_p99_us"].as_array().and_then(|it| it.last()?.as_f64());
        println!("p99 in microseconds: {measured} at the client, {shown:?} on the dashboard");
        let traffic = Browser::new(nodes.http_port(front)).get("/v1/traffic").json();
        let rate = traffic["rates"]["commands"]["set"][0].as_f64().unwrap_or_default();
        let counted = rate * times.iter().sum::<u64>() as f64 / 1e9 / times.len() as f64;
        // Counting each command on both nodes would give 2.
        (0.3..1.4).contains(&counted)
            && shown.is_some_and(|shown| (measured / 2.0..measured * 2.0).contains(&shown))
    });
}

fn unfinished_writes_age_and_then_fail(nodes: &Nodes, front: u16, primary: u16) {
    let failures = |node| -> f64 {
        let sample =
            |code| format!("crabcache_db_failed_commands_total{{db=\"16\",code=\"{code}\"}}");
        Failure::ALL.iter().filter_map(|it| nodes.try_metric(node, &sample(it.code()))).sum()
    };
    let before = [front, primary].map(failures);
    let mut clients = [front, primary].map(|node| Client::connect(nodes.standalone_port(node)));
    clients.iter_mut().for_each(|client| client.send_command(&["SET", "key", "value"]));
    for step in ["log", "commit"] {
        let sample = format!("crabcache_oldest_write_age_seconds{{awaiting=\"{step}\"}}");
        eventually(&sample, || nodes.metric(primary, &sample) >= 1.0);
    }
    // The standalone port closes its connections instead of returning an error.
    clients.iter_mut().for_each(Client::expect_end);
    assert_eq!([front, primary].map(failures), before.map(|count| count + 1.0));
}

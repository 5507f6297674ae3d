//! The audit log and rate limits in a real cluster, where replies come from other nodes.

use serde_json::Value;
use std::net::{Ipv4Addr, TcpStream};
use testkit::acl::{as_user, ask, next, ok};
use testkit::nodes::{Nodes, answered};
use testkit::{Client, eventually};

fn forwarding(nodes: &Nodes, number: u16) -> Client {
    Client::new(
        TcpStream::connect((Ipv4Addr::LOCALHOST, nodes.forward_port(number))).expect("a node"),
    )
}

#[test]
fn forwarded_commands_are_audited_and_limited_at_the_clients_node() {
    let nodes = Nodes::start(2, &["guard.wait=0s"]);
    nodes.until_well();
    let path = |number| nodes.folder(number).join("audit.log");
    let entries = |number| -> Vec<Value> {
        let text = std::fs::read_to_string(path(number)).unwrap();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    };
    let has = |number, [via, command, outcome]: [&str; 3]| {
        let is_it = |it: &Value| it["via"] == via && it["command"] == command;
        entries(number).iter().any(|it| is_it(it) && it["outcome"] == outcome)
    };
    for number in 1..=2 {
        let mut admin = forwarding(&nodes, number);
        ok(&mut admin, &format!("CONFIG SET guard.audit_file {}", path(number).display()));
    }
    let mut admin = forwarding(&nodes, 1);
    assert_eq!(answered(&mut admin, &["FLUSHALL"]), "+OK");
    assert!(has(1, ["resp", "FLUSHALL", "ok"]) && has(2, ["peer", "FLUSHALL", "ok"]));
    let user = ["ACL", "SETUSER", "app", "on", ">pw", "allkeys", "+@all", "rate:5/s"];
    assert_eq!(answered(&mut admin, &user), "+OK");
    assert!(has(1, ["resp", "ACL SETUSER app on (redacted) allkeys +@all rate:5/s", "ok"]));
    let refusal = ask(&mut admin, "ACL SETUSER app +@nothing");
    assert!(has(1, ["resp", "ACL SETUSER app +@nothing", &refusal[1..]]), "{refusal}");
    assert!(entries(1).iter().all(|it| it["node"].is_u64() && it["revision"].is_u64()));

    // A pinned database has one primary, so one of the two nodes forwards the transaction.
    for (number, database) in [(1, "3"), (2, "3")] {
        let mut client = forwarding(&nodes, number);
        assert_eq!(answered(&mut client, &["SELECT", database]), "+OK");
        eventually("a flush in a transaction", || {
            client.send("MULTI\r\nSET a 1\r\nFLUSHDB\r\nEXEC\r\n");
            client.skip(3);
            next(&mut client) == "[+OK +OK]"
        });
        let address = client.stream().local_addr().unwrap().to_string();
        let is_it = |it: &&Value| it["address"] == address && it["outcome"] == "ok";
        let own: Vec<Value> = entries(number).iter().filter(is_it).cloned().collect();
        assert!(own.len() == 1 && own[0]["via"] == "transaction", "{own:?}");
        assert_eq!(own[0]["object"], format!("database {database}"));
    }

    eventually("the user on both nodes", || {
        ask(&mut forwarding(&nodes, 2), "AUTH app pw") == "+OK"
    });
    for number in 1..=2 {
        let mut app = as_user(forwarding(&nodes, number), "app");
        app.send((0..200).map(|i| format!("SET k{i} 1\r\n")).collect::<String>());
        let is_throttled: Vec<_> =
            (0..200).map(|_| next(&mut app).starts_with("-THROTTLED")).collect();
        assert!(!is_throttled[..5].contains(&true) && is_throttled.contains(&true));
    }
}

#[test]
fn entries_in_the_log_are_json_without_control_characters() {
    let nodes = Nodes::start(1, &[]);
    let mut client = nodes.client(1);
    for name in ["plain", "a\u{7f}", "b\u{9b}1m", "c\u{1b}[1m", "größe"] {
        let error = answered(&mut client, &["CONFIG", "SET", name, "1"]);
        let log = nodes.said(1);
        let (time, entry) =
            log.lines().rev().find_map(|line| line.split_once("  INFO audit: ")).expect("an entry");
        assert!(!entry.contains(char::is_control), "{entry:?}");
        let entry: Value = serde_json::from_str(entry).expect("JSON");
        assert!(error.contains(name) && entry["outcome"] == error[1..], "{error:?}: {entry}");
        assert_eq!(time.replace(char::is_numeric, "0"), "0000-00-00T00:00:00.000000Z");
    }
}

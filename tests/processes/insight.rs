//! CRABCACHE INSIGHT, `/v1/insight` and HOTKEYS on a cluster.

use serde_json::json;
use testkit::acl::{as_user, ask, ok};
use testkit::dashboard::Browser;
use testkit::eventually;
use testkit::insight::{key_counts, report, run, scan};
use testkit::nodes::{Nodes, answered};
use testkit::replies::Reply;

const COUNTS: [&str; 4] = ["0 app:*:cart 300", "0 secret:* 200", "16 job:* 70", "3 lock:* 40"];

/// Three nodes with the keys of [`COUNTS`], all of them replicated.
fn filled_cluster() -> Nodes {
    let nodes = Nodes::start(3, &["server.users=app on >pw ~app:* +@observe"]);
    let mut client = nodes.plain(1);
    for line in COUNTS {
        let words: Vec<&str> = line.split(' ').collect();
        ok(&mut client, &format!("SELECT {}", words[0]));
        for i in 0..words[2].parse::<u32>().expect("a count") {
            let key = words[1].replace('*', &i.to_string());
            assert_eq!(answered(&mut client, &["SET", &key, "value"]), "+OK");
        }
        assert!(client.number(&["WAIT", "1", "60000"]) >= 1);
    }
    nodes
}

#[test]
fn every_port_reports_exact_counts_and_hides_foreign_names() {
    let nodes = filled_cluster();
    let whole = scan(&mut nodes.client(1), 3);
    assert_eq!(key_counts(&whole), COUNTS);
    assert!(whole["replica_bytes"].as_u64() > Some(0), "{whole}");
    // A node of an overloaded machine can miss a query.
    for port in [nodes.port(2), nodes.forward_port(3), nodes.standalone_port(2)] {
        let json = || serde_json::from_str(&run(port, &["--json"]).unwrap()).unwrap();
        eventually("the same counts", || key_counts(&json()) == COUNTS);
    }
    let browser = Browser::new(nodes.http_port(3));
    eventually("one database", || {
        key_counts(&browser.get("/v1/insight?db=3").json()) == COUNTS[3..]
    });
    browser.get("/v1/insight?db=17").assert_refused(400, "0 to 16");

    let (mut app, browser) = (as_user(nodes.plain(2), "app"), browser.login("app", "pw"));
    let own = ["0 (hidden) 200", COUNTS[0], "16 (hidden) 70", "3 (hidden) 40"];
    eventually("the user's counts", || {
        [report(&mut app, &[]), browser.get("/v1/insight").json()].iter().all(|seen| {
            let text = seen.to_string();
            assert!(!["secret", "job", "lock"].iter().any(|name| text.contains(name)), "{text}");
            key_counts(seen) == own
        })
    });
}

#[test]
fn counts_are_exact_after_a_failover_and_missing_nodes_are_named() {
    let mut nodes = filled_cluster();
    let mut client = nodes.client(1);
    scan(&mut client, 3);
    nodes.kill(3);
    // The new primaries scan again without REFRESH.
    eventually("all keys on two nodes", || {
        let seen = report(&mut client, &[]);
        seen["missing"] == json!([{ "node": 3, "reason": "down" }]) && key_counts(&seen) == COUNTS
    });
    ok(&mut nodes.client(2), "CONFIG SET insight.enabled false");
    let notes = "Node 2 is not included: it has insight.enabled = false.\n\
                 Node 3 is not included: it is down.";
    eventually("both notes", || run(nodes.port(1), &[]).unwrap().contains(notes));
}

#[test]
fn drain_and_its_plan_forecast_the_hit_ratio() {
    let nodes = Nodes::start(3, &["memory.max_memory=256MiB", "memory.policy=allkeys-lru"]);
    let (mut client, browser) = (nodes.plain(1), Browser::new(nodes.http_port(1)));
    let reads: Vec<_> = (0..2000).map(|i| ["GET".into(), format!("absent:{i}")]).collect();
    let forecast = "expect the hit ratio of database 0 to stay at about 0 %";
    for action in ["drain", "remove"] {
        eventually("a forecast in the plan", || {
            client.run_all(&reads);
            let plan = browser.post("/v1/plan", &json!({ "action": action, "node": 3 }));
            plan.json().to_string().contains(forecast)
        });
    }
    eventually("a forecast in the reply", || {
        let reply = ask(&mut client, "CRABCACHE DRAIN 3");
        ask(&mut client, "CRABCACHE UNDRAIN 3");
        reply.contains(forecast)
    });
}

#[test]
fn hotkeys_measures_only_the_selected_slots() {
    let nodes = Nodes::start(2, &[]);
    let mut client = nodes.client(1);
    let keys = (0..100).map(|i| format!("key:{i}"));
    let (own, foreign): (Vec<_>, Vec<_>) =
        keys.partition(|key| client.run(&["GET", key]) == Reply::Null);
    let [slot, other] =
        [&own[0], &foreign[0]].map(|key| client.number(&["CLUSTER", "KEYSLOT", key]));
    for (slots, reply) in [
        ("0".into(), "SLOTS count must be between 1 and 16384"),
        ("1 16384".into(), "Invalid or out of range slot"),
        (format!("2 {slot}"), "not enough slot numbers provided"),
        (format!("2 {slot} {slot}"), "duplicate slot number"),
        (format!("1 {other}"), "not handled by this node"),
        (format!("1 {slot} SLOTS 1 {slot}"), "SLOTS parameter already specified"),
        (format!("1 {slot}"), "+OK"),
    ] {
        let line = format!("HOTKEYS START METRICS 1 NET SLOTS {slots}");
        assert!(ask(&mut client, &line).ends_with(reply), "{line}");
    }
    client.run_all(&[["GET", &own[0]], ["GET", &own[1]]]);
    let reply = ask(&mut client, "HOTKEYS GET");
    assert!(reply.contains(&format!("selected-slots [[:{slot}]]")), "{reply}");
    assert!(reply.contains(&own[0]) && reply.matches("key:").count() == 1, "{reply}");
}

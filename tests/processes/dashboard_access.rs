//! The dashboard of a real cluster: logins on any node, key names of other nodes, and actions.

use serde_json::{Value, json};
use testkit::acl::{as_user, ask, ok};
use testkit::dashboard::{Browser, VIEWS};
use testkit::eventually;
use testkit::nodes::{Nodes, answered};

fn add_user(nodes: &Nodes, rules: &str) {
    let words: Vec<&str> = ["ACL", "SETUSER"].into_iter().chain(rules.split(' ')).collect();
    assert_eq!(answered(&mut nodes.plain(1), &words), "+OK");
}

fn phase(nodes: &Nodes, node: usize) -> Value {
    nodes.status(1).expect("a status")["nodes"][node - 1]["phase"].clone()
}

#[test]
fn a_restricted_user_learns_no_other_key_names() {
    let nodes = Nodes::start(3, &["slowlog.threshold=0s", "guard.audit=all"]);
    add_user(&nodes, "app on >pw ~app:* +@all");
    add_user(&nodes, "other on >pw ~other:* +@all");
    let everything = Browser::new(nodes.http_port(1));
    let app = everything.login("app", "pw");
    let keys = ["app:1", "user:1:secret", "secret"];
    let mut clients = [1, 2, 3].map(|node| nodes.plain(node));
    for key in keys {
        assert_eq!(answered(&mut clients[0], &["SET", key, "v"]), "+OK");
    }
    assert_eq!(
        answered(&mut clients[0], &["FT.CREATE", "docs", "SCHEMA", "secret", "TEXT"]),
        "+OK"
    );
    // Only the other nodes have the clients, and thus the samples of most keys.
    let mut seen = String::new();
    eventually("hot keys and slow commands of other nodes", || {
        for client in &mut clients[1..] {
            for key in keys {
                (0..100).for_each(|_| client.send_command(&["EXISTS", key]));
                client.skip(100);
            }
            for line in [
                "KEYS secret*",
                "FT.SEARCH docs secret",
                "MGET app:1 secret",
                "GET app:1",
                "GET secret",
            ] {
                ask(client, line);
            }
        }
        seen = app.get("/v1/traffic").body;
        assert!(!seen.contains("secret"), "{seen}");
        let shown = ["[\"app:1\",", "[\"user:…\",", "[\"…\",", "GET app:1", "GET (redacted)"];
        let all = everything.get("/v1/traffic").body;
        shown.iter().all(|text| seen.contains(text))
            && ["[\"user:1:secret\",", "KEYS secret*", " docs secret"]
                .iter()
                .all(|text| all.contains(text))
    });

    assert!(ask(&mut as_user(nodes.plain(2), "other"), "GET secret").starts_with("-NOPERM"));
    ask(&mut clients[1], "DEBUG OBJECT secret");
    assert_eq!(everything.post("/v1/value", &json!({ "name": "secret" })).json()["value"], "v");
    eventually("the audit log of another node", || {
        let entries = everything.get("/v1/audit").body;
        entries.contains("DEBUG OBJECT secret") && entries.contains("\"object\":\"secret\"")
    });
    let more = ["/v1/audit", "/v1/users", "/v1/nodes/1", "/v1/nodes/2", "/metrics", "/health"];
    for node in 1..=3 {
        let app = app.at(nodes.http_port(node));
        for path in VIEWS.into_iter().chain(more) {
            let response = app.get(path);
            assert!(response.status == 200 && !response.body.contains("secret"), "{response:?}");
        }
        assert_eq!(app.get("/v1/key?name=secret").status, 403);
        assert_eq!(app.post("/v1/value", &json!({ "name": "secret" })).status, 403);
        assert_eq!(app.post("/v1/value", &json!({ "name": "app:1" })).json()["value"], "v");
        let listed = app.browse("count=1");
        assert!(listed.len() == 1 && listed[0]["key"] == "app:1", "{listed:?}");
        let mut client = as_user(nodes.plain(node), "app");
        for line in ["STATS", "INFO everything", "CRABCACHE STATUS"] {
            let reply = ask(&mut client, line);
            assert!(reply.len() > 100 && !reply.contains("secret"), "{line}: {reply}");
        }
    }
}

#[test]
fn one_login_operates_the_cluster_from_any_node() {
    let mut nodes = Nodes::start(3, &[]);
    add_user(&nodes, "ops on >pw +@observe +@operate +acl|getuser");
    let ops = Browser::new(nodes.http_port(2)).login("ops", "pw").at(nodes.http_port(1));
    eventually("the login on another node", || ops.get("/v1/session").json()["user"] == "ops");
    eventually("its time", || {
        ops.get("/v1/users").json()[1]["passwords"][0]["last_used_ms"].is_u64()
    });

    let mut victim = nodes.client(3);
    ok(&mut victim, "CLIENT SETNAME victim");
    eventually("the client of another node", || ops.kill_request("victim").is_some());
    assert_eq!(ops.act(ops.kill_request("victim").expect("a client")).status, 200);
    victim.expect_end();
    let snapshot = ops.act(json!({ "action": "snapshot", "node": 2 }));
    assert!(snapshot.body.contains("node 2 has started"), "{snapshot:?}");

    let mut client = nodes.plain(1);
    for i in 0..100 {
        assert_eq!(answered(&mut client, &["SET", &format!("k{i}"), &"x".repeat(1000)]), "+OK");
    }
    let mut drain = json!({ "action": "drain", "node": 3 });
    let plan = ops.post("/v1/plan", &drain).json();
    assert!(plan["groups"].as_u64() > Some(600) && plan["bytes"].as_u64() > Some(20_000), "{plan}");
    assert!(plan["confirm"].is_null() && phase(&nodes, 3) == "active");
    ops.post("/v1/actions", &drain).assert_refused(400, "revision");
    drain["revision"] = plan["revision"].clone();
    nodes.operate(1, &["config", "set", "moves_max=13"]);
    eventually("the new revision", || {
        ops.post("/v1/plan", &drain).json()["revision"] != plan["revision"]
    });
    ops.post("/v1/actions", &drain).assert_refused(409, "has changed since this plan");
    assert_eq!(ops.act(drain).json()["changed"], true);
    eventually("the drain", || phase(&nodes, 3) == "draining");
    assert_eq!(ops.act(json!({ "action": "undrain", "node": 3 })).json()["changed"], true);
    eventually("its end", || phase(&nodes, 3) == "active");
    let moved = |node: u64| ops.act(json!({ "action": "move", "node": node, "slots": "0-15" }));
    eventually("a move", || [1, 2].into_iter().any(|node| moved(node).body.contains("will be")));

    let mut failover = json!({ "action": "failover", "node": 3 });
    ops.post("/v1/plan", &failover).assert_refused(409, "FORCE");
    failover["force"] = json!(true);
    let plan = ops.post("/v1/plan", &failover).json();
    assert!(plan["confirm"] == "node 3" && plan["groups"].as_u64() > Some(0), "{plan}");
    for typed in [Value::Null, json!("node 2")] {
        failover["confirm"] = typed;
        ops.act(failover.clone()).assert_refused(400, "typing");
    }
    failover["confirm"] = json!("node 3");
    assert!(ops.act(failover).body.contains("failed over"));
    assert_eq!(ops.act(json!({ "action": "remove", "node": 3 })).json()["changed"], true);
    eventually("the removal", || phase(&nodes, 3) == "leaving");

    // Without a majority, old logins and new ones still work.
    [2, 3].into_iter().for_each(|node| nodes.kill(node));
    assert_eq!(ops.get("/v1/session").json()["user"], "ops");
    assert_eq!(ops.login("ops", "pw").get("/v1/session").json()["user"], "ops");
}

#[test]
fn the_first_login_needs_no_majority() {
    let mut nodes = Nodes::start(3, &["server.users=ops on >pw +@observe"]);
    [2, 3].into_iter().for_each(|node| nodes.kill(node));
    let ops = Browser::new(nodes.http_port(1)).login("ops", "pw");
    assert_eq!(ops.get("/v1/session").json()["user"], "ops");
}

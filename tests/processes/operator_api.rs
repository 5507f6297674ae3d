//! The routes for operators' programs on a real cluster.

use serde_json::json;
use std::io::BufRead;
use testkit::eventually;
use testkit::nodes::{Nodes, answered};
use testkit::rest::Http;

#[test]
fn a_node_is_drained_at_the_current_revision_by_an_operator_only() {
    let nodes = Nodes::start(3, &["slowlog.threshold=0s"]);
    let observer = ["ACL", "SETUSER", "app", "on", ">secret", "+@observe"];
    assert_eq!(answered(&mut nodes.plain(1), &observer), "+OK");
    let call = |line: &str, headers: &[&str], body: &str| {
        Http::connect(nodes.http_port(1)).call(line, headers, body)
    };
    let cluster = || call("GET /v1/cluster", &[], "").json();
    let drain = |headers: &[&str], revision| {
        call("POST /v1/nodes/3/drain", headers, &json!({ "revision": revision }).to_string()).status
    };
    let (mark, user) = ("Crab-Request: 1", "Authorization: Basic YXBwOnNlY3JldA==");
    assert_eq!(call("GET /v1/cluster", &[user], "").status, 200);
    assert_eq!(drain(&[mark, user], cluster()["revision"].clone()), 403);
    assert_eq!(drain(&[], cluster()["revision"].clone()), 403);
    assert_eq!(drain(&[mark], json!(1_000_000)), 409);
    let before = cluster()["nodes"][2]["phase"].clone();
    eventually("an accepted change", || drain(&[mark], cluster()["revision"].clone()) == 202);
    eventually("another phase", || cluster()["nodes"][2]["phase"] != before);
    assert!(call("GET /v1/slow", &[], "").json()[0]["command"].is_string());

    let document = call("GET /v1/openapi.json", &[], "").json();
    for (path, item) in document["paths"].as_object().expect("paths") {
        if item["get"]["tags"][0] == "operator" {
            let line = format!("GET {}", path.replace("{node}", "1"));
            assert_eq!(call(&line, &[], "").status, 200, "{line}");
        }
    }
}

#[test]
fn events_are_streamed() {
    let mut nodes = Nodes::start(3, &[]);
    let mut http = Http::connect(nodes.http_port(1));
    http.send("GET /v1/events", &["Accept: text/event-stream"], "");
    assert_eq!(http.receive(false).header("content-type"), Some("text/event-stream"));
    nodes.kill(3);
    // The stream has a few lines each second.
    let mut lines = http.0.lines().take(400).map(|line| line.expect("a line"));
    assert!(lines.any(|line| line.starts_with("data: {") && line.contains("\"node_down\"")));
}

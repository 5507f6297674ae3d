//! The REST API of one node: keys, batches, commands and limits.

use serde_json::json;
use std::io::Read;
use testkit::ports::free_port;
use testkit::rest::Http;
use testkit::{Node, eventually};

/// A node, and the port of its API.
pub(crate) fn start(sets: &[&str]) -> (Node, u16) {
    let port = free_port();
    (Node::start(&[&[&*format!("api.port={port}")], sets].concat()), port)
}

#[test]
fn any_key_and_value_round_trips() {
    let (node, port) = start(&[]);
    let mut http = Http::connect(port);
    for (key, len) in [("a/b//c", 0), ("%25%0D%0A%FF", 100), ("large", 5 << 20)] {
        let value: Vec<u8> = (0..len).map(|i| (i % 251) as u8).collect();
        let stored = http.call(&format!("PUT /v1/keys/{key}"), &[], &value);
        let read = http.call(&format!("GET /v1/keys/{key}"), &["Accept-Encoding: gzip"], "");
        assert_eq!((stored.status, read.status), (204, 200));
        assert!(read.body == value, "{key}");
        assert_eq!(
            (read.header("etag"), read.header("crab-ttl-ms")),
            (stored.header("etag"), None)
        );
    }
    let head = http.call("HEAD /v1/keys/large", &[], "");
    assert_eq!(head.header("content-length"), Some("5242880"));
    let digest = node.connect().text(&["DIGEST", "large"]);
    assert_eq!(head.header("etag"), Some(&*format!("\"{digest}\"")));
    let binary = json!([{ "op": "delete", "key": { "base64": "JQ0K/w==" } }]).to_string();
    assert_eq!(http.call("POST /v1/batch", &[], binary).json(), json!([{ "status": 204 }]));
    assert_eq!(http.status("GET /v1/keys/large?as=text", &[], ""), 409);
    for line in ["PUT /v1/keys/100%", "PUT /v1/keys/a?tll=1s", "PUT /v1/keys/a?ttl=0s"] {
        assert_eq!(http.status(line, &[], ""), 400, "{line}");
    }
    assert_eq!(http.status("PUT /v1/keys/a?db=17", &[], ""), 400);
    assert_eq!(http.status("POST /v1/keys/a", &[], ""), 405);
    node.connect().check(&["DBSIZE"], ":2\r\n");
}

#[test]
fn conditions_guard_writes_also_with_the_etag_of_a_compressed_value() {
    let (_node, port) = start(&[]);
    let (mut http, text) = (Http::connect(port), "text ".repeat(1000));
    assert_eq!(http.status("PUT /v1/keys/a", &["If-Match: *"], &text), 412);
    assert_eq!(http.status("PUT /v1/keys/a", &["If-None-Match: *"], &text), 204);
    let read = http.call("GET /v1/keys/a?as=text", &["Accept-Encoding: gzip"], "");
    let mut plain = String::new();
    flate2::read::GzDecoder::new(&read.body[..]).read_to_string(&mut plain).expect("gzip");
    assert_eq!(plain, text);
    let tag = read.header("etag").expect("an ETag");
    let (same, other) = (format!("If-Match: {tag}"), format!("If-None-Match: {tag}"));
    assert_eq!(http.status("GET /v1/keys/a", &[&other], ""), 304);
    assert_eq!(http.status("PUT /v1/keys/a", &[&other], "x"), 412);
    assert_eq!(http.status("PUT /v1/keys/a", &["If-Match: \"other\""], "x"), 412);
    assert_eq!(http.status("PATCH /v1/keys/a", &[&same], r#"{"ttl":"1ms"}"#), 400);
    assert_eq!(http.status("PUT /v1/keys/a", &[&same], "x"), 204);
    assert_eq!(http.status("DELETE /v1/keys/a", &[&same], ""), 412);
    assert_eq!(http.status("PUT /v1/keys/a", &[], &text), 204);
    assert_eq!(http.status("DELETE /v1/keys/a", &[&same], ""), 204);
    assert_eq!(http.status("DELETE /v1/keys/a", &[], ""), 404);
}

#[test]
fn a_counter_gets_its_ttl_on_creation_only() {
    let (node, port) = start(&[]);
    let mut http = Http::connect(port);
    let ttl = |http: &mut Http| {
        let read = http.call("GET /v1/keys/n", &[], "");
        read.header("crab-ttl-ms").map(|ms| ms.parse::<u64>().expect("a number"))
    };
    for (body, value) in [(r#"{"ttl":"1h"}"#, 1), (r#"{"by":-3.0,"ttl":"9d"}"#, -2), ("", -1)] {
        assert_eq!(http.call("POST /v1/counters/n", &[], body).json(), json!({ "value": value }));
        assert!(ttl(&mut http).is_some_and(|ms| ms <= 3_600_000));
    }
    for _ in 0..2 {
        assert_eq!(http.status("PATCH /v1/keys/n", &[], r#"{"ttl":null}"#), 204);
    }
    assert_eq!(ttl(&mut http), None);
    assert_eq!(http.status("PATCH /v1/keys/n", &[], "{}"), 400);
    assert_eq!(http.status("PATCH /v1/keys/none", &[], r#"{"ttl":null}"#), 404);
    node.connect().check(&["SET", "n", "text"], "+OK\r\n");
    assert_eq!(http.status("POST /v1/counters/n", &[], r#"{"ttl":"1h"}"#), 409);
    assert_eq!(ttl(&mut http), None);
}

#[test]
fn an_invalid_batch_changes_nothing() {
    let (node, port) = start(&[]);
    let (mut http, put) = (Http::connect(port), json!({ "op": "put", "key": "a", "value": 1 }));
    for body in [json!([put, { "op": "put", "key": "b" }]), json!(vec![&put; 1001])] {
        assert_eq!(http.status("POST /v1/batch", &[], &body.to_string()), 400);
    }
    let refused = json!([["SET", "a", "1"], ["SUBSCRIBE", "a"]]).to_string();
    assert_eq!(http.status("POST /v1/commands/pipeline", &[], &refused), 400);
    let aborted = json!([["SET", "a", "1"], ["NOSUCHCOMMAND"]]).to_string();
    assert_eq!(http.status("POST /v1/commands/multi-exec", &[], &aborted), 400);
    node.connect().check(&["DBSIZE"], ":0\r\n");
    let increment = json!({ "op": "increment", "key": "a", "ttl": "1h" });
    let batch = json!([{ "op": "get", "key": "a" }, put, increment]).to_string();
    let outcomes = http.call("POST /v1/batch", &[], batch).json();
    assert_eq!(outcomes[0]["problem"]["status"], 404);
    assert_eq!(outcomes[2], json!({ "status": 200, "value": 2 }));
}

#[test]
fn requests_on_one_connection_share_no_state() {
    let (node, port) = start(&[]);
    let (mut http, mut admin) = (Http::connect(port), node.connect());
    assert_eq!(http.status("PUT /v1/keys/a?db=3", &[], "x"), 204);
    assert_eq!(http.status("GET /v1/keys/a", &[], ""), 404);
    assert_eq!(http.status("GET /v1/keys/a?db=3", &[], ""), 200);
    for command in [&["MULTI"][..], &["SELECT", "3"], &["HELLO", "3"], &["BLPOP", "a", "0"]] {
        assert_eq!(http.command(&[], command).status, 400, "{command:?}");
    }
    admin.check(&["CLIENT", "KILL", "TYPE", "normal"], ":1\r\n");
    eventually("a closed client", || admin.text(&["CLIENT", "LIST"]).lines().count() == 1);
    eventually("a new connection to a worker", || http.command(&[], &["PING"]).status == 200);
    let encoded = http.command(&["Upstash-Encoding: base64"], &["ECHO", "a"]);
    assert_eq!(encoded.json(), json!({ "result": "YQ==" }));
}

#[test]
fn a_blocked_request_takes_nothing_after_its_client_has_left() {
    let (node, port) = start(&[]);
    let (mut http, mut admin) = (Http::connect(port), node.connect());
    let mut blocked = |count: &str| {
        let line = format!("blocked_clients:{count}");
        eventually(&line, || admin.text(&["INFO", "clients"]).contains(&line));
    };
    http.send("POST /v1/commands", &[], r#"["BLPOP","jobs",30]"#);
    blocked("1");
    assert_eq!(Http::connect(port).command(&[], &["RPUSH", "jobs", "a"]).status, 200);
    assert_eq!(http.receive(true).json(), json!({ "result": ["jobs", "a"] }));
    blocked("0");
    http.send("POST /v1/commands", &[], r#"["BLPOP","jobs",30]"#);
    blocked("1");
    drop(http);
    blocked("0");
    admin.check(&["RPUSH", "jobs", "b"], ":1\r\n");
    admin.check(&["LLEN", "jobs"], ":1\r\n");
}

#[test]
fn oversized_bodies_are_refused_unread_and_idle_connections_make_way() {
    let operators = free_port();
    let (_node, port) = start(&["api.max_connections=2", &format!("http.port={operators}")]);
    let mut idle = [Http::connect(port), Http::connect(port)];
    let announced = ["Content-Length: 67108865", "X-Request-Id: mine"];
    let refused = Http::connect(port).call("PUT /v1/keys/a", &announced, "");
    assert_eq!((refused.status, refused.header("x-request-id")), (413, Some("mine")));
    assert_eq!(refused.header("content-type"), Some("application/problem+json"));
    assert!(idle[0].is_closed());
    let document = Http::connect(port).call("GET /v1/openapi.json", &[], "");
    let mut operator = Http::connect(operators);
    assert_eq!(operator.call("GET /v1/openapi.json", &[], "").json(), document.json());
    let metrics = String::from_utf8(operator.call("GET /metrics", &[], "").body).expect("text");
    assert!(metrics.contains("_http_requests_total{endpoint=\"put_key\",status=\"413\"} 1\n"));
}

#[test]
fn a_node_without_room_for_clients_says_so() {
    let (node, port) = start(&["server.max_clients=1"]);
    let (mut http, mut only) = (Http::connect(port), node.connect());
    only.check(&["PING"], "+PONG\r\n");
    let refused = http.call("GET /v1/keys/a", &[], "");
    assert_eq!((refused.status, refused.header("retry-after")), (503, Some("1")));
    drop(only);
    eventually("room", || http.status("GET /v1/keys/a", &[], "") == 404);
}

#[test]
fn a_json_number_keeps_its_value() {
    let (_node, port) = start(&[]);
    let echo = Http::connect(port).call("POST /v1/commands", &[], r#"["ECHO",939.4679247504273]"#);
    assert_eq!(echo.json()["result"], "939.4679247504273");
}

#[test]
fn long_json_is_written_as_the_client_reads_it() {
    let (node, port) = start(&["memory.max_memory=64MiB"]);
    let (mut http, value) = (Http::connect(port), "\0".repeat(1 << 20));
    assert_eq!(http.call("PUT /v1/keys/a", &[], &value).status, 204);
    let batch = |count| json!(vec![json!({ "op": "get", "key": "a" }); count]).to_string();
    assert!(http.call("POST /v1/batch", &[], batch(1)).json()[0]["value"] == value);
    let before = node.resident_bytes_max();
    http.send("POST /v1/batch", &[], batch(7));
    assert_eq!(http.receive(false).status, 200);
    let grown = node.resident_bytes_max().saturating_sub(before);
    assert!(grown < 32 << 20, "{grown} bytes for 42 MiB of JSON");
}

#[test]
fn a_command_that_no_worker_could_hold_is_refused_before_it_is_parsed() {
    let (node, port) = start(&["memory.max_memory=64MiB"]);
    let (before, body) =
        (node.resident_bytes_max(), format!(r#"["MGET"{}]"#, ",1".repeat(6 << 20)));
    assert_eq!(Http::connect(port).status("POST /v1/commands", &[], &body), 413);
    let grown = node.resident_bytes_max().saturating_sub(before);
    assert!(grown < 64 << 20, "{grown} bytes for 12 MiB of JSON");
}

#[test]
fn a_single_request_may_exceed_the_memory_bound() {
    let (_node, port) = start(&["memory.max_memory=64MiB"]);
    let commands = vec![format!(r#"["PING"{}]"#, ",1".repeat(600)); 1000];
    let body = format!("[{}]", commands.join(","));
    assert_eq!(Http::connect(port).status("POST /v1/commands/pipeline", &[], &body), 200);
}

#[test]
fn threads_start_and_end_with_the_connections() {
    let (mut node, port) = start(&["server.workers=4"]);
    let tasks = format!("/proc/{}/task", node.process());
    let threads = || {
        let tasks = std::fs::read_dir(&tasks).unwrap().flatten();
        let names = tasks.flat_map(|task| std::fs::read_to_string(task.path().join("comm")));
        names.filter(|name| name.starts_with("api")).count()
    };
    let connect = |()| {
        let mut http = Http::connect(port);
        assert_eq!(http.command(&[], &["INCR", "a"]).status, 200);
        http
    };
    let _few = [(); 8].map(connect);
    assert_eq!(threads(), 1);
    let many = [(); 30].map(connect);
    assert_eq!(threads(), 3);
    drop(many);
    eventually("a single thread", || threads() == 1);
    let _more = [(); 8].map(connect);
    node.signal("TERM");
    assert!(node.ended().success());
}

#[test]
fn a_partial_body_is_refused() {
    let (_node, port) = start(&[]);
    let mut http = Http::connect(port);
    assert_eq!(http.status("PUT /v1/keys/a", &[], "whole"), 204);
    for line in ["PUT /v1/keys/a?ttl=1h", "POST /v1/channels/a"] {
        assert_eq!(Http::connect(port).status(line, &["Content-Range: bytes 0-1/*"], "pa"), 400);
    }
    assert_eq!(http.call("GET /v1/keys/a", &[], "").body, b"whole");
}

#[test]
fn the_path_of_a_command_may_name_its_database() {
    let (_node, port) = start(&[]);
    let mut http = Http::connect(port);
    assert_eq!(http.status("POST /v1/db/9/commands", &[], r#"["INCR","n"]"#), 200);
    assert_eq!(http.status("POST /v1/db/9/commands/pipeline", &[], r#"[["INCR","n"]]"#), 200);
    assert_eq!(http.status("POST /v1/db/9/commands/multi-exec", &[], r#"[["INCR","n"]]"#), 200);
    let counted = http.call("POST /v1/counters/n?db=9", &[], "\u{feff}{\"by\":\"-13\"}");
    assert_eq!(counted.json()["value"], -10);
    assert_eq!(http.status("GET /v1/keys/n", &[], ""), 404);
    for path in ["17/commands", "x/commands", "9/commands?db=9"] {
        assert_eq!(http.status(&format!("POST /v1/db/{path}"), &[], r#"["PING"]"#), 400, "{path}");
    }
}

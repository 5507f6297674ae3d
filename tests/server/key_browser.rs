//! The dashboard's key browser and indexes on a single node.

use crate::dashboard_access::start;
use serde_json::{Value, json};
use testkit::acl::{ask, ok};
use testkit::dashboard::Browser;
use testkit::{Client, eventually};

/// Commands that create a small key of each type.
const EVERY_TYPE: [&str; 8] = [
    "SET t:string v",
    "RPUSH t:list a b",
    "SADD t:set a",
    "ZADD t:zset 1.5 a inf b",
    "HSET t:hash f v",
    "XADD t:stream 1-1 f v",
    "JSON.SET t:json $ [1]",
    "BF.ADD t:bloom a",
];

fn run_lines(client: &mut Client, lines: &[&str]) {
    for line in lines {
        let reply = ask(client, line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
}

fn names(keys: &[Value]) -> Vec<&str> {
    let mut names = Vec::from_iter(keys.iter().map(|key| key["key"].as_str().expect("a name")));
    names.sort_unstable();
    names
}

/// The `value` of each part of a key.
fn parts(browser: &Browser, name: &str) -> Vec<Value> {
    let (mut parts, mut cursor) = (Vec::new(), Value::Null);
    loop {
        let request = json!({ "name": name, "escaped": true, "cursor": cursor });
        let response = browser.post("/v1/value", &request);
        assert!(response.body.len() < 100_000, "{name}: {} bytes", response.body.len());
        let mut part = response.json();
        parts.push(part["value"].take());
        cursor = part["cursor"].take();
        assert_eq!(part["truncated"], !cursor.is_null());
        if cursor.is_null() {
            return parts;
        }
    }
}

#[test]
fn pages_list_each_key_of_each_database_once() {
    let (_node, mut client, browser) = start(&[]);
    let mut expected = Vec::from_iter((0..700).map(|n| format!("{{tag}}:{n}")));
    expected.extend((0..300).map(|n| format!("spread:{n}")));
    client.run_all(&Vec::from_iter(expected.iter().map(|key| ["SET", key, "v"])));
    run_lines(&mut client, &["RPUSH queue a", "SET cached v EX 1000", "SELECT 16", "SET cached v"]);
    expected.sort();
    assert_eq!(names(&browser.browse("pattern=*:*&count=37")), expected);

    let facts =
        |key: &Value| json!([key["db"], key["type"], key["evictable"], key["ttl_ms"] != -1]);
    let rows = |query| Vec::from_iter(browser.browse(query).iter().map(facts));
    let (spread, pinned) = (json!([0, "string", true, true]), json!([16, "string", false, false]));
    assert_eq!(rows("pattern=cach?d"), [spread, pinned.clone()]);
    assert_eq!(rows("db=16"), [pinned]);
    assert_eq!(rows("pattern=queue"), [json!([0, "list", false, false])]);

    // Together, these names exceed what is copied under one lock.
    ok(&mut client, "SELECT 1");
    let long = (0..40).map(|n| format!("{n:02}{}", "x".repeat(30_000)));
    client.run_all(&Vec::from_iter(long.map(|key| ["SET".into(), key, "v".into()])));
    let keys = browser.browse("db=1");
    assert!(keys.len() == 40 && keys.iter().all(|key| key["truncated"] == true));
    assert!(names(&keys).is_sorted_by(|a, b| a < b));

    let get = |query: &str| browser.get(&format!("/v1/browse?{query}"));
    get("pattern=user:%5B1").assert_refused(400, "invalid pattern");
    get(&format!("db=1&pattern=*{}y", "x".repeat(1000))).assert_refused(400, "too long to match");
    get("cursor=1").assert_refused(400, "invalid cursor");
    get("db=17").assert_refused(404, "invalid database");
}

#[test]
fn every_type_has_a_preview_with_invalid_utf8_as_text() {
    let (_node, mut client, browser) = start(&[]);
    run_lines(&mut client, &EVERY_TYPE);
    for (name, value) in [
        ("t:string", json!("v")),
        ("t:list", json!(["a", "b"])),
        ("t:set", json!(["a"])),
        ("t:zset", json!([["a", "1.5"], ["b", "inf"]])),
        ("t:hash", json!([["f", "v"]])),
        ("t:stream", json!([["1-1", [["f", "v"]], 1]])),
        ("t:json", json!("[1]")),
        ("t:missing", Value::Null),
    ] {
        assert_eq!(parts(&browser, name), [value], "{name}");
    }
    assert_eq!(parts(&browser, "t:bloom")[0][3], json!(["Number of items inserted", 1]));

    client.run(&[&b"HSET"[..], b"b\xff\\", b"\xc3", b"<b>\xfe"]);
    assert_eq!(names(&browser.browse("pattern=b%5Cxff*")), [r"b\xff\\"]);
    assert_eq!(parts(&browser, r"b\xff\\"), [json!([[r"\xc3", r"<b>\xfe"]])]);
    assert_eq!(browser.get("/v1/key?name=b%5Cxff%5C%5C&escaped=true").json()["type"], "hash");
    let value = |request| browser.post("/v1/value", &request);
    value(json!({ "name": "t:list", "cursor": "x" })).assert_refused(400, "invalid cursor");
    for name in ["t:string", "t:list", "t:hash", "t:stream"] {
        let beyond = value(json!({ "name": name, "cursor": u64::MAX.to_string() })).json();
        assert!(beyond["value"] == "" || beyond["value"] == json!([]), "{beyond}");
    }
}

#[test]
fn large_values_come_in_bounded_parts() {
    let (_node, mut client, browser) = start(&[]);
    let (text, huge) = (format!("\"{}\"", "größe🦀".repeat(2000)), "x".repeat(1 << 20));
    client.run_all(&[vec!["SET", "string", &text], vec!["JSON.SET", "json", "$", &text]]);
    for name in ["string", "json"] {
        let parts = parts(&browser, name);
        assert_eq!(String::from_iter(parts.iter().filter_map(Value::as_str)), text);
        assert_eq!(parts.len(), 6);
    }
    for n in (0..250).map(|n| format!("{n:0900}")) {
        client.run_all(&[
            vec!["RPUSH", "list", &n],
            vec!["SADD", "set", &n],
            vec!["ZADD", "zset", "1", &n],
            vec!["HSET", "hash", &n, "v"],
            vec!["XADD", "stream", "*", "f", &n],
        ]);
    }
    for name in ["list", "set", "zset", "hash", "stream"] {
        let parts = parts(&browser, name);
        let rows = parts.iter().filter_map(Value::as_array).flatten().map(Value::to_string);
        let mut rows = Vec::from_iter(rows);
        assert_eq!((parts.len(), rows.len()), (4, 250), "{name}");
        rows.sort();
        rows.dedup();
        assert_eq!(rows.len(), 250, "{name}");
    }
    client.run(&["RPUSH", "element", &huge]);
    let cut = format!("{}… (1047552 more bytes)", &huge[..1024]);
    assert_eq!(parts(&browser, "element"), [json!([cut])]);
    client.run(&[&["XADD", "wide", "1-1"][..], &["f"; 20_000]].concat());
    assert_eq!(parts(&browser, "wide"), [json!([["1-1", vec![["f", "f"]; 32], 10_000]])]);
}

#[test]
fn browsing_is_no_access_for_eviction() {
    let (_node, mut client, browser) =
        start(&["memory.max_memory=64MiB", "memory.policy=allkeys-lfu"]);
    run_lines(&mut client, &EVERY_TYPE);
    let keys = EVERY_TYPE.map(|line| line.split(' ').nth(1).expect("a key"));
    let uses = |client: &mut Client| keys.map(|key| client.number(&["OBJECT", "FREQ", key]));
    let before = uses(&mut client);
    for key in keys.iter().cycle().take(80) {
        assert_eq!(browser.browse(&format!("pattern={key}")).len(), 1);
        assert_eq!(browser.get(&format!("/v1/key?name={key}")).json()["exists"], true);
        assert!(!parts(&browser, key)[0].is_null());
    }
    assert_eq!(uses(&mut client), before);
    // As many commands of a client do count.
    client.run_all(&Vec::from_iter(keys.iter().cycle().take(80).map(|key| ["TOUCH", key])));
    assert!(uses(&mut client).iter().zip(before).all(|(after, before)| *after > before));
}

#[test]
fn a_restricted_user_sees_only_what_a_client_could_read() {
    let (_node, mut admin, browser) = start(&[]);
    run_lines(&mut admin, &EVERY_TYPE);
    let hidden = format!("secret{}", "x".repeat(30_000));
    run_lines(
        &mut admin,
        &[
            "ACL SETUSER app on >pw ~t:* %W~drop:* db=0 +@observe +@read -hgetall",
            "FT.CREATE own PREFIX 1 t: SCHEMA f NUMERIC",
            "FT.CREATE secret1 PREFIX 2 t: secret SCHEMA f NUMERIC",
            "FT.CREATE secret2 SCHEMA f NUMERIC",
            "HSET secret f v",
            &format!("SET {hidden} v"),
            "SET drop:secret v",
            "SELECT 1",
            "SET t:secret v",
            "FT.CREATE secret3 PREFIX 1 t: SCHEMA f NUMERIC",
        ],
    );
    let app = browser.login("app", "pw");
    assert_eq!(names(&app.browse("count=3")), names(&browser.browse("db=0&pattern=t:*")));
    // The error for a costly pattern would show that a hidden name matches its start.
    let costly = format!("pattern=secret*{}y", "x".repeat(1000));
    browser.get(&format!("/v1/browse?db=0&{costly}")).assert_refused(400, "too long to match");
    assert!(app.browse(&costly).is_empty());
    app.get("/v1/browse?db=1").assert_refused(403, "no permissions");
    let page = browser.get("/v1/browse?count=1").json();
    let foreign = format!("/v1/browse?cursor={}", page["cursor"].as_str().expect("a cursor"));
    assert!(!app.get(&foreign).json().to_string().contains("secret"));

    let hash = app.post("/v1/value", &json!({ "name": "t:hash" })).json();
    assert_eq!(
        json!([hash["value"], hash["length"], hash["requires"]]),
        json!([null, 0, "HGETALL"])
    );
    app.get("/v1/key?name=%5Cx73ecret&escaped=true").assert_refused(403, "no permissions");
    let escaped = json!({ "name": r"\x73ecret", "escaped": true });
    app.post("/v1/value", &escaped).assert_refused(403, "no permissions");
    let indexes = app.get("/v1/indexes").json();
    assert!(indexes["indexes"][0]["name"] == "own" && !indexes.to_string().contains("secret"));

    ok(&mut admin, "ACL SETUSER app -scan -ft.info");
    app.get("/v1/browse").assert_refused(403, "'scan' command");
    assert_eq!(app.get("/v1/indexes").json()["indexes"], json!([]));
}

#[test]
fn an_index_reports_its_figures_and_its_last_failure() {
    let (_node, mut client, browser) = start(&[]);
    let create = "FT.CREATE shop PREFIX 1 p: SCHEMA price AS cost NUMERIC SORTABLE name TEXT";
    run_lines(&mut client, &["HSET p:1 price 5", "HSET p:2 price 6", create]);
    let index = || browser.get("/v1/indexes").json()["indexes"][0].take();
    eventually("the build", || index()["progress"] == 1.0);
    let shop = index();
    assert!(shop["documents"] == 2 && shop["bytes"].as_u64() > Some(0), "{shop}");
    assert!(shop["last_failure"].is_null() && shop["prefixes"] == json!(["p:"]), "{shop}");
    let cost = json!({
        "identifier": "price", "attribute": "cost", "type": "NUMERIC", "flags": ["SORTABLE", "UNF"],
    });
    assert_eq!(shop["fields"][0], cost);
    for key in ["p:3", "p:4"] {
        // Maintenance dates the failures, so two that are close together have no order.
        eventually("the failure", || {
            client.run(&["HSET", key, "price", "free"]);
            index()["last_failure"]["key"] == key
        });
    }
    let shop = index();
    assert!(shop["documents"] == 2 && shop["failures"] == 2, "{shop}");
    assert_eq!(shop["last_failure"]["reason"], "field `cost` must be a number");
}

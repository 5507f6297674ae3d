//! CRABCACHE INSIGHT and `crabcache insight` on a single node.

use serde_json::{Value, json};
use testkit::acl::{as_user, ask, ok};
use testkit::insight::{key_counts, report, run, scan};
use testkit::{Node, eventually};

#[test]
fn memory_by_prefix_agrees_with_memory_usage() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    let kinds = [
        ("SET", "page:*", 200, format!("{} EX 9999", "x".repeat(500))),
        ("HSET", "user:*:cart", 100, "apples 3 pears 4".into()),
        ("RPUSH", "queue/*", 3, ["job"; 5000].join(" ")),
        ("SET", "video|*", 1, "x".repeat(2_000_000)),
    ];
    let usage = kinds.each_ref().map(|(command, prefix, count, arguments)| {
        let sizes = (0..*count).map(|i| {
            let key = prefix.replace('*', &format!("{i}"));
            ask(&mut client, &format!("{command} {key} {arguments}"));
            client.number(&["MEMORY", "USAGE", &key])
        });
        sizes.sum::<u64>()
    });
    let json = run(node.address(), &["--refresh", "--json", "--db", "0"]).unwrap();
    let database = &serde_json::from_str::<Value>(&json).unwrap()["databases"][0];
    for ((_, prefix, count, _), usage) in kinds.into_iter().zip(usage) {
        let mut rows = database["prefixes"].as_array().unwrap().iter();
        let row = rows.find(|row| row["prefix"] == prefix).expect(&json);
        let bytes = row["bytes"].as_u64().unwrap();
        assert!(row["keys"] == count && bytes.abs_diff(usage) <= usage / 20, "{usage}: {row}");
        assert_eq!(row["example"], prefix.replace('*', "0"));
        assert_eq!(row["no_ttl_bytes"], if prefix == "page:*" { 0 } else { bytes });
    }
    assert_eq!(database["keys"], 304);
    assert_eq!(database["largest"][0]["key"], "video|0");
    assert_eq!(database["largest"][1]["type"], "list");
}

#[test]
fn configured_prefix_has_its_hit_ratio() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    ok(&mut client, "CONFIG SET insight.prefixes v2:session:");
    ok(&mut client, "SET v2:session:a 1");
    assert_eq!(key_counts(&scan(&mut client, 1)), ["0 v2:session:* 1"]);
    let mut ratio = None;
    eventually("enough samples", || {
        client.run_all(&[["GET", "v2:session:a"], ["GET", "v2:session:b"]].repeat(2000));
        ratio = report(&mut client, &[])["databases"][0]["prefixes"][0]["hit_ratio"].as_f64();
        ratio.is_some()
    });
    assert!((0.35..0.65).contains(&ratio.unwrap()), "{ratio:?}");
}

#[test]
fn terminal_gets_no_control_characters() {
    let node = Node::start(&[]);
    node.connect().run(&[&b"SET"[..], b"\x1b[H\xff\r\xe2\x80\xae:1", b"v"]);
    let text = run(node.address(), &["--refresh", "--all"]).unwrap();
    assert_eq!(text.matches(r"\x1b[H\xff\x0d\xe2\x80\xae:").count(), 3, "{text}");
    assert!(text.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\n')), "{text}");
}

#[test]
fn user_sees_only_names_that_it_may_read() {
    let node = Node::start(&[]);
    let mut admin = node.connect();
    ok(&mut admin, &format!("MSET app:1:cart v secret:1 v secret:2{} v", "x".repeat(5000)));
    ok(&mut admin, "SELECT 1");
    ok(&mut admin, "SET app:secret v");
    scan(&mut admin, 1);
    let own = &["0 (hidden) 2", "0 app:*:cart 1", "1 (hidden) 1"][..];
    let none = &["0 (hidden) 3", "1 (hidden) 1"][..];
    for (rules, expected) in [
        ("~app:* db=0", own),
        ("%R~app:*:cart %W~secret:*", own),
        ("~app:1:*", none),
        ("~app:?:cart", none),
        ("resetkeys", none),
    ] {
        ok(&mut admin, &format!("ACL SETUSER app reset on >pw +@observe {rules}"));
        let seen = report(&mut as_user(node.connect(), "app"), &[]);
        assert_eq!(key_counts(&seen), expected, "{rules}");
        assert!(seen["restricted"] == true && !seen.to_string().contains("secret"), "{seen}");
        assert_eq!(seen.to_string().contains("app:1:cart"), rules != "resetkeys", "{rules}");
    }
    let url = format!("redis://app:pw@{}", node.address());
    ok(&mut admin, "ACL SETUSER app %R~*");
    assert!(run(&url, &[]).unwrap().contains("secret:*"));
    ok(&mut admin, "ACL SETUSER app -crabcache|insight");
    assert!(run(&url, &[]).unwrap_err().contains("crabcache|insight"));
}

#[test]
fn example_is_withheld_if_a_rule_covers_only_the_pattern() {
    let node = Node::start(&["server.users=app on >pw ~job-[^7]* +@observe"]);
    let mut admin = node.connect();
    ok(&mut admin, "MSET job-7secret v job-8 v");
    assert_eq!(scan(&mut admin, 1)["databases"][0]["prefixes"][0]["example"], "job-7se…");
    let seen = report(&mut as_user(node.connect(), "app"), &[]);
    assert_eq!(key_counts(&seen), ["0 job-* 2"]);
    assert!(!seen.to_string().contains("job-7"), "{seen}");
}

#[test]
fn examples_are_listed_separately_without_their_identifiers() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    ok(&mut client, "CONFIG SET insight.prefixes token:");
    let cases = [
        (":1:django.sessions.cache8k2xq0v7m1zp4c9w", ":1:django.sessions.cach…"),
        ("sess:5f0c1a2b-77aa-4c1d:data", "sess:5f0c…"),
        ("login:7:9f8e7d6c5b4a", "login:7:9f…"),
        ("token:onlyletters", "token:only…"),
        ("code:123456", "code:123…"),
        ("user:42:cart", "user:42:cart"),
    ];
    for (key, _) in cases {
        ok(&mut client, &format!("SET {key} v"));
    }
    let text = run(node.address(), &["--refresh"]).unwrap();
    let (tables, examples) = text.split_once("examples").expect(&text);
    assert!(tables.lines().any(|line| line.ends_with("evictions/s")), "{text}");
    for (_, example) in cases {
        assert!(examples.lines().any(|line| line.trim() == example), "{example} in {text}");
    }
}

#[test]
fn disabled_node_reports_nothing_until_it_is_enabled() {
    let node = Node::start(&["insight.enabled=false"]);
    let mut client = node.connect();
    ok(&mut client, "SET page:1 v");
    let off = report(&mut client, &["REFRESH"]);
    assert!(off["enabled"] == false && off["databases"] == json!([]), "{off}");
    let error = run(node.address(), &["--refresh"]).unwrap_err();
    ok(&mut client, error.split_once("turn it on with ").expect(&error).1.trim_end());
    assert_eq!(key_counts(&scan(&mut client, 1)), ["0 page:* 1"]);
}

#[test]
fn bad_input_gets_an_error() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    for number in ["17", "-1", "256", "x"] {
        let reply = ask(&mut client, &format!("CRABCACHE INSIGHT DB {number}"));
        assert_eq!(reply, "-ERR invalid database: expected 0 to 16");
        assert!(run(node.address(), &["--db", number]).unwrap_err().contains("invalid value"));
    }
    for options in ["DB", "1", "DB 1 DB 2", "REFRESH now"] {
        assert_eq!(ask(&mut client, &format!("CRABCACHE INSIGHT {options}")), "-ERR syntax error");
    }
    ok(&mut client, "MULTI");
    assert!(ask(&mut client, "CRABCACHE INSIGHT").starts_with("-ERR"));
}

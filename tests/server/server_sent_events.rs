//! Server-sent events on a single node.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use testkit::acl::{ask, ok};
use testkit::event_streams::{get, open, post};
use testkit::ports::free_port;
use testkit::{Node, eventually, resp};

const NEWS: &str = "/v1/channels/news/events";
/// `app:secret`.
const APP: &str = "Authorization: Basic YXBwOnNlY3JldA==\r\n";

fn start(sets: &[&str]) -> (Node, u16) {
    let port = free_port();
    (Node::start(&[&[format!("api.port={port}").as_str()], sets].concat()), port)
}

fn gap(reason: &str) -> String {
    format!(r#"gap {{"channel":"news","reason":"{reason}"}}"#)
}

#[test]
fn streams_and_subscribers_receive_both_kinds_of_publishing() {
    let http = free_port();
    let (node, port) = start(&[&format!("http.port={http}")]);
    let (mut stream, mut subscriber) = (open(port, NEWS, ""), node.connect());
    for header in ["type: text/event-stream", "cache-control: no-store", "x-accel-buffering: no"] {
        assert!(stream.headers.contains(header), "{}", stream.headers);
    }
    subscriber.check(&["SUBSCRIBE", "news"], "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    let (status, reply) = post(port, "/v1/channels/news", "", b"one");
    assert_eq!((status, reply["receivers"].as_u64()), (202, Some(2)));
    assert_eq!(stream.shown(), "one");
    assert_eq!(reply["id"], stream.id);
    subscriber.expect(resp(&["message", "news", "one"]));

    let mut client = node.connect();
    client.check(&["SPUBLISH", "news", "shard"], ":0\r\n");
    client.check(&["EVAL", "return redis.call('PUBLISH', 'news', 'two')", "0"], ":1\r\n");
    client.check(&["PUBLISH", "news", &"x".repeat(64 * 1024 + 1)], ":1\r\n");
    assert_eq!([stream.shown(), stream.shown()], ["two".into(), gap("too_large")]);

    let has_streams = |count: u32| {
        let url = format!("http://127.0.0.1:{http}/metrics");
        let page = Command::new("curl").args(["-s", &url]).output().expect("curl runs").stdout;
        String::from_utf8_lossy(&page).contains(&format!("\ncrabcache_event_streams {count}\n"))
    };
    assert!(has_streams(1));
    drop(stream);
    eventually("no stream", || has_streams(0));
}

#[test]
fn reconnecting_replays_or_begins_with_a_gap() {
    let (node, port) = start(&[]);
    let first = open(port, NEWS, "").id;
    let mut client = node.connect();
    (0..1000).for_each(|number| client.check(&["PUBLISH", "news", &number.to_string()], ":0\r\n"));
    let mut stream = open(port, &format!("{NEWS}?last={first}"), "");
    (0..999).for_each(|number| assert_eq!(stream.shown(), number.to_string()));
    // A browser keeps the URL, so the header is newer.
    let header = format!("Last-Event-ID: {}\r\n", stream.id);
    assert_eq!(open(port, &format!("{NEWS}?last={first}"), &header).shown(), "999");
    let polyfill = format!("{NEWS}?last={first}&lastEventId=");
    assert_eq!(open(port, &polyfill, "").shown(), "0");
    assert_eq!(open(port, &format!("{polyfill}{}", stream.id), "").shown(), "999");
    let other = open(port, "/v1/channels/other/events", "").id;
    for id in [other.as_str(), "7-1042", "%0A%0Adata:x", "%FF"] {
        assert_eq!(open(port, &format!("{NEWS}?last={id}"), "").shown(), gap("reset"));
    }
}

#[test]
fn awkward_names_and_messages_keep_the_framing() {
    let (_node, port) = start(&[]);
    let name = "a%2Fb%0D%0A%00%FF%25";
    let mut plain = open(port, &format!("/v1/channels/{name}/events"), "");
    let mut json = open(port, &format!("/v1/events?channel=x%0Ay&channel={name}"), "");
    let cases: [(&[u8], &str, &str); 5] = [
        (b"", "", r#""""#),
        (b" a\n\nevent: gap\n", " a\n\nevent: gap\n", r#"" a\n\nevent: gap\n""#),
        (b"a\r\n", "base64 YQ0K", r#""a\r\n""#),
        (b"\0", "base64 AA==", r#""\u0000""#),
        (b"\xff", "base64 /w==", r#"{"base64":"/w=="}"#),
    ];
    for (payload, as_plain, as_json) in cases {
        assert_eq!(post(port, &format!("/v1/channels/{name}"), "", payload).0, 202);
        assert_eq!(plain.shown(), as_plain);
        let expected = format!(r#"{{"channel":{{"base64":"YS9iDQoA/yU="}},"data":{as_json}}}"#);
        assert_eq!(json.shown(), expected);
    }
    post(port, "/v1/channels/x%0Ay", "", b"1");
    assert_eq!(json.shown(), r#"{"channel":"x\ny","data":"1"}"#);
}

#[test]
fn bad_requests_are_refused() {
    let (_node, port) = start(&[]);
    let many: String = (0..65).map(|number| format!("&channel={number}")).collect();
    for path in [
        "/v1/events",
        &format!("/v1/events?{}", &many[1..]),
        &format!("/v1/channels/{}/events", "x".repeat(1025)),
        "/v1/channels/__keyevent@0__:set/events",
    ] {
        assert_eq!(get(port, path, "").status, 400, "{path}");
    }
    assert_eq!(post(port, "/v1/channels/news", "", &[0; 64 * 1024]).0, 202);
    assert_eq!(post(port, "/v1/channels/news", "", &[0; 64 * 1024 + 1]).0, 413);
    for body in ["", "{}", r#"{"channels":[]}"#, r#"{"channels":["a"],"ttl":"11m"}"#] {
        assert_eq!(post(port, "/v1/tickets", "", body.as_bytes()).0, 400, "{body}");
    }
}

#[test]
fn reader_that_does_not_read_gets_a_gap_and_delays_nobody() {
    let (node, port) = start(&[]);
    let (mut slow, mut fast) = (open(port, NEWS, ""), open(port, NEWS, ""));
    // More than the sockets and the log hold together.
    let (mut client, message) = (node.connect(), "x".repeat(60_000));
    for _ in 0..600 {
        client.check(&["PUBLISH", "news", &message], ":0\r\n");
        assert!(fast.shown() == message);
    }
    let first_other = std::iter::repeat_with(|| slow.shown()).find(|event| *event != message);
    assert!([Some(gap("slow")), Some(gap("expired"))].contains(&first_other), "{first_other:?}");
    client.check(&["PUBLISH", "news", "last"], ":0\r\n");
    assert!(std::iter::repeat_with(|| slow.shown()).any(|event| event == "last"));
}

#[test]
fn rights_are_checked_at_the_start_and_after_every_change() {
    let (node, port) = start(&[]);
    let mut admin = node.connect();
    let reset = ["ACL", "SETUSER", "app", "reset", "on", ">secret", "&news", "&b", "+subscribe"];
    admin.check(&reset, "+OK\r\n");
    assert_eq!(get(port, "/v1/events?channel=news&channel=secret", APP).status, 403);
    assert_eq!(post(port, "/v1/channels/news", APP, b"x").0, 403);
    assert_eq!(post(port, "/v1/tickets", APP, br#"{"channels":["secret"]}"#).0, 403);

    let (mut lost, mut kept) = (open(port, NEWS, APP), open(port, "/v1/channels/b/events", APP));
    admin.check(&["ACL", "SETUSER", "app", "resetchannels", "&b"], "+OK\r\n");
    admin.check(&["PUBLISH", "news", "secret"], ":0\r\n");
    admin.check(&["PUBLISH", "b", "1"], ":0\r\n");
    assert_eq!((lost.event(), kept.shown()), (None, "1".into()));
    admin.check(&["ACL", "SETUSER", "app", "-subscribe"], "+OK\r\n");
    assert_eq!(kept.event(), None);

    admin.check(&reset, "+OK\r\n");
    let mut deleted = open(port, NEWS, APP);
    admin.check(&["ACL", "DELUSER", "app"], ":1\r\n");
    assert_eq!(deleted.event(), None);
}

#[test]
fn ticket_opens_one_stream_of_its_channels_as_its_user() {
    let (node, port) = start(&[]);
    let mut admin = node.connect();
    let create = ["ACL", "SETUSER", "app", "on", ">secret", "&*", "+@all"];
    admin.check(&create, "+OK\r\n");
    admin.check(&["ACL", "SETUSER", "default", "off"], "+OK\r\n");
    let with_ticket = |path: &str, ttl: &str| {
        let body = format!(r#"{{"channels":["news","b"],"ttl":"{ttl}"}}"#);
        let (status, reply) = post(port, "/v1/tickets", APP, body.as_bytes());
        assert_eq!(status, 201, "{reply}");
        format!("{path}?ticket={}", reply["ticket"].as_str().expect("a ticket"))
    };
    assert_eq!(post(port, "/v1/tickets", "", br#"{"channels":["news"]}"#).0, 401);
    for query in ["", "?ticket=", "?ticket=0.1", "?ticket=9.1"] {
        assert_eq!(get(port, &format!("{NEWS}{query}"), "").status, 401, "{query}");
    }
    assert_eq!(get(port, &with_ticket("/v1/channels/other/events", "1m"), "").status, 403);
    eventually("an expired ticket", || get(port, &with_ticket(NEWS, "1ms"), "").status == 401);

    let (used, unused) = (with_ticket(NEWS, "1m"), with_ticket(NEWS, "1m"));
    let mut stream = open(port, &used, "");
    assert_eq!(get(port, &used, "").status, 401);
    admin.check(&["PUBLISH", "news", "1"], ":0\r\n");
    assert_eq!(stream.shown(), "1");
    admin.check(&["ACL", "DELUSER", "app"], ":1\r\n");
    admin.check(&create, "+OK\r\n");
    assert_eq!((stream.event(), get(port, &unused, "").status), (None, 401));
}

#[test]
fn stream_counts_as_a_connection_of_its_user() {
    let (node, port) = start(&[]);
    let create = ["ACL", "SETUSER", "app", "on", ">secret", "&*", "+@all", "connections:1"];
    node.connect().check(&create, "+OK\r\n");
    let reply = post(port, "/v1/tickets", APP, br#"{"channels":["news"]}"#).1;
    let stream = open(port, NEWS, APP);
    let path = format!("{NEWS}?ticket={}", reply["ticket"].as_str().expect("a ticket"));
    assert_eq!(get(port, &path, "").status, 429);
    drop(stream);
    eventually("a free connection", || get(port, NEWS, APP).status == 200);
}

#[test]
fn open_stream_does_not_delay_the_shutdown() {
    let (mut node, port) = start(&[]);
    let mut stream = open(port, NEWS, "");
    node.signal("TERM");
    assert!(node.ended().success());
    assert_eq!(stream.event(), None);
}

/// The epochs and tickets in a text.
fn tokens(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_hexdigit()).filter(|word| word.len() >= 8)
}

#[test]
fn documented_examples_work() {
    let (_node, port) = start(&[]);
    let page = include_str!("../../docs/use/event-streams.md");
    let blocks = page.split("```console").skip(1).filter_map(|rest| rest.split("\n```").next());
    let steps: Vec<&str> = blocks.flat_map(|block| block.split("\n$ ").skip(1)).collect();
    assert!(steps.len() >= 8);
    // What the node has returned in place of each token of the page.
    let mut actual = BTreeMap::from([("localhost:8000", format!("127.0.0.1:{port}"))]);
    let replace = |text: &str, actual: &BTreeMap<&str, String>| {
        actual.iter().fold(text.to_owned(), |text, (shown, real)| text.replace(shown, real))
    };
    for step in steps {
        let (command, expected) = step.split_once('\n').expect("output");
        let mut curl = Command::new("sh");
        curl.args(["-c", &format!("exec {} --max-time 60", replace(command, &actual))]);
        let mut curl = curl.stdout(Stdio::piped()).spawn().expect("sh runs");
        let mut output = BufReader::new(curl.stdout.take().expect("a pipe"));
        let lines = output.by_ref().lines().take(expected.lines().count());
        let lines: Vec<String> = lines.map_while(Result::ok).collect();
        let _ = (curl.kill(), curl.wait());
        assert_eq!(lines.len(), expected.lines().count(), "{command}: {lines:?}");
        for (line, expected) in lines.iter().zip(expected.lines()) {
            for (shown, real) in tokens(expected).zip(tokens(line)) {
                actual.entry(shown).or_insert(real.into());
            }
            let is_retry = line.starts_with("retry: ") && expected.starts_with("retry: ");
            assert!(is_retry || *line == replace(expected, &actual), "{command}: {lines:?}");
        }
    }
}

#[test]
fn streams_leave_connections_to_other_requests() {
    let (_node, port) = start(&["api.max_connections=6"]);
    let mut streams: Vec<_> = (0..5).map(|_| open(port, NEWS, "")).collect();
    assert_eq!(get(port, NEWS, "").status, 503);
    assert_eq!(post(port, "/v1/channels/news", "", b"hello").0, 202);
    assert_eq!(streams[4].shown(), "hello");
}

#[test]
fn turning_a_user_off_ends_its_streams_and_tickets() {
    let (node, port) = start(&["server.users=app on >secret &news +subscribe"]);
    let mut stream = open(port, NEWS, APP);
    let (_, issued) = post(port, "/v1/tickets", APP, br#"{"channels":["news"]}"#);
    node.connect().check(&["ACL", "SETUSER", "app", "off"], "+OK\r\n");
    assert_eq!(stream.event(), None);
    let ticket = issued["ticket"].as_str().expect("a ticket");
    assert_eq!(get(port, &format!("{NEWS}?ticket={ticket}"), "").status, 401);
}

fn ticket_path(port: u16) -> String {
    let (_, issued) = post(port, "/v1/tickets", APP, br#"{"channels":["news"]}"#);
    format!("{NEWS}?ticket={}", issued["ticket"].as_str().expect("a ticket"))
}

#[test]
fn client_kill_closes_streams() {
    let (node, port) = start(&["server.users=app on >secret &news +subscribe"]);
    let mut admin = node.connect();
    for filter in ["USER app", "TYPE pubsub", &format!("LADDR 127.0.0.1:{port} TYPE pubsub")] {
        let streams = [open(port, NEWS, APP), open(port, &ticket_path(port), "")];
        let list = admin.text(&["CLIENT", "LIST", "TYPE", "pubsub"]);
        assert_eq!(list.matches("cmd=subscribe user=app").count(), 2, "{list}");
        let id = list["id=".len()..].split(' ').next().expect("an ID");
        assert!(ask(&mut admin, &format!("CLIENT TRACKING on REDIRECT {id}")).starts_with("-ERR"));
        assert_eq!(ask(&mut admin, &format!("CLIENT KILL {filter}")), ":2");
        admin.check(&["PUBLISH", "news", "secret"], ":0\r\n");
        assert_eq!(streams.map(|mut stream| stream.event()), [None, None]);
    }
}

#[test]
fn removing_a_password_revokes_tickets() {
    let (node, port) = start(&["server.users=app on >secret &news +subscribe"]);
    let (mut admin, first, second) = (node.connect(), ticket_path(port), ticket_path(port));
    ok(&mut admin, "ACL SETUSER app >other");
    assert_eq!(get(port, &first, "").status, 200);
    ok(&mut admin, "ACL SETUSER app <secret");
    assert_eq!(get(port, &second, "").status, 401);
}

#[test]
fn streams_count_as_connections_of_their_address() {
    let (node, port) =
        start(&["server.users=app on >secret &news +subscribe", "guard.connections_per_address=4"]);
    let (mut admin, ticket) = (node.connect(), ticket_path(port));
    eventually("one client", || admin.text(&["CLIENT", "LIST"]).lines().count() == 1);
    let mut streams = vec![open(port, NEWS, ""), open(port, NEWS, APP), open(port, NEWS, "")];
    assert_eq!([NEWS, &ticket].map(|path| get(port, path, "").status), [429, 429]);
    streams.pop();
    eventually("a free connection", || get(port, NEWS, "").status == 200);
}

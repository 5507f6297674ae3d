//! The REST API with OpenAPI tools, Upstash's clients, a browser and many streams. Tools that are
//! not installed say "not run".

use crate::browser::chromium;
use crate::examples::run;
use crabcache::server::raise_open_files;
use std::process::Command;
use testkit::event_streams::{Response, open};
use testkit::nodes::{Nodes, answered};
use testkit::ports::free_port;
use testkit::{Node, Running, eventually, python, require, require_program};

const VALIDATE: &str = "import json, sys, urllib.request, openapi_spec_validator as v
v.validate(json.load(urllib.request.urlopen(sys.argv[1])))";
const SCHEMATHESIS: &str = "import os, sys
from schemathesis.cli import schemathesis
os.chdir(sys.argv.pop(1))
schemathesis()";

const UPSTASH: &str = r#"
import sys
from upstash_ratelimit import FixedWindow, Ratelimit, SlidingWindow, TokenBucket
from upstash_redis import Redis
for number, url in enumerate(sys.argv[1:]):
    redis = Redis(url=url, token="a-token-that-is-long-enough")
    # The windows are so long that none ends during the test.
    days = (36500, "d")
    for limiter in [FixedWindow(3, *days), SlidingWindow(3, *days), TokenBucket(3, 1, *days)]:
        limit, user = Ratelimit(redis, limiter), f"{type(limiter).__name__}:{number}"
        assert [limit.limit(user).allowed for _ in range(5)] == [True] * 3 + [False] * 2, user
        assert limit.get_remaining(user) == 0 and limit.get_remaining("other") == 3, user
        assert limit.get_reset(user) > 0
    for batch in [redis.pipeline(), redis.multi()]:
        assert batch.set("a", "1").incr("a").delete("a", "b").exec() == [True, 2, 1]
"#;

fn cluster(mut nodes: Nodes) -> (Nodes, [u16; 3]) {
    let ports = [(); 3].map(|()| free_port());
    for (number, port) in (1..).zip(ports) {
        nodes.start_with_more(number, &[format!("api.port={port}")]);
    }
    nodes.until_well();
    (nodes, ports)
}

#[test]
fn a_node_conforms_to_its_openapi_document() {
    let Some(python) = python("openapi_spec_validator, schemathesis") else {
        return;
    };
    let (port, directory) = (free_port(), tempfile::tempdir().expect("a directory"));
    let _node = Node::start(&[&format!("api.port={port}")]);
    let url = format!("http://127.0.0.1:{port}/v1/openapi.json");
    let done = run(&[&python, "-c", VALIDATE, &url]);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));

    let config = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slow/schemathesis.toml");
    let directory = directory.path().to_str().expect("UTF-8");
    let mut words =
        vec![&python, "-c", SCHEMATHESIS, directory, "--config-file", config, "run", &url];
    // Streams never end, and operators' routes are on another port.
    words.extend(["--include-tag", "application", "--exclude-path-regex", "events$"]);
    words.extend(["--phases", "examples,coverage,fuzzing", "--max-examples", "10", "--seed", "1"]);
    words.extend(["--suppress-health-check", "all"]);
    let done = run(&words);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stdout));
}

#[test]
fn upstash_clients_work_on_a_node_and_on_a_cluster() {
    let Some(python) = python("upstash_ratelimit") else { return };
    let (port, token) = (free_port(), "server.tokens=a-token-that-is-long-enough");
    let _node = Node::start(&[&format!("api.port={port}"), token]);
    let (_nodes, ports) = cluster(Nodes::prepare(3, &[], (0, "")));
    let alone = format!("http://127.0.0.1:{port}/v1/commands");
    let [a, b, c] = ports.map(|port| format!("http://127.0.0.1:{port}/v1/db/2/commands"));
    let done = run(&[&python, "-c", UPSTASH, &alone, &a, &b, &c]);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

#[test]
fn a_browser_receives_a_message_of_another_node() {
    let Some(python) = python("http.server") else { return };
    if !require_program("chromium") {
        return;
    }
    let (site, directory) = (free_port(), tempfile::tempdir().expect("a directory"));
    let origin = format!("http://127.0.0.1:{site}");
    let (nodes, ports) = cluster(Nodes::prepare(3, &[&format!("api.origins={origin}")], (0, "")));
    nodes.steady_from_now();
    let [a, b, c] = ports.map(|port| format!("http://127.0.0.1:{port}/v1"));
    let page = format!(
        "<script>const source = new EventSource('{a}/channels/news/events');
        source.onopen = () => fetch('{b}/channels/news', {{method: 'POST', body: 'two\\nlines'}});
        source.onmessage = (event) => fetch('{c}/keys/seen', {{method: 'PUT', body: event.data}});
        </script>"
    );
    std::fs::write(directory.path().join("index.html"), page).expect("a file");
    let serve = ["-m", "http.server", "--bind", "127.0.0.1", &site.to_string()];
    let _site = Running::start(Command::new(python).args(serve).current_dir(&directory));
    eventually("the page", || std::net::TcpStream::connect(("127.0.0.1", site)).is_ok());
    let _browser = Running::start(chromium(directory.path()).arg(&origin));
    let mut client = nodes.plain(1);
    eventually("the message", || answered(&mut client, &["EXISTS", "seen"]).starts_with(":1"));
    assert_eq!(client.text(&["GET", "seen"]), "two\nlines");
}

/// Reads the numbers from `next` up to `last`, and returns whether a gap came first. `None` if the
/// stream has ended.
fn read_numbers(stream: &mut Response, next: &mut usize, last: usize) -> Option<bool> {
    while *next <= last {
        let event = stream.event()?;
        if event.name == "gap" {
            return Some(true);
        }
        // After a loss, later messages can precede the gap.
        *next += usize::from(event.data == next.to_string());
    }
    Some(false)
}

mod quiet {
    use super::{Nodes, answered, cluster, open, raise_open_files, read_numbers, require};

    #[test]
    fn ten_thousand_streams_have_every_message_or_a_gap_after_a_kill() {
        const STREAMS: usize = 10_000;
        const CHANNELS: usize = 50;
        const LAST: usize = 9;
        if !require("a limit of 20,000 open files", raise_open_files(20_000) >= 20_000) {
            return;
        }
        let (mut nodes, ports) = cluster(Nodes::prepare_with_default_timeouts(3, &[]));
        let path = |i: usize| format!("/v1/channels/c{}/events", i % CHANNELS);
        let streams: Vec<_> = (0..STREAMS).map(|i| open(ports[i % 3], &path(i), "")).collect();
        for number in 0..=LAST {
            if number == LAST / 2 {
                nodes.kill(3);
            }
            let mut client = nodes.client(1);
            for channel in 0..CHANNELS {
                answered(&mut client, &["PUBLISH", &format!("c{channel}"), &number.to_string()]);
            }
        }
        let mut gaps = 0;
        for (i, mut stream) in streams.into_iter().enumerate() {
            let mut next = 0;
            let has_gap = read_numbers(&mut stream, &mut next, LAST).or_else(|| {
                let last = format!("Last-Event-ID: {}\r\n", stream.id);
                read_numbers(&mut open(ports[i % 2], &path(i), &last), &mut next, LAST)
            });
            gaps += usize::from(has_gap.expect("a stream of a running node"));
        }
        println!("{} streams had every message, and {gaps} a gap", STREAMS - gaps);
    }
}

//! Health probes, metrics and the dashboard answer while shards are locked for a long time.

use std::net::{Ipv4Addr, TcpStream};
use testkit::{Client, Node, eventually, ports};

/// Its text does not show which keys it uses, so it holds all shards.
const ENDLESS: &str = "local call = redis.call call('PUBLISH', 'begun', 'x') while true do end";

fn request(port: u16, path: &str) -> Client {
    let mut client = Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a port"));
    client.send(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"));
    client
}

fn response(mut client: Client) -> String {
    String::from_utf8(client.rest()).expect("text")
}

#[test]
fn a_single_node_is_the_primary_of_every_database() {
    let port = ports::free_port();
    let _node = Node::start(&[&format!("http.port={port}")]);
    let ask = |number: u8| response(request(port, &format!("/ready?primary={number}")));
    eventually("ready", || (0..=16).all(|number| ask(number).starts_with("HTTP/1.1 200")));
    assert!(ask(17).starts_with("HTTP/1.1 400"));
}

#[test]
fn http_answers_while_a_script_holds_all_shards() {
    let (port, directory) = (ports::free_port(), tempfile::tempdir().expect("a directory"));
    let node = Node::start(&[
        "server.workers=2",
        "server.script_time=1h",
        &format!("http.port={port}"),
        &format!("data.dir={}", directory.path().display()),
    ]);
    eventually("ready", || response(request(port, "/ready")).starts_with("HTTP/1.1 200"));
    let [mut script, mut other] = [node.connect(), node.connect()];
    script.check(&["SET", "k", "v"], "+OK\r\n");
    assert!(response(request(port, "/metrics")).contains("\ncrabcache_items 1\n"));
    other.send_command(&["SUBSCRIBE", "begun"]);
    other.skip(6);
    script.send_command(&["EVAL", ENDLESS, "0"]);
    other.skip(7);

    let scrape = request(port, "/metrics");
    for path in ["/health", "/ready"] {
        let probe = response(request(port, path));
        assert!(probe.contains("\"uptime_seconds\""), "{path}: {probe}");
    }
    assert!(response(scrape).contains("\ncrabcache_items 1\n"));
    assert!(response(request(port, "/v1/vitals")).starts_with("HTTP/1.1 200"));
    assert!(response(request(port, "/v1/key?name=k")).contains("try again"));

    // Only this ends the script, so all responses came while it ran.
    node.connect().check(&["SCRIPT", "KILL"], "+OK\r\n");
    assert!(script.line().contains("killed"));
    eventually("the key is found", || {
        response(request(port, "/v1/key?name=k")).contains("\"exists\":true")
    });
}

/// A late worker catches up for a fixed time, so its progress depends on its share of the CPU.
mod quiet {
    use super::{request, response};
    use testkit::{Node, ports};

    #[test]
    fn a_worker_whose_rounds_are_long_stays_healthy_and_keeps_up_its_maintenance() {
        const SLOW: &str = "local stop = os.clock() + 0.25 while os.clock() < stop do end return 1";
        // Together they outlast the 10 s after which a worker counts as stalled.
        const SCRIPTS: usize = 48;
        let port = ports::free_port();
        let node =
            Node::start(&["server.workers=1", "memory.shards=1", &format!("http.port={port}")]);
        let mut client = node.connect();
        let text = |key: usize| Vec::from_iter((0..100).map(|n| format!("w{}", key * n % 5003)));
        for first in (0..50_000).step_by(500) {
            let write = |key| format!("HSET {key} text {}\r\n", text(key).join(","));
            client.send((first..first + 500).map(write).collect::<String>());
            client.skip(500);
        }

        // Building the index is maintenance that lasts for the whole test.
        let mut commands = vec![vec!["FT.CREATE", "all", "SCHEMA", "text", "TEXT"]];
        commands.extend(vec![vec!["EVAL", SLOW, "0"]; SCRIPTS]);
        commands.push(vec!["INFO", "memory"]);
        client.send_all(&commands);
        client.expect("+OK\r\n");
        for _ in 0..SCRIPTS {
            client.expect(":1\r\n");
            let health = response(request(port, "/health"));
            assert!(health.starts_with("HTTP/1.1 200"), "{health}");
        }
        let mut lines = std::iter::repeat_with(|| client.line());
        let bytes = lines.find_map(|line| line.strip_prefix("mem_search:")?.parse::<u64>().ok());
        // With only one step after each script, the index would have 0.7 MB.
        assert!(bytes > Some(1_000_000), "the index has {bytes:?} bytes");
    }
}

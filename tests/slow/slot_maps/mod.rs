//! The cluster listeners that have their own slot map, `local` and `replicated`, on four nodes in
//! the zones a, a, b and c.

mod local;
mod replicated;

use cluster::slot::Slot;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use testkit::nodes::Nodes;
use testkit::ports::reserve;
use testkit::replies::Reply;
use testkit::{Client, eventually, python};

const ZONES: [&str; 4] = ["a", "a", "b", "c"];
const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slow/slot_maps/clients.py");

struct Zoned {
    nodes: Nodes,
    base: u16,
}

/// A range of CLUSTER SLOTS.
#[derive(Debug, PartialEq)]
struct Range {
    slots: std::ops::RangeInclusive<i64>,
    /// The port of the master, then those of its replicas.
    ports: Vec<u16>,
}

impl Zoned {
    fn start(factor: u8) -> Zoned {
        let factor = format!("cluster.replication_factor={factor}");
        let nodes = Nodes::prepare(4, &[&factor], (0, ""));
        let mut zoned = Zoned { nodes, base: reserve(&Vec::from_iter(1..=12)) };
        for (number, zone) in (1..).zip(ZONES) {
            let listeners = format!(
                "server.listeners=near 127.0.0.1:{} local,plain 127.0.0.1:{} forward local,\
                 copies 127.0.0.1:{} replicated",
                zoned.local(number),
                zoned.forwarding(number),
                zoned.replica(number)
            );
            zoned.nodes.start_with_more(number, &[listeners, format!("cluster.zone={zone}")]);
        }
        eventually("a cluster", || zoned.nodes.is_well(1));
        zoned.nodes.hurry();
        eventually("four masters", || masters(&slot_map(zoned.nodes.port(1))).len() == 4);
        zoned.nodes.steady_from_now();
        zoned
    }

    fn local(&self, number: u16) -> u16 {
        self.base + number
    }

    fn forwarding(&self, number: u16) -> u16 {
        self.base + 4 + number
    }

    fn replica(&self, number: u16) -> u16 {
        self.base + 8 + number
    }

    /// Stores keys that are their own values, and returns them in order.
    fn fill(&self) -> Vec<String> {
        let mut keys: Vec<String> = (0..300).map(|number| format!("k{number}")).collect();
        keys.sort();
        let commands: Vec<_> = keys.iter().map(|key| ["SET", key, key]).collect();
        let mut client = self.nodes.plain(1);
        assert!(client.run_all(&commands).iter().all(|reply| *reply == Reply::ok()));
        eventually("replication", || client.number(&["WAIT", "1", "1000"]) >= 1);
        keys
    }
}

fn slot_map(port: u16) -> Vec<Range> {
    let number = |reply: &Reply| match reply {
        Reply::Integer(number) => *number,
        other => panic!("not a number: {other:?}"),
    };
    let range = |reply: Reply| {
        let fields = reply.array();
        let port = |node: &Reply| u16::try_from(number(&node.clone().array()[1])).expect("a port");
        let ports = fields[2..].iter().map(port).collect();
        Range { slots: number(&fields[0])..=number(&fields[1]), ports }
    };
    Client::connect(port).run(&["CLUSTER", "SLOTS"]).array().into_iter().map(range).collect()
}

fn masters(map: &[Range]) -> Vec<u16> {
    let ports: std::collections::BTreeSet<u16> = map.iter().map(|range| range.ports[0]).collect();
    ports.into_iter().collect()
}

fn ports_of<'a>(map: &'a [Range], key: &str) -> &'a [u16] {
    let slot = i64::from(Slot::of(key.as_bytes()).number());
    &map.iter().find(|range| range.slots.contains(&slot)).expect("a master").ports
}

fn moved(key: &str, port: u16) -> Reply {
    Reply::Error(format!("MOVED {} 127.0.0.1:{port}", Slot::of(key.as_bytes()).number()))
}

fn names(reply: Reply) -> Vec<String> {
    let name = |name: Reply| String::from_utf8(name.bytes()).expect("text");
    let mut names: Vec<String> = reply.array().into_iter().map(name).collect();
    names.sort();
    names
}

/// Checks that an address lists exactly these keys, and serves their values.
fn check_keyspace(port: u16, keys: &[String]) {
    let mut client = Client::connect(port);
    assert_eq!(names(client.run(&["KEYS", "*"])), keys);
    assert_eq!(client.number(&["DBSIZE"]), keys.len() as u64);
    let random = String::from_utf8(client.run(&["RANDOMKEY"]).bytes()).expect("text");
    assert!(keys.contains(&random), "{random}");
    // For a moment, SCAN also covers the groups that the address has lost.
    eventually("an exact scan", || {
        let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
        loop {
            let mut reply = client.run(&["SCAN", &cursor, "COUNT", "50"]).array();
            found.extend(names(reply.remove(1)));
            cursor = String::from_utf8(reply.remove(0).bytes()).expect("text");
            if cursor == "0" {
                found.sort();
                assert!(keys.iter().all(|key| found.contains(key)));
                return found == keys;
            }
        }
    });
    for key in keys {
        eventually("a replicated value", || client.run(&["GET", key]) == Reply::bulk(key));
    }
}

/// Runs redis-py and GLIDE, and calls `meanwhile` once they have passed their first checks.
fn run_clients(mode: &str, ports: &[u16], meanwhile: impl FnOnce()) {
    let Some(program) = python("redis, glide") else { return };
    let mut command = Command::new(program);
    command.args([CLIENTS, mode]).args(ports.iter().map(u16::to_string));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("python");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    if lines.by_ref().map_while(Result::ok).any(|line| line == "ready") {
        meanwhile();
    }
    // This closes the standard input.
    assert!(child.wait().expect("a child").success());
}

//! Repairs in the applications: for one busy key or client, and for a hit ratio that has fallen.

use super::load::{ADVISE, until_steady};
use super::{Single, fill};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::Range;
use testkit::dashboard::Browser;
use testkit::nodes::{Nodes, answered};
use testkit::replies::{Frame, Reply, read_frame};
use testkit::{Client, Node, eventually};

/// The dashboard calls a key or a client busy above this share of all commands.
const BUSY_SHARE: f64 = 0.3;

/// An application that reads the key `hot` for each of its requests.
struct Reader {
    client: Client,
    is_caching: bool,
    cached: Option<Reply>,
}

impl Reader {
    fn new(mut client: Client) -> Reader {
        client.run(&["HELLO", "3"]);
        Reader { client, is_caching: false, cached: None }
    }

    fn start_caching(&mut self) {
        self.client.check(&["CLIENT", "TRACKING", "ON"], "+OK\r\n");
        (self.is_caching, self.cached) = (true, None);
    }

    fn serve_requests(&mut self) -> Reply {
        let count = if self.is_caching { usize::from(self.cached.is_none()) } else { 300 };
        let read = self.client.run_all(&vec![["GET", "hot"]; count]).pop();
        self.cached = read.or(self.cached.take());
        self.cached.clone().expect("a value")
    }

    /// Checks that a change of the key reaches the cache.
    fn expect_change(&mut self, writer: &mut Client) {
        assert_eq!(answered(writer, &["SET", "hot", "changed"]), "+OK");
        assert!(matches!(read_frame(self.client.stream()), Frame::Aggregate('>', _)));
        self.cached = None;
        assert_eq!(self.serve_requests(), Reply::bulk("changed"));
    }
}

fn other_reads() -> Vec<[String; 2]> {
    (0..200).map(|key| ["GET".into(), key.to_string()]).collect()
}

fn page(single: &Single, path: &str) -> Value {
    Browser::new(single.http_port).get(path).json()
}

#[test]
fn client_side_caching_relieves_a_busy_key() {
    let single = Single::start(&[]);
    let (mut reader, mut others) = (Reader::new(single.node.connect()), single.node.connect());
    for is_busy in [true, false] {
        eventually(&format!("the key is busy: {is_busy}"), || {
            reader.serve_requests();
            others.run_all(&other_reads());
            let traffic = page(&single, "/v1/traffic");
            let share = traffic["hot"][0][1].as_f64().filter(|_| traffic["hot"][0][0] == "hot");
            traffic["samples"].as_u64() > Some(50) && (share > Some(BUSY_SHARE)) == is_busy
        });
        reader.start_caching();
    }
    reader.expect_change(&mut others);
}

#[test]
fn client_side_caching_relieves_a_hot_group() {
    let nodes = Nodes::start(3, &["data.dir="]);
    nodes.operate(1, ADVISE);
    let (mut reader, mut others) = (Reader::new(nodes.plain(2)), nodes.plain(1));
    for is_hot in [true, false] {
        until_steady(&nodes, "hot_group", is_hot, || {
            reader.serve_requests();
            others.run_all(&other_reads());
        });
        reader.start_caching();
    }
    reader.expect_change(&mut others);
}

#[test]
fn a_busy_client_is_found_and_closed() {
    let single = Single::start(&[]);
    let mut clients = [(); 5].map(|()| single.node.connect());
    let address = clients[0].stream().local_addr().expect("an address").to_string();
    let busiest_after = |clients: &mut [Client], first_reads| {
        let reads = [first_reads].into_iter().chain([50; 4]);
        clients.iter_mut().zip(reads).for_each(|(it, n)| _ = it.run_all(&vec![["GET", "key"]; n]));
        let rows = page(&single, "/v1/clients");
        let ops = rows.as_array().expect("rows").iter().filter_map(|row| row["ops"].as_f64());
        let (all, first) = (ops.sum::<f64>(), rows[0]["ops"].as_f64().filter(|ops| *ops > 0.0)?);
        Some((first / all > BUSY_SHARE).then(|| rows[0]["address"].clone()))
    };
    eventually("its row", || busiest_after(&mut clients, 500) == Some(Some(address[..].into())));

    clients[1].check(&["CLIENT", "KILL", "ADDR", &address], ":1\r\n");
    clients[0].expect_end();
    eventually("even shares", || busiest_after(&mut clients[1..], 50) == Some(None));
}

#[test]
fn scan_replaces_keys_in_short_steps() {
    let single = Single::start(&["slowlog.threshold=1ms"]);
    let mut client = single.node.connect();
    fill(&mut client, 0..50_000);
    let names = |reply: Reply| reply.array().into_iter().map(Reply::bytes);
    let all = BTreeSet::from_iter(names(client.run(&["KEYS", "*"])));
    let slow = page(&single, "/v1/traffic")["slow"].to_string();
    assert!(slow.contains("KEYS *"), "{slow}");

    let (mut cursor, mut scanned) = (b"0".to_vec(), BTreeSet::new());
    while scanned.is_empty() || cursor != b"0" {
        let reply = client.run(&[&b"SCAN"[..], &cursor, b"COUNT", b"100"]).array();
        let [next, keys] = reply.try_into().expect("a cursor and keys");
        assert!(names(keys.clone()).len() < 1000, "a long step");
        scanned.extend(names(keys));
        cursor = next.bytes();
    }
    assert!(all.len() == 50_000 && scanned == all);
}

/// Reads keys as [`fill`] names them, and returns the percentage of hits.
fn hit_percent(client: &mut Client, keys: Range<usize>) -> usize {
    let reads = Vec::from_iter(keys.map(|i| ["GET".into(), format!("key:{i}")]));
    let replies = reads.chunks(100).flat_map(|reads| client.run_all(reads));
    replies.filter(|reply| *reply != Reply::Null).count() * 100 / reads.len()
}

#[test]
fn hits_return_when_the_working_set_fits_into_memory() {
    let node = Node::start(&["memory.max_memory=16MiB"]);
    let mut client = node.connect();
    fill(&mut client, 0..30_000);
    assert!(hit_percent(&mut client, 0..30_000) < 60 && client.info("evicted_keys") > 0);

    client.check(&["CONFIG", "SET", "memory.max_memory", "64MiB"], "+OK\r\n");
    fill(&mut client, 0..30_000);
    assert_eq!(hit_percent(&mut client, 0..30_000), 100);
}

#[test]
fn a_job_with_no_touch_leaves_the_working_set_in_memory() {
    const WORKING_SET: Range<usize> = 0..6000;
    let hits = ["OFF", "ON"].map(|no_touch| {
        let node = Node::start(&["memory.max_memory=32MiB", "memory.policy=allkeys-lru"]);
        let (mut application, mut job) = (node.connect(), node.connect());
        job.check(&["CLIENT", "NO-TOUCH", no_touch], "+OK\r\n");
        fill(&mut application, 0..26_000);
        assert_eq!(hit_percent(&mut application, WORKING_SET), 100);
        hit_percent(&mut job, WORKING_SET.end..26_000);
        fill(&mut application, 26_000..40_000);
        hit_percent(&mut application, WORKING_SET)
    });
    assert!(hits[0] < 80 && hits[1] > 90, "{hits:?} % hits without and with NO-TOUCH");
}

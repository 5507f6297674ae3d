//! A full node with compressed values, as docs/operate/compression.md describes it.

use std::path::Path;
use testkit::insight::{run, scan};
use testkit::memcached::{self, listener};
use testkit::ports::free_port;
use testkit::replies::Reply;
use testkit::rest::Http;
use testkit::samples::row;
use testkit::{Client, Node, crabcache, eventually};

const LIMIT: u64 = 16 << 20;
/// More rows than would fit without compression.
const PLAIN_ROWS: u64 = LIMIT / 500;

fn start(folder: &Path, sets: &[&str]) -> Node {
    let own = [format!("data.dir={}", folder.display()), format!("memory.max_memory={LIMIT}")];
    let node = Node::start(&[&[&*own[0], &*own[1]], sets].concat());
    node.until("its data is loaded", |it| matches!(it.run(&["DBSIZE"]), Reply::Integer(_)));
    node
}

fn write(client: &mut Client, from: u64) {
    let set = |number: u64| [b"SET".to_vec(), format!("row:{number}").into_bytes(), row(number)];
    let replies = client.run_all(&Vec::from_iter((from..from + 500).map(set)));
    assert!(replies.iter().all(|reply| *reply == Reply::ok()));
}

/// Writes twice as many rows as would fit without compression, and waits for the first dictionary
/// before the node is full.
fn fill(client: &mut Client) {
    for from in (0..2 * PLAIN_ROWS).step_by(500) {
        write(client, from);
        if client.info("used_memory") > LIMIT * 3 / 4 {
            eventually("a dictionary", || client.info("mem_compression_dictionaries") > 0);
        }
    }
}

#[test]
fn every_interface_returns_the_original_bytes() {
    let (folder, ports) = (tempfile::tempdir().unwrap(), [free_port(), free_port()]);
    let node = start(folder.path(), &[&listener(ports[0], ""), &format!("api.port={}", ports[1])]);
    let mut client = node.connect();
    fill(&mut client);
    assert!(client.info("compressed_keys") > PLAIN_ROWS && client.info("evicted_keys") == 0);
    let (mut text, mut http) = (memcached::connect(ports[0]), Http::connect(ports[1]));
    for number in (0..2 * PLAIN_ROWS).step_by(997) {
        let (key, value) = (format!("row:{number}"), String::from_utf8(row(number)).unwrap());
        assert_eq!(client.text(&["GET", &key]), value);
        assert!(client.number(&["MEMORY", "USAGE", &key]) > value.len() as u64);
        assert_eq!(http.call(&format!("GET /v1/keys/{key}"), &[], "").body, value.as_bytes());
        assert!(memcached::ask(&mut text, &format!("get {key}")).contains(&value));
        #[cfg(feature = "scripts")]
        assert_eq!(client.text(&["EVAL", "return redis.call('GET', KEYS[1])", "1", &key]), value);
    }

    let saved = client.info("mem_compression_saved");
    let shown = scan(&mut client, 1)["compression_saved_bytes"].as_u64().unwrap();
    assert!(saved > LIMIT && shown.abs_diff(saved) < LIMIT / 8, "{saved} {shown}");
    assert!(run(node.address(), &[]).unwrap().contains("before compression, which saves"));

    client.check(&["FLUSHALL"], "+OK\r\n");
    eventually("no savings", || client.info("mem_compression_saved") == 0);
}

#[test]
fn a_backup_is_restored_whole_and_compression_can_be_turned_off() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let node = start(Path::new(&path("old")), &[]);
    fill(&mut node.connect());
    let keys = node.connect().number(&["DBSIZE"]);
    let (address, file, restored) = (node.address().to_string(), path("backup"), path("new"));
    let backup = ["backup", "--to", &file, "--address", &address, "--rate", "0"];
    for words in [&backup[..], &["restore", "--from", &file, "--data-dir", &restored]] {
        let done = crabcache(words).output().unwrap();
        assert!(done.status.success(), "{done:?}");
    }
    let node = start(Path::new(&restored), &[]);
    let mut client = node.connect();
    assert_eq!(client.number(&["DBSIZE"]), keys);
    assert_eq!(client.run(&["GET", "row:7"]), Reply::bulk(row(7)));

    client.check(&["CONFIG", "SET", "memory.compression", "false"], "+OK\r\n");
    eventually("only plain values", || client.info("compressed_keys") == 0);
    eventually("a node within its limit", || client.info("used_memory") <= LIMIT);
    assert!((PLAIN_ROWS * 3 / 4..PLAIN_ROWS).contains(&client.number(&["DBSIZE"])));
}

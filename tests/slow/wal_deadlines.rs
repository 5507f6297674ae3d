//! Deadlines while a node reads its log back: what counts is what the log says in the end, not what
//! the clock makes of a record half-way.

use crabcache_common::clock;
use testkit::{Node, eventually, resp};

const KEYS: usize = 100_000;
const AT_ONCE: usize = 1_000;

#[test]
fn deadlines_that_were_taken_back_remove_nothing_while_the_log_is_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = format!("data.dir={}", folder.path().display());
    // Under `sync` the disk would decide how long it takes to write them.
    let sets = [dir.as_str(), "wal.policy=async"];
    let mut node = Node::start(&sets);
    node.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        client.line() == ":0"
    });
    let mut client = node.connect();
    let mut all = |words: &dyn Fn(&str) -> Vec<u8>, answer: &str| {
        for from in (0..KEYS).step_by(AT_ONCE) {
            let batch = from..from + AT_ONCE;
            client.send(batch.flat_map(|i| words(&format!("key:{i}"))).collect::<Vec<u8>>());
            client.expect(answer.repeat(AT_ONCE));
        }
    };
    let began = clock::now().0;
    all(&|key| resp(&["SET", key, "value"]), "+OK\r\n");
    // Long enough to write all of them twice.
    let first = clock::now().0 + 4 * (clock::now().0 - began) + 5_000;
    let deadline = first.to_string();
    all(&|key| resp(&["SET", key, "value", "PXAT", &deadline]), "+OK\r\n");
    all(&|key| resp(&["PERSIST", key]), ":1\r\n");
    node.signal("TERM");
    assert!(node.ended().success());
    eventually("the first deadlines have passed", || clock::now().0 > first + 1_000);
    let node = Node::start(&sets);
    let mut size = String::new();
    node.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        size = client.line();
        !size.starts_with("-LOADING")
    });
    assert_eq!(size, format!(":{KEYS}"));
}

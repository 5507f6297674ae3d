//! Numbered databases in the log, snapshots and backups, compared with a model. All databases use
//! the same binary key names.

use ::redis::{Connection, cmd};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use testkit::{Node, seed};

const DATABASES: [u8; 5] = [0, 1, 2, 15, 16];
const KEYS: [&[u8]; 6] = [b"", b"plain", b"\0", b"\x01\0plain", b"{tag}\xff\r\n", b"{tag}\x10"];

/// The lists that a node should have, by database and key.
struct Model {
    lists: BTreeMap<(u8, &'static [u8]), Vec<u64>>,
    random: u64,
}

impl Model {
    fn draw(&mut self, below: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) as usize % below
    }

    /// Makes random changes to the node and the model.
    fn change(&mut self, node: &Node) {
        let mut connection = connect(node);
        for _ in 0..150 {
            let database = DATABASES[self.draw(DATABASES.len())];
            let [key, other] = [(); 2].map(|()| KEYS[self.draw(KEYS.len())]);
            let mut commands = ::redis::pipe();
            commands.cmd("SELECT").arg(database);
            match (self.draw(40), self.lists.get(&(database, key)).cloned()) {
                (0, _) => {
                    commands.cmd("FLUSHDB");
                    self.lists.retain(|(number, _), _| *number != database);
                }
                (1..5, _) => {
                    commands.cmd("DEL").arg(key);
                    self.lists.remove(&(database, key));
                }
                (5..9, Some(list)) => {
                    commands.cmd("RENAME").arg(key).arg(other);
                    self.lists.remove(&(database, key));
                    self.lists.insert((database, other), list);
                }
                (9..13, Some(list)) if key != other => {
                    commands.cmd("COPY").arg(key).arg(other).arg("REPLACE");
                    self.lists.insert((database, other), list);
                }
                _ => {
                    commands.cmd("RPUSH").arg(key).arg(self.random);
                    self.lists.entry((database, key)).or_default().push(self.random);
                }
            }
            commands.exec(&mut connection).expect("commands that succeed");
        }
    }

    #[track_caller]
    fn check(&self, node: &Node) {
        let (mut connection, mut found) = (connect(node), Vec::new());
        for database in 0..=16u8 {
            cmd("SELECT").arg(database).exec(&mut connection).expect("a database");
            let keys: Vec<Vec<u8>> = cmd("KEYS").arg("*").query(&mut connection).expect("keys");
            for key in keys {
                let list = cmd("LRANGE").arg(&key).arg(0).arg(-1).query(&mut connection);
                found.push((database, key, list.expect("a list")));
            }
        }
        found.sort();
        let lists = self.lists.iter().map(|((db, key), list)| (*db, key.to_vec(), list.clone()));
        assert_eq!(found, lists.collect::<Vec<_>>(), "seed {}", seed());
    }
}

fn connect(node: &Node) -> Connection {
    let client = ::redis::Client::open(format!("redis://{}", node.address()));
    client.and_then(|client| client.get_connection()).expect("a connection")
}

fn start(directory: &str, shards: usize) -> Node {
    let sets = [format!("data.dir={directory}"), format!("memory.shards={shards}")];
    let node = Node::start(&[&sets[0], &sets[1], "wal.policy=sync", "wal.segment_bytes=1MiB"]);
    node.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        !client.line().starts_with("-LOADING")
    });
    node
}

/// Runs the binary, checks its exit code and returns its output.
#[track_caller]
fn run(code: i32, words: &[&str]) -> String {
    let out = Command::new(env!("CARGO_BIN_EXE_crabcache")).args(words).env_clear().output();
    let out = out.expect("the binary runs");
    assert_eq!(out.status.code(), Some(code), "{out:?}");
    String::from_utf8_lossy(&out.stdout).into_owned()
}

fn path_in(directory: &Path, name: &str) -> String {
    directory.join(name).display().to_string()
}

#[test]
fn databases_survive_restarts_snapshots_and_backups_with_any_shard_count() {
    let directory = tempfile::tempdir().expect("a directory");
    let [data, file, restored] = ["data", "file", "restored"].map(|n| path_in(directory.path(), n));
    let mut model = Model { lists: BTreeMap::new(), random: seed() };
    for (shards, saves) in [(4, false), (16, true), (1, false)] {
        let node = start(&data, shards);
        model.check(&node);
        model.change(&node);
        if saves {
            node.connect().check(&["SAVE"], "+OK\r\n");
            model.change(&node);
        }
    }
    run(0, &["wal", "verify", "--data-dir", &data]);
    let node = start(&data, 2);
    let report = run(0, &["backup", "--to", &file, "--address", &node.address().to_string()]);
    assert!(report.contains(&format!(": {} items", model.lists.len())), "{report}");
    run(0, &["restore", "--from", &file, "--data-dir", &restored]);
    let node = start(&restored, 8);
    model.check(&node);
    model.change(&node);
    drop(node);
    model.check(&start(&restored, 4));
}

#[test]
fn damage_names_the_database_and_repair_keeps_the_others() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = path_in(directory.path(), "data");
    let node = start(&data, 4);
    let mut client = node.connect();
    for (database, value) in [("3", "first"), ("3", "damaged"), ("3", "third"), ("4", "other")] {
        client.check(&["SELECT", database], "+OK\r\n");
        client.check(&["SET", "key", value], "+OK\r\n");
    }
    client.check(&["WAITAOF", "1", "0", "0"], "*2\r\n:1\r\n:0\r\n");
    drop(node);
    let log = format!("{data}/wal/{:020}.wal", 1);
    assert!(run(0, &["wal", "inspect", &log]).contains("Effects group 1027 (database 4)"));
    let mut bytes = fs::read(&log).expect("a log");
    let at = bytes.windows(7).position(|window| window == b"damaged").expect("the value");
    bytes[at] ^= 1;
    fs::write(&log, bytes).expect("a log");
    assert!(run(1, &["wal", "verify", "--data-dir", &data]).contains("group 1026 (database 3)"));
    run(0, &["wal", "repair", "--data-dir", &data, "--force"]);
    let node = start(&data, 4);
    let mut client = node.connect();
    for (database, value) in [("3", "first"), ("4", "other")] {
        client.check(&["SELECT", database], "+OK\r\n");
        assert_eq!(client.text(&["GET", "key"]), value);
    }
}

#[test]
fn node_does_not_start_without_keys_that_a_pinned_database_may_not_evict() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = path_in(directory.path(), "data");
    let node = start(&data, 1);
    let (mut client, job) = (node.connect(), "x".repeat(200_000));
    client.check(&["SELECT", "1"], "+OK\r\n");
    (0..250).for_each(|n| client.check(&["SET", &format!("job:{n}"), &job], "+OK\r\n"));
    drop(node);
    let sets = ["server.port=0", "http.port=0", "memory.shards=1", "memory.max_memory=16MiB"];
    let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
    command.args(["server", "--set", &format!("data.dir={data}")]).env_clear();
    let out = command.args(sets.iter().flat_map(|set| ["--set", set])).output().expect("it runs");
    let output = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    assert!(!out.status.success() && output.contains("database 1 does not fit"), "{output}");
}

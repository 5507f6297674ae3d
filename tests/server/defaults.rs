//! What a node does without settings: what it evicts, and where it keeps its data.

use std::fs;
use std::path::Path;
use std::process::Command;
use testkit::nodes::answered;
use testkit::state::{CACHE, STATE, count_present, overflow, write_all};
use testkit::{Client, Node, crabcache, ports};

const LIMIT_MIB: usize = 8;

fn server(directory: &Path, port: u16, words: &[&str]) -> Command {
    let port = port.to_string();
    let limit = format!("memory.max_memory={LIMIT_MIB}MiB");
    let mut command = crabcache(&["server", "--port", &port, "--set", "http.port=0"]);
    command.args(["--set", &limit]).args(words).current_dir(directory);
    command
}

fn start(directory: &Path, port: u16, words: &[&str]) -> Node {
    let node = Node::start_as(server(directory, port, words));
    node.until("loaded", |client| answered(client, &["DBSIZE"]).starts_with(':'));
    node
}

fn refusal(directory: &Path, port: u16, words: &[&str]) -> String {
    let output = server(directory, port, words).output().expect("it runs");
    assert!(!output.status.success());
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn end(mut node: Node, signal: &str) {
    node.signal(signal);
    node.ended();
}

fn check_that_only_state_stays(client: &mut Client) {
    assert_eq!(count_present(client, CACHE), CACHE.len());
    overflow(client, 4 * LIMIT_MIB);
    assert_eq!([STATE, CACHE].map(|keys| count_present(client, keys)), [STATE.len(), 0]);
}

#[test]
fn state_is_kept_after_a_kill_a_snapshot_a_backup_and_an_import() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), ports::free_port());
    let run = |words: &[&str]| {
        let output = crabcache(words).current_dir(&directory).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    };
    let address = format!("127.0.0.1:{port}");
    let mut node = start(directory.path(), port, &[]);
    write_all(&mut node.connect());
    run(&["backup", "--to", "all.crab", "--address", &address]);
    check_that_only_state_stays(&mut node.connect());
    for has_snapshot in [false, true] {
        node.connect().check(&["FLUSHALL"], "+OK\r\n");
        write_all(&mut node.connect());
        if has_snapshot {
            node.connect().check(&["SAVE"], "+OK\r\n");
        }
        end(node, "KILL");
        node = start(directory.path(), port, &[]);
        check_that_only_state_stays(&mut node.connect());
    }
    node.connect().check(&["FLUSHALL"], "+OK\r\n");
    run(&["import", "all.crab", "--address", &address]);
    check_that_only_state_stays(&mut node.connect());
    end(node, "TERM");
    run(&["restore", "--from", "all.crab", "--data-dir", "restored"]);
    let node = start(directory.path(), port, &["--dir", "restored"]);
    check_that_only_state_stays(&mut node.connect());
}

#[test]
fn policy_and_prefixes_apply_to_keys_that_exist() {
    let node = Node::start(&["memory.max_memory=8MiB", "memory.policy=allkeys-lru"]);
    let client = &mut node.connect();
    write_all(client);
    client.check(&["SET", "session:1", "alice"], "+OK\r\n");
    client.check(&["CONFIG", "SET", "maxmemory-policy", "auto"], "+OK\r\n");
    client.check(&["CONFIG", "SET", "memory.keep_prefixes", "arq:,rq:,session:"], "+OK\r\n");
    check_that_only_state_stays(client);
    client.check(&["GET", "session:1"], "$5\r\nalice\r\n");

    client.check(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"], "+OK\r\n");
    overflow(client, 4 * LIMIT_MIB);
    assert_eq!(count_present(client, STATE), 0);
}

#[test]
fn a_node_that_is_full_of_state_says_what_to_change() {
    let job = "j".repeat(1_000);
    for (database, cause, setting) in [
        ("0", "Database 0 is full of keys that are not cache", "memory.policy=allkeys-tinylfu"),
        ("1", "Database 1 is full of keys", "databases.policy=1=allkeys-tinylfu"),
    ] {
        let node = Node::start(&["memory.max_memory=8MiB"]);
        let client = &mut node.connect();
        overflow(client, LIMIT_MIB);
        client.check(&["SELECT", database], "+OK\r\n");
        let mut push = || answered(client, &["RPUSH", "jobs", &job]);
        let pushed = (0..20_000).take_while(|_| push().starts_with(':')).count();
        let error = push();
        assert!(pushed > 5_000, "the cache kept its memory: {pushed} jobs");
        assert!(error.starts_with("-OOM ") && error.contains(cause), "{error}");
        assert!(error.contains(setting), "{error}");
        let error = answered(client, &["RPUSH", "jobs", &job.repeat(2_000)]);
        assert!(error.contains(cause), "{error}");
        assert_eq!(client.number(&["LLEN", "jobs"]), pushed as u64);
    }
}

#[test]
fn a_kill_loses_no_acknowledged_write() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), ports::free_port());
    for round in 0..10 {
        let node = start(directory.path(), port, &[]);
        let mut client = node.connect();
        assert_eq!(client.number(&["INCRBY", "steps", "0"]), round * 50);
        client.run_all(&[["INCR", "steps"]; 50]);
        // Dropping a node kills it without the delay of another process.
        drop(node);
    }
}

#[test]
fn a_kill_while_writes_fail_loses_no_acknowledged_write() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), ports::free_port());
    let node = start(directory.path(), port, &["--set", "wal.interval=1h"]);
    let mut client = node.connect();
    client.run_all(&[["INCR", "steps"]; 50]);
    let mut limit = Command::new("prlimit");
    limit.args(["--fsize=0:", "--pid", &node.process().to_string()]);
    assert!(limit.status().expect("prlimit runs").success());
    client.send_command(&["INCR", "steps"]);
    // The outcome of that command is unknown.
    assert_eq!(client.rest(), b"");
    drop(node);
    assert_eq!(start(directory.path(), port, &[]).connect().text(&["GET", "steps"]), "50");
}

#[test]
fn a_hash_that_became_state_is_loaded_under_a_lower_limit() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), ports::free_port());
    let node = start(directory.path(), port, &["--set", "memory.max_memory=64MiB"]);
    let (client, keys) = (&mut node.connect(), (0..100).map(|number| format!("record:{number}")));
    for key in keys.clone() {
        client.run_all(&[&["HSET", &key, "a", "b"][..], &["EXPIRE", &key, "3600"]]);
    }
    overflow(client, 40);
    keys.clone().for_each(|key| client.check(&["PERSIST", &key], ":1\r\n"));
    drop(node);
    let node = start(directory.path(), port, &[]);
    let client = &mut node.connect();
    keys.for_each(|key| client.check(&["HGET", &key, "a"], "$1\r\nb\r\n"));
}

#[test]
fn nodes_on_different_ports_share_a_working_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = [ports::free_port(), ports::free_port()];
    let nodes = ports.map(|port| start(directory.path(), port, &[]));
    for (node, port) in nodes.into_iter().zip(ports) {
        node.connect().check(&["SET", "port", &port.to_string()], "+OK\r\n");
        end(node, "TERM");
    }
    // An editor may have saved the file with a byte order mark and another line ending.
    let owner = directory.path().join("crabcache-data/PORT");
    fs::write(owner, format!("\u{feff}{}\r\n", ports[0])).expect("written");
    for port in ports.into_iter().rev() {
        let node = start(directory.path(), port, &[]);
        assert_eq!(node.connect().text(&["GET", "port"]), port.to_string());
    }
}

#[test]
fn a_node_can_keep_its_data_in_memory_only() {
    for words in
        [&["--set", "data.dir="][..], &["--save", ""], &["--save", "", "--appendonly", "no"]]
    {
        let directory = tempfile::tempdir().expect("a directory");
        let node = start(directory.path(), ports::free_port(), words);
        node.connect().check(&["SET", "k", "v"], "+OK\r\n");
        end(node, "TERM");
        assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 0, "{words:?}");
    }
}

#[test]
fn a_node_that_cannot_keep_its_data_names_the_remedies() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), ports::free_port());
    let _first = start(directory.path(), ports::free_port(), &["--dir", "locked"]);
    fs::write(directory.path().join("crabcache-data"), "not a directory").expect("written");
    for words in [&["--dir", "locked"][..], &[]] {
        let text = refusal(directory.path(), port, words);
        assert!(text.contains("--set data.dir=PATH") && text.contains("memory only"), "{text}");
    }
}

#[test]
fn a_node_refuses_to_ignore_the_data_of_redis() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), ports::free_port());
    let source = Node::start(&[]);
    source.connect().check(&["SET", "k", "v"], "+OK\r\n");
    let address = source.address().to_string();
    let mut export = crabcache(&["export", "--address", &address, "--rdb", "dump.rdb"]);
    assert!(export.current_dir(&directory).status().expect("it runs").success());

    let text = refusal(directory.path(), port, &[]);
    let command = text.split('`').nth(1).and_then(|it| it.strip_prefix("crabcache "));
    let mut remedy = crabcache(&command.expect(&text).split(' ').collect::<Vec<_>>());
    assert!(remedy.current_dir(&directory).status().expect("it runs").success());
    start(directory.path(), port, &[]).connect().check(&["GET", "k"], "$1\r\nv\r\n");
}

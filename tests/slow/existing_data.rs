//! Clusters that form from, or are joined by, nodes that already have data. The documented
//! procedures run with the commands of their pages.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use testkit::import::Run;
use testkit::nodes::{Nodes, check_answered};
use testkit::replies::Reply;
use testkit::{Client, Node, Redis, binary, dataset, eventually, ports, require_program, variable};

const KEYS: usize = 1000;
const DATABASES: &[u8] = &[0, 3, 16];
const SETTINGS: &[&str] = &["wal.policy=async", "cluster.sync_databases=16"];
const GROWING: (&str, &str) = ("cluster.md", "One node becomes three");
const REBUILDING: (&str, &str) = ("backups.md", "Rebuilding a cluster");

/// Runs a shell block of a section in `dir`, against the node with this port.
pub(crate) fn run_documented((page, heading): (&str, &str), block: usize, dir: &Path, port: u16) {
    let page = fs::read_to_string(format!("{}/docs/operate/{page}", env!("CARGO_MANIFEST_DIR")));
    let page = page.expect("the page");
    let (_, section) = page.split_once(&format!("# {heading}\n")).expect("the section");
    let script = section.split("```sh\n").nth(block + 1).and_then(|it| it.split("```").next());
    let script = script.expect("the block").replace("7001", &port.to_string());
    let script = script.replace("/var/lib/crabcache", "data");
    let script = format!("crabcache() {{ '{}' \"$@\"; }}\n{script}", binary().display());
    let mut shell = Command::new("bash");
    shell.args(["-eo", "pipefail", "-c", &script]).current_dir(dir).env_clear();
    let output = shell.env("PATH", variable("PATH").expect("a path")).output().expect("bash");
    assert!(output.status.success(), "{script}: {output:?}");
}

fn data(nodes: &Nodes, number: u16) -> PathBuf {
    nodes.folder(number).join("data")
}

fn start_alone(dir: &Path, more: &[&str]) -> Node {
    let dir = format!("data.dir={}", dir.display());
    let node = Node::start(&[&[&dir, "wal.policy=async", "server.workers=1"], more].concat());
    node.until("loaded", |client| !matches!(client.run(&["DBSIZE"]), Reply::Error(_)));
    node
}

/// Runs a single node on a directory for these commands.
fn run_alone(dir: &Path, commands: impl FnOnce(&mut Client)) {
    let mut node = start_alone(dir, &[]);
    commands(&mut node.connect());
    node.signal("TERM");
    assert!(node.ended().success());
}

fn start_all(nodes: &mut Nodes, count: u16) {
    (1..=count).for_each(|number| nodes.start_one(number));
    nodes.until_well();
}

fn restore(option: &str, file: &Path, dir: &Path) {
    let (file, dir) = (file.to_string_lossy(), dir.to_string_lossy());
    Run::of(&["restore", option, &file, "--data-dir", &dir]).expect(0, &[]);
}

/// Every file and directory below `dir`, with its content. Spare log files hold nothing.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        all.extend(contents(&path));
        all.insert(path.clone(), fs::read(&path).unwrap_or_default());
    }
    all.retain(|path, _| path.extension().is_none_or(|ending| ending != "spare"));
    all
}

/// Starts nodes of which the first to exit must give this reason and leave its directory as it was.
#[track_caller]
fn assert_refused(nodes: &mut Nodes, numbers: &[u16], more: &[String], reason: &str) {
    let before: Vec<_> = numbers.iter().map(|number| contents(&data(nodes, *number))).collect();
    numbers.iter().for_each(|number| nodes.start_with_more(*number, more));
    let mut ended = None;
    eventually("a node exits", || {
        ended = numbers.iter().position(|number| !nodes.is_running(*number));
        ended.is_some()
    });
    let index = ended.expect("a node");
    let (log, dir) = (nodes.said(numbers[index]), data(nodes, numbers[index]));
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains(reason) && last.contains(&*dir.to_string_lossy()), "{last}");
    let after = contents(&dir);
    assert_eq!(Vec::from_iter(after.keys()), Vec::from_iter(before[index].keys()));
    assert!(after == before[index], "a file has changed");
    numbers.iter().for_each(|number| nodes.kill(*number));
}

/// Waits until all nodes have stored the user and the function.
fn until_shared(nodes: &Nodes, numbers: &[u16], name: &str) {
    let has = |number: u16, file: &str| {
        let bytes = fs::read(data(nodes, number).join(file)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains(name)
    };
    eventually("the user and the function on every node", || {
        numbers.iter().all(|it| has(*it, "cluster-users.acl") && has(*it, "functions"))
    });
}

#[test]
fn one_node_becomes_three() {
    if !require_program("redis-cli") {
        return;
    }
    let mut nodes = Nodes::prepare(3, SETTINGS, (0, ""));
    let dir = nodes.folder(2);
    fs::write(dir.join("users.acl"), "").expect("space");
    let users = format!("server.acl_file={}", dir.join("users.acl").display());
    let mut single = start_alone(&data(&nodes, 2), &[&users]);
    dataset::write(&mut single.connect(), DATABASES, KEYS);
    run_documented(GROWING, 0, &dir, single.address().port());
    assert!(single.ended().success());
    // A node that was only tried out counts as empty.
    run_alone(&data(&nodes, 3), |client| {
        client.check(&["SET", "dataset:0", "trial"], "+OK\r\n");
        client.check(&["FLUSHALL"], "+OK\r\n");
    });

    nodes.start_with_more(2, &[users]);
    [1, 3].into_iter().for_each(|number| nodes.start_one(number));
    eventually("a ready node", || nodes.is(2, "--ready"));
    run_documented(GROWING, 1, &dir, nodes.port(2));
    assert_eq!(dataset::intact_keys(&mut nodes.plain(1), 0, KEYS), KEYS);
    until_shared(&nodes, &[1, 3], "dataset");
    nodes.kill(2);
    dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
}

#[test]
fn cluster_is_rebuilt_from_a_backup() {
    let saved = tempfile::tempdir().expect("a directory");
    let old = Nodes::start(3, SETTINGS);
    dataset::write(&mut old.plain(1), DATABASES, KEYS);
    // This gives the pinned databases a later epoch than a new cluster's first.
    old.operate(1, &["move", "--db", "16", "--to", "2"]);
    old.operate(1, &["config", "set", "linger=7s", "balance=advise"]);
    old.operate(1, &["config", "set", "memory.max_items=3800", "memory.max_memory=128MiB"]);
    old.operate(1, &["config", "set", "guard.allow=192.0.2.0/24", "guard.rate_per_address=90000"]);
    let settings = |nodes: &Nodes| nodes.try_operate(1, &["config", "get"]).stdout;
    let old_settings = settings(&old);
    check_answered(&mut old.plain(1), &["ACL", "SETUSER", dataset::USER, "+fcall"], "+OK\r\n");
    run_documented(REBUILDING, 0, saved.path(), old.port(1));
    let history = fs::read(data(&old, 1).join("HISTORY")).ok();
    drop(old);

    for restored in [&[1, 2, 3][..], &[2]] {
        let mut nodes = Nodes::prepare(3, &["wal.policy=async"], (0, ""));
        for &number in restored {
            run_documented(REBUILDING, 1, saved.path(), 0);
            fs::rename(saved.path().join("data"), data(&nodes, number)).expect("a directory");
            assert_eq!(fs::read(data(&nodes, number).join("HISTORY")).ok(), history);
        }
        (1..=3).for_each(|number| nodes.start_one(number));
        eventually("a ready node", || nodes.is(1, "--ready"));
        run_documented(REBUILDING, 2, saved.path(), nodes.port(1));
        nodes.until_well();
        assert_eq!(
            String::from_utf8_lossy(&settings(&nodes)),
            String::from_utf8_lossy(&old_settings)
        );
        let (mut client, keys) = (nodes.plain(1), || (0..100).map(|i| format!("new:{i}")));
        keys().for_each(|key| check_answered(&mut client, &["SET", &key, "1"], "+OK\r\n"));
        assert!(client.number(&["WAIT", "1", "0"]) >= 1);
        until_shared(&nodes, &[3], "dataset");
        nodes.kill(2);
        dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
        keys().for_each(|key| check_answered(&mut client, &["EXISTS", &key], ":1\r\n"));
        client.check(&["AUTH", dataset::USER, dataset::PASSWORD], "+OK\r\n");
        check_answered(&mut client, &["FCALL", "dataset_answer", "0"], ":42\r\n");
    }

    one_node_takes_the_settings_that_it_can(&saved.path().join("monday.crab").to_string_lossy());
}

/// One node is too few for a synchronous database, and `guard.allow` excludes the caller.
fn one_node_takes_the_settings_that_it_can(file: &str) {
    let port = ports::free_port();
    let listener = format!("server.listeners=outer 127.0.0.1:{port} proxy");
    let sets = [&listener, "guard.trusted_proxies=127.0.0.1", "server.protected=false"];
    let small = Nodes::start(1, &sets);
    small.operate(1, &["config", "set", "memory.max_items=100", "slowlog.max_len=7"]);
    let address = proxy_for_remote_client(port);
    let import =
        |more: &[&str]| Run::of(&[&["import", file, "--settings", "-a", &address], more].concat());
    import(&["--users"])
        .expect(1, &["setting 'sync_databases=16'", "fewer active nodes"])
        .expect(1, &["setting 'guard.allow=", "lock you out", "config set --force"])
        .expect(1, &["memory.max_memory is unchanged on node 1", "does not set slowlog.max_len"])
        .expect_no("evicted");
    let settings = small.try_operate(1, &["config", "get"]).stdout;
    let settings = String::from_utf8_lossy(&settings);
    assert!(["advise", "3800", "90000"].iter().all(|it| settings.contains(it)), "{settings}");
    assert!(!settings.contains("192.0.2.0"), "{settings}");
    dataset::verify(&mut small.plain(1), DATABASES, KEYS);

    // The restored limit leaves no room for another database.
    small.operate(1, &["config", "unset", "memory.max_items"]);
    import(&["--db=3", "--map=3=4"]).expect(1, &["evicted"]);
}

/// Starts a proxy that reports another client address than loopback, which is always allowed.
fn proxy_for_remote_client(port: u16) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let forward = |from: &TcpStream, to: &TcpStream| {
        let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a socket"));
        thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
    };
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let mut node = TcpStream::connect(("127.0.0.1", port)).expect("the node");
            client.set_nodelay(true).and(node.set_nodelay(true)).expect("open sockets");
            node.write_all(b"PROXY TCP4 198.51.100.7 127.0.0.1 40000 7001\r\n").expect("the node");
            forward(&client, &node);
            forward(&node, &client);
        }
    });
    address
}

#[test]
fn cluster_without_control_stores_continues_from_the_newest_copies() {
    let mut nodes = Nodes::start(3, &["wal.policy=sync"]);
    nodes.hurry();
    let words = ["config", "set", "replication=sync"];
    eventually("synchronous mode", || nodes.try_operate(1, &words).status.success());
    nodes.until_well();
    let mut client = nodes.plain(3);
    let deleted = "#!lua name=gone\nredis.register_function('gone', function() end)";
    check_answered(&mut client, &["FUNCTION", "LOAD", "REPLACE", deleted], "$4\r\ngone\r\n");
    check_answered(&mut client, &["ACL", "SETUSER", "gone"], "+OK\r\n");
    check_answered(&mut client, &["SET", "dataset:0", "stale"], "+OK\r\n");
    until_shared(&nodes, &[1], "gone");
    nodes.stop(1);
    check_answered(&mut client, &["FUNCTION", "FLUSH"], "+OK\r\n");
    testkit::nodes::answered(&mut client, &["ACL", "DELUSER", "gone"]);
    dataset::write(&mut client, DATABASES, KEYS);
    until_shared(&nodes, &[3], "dataset");
    for number in 1..=3 {
        nodes.kill(number);
        fs::remove_dir_all(data(&nodes, number).join("control")).expect("a directory");
    }
    fs::remove_dir_all(data(&nodes, 2)).expect("a directory");

    start_all(&mut nodes, 3);
    until_shared(&nodes, &[1, 2], "dataset");
    let mut client = nodes.plain(1);
    dataset::verify(&mut client, DATABASES, KEYS);
    assert_eq!(client.run(&["FUNCTION", "LIST"]).array().len(), 1);
    assert!(!client.run(&["ACL", "USERS"]).array().contains(&Reply::bulk("gone")));
    let mode = nodes.try_operate(1, &["config", "get", "replication"]).stdout;
    assert!(String::from_utf8_lossy(&mode).split_whitespace().any(|word| word == "sync"));
}

#[test]
fn seeds_that_lack_groups_wait_for_their_node_or_an_operator() {
    let mut nodes = Nodes::start(2, &["wal.policy=sync", "cluster.replication_factor=1"]);
    dataset::write_keys(&mut nodes.plain(1), 0, 100);
    let (second, aside) = (data(&nodes, 2), nodes.folder(2).join("aside"));
    let form_without_second_disk = |nodes: &mut Nodes| {
        for number in [1, 2] {
            nodes.kill(number);
            fs::remove_dir_all(data(nodes, number).join("control")).expect("a directory");
        }
        fs::rename(&second, &aside).expect("a directory");
        [1, 2].into_iter().for_each(|number| nodes.start_one(number));
        eventually("the reason for waiting", || {
            nodes.status(1).is_some_and(|it| it.to_string().contains("earlier cluster, but lack"))
        });
    };
    form_without_second_disk(&mut nodes);
    nodes.kill(2);
    fs::remove_dir_all(&second).expect("a directory");
    fs::rename(&aside, &second).expect("a directory");
    nodes.start_one(2);
    nodes.until_well();
    assert_eq!(dataset::intact_keys(&mut nodes.plain(1), 0, 100), 100);

    form_without_second_disk(&mut nodes);
    let mistyped = nodes.try_operate(1, &["form", "--without", "127.0.0.1:1"]);
    assert!(String::from_utf8_lossy(&mistyped.stderr).contains("unknown seed"));
    nodes.operate(1, &["form", "--accept-data-loss"]);
    nodes.until_well();
    assert!((20..80).contains(&dataset::intact_keys(&mut nodes.plain(1), 0, 100)));
}

#[test]
fn keys_of_an_rdb_file_survive_forming_and_a_restart() {
    let Some(redis) = Redis::start("") else { return };
    let mut source = redis.client();
    [0, 3].into_iter().for_each(|database| dataset::write_keys(&mut source, database, KEYS));
    source.check(&["SAVE"], "+OK\r\n");
    let mut nodes = Nodes::prepare(3, &["wal.policy=sync"], (0, ""));
    for number in [2, 3] {
        restore("--rdb", &redis.directory().join("dump.rdb"), &data(&nodes, number));
    }
    for _ in 0..2 {
        start_all(&mut nodes, 3);
        for database in [0, 3] {
            assert_eq!(dataset::intact_keys(&mut nodes.plain(1), database, KEYS), KEYS);
        }
        (1..=3).for_each(|number| nodes.kill(number));
    }
}

#[test]
fn foreign_data_is_refused_and_own_data_is_not() {
    let mut nodes = Nodes::prepare(2, &["wal.policy=async"], (0, ""));
    let (first, second) = (data(&nodes, 1), data(&nodes, 2));
    // Both have the same log positions.
    run_alone(&first, |client| dataset::write_keys(client, 0, 100));
    run_alone(&second, |client| dataset::write_keys(client, 0, 100));
    assert_refused(&mut nodes, &[1, 2], &[], "different histories");

    let aside = nodes.folder(2).join("aside");
    fs::rename(&second, &aside).expect("a directory");
    start_all(&mut nodes, 2);
    nodes.stop(2);
    let rejoin = |nodes: &mut Nodes| {
        nodes.start_one(2);
        eventually("a ready node", || nodes.is(2, "--ready"));
        assert_eq!(dataset::intact_keys(&mut nodes.plain(2), 0, 100), 100);
        nodes.stop(2);
        assert_eq!(fs::read(second.join("HISTORY")).ok(), fs::read(first.join("HISTORY")).ok());
    };
    fs::remove_file(second.join("HISTORY")).expect("a file");
    rejoin(&mut nodes);
    run_alone(&second, |_| {});
    fs::remove_dir_all(second.join("control")).expect("a directory");
    rejoin(&mut nodes);

    run_alone(&second, |client| client.check(&["SET", "alone", "1"], "+OK\r\n"));
    nodes.start_one(2);
    nodes.ended(2);
    assert!(nodes.said(2).contains("would overwrite"));
    run_alone(&second, |client| client.check(&["EXISTS", "alone"], ":1\r\n"));

    fs::remove_dir_all(&second).expect("a directory");
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-5/backup.crab");
    let directory = second.to_string_lossy();
    Run::of(&["restore", "--from", backup, "--without=functions", "--data-dir", &directory])
        .expect(0, &[]);
    assert_refused(&mut nodes, &[2], &["wal.policy=none".into()], "would overwrite");
    fs::write(second.join("HISTORY"), "cluster 0123456789abcdef\n").expect("space");
    assert_refused(&mut nodes, &[2], &[], "history 0123456789abcdef");
    fs::write(second.join("HISTORY"), "cluster 01\n").expect("space");
    assert_refused(&mut nodes, &[2], &[], "line 1 of HISTORY");
}

#[test]
fn seeds_without_free_memory_lose_nothing() {
    let settings = ["wal.policy=async", "memory.max_memory=32MiB", "memory.policy=noeviction"];
    let mut nodes = Nodes::prepare(3, &settings, (0, ""));
    let mut single = start_alone(&data(&nodes, 3), &[&settings[..], &["memory.shards=4"]].concat());
    let (mut client, value) = (single.connect(), || testkit::samples::incompressible(8000));
    let fits = |i: &u32| client.run(&[b"SET", i.to_string().as_bytes(), &value()]) == Reply::ok();
    let count = (0..10_000).take_while(fits).count();
    single.signal("TERM");
    assert!(single.ended().success() && count < 10_000);
    let smaller = ["memory.max_memory=16MiB", "memory.policy=allkeys-lru"].map(String::from);
    assert_refused(&mut nodes, &[3], &smaller, "does not fit");

    nodes.start_with_more(1, &smaller[..1]);
    [2, 3].into_iter().for_each(|number| nodes.start_one(number));
    eventually("the reason for the refused copies", || {
        nodes.said(1).lines().any(|it| it.contains("keeps failing") && it.contains("does not fit"))
    });
    nodes.client(1).check(&["CONFIG", "SET", "maxmemory", "64mb"], "+OK\r\n");
    nodes.until_well();
    check_answered(&mut nodes.plain(1), &["DBSIZE"], &format!(":{count}\r\n"));
}

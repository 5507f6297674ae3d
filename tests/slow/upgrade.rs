//! Rolling upgrades under load. `CRABCACHE_PREVIOUS` is the binary of the previous release.

mod full_cache;
#[cfg(feature = "scripts")]
mod jobs;

use crate::rollback::{assert_equal, contents};
use crate::standby::pair::{EAST, Pair, WEST, single};
use crabcache::node::Environment;
use crabcache_common::config::Config;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;
use testkit::acl::{as_user, call};
use testkit::dashboard::Browser;
use testkit::import::Connection;
use testkit::nodes::{Nodes, STEADY, check_answered};
use testkit::replies::{Frame, read_frame};
use testkit::{Client, PATIENCE, eventually, require_some, resp, variable};

/// Most rounds of a writer, and the pause that keeps its load light.
const ROUNDS_MAX: usize = 30_000;
const PAUSE: Duration = Duration::from_millis(10);
/// Rounds through each node at each stage: enough to reach the groups of every other node.
const ROUNDS_PER_STAGE: usize = 40;

/// Keys of each type that [`add_typed_keys`] writes: enough to reach the groups of every node.
const TYPED_KEYS: u16 = 12;

const SCRIPT: &str = "return redis.call('SET', KEYS[1], ARGV[1])";
/// The errors that a client must expect while a node restarts.
const TRANSIENT: [&str; 4] = ["-CLUSTERDOWN ", "-TRYAGAIN ", "-UNCERTAIN ", "-LOADING "];
/// A pinned database with asynchronous replication, and a synchronous one.
const DATABASES: [&str; 2] = ["2", "3"];

/// Ends the writers, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends commands and reads these lines. Returns `None` after a transient error or a disconnect.
fn exchange(stream: &mut BufReader<TcpStream>, commands: &[&[&str]], lines: &[&str]) -> Option<()> {
    let request: Vec<u8> = commands.iter().flat_map(|words| resp(words)).collect();
    stream.get_mut().write_all(&request).ok()?;
    for expected in lines {
        let line = stream.lines().next()?.ok()?;
        if TRANSIENT.iter().any(|code| line.starts_with(code)) {
            return None;
        }
        assert_eq!(line, *expected, "{commands:?}");
    }
    Some(())
}

/// Writes keys with a command, a transaction and a script, and appends the acknowledged ones to
/// `keys`. The value of each key is its name.
fn write_round(stream: &mut BufReader<TcpStream>, id: &str, keys: &mut Vec<String>) -> Option<()> {
    let key = format!("plain:{id}");
    exchange(stream, &[&["SET", &key, &key]], &["+OK"])?;
    keys.push(key);
    let [a, b] = ["a", "b"].map(|name| format!("{{multi:{id}}}{name}"));
    let commands: [&[&str]; 4] = [&["MULTI"], &["SET", &a, &a], &["SET", &b, &b], &["EXEC"]];
    exchange(stream, &commands, &["+OK", "+QUEUED", "+QUEUED", "*2", "+OK", "+OK"])?;
    keys.extend([a, b]);
    if cfg!(feature = "scripts") {
        let key = format!("script:{id}");
        exchange(stream, &[&["EVAL", SCRIPT, "1", &key, &key]], &["+OK"])?;
        keys.push(key);
    }
    Some(())
}

/// Writes through one forwarding port until `stop`, counts the complete rounds, and returns the
/// acknowledged keys.
fn write(port: u16, rounds: &AtomicUsize, stop: &AtomicBool) -> Vec<String> {
    let connect = || {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).ok()?;
        Some(BufReader::new(stream))
    };
    let (mut keys, mut connection) = (Vec::new(), None);
    for round in (0..ROUNDS_MAX).take_while(|_| !stop.load(Ordering::Relaxed)) {
        connection = connection.or_else(connect).and_then(|mut stream| {
            write_round(&mut stream, &format!("{port}:{round}"), &mut keys)?;
            rounds.fetch_add(1, Ordering::Relaxed);
            Some(stream)
        });
        thread::park_timeout(PAUSE);
    }
    keys
}

fn assert_all_stored(nodes: &Nodes, number: u16, keys: &[String]) {
    let mut client = nodes.plain(number);
    for part in keys.chunks(500) {
        client.send(part.iter().flat_map(|key| resp(&["GET", key])).collect::<Vec<u8>>());
        for key in part {
            let value = Frame::String('$', key.clone().into_bytes());
            assert_eq!(read_frame(client.stream()), value, "{key} through node {number}");
        }
    }
}

/// Checks that a tracking client of one node is told of writes through another, on all nodes' keys.
fn assert_tracking_works(nodes: &Nodes, reader: u16, writer: u16) {
    let mut writer = nodes.plain(writer);
    for (i, mode) in ["", "BCAST PREFIX cached:"].iter().cycle().take(24).enumerate() {
        let (mut reader, key) = (nodes.plain(reader), format!("cached:{i}"));
        reader.send(format!("HELLO 3\r\nCLIENT TRACKING ON {mode}\r\nGET {key}\r\nECHO read\r\n"));
        while reader.line() != "read" {}
        check_answered(&mut writer, &["SET", &key, "new"], "+OK\r\n");
        // A null invalidates all keys.
        while ![&key, "_"].contains(&&*reader.line()) {}
    }
}

/// Writes through each node to a pinned database, and reads the result through the next.
fn assert_databases_work(nodes: &Nodes) {
    eventually("the groups of the pinned databases", || {
        (1..=3)
            .all(|number| nodes.status(number).is_some_and(|s| s["pinned_groups"]["total"] == 16))
    });
    nodes.until_well();
    for (number, database) in [(1, "1"), (2, "7"), (3, "16")] {
        let [mut writer, mut reader] = [number, number % 3 + 1].map(|number| nodes.plain(number));
        writer.keep_open_in_outages();
        writer.check(&["SELECT", database], "+OK\r\n");
        check_answered(&mut writer, &["MSET", "a", "1", "b", "2"], "+OK\r\n");
        writer.check(&["WAIT", "1", "60000"], ":1\r\n");
        check_answered(&mut reader, &["EXISTS", "a", "b"], ":0\r\n");
        reader.keep_open_in_outages();
        reader.check(&["SELECT", database], "+OK\r\n");
        check_answered(&mut reader, &["EXISTS", "a", "b"], ":2\r\n");
    }
}

fn previous_release() -> Option<PathBuf> {
    let name = "CRABCACHE_PREVIOUS";
    require_some(&format!("the binary of the previous release ({name})"), variable(name))
        .map(PathBuf::from)
}

/// Three nodes of an earlier release.
fn start_release(program: &Path) -> Nodes {
    start_release_with(program, &[])
}

fn start_release_with(program: &Path, settings: &[&str]) -> Nodes {
    let mut nodes = Nodes::prepare(3, &[settings, &["cluster.leave_wait=1m"]].concat(), (0, ""));
    (1..=3).for_each(|number| nodes.start_program(number, program, &[]));
    // The cluster may form with the default timeouts, and fail over before they are changed.
    eventually("steady timeouts", || nodes.try_operate(1, STEADY).status.success());
    nodes.hurry();
    nodes.until_well();
    nodes.operate(1, &["rebalance"]);
    nodes
}

/// Runs `upgrade` while clients write through three nodes, then checks the acknowledged keys.
/// `upgrade` receives a function that waits for more writes through each of these nodes.
fn under_load(nodes: &mut Nodes, entries: [u16; 3], upgrade: impl FnOnce(&mut Nodes, &dyn Fn())) {
    let (stop, rounds) = (AtomicBool::new(false), [(); 3].map(|()| AtomicUsize::new(0)));
    let keys = thread::scope(|scope| {
        let writers = [0, 1, 2].map(|index| {
            let (port, rounds, stop) = (nodes.forward_port(entries[index]), &rounds[index], &stop);
            scope.spawn(move || write(port, rounds, stop))
        });
        let stopper = Stop(&stop);
        let write_more = || {
            for (count, writer) in rounds.iter().zip(&writers) {
                let goal = count.load(Ordering::Relaxed) + ROUNDS_PER_STAGE;
                eventually("writes through every node", || {
                    assert!(!writer.is_finished(), "a writer has failed");
                    count.load(Ordering::Relaxed) >= goal
                });
            }
        };
        write_more();
        upgrade(nodes, &write_more);
        write_more();
        drop(stopper);
        writers.map(|writer| writer.join().expect("a writer")).concat()
    });
    nodes.until_well();
    entries.into_iter().for_each(|number| assert_all_stored(nodes, number, &keys));
    println!("{} acknowledged keys survived the upgrade", keys.len());
}

/// Commands that are logged as short effects.
pub(crate) fn short_changes(id: usize) -> Vec<String> {
    let (value, elements) = ("v".repeat(500), (0..200).map(|i| format!(" {i}")));
    vec![
        format!("SET {{s{id}}}old {value}"),
        format!("RENAME {{s{id}}}old {{s{id}}}new"),
        format!("HSET {{s{id}}}hash field {value}"),
        format!("HEXPIRE {{s{id}}}hash 9000 FIELDS 1 field"),
        format!("PFADD {{s{id}}}distinct{}", String::from_iter(elements)),
        format!("PFADD {{s{id}}}distinct one two"),
    ]
}

/// The JSON documents, Bloom filters and streams with an idempotent producer of one round.
fn typed_keys(round: u16) -> impl Iterator<Item = [String; 3]> {
    let kinds = ["document", "filter", "stream"];
    (0..TYPED_KEYS).map(move |i| kinds.map(|kind| format!("{kind}:{round}:{i}")))
}

/// Sends a stream's only idempotent message. Its ID is in the future, so it never expires, and the
/// reply shows whether a repetition was recognised.
fn send_message(client: &mut Client, stream: &str) {
    let words = ["XADD", stream, "IDMP", "producer", "1", "*", "a", "b"];
    check_answered(client, &words, "$15\r\n9999999999999-1\r\n");
}

fn add_typed_keys(client: &mut Client, round: u16) {
    for [document, filter, stream] in typed_keys(round) {
        check_answered(client, &["JSON.SET", &document, "$", r#"{"n":7}"#], "+OK\r\n");
        check_answered(client, &["BF.ADD", &filter, "item"], ":1\r\n");
        let first = ["XADD", &stream, "9999999999999-0", "a", "b"];
        check_answered(client, &first, "$15\r\n9999999999999-0\r\n");
        send_message(client, &stream);
    }
}

/// Checks what [`add_typed_keys`] has written in all rounds up to `last`.
fn assert_typed_keys(client: &mut Client, last: u16) {
    for [document, filter, stream] in (0..=last).flat_map(typed_keys) {
        check_answered(client, &["JSON.GET", &document, "$.n"], "$3\r\n[7]\r\n");
        check_answered(client, &["BF.EXISTS", &filter, "item"], ":1\r\n");
        send_message(client, &stream);
    }
}

/// Creates a search index of all documents, and adds the typed keys of a round.
fn add_index_and_typed_keys(nodes: &Nodes, asked: u16, round: u16) {
    let line = format!("FT.CREATE index{round} ON JSON PREFIX 1 document: SCHEMA $.n AS n NUMERIC");
    let mut client = nodes.plain(asked);
    check_answered(&mut client, &Vec::from_iter(line.split(' ')), "+OK\r\n");
    add_typed_keys(&mut client, round);
}

/// Checks through every node what [`add_index_and_typed_keys`] has created up to round `last`.
fn assert_indexes_and_typed_keys(nodes: &Nodes, last: u16) {
    let count = format!("[:{}]", (last + 1) * TYPED_KEYS);
    for mut client in (1..=3).map(|number| nodes.plain(number)) {
        assert_typed_keys(&mut client, last);
        for index in (0..=last).map(|round| format!("index{round}")) {
            eventually(&format!("all documents in {index}"), || {
                call(&mut client, &["FT.SEARCH", &index, "@n:[7 7]", "LIMIT", "0", "0"]) == count
            });
            // Nodes of 0.1.2 neither send nor read the rows of groups.
            let groups = format!("[:1 [n 7 count {}]]", (last + 1) * TYPED_KEYS);
            let line = format!("FT.AGGREGATE {index} * GROUPBY 1 @n REDUCE COUNT 0 AS count");
            eventually("one group", || {
                call(&mut client, &Vec::from_iter(line.split(' '))) == groups
            });
        }
    }
}

#[test]
fn pair_is_upgraded_one_cluster_at_a_time_and_either_release_can_be_active() {
    let Some(program) = previous_release() else { return };
    let [mut east, mut west] = [(); 2].map(|()| single(&["wal.policy=sync"]));
    (east.program, west.program) = (program.clone(), program);
    let mut pair = Pair::following(east, west);
    let write = |pair: &Pair, active: usize, round: u16| {
        let mut client = pair.regions[active].nodes.plain(1);
        add_typed_keys(&mut client, round);
        assert_typed_keys(&mut client, round);
        pair.regions[active].connect().run(short_changes(round.into()));
        pair.assert_equal(1 - active);
    };
    let upgrade = |pair: &mut Pair, region: usize| {
        pair.regions[region].nodes.stop(1);
        pair.regions[region].program = testkit::binary();
        pair.start_node(region, 1, &[]);
    };
    write(&pair, EAST, 0);
    upgrade(&mut pair, WEST);
    write(&pair, EAST, 1);
    pair.switch_to(WEST);
    write(&pair, WEST, 2);
    upgrade(&mut pair, EAST);
    write(&pair, WEST, 3);
}

#[test]
fn upgraded_nodes_return_to_the_previous_release_one_at_a_time() {
    let Some(previous) = previous_release() else { return };
    let mut nodes = Nodes::prepare(3, &["wal.policy=sync", "cluster.leave_wait=1m"], (0, ""));
    (1..=3).for_each(|number| nodes.start_program(number, &previous, &[]));
    eventually("steady timeouts", || nodes.try_operate(1, STEADY).status.success());
    nodes.hurry();
    nodes.until_well();
    let connect = |nodes: &Nodes| Connection::to(&format!("127.0.0.1:{}", nodes.forward_port(3)));
    (1..=3).for_each(|number| upgrade_node(&mut nodes, number));
    nodes.operate(3, &["rebalance"]);
    nodes.until_well();
    connect(&nodes).run((0..30).flat_map(short_changes));
    add_index_and_typed_keys(&nodes, 1, 0);
    let expected = contents(&mut connect(&nodes), &[0]);
    for number in 1..=3 {
        nodes.stop(number);
        nodes.start_program(number, &previous, &[]);
        eventually("a node that is ready", || nodes.is(number, "--ready"));
        // A node that cannot read its Raft store would replace it, and rejoin.
        let store = nodes.folder(number).join("data/control/raft.redb");
        assert!(store.exists() && !store.with_added_extension("damaged").exists());
    }
    nodes.until_well();
    assert_equal(&contents(&mut connect(&nodes), &[0]), &expected);
    assert_indexes_and_typed_keys(&nodes, 0);
}

fn upgrade_node(nodes: &mut Nodes, number: u16) {
    nodes.stop(number);
    nodes.start_one(number);
    eventually("a node that is ready", || nodes.is(number, "--ready"));
}

fn wait_for_newest_protocol(nodes: &Nodes, count: u16) {
    let newest = Environment::new(&Config::default()).protocols.max;
    eventually("the newest protocol", || {
        (1..=count).all(|number| nodes.status(number).is_some_and(|s| s["protocol"] == newest))
    });
}

/// Creates a user through one node. The user then writes to [`DATABASES`] through every node.
fn add_user_and_keys(nodes: &Nodes, asked: u16, user: &str) {
    let words = ["ACL", "SETUSER", user, "on", ">pw", &format!("~{user}:*"), "+@all"];
    check_answered(&mut nodes.client(asked), &words, "+OK\r\n");
    for number in 1..=3 {
        let (mut client, key) = (nodes.plain(number), format!("{user}:{number}"));
        eventually("the user on every node", || {
            call(&mut client, &["ACL", "USERS"]).contains(user)
        });
        let mut client = as_user(client, user);
        for database in DATABASES {
            check_answered(&mut client, &["SELECT", database], "+OK\r\n");
            check_answered(&mut client, &["SET", &key, database], "+OK\r\n");
        }
    }
}

/// Checks through every node what [`add_user_and_keys`] has created.
fn assert_user_and_keys(nodes: &Nodes, user: &str) {
    for number in 1..=3 {
        let mut client = as_user(nodes.plain(number), user);
        assert!(call(&mut client, &["GET", "other"]).starts_with("-NOPERM"));
        for database in DATABASES {
            check_answered(&mut client, &["SELECT", database], "+OK\r\n");
            for key in (1..=3).map(|writer| format!("{user}:{writer}")) {
                check_answered(&mut client, &["GET", &key], &format!("$1\r\n{database}\r\n"));
            }
        }
    }
}

fn wait_for_synchronous_replicas(nodes: &Nodes) {
    eventually("three synchronous copies", || {
        (1..=3).all(|number| nodes.status(number).is_some_and(|s| s["sync"]["in_sync_min"] == 3))
    });
}

/// Checks that a node's reports include the nodes of the other release, and that all of them take
/// over a shared setting.
fn assert_reports_and_settings_cover_all_nodes(nodes: &Nodes, asked: u16, slowlog_len: u16) {
    let browser = Browser::new(nodes.http_port(asked));
    eventually("insight of all nodes", || {
        browser.get("/v1/insight").json()["missing"] == json!([])
    });
    eventually("a status with the figures of all nodes", || {
        let status = nodes.status(asked).unwrap_or_default();
        let reports = |node: &Value| node["keys"].as_u64() > Some(0) && node["cpu"].is_number();
        (0..3).all(|index| reports(&status["nodes"][index]))
    });
    eventually("a healthy status", || nodes.try_operate(asked, &["status"]).status.success());
    nodes.operate(asked, &["config", "set", &format!("slowlog.max_len={slowlog_len}")]);
    eventually("the setting on every node", || {
        (1..=3).all(|number| {
            let reply = call(&mut nodes.client(number), &["CONFIG", "GET", "slowlog-max-len"]);
            reply.contains(&slowlog_len.to_string())
        })
    });
    // An upgraded node stores this in the cluster, and an old one sends it to each node.
    let (mut queue, limit) = (nodes.plain(asked), (5000 + slowlog_len).to_string());
    queue.keep_open_in_outages();
    assert_eq!(call(&mut queue, &["SELECT", DATABASES[0]]), "+OK");
    assert_eq!(call(&mut queue, &["CONFIG", "SET", "lua-time-limit", &limit]), "+OK");
    for number in 1..=3 {
        let reply = call(&mut nodes.client(number), &["CONFIG", "GET", "lua-time-limit"]);
        assert!(reply.contains(&limit), "node {number}: {reply}");
    }
}

#[test]
fn rolling_upgrade_from_the_previous_release_keeps_keys_indexes_users_and_databases() {
    let Some(previous) = previous_release() else { return };
    let mut nodes = start_release(&previous);
    let words = ["config", "set", &format!("sync_databases={}", DATABASES[1])];
    eventually("synchronous mode", || nodes.try_operate(1, &words).status.success());
    wait_for_synchronous_replicas(&nodes);
    add_user_and_keys(&nodes, 1, "app0");
    add_index_and_typed_keys(&nodes, 1, 0);
    under_load(&mut nodes, [1, 2, 3], |nodes, write_more| {
        for number in 1..=3 {
            upgrade_node(nodes, number);
            nodes.operate(number, &["rebalance"]);
            // The primary of the databases is an old node in the first round, then an upgraded one.
            nodes.operate(number, &["move", "--db", "16", "--to", "2"]);
            wait_for_synchronous_replicas(nodes);
            write_more();
            if number < 3 {
                assert_reports_and_settings_cover_all_nodes(nodes, 1, 700 + number);
                assert_reports_and_settings_cover_all_nodes(nodes, 3, 800 + number);
            }
            add_user_and_keys(nodes, 2, &format!("app{number}"));
            (0..=number).for_each(|round| assert_user_and_keys(nodes, &format!("app{round}")));
            add_index_and_typed_keys(nodes, 2, number);
            assert_indexes_and_typed_keys(nodes, number);
            assert_tracking_works(nodes, 1, 3);
            assert_tracking_works(nodes, 3, 1);
        }
        wait_for_newest_protocol(nodes, 3);
        assert_databases_work(nodes);
    });
}

mod quiet {
    use super::{
        Nodes, STEADY, eventually, previous_release, under_load, upgrade_node,
        wait_for_newest_protocol,
    };

    /// Eight nodes have no full mesh of heartbeats and connections.
    #[test]
    fn large_cluster_serves_before_and_after_its_last_upgrade() {
        let Some(previous) = previous_release() else { return };
        let mut nodes = Nodes::prepare(8, &["cluster.leave_wait=1m"], (0, ""));
        // A voter, so that the cluster cannot form without it.
        nodes.start_program(5, &previous, &[]);
        (1..=8).filter(|number| *number != 5).for_each(|number| nodes.start_one(number));
        eventually("a cluster", || nodes.status(1).is_some_and(|status| status["lease"] == true));
        nodes.operate(1, STEADY);
        nodes.hurry();
        nodes.until_well();
        nodes.operate(1, &["rebalance"]);
        under_load(&mut nodes, [1, 5, 8], |nodes, _| {
            upgrade_node(nodes, 5);
            wait_for_newest_protocol(nodes, 8);
            nodes.operate(1, &["rebalance"]);
        });
    }
}

#[cfg(feature = "scripts")]
#[test]
fn previous_release_is_backed_up_and_starts_from_its_backups() {
    use testkit::{binary, dataset, import::Run};
    let Some(previous) = previous_release() else { return };
    let mut nodes = Nodes::prepare(1, &[], (0, ""));
    nodes.start_program(1, &previous, &[]);
    nodes.until_well();
    dataset::write(&mut nodes.plain(1), &[0, 16], 100);
    for (name, option, tool, libraries) in [
        ("node", "--node", binary(), 1),
        ("cluster", "--cluster", binary(), 1),
        ("keys", "--without=functions,users,settings", previous.clone(), 0),
        ("whole", "--cluster", previous.clone(), 1),
    ] {
        let (file, port) = (nodes.folder(1).join(name), nodes.port(1).to_string());
        Run::of(&["backup", option, "--to", &file.to_string_lossy(), "-a", &port])
            .expect(0, &["200 items"])
            .expect_no("crabcache:");
        let node = crate::backups::restored(&file, &tool, &previous);
        assert_eq!(dataset::intact_keys(&mut node.connect(), 16, 100), 100);
        assert_eq!(node.connect().run(&["FUNCTION", "LIST"]).array().len(), libraries);
    }
}

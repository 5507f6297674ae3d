//! Commands about the server on the standalone port of a node that is not the primary: they
//! describe and change the primary, as if it were the only node.

use std::net::{Ipv4Addr, TcpStream};
use testkit::acl::ask;
use testkit::database_scenarios::check;
use testkit::nodes::Nodes;
use testkit::{Client, eventually};

/// A cluster of three nodes, by their roles for the standalone port's database 0.
pub(crate) struct Cluster {
    pub(crate) nodes: Nodes,
    pub(crate) primary: u16,
    pub(crate) replica: u16,
    pub(crate) other: u16,
}

impl Cluster {
    pub(crate) fn start() -> Cluster {
        let nodes = Nodes::steady();
        // The status lists only databases that have keys.
        check(&mut nodes.plain(1), "SELECT 16|SET key value", "+OK|+OK");
        let mut roles = None;
        eventually("the nodes of the database", || {
            let database = &nodes.status(1).expect("a status")["databases"][0];
            roles = database["primary"].as_u64().zip(database["replicas"][0].as_u64());
            roles.is_some()
        });
        let (primary, replica) = roles.map(|it| (it.0 as u16, it.1 as u16)).expect("nodes");
        Cluster { nodes, primary, replica, other: 6 - primary - replica }
    }

    pub(crate) fn connect(&self, number: u16) -> Client {
        let address = (Ipv4Addr::LOCALHOST, self.nodes.standalone_port(number));
        Client::new(TcpStream::connect(address).expect("the node listens"))
    }

    /// The value of a setting on the primary, the replica and the other node themselves.
    fn values(&self, name: &str) -> [String; 3] {
        [self.primary, self.replica, self.other].map(|it| setting(&mut self.nodes.client(it), name))
    }
}

fn setting(client: &mut Client, name: &str) -> String {
    client.send_command(&["CONFIG", "GET", name]);
    client.skip(4);
    client.line()
}

pub(crate) fn info(client: &mut Client, field: &str) -> String {
    let text = client.text(&["INFO", "everything"]);
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap_or_default().to_owned()
}

#[track_caller]
fn check_error(client: &mut Client, words: &[&str], start: &str) {
    client.send_command(words);
    let line = client.line();
    assert!(line.starts_with(start), "{words:?}: {line}");
}

fn settings_are_those_of_the_primary(cluster: &Cluster) {
    let client = &mut cluster.connect(cluster.other);
    check(client, "CONFIG SET maxmemory-policy noeviction TIMEOUT 900", "+OK");
    assert_eq!(cluster.values("databases.policy"), ["16=noeviction"; 3]);
    assert_eq!(cluster.values("timeout"), ["900"; 3]);
    assert_eq!(info(client, "maxmemory_policy"), "noeviction");

    // The cluster port is the way to change one node.
    let primary = &mut cluster.nodes.client(cluster.primary);
    check(primary, "CONFIG SET maxmemory 80mb timeout 800", "+OK");
    assert_eq!(cluster.values("maxmemory"), ["83886080", "67108864", "67108864"]);
    assert_eq!([setting(client, "maxmemory"), setting(client, "timeout")], ["83886080", "900"]);
    assert_eq!(info(client, "maxmemory"), "83886080");

    check(primary, "CONFIG SET maxmemory 1", "+OK");
    eventually("the primary's notice", || {
        check(client, "MULTI", "+OK");
        let is_refused = ask(client, "SET key value").starts_with("-OOM ");
        check(client, "DISCARD", "+OK");
        is_refused
    });
    check_error(client, &["SET", "key", "value"], "-OOM ");
    check(client, "MULTI|GET key", "+OK|+QUEUED");
    check_error(client, &["SET", "key", "value"], "-OOM ");
    check_error(client, &["EXEC"], "-EXECABORT Transaction discarded because of previous errors");
    if cfg!(feature = "scripts") {
        check_error(client, &["FUNCTION", "LOAD", SPIN], "-OOM ");
        let oom = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";
        client.check(&["EVAL", "return redis.pcall('SET', 'key', 1)", "0"], oom);
    }
    check(primary, "CONFIG SET maxmemory 64mb", "+OK");
    check(client, "SET key value|DEL key", "+OK|:1");
}

fn info_describes_the_primary(cluster: &Cluster) {
    let client = &mut cluster.connect(cluster.other);
    check(client, "CONFIG RESETSTAT|SET a 1|SET b 2 EX 900|GET a|GET c", "+OK|+OK|+OK|$1|1|$-1");
    check(&mut cluster.connect(cluster.replica), "GET a|SELECT 3|SET c 3", "$1|1|+OK|+OK");
    check(&mut cluster.nodes.plain(1), "SET spread 1", "+OK");
    assert_eq!([info(client, "keyspace_hits"), info(client, "keyspace_misses")], ["2", "1"]);
    assert!(info(client, "cmdstat_get").starts_with("calls=3,"));
    assert_eq!(
        info(client, "process_id"),
        info(&mut cluster.nodes.client(cluster.other), "process_id")
    );
    for number in 1..=3 {
        eventually("the keys of the databases", || {
            let text = cluster.connect(number).text(&["INFO", "keyspace"]);
            let lines = text.lines().filter_map(|line| Some(line.split_once(",avg_ttl=")?.0));
            lines.eq(["db0:keys=2,expires=1", "db3:keys=1,expires=0"])
        });
    }
}

fn snapshots_are_written_by_the_primary(cluster: &Cluster) {
    let (client, primary) =
        (&mut cluster.connect(cluster.other), &mut cluster.nodes.client(cluster.primary));
    let saves = |client: &mut Client| info(client, "rdb_saves").parse::<u64>().expect("a number");
    let before = saves(primary);
    check(client, "SAVE", "+OK");
    assert!(saves(primary) > before);
    assert_eq!(info(client, "rdb_changes_since_last_save"), "0");
    check(client, "SET a 2", "+OK");
    assert_eq!(info(client, "rdb_changes_since_last_save"), "1");
    check(client, "BGSAVE", "+Background saving started");
    eventually("the snapshot", || info(primary, "rdb_changes_since_last_save") == "0");
}

fn the_primary_logs_slow_commands(cluster: &Cluster) {
    let primary = &mut cluster.nodes.client(cluster.primary);
    check(primary, "CONFIG SET slowlog-log-slower-than 0", "+OK");
    check(&mut cluster.connect(cluster.other), "SUNION absent", "*0");
    primary.send("SLOWLOG GET 1\r\n");
    primary.skip(5);
    primary.expect("*2\r\n$6\r\nSUNION\r\n$6\r\nabsent\r\n$9\r\n0.0.0.0:0\r\n$9\r\nforwarded\r\n");
}

fn scripts_are_known_on_every_node(cluster: &Cluster) {
    let [first, second] = &mut [cluster.replica, cluster.other].map(|it| cluster.connect(it));
    let hash = first.text(&["SCRIPT", "LOAD", "return 7"]);
    check(second, &format!("SCRIPT EXISTS {hash}|EVALSHA {hash} 0"), "*1|:1|:7");
    // Database 0 loads a script into one node only.
    let own = cluster.nodes.client(cluster.other).text(&["SCRIPT", "LOAD", "return 8"]);
    check(second, &format!("SCRIPT EXISTS {own} {hash} {}", "0".repeat(40)), "*3|:1|:1|:0");
    check(second, &format!("SCRIPT FLUSH|SCRIPT EXISTS {hash}"), "+OK|*1|:0");
    check_error(first, &["EVALSHA", &hash, "0"], "-NOSCRIPT ");
}

fn a_busy_script_can_be_killed(cluster: &Cluster) {
    let [runner, client] = &mut [cluster.replica, cluster.other].map(|it| cluster.connect(it));
    check(client, "CONFIG SET lua-time-limit 100", "+OK");
    runner.send_command(&["FUNCTION", "LOAD", SPIN]);
    runner.expect("$4\r\nspin\r\n");
    let runs = [
        ("SCRIPT", ["EVAL", "while true do redis.status_reply('a') end", "0"]),
        ("FUNCTION", ["FCALL", "spin", "0"]),
    ];
    for (kind, run) in runs {
        check_error(client, &[kind, "KILL"], "-NOTBUSY ");
        runner.send_command(&run);
        eventually("BUSY", || {
            client.send_command(&["PING"]);
            client.line().starts_with("-BUSY ")
        });
        check_error(client, &["INFO"], "-BUSY ");
        check(client, "MULTI", "+OK");
        check_error(client, &["GET", "a"], "-BUSY ");
        check_error(client, &["EXEC"], "-EXECABORT Transaction discarded because of: BUSY ");
        client.check(&[kind, "KILL"], "+OK\r\n");
        let error = runner.line();
        assert!(error.contains("killed by user") && error.contains(", on @user_"), "{error}");
        check(client, "PING", "+PONG");
    }
}

const SPIN: &str =
    "#!lua name=spin\nredis.register_function('spin', function() while true do end end)";

#[test]
fn every_node_stands_for_the_primary() {
    let mut cluster = Cluster::start();
    settings_are_those_of_the_primary(&cluster);
    info_describes_the_primary(&cluster);
    snapshots_are_written_by_the_primary(&cluster);
    the_primary_logs_slow_commands(&cluster);
    if cfg!(feature = "scripts") {
        scripts_are_known_on_every_node(&cluster);
        a_busy_script_can_be_killed(&cluster);
    }
    let client = &mut cluster.connect(cluster.other);
    check(client, "CONFIG SET maxmemory-policy volatile-ttl", "+OK");
    cluster.nodes.stop(cluster.primary);
    eventually("a new primary", || ask(client, "SET key value") == "+OK");
    assert_eq!(setting(client, "maxmemory-policy"), "volatile-ttl");
}

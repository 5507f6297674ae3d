//! Policies, quotas and statistics of numbered databases on a real node.

use std::net::{Ipv4Addr, TcpStream};
use testkit::database_scenarios::check;
use testkit::{Client, Node, eventually, ports};

const FULL: &str = "Database 3 is full of keys that it may not evict";

fn page(port: u16, path: &str) -> String {
    let mut client = Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a port"));
    client.send(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"));
    String::from_utf8(client.rest()).expect("text")
}

fn reply(client: &mut Client, words: &[&str]) -> String {
    client.send_command(words);
    client.line()
}

#[test]
fn the_policy_is_that_of_the_selected_database() {
    let node = Node::start(&["databases.policy=2=volatile-lru", "memory.max_memory=64MiB"]);
    let client = &mut node.connect();
    let mut policy = |database: &str| {
        client.check(&["SELECT", database], "+OK\r\n");
        client.send_command(&["CONFIG", "GET", "maxmemory-policy"]);
        client.skip(4);
        let name = client.line().trim().to_owned();
        assert!(client.text(&["INFO", "memory"]).contains(&format!("maxmemory_policy:{name}\r")));
        name
    };
    assert_eq!(["0", "1", "2"].map(&mut policy), ["allkeys-lfu", "noeviction", "volatile-lru"]);
    let other = &mut node.connect();
    check(other, "SELECT 9|CONFIG SET maxmemory-policy allkeys-lfu", "+OK|+OK");
    assert_eq!(["0", "1", "9"].map(policy), ["allkeys-lfu", "noeviction", "allkeys-lfu"]);
    for (name, value) in [("databases.max_memory", "1=1GiB"), ("databases.policy", "17=auto")] {
        let error = reply(other, &["CONFIG", "SET", name, value]);
        assert!(error.starts_with("-ERR") && error.contains(name), "{error}");
    }
}

#[test]
fn a_queue_is_refused_at_its_quota_and_survives_a_restart_with_a_lower_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = format!("data.dir={}", directory.path().display());
    let start = |quota| {
        let node = Node::start(&[&data, "wal.policy=async", "memory.max_memory=32MiB", quota]);
        node.until("loaded", |client| reply(client, &["DBSIZE"]).starts_with(':'));
        node
    };
    let mut node = start("databases.max_memory=3=8MiB");
    let (client, job) = (&mut node.connect(), "j".repeat(10_000));
    check(client, "SELECT 3", "+OK");
    let script = "for i = 1, 50 do redis.call('RPUSH', KEYS[1], ARGV[1]) end return 1";
    let mut enqueue = || reply(client, &["EVAL", script, "1", "jobs", &job]);
    let runs = (0..100).take_while(|_| enqueue().starts_with(':')).count();
    assert!((12..=18).contains(&runs) && enqueue().contains(FULL), "{runs}");
    check(client, "MULTI|RPUSH jobs one", "+OK|+QUEUED");
    assert!(reply(client, &["EXEC"]).contains(FULL));
    check(client, "SELECT 0|SET k v", "+OK|+OK");
    node.signal("TERM");
    assert!(node.ended().success());

    let node = start("databases.max_memory=3=4MiB");
    let client = &mut node.connect();
    check(client, "SELECT 3|LLEN jobs", &format!("+OK|:{}", runs * 50));
    eventually("refused", || reply(client, &["RPUSH", "jobs", &job]).contains(FULL));
}

#[test]
fn statistics_cover_all_databases() {
    let port = ports::free_port();
    let node = Node::start(&[&format!("http.port={port}"), "databases.max_memory=16=8MiB"]);
    let client = &mut node.connect();
    check(client, "SET a 1|SELECT 16|MSET a 1 b 2|GET a|GET c", "+OK|+OK|+OK|$1|1|$-1");
    let info = client.text(&["INFO"]);
    for line in ["db0:keys=1,", "db16:keys=2,", "keyspace_hits:1\r", "keyspace_misses:1\r"] {
        assert!(info.contains(line), "{line}: {info}");
    }
    let metrics = page(port, "/metrics");
    for line in [
        "crabcache_items 3",
        "crabcache_db_items{db=\"16\"} 2",
        "crabcache_db_hits_total{db=\"16\"} 1",
        "crabcache_db_memory_max_bytes{db=\"16\"} 8388608",
        "redis_db_keys{db=\"db0\"} 1",
        "redis_db_keys{db=\"db16\"} 2",
    ] {
        assert!(metrics.lines().any(|shown| shown == line), "{line}");
    }
    assert!(!metrics.contains("db=\"1\"") && !info.contains("db1:"));
    let listed = page(port, "/v1/databases");
    assert!(listed.contains("[{\"database\":16,\"keys\":2,") && listed.contains("noeviction"));
    assert!(page(port, "/v1/key?name=b&db=16").contains("\"exists\":true"));
    assert!(page(port, "/v1/key?name=b").contains("\"exists\":false"));
    assert!(page(port, "/v1/key?name=b&db=17").contains("invalid database"));
}

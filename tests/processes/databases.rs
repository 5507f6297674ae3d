//! Pinned databases in a real cluster: they stay consistent and complete while their nodes fail,
//! restart, join and leave, and operators can place them.

use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use testkit::nodes::{Nodes, check_answered};
use testkit::replies::{Reply, read_reply};
use testkit::{Client, eventually};

/// Keys without a hash tag, in different slots.
const ACCOUNTS: [&str; 3] = ["alice", "bob", "carol"];
const TOTAL: i64 = 300;
const TRANSFER: &str = "redis.call('DECRBY', ARGV[1], 7) return redis.call('INCRBY', ARGV[2], 7)";
/// Transfers by each client between two disturbances.
const TRANSFERS_PER_STAGE: usize = 20;
const KEYS: usize = 200;

fn select(nodes: &Nodes, number: u16, database: &str) -> Client {
    let mut client = nodes.plain(number);
    check_answered(&mut client, &["SELECT", database], "+OK\r\n");
    client
}

/// Returns `None` after an error that clients must expect during a failover.
fn call(client: &mut Client, words: &[&str]) -> Option<Reply> {
    client.send_command(words);
    let reply = read_reply(client.stream());
    let Reply::Error(error) = &reply else { return Some(reply) };
    let passing = ["CLUSTERDOWN ", "TRYAGAIN ", "UNCERTAIN ", "EXECABORT "];
    assert!(passing.iter().any(|code| error.starts_with(code)), "{words:?}: {error}");
    None
}

/// Reads all balances at once, and checks their total.
fn balances(client: &mut Client) -> Option<Vec<i64>> {
    let reply = call(client, &[&["MGET"], &ACCOUNTS[..]].concat())?;
    let Reply::Array(values) = reply else { panic!("{reply:?}") };
    let number = |value: &Reply| match value {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).parse().expect("a number"),
        other => panic!("{other:?}"),
    };
    let balances: Vec<i64> = values.iter().map(number).collect();
    assert_eq!(balances.iter().sum::<i64>(), TOTAL, "{balances:?}");
    Some(balances)
}

fn transfer_by_script(client: &mut Client, from: usize, to: usize) -> Option<()> {
    call(client, &["EVAL", TRANSFER, "0", ACCOUNTS[from], ACCOUNTS[to]])?;
    balances(client).map(drop)
}

/// Writes absolute values, so a change that the watch misses would alter the total.
fn transfer_with_watch(client: &mut Client, from: usize, to: usize) -> Option<()> {
    call(client, &["UNWATCH"])?;
    call(client, &["WATCH", ACCOUNTS[from], ACCOUNTS[to]])?;
    let before = balances(client)?;
    call(client, &["MULTI"])?;
    call(client, &["SET", ACCOUNTS[from], &(before[from] - 1).to_string()]);
    call(client, &["SET", ACCOUNTS[to], &(before[to] + 1).to_string()]);
    matches!(call(client, &["EXEC"])?, Reply::Array(_)).then_some(())
}

/// The primary of a database according to a node.
fn primary(nodes: &Nodes, asked: u16, database: u8) -> Value {
    let status = nodes.status(asked).expect("a status");
    let leads = |node: &&Value| {
        node["primary_of_databases"].as_array().is_some_and(|all| all.contains(&json!(database)))
    };
    let node = status["nodes"].as_array().expect("nodes").iter().find(leads);
    node.map_or(Value::Null, |node| node["id"].clone())
}

/// Runs concurrent clients until `disturb` has returned and each has made more transfers.
fn transfer_during(mut clients: [Client; 3], disturb: impl FnOnce()) {
    let script = if cfg!(feature = "scripts") { transfer_by_script } else { transfer_with_watch };
    let transfers = [script, transfer_with_watch, transfer_with_watch];
    let left = [(); 3].map(|()| AtomicUsize::new(usize::MAX));
    thread::scope(|scope| {
        for ((client, transfer), left) in clients.iter_mut().zip(transfers).zip(&left) {
            scope.spawn(move || {
                let mut round = 0;
                eventually("enough transfers", || {
                    round += 1;
                    let is_done = transfer(client, round % 3, (round + 1) % 3).is_some();
                    is_done && left.fetch_sub(1, Ordering::Relaxed) == 1
                });
            });
        }
        disturb();
        left.iter().for_each(|left| left.store(TRANSFERS_PER_STAGE, Ordering::Relaxed));
    });
}

#[test]
fn transfers_keep_their_total_while_the_primary_is_killed_and_moved() {
    let mut nodes = Nodes::steady();
    nodes.hurry();
    nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
    let mut client = select(&nodes, 3, "1");
    let accounts = ["MSET", "alice", "100", "bob", "100", "carol", "100"];
    check_answered(&mut client, &accounts, "+OK\r\n");
    client.check(&["WAIT", "1", "60000"], ":1\r\n");
    let clients = |nodes: &Nodes| [2, 3, 3].map(|number| select(nodes, number, "1"));
    transfer_during(clients(&nodes), || ());
    transfer_during(clients(&nodes), || nodes.kill(1));
    transfer_during(clients(&nodes), || {
        nodes.start_one(1);
        nodes.until_well();
        nodes.operate(2, &["move", "--db", "1", "--to", "3"]);
    });
    assert_eq!(primary(&nodes, 2, 1), 3);
    eventually("the balances", || balances(&mut client).is_some());
}

#[test]
fn no_key_is_lost_when_nodes_restart_join_and_leave_or_a_database_is_moved() {
    let mut nodes =
        Nodes::prepare(4, &["cluster.join=certificate", "cluster.leave_wait=1m"], (0, ""));
    let seeds = nodes.control_addresses()[..3].to_vec();
    (1..=3).for_each(|number| nodes.start_with_seeds(number, &seeds));
    nodes.until_well();
    nodes.steady_from_now();
    nodes.hurry();
    let keys: Vec<String> = (0..KEYS).map(|i| format!("key:{i}")).collect();
    let names = || keys.iter().map(String::as_str);
    for database in ["1", "16"] {
        let words: Vec<&str> =
            ["MSET"].into_iter().chain(names().flat_map(|key| [key, database])).collect();
        check_answered(&mut select(&nodes, 3, database), &words, "+OK\r\n");
    }
    let check_keys = |nodes: &Nodes, number| {
        for database in ["1", "16"] {
            let words: Vec<&str> = ["MGET"].into_iter().chain(names()).collect();
            let values = format!("${}\r\n{database}\r\n", database.len()).repeat(KEYS);
            let mut client = select(nodes, number, database);
            check_answered(&mut client, &words, &format!("*{KEYS}\r\n{values}"));
        }
    };
    // The nodes keep no data on disk.
    for number in 1..=3 {
        nodes.stop(number);
        nodes.start_with_seeds(number, &seeds);
        eventually("a node that is ready", || nodes.is(number, "--ready"));
        check_keys(&nodes, number);
    }

    nodes.start_with_seeds(4, &seeds);
    nodes.until_well();
    nodes.operate(4, &["move", "--db", "1", "--to", "4"]);
    nodes.operate(4, &["move", "--db", "16", "--to", "1"]);
    assert_eq!([1, 2, 16].map(|database| primary(&nodes, 4, database)), [4, 1, 1]);
    eventually("the databases in the status", || {
        let status = nodes.status(4).expect("a status");
        let row = |one: &Value| json!([one["database"], one["keys"], one["separate"]]);
        let rows: Value = status["databases"].as_array().expect("a list").iter().map(row).collect();
        rows == json!([[1, KEYS, true], [16, KEYS, false]])
    });
    for (database, error) in [("0", "move its slots"), ("17", "expected 1 to 16")] {
        let refused = nodes.try_operate(4, &["move", "--db", database, "--to", "4"]);
        assert!(String::from_utf8_lossy(&refused.stderr).contains(error), "{refused:?}");
    }
    nodes.operate(4, &["move", "--db", "1", "--follow"]);
    assert_eq!(primary(&nodes, 4, 1), 1);

    nodes.operate(4, &["config", "set", "linger=0s"]);
    nodes.operate(4, &["remove", "1"]);
    nodes.kill(1);
    check_keys(&nodes, 4);
}

#[test]
fn a_database_is_kept_within_the_memory_of_its_replica() {
    let nodes =
        Nodes::start_with(2, &["databases.policy=1=volatile-lru"], (2, "memory.max_memory=16MiB"));
    nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
    let (mut client, value) = (select(&nodes, 1, "1"), "v".repeat(100_000));
    check_answered(&mut client, &["SET", "job", "1"], "+OK\r\n");
    for i in 0..300 {
        check_answered(&mut client, &["SET", &i.to_string(), &value, "EX", "9000"], "+OK\r\n");
    }
    client.check(&["WAIT", "1", "60000"], ":1\r\n");
    eventually("a replica within its limit", || {
        let info = nodes.client(2).text(&["INFO", "memory"]);
        let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
        let used: u64 = used.and_then(|bytes| bytes.parse().ok()).expect("used_memory");
        (8 << 20..17 << 20).contains(&used)
    });
    check_answered(&mut client, &["EXISTS", "job"], ":1\r\n");
}

#[test]
fn a_flood_of_database_0_evicts_nothing_from_a_queue_on_primary_or_replica() {
    const JOBS: usize = 200;
    let nodes = Nodes::start(2, &["memory.max_memory=16MiB"]);
    let (mut queue, mut cache) = (select(&nodes, 1, "1"), nodes.plain(1));
    let (job, value) = ("j".repeat(5_000), "v".repeat(50_000));
    // With a TTL, the database's default policy would allow to evict the jobs.
    for i in 0..JOBS {
        check_answered(&mut queue, &["SET", &format!("job:{i}"), &job, "EX", "9000"], "+OK\r\n");
        for key in 0..4 {
            check_answered(&mut cache, &["SET", &format!("{i}:{key}"), &value], "+OK\r\n");
        }
    }
    queue.check(&["WAIT", "1", "60000"], ":1\r\n");
    for number in [1, 2] {
        eventually("all jobs and a part of the cache", || {
            let keys = |database: u8| {
                let series = format!("crabcache_db_items{{db=\"{database}\"}}");
                nodes.try_metric(number, &series).map(|keys| keys as usize)
            };
            keys(1) == Some(JOBS) && keys(0).is_some_and(|keys| (1..2 * JOBS).contains(&keys))
        });
    }
}

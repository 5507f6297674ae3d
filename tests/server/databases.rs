//! Numbered databases on a single node.

use testkit::Node;
use testkit::database_scenarios::{check, run_all};

#[test]
fn pinned_databases_behave_like_those_of_redis() {
    let node = Node::start(&[]);
    run_all(cfg!(feature = "scripts"), &|| node.connect());
}

#[test]
fn keys_move_between_database_0_and_a_pinned_one() {
    let node = Node::start(&[]);
    let client = &mut node.connect();
    check(client, "SET k v|MOVE k 16|SELECT 16|COPY k c DB 0|MOVE k 0", "+OK|:1|+OK|:1|:1");
    check(client, "DBSIZE|SELECT 0|MGET k c", ":0|+OK|*2|$1|v|$1|v");
}

#[test]
fn flushall_in_a_transaction_empties_the_other_databases_too() {
    let node = Node::start(&[]);
    let client = &mut node.connect();
    check(client, "SET a 1|SELECT 3|SET a 1|SELECT 4|SET a 1", "+OK|+OK|+OK|+OK|+OK");
    check(client, "MULTI|FLUSHALL|SET b 1|EXEC|KEYS *", "+OK|+QUEUED|+QUEUED|*2|+OK|+OK|*1|$1|b");
    let refused = "-ERR a transaction cannot write to another database after FLUSHALL";
    let replies = format!("+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|+OK|{refused}|:1");
    check(client, "MULTI|FLUSHALL|SET b 1|MOVE b 3|EXEC|EXISTS b", &replies);
    check(client, "SELECT 3|DBSIZE|SELECT 0|DBSIZE", "+OK|:0|+OK|:0");
}

#[test]
fn move_respects_the_quota_of_the_destination() {
    let node = Node::start(&["memory.max_memory=64MiB", "databases.max_memory=2=4MiB"]);
    let client = &mut node.connect();
    check(client, "SELECT 1", "+OK");
    for len in [100_000, 10_000] {
        let refused = (0..1000).map(|i| format!("{len}:{i}")).find(|key| {
            client.check(&["SET", key, &"v".repeat(len)], "+OK\r\n");
            client.send_command(&["MOVE", key, "2"]);
            client.line().contains("Database 2 is full")
        });
        client.check(&["STRLEN", &refused.expect("a refusal")], &format!(":{len}\r\n"));
    }
}

#[test]
fn monitor_shows_the_database() {
    let node = Node::start(&[]);
    let (monitor, client) = (&mut node.connect(), &mut node.connect());
    check(client, "SELECT 7", "+OK");
    check(monitor, "MONITOR", "+OK");
    check(client, "GET k", "$-1");
    assert!(monitor.line().contains(" [7 127.0.0.1:"));
}

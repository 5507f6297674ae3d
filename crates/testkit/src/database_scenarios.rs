//! What a client of pinned databases sees, the same on a single node and on any node of a cluster.
//! Each scenario takes a function that connects to a port that shows databases 1 and 2.

use crate::{Client, eventually};

type Connect<'a> = &'a dyn Fn() -> Client;

const FIXED: &str = "-ERR a transaction or script cannot change the database";

/// Sends commands, separated by `|`, as one pipeline and expects these lines, separated likewise.
#[track_caller]
pub fn check(client: &mut Client, commands: &str, replies: &str) {
    client.send(format!("{}\r\n", commands.replace('|', "\r\n")));
    client.expect(format!("{}\r\n", replies.replace('|', "\r\n")));
}

/// A client that has selected a database and emptied it.
fn emptied(connect: Connect<'_>, database: u8) -> Client {
    let mut client = connect();
    check(&mut client, &format!("SELECT {database}|FLUSHDB"), "+OK|+OK");
    client
}

fn databases_are_separate(connect: Connect<'_>) {
    let client = &mut connect();
    check(client, "SELECT 1|FLUSHALL|SELECT 0", "+OK|+OK|+OK");
    check(client, "FLUSHALL|RPUSH jobs one|SELECT 1|GET jobs|SET jobs a", "+OK|:1|+OK|$-1|+OK");
    check(client, "SELECT 2|MSET jobs b other c|DBSIZE|KEYS j*", "+OK|+OK|:2|*1|$4|jobs");
    check(client, "SELECT 1|GET jobs|DBSIZE|RANDOMKEY", "+OK|$1|a|:1|$4|jobs");
    check(client, "SCAN 0|FLUSHDB|DBSIZE|SCAN 0", "*2|$1|0|*1|$4|jobs|+OK|:0|*2|$1|0|*0");
    assert!(client.text(&["CLIENT", "INFO"]).contains(" db=1 "));
    check(client, "SELECT 2|MGET jobs other|RESET|LLEN jobs", "+OK|*2|$1|b|$1|c|+RESET|:1");
    check(client, "SELECT 1|FLUSHALL|SELECT 2|DBSIZE|SELECT 0|DBSIZE", "+OK|+OK|+OK|:0|+OK|:0");
    for number in ["17", "-1", "256"] {
        check(client, &format!("SELECT {number}"), "-ERR DB index is out of range");
    }
}

fn scan_returns_every_key_once(connect: Connect<'_>) {
    let client = &mut emptied(connect, 2);
    let pairs: Vec<String> = (0..3000).map(|i| format!("key:{i} v")).collect();
    check(client, &format!("MSET {}", pairs.join(" ")), "+OK");
    let (mut cursor, mut names) = (String::from("0"), Vec::new());
    while names.is_empty() || cursor != "0" {
        client.send_command(&["SCAN", &cursor, "COUNT", "200"]);
        client.skip(2);
        cursor = client.line();
        let count: usize = client.line()[1..].parse().expect("an array");
        names.extend((0..2 * count).map(|_| client.line()).skip(1).step_by(2));
    }
    let mut expected: Vec<String> = (0..3000).map(|i| format!("key:{i}")).collect();
    names.sort();
    expected.sort();
    assert_eq!(names, expected);
}

fn any_keys_can_be_used_together(connect: Connect<'_>) {
    let client = &mut emptied(connect, 1);
    check(client, "RPUSH todo j|LMOVE todo taken LEFT RIGHT", ":1|$1|j");
    check(client, "SADD red a|SADD blue a|SINTER red blue|MSETNX x 1 y 2", ":1|:1|*1|$1|a|:1");
    check(client, "SET by_j 7|SORT taken BY by_* GET by_*", "+OK|*1|$1|7");
    let queued = "+OK|+OK|+QUEUED|+QUEUED|+QUEUED|+QUEUED";
    let replies = format!("{queued}|*4|+OK|:1|+OK|:8");
    check(client, "WATCH x y|MULTI|SET job 1|ZADD due 1 job|SELECT 1|DBSIZE|EXEC", &replies);
    let replies = "+OK|+QUEUED|+QUEUED|*2|+OK|+OK|:1";
    check(client, "MULTI|FLUSHDB|SET only 1|EXEC|DBSIZE", replies);
    let aborted = "-EXECABORT Transaction discarded because of previous errors.";
    let replies = format!("+OK|{FIXED}|+QUEUED|{aborted}|:1");
    check(client, "MULTI|SELECT 2|FLUSHDB|EXEC|DBSIZE", &replies);
}

fn scripts_may_use_undeclared_keys(connect: Connect<'_>) {
    let client = &mut emptied(connect, 1);
    let fill =
        "for i=1,20 do redis.call('SET',KEYS[1]..':'..i,'x') end return redis.call('DBSIZE')";
    client.check(&["EVAL", fill, "1", "ns"], ":20\r\n");
    client.check(&["EVAL", "return redis.call('GET',ARGV[1])", "0", "ns:7"], "$1\r\nx\r\n");
    client.check(&["EVAL", "return redis.call('INCRBY',KEYS[1],KEYS[2])", "2", "n", "5"], ":5\r\n");
    client.check(&["EVAL", "#!lua flags=no-cluster\nreturn 1", "0"], ":1\r\n");
    client.check(&["EVAL", "return redis.call('SELECT',1)", "0"], "+OK\r\n");
    client.check(&["EVAL", "return redis.pcall('SELECT',2)", "0"], &format!("{FIXED}\r\n"));
    let commands = "MULTI|SET beat 1|EVAL \"return redis.call('EXISTS','n','beat')\" 0|EXEC";
    check(client, commands, "+OK|+QUEUED|+QUEUED|*2|+OK|:2");
}

fn a_watch_stays_with_its_database(connect: Connect<'_>) {
    let (one, two) = (&mut emptied(connect, 1), &mut emptied(connect, 2));
    check(one, "WATCH k", "+OK");
    check(two, "SET k 1|FLUSHDB", "+OK|+OK");
    check(one, "MULTI|SET k 1|EXEC", "+OK|+QUEUED|*1|+OK");
    check(one, "WATCH k|SELECT 2|MULTI|SET k 2|EXEC", "+OK|+OK|+OK|+QUEUED|*1|+OK");
    check(one, "WATCH k|SELECT 1", "+OK|+OK");
    check(two, "INCR k", ":3");
    check(one, "MULTI|SET k 9|EXEC|GET k", "+OK|+QUEUED|*-1|$1|1");
}

fn keys_move_between_databases(connect: Connect<'_>) {
    let (one, two) = (&mut emptied(connect, 1), &mut emptied(connect, 2));
    check(one, "SET k v EX 100000|MOVE k 2|MOVE k 2|SET k w|MOVE k 2", "+OK|:1|:0|+OK|:0");
    check(two, "GET k|PERSIST k", "$1|v|:1");
    check(one, "COPY k k DB 2|COPY k k DB 2 REPLACE|COPY k c DB 1", ":0|:1|:1");
    check(one, "HSET h a 1|MULTI|MOVE h 2|EXEC|EXISTS h", ":1|+OK|+QUEUED|*1|:1|:0");
    check(two, "GET k|HGET h a", "$1|w|$1|1");
    let same = "-ERR source and destination objects are the same";
    check(one, "MOVE k 1|COPY k k DB 1", &format!("{same}|{same}"));
    check(
        one,
        "MOVE k 17|SWAPDB 1 2",
        "-ERR DB index is out of range|-ERR SWAPDB is not supported",
    );
    let large = "v".repeat(3 << 20);
    one.check(&["SET", "large", &large], "+OK\r\n");
    check(one, "COPY large copy DB 2|MOVE large 2", ":1|:1");
    check(two, "STRLEN large|STRLEN copy", &format!(":{0}|:{0}", large.len()));
}

fn blocked_clients_wait_in_their_database(connect: Connect<'_>) {
    let (waiter, pusher) = (&mut emptied(connect, 1), &mut emptied(connect, 2));
    waiter.send("BRPOP first second 0\r\n");
    let mut is_blocked = || pusher.text(&["INFO", "clients"]).contains("blocked_clients:1");
    eventually("the client is blocked", &mut is_blocked);
    check(pusher, "RPUSH second wrong|SELECT 1|RPUSH second right", ":1|+OK|:1");
    waiter.expect("*2\r\n$6\r\nsecond\r\n$5\r\nright\r\n");
}

fn events_name_their_database(connect: Connect<'_>) {
    let (reader, writer) = (&mut emptied(connect, 2), &mut emptied(connect, 1));
    check(writer, "CONFIG SET notify-keyspace-events EA", "+OK");
    reader.send("PSUBSCRIBE __keyevent@*\r\n");
    reader.skip(6);
    check(writer, "SET k v|MOVE k 2", "+OK|:1");
    let mut event = || (0..9).map(|_| reader.line()).collect::<Vec<_>>().swap_remove(6);
    let expected = ["1__:set", "1__:move_from", "2__:move_to"].map(|it| format!("__keyevent@{it}"));
    assert_eq!([event(), event(), event()], expected);
    writer.check(&["CONFIG", "SET", "notify-keyspace-events", ""], "+OK\r\n");
}

fn tracking_is_per_database(connect: Connect<'_>) {
    let (reader, writer) = (&mut emptied(connect, 1), &mut emptied(connect, 2));
    reader.send("HELLO 3\r\nCLIENT TRACKING ON\r\nECHO ready\r\n");
    while reader.line() != "ready" {}
    check(reader, "GET a|GET b", "_|_");
    check(writer, "SET a 1|SELECT 1|SET b 1", "+OK|+OK|+OK");
    reader.expect(">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nb\r\n");
    check(writer, "SET a 1", "+OK");
    reader.expect(">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n");
}

/// All scenarios, one after another.
pub fn run_all(has_scripts: bool, connect: Connect<'_>) {
    databases_are_separate(connect);
    scan_returns_every_key_once(connect);
    any_keys_can_be_used_together(connect);
    if has_scripts {
        scripts_may_use_undeclared_keys(connect);
    }
    a_watch_stays_with_its_database(connect);
    keys_move_between_databases(connect);
    blocked_clients_wait_in_their_database(connect);
    events_name_their_database(connect);
    tracking_is_per_database(connect);
}

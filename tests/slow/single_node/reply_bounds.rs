//! Commands whose reply can be much larger than their data: it is written in steps or refused, and
//! the node's memory stays bounded.

use crabcache_protocol::command::reply::errors::{LONG_TRANSACTION, MANY_REPEATS, REPLY_DROPPED};
use std::io::{BufRead, BufReader, Read};
use testkit::{Client, Node, resp};

const MIB: usize = 1 << 20;
const LIMIT: usize = 32 * MIB;
const ABORTED: &str = "EXECABORT Transaction discarded because of: ";

/// A node with one large value in each kind of collection, and its resident memory.
fn start() -> (Node, Client, u64) {
    let node = Node::start(&["memory.max_memory=32MiB", "memory.shards=1", "server.workers=1"]);
    let mut client = node.connect();
    let (small, large) = ("s".repeat(1000), "l".repeat(MIB));
    client.check(&["SADD", "set", &small], ":1\r\n");
    client.check(&["ZADD", "sorted", "1", &small], ":1\r\n");
    client.check(&["HSET", "small", "f", &small], ":1\r\n");
    client.check(&["HSET", "hash", "f", &large], ":1\r\n");
    client.check(&["SET", "w_1", &large], "+OK\r\n");
    client.check(&repeated(&["RPUSH", "list"], &["1"], 5000), ":5000\r\n");
    client.check(&["XADD", "stream", "1-1", "f", &large], "$3\r\n1-1\r\n");
    client.check(&["XGROUP", "CREATE", "stream", "g", "0"], "+OK\r\n");
    let resident = node.resident_bytes_max();
    (node, client, resident)
}

fn repeated<'a>(head: &[&'a str], words: &[&'a str], count: usize) -> Vec<&'a str> {
    [head, &words.repeat(count)].concat()
}

#[track_caller]
fn check_growth(node: &Node, before: u64, bytes_max: usize) {
    let growth = node.resident_bytes_max().saturating_sub(before);
    assert!(growth < bytes_max as u64, "the node grew by {} MiB", growth >> 20);
}

/// Commands that would reply with 5 GB.
fn repeating_commands() -> Vec<Vec<&'static str>> {
    let streams = |head| [repeated(head, &["stream"], 5000), vec!["0"; 5000]].concat();
    vec![
        repeated(&["HMGET", "hash"], &["f"], 5000),
        repeated(&["HGETEX", "hash", "EX", "100", "FIELDS", "5000"], &["f"], 5000),
        vec!["SORT", "list", "BY", "nosort", "GET", "w_*"],
        repeated(&["SORT_RO", "list"], &["GET", "#"], 5000),
        [repeated(&["XCLAIM", "stream", "g", "c", "0"], &["1-1"], 5000), vec!["FORCE"]].concat(),
        streams(&["XREAD", "STREAMS"]),
        streams(&["XREADGROUP", "GROUP", "g", "c", "STREAMS"]),
    ]
}

const RANDOM: [&[&str]; 3] = [
    &["SRANDMEMBER", "set", "-10000000"],
    &["ZRANDMEMBER", "sorted", "-10000000", "WITHSCORES"],
    &["HRANDFIELD", "small", "-10000000", "WITHVALUES"],
];

#[test]
fn replies_that_repeat_a_value_too_often_are_refused_without_a_change() {
    let (node, mut client, before) = start();
    for words in repeating_commands() {
        client.check(&words, &format!("-{MANY_REPEATS}\r\n"));
    }
    client.check(&["HTTL", "hash", "FIELDS", "1", "f"], "*1\r\n:-1\r\n");
    client.check(&["XINFO", "CONSUMERS", "stream", "g"], "*0\r\n");
    let too_many = "-ERR too many command names: the limit is 1024\r\n";
    client.check(&repeated(&["COMMAND", "DOCS"], &["client"], 100_000), too_many);
    check_growth(&node, before, LIMIT);
}

#[test]
fn transactions_refuse_such_replies_too() {
    let (node, mut client, before) = start();
    for words in repeating_commands().into_iter().chain(RANDOM.map(Vec::from)) {
        client.send([resp(&["MULTI"]), resp(&words), resp(&["EXEC"])].concat());
        client.expect(format!("+OK\r\n+QUEUED\r\n-{ABORTED}{LONG_TRANSACTION}\r\n"));
    }
    // With a command for the session, a transaction copies even large values.
    let mget = repeated(&["MGET"], &["w_1"], 5000);
    client.send([resp(&["MULTI"]), resp(&mget), resp(&["PING"]), resp(&["EXEC"])].concat());
    client.expect(format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n-{ABORTED}{LONG_TRANSACTION}\r\n"));
    check_growth(&node, before, 2 * LIMIT);
}

#[cfg(feature = "scripts")]
#[test]
fn scripts_refuse_such_replies_too() {
    let (node, mut client, before) = start();
    let head = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"];
    let hmget = repeated(&["HMGET", "hash"], &["f"], 5000);
    for words in RANDOM.into_iter().chain([&hmget[..]]) {
        client.check(&[&head, words].concat(), &format!("-{MANY_REPEATS}\r\n"));
    }
    check_growth(&node, before, LIMIT);
}

#[test]
fn long_replies_without_repeated_values_are_not_refused() {
    let (_node, mut client, _) = start();
    let (value, names) = ("v".repeat(MIB), ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"]);
    names.iter().for_each(|name| client.check(&["HSET", "hash", name, &value], ":1\r\n"));
    let expected = format!("*10\r\n{}", format!("${MIB}\r\n{value}\r\n").repeat(10));
    client.check(&[&["HMGET", "hash"], &names[..]].concat(), &expected);
}

#[test]
fn a_long_consumer_name_is_not_repeated_for_each_pending_entry() {
    let (node, mut client, before) = start();
    for i in 1..=2000 {
        let id = format!("{i}-1");
        client.check(&["XADD", "jobs", &id, "f", "v"], &format!("${}\r\n{id}\r\n", id.len()));
    }
    client.check(&["XGROUP", "CREATE", "jobs", "g", "0"], "+OK\r\n");
    client.send_command(&["XREADGROUP", "GROUP", "g", &"c".repeat(MIB), "STREAMS", "jobs", ">"]);
    client.skip(5 + 2000 * 8);
    let refused = format!("-{MANY_REPEATS}\r\n");
    client.check(&["XPENDING", "jobs", "g", "-", "+", "2000"], &refused);
    client.check(&["XINFO", "STREAM", "jobs", "FULL", "COUNT", "0"], &refused);
    check_growth(&node, before, LIMIT);
}

#[test]
fn random_elements_are_written_as_the_client_reads() {
    let (node, mut client, before) = start();
    let value = format!("$1000\r\n{}\r\n", "s".repeat(1000));
    let rows = [value.clone(), format!("{value}$1\r\n1\r\n"), format!("$1\r\nf\r\n{value}")];
    for (i, (words, row)) in RANDOM.into_iter().zip(rows).enumerate() {
        // One client reads only the start of 10 GB, and another all of 100 MB.
        let (mut stalled, words_per_row) = (node.connect(), if i == 0 { 1 } else { 2 });
        stalled.check(words, &format!("*{}\r\n{row}", 10_000_000 * words_per_row));
        let words = [&words[..2], &["-100000"], &words[3..]].concat();
        client.check(&words, &format!("*{}\r\n", 100_000 * words_per_row));
        // The reply is of the moment when the command was executed.
        node.connect().check(&["DEL", words[1]], ":1\r\n");
        let (expected, mut got) = (row.repeat(1000), vec![0; 1000 * row.len()]);
        for _ in 0..100 {
            client.stream().read_exact(&mut got).expect("the rest of the reply");
            assert!(got == expected.as_bytes());
        }
        client.check(&["PING"], "+PONG\r\n");
    }
    check_growth(&node, before, LIMIT);
}

/// Executes `commands` 500 times in a transaction, and returns the error replies.
fn errors_of_transaction(client: &mut Client, commands: &[&[&str]]) -> Vec<String> {
    let count = 500 * commands.len();
    let queued: Vec<u8> = commands.iter().flat_map(|words| resp(words)).collect();
    client.send([resp(&["MULTI"]), queued.repeat(500), resp(&["EXEC"])].concat());
    client.send_command(&["ECHO", "end of replies"]);
    client.expect(format!("+OK\r\n{}", "+QUEUED\r\n".repeat(count)));
    let lines = BufReader::new(client.stream()).lines().map(|line| line.expect("a line"));
    let lines = lines.take_while(|line| line != "end of replies");
    lines.filter_map(|line| line.strip_prefix('-').map(String::from)).collect()
}

#[test]
fn a_transaction_keeps_at_most_the_memory_limit_in_replies() {
    let (node, mut client, before) = start();
    let cases: [&[&[&str]]; 3] = [
        &[&["HGETEX", "hash", "FIELDS", "1", "f"]],
        // Each reply keeps another version of the string.
        &[&["GET", "w_1"], &["APPEND", "w_1", "x"]],
        &[&["GET", "w_1"], &["PING"]],
    ];
    for commands in cases {
        let errors = errors_of_transaction(&mut client, commands);
        assert_eq!(errors, [format!("{ABORTED}{LONG_TRANSACTION}")], "{commands:?}");
    }
    // These replies are not foreseen.
    let errors = errors_of_transaction(&mut client, &[&["COMMAND", "DOCS"], &["COMMAND", "DOCS"]]);
    assert!(errors.len() > 200 && errors.iter().all(|text| text == REPLY_DROPPED), "{errors:?}");
    check_growth(&node, before, 4 * LIMIT);
}

#[test]
fn a_transaction_may_send_one_large_value_many_times() {
    let (node, mut client, before) = start();
    client.check(&["SET", "page", &"p".repeat(100_000)], "+OK\r\n");
    assert_eq!(errors_of_transaction(&mut client, &[&["GET", "page"]]), [""; 0]);
    check_growth(&node, before, LIMIT);
}

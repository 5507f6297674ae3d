//! Keys of all types, a user and a function, for tests of procedures that must keep them.
//!
//! All functions need a connection that reaches every key, such as one to a forwarding port. They
//! repeat commands that fail during a failover.

use crate::replies::Reply;
use crate::{Client, within_patience};

/// The name of the user.
pub const USER: &str = "dataset";
/// The password of the user.
pub const PASSWORD: &str = "dataset-password";
/// The source of the function library.
pub const LIBRARY: &str =
    "#!lua name=dataset\nredis.register_function('dataset_answer', function() return 42 end)";

const PIPELINE_MAX: usize = 200;
const TEMPORARY_ERRORS: [&str; 5] =
    ["CLUSTERDOWN ", "TRYAGAIN ", "UNCERTAIN ", "LOADING ", "NOREPLICAS "];

/// The command that writes a key, one that reads it, and the reply to the latter.
fn entry(i: usize) -> (String, String, Reply) {
    let (key, value) = (format!("dataset:{i}"), format!("value-{i}"));
    let (text, one) = (Reply::bulk(&value), Reply::Integer(1));
    let expiry = 4_000_000_000 + i as i64;
    match i % 8 {
        0 => (format!("SET {key} {value}"), format!("GET {key}"), text),
        1 => (format!("HSET {key} field {value}"), format!("HGET {key} field"), text),
        2 => (format!("RPUSH {key} first {value}"), format!("LINDEX {key} 1"), text),
        3 => (format!("SADD {key} {value}"), format!("SISMEMBER {key} {value}"), one),
        4 => (format!("ZADD {key} 1 first 2 {value}"), format!("ZRANK {key} {value}"), one),
        5 => (format!("XADD {key} MAXLEN 1 * field {value}"), format!("XLEN {key}"), one),
        6 => (format!("PFADD {key} {value}"), format!("PFCOUNT {key}"), one),
        _ => (
            format!("SET {key} {value} EXAT {expiry}"),
            format!("EXPIRETIME {key}"),
            Reply::Integer(expiry),
        ),
    }
}

#[track_caller]
fn run(client: &mut Client, commands: &[Vec<&str>]) -> Vec<Reply> {
    let is_temporary = |reply: &Reply| match reply {
        Reply::Error(text) => TEMPORARY_ERRORS.iter().any(|code| text.starts_with(code)),
        _ => false,
    };
    let mut replies = Vec::new();
    within_patience(|| {
        replies = client.run_all(commands);
        !replies.iter().any(is_temporary)
    });
    for (command, reply) in commands.iter().zip(&replies) {
        assert!(!matches!(reply, Reply::Error(_)), "{command:?}: {reply:?}");
    }
    replies
}

#[track_caller]
fn run_in(client: &mut Client, database: u8, lines: &[String]) -> Vec<Reply> {
    let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    if database != 0 {
        client.keep_open_in_outages();
    }
    run(client, &[vec!["SELECT", &database.to_string()]]);
    commands.chunks(PIPELINE_MAX).flat_map(|chunk| run(client, chunk)).collect()
}

/// Selects a database and writes `count` keys to it.
#[track_caller]
pub fn write_keys(client: &mut Client, database: u8, count: usize) {
    run_in(client, database, &(0..count).map(|i| entry(i).0).collect::<Vec<_>>());
}

/// Selects a database and counts how many of the `count` keys have their value.
#[track_caller]
pub fn intact_keys(client: &mut Client, database: u8, count: usize) -> usize {
    let replies = run_in(client, database, &(0..count).map(|i| entry(i).1).collect::<Vec<_>>());
    replies.iter().enumerate().filter(|(i, reply)| **reply == entry(*i).2).count()
}

/// Creates the user and the function, and writes `count` keys to each database.
#[track_caller]
pub fn write(client: &mut Client, databases: &[u8], count: usize) {
    run(client, &[vec!["ACL", "SETUSER", USER, "on", &format!(">{PASSWORD}"), "~*", "+@read"]]);
    run(client, &[vec!["FUNCTION", "LOAD", "REPLACE", LIBRARY]]);
    for &database in databases {
        write_keys(client, database, count);
    }
}

/// Like [`write()`], and waits until each key has a replica, so that a crash cannot lose it.
#[track_caller]
pub fn write_replicated(client: &mut Client, databases: &[u8], count: usize) {
    write(client, &[], count);
    for &database in databases {
        write_keys(client, database, count);
        assert_ne!(run(client, &[vec!["WAIT", "1", "60000"]]), [Reply::Integer(0)], "no replica");
    }
}

/// Fails unless everything that [`write()`] stored is there.
#[track_caller]
pub fn verify(client: &mut Client, databases: &[u8], count: usize) {
    for &database in databases {
        assert_eq!(intact_keys(client, database, count), count, "keys of database {database}");
    }
    assert_eq!(run(client, &[vec!["FCALL", "dataset_answer", "0"]]), [Reply::Integer(42)]);
    let port = client.stream().peer_addr().expect("a connection").port();
    Client::connect(port).check(&["AUTH", USER, PASSWORD], "+OK\r\n");
}

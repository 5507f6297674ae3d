//! Scripts between MULTI and EXEC: replies as Redis gives them, their limits, and what is on disk.

use crate::transactions::{compare, kill_amid};

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use testkit::{Client, Node, resp};

/// The SHA-1 of `return 1`.
const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

/// As in the transactions without scripts. The words of a command are separated by spaces, so the
/// scripts have none.
const STORIES: &[&str] = &[
    "MULTI|SET a 1|EVAL return(redis.call('INCR',KEYS[1])) 1 a|GET a|EXEC|GET a",
    "MULTI|EVAL return{1,KEYS,ARGV,redis.call('PING')} 1 a x y|PING|EVAL return(nil) 0|EXEC",
    "MULTI|PING|EVAL redis.call('SET',ARGV[1],'x') 0 b|CLIENT GETNAME|GET b|ECHO e|EXEC",
    "MULTI|EVAL return(redis.error_reply('MINE')) 0|SET b 1|EXEC|GET b",
    "MULTI|EVALSHA ffffffffffffffffffffffffffffffffffffffff 0|SET b 1|EXEC|GET b",
    "MULTI|SCRIPT LOAD return(7)|EVALSHA bc70ae583496ef68242126e5f723b4224435af02 0|EXEC",
    "MULTI|EVAL return(8) 0|SCRIPT FLUSH|EVAL return(8) 0|SCRIPT EXISTS x|EXEC",
    "MULTI|EVAL return(1) x|EVAL return(1) -1|EVAL return(1) 3|EXEC",
    "MULTI|EVAL return(1)|EXEC",
    "MULTI|FCALL none 0|FCALL_RO none 0|EXEC",
    "MULTI|EVAL_RO return(redis.call('GET',KEYS[1])) 1 a|EXEC",
    "SET a 1|WATCH a|>SET a 2|MULTI|EVAL redis.call('SET','a','3') 0|EXEC|GET a",
    "SET a 1|WATCH a|MULTI|EVAL redis.call('SET','a','3') 0|EXEC|GET a",
    "WATCH a|>EVAL redis.call('SET',KEYS[1],'3') 1 a|MULTI|GET a|EXEC",
    "WATCH a|>MULTI|>EVAL redis.call('SET','a','3') 0|>EXEC|MULTI|GET a|EXEC",
    "MULTI|EVAL return(redis.pcall('EXEC')) 0|EVAL return(redis.pcall('MULTI')) 0|EXEC",
    "MULTI|RPUSH l a b|EVAL return(redis.call('WATCH',KEYS[1])) 1 l|LRANGE l 0 -1|EXEC",
    "MULTI|EVAL return(redis.call('FLUSHALL')) 0|DBSIZE|SET a 1|DBSIZE|EXEC|DBSIZE",
    "MULTI|EVAL return(1) 0|DISCARD|MULTI|EVAL return(1) 0|NOSUCH|EXEC",
];

#[test]
fn replies_are_those_of_redis() {
    compare(STORIES);
}

#[test]
fn what_scripts_write_is_whole_after_the_node_was_killed() {
    kill_amid(|keys, value| {
        // The second one names keys itself, as many scripts of libraries do.
        let named = "redis.call('SET', KEYS[1], ARGV[1]) return redis.status_reply('OK')";
        let built = "for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1]) end \
                     return redis.status_reply('OK')";
        let count = (keys.len() - 1).to_string();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let one = resp(&["EVAL", named, "1", keys[0], value]);
        vec![one, resp(&[&["EVAL", built, &count], &keys[1..], &[value]].concat())]
    });
}

#[test]
fn replies_have_the_protocol_of_the_client() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.send("HELLO 3\r\nECHO begun\r\n");
    while client.line() != "begun" {}
    client.check(&["MULTI"], "+OK\r\n");
    let map = "redis.setresp(3) return redis.call('HGETALL', KEYS[1])";
    client.check(&["HSET", "h", "f", "v"], "+QUEUED\r\n");
    client.check(&["EVAL", map, "1", "h"], "+QUEUED\r\n");
    client.check(&["EVAL", "return false", "0"], "+QUEUED\r\n");
    client.check(&["EXEC"], "*3\r\n:1\r\n%1\r\n$1\r\nf\r\n$1\r\nv\r\n_\r\n");
}

#[test]
fn functions_run_in_transactions() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    let library = "#!lua name=mylib\n\
                   redis.register_function('next', function(keys) \
                   return redis.call('INCR', keys[1]) end)";
    client.check(&["FUNCTION", "LOAD", library], "$5\r\nmylib\r\n");
    client.check(&["MULTI"], "+OK\r\n");
    client.check(&["FCALL", "next", "1", "n"], "+QUEUED\r\n");
    client.check(&["INCR", "n"], "+QUEUED\r\n");
    client.check(&["FCALL", "next", "1", "n"], "+QUEUED\r\n");
    client.check(&["EXEC"], "*3\r\n:1\r\n:2\r\n:3\r\n");
}

#[test]
fn the_time_of_all_scripts_of_a_transaction_counts_together() {
    let node = Node::start(&[
        "server.workers=1",
        "server.script_time=300ms",
        "server.stop_writing_scripts=true",
    ]);
    let mut client = node.connect();
    client.check(&["MULTI"], "+OK\r\n");
    for command in [
        &["EVAL", "return 1", "0"][..],
        &["EVAL", "redis.call('SET', 'x', 'y') while true do end", "0"],
        &["GET", "x"],
        &["EVAL", "while true do end", "0"],
        &["EVALSHA", ONE, "0"],
        &["SET", "z", "1"],
    ] {
        client.check(command, "+QUEUED\r\n");
    }
    client.send_command(&["EXEC"]);
    client.expect("*6\r\n:1\r\n");
    let stopped = |client: &mut Client| {
        let line = client.line();
        assert!(line.starts_with("-ERR Script stopped because it ran longer than"), "{line}");
    };
    stopped(&mut client);
    client.expect("$1\r\ny\r\n");
    stopped(&mut client);
    stopped(&mut client);
    client.expect("+OK\r\n");
    client.check(&["EVALSHA", ONE, "0"], ":1\r\n");
    client.check(&["MGET", "x", "z"], "*2\r\n$1\r\ny\r\n$1\r\n1\r\n");
}

#[test]
fn others_end_a_long_script_of_a_transaction() {
    let sets = ["server.workers=2", "server.elastic=false", "server.script_time=10s"];
    let node = Node::start(&sets);
    // Some of these connections are on the worker that does not run the script.
    let mut others: Vec<Client> = (0..16).map(|_| node.connect()).collect();
    others.iter_mut().for_each(|client| client.check(&["PING"], "+PONG\r\n"));
    let mut client = node.connect();
    client.check(&["MULTI"], "+OK\r\n");
    client.check(&["SET", "a", "1"], "+QUEUED\r\n");
    client.check(&["EVAL", "while true do end", "0"], "+QUEUED\r\n");
    client.check(&["INCR", "a"], "+QUEUED\r\n");
    client.send_command(&["EXEC"]);
    let is_killed = AtomicBool::new(false);
    thread::scope(|scope| {
        for other in &mut others {
            scope.spawn(|| {
                while !is_killed.load(Ordering::Relaxed) {
                    other.send_command(&["SCRIPT", "KILL"]);
                    is_killed.fetch_or(other.line() == "+OK", Ordering::Relaxed);
                }
            });
        }
    });
    client.expect("*3\r\n+OK\r\n");
    let line = client.line();
    assert!(line.starts_with("-ERR Script killed by user with SCRIPT KILL..."), "{line}");
    client.expect(":2\r\n");
}

/// Scripts that together return more than the node has.
#[test]
fn replies_of_scripts_are_bounded_together() {
    let node = Node::start(&["memory.max_memory=64MiB"]);
    let mut client = node.connect();
    client.check(&["MULTI"], "+OK\r\n");
    let long = "return string.rep('x', 1000000)";
    (0..100).for_each(|_| client.check(&["EVAL", long, "0"], "+QUEUED\r\n"));
    client.send_command(&["EXEC"]);
    assert!(client.line().starts_with("-EXECABORT"));
    client.check(&["MULTI"], "+OK\r\n");
    (0..100).for_each(|_| client.check(&["EVAL", long, "0"], "+QUEUED\r\n"));
    client.check(&["SET", "a", "1"], "+QUEUED\r\n");
    client.send_command(&["EXEC"]);
    assert_eq!(client.line(), "*101");
    let mut refused = 0;
    for _ in 0..100 {
        match client.line().as_str() {
            "$1000000" => assert_eq!(client.line().len(), 1_000_000),
            line => {
                assert!(line.starts_with("-ERR the command was executed"), "{line}");
                refused += 1;
            }
        }
    }
    assert!((10..20).contains(&refused), "{refused}");
    client.expect("+OK\r\n");
}

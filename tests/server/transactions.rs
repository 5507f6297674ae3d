//! Transactions of one node: replies as Redis gives them, beside other clients, and on disk.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use testkit::replies::read_reply;
use testkit::{Client, Node, Redis, eventually, resp};

/// What two clients do, one line a command; those of the second begin with `>`.
const STORIES: &[&str] = &[
    "MULTI|SET a 1|INCR a|GET a|MGET a b|EXEC|GET a",
    "MULTI|EXEC|EXEC|DISCARD|UNWATCH",
    "MULTI|MULTI|WATCH a|SET a 1|EXEC",
    "MULTI|SET a 1|GET|SET a 2|EXEC|GET a|EXEC",
    "MULTI|SET a 1|NOSUCH|EXEC|GET a",
    "MULTI|SET a 1|DISCARD|GET a|DISCARD",
    "MULTI|SET a x|INCR a|APPEND a y|EXEC|GET a",
    "MULTI|EXEC now|EXEC",
    "SET a 1|WATCH a|EXEC now|>SET a 2|MULTI|GET a|EXEC",
    "MULTI|SAVE|EXEC",
    "MULTI|SHUTDOWN|DISCARD",
    "MULTI|PING|SET a 1|ECHO hi|GET a|SELECT 0|SELECT 99|GET a|UNWATCH|EXEC",
    "MULTI|RESET|EXEC",
    "MULTI|SET a 1|QUIT",
    "MULTI|MSET a 1 b 2 c 3|RENAME a b|RENAME none b|COPY b d|DEL a b c|EXISTS a b c d|EXEC",
    "SET a 1|MULTI|FLUSHALL|DBSIZE|SET b 2|DBSIZE|KEYS *|RANDOMKEY|SCAN 0|EXEC|DBSIZE",
    "MULTI|SET a 1 EX 100|TTL a|PERSIST a|TTL a|SET a 2 EX 0|EXEC|EXISTS a",
    "MULTI|SET a 1|SET a 1 XY|INCRBY a x|EXPIRE a b|OBJECT NOSUCH a|EXEC|GET a",
    "MULTI|RPUSH l 1 2 3|LRANGE l 0 -1|BLPOP none 0|BLPOP l 0|INCR l|XADD s 1-1 f v|EXEC",
    "MULTI|PUBLISH c x|CLIENT GETNAME|CONFIG GET maxclients|HSET h f v|HGETALL h|EXEC",
    "WATCH l|>RPUSH l 1|MULTI|EXEC|WATCH l|>LPOP l|MULTI|EXEC|WATCH h|>HSET h a 1|MULTI|EXEC",
    "WATCH a|MULTI|GET a|EXEC",
    "WATCH a|>SET a 1|MULTI|SET a 2|EXEC|GET a|MULTI|SET a 3|EXEC|GET a",
    "WATCH a|SET a 1|MULTI|EXEC",
    "WATCH a b|WATCH c|>SET c 1|MULTI|GET c|EXEC",
    "WATCH a|>SET b 1|>SET {a} 1|MULTI|GET a|EXEC",
    "WATCH a|>SET a 1|UNWATCH|MULTI|GET a|EXEC",
    "WATCH a|>SET a 1|MULTI|DISCARD|MULTI|GET a|EXEC",
    "WATCH a|>SET a 1|RESET|MULTI|GET a|EXEC",
    "SET a 1|WATCH a|>GET a|>TOUCH a|>PERSIST a|>SET a 2 NX|>GETEX a|MULTI|GET a|EXEC",
    "SET a 1|WATCH a|>EXPIRE a 100|MULTI|GET a|EXEC",
    "SET a 1|WATCH a|>DEL a|>SET a 1|MULTI|GET a|EXEC",
    "SET a 1|WATCH a|>RENAME a b|MULTI|GET a|EXEC",
    "SET a 1|WATCH b|>RENAME a b|MULTI|GET a|EXEC",
    "WATCH a|>DEL a|MULTI|GET a|EXEC",
    "WATCH a|>FLUSHALL|MULTI|GET a|EXEC",
    "SET a 1|WATCH a|>FLUSHALL|MULTI|GET a|EXEC",
    "SET a 1|WATCH a|>MULTI|>SET a 2|>DISCARD|MULTI|GET a|EXEC",
    "SET a 1|WATCH a|>MULTI|>SET a 2|>EXEC|MULTI|GET a|EXEC",
    "WATCH a a|MULTI|SET a 1|EXEC|MULTI|GET a|EXEC",
];

/// Plays a story to two connections of a server, and returns all replies.
fn play(story: &str, clients: &mut [Client; 2]) -> String {
    let mut all = String::new();
    for line in story.split('|') {
        let (client, command) = match line.strip_prefix('>') {
            Some(command) => (&mut clients[1], command),
            None => (&mut clients[0], line),
        };
        let words: Vec<&str> = command.split(' ').collect();
        all.push_str(&format!("{line}: {:?}\n", client.run(&words)));
        if command == "QUIT" {
            break;
        }
    }
    all
}

#[test]
fn replies_are_those_of_redis() {
    compare(STORIES);
}

/// Plays stories to a node and to Redis, if it is installed, and compares all replies.
pub(crate) fn compare(stories: &[&str]) {
    let Some(redis) = Redis::start("") else { return };
    for shards in ["memory.shards=1", "memory.shards=16"] {
        let node = Node::start(&[shards]);
        for story in stories {
            let ours = || node.connect();
            let (mut ours, mut theirs) = ([ours(), ours()], [redis.client(), redis.client()]);
            assert_eq!(play(story, &mut ours), play(story, &mut theirs), "{shards}");
            node.connect().check(&["FLUSHALL"], "+OK\r\n");
            play("FLUSHALL", &mut [redis.client(), redis.client()]);
        }
    }
}

#[test]
fn a_transaction_that_a_watch_ends_has_no_reply() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    for (hello, null) in [("", "*-1\r\n"), ("HELLO 3\r\nECHO begun\r\n", "_\r\n")] {
        client.send(hello);
        while !hello.is_empty() && client.line() != "begun" {}
        client.send("WATCH a\r\nINCR a\r\nMULTI\r\nINCR a\r\nEXEC\r\n");
        client.skip(4);
        client.expect(null);
    }
    // A key that dies by itself, and one that was dead before.
    client.send("SET a 1 PX 500\r\nWATCH a\r\n");
    client.expect("+OK\r\n+OK\r\n");
    node.until("it is dead", |other| {
        other.send_command(&["EXISTS", "a"]);
        other.line() == ":0"
    });
    client.send("MULTI\r\nPING\r\nEXEC\r\n");
    client.expect("+OK\r\n+QUEUED\r\n_\r\n");
    client.send("CLIENT REPLY OFF\nMULTI\nSET a 1\nEXEC\nCLIENT REPLY ON\nGET a\n");
    client.expect("+OK\r\n$1\r\n1\r\n");
}

#[test]
fn watches_hold_for_transactions_that_arrive_whole() {
    let node = Node::start(&["memory.shards=16"]);
    let (mut client, mut other) = (node.connect(), node.connect());
    let (exec, queued) = ("MULTI\nSET b 1\nEXEC\n", "+OK\r\n+QUEUED\r\n");
    let (done, failed) = (format!("{queued}*1\r\n+OK\r\n"), format!("{queued}*-1\r\n"));
    // The first transaction of a connection is always queued.
    for _ in 0..3 {
        client.send(format!("WATCH a\nGET none\n{exec}WATCH a\nSET a 1\n{exec}{exec}"));
        client.expect(format!("+OK\r\n$-1\r\n{done}+OK\r\n+OK\r\n{failed}{done}"));
        for (key, reply) in [("c", &done), ("a", &failed)] {
            client.check(&["WATCH", "a"], "+OK\r\n");
            other.check(&["SET", key, "2"], "+OK\r\n");
            client.send(exec);
            client.expect(reply);
            assert_eq!(other.info("total_watched_keys"), 0);
        }
    }
}

#[test]
fn large_values_and_long_replies_are_part_of_a_transaction() {
    let node = Node::start(&["memory.max_memory=64MiB"]);
    let mut client = node.connect();
    let large = "v".repeat(5_000_000);
    client.check(&["MULTI"], "+OK\r\n");
    client.check(&["SET", "a", &large], "+QUEUED\r\n");
    client.check(&["APPEND", "a", &large], "+QUEUED\r\n");
    client.check(&["GET", "a"], "+QUEUED\r\n");
    client.check(&["STRLEN", "a"], "+QUEUED\r\n");
    let reply = format!("*4\r\n+OK\r\n:10000000\r\n$10000000\r\n{large}{large}\r\n:10000000\r\n");
    client.check(&["EXEC"], &reply);
    // Small values are copied, and there is space for a part of them only.
    let small = "v".repeat(10_000);
    client.check(&["SET", "b", &small], "+OK\r\n");
    client.check(&["MULTI"], "+OK\r\n");
    for _ in 0..10_000 {
        client.send_command(&["GET", "b"]);
    }
    client.send_command(&["INCR", "done"]);
    client.expect("+QUEUED\r\n".repeat(10_001));
    client.send_command(&["EXEC"]);
    client.expect("-EXECABORT Transaction discarded because of: ");
    assert_eq!(client.line(), "OOM not enough memory for the replies of this transaction");
    client.check(&["EXISTS", "done"], ":0\r\n");
}

#[test]
fn a_queue_is_bounded_and_counts_as_memory() {
    let node = Node::start(&["memory.max_memory=64MiB"]);
    let mut client = node.connect();
    client.check(&["MULTI"], "+OK\r\n");
    let value = "v".repeat(10_000);
    let count = 3000;
    client.send((0..count).flat_map(|_| resp(&["SET", "a", &value])).collect::<Vec<u8>>());
    let lines: Vec<String> = (0..count).map(|_| client.line()).collect();
    let queued = lines.iter().take_while(|line| *line == "+QUEUED").count();
    assert!((300..1000).contains(&queued), "{queued}");
    assert!(lines[queued].starts_with("-ERR transaction is too long"), "{}", lines[queued]);
    assert!(lines[queued + 1..].iter().all(|line| line == "+QUEUED"), "they are not kept");
    client.check(&["EXEC"], "-EXECABORT Transaction discarded because of previous errors.\r\n");
    client.check(&["EXISTS", "a"], ":0\r\n");
}

/// Clients that move money between accounts, and one that looks at all of them.
#[test]
fn nobody_sees_a_part_of_a_transaction() {
    let node = Node::start(&["memory.shards=8"]);
    let accounts: Vec<String> = (0..4).map(|i| format!("account:{i}")).collect();
    let over = Arc::new(AtomicBool::new(false));
    let movers: Vec<_> = (0..3)
        .map(|mover: usize| {
            let (mut client, accounts, over) = (node.connect(), accounts.clone(), over.clone());
            thread::spawn(move || {
                for round in 0.. {
                    let (from, to) = ((round + mover) % 4, (round + mover + 1 + round % 3) % 4);
                    client.send(
                        [
                            resp(&["MULTI"]),
                            resp(&["DECRBY", &accounts[from], "7"]),
                            resp(&["INCRBY", &accounts[to], "7"]),
                            resp(&["EXEC"]),
                        ]
                        .concat(),
                    );
                    client.skip(6);
                    if over.load(Ordering::Relaxed) {
                        return;
                    }
                }
            })
        })
        .collect();
    let mut client = node.connect();
    let words: Vec<&str> =
        ["MGET"].into_iter().chain(accounts.iter().map(String::as_str)).collect();
    for _ in 0..2000 {
        client.send_command(&words);
        assert_eq!(client.line(), "*4");
        let mut value = || match client.line().as_str() {
            "$-1" => 0,
            _ => client.line().parse::<i64>().expect("a number"),
        };
        assert_eq!((0..4).map(|_| value()).sum::<i64>(), 0);
    }
    over.store(true, Ordering::Relaxed);
    movers.into_iter().for_each(|mover| mover.join().expect("it ends"));
}

/// Counters that clients read, add one to and write back, each under a watch.
#[test]
fn who_watches_what_he_changes_loses_nothing() {
    const CLIENTS: u64 = 4;
    const TIMES: u64 = 200;
    let node = Node::start(&[]);
    let clients = (0..CLIENTS).map(|_| {
        let mut client = node.connect();
        thread::spawn(move || {
            let mut done = 0;
            while done < TIMES {
                client.check(&["WATCH", "n"], "+OK\r\n");
                client.send_command(&["GET", "n"]);
                let n = match client.line().as_str() {
                    "$-1" => 0,
                    _ => client.line().parse::<u64>().expect("a number"),
                };
                let next = (n + 1).to_string();
                client.send([resp(&["MULTI"]), resp(&["SET", "n", &next])].concat());
                client.expect("+OK\r\n+QUEUED\r\n");
                client.send_command(&["EXEC"]);
                if client.line() == "*1" {
                    client.expect("+OK\r\n");
                    done += 1;
                }
            }
        })
    });
    clients.collect::<Vec<_>>().into_iter().for_each(|client| client.join().expect("it ends"));
    let total = (CLIENTS * TIMES).to_string();
    assert_eq!(node.connect().text(&["GET", "n"]), total);
}

fn start(folder: &Path, policy: &str) -> Node {
    let dir = format!("data.dir={}", folder.display());
    let node = Node::start(&[&dir, policy, "memory.shards=8"]);
    node.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        !client.line().starts_with("-LOADING")
    });
    node
}

/// Keys of several shards, and two of one group.
const KEYS: [&str; 5] = ["{a}1", "{a}2", "b", "c", "d"];

/// Commands that write a value to all of these keys, and each reply `OK`.
type Writing = fn(&[String], &str) -> Vec<Vec<u8>>;

fn sets(keys: &[String], value: &str) -> Vec<Vec<u8>> {
    keys.iter().map(|key| resp(&["SET", key, value])).collect()
}

/// Writes a number to all keys of a writer with one transaction, again and again with the next,
/// until the node is gone. `told` becomes the last number that was acknowledged.
fn write(
    node: &Node,
    writing: Writing,
    (writer, from): (usize, u64),
    told: Arc<AtomicU64>,
) -> thread::JoinHandle<()> {
    let keys = KEYS.map(|key| format!("{key}:{writer}"));
    let mut stream = TcpStream::connect(node.address()).expect("the node listens");
    thread::spawn(move || {
        for number in from + 1.. {
            // The log must not have what is only written in between.
            let mut commands = sets(&keys, "half");
            commands.extend(writing(&keys, &number.to_string()));
            let count = commands.len();
            let sent = [resp(&["MULTI"]), commands.concat(), resp(&["EXEC"])].concat();
            let (queued, done) = ("+QUEUED\r\n".repeat(count), "+OK\r\n".repeat(count));
            let want = format!("+OK\r\n{queued}*{count}\r\n{done}");
            let mut answers = vec![0; want.len()];
            let answered =
                stream.write_all(&sent).is_ok() && stream.read_exact(&mut answers).is_ok();
            if !answered || answers != want.as_bytes() {
                return;
            }
            told.store(number, Ordering::SeqCst);
        }
    })
}

#[test]
fn a_transaction_is_whole_after_the_node_was_killed() {
    kill_amid(sets);
}

/// Kills a node while clients write, and checks that it has transactions as a whole.
pub(crate) fn kill_amid(writing: Writing) {
    const WRITERS: usize = 4;
    for policy in ["wal.policy=sync", "wal.policy=async"] {
        let folder = tempfile::tempdir().expect("a folder");
        let mut last = [0; WRITERS];
        for round in 0..5 {
            let mut node = start(folder.path(), policy);
            let mut client = node.connect();
            for (writer, last) in last.iter_mut().enumerate().filter(|_| round > 0) {
                let names = KEYS.map(|key| format!("{key}:{writer}"));
                let found = names.map(|name| {
                    client.send_command(&["GET", &name]);
                    if client.line() == "$-1" { "0".into() } else { client.line() }
                });
                let case = format!("{policy}, round {round}, writer {writer}: {found:?}");
                assert!(found.iter().all(|value| *value == found[0]), "half of it: {case}");
                let number = found[0].parse::<u64>().expect(&case);
                assert!(policy == "wal.policy=async" || number >= *last, "{case}, told {last}");
                *last = number;
            }
            let told: Vec<_> = last.iter().map(|n| Arc::new(AtomicU64::new(*n))).collect();
            let writers: Vec<_> = told
                .iter()
                .enumerate()
                .map(|(writer, told)| write(&node, writing, (writer, last[writer]), told.clone()))
                .collect();
            eventually("the writers write", || {
                told.iter().zip(&last).all(|(n, from)| n.load(Ordering::SeqCst) >= from + 20)
            });
            node.signal("SIGKILL");
            node.ended();
            writers.into_iter().for_each(|writer| writer.join().expect("it ends"));
            told.iter().zip(&mut last).for_each(|(n, last)| *last = n.load(Ordering::SeqCst));
        }
    }
}

#[test]
fn transactions_of_any_length_are_queued_from_one_write() {
    let node = Node::start(&[]);
    let (mut client, large) = (node.connect(), "v".repeat(40_000));
    for len in 0..40 {
        let mut commands = vec![resp(&["SET", "n", "0"]), resp(&["MULTI"])];
        let (mut replies, mut count) = (String::new(), 0);
        for i in 0..len {
            let (words, reply) = match (i + len) % 23 {
                0 => (&["PING"][..], "+PONG\r\n".into()),
                2 => (&["ECHO", "x"][..], "$1\r\nx\r\n".into()),
                4 => (&["SET", "large", &large][..], "+OK\r\n".into()),
                _ => (&["INCR", "n"][..], format!(":{}\r\n", count + 1)),
            };
            count += usize::from(words[0] == "INCR");
            commands.push(resp(words));
            replies += &reply;
        }
        commands.extend([resp(&["EXEC"]), resp(&["INCRBY", "n", "0"])]);
        client.send(commands.concat());
        let queued = "+QUEUED\r\n".repeat(len);
        client.expect(format!("+OK\r\n+OK\r\n{queued}*{len}\r\n{replies}:{count}\r\n"));
    }
}

#[test]
fn how_transactions_are_cut_into_writes_changes_no_reply() {
    const LINES: &[&str] = &[
        "MULTI",
        "MULTI",
        "MULTI",
        "EXEC",
        "EXEC",
        "EXEC",
        "SET a 1",
        "INCR a",
        "INCR b",
        "GET a",
        "GET b",
        "APPEND c x",
        "RPUSH l x",
        "LPOP l",
        "INCR l",
        "LRANGE l 0 -1",
        "DEL b",
        "SET b 7",
    ];
    const RARE: &[&str] =
        &["DISCARD", "WATCH a", "PING", "MGET a b", "GET", "SET a 1 XY", "NOSUCH"];
    let mut state = testkit::seed() | 1;
    let mut pick = |count: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % count
    };
    let nodes = [Node::start(&[]), Node::start(&[])];
    let [mut together, mut alone] = nodes
        .each_ref()
        .map(|node| BufReader::new(TcpStream::connect(node.address()).expect("it listens")));
    for _ in 0..40 {
        let mut line =
            || if pick(25) == 0 { RARE[pick(RARE.len())] } else { LINES[pick(LINES.len())] };
        let lines: Vec<String> = (0..150).map(|_| format!("{}\r\n", line())).collect();
        together.get_mut().write_all(lines.concat().as_bytes()).expect("it takes commands");
        for (i, line) in lines.iter().enumerate() {
            alone.get_mut().write_all(line.as_bytes()).expect("it takes commands");
            assert_eq!(read_reply(&mut together), read_reply(&mut alone), "{:?}", &lines[..=i]);
        }
    }
    let calls = |node: &Node| {
        let stats = node.connect().text(&["INFO", "commandstats"]);
        let is_count = |part: &&str| !part.starts_with("usec");
        stats.split([',', '\n']).filter(is_count).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(calls(&nodes[0]), calls(&nodes[1]));
}

#[test]
fn commands_for_a_second_database_are_refused_as_in_a_cluster() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["SET", "a", "1"], "+OK\r\n");
    client.check(&["SWAPDB", "0", "1"], "-ERR SWAPDB is not supported\r\n");
    client.check(&["GET", "a"], "$1\r\n1\r\n");
}

#[test]
fn unsubscribe_can_be_queued() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.send("MULTI\nUNSUBSCRIBE news\nSET k 1\nEXEC\n");
    client.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n");
    client.expect("*3\r\n$11\r\nunsubscribe\r\n$4\r\nnews\r\n:0\r\n+OK\r\n");
}

#[test]
fn an_offset_that_needs_no_memory_does_not_abort_a_transaction() {
    let node = Node::start(&["memory.max_memory=64MiB"]);
    let mut client = node.connect();
    client.send("MULTI\r\nSETRANGE a 99999999999 x\r\nSETRANGE a 99999999 \"\"\r\nEXEC\r\n");
    client.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n");
    assert!(client.line().starts_with("-ERR string exceeds maximum allowed size"));
    client.expect(":0\r\n");
}

//! The forwarding port as the one address of all clients: its slot map, its transactions and
//! pipelines, and job queues in database 1 and in database 0.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use testkit::acl::{ask, ok};
use testkit::nodes::Nodes;
use testkit::replies::Reply;
use testkit::{Client, eventually};

const NO_CLUSTER: &str = "-ERR This instance has cluster support disabled";
const TOPOLOGY: [&str; 3] = ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES"];
const REMEDY: &str = "for job queues and transactions, end the URL with /1";

#[test]
fn cluster_clients_get_the_redirecting_ports_and_plain_clients_stay() {
    let nodes = Nodes::steady();
    for number in 1..=3 {
        let (mut plain, mut direct) = (nodes.plain(number), nodes.client(number));
        for command in TOPOLOGY {
            eventually(command, || ask(&mut plain, command) == ask(&mut direct, command));
        }
        assert!(ask(&mut plain, "HELLO").contains("mode standalone"));
        assert_eq!(ask(&mut plain, "CLUSTER INFO"), NO_CLUSTER);
        ok(&mut plain, "MSET a 1 b 2 c 3");
        assert_eq!(plain.number(&["DBSIZE"]), 3, "the connection still sees one server");
    }
    let handshakes = [
        ("SELECT 1", "CLUSTER SLOTS"),
        ("CLIENT SETINFO LIB-NAME SE.Redis", "CLUSTER NODES"),
        ("CLIENT SETINFO LIB-NAME SE.Redis-aspnet", "CLUSTER SLOTS"),
        ("CLIENT SETNAME web1(SE.Redis-v2.6.70)", "CLUSTER NODES"),
        ("INFO server", "CLUSTER NODES"),
        ("CLIENT SETINFO LIB-NAME rueidis", "CLUSTER SLOTS"),
        ("CLIENT SETINFO LIB-NAME valkey", "CLUSTER SHARDS"),
        ("CLIENT TRACKING ON OPTIN", "CLUSTER SLOTS"),
    ];
    let reply_after = |handshake, command| {
        let mut client = nodes.plain(1);
        ask(&mut client, "HELLO 3");
        ask(&mut client, handshake);
        ask(&mut client, command)
    };
    for (handshake, command) in handshakes {
        assert_eq!(reply_after(handshake, command), NO_CLUSTER, "{handshake}");
    }
    for handshake in ["CLIENT SETINFO LIB-NAME valkey-py", "CLIENT TRACKING ON", "INFO server"] {
        assert!(reply_after(handshake, "CLUSTER SLOTS").starts_with('['), "{handshake}");
    }

    ok(&mut nodes.client(1), "CONFIG SET cluster.routing forward");
    assert_eq!(ask(&mut nodes.plain(1), "CLUSTER SLOTS"), NO_CLUSTER, "no port redirects");
}

#[test]
fn errors_about_slots_give_the_remedy_and_the_remedy_works() {
    let nodes = Nodes::steady();
    let script = "redis.call('SET', KEYS[1], 1) \
        for i = 1, 20 do redis.call('SET', 'other' .. i, 1) end return 1";
    let cases: [(&str, Vec<Vec<&str>>); 4] = [
        ("CROSSSLOT ", vec![vec!["SUNIONSTORE", "x", "y", "z"]]),
        ("CROSSSLOT ", vec![vec!["MULTI"], vec!["INCR", "a"], vec!["INCR", "b"], vec!["EXEC"]]),
        ("ERR Script attempted to access a non local key", vec![vec!["EVAL", script, "1", "a"]]),
        ("ERR Commands on the whole keyspace", vec![vec!["MULTI"], vec!["DBSIZE"]]),
    ];
    for (beginning, commands) in cases {
        let Some(Reply::Error(text)) = nodes.plain(1).run_all(&commands).pop() else {
            panic!("{commands:?} was accepted");
        };
        assert!(text.starts_with(beginning) && text.contains(REMEDY), "{text}");
        let mut queue = nodes.plain(1);
        ok(&mut queue, "SELECT 1");
        let replies = queue.run_all(&commands);
        assert!(!replies.iter().any(|reply| matches!(reply, Reply::Error(_))), "{replies:?}");
    }
}

/// A seeded source of small numbers.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.0 >> 33) % bound
    }
}

fn run_lines(client: &mut Client, lines: &[String]) -> Vec<Reply> {
    let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    client.run_all(&commands)
}

/// The replies of a transaction; `None` if it was refused with the remedy.
fn transaction(client: &mut Client, lines: &[String]) -> Option<Vec<Reply>> {
    let lines = [&["MULTI".into()], lines, &["EXEC".into()]].concat();
    match run_lines(client, &lines).pop().expect("a reply") {
        Reply::Error(text) if text.contains(REMEDY) => None,
        reply => Some(reply.array()),
    }
}

/// Pairs of accounts whose balances add up to 0. Only the first two pairs share a slot.
const ACCOUNTS: [[&str; 2]; 5] =
    [["{x}a", "{x}b"], ["{y}a", "{y}b"], ["a", "b"], ["c", "d"], ["e", "f"]];

#[test]
fn no_client_sees_a_part_of_a_random_transaction() {
    let nodes = Nodes::steady();
    let client = |seed: u64| {
        let (mut random, mut accepted) = (Random(seed), 0);
        let (mut client, database) = (nodes.plain(seed as u16 % 3 + 1), seed / 3 % 2);
        ok(&mut client, &format!("SELECT {database}"));
        for _ in 0..300 {
            let pair = random.below(5) as usize;
            let ([from, to], amount) = (ACCOUNTS[pair], random.below(100));
            let is_transfer = random.below(2) == 0;
            let lines = match is_transfer {
                true => [
                    format!("HINCRBY {from} n -{}", amount + 1),
                    format!("HINCRBY {to} n {}", amount + 1),
                ],
                false => [from, to].map(|key| format!("HINCRBY {key} n 0")),
            };
            let replies = transaction(&mut client, &lines);
            assert_eq!(replies.is_some(), database == 1 || pair < 2, "seed {seed}: {lines:?}");
            if let Some([Reply::Integer(one), Reply::Integer(other)]) = replies.as_deref() {
                assert_eq!(one + other, 0, "seed {seed}: {lines:?}");
                accepted += 1;
            }
        }
        assert!(accepted > 50, "seed {seed}");
    };
    thread::scope(|scope| (0..12).for_each(|seed| drop(scope.spawn(move || client(seed)))));
    assert_eq!(nodes.plain(1).number(&["EXISTS", "a", "b", "c", "d", "e", "f"]), 0);
}

#[test]
fn no_client_is_woken_before_the_writes_that_precede_a_push_in_a_random_pipeline() {
    let nodes = Nodes::steady();
    let pair = |seed: u64| {
        let (mut random, queue) = (Random(seed), format!("queue:{seed}"));
        let (mut producer, mut consumer) =
            (nodes.plain(seed as u16 % 3 + 1), nodes.plain(seed as u16 / 3 % 3 + 1));
        let (push, pop) = [("RPUSH", "BLPOP"), ("ZADD", "BZPOPMIN")][seed as usize % 2];
        for job in 0..40 {
            let keys: Vec<_> =
                (0..=random.below(4)).map(|part| format!("payload:{seed}:{job}:{part}")).collect();
            // Long values arrive after a short push that is sent beside them.
            let value = "v".repeat([1, 12_000][random.below(2) as usize]);
            let mut lines: Vec<_> = keys.iter().map(|key| format!("SET {key} {value}")).collect();
            lines.push(format!("{push} {queue} {}{job}", if push == "ZADD" { "0 " } else { "" }));
            let mut exists = vec!["EXISTS"];
            exists.extend(keys.iter().map(String::as_str));
            thread::scope(|scope| {
                scope.spawn(|| {
                    let found = consumer.run_all(&[vec![pop, &queue, "0"], exists]).pop();
                    assert_eq!(found, Some(Reply::Integer(keys.len() as i64)), "seed {seed}");
                });
                run_lines(&mut producer, &lines);
            });
        }
    };
    thread::scope(|scope| (0..18).for_each(|seed| drop(scope.spawn(move || pair(seed)))));
}

#[test]
fn a_push_waits_for_a_write_to_a_node_that_hangs() {
    let nodes = Nodes::steady();
    let key_of = |number| {
        let mut client = nodes.client(number);
        let is_own = |key: &String| !ask(&mut client, &format!("GET {key}")).starts_with('-');
        (0..).map(|at| format!("key:{at}")).find(is_own).expect("a key")
    };
    let (payload, queue) = (key_of(2), key_of(3));
    let (mut producer, is_resumed) = (nodes.plain(1), AtomicBool::new(false));
    nodes.pause(2);
    thread::scope(|scope| {
        scope.spawn(|| {
            run_lines(&mut producer, &[format!("SET {payload} 1"), format!("RPUSH {queue} job")]);
            assert!(is_resumed.load(SeqCst));
        });
        let popped = nodes.client(3).run(&["BLPOP", &queue, "0.5"]);
        is_resumed.store(true, SeqCst);
        nodes.signal(2, "CONT");
        assert_eq!(popped, Reply::Null, "the job came before its payload");
    });
    assert_eq!(nodes.plain(1).number(&["LLEN", &queue]), 1);
}

#[test]
fn an_outage_closes_the_connections_of_a_pinned_database_on_every_port() {
    let mut nodes = Nodes::start(3, &[]);
    let mut cache = nodes.plain(1);
    let mut waiting = [nodes.plain(1), nodes.client(1)];
    for client in &mut waiting {
        ok(client, "SELECT 1");
        client.send_command(&["BRPOP", "jobs", "0"]);
    }
    ["SELECT 1", "SELECT 0"].into_iter().for_each(|command| ok(&mut cache, command));
    let mut tool = nodes.plain(1);
    ["CLIENT ROUTING FORWARD", "SELECT 1"].into_iter().for_each(|command| ok(&mut tool, command));
    (2..=3).for_each(|number| nodes.kill(number));
    waiting.iter_mut().for_each(Client::expect_end);
    for client in [&mut cache, &mut tool] {
        assert!(ask(client, "GET page").starts_with("-CLUSTERDOWN"));
    }
}

#[test]
fn a_queue_in_database_0_raises_a_notice_that_names_its_client() {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    for number in 1..=3 {
        nodes.set_environment(number, vec![("CRABCACHE_TEST_CACHE_QUEUE_SHOWN_MS", "1".into())]);
        nodes.start_one(number);
    }
    nodes.until_well();
    let status = || String::from_utf8(nodes.try_operate(1, &["status"]).stdout).expect("text");
    let (mut right, mut wrong, mut probe) = (nodes.plain(3), nodes.plain(2), nodes.plain(1));
    assert!(ask(&mut probe, "RENAME a b").starts_with("-CROSSSLOT"));
    ok(&mut right, "SELECT 1");
    right.send_command(&["BRPOP", "jobs", "0"]);
    ok(&mut wrong, "CLIENT SETNAME mailer");
    wrong.send_command(&["BRPOP", "jobs", "0"]);

    let mut shown = String::new();
    eventually("the notice", || {
        shown = status();
        shown.contains("notice: a job queue uses database 0")
    });
    assert!(shown.contains("at 127.0.0.1 (mailer) sends BRPOP"), "{shown}");
    assert!(shown.contains("URL with /1") && shown.matches("job queue").count() == 1, "{shown}");
    drop(wrong);
    eventually("its end", || !status().contains("job queue"));
}

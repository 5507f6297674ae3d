//! A node at its memory limit: scripts and transactions are refused before their first write or run
//! to their end, and a restart keeps every key.

use testkit::replies::Reply;
use testkit::{Node, Rng};

const LIMIT: u64 = 32 << 20;
const NO_EVICTION: [&str; 3] =
    ["memory.max_memory=32MiB", "memory.policy=noeviction", "memory.shards=4"];

struct Client(testkit::Client);

impl Client {
    fn of(node: &Node) -> Client {
        Client(node.connect())
    }

    /// Sends commands at once, and returns the reply to the last one.
    fn run_all(&mut self, commands: &[&[&str]]) -> Reply {
        self.0.run_all(commands).pop().expect("a command")
    }

    fn run(&mut self, words: &[&str]) -> Reply {
        self.0.run(words)
    }

    fn number(&mut self, words: &[&str]) -> u64 {
        self.0.number(words)
    }

    fn info(&mut self, field: &str) -> u64 {
        let Reply::Bulk(text) = self.run(&["INFO"]) else { panic!("INFO is text") };
        let text = String::from_utf8_lossy(&text);
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.and_then(|value| value.parse().ok()).expect(field)
    }

    /// Writes until 200 writes were refused, so that every shard is full.
    fn fill(&mut self) {
        let value = "f".repeat(1000);
        let is_refused = |i: &u32| is_oom(&self.run(&["SET", &format!("fill:{i}"), &value]));
        assert_eq!((0..50_000).filter(is_refused).take(200).count(), 200);
    }
}

fn is_oom(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.contains("OOM "))
}

#[cfg(feature = "scripts")]
#[test]
fn workers_move_every_job_on_a_full_node() {
    let moves = [
        ("", "redis.call('ZADD', KEYS[2], 1, job)", "ZCARD"),
        ("", "redis.call('LPUSH', KEYS[2], job)", "LLEN"),
        ("#!lua flags=allow-oom\n", "redis.call('HSET', KEYS[2], job, 1)", "HLEN"),
    ];
    let node = Node::start(&NO_EVICTION);
    let mut client = Client::of(&node);
    for (header, store, count) in moves {
        client.run(&["FLUSHALL"]);
        (0..5000).for_each(|i| drop(client.run(&["LPUSH", "wait", &format!("{i:0200}")])));
        client.fill();
        let script = format!("{header}local job = redis.call('RPOP', KEYS[1]) {store} return 1");
        for i in 0..5000 {
            let reply = client.run(&["EVAL", &script, "2", "wait", "active"]);
            assert_eq!(reply, Reply::Integer(1), "{script}: job {i}");
        }
        assert_eq!(client.number(&[count, "active"]), 5000);
    }
}

#[cfg(feature = "scripts")]
#[test]
fn a_producer_script_is_refused_before_its_first_write() {
    let node = Node::start(&NO_EVICTION);
    let mut client = Client::of(&node);
    let script = "local id = redis.call('INCR', KEYS[1]) \
                  redis.call('HSET', 'job:' .. id, 'data', ARGV[1]) \
                  return redis.call('LPUSH', KEYS[2], id)";
    let data = "d".repeat(1500);
    let add = |_: &u32| !is_oom(&client.run(&["EVAL", script, "2", "id", "queue", &data]));
    let added = (0..25_000).filter(add).count() as u64;
    assert!((18_000..25_000).contains(&added), "{added}");
    assert_eq!(client.run(&["GET", "id"]), Reply::bulk(added.to_string()));
    assert_eq!((client.number(&["LLEN", "queue"]), client.number(&["DBSIZE"])), (added, added + 2));
    assert!(client.info("used_memory") < LIMIT + LIMIT / 50);
    client.fill();
    assert!(is_oom(&client.run(&["EVAL", "#!lua\nreturn 1", "0"])));
    let reads = "#!lua flags=no-writes\nreturn redis.call('LLEN', KEYS[1])";
    assert_eq!(client.number(&["EVAL", reads, "1", "queue"]), added);
}

#[cfg(feature = "scripts")]
#[test]
fn the_overdraft_is_bounded_and_survives_a_restart() {
    let folder = tempfile::tempdir().expect("a directory");
    let dir = format!("data.dir={}", folder.path().display());
    let settings =
        [&NO_EVICTION[..], &[&dir, "wal.policy=async", "server.script_time=1h"]].concat();
    let mut node = start_loaded(&settings);
    let mut client = Client::of(&node);
    client.run(&["SET", "lock", "mine"]);
    client.fill();
    let before = client.number(&["DBSIZE"]);
    let script = "redis.call('DEL', KEYS[1]) return redis.call('SET', KEYS[1], ARGV[1])";
    let value = "v".repeat(5000);
    let add = |i: &u32| !is_oom(&client.run(&["EVAL", script, "1", &i.to_string(), &value]));
    let added = (0..2000).filter(add).count() as u64;
    assert!((100..1000).contains(&added), "{added}");
    assert_eq!(client.number(&["DBSIZE"]), before + added);

    let unlock = "if redis.call('get', KEYS[1]) then return redis.call('del', KEYS[1]) end";
    assert_eq!(client.number(&["EVAL", unlock, "1", "lock"]), 1);
    assert_eq!(client.number(&["EXPIRE", "fill:0", "9999"]), 1);
    let generic = "redis.call('DEL', KEYS[1]) return redis.call(ARGV[1], KEYS[1], ARGV[2])";
    let large = "v".repeat(3 << 20);
    assert!(is_oom(&client.run(&["EVAL", generic, "1", "fill:1", "RPUSH", &large])));
    assert_eq!(client.number(&["EXISTS", "fill:1"]), 1);

    (0..1000).for_each(|i| drop(client.run(&["DEL", &i.to_string()])));
    let endless =
        "redis.call('DEL', 'x') for i = 1, 1e5 do redis.call('SET', 'x' .. i, ARGV[1]) end";
    assert!(is_oom(&client.run(&["EVAL", endless, "0", &value])));
    let used = client.info("used_memory");
    // The headroom is the limit, and the overdraft an eighth. Overhead may have come or gone since.
    assert!(used > 2 * LIMIT && used < 2 * LIMIT + LIMIT / 4, "{used}");

    let keys = client.number(&["DBSIZE"]);
    node.signal("TERM");
    assert!(node.ended().success());
    assert_eq!(Client::of(&start_loaded(&settings)).number(&["DBSIZE"]), keys);
}

#[cfg(feature = "scripts")]
#[test]
fn a_script_may_overdraw_beyond_what_can_be_evicted() {
    let node = Node::start(&[NO_EVICTION[0], NO_EVICTION[2], "memory.policy=volatile-lru"]);
    let mut client = Client::of(&node);
    assert_eq!(client.number(&["SETRANGE", "persistent", "22000000", "x"]), 22_000_001);
    assert_eq!(client.number(&["SETRANGE", "volatile", "10000000", "x"]), 10_000_001);
    assert_eq!(client.number(&["EXPIRE", "volatile", "9999"]), 1);
    let script = "redis.call('INCR', KEYS[1]) \
                  return redis.call('SET', KEYS[2], string.rep('x', 12500000))";
    assert_eq!(client.run(&["EVAL", script, "2", "n", "new"]), Reply::ok());
    assert_eq!(client.number(&["EXISTS", "persistent", "n", "new"]), 3);
}

#[test]
fn a_transaction_is_applied_completely_or_refused() {
    let node = Node::start(&NO_EVICTION);
    let (mut client, data) = (Client::of(&node), "d".repeat(1800));
    let mut added = 0;
    for i in 0..20_000 {
        let (id, job) = (i.to_string(), format!("job:{i}"));
        let (hset, lpush) = (["HSET", &job, "data", &data], ["LPUSH", "queue", &id]);
        // Transactions that arrive at once take another path than those that are queued.
        let reply = if i % 2 == 0 {
            client.run_all(&[&["MULTI"], &hset, &lpush, &["EXEC"]])
        } else {
            client.run_all(&[&["MULTI"], &hset, &lpush, &["PING"]]);
            client.run(&["EXEC"])
        };
        match reply {
            Reply::Array(replies) if !replies.iter().any(is_oom) => added += 1,
            Reply::Error(text) if text.starts_with("EXECABORT") && text.contains("OOM") => {}
            other => panic!("transaction {i}: {other:?}"),
        }
    }
    assert!((15_000..20_000).contains(&added), "{added}");
    assert_eq!((client.number(&["LLEN", "queue"]), client.number(&["DBSIZE"])), (added, added + 1));
    let removal = client.run_all(&[&["MULTI"], &["RPOP", "queue"], &["DEL", "job:0"], &["EXEC"]]);
    assert_eq!(removal, Reply::Array(vec![Reply::bulk("0"), Reply::Integer(1)]));
}

#[test]
fn a_transaction_that_implies_a_large_value_is_refused_as_a_whole() {
    let node = Node::start(&NO_EVICTION);
    let mut client = Client::of(&node);
    assert_eq!(client.number(&["SETRANGE", "big", "12000000", "x"]), 12_000_001);
    assert_eq!(client.number(&["SETRANGE", "other", "14000000", "x"]), 14_000_001);
    let large: [&[&str]; 5] = [
        &["BITOP", "NOT", "new", "big"],
        &["BITFIELD", "new", "GET", "u8", "0", "SET", "u8", "#15000000", "1"],
        &["COPY", "big", "new"],
        &["SETRANGE", "new", "15000000", "x"],
        &["SETBIT", "new", "120000000", "1"],
    ];
    for command in large {
        let reply = client.run_all(&[&["MULTI"], &["INCR", "n"], command, &["EXEC"]]);
        assert!(is_oom(&reply), "{command:?}: {reply:?}");
        assert_eq!(client.number(&["EXISTS", "n", "new"]), 0);
    }
    let in_place = client.run_all(&[&["MULTI"], &["SETBIT", "big", "90000000", "1"], &["EXEC"]]);
    assert_eq!(in_place, Reply::Array(vec![Reply::Integer(0)]));
}

#[test]
fn a_transaction_needs_memory_for_both_copies_of_sorted_set_members() {
    let node = Node::start(&NO_EVICTION);
    let mut client = Client::of(&node);
    assert_eq!(client.number(&["SETRANGE", "big", "19000000", "x"]), 19_000_001);
    let member = "m".repeat(6_500_000);
    for command in [["ZADD", "new", "1", &member], ["ZINCRBY", "new", "1", &member]] {
        let reply = client.run_all(&[&["MULTI"], &["INCR", "n"], &command, &["EXEC"]]);
        assert!(is_oom(&reply), "{}", command[0]);
        assert_eq!(client.number(&["EXISTS", "n", "new"]), 0);
    }
}

#[test]
fn consumers_and_ttls_work_on_a_full_node() {
    let node = Node::start(&NO_EVICTION);
    let mut client = Client::of(&node);
    (0..20_000).for_each(|_| drop(client.run(&["XADD", "s", "*", "a", "b"])));
    client.run(&["XGROUP", "CREATE", "s", "g", "0"]);
    client.fill();
    assert!(!is_oom(&client.run(&["XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">"])));
    assert_eq!(client.run(&["XGROUP", "SETID", "s", "g", "0"]), Reply::ok());
    assert_eq!(client.number(&["EXPIRE", "s", "9999"]), 1);
}

pub(crate) fn start_loaded(settings: &[&str]) -> Node {
    let node = Node::start(settings);
    node.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        !client.line().starts_with("-LOADING")
    });
    node
}

#[test]
fn a_full_node_that_evicts_has_every_key_after_a_crash() {
    let folder = tempfile::tempdir().expect("a directory");
    let dir = format!("data.dir={}", folder.path().display());
    let policy = "memory.policy=allkeys-tinylfu";
    let settings = ["memory.max_memory=32MiB", policy, "memory.shards=4", "wal.policy=sync", &dir];
    let mut random = Rng::with_seed(22);
    let mut keys = 0;
    for round in 0..4 {
        let mut node = start_loaded(&settings);
        let mut client = Client::of(&node);
        assert_eq!(client.number(&["DBSIZE"]), keys, "round {round}");
        for _ in 0..if round < 3 { 40 } else { 0 } {
            let batch: Vec<Vec<String>> = (0..200).map(|_| random_write(&mut random)).collect();
            let words: Vec<Vec<&str>> =
                batch.iter().map(|words| words.iter().map(String::as_str).collect()).collect();
            client.run_all(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        assert!(round == 3 || client.info("evicted_keys") > 0);
        // Maintenance evicts until the node is within its limit; a write syncs those records.
        testkit::eventually("eviction has ended", || {
            let before = client.number(&["DBSIZE"]);
            client.run(&["SET", "last", "1"]);
            keys = client.number(&["DBSIZE"]);
            keys == before && client.info("used_memory") <= LIMIT
        });
        node.signal("KILL");
        node.ended();
    }
}

fn random_write(random: &mut Rng) -> Vec<String> {
    let [key, other] = [(); 2].map(|()| random.u64(..1000));
    let value = format!("{:0width$}", random.u64(..), width = random.usize(..16_000));
    let line = match random.u64(..20) {
        0 => format!("RENAME l{key} l{other}"),
        1 => format!("COPY h{key} h{other} REPLACE"),
        2..8 => format!("SET s{key} {value}"),
        8..14 => format!("RPUSH l{key} {value}"),
        _ => format!("HSET h{key} {other} {value}"),
    };
    line.split(' ').map(String::from).collect()
}

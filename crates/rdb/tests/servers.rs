//! Values go through a real server and back, in each of its encodings, where one is installed.
//! `CRABCACHE_REDIS_SERVER` names another than `redis-server`.

use rdb::{Field, Reader, Value, dump_for, load};
use std::collections::BTreeMap;
use std::fs::File;
use testkit::replies::Reply;
use testkit::{Client, Redis, variable};

struct Server {
    redis: Redis,
    client: Client,
}

impl Server {
    fn start() -> Option<Server> {
        let program = variable("CRABCACHE_REDIS_SERVER").or_else(Redis::installed)?;
        let redis = Redis::start_program(&program, "");
        Some(Server { client: redis.client(), redis })
    }

    fn run<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Reply {
        self.client.run(words)
    }

    /// The strings that a command answers with.
    fn strings(&mut self, words: &[&str]) -> Vec<Vec<u8>> {
        self.run(words).array().into_iter().map(Reply::bytes).collect()
    }

    /// What a key holds, by the commands of its type; nothing for streams.
    fn value(&mut self, key: &str) -> Option<Value> {
        let Reply::Simple(kind) = self.run(&["TYPE", key]) else { panic!("TYPE {key}") };
        let pairs = |strings: Vec<Vec<u8>>| -> Vec<(Vec<u8>, Vec<u8>)> {
            strings.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
        };
        Some(match kind.as_str() {
            "string" => Value::String(self.run(&["GET", key]).bytes()),
            "list" => Value::List(self.strings(&["LRANGE", key, "0", "-1"])),
            "set" => Value::Set(self.strings(&["SMEMBERS", key])),
            "zset" => {
                let all = self.strings(&["ZRANGE", key, "0", "-1", "WITHSCORES"]);
                let score = |score: Vec<u8>| String::from_utf8(score).ok()?.parse().ok();
                let member = |(member, text)| (member, score(text).expect("a score"));
                Value::Sorted(pairs(all).into_iter().map(member).collect())
            }
            "hash" => {
                let all = pairs(self.strings(&["HGETALL", key]));
                let field = |(name, value)| Field { name, value, deadline_ms: None };
                let mut fields: Vec<_> = all.into_iter().map(field).collect();
                fields.iter_mut().for_each(|field| field.deadline_ms = self.deadline(key, field));
                Value::Hash(fields)
            }
            _ => return None,
        })
    }

    fn deadline(&mut self, key: &str, field: &Field) -> Option<u64> {
        let words = [b"HPEXPIRETIME", key.as_bytes(), b"FIELDS", b"1", &field.name];
        match self.run(&words) {
            Reply::Array(replies) => match &replies[0] {
                Reply::Integer(deadline) => u64::try_from(*deadline).ok(),
                other => panic!("no deadline: {other:?}"),
            },
            _ => None,
        }
    }
}

/// The value with its elements in one order.
fn ordered(mut value: Value) -> Value {
    value.sort();
    value
}

/// Bytes without a pattern that would be compressed.
fn noise(length: u32) -> Vec<u8> {
    (0..length).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect()
}

/// Fills keys of all types and encodings, small and large.
fn fill(server: &mut Server) {
    let mut run = |words: &[&[u8]]| drop(server.run(words));
    let long = "abcdefgh".repeat(40);
    for text in ["", "x", "-1", "127", "128", "-40000", "2147483648", "007", &long] {
        run(&[b"SET", format!("string:{text}").as_bytes(), text.as_bytes()]);
    }
    run(&[b"SET", b"string:noise", &noise(100_000)]);
    run(&[b"SET", b"string:zeros", &vec![0; 1_000_000]]);
    for count in [1, 5, 200, 5000] {
        for n in 0..count {
            let (number, text) = (n * n * n * n - 70, format!("element {n}"));
            let (number, text) = (number.to_string().into_bytes(), text.into_bytes());
            let key = |kind: &str| format!("{kind}:{count}").into_bytes();
            run(&[b"RPUSH", &key("list"), &number, &text]);
            run(&[b"SADD", &key("set:integers"), &number]);
            run(&[b"SADD", &key("set"), &number, &text]);
            run(&[b"ZADD", &key("zset"), &number, &text, b"0.1", &number]);
            run(&[b"HSET", &key("hash"), &number, &text, &text, &number]);
            run(&[b"HSET", &key("hash:deadlines"), &number, &text, &text, &number]);
            let deadline = (4_102_444_800_000_i64 + n).to_string();
            let fields = [b"FIELDS".as_slice(), b"1", &text];
            let at = [b"HPEXPIREAT", &key("hash:deadlines")[..], deadline.as_bytes()];
            run(&[at, fields].concat());
            let id = format!("{}-{n}", n / 3 + 1);
            run(&[b"XADD", &key("stream"), id.as_bytes(), b"name", &text, b"number", &number]);
        }
    }
    run(&[b"RPUSH", b"list:long", &noise(20_000), b"short", long.as_bytes()]);
    run(&[b"ZADD", b"zset:ends", b"inf", b"a", b"-inf", b"b", b"0", b"c", b"1e-300", b"d"]);
    for line in [
        "XDEL stream:200 1-0 1-1 50-147",
        "XADD stream:200 100-0 other fields here x",
        "XGROUP CREATE stream:200 readers 0",
        "XGROUP CREATE stream:200 others 20-0",
        "XGROUP CREATECONSUMER stream:200 others idle",
        "XREADGROUP GROUP readers first COUNT 20 STREAMS stream:200 >",
        "XREADGROUP GROUP readers second COUNT 30 STREAMS stream:200 >",
        "XACK stream:200 readers 2-3 2-4 5-12",
        "XDEL stream:200 6-16",
        "XADD stream:void 7-0 a 1",
        "XDEL stream:void 7-0",
        "PEXPIREAT stream:void 4102444800000",
    ] {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        run(&words);
    }
}

#[test]
fn values_come_from_a_server_and_go_back() {
    let Some(mut server) = Server::start() else { return };
    fill(&mut server);
    let keys = server.strings(&["KEYS", "*"]);
    assert!(keys.len() > 30, "{keys:?}");
    // The version that the server writes is one that it reads.
    let sample = server.run(&["DUMP", "string:x"]).bytes();
    let version = u16::from_le_bytes([sample[sample.len() - 10], sample[sample.len() - 9]]);
    for key in keys {
        let key = String::from_utf8(key).expect("a name");
        let payload = server.run(&["DUMP", &key]).bytes();
        let value = load(&payload).unwrap_or_else(|error| panic!("{key}: {error}"));
        let held = server.value(&key).map(ordered);
        if let Some(held) = &held {
            assert_eq!(&ordered(value.clone()), held, "{key}");
        }
        let ours = dump_for(&value, version).expect("a form for this server");
        let words = [b"RESTORE".as_slice(), b"copy", b"0", &ours, b"REPLACE"];
        assert_eq!(server.run(&words), Reply::Simple("OK".into()), "{key}");
        assert_eq!(server.value("copy").map(ordered), held, "{key}");
        if matches!(value, Value::Stream(_)) {
            assert_eq!(stream(&mut server, "copy"), stream(&mut server, &key), "{key}");
            let again = server.run(&["DUMP", "copy"]).bytes();
            assert_eq!(load(&again).unwrap(), value, "{key}");
        }
    }
}

/// All that a server says of a stream, without what depends on how it is stored.
fn stream(server: &mut Server, key: &str) -> Vec<Reply> {
    let mut told = server.run(&["XINFO", "STREAM", key, "FULL", "COUNT", "0"]).array();
    for part in ["radix-tree-keys", "radix-tree-nodes"] {
        let is_it = |reply: &Reply| matches!(reply, Reply::Bulk(name) if name == part.as_bytes());
        let at = told.iter().position(is_it).expect("its parts");
        told.drain(at..at + 2);
    }
    told
}

#[test]
fn a_whole_file_is_read() {
    let Some(mut server) = Server::start() else { return };
    fill(&mut server);
    server.run(&["SET", "other", "database"]);
    server.run(&["MOVE", "other", "3"]);
    assert_eq!(server.run(&["SAVE"]), Reply::Simple("OK".into()));
    let file = File::open(server.redis.directory().join("dump.rdb")).expect("the file");
    let mut reader = Reader::new(file, 1 << 30).expect("its head");
    let mut found = BTreeMap::new();
    while let Some(item) = reader.next_item().expect("an item") {
        let key = String::from_utf8(item.key).expect("a name");
        assert_eq!(item.deadline_ms, (key == "stream:void").then_some(4_102_444_800_000));
        assert_eq!(item.database == 3, key == "other");
        found.insert(key, item.value.expect("a value"));
    }
    assert_eq!(found.remove("other"), Some(Value::String(b"database".to_vec())));
    assert_eq!(found.len(), server.strings(&["KEYS", "*"]).len());
    for (key, value) in found {
        let payload = server.run(&["DUMP", &key]).bytes();
        assert_eq!(ordered(load(&payload).expect("a payload")), ordered(value), "{key}");
    }
}

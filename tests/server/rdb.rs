//! Values that come from a real Redis and go back, by DUMP and RESTORE, by `crabcache migrate`, and
//! by `crabcache restore --rdb`, where one is installed.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use testkit::replies::{Frame, read_frame};
use testkit::{Client, Node, Redis, ports};

/// A string reply; none for null.
fn bulk(client: &mut Client) -> Option<Vec<u8>> {
    match read_frame(client.stream()) {
        Frame::String(_, bytes) => Some(bytes),
        Frame::Line(line) if line == "$-1" => None,
        other => panic!("not a string: {other:?}"),
    }
}

/// A whole reply, with a line for each of its parts.
fn reply(client: &mut Client) -> String {
    fn text(frame: Frame) -> String {
        match frame {
            Frame::Line(line) => line,
            Frame::String(_, bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Frame::Aggregate(_, frames) => {
                frames.into_iter().map(|part| text(part) + "\n").collect()
            }
        }
    }
    text(read_frame(client.stream()))
}

fn ask(client: &mut Client, line: &str) -> String {
    client.send_command(&line.split(' ').collect::<Vec<_>>());
    reply(client)
}

/// Commands that fill keys of all types.
fn fill(client: &mut Client) {
    for line in [
        "SET string value",
        "SET integer 12345",
        "SET expires soon PXAT 4102444800000",
        "RPUSH list a b c 1 2 3",
        "SADD numbers 3 1 2",
        "SADD set a b c",
        "ZADD sorted 1 a 2.5 b -inf c",
        "HSET hash name value number 7",
        "XADD stream 1-1 name value other 1",
        "XADD stream 1-2 name value other 2",
        "XADD stream 2-0 alone 3",
        "XDEL stream 1-1",
        "XGROUP CREATE stream readers 0",
        "XREADGROUP GROUP readers first COUNT 1 STREAMS stream >",
    ] {
        assert!(!ask(client, line).starts_with('-'), "{line}");
    }
    for n in 0..2000 {
        client.send_command(&["SET", &format!("many:{n}"), &format!("value {n}")]);
        client.send_command(&["RPUSH", "long", &format!("element {n}")]);
        client.skip(2);
    }
}

/// What to ask of both servers to see that they hold the same.
const QUESTIONS: &[&str] = &[
    "GET string",
    "GET integer",
    "GET expires",
    "PEXPIRETIME expires",
    "LRANGE list 0 -1",
    "LRANGE long 0 -1",
    "SORT numbers",
    "SORT set ALPHA",
    "ZRANGE sorted 0 -1 WITHSCORES",
    "HGET hash name",
    "HGET hash number",
    "HLEN hash",
    "XRANGE stream - +",
    "XINFO GROUPS stream",
    "XPENDING stream readers",
    "GET many:1999",
    "DBSIZE",
];

#[track_caller]
fn same(left: &mut Client, right: &mut Client, but: &[&str]) {
    for question in QUESTIONS.iter().filter(|question| !but.contains(question)) {
        assert_eq!(ask(left, question), ask(right, question), "{question}");
    }
}

fn crabcache(words: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
    command.args(words).env_clear().output().expect("the binary runs")
}

fn said(out: &Output) -> String {
    String::from_utf8_lossy(&[&out.stdout[..], &out.stderr[..]].concat()).into_owned()
}

#[track_caller]
fn good(out: &Output) -> String {
    assert!(out.status.success(), "{}", said(out));
    said(out)
}

/// The payload of a reply to DUMP.
fn dump(client: &mut Client, key: &str) -> Vec<u8> {
    client.send_command(&["DUMP", key]);
    bulk(client).expect("the key is there")
}

#[test]
fn a_dump_is_restored_here_and_there() {
    let Some(redis) = Redis::start("") else { return };
    let node = Node::start(&[]);
    let (mut there, mut here) = (redis.client(), node.connect());
    fill(&mut there);
    let keys = [
        "string", "integer", "expires", "list", "long", "numbers", "set", "sorted", "hash",
        "stream",
    ];
    for key in keys {
        let payload = dump(&mut there, key);
        for (client, name) in [(&mut here, key), (&mut there, "again")] {
            let ttl = if key == "expires" { "4102444800000" } else { "0" };
            let words = [b"RESTORE", name.as_bytes(), ttl.as_bytes(), &payload, b"REPLACE"];
            client.send(bytes_of(&[&words[..], &[b"ABSTTL"]].concat()));
            assert_eq!(client.line(), "+OK", "{key}");
        }
        // And back. A Redis before 7.2 reads streams of an older version only.
        let value = ::rdb::load(&dump(&mut here, key)).expect("a value");
        let payload = ::rdb::dump_for(&value, 10).expect("a form for Redis 7.0");
        there.check(&["DEL", key], ":1\r\n");
        there.send(bytes_of(&[b"RESTORE", key.as_bytes(), b"0", &payload]));
        assert_eq!(there.line(), "+OK", "{key}");
    }
    same(&mut here, &mut there, &["GET many:1999", "DBSIZE", "PEXPIRETIME expires"]);
    here.check(&["DUMP", "nothing"], "$-1\r\n");
}

fn bytes_of(words: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    crabcache_protocol::resp::write_command(words.iter().copied(), &mut out);
    out
}

#[test]
fn wrong_restores_get_the_errors_of_redis() {
    let Some(redis) = Redis::start("") else { return };
    let node = Node::start(&[]);
    let (mut there, mut here) = (redis.client(), node.connect());
    there.check(&["SET", "key", "value"], "+OK\r\n");
    let payload = dump(&mut there, "key");
    let mut damaged = payload.clone();
    damaged[1] ^= 1;
    type Case<'a> = (&'a [u8], &'a [u8], &'a [&'a [u8]]);
    let cases: &[Case<'_>] = &[
        (b"0", &payload, &[]),
        (b"0", &payload, &[]),
        (b"0", &payload, &[b"REPLACE", b"IDLETIME", b"5"]),
        (b"0", &damaged, &[b"REPLACE"]),
        (b"0", b"", &[b"REPLACE"]),
        (b"-1", &payload, &[b"REPLACE"]),
        (b"x", &payload, &[b"REPLACE"]),
        (b"0", &payload, &[b"FREQ", b"256"]),
        (b"0", &payload, &[b"IDLETIME", b"-1"]),
        (b"0", &payload, &[b"FREQ", b"1", b"IDLETIME", b"1"]),
        (b"0", &payload, &[b"NONSENSE"]),
        (b"1", &payload, &[b"REPLACE", b"ABSTTL"]),
        (b"100000", &payload, &[]),
    ];
    there.check(&["DEL", "key"], ":1\r\n");
    for (ttl, payload, options) in cases {
        let command = bytes_of(&[&[&b"RESTORE"[..], b"key", *ttl, *payload], *options].concat());
        here.send(&command);
        there.send(&command);
        assert_eq!(here.line(), there.line(), "{} {options:?}", ttl.escape_ascii());
    }
    assert_eq!(ask(&mut here, "GET key"), ask(&mut there, "GET key"));
}

#[test]
fn a_running_redis_moves_in() {
    let Some(redis) = Redis::start("--requirepass secret") else { return };
    let node = Node::start(&[]);
    let (mut there, mut here) = (redis.client(), node.connect());
    there.check(&["AUTH", "secret"], "+OK\r\n");
    fill(&mut there);
    let password = redis.directory().join("password");
    std::fs::write(&password, "secret\n").expect("a file");
    let (from, to) = (redis.address.clone(), node.address().to_string());
    let password = password.display().to_string();
    let words = ["migrate", "--from", &from, "--to", &to, "--from-password-file", &password];
    let migrate = |more: &[&str]| crabcache(&[&words[..], more].concat());

    let told = good(&migrate(&[]));
    assert!(told.contains("copied: 2010 keys"), "{told}");
    assert!(told.contains("compared: 1000 of the copied keys, all equal"), "{told}");
    // Deadlines move by the time that the copy took.
    let but = ["PEXPIRETIME expires"];
    same(&mut here, &mut there, &but);
    assert!(ask(&mut here, "PEXPIRETIME expires").starts_with(":41024448"));

    let told = good(&migrate(&[]));
    assert!(told.contains("already on the target: 2010"), "{told}");
    there.check(&["SET", "string", "changed"], "+OK\r\n");
    good(&migrate(&["--replace", "--rate", "0"]));
    same(&mut here, &mut there, &but);
    let told = good(&migrate(&["--match", "many:1?", "--prefix", "copy:"]));
    assert!(told.contains("copied: 10 keys"), "{told}");
    assert_eq!(ask(&mut here, "GET copy:many:13"), "value 13");
}

#[test]
fn what_cannot_move_in_is_told() {
    let Some(redis) = Redis::start("--requirepass secret") else { return };
    let node = Node::start(&[]);
    let (from, to) = (redis.address.clone(), node.address().to_string());
    let code = |words: &[&str]| {
        let out = crabcache(&[&["migrate"], words].concat());
        (out.status.code(), said(&out))
    };
    let (status, told) = code(&["--from", &from, "--to", &to]);
    assert!(status == Some(1) && told.contains("NOAUTH"), "{told}");
    let (status, told) = code(&["--from", &to, "--to", &to]);
    assert!(status == Some(2) && told.contains("the same server"), "{told}");
    let nobody = format!("127.0.0.1:{}", ports::free_port());
    let (status, told) = code(&["--from", &nobody, "--to", &to]);
    assert!(status == Some(1) && told.contains(&nobody), "{told}");
}

fn restore(file: &Path, folder: &Path, more: &[&str]) -> Output {
    let (file, folder) = (file.display().to_string(), folder.display().to_string());
    crabcache(&[&["restore", "--rdb", &file, "--data-dir", &folder], more].concat())
}

#[test]
fn a_node_starts_from_an_rdb_file() {
    let Some(redis) = Redis::start("") else { return };
    let mut there = redis.client();
    fill(&mut there);
    there.check(&["SAVE"], "+OK\r\n");
    let (file, folder) = (redis.directory().join("dump.rdb"), tempfile::tempdir().expect("one"));
    let data = folder.path().join("data");
    let told = good(&restore(&file, &data, &[]));
    assert!(told.contains("2010 items"), "{told}");
    let again = restore(&file, &data, &[]);
    assert!(!again.status.success() && said(&again).contains("not empty"), "{}", said(&again));
    let dir = format!("data.dir={}", data.display());
    let node = Node::start(&[&dir]);
    node.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        !client.line().starts_with("-LOADING")
    });
    same(&mut node.connect(), &mut there, &[]);
}

/// A server that answers each command by a function, on a port of its own.
fn mock(answer: impl Fn(&[Vec<u8>]) -> String + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let answer = Arc::new(answer);
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let answer = answer.clone();
            thread::spawn(move || {
                let mut reader = BufReader::new(stream);
                while let Some(words) = command(&mut reader) {
                    let text = answer(&words);
                    if reader.get_mut().write_all(text.as_bytes()).is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

/// Reads a command; none at the end of the connection.
fn command(reader: &mut BufReader<TcpStream>) -> Option<Vec<Vec<u8>>> {
    let number = |reader: &mut BufReader<TcpStream>| {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        line.trim_end().get(1..)?.parse::<usize>().ok()
    };
    let mut words = Vec::new();
    for _ in 0..number(reader)? {
        let mut word = vec![0; number(reader)? + 2];
        reader.read_exact(&mut word).ok()?;
        word.truncate(word.len() - 2);
        words.push(word);
    }
    Some(words)
}

/// A source with these keys, which are strings, and perhaps a cluster of other sources.
fn source(keys: &'static [&str], others: Vec<String>) -> String {
    let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
    mock(move |words| match words[0].as_slice() {
        b"CLUSTER" if words[1] == b"NODES" => bulk(""),
        b"CLUSTER" if others.is_empty() => "-ERR This instance has no cluster\r\n".to_owned(),
        b"CLUSTER" => {
            let node = |address: &String| {
                let port = address.rsplit(':').next().expect("a port");
                format!("*3\r\n:0\r\n:9\r\n*2\r\n{}:{port}\r\n", bulk("127.0.0.1"))
            };
            let nodes: String = others.iter().map(node).collect();
            format!("*{}\r\n{nodes}", others.len())
        }
        b"INFO" => bulk("redis_version:7.0.0\r\nevicted_keys:0\r\n"),
        b"DBSIZE" => format!(":{}\r\n", keys.len()),
        b"SCAN" => {
            let names: String = keys.iter().map(|key| bulk(key)).collect();
            format!("*2\r\n{}*{}\r\n{names}", bulk("0"), keys.len())
        }
        b"PTTL" => ":-1\r\n".to_owned(),
        b"DUMP" => bulk(&format!("\0{}", String::from_utf8_lossy(&words[1]))),
        _ => "-ERR unknown command\r\n".to_owned(),
    })
}

/// A target that answers RESTORE by a function of the key.
fn target(restore: impl Fn(&[u8]) -> &'static str + Send + Sync + 'static) -> String {
    mock(move |words| match words[0].as_slice() {
        b"INFO" => "$0\r\n\r\n".to_owned(),
        b"DBSIZE" => ":0\r\n".to_owned(),
        b"EXISTS" => ":1\r\n".to_owned(),
        b"DUMP" => {
            let name = String::from_utf8_lossy(&words[1]);
            format!("${}\r\n\0{name}\r\n", name.len() + 1)
        }
        b"RESTORE" => format!("{}\r\n", restore(&words[1])),
        _ => "-ERR unknown command\r\n".to_owned(),
    })
}

fn migrate(from: &str, to: &str) -> (Option<i32>, String) {
    let out = crabcache(&["migrate", "--from", from, "--to", to]);
    (out.status.code(), said(&out))
}

#[test]
fn a_target_that_is_busy_is_tried_again() {
    let from = source(&["busy", "fine", "odd"], Vec::new());
    let tries = AtomicU64::new(0);
    let to = target(move |key| match key {
        b"busy" if tries.fetch_add(1, Ordering::Relaxed) == 0 => "-TRYAGAIN soon",
        b"odd" => "-ERR Bad data format",
        _ => "+OK",
    });
    let (code, told) = migrate(&from, &to);
    assert_eq!(code, Some(1), "{told}");
    assert!(told.contains("copied: 2 keys"), "{told}");
    assert!(told.contains("not copied: 1 (string), such as 'odd': ERR Bad data format"), "{told}");
    assert!(told.contains("compared: 2 of the copied keys, all equal"), "{told}");
}

#[test]
fn a_target_that_is_full_ends_the_copy() {
    let from = source(&["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"], Vec::new());
    let to = target(|_| "-OOM command not allowed when used memory > 'maxmemory'.");
    let (code, told) = migrate(&from, &to);
    assert_eq!(code, Some(1), "{told}");
    assert!(told.contains("not copied: 8 (string)") && told.contains("target is full"), "{told}");
}

#[test]
fn all_primaries_of_a_cluster_are_copied() {
    let nodes = vec![source(&["a", "b"], Vec::new()), source(&["c"], Vec::new())];
    let from = source(&[], nodes);
    let (code, told) = migrate(&from, &target(|_| "+OK"));
    assert_eq!(code, Some(0), "{told}");
    assert!(told.contains("copied: 3 keys"), "{told}");
    assert!(told.contains("the source has 3 keys now"), "{told}");
}

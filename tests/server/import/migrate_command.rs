//! MIGRATE on a single node, with CrabCache, Redis and mock servers as targets.

use crate::import::proxy::{Action, proxy};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc;
use testkit::disk::Disk;
use testkit::import::{Connection, noise, start_node};
use testkit::{Client, Node, Redis, binary, eventually};

const TARGET_ERROR: &str = "-ERR Target instance replied with error: ";

/// A node that may migrate to one address.
struct Source {
    node: Node,
    data: Connection,
    client: Client,
    to: String,
}

impl Source {
    fn start(to: &str, settings: &[&str]) -> Source {
        Source::of(Node::start(&[&["server.workers=1"], settings].concat()), to)
    }

    fn of(node: Node, to: &str) -> Source {
        let data = Connection::to(&node.address().to_string());
        node.until("it has its data", |client| {
            client.send_command(&["DBSIZE"]);
            client.line().starts_with(':')
        });
        let mut source = Source { client: node.connect(), node, data, to: String::new() };
        source.aim_at(to);
        source
    }

    fn aim_at(&mut self, to: &str) {
        self.client.check(&["CONFIG", "SET", "server.migrate_targets", to], "+OK\r\n");
        self.to = to.replace(':', " ");
    }

    /// Sends MIGRATE with these arguments after host and port.
    fn send(&mut self, rest: &str) {
        self.client.send(format!("MIGRATE {} {rest}\r\n", self.to));
    }

    #[track_caller]
    fn expect(&mut self, start: &str) {
        let reply = self.client.line();
        assert!(reply.starts_with(start), "{reply}");
    }

    #[track_caller]
    fn migrate(&mut self, rest: &str, start_of_reply: &str) {
        self.send(rest);
        self.expect(start_of_reply);
    }

    fn count(&mut self, keys: &str) -> usize {
        self.data.get(&format!("EXISTS {keys}"))
    }
}

/// A server that takes connections but never reads.
fn silent_server() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    (listener, address)
}

/// Uses every option against a target whose password is `s3cret`.
fn check_options(to: &str) {
    let mut target = Connection::to(&format!(":s3cret@{to}"));
    let directory = tempfile::tempdir().expect("a directory");
    let data_dir = format!("data.dir={}", directory.path().display());
    let mut source = Source::start(to, &[&data_dir, "wal.policy=sync"]);
    source.data.run(["SET a 1 EX 1000", "RPUSH l x y", "HSET h f v", "SADD s m", "ZADD z 1.5 m"]);
    // Redis reads the payload of a stream from version 7.2 on.
    let info: String = target.get("INFO server");
    if !["redis_version:6.", "redis_version:7.0."].iter().any(|old| info.contains(old)) {
        source.data.run(["XADD x 1-1 f v", "XGROUP CREATE x g 0"]);
    }
    source.migrate("none 0 0", "+NOKEY");
    source.migrate("\"\" 0 0 KEYS", "+NOKEY");
    source.migrate("a 0 60000", &format!("{TARGET_ERROR}NOAUTH"));
    source.migrate("a 0 60000 AUTH wrong", &format!("{TARGET_ERROR}WRONGPASS"));
    source.migrate("a 99 60000 AUTH s3cret", &format!("{TARGET_ERROR}ERR DB index"));
    assert_eq!(target.get::<u64>("DBSIZE"), 0);

    source.migrate("\"\" 0 60000 COPY AUTH s3cret KEYS a l none h s z x", "+OK");
    source.data.assert_same(&mut target);
    assert!((1..=1000).contains(&target.get::<i64>("TTL a")));
    assert_eq!(target.get::<i64>("TTL l"), -1);

    source.data.run(["SET a 2", "SET b 3"]);
    source.migrate("\"\" 0 60000 AUTH s3cret KEYS a b", &format!("{TARGET_ERROR}BUSYKEY"));
    assert_eq!((source.count("a"), source.count("b")), (1, 0));
    source.migrate("a 0 60000 replace AUTH2 default s3cret", "+OK");
    assert_eq!((source.count("a"), target.get::<Vec<u32>>("MGET a b")), (0, vec![2, 3]));

    source.data.run(["SELECT 3", "SET pinned 4"]);
    source.client.check(&["SELECT", "3"], "+OK\r\n");
    source.migrate("pinned 9 60000 AUTH s3cret", "+OK");
    target.run(["SELECT 9"]);
    assert_eq!((source.count("pinned"), target.get::<u8>("GET pinned")), (0, 4));
}

#[test]
fn options_work_with_crabcache_as_target() {
    let target = Node::start(&["server.tokens=s3cret"]);
    check_options(&target.address().to_string());
}

#[test]
fn options_work_with_redis_as_target() {
    let Some(target) = Redis::start("--requirepass s3cret") else { return };
    check_options(&target.address);
}

#[test]
fn only_listed_targets_are_contacted() {
    let (listener, to) = silent_server();
    let mut source = Source::start("", &[]);
    source.data.run(["SET a 1"]);
    let refusal = "-ERR MIGRATE to this address is not permitted: add its host:port to \
                   server.migrate_targets";
    let (_other, other) = silent_server();
    for listed in ["", &other] {
        source.aim_at(listed);
        source.to = to.replace(':', " ");
        source.migrate("a 0 1", refusal);
    }
    listener.set_nonblocking(true).expect("a socket");
    assert!(listener.accept().is_err());

    let (target, _, _) = start_node(&[]);
    source.aim_at(&format!("localhost:{}", target.address().port()));
    source.migrate("a 0 60000", "+OK");
}

#[test]
fn invalid_uses_are_refused() {
    let (_listener, to) = silent_server();
    let mut source = Source::start(&to, &[]);
    source.migrate("a 0 1 KEYS b", "-ERR When using MIGRATE KEYS option");
    source.migrate("a 0 1 AUTH2 user", "-ERR syntax error");
    source.migrate("a zero 1", "-ERR value is not an integer");
    source.client.check(&["MULTI"], "+OK\r\n");
    source.migrate("a 0 1", "-ERR Command not allowed inside a transaction");
    source.client.check(&["DISCARD"], "+OK\r\n");
    if cfg!(feature = "scripts") {
        let script = "return redis.call('MIGRATE', 'host', 1, 'a', 0, 1)";
        source.client.send_command(&["EVAL", script, "0"]);
        source.expect("-ERR This Redis command is not allowed from script");
    }
    let mut keys = |rest| source.data.get::<Vec<String>>(&format!("COMMAND GETKEYS {rest}"));
    assert_eq!(keys("MIGRATE host 1 a 0 1 AUTH keys COPY"), ["a"]);
    assert_eq!(keys("MIGRATE host 1  0 1 AUTH2 keys keys KEYS a keys b"), ["a", "keys", "b"]);
}

#[test]
fn failing_targets_leave_the_key() {
    let (_target, upstream, _) = start_node(&[]);
    let (_listener, silent) = silent_server();
    let mut source = Source::start(&silent, &[]);
    source.data.run(["SET a 1"]);
    source.migrate("a 0 50", "-IOERR error or timeout");
    // The port of a client is taken, but accepts no connection.
    let closed = source.client.stream().local_addr().expect("an address");
    source.aim_at(&closed.to_string());
    source.migrate("a 0 60000", "-IOERR error or timeout connecting");
    let endless = "+".repeat(10_000);
    for reply in [None, Some(":1\r\n"), Some("+QUEUED\r\n"), Some(endless.as_str())] {
        let reply = reply.map(str::to_owned);
        source.aim_at(&proxy(&upstream, move |line| match &reply {
            _ if !line.starts_with("RESTORE") => Action::Forward,
            Some(reply) => Action::Reply(reply.clone()),
            None => Action::Close,
        }));
        source.migrate("a 0 60000", "-IOERR error or timeout reading");
    }
    assert_eq!((source.count("a"), source.data.info("total_watched_keys")), (1, 0));
}

#[test]
fn a_key_that_changes_meanwhile_is_kept() {
    let (_target, upstream, mut target) = start_node(&[]);
    let ((arrived, arrivals), (resume, resumed)) = (mpsc::channel(), mpsc::channel::<()>());
    let slow = proxy(&upstream, move |line| {
        if line.starts_with("RESTORE a") {
            arrived.send(()).expect("the test waits");
            let _ = resumed.recv();
        }
        Action::Forward
    });
    let mut source = Source::start(&slow, &[]);
    source.data.run(["RPUSH a 1", "SET b 1"]);
    source.send("\"\" 0 60000 KEYS a b");
    arrivals.recv().expect("a RESTORE");
    // The only worker serves other clients meanwhile, also on this key.
    source.data.run(["RPUSH a 2"]);
    drop(resume);
    source.expect("-ERR key 'a' changed during MIGRATE and was not deleted");
    assert_eq!((source.data.get::<u8>("LLEN a"), source.count("b")), (2, 0));
    assert_eq!(target.get::<u8>("EXISTS a b"), 2);

    // The same holds for a node that is its own target.
    source.aim_at(&source.node.address().to_string());
    source.migrate("a 0 60000 REPLACE", "-ERR key 'a' changed");
    assert_eq!(source.count("a"), 1);
}

#[test]
fn a_huge_key_moves_if_it_fits_into_the_buffers() {
    let (_target, to, mut target) = start_node(&["memory.max_memory=512MiB"]);
    let mut source = Source::start(&to, &["memory.max_memory=128MiB"]);
    let element = noise(1 << 20);
    (0..24).for_each(|_| _ = source.data.get_with::<u8>("RPUSH huge", &[&element]));
    source.migrate("huge 0 60000", "-ERR key 'huge' is too large for MIGRATE");
    source.data.run(["CONFIG SET maxmemory 512mb"]);
    source.migrate("huge 0 60000", "+OK");
    assert_eq!((source.count("huge"), target.get::<u8>("LLEN huge")), (0, 24));
    assert!(target.get::<Vec<u8>>("LINDEX huge 23") == element);
}

#[test]
fn passwords_are_redacted() {
    let (_listener, to) = silent_server();
    let mut source = Source::start(&to, &["slowlog.threshold=0s"]);
    let mut monitor = source.node.connect();
    monitor.check(&["MONITOR"], "+OK\r\n");
    for (options, shown) in [
        ("AUTH s3cret COPY", r#""AUTH" "(redacted)" "COPY""#),
        ("AUTH2 s3cret s3cret", r#""AUTH2" "(redacted)" "(redacted)""#),
        ("ATUH s3cret", r#""1" "(redacted)" "(redacted)""#),
    ] {
        source.migrate(&format!("a 0 1 {options}"), "");
        let line = monitor.line();
        assert!(line.ends_with(shown), "{line}");
    }
    source.migrate("AUTH s3cret", "-ERR wrong number");
    let log = format!("{:?}", source.data.get::<::redis::Value>("SLOWLOG GET 100"));
    assert!(log.contains("AUTH2") && !log.contains("s3cret"), "{log}");
}

#[test]
fn migrate_leaves_half_of_the_log_buffer_to_clients() {
    let (_target, to, mut copied) = start_node(&[]);
    let (disk, directory) = (Disk::prepare(), tempfile::tempdir().expect("a directory"));
    // The test kit clears the environment of the program that it starts.
    let mut command = Command::new("/usr/bin/env");
    command.args(disk.environment().iter().map(|(name, value)| format!("{name}={value}")));
    command.arg(binary());
    let data = format!("data.dir={}", directory.path().display());
    let node = Node::run(command, None, &[&data, "wal.policy=sync", "wal.buffer_bytes=4MiB"]);
    let address = node.address();
    let mut source = Source::of(node, &to);
    source.client.check(&["SET", "key", "value"], "+OK\r\n");

    disk.hang();
    let value = "v".repeat(200_000);
    let mut writers = Vec::new();
    eventually("a log buffer that is half full", || {
        // Each reply waits for the disk.
        writers.push(Client::connect(address.port()));
        writers.last_mut().expect("a client").send_command(&["SET", "filler", &value]);
        source.data.info("aof_buffer_length") >= 2 << 20
    });
    source.migrate("key 0 5000", "-ERR MIGRATE timed out waiting");
    assert_eq!((source.count("key"), copied.get::<usize>("EXISTS key")), (1, 0));

    disk.heal();
    eventually("an empty log buffer", || source.data.info("aof_buffer_length") == 0);
    source.migrate("key 0 60000", "+OK");
    assert_eq!((source.count("key"), copied.get::<usize>("EXISTS key")), (0, 1));
}

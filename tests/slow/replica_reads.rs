//! The rules for reads from replicas: bounded staleness, reading one's own writes, and reads that
//! count for eviction. Three real nodes, each with a copy of everything.

use crate::slow_links::relay_between;
use crabcache_common::clock::monotonic_nanos;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use testkit::nodes::Nodes;
use testkit::ports::reserve;
use testkit::replies::Reply;
use testkit::{Client, eventually, memcached};

const SERVED: &str = "replica_reads";
const SENT_ON: &str = "replica_reads_to_primary";

/// The nodes, of which the first has `local` listeners.
struct Cluster {
    nodes: Nodes,
    base: u16,
}

impl Cluster {
    fn prepare(sets: &[&str]) -> Cluster {
        let sets = [&["cluster.replication_factor=3", "wal.policy=none"], sets].concat();
        Cluster { nodes: Nodes::prepare(3, &sets, (0, "")), base: reserve(&[1, 2, 3]) }
    }

    fn start(mut self) -> Cluster {
        let [spread, pinned, memcached] = [1, 2, 3].map(|offset| self.base + offset);
        let listeners = format!(
            "server.listeners=near 127.0.0.1:{spread} forward local,\
             one 127.0.0.1:{pinned} database 16 local,mc 127.0.0.1:{memcached} memcached local"
        );
        self.nodes.start_with_more(1, &[listeners]);
        (2..=3).for_each(|number| self.nodes.start_one(number));
        self.nodes.until_well();
        self.nodes.steady_from_now();
        self.nodes.hurry();
        self
    }

    fn spread(&self) -> Client {
        Client::connect(self.base + 1)
    }

    fn pinned(&self) -> Client {
        Client::connect(self.base + 2)
    }

    /// A counter of node 1.
    fn counter(&self, name: &str) -> u64 {
        let info = self.nodes.client(1).text(&["INFO", "everything"]);
        let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.expect("the field").parse().expect("a number")
    }

    /// Reads a key until node 1 serves it from its replica.
    fn until_local(&self, client: &mut Client, key: &str) {
        let before = self.counter(SERVED);
        eventually("a read from the replica", || {
            client.run(&["EXISTS", key]);
            self.counter(SERVED) > before
        });
    }

    /// Keys of database 0 that a node leads.
    fn keys_of(&self, number: u16, prefix: &'static str) -> impl Iterator<Item = String> + use<> {
        let mut owner = self.nodes.client(number);
        let keys = (0..).map(move |i| format!("{{{prefix}{i}}}"));
        keys.filter(move |key| matches!(owner.run(&["EXISTS", key]), Reply::Integer(_)))
    }

    fn key_of(&self, number: u16) -> String {
        self.keys_of(number, "k").next().expect("a key")
    }
}

/// Sends commands that are separated by `|` as a pipeline, and returns the last reply.
fn last(client: &mut Client, commands: &str) -> Reply {
    let commands: Vec<Vec<&str>> = commands.split('|').map(|it| it.split(' ').collect()).collect();
    client.run_all(&commands).pop().expect("a reply")
}

/// Each kind of write is followed by a read, in one pipeline or on another connection.
fn check_own_writes(cluster: &Cluster, connect: impl Fn() -> Client, key: &str, other: &str) {
    let (writer, reader) = (&mut connect(), &mut connect());
    let mut cases = vec![
        ("SET K N", "GET K", Reply::bulk("N")),
        ("MSET O N K N", "MGET K", Reply::Array(vec![Reply::bulk("N")])),
        ("MULTI|SET K N|EXEC", "MULTI|GET K|EXEC", Reply::Array(vec![Reply::bulk("N")])),
        ("WATCH K|MULTI|SET K N|EXEC", "GET K", Reply::bulk("N")),
        ("MULTI|SET O N|SET K N|EXEC", "GET K", Reply::bulk("N")),
        ("RENAME K K2", "EXISTS K", Reply::Integer(0)),
        ("RPUSH K N", "LINDEX K 0", Reply::bulk("N")),
        ("BLPOP K 0", "LLEN K", Reply::Integer(0)),
        ("SET K N", "GET K", Reply::bulk("N")),
        ("FLUSHALL", "GET K", Reply::Null),
    ];
    if cfg!(feature = "scripts") {
        let write = "EVAL return(redis.call('set',keys,'N')) 1 K";
        cases.push((write, "EVAL_RO return(redis.call('get',keys)) 1 K", Reply::bulk("N")));
    }
    for round in 0..4 {
        for (number, (write, read, expected)) in cases.iter().enumerate() {
            let value = format!("{round}.{number}");
            let fill = |text: &str| {
                let text =
                    text.replace(" K", &format!(" {key}")).replace(" O", &format!(" {other}"));
                let text = text.replace(" N", &format!(" {value}"));
                text.replace("'N'", &format!("'{value}'")).replace("keys", "KEYS[1]")
            };
            let expected = match expected {
                Reply::Bulk(_) => Reply::bulk(&value),
                Reply::Array(_) => Reply::Array(vec![Reply::bulk(&value)]),
                other => other.clone(),
            };
            cluster.until_local(reader, key);
            let reply = if round % 2 == 0 {
                last(writer, &format!("{}|{}", fill(write), fill(read)))
            } else {
                last(writer, &fill(write));
                last(reader, &fill(read))
            };
            assert_eq!(reply, expected, "{write}, then {read}");
        }
    }
}

#[test]
fn node_reads_its_own_writes() {
    let cluster = Cluster::prepare(&[]).start();
    cluster.nodes.operate(1, &["move", "--db", "16", "--to", "2"]);
    let (key, other) = (cluster.key_of(2), cluster.key_of(3));
    check_own_writes(&cluster, || cluster.spread(), &key, &other);
    check_own_writes(&cluster, || cluster.pinned(), &key, &other);

    let client = &mut memcached::connect(cluster.base + 3);
    for i in 0..10 {
        let before = cluster.counter(SERVED);
        eventually("a memcached read from the replica", || {
            memcached::ask(client, &format!("get {key}"));
            cluster.counter(SERVED) > before
        });
        let replies = format!("STORED|VALUE {key} 0 1|{i}|END");
        memcached::check(client, &format!("set {key} 0 0 1|{i}|get {key}"), &replies);
    }

    // Only the primary can grant the refresh of a stale item, and it does so once.
    let meta = format!("mg {key}");
    memcached::check(client, &format!("md {key} I"), "HD");
    cluster.until_local(&mut cluster.spread(), &key);
    memcached::check(client, &meta, "HD X W");
    let before = cluster.counter(SERVED);
    eventually("an mg that the replica serves", || {
        memcached::check(client, &meta, "HD Z X");
        cluster.counter(SERVED) > before
    });

    // A write to a pinned database does not keep its other keys from being read locally.
    let client = &mut cluster.pinned();
    let before = cluster.counter(SERVED);
    eventually("a local read after a write", || {
        last(client, "SET written 1|GET unwritten");
        cluster.counter(SERVED) > before
    });
    // Only the primary can execute a transaction with WATCH, also if it only reads.
    assert_eq!(last(client, "WATCH a|MULTI|GET a|EXEC"), Reply::Array(vec![Reply::Null]));

    let is_moving = AtomicBool::new(true);
    thread::scope(|scope| {
        scope.spawn(|| {
            let (mut writer, mut reader) = (cluster.spread(), cluster.spread());
            writer.run(&["DEL", &key]);
            while is_moving.load(Ordering::Relaxed) {
                let count = writer.number(&["INCR", &key]).to_string();
                assert_eq!(reader.run(&["GET", &key]), Reply::bulk(count));
            }
        });
        let slot = cluster::slot::Slot::of(key.as_bytes()).number().to_string();
        let moves =
            ["1", "3", "2"].map(|to| cluster.nodes.try_operate(1, &["move", &slot, "--to", to]));
        is_moving.store(false, Ordering::Relaxed);
        assert!(moves.iter().all(|done| done.status.success()), "{moves:?}");
    });

    // READONLY chooses the replica of a synchronous database, but a local listener does not.
    cluster.nodes.operate(1, &["config", "set", "sync_databases=16"]);
    cluster.nodes.until_well();
    let standalone = &mut Client::connect(cluster.nodes.standalone_port(1));
    standalone.check(&["READONLY"], "+OK\r\n");
    cluster.until_local(standalone, "a");
    let before = cluster.counter(SERVED);
    assert_eq!(last(client, "GET a"), Reply::Null);
    assert_eq!(cluster.counter(SERVED), before);
}

#[test]
fn replica_behind_a_slow_link_serves_nothing_older_than_the_bound() {
    const BOUND_NANOS: u64 = 300_000_000;
    let mut cluster = Cluster::prepare(&[]);
    // The second port is the data port of node 1.
    let (slow, ports) = relay_between(&mut cluster.nodes);
    slow.conditions().only_port = Some(ports[1]);
    let cluster = cluster.start();
    cluster.nodes.operate(1, &["config", "set", "cluster.replica_staleness_max=300ms"]);
    let key = cluster.key_of(2);
    let (mut writer, mut reader) = (cluster.nodes.client(2), cluster.nodes.client(1));
    assert_eq!(last(&mut writer, &format!("SET {key} old|WAIT 2 0")), Reply::Integer(2));
    // The first read after idleness is not redirected.
    assert_eq!(last(&mut reader, &format!("READONLY|GET {key}")), Reply::bulk("old"));
    cluster.until_local(&mut reader, &key);

    // The new value is a minute behind, while earlier records keep arriving.
    slow.conditions().bytes_per_ms = 50;
    let ballast = ["SET".into(), format!("{key}ballast"), "v".repeat(10_000)];
    writer.run_all(&vec![ballast; 300]);
    writer.check(&["SET", &key, "new"], "+OK\r\n");
    let (written, sent_on) = (monotonic_nanos(), cluster.counter(SENT_ON));
    eventually("a redirection", || {
        let age = monotonic_nanos() - written;
        let reply = reader.run(&["GET", &key]);
        assert!(reply != Reply::bulk("old") || age <= BOUND_NANOS, "stale for {age} ns");
        matches!(reply, Reply::Error(text) if text.starts_with("MOVED "))
    });
    // A stalled machine may have taken the replica out of the in-sync set.
    assert!(cluster.counter(SENT_ON) > sent_on || !cluster.nodes.is_well(1));

    reader.check(&["CONFIG", "SET", "cluster.replica_staleness_max", "0s"], "+OK\r\n");
    let reply = reader.run(&["GET", &key]);
    assert!(reply == Reply::bulk("old") || !cluster.nodes.is_well(1), "{reply:?}");

    reader.check(&["CONFIG", "SET", "cluster.replica_staleness_max", "300ms"], "+OK\r\n");
    slow.conditions().bytes_per_ms = 0;
    cluster.until_local(&mut reader, &key);
}

#[test]
fn values_cached_from_a_replica_are_invalidated_without_replication() {
    const INVALIDATE: &str = ">2\r\n$10\r\ninvalidate\r\n";
    let mut cluster = Cluster::prepare(&[]);
    let (link, ports) = relay_between(&mut cluster.nodes);
    link.conditions().only_port = Some(ports[1]);
    let cluster = cluster.start();
    let key = cluster.key_of(2);
    let [own, other] = ["own", "other"].map(|name| format!("{key}{name}"));
    let mut reader = cluster.spread();
    cluster.until_local(&mut reader, &key);
    last(&mut reader, "HELLO 3|CLIENT TRACKING ON");
    cluster.until_local(&mut reader, &own);
    cluster.until_local(&mut reader, &other);

    // This write has no record, so the invalidation cannot come from the replica.
    cluster.nodes.plain(1).check(&["DEL", &own], ":0\r\n");
    reader.expect(format!("{INVALIDATE}*1\r\n${}\r\n{own}\r\n", own.len()));

    // The replica is cut off, and leaves the in-sync set.
    link.conditions().loss_percent = 100;
    cluster.nodes.client(2).check(&["SET", &other, "new"], "+OK\r\n");
    reader.expect(INVALIDATE);
}

#[test]
fn keys_that_are_read_at_a_replica_are_not_evicted() {
    const KEYS: usize = 100;
    const REPORT_INTERVAL_NANOS: u64 = 100_000_000;
    let sets = [
        "memory.max_memory=16MiB",
        "memory.shards=1",
        "memory.compression=false",
        "cluster.replica_staleness_max=0s",
    ];
    let cluster = Cluster::prepare(&sets).start();
    let value = "v".repeat(4000);
    let mut primary = cluster.nodes.client(2);
    let [read, untouched] =
        ["read", "untouched"].map(|prefix| Vec::from_iter(cluster.keys_of(2, prefix).take(KEYS)));
    primary.run_all(&Vec::from_iter(read.iter().chain(&untouched).map(|it| ["SET", it, &value])));
    let mut readers = [cluster.spread(), cluster.spread()];
    readers[1].check(&["CLIENT", "NO-TOUCH", "ON"], "+OK\r\n");
    cluster.until_local(&mut readers[0], &read[0]);
    let mut remaining = |keys: &[String]| {
        let replies = primary.run_all(&Vec::from_iter(keys.iter().map(|key| ["EXISTS", key])));
        replies.iter().filter(|reply| **reply == Reply::Integer(1)).count() as u64
    };

    // Other keys, each of which is read twice, displace those that seem unread.
    let (mut writer, mut next, mut written) = (cluster.nodes.plain(2), 0.., 0);
    eventually("the eviction of the keys that are read with NO-TOUCH", || {
        // A fast machine must not replace the whole cache between two reports.
        if monotonic_nanos() < written + REPORT_INTERVAL_NANOS {
            return false;
        }
        for (reader, keys) in readers.iter_mut().zip([&read, &untouched]) {
            reader.run_all(&Vec::from_iter(keys.iter().map(|key| ["STRLEN", key])));
        }
        let others = Vec::from_iter(next.by_ref().take(200).map(|i| format!("other{i}")));
        writer.run_all(&Vec::from_iter(others.iter().map(|key| ["SET", key, &value])));
        writer.run_all(&Vec::from_iter(others.iter().chain(&others).map(|key| ["STRLEN", key])));
        written = monotonic_nanos();
        remaining(&untouched) < KEYS as u64 / 2
    });
    assert!(remaining(&read) >= KEYS as u64 * 9 / 10, "{} are left", remaining(&read));
}

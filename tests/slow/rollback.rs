//! `crabcache backup` of a cluster, and `crabcache import`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use testkit::import::{Connection, Run, noise, start_node};
use testkit::nodes::Nodes;
use testkit::{Node, Redis, eventually, ports};

/// Values and expiry times, by database and key.
pub(crate) type Contents = BTreeMap<(u8, String), (rdb::Value, i64)>;

pub(crate) fn contents(server: &mut Connection, databases: &[u8]) -> Contents {
    let mut all = Contents::new();
    for database in databases.iter().rev() {
        server.run([format!("SELECT {database}")]);
        let keys = server.get::<Vec<String>>("KEYS *");
        let times = server.get_all(keys.iter().map(|key| format!("PEXPIRETIME {key}")));
        let items = server.values(&keys).into_iter().zip(times);
        all.extend(keys.into_iter().map(|key| (*database, key)).zip(items));
    }
    all
}

#[track_caller]
pub(crate) fn assert_equal(left: &Contents, right: &Contents) {
    let differing = left.keys().chain(right.keys()).filter(|key| left.get(key) != right.get(key));
    assert_eq!(differing.take(10).collect::<Vec<_>>(), Vec::<&(u8, String)>::new());
}

/// Writes 2,006 keys, of which one of each type is too large for one RESTORE.
fn fill(server: &mut Connection) {
    server.run((0..1000).map(|i| format!("SET user:{i} {i} PX {}", 9_000_000 + i)));
    server.run((0..1000).map(|i| format!("HSET cart:{i} item {i}")));
    for (i, piece) in noise(1_200_000).chunks(20_000).enumerate() {
        let (field, score) = (format!("HSET hash {i}"), format!("ZADD zset 0.{i}"));
        for command in ["RPUSH list", "SADD set", "APPEND text", "XADD stream * f", &field, &score]
        {
            server.get_with::<redis::Value>(command, &[piece]);
        }
    }
    server.run(["XGROUP CREATE stream g 0", "XREADGROUP GROUP g c COUNT 2 STREAMS stream >"]);
    server.run(["EXPIRE list 9000", "EXPIRE text 9000"]);
}

fn import(file: &Path, address: &str, options: &[&str]) -> Run {
    Run::of(&[&["import", &file.to_string_lossy(), "--address", address], options].concat())
}

#[test]
fn backup_of_three_nodes_restores_five_after_a_flush() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, address) = (dir.path().join("all.crab"), |port| format!("127.0.0.1:{port}"));
    let mut nodes = Nodes::steady();
    let mut source = Connection::to(&address(nodes.forward_port(1)));
    fill(&mut source);
    source.run(["SELECT 3", "SET user:1 three EX 9000", "SELECT 16", "RPUSH jobs a b"]);
    let expected = contents(&mut source, &[0, 3, 16]);
    assert_eq!(source.get::<u8>("WAIT 1 0"), 1);
    // The backup has to wait for the failover.
    nodes.kill(2);
    let (to, seed) = (file.to_string_lossy(), address(nodes.port(1)));
    Run::of(&["backup", "--cluster", "--to", &to, "--address", &seed]).expect(0, &["2008 items"]);
    drop(nodes);

    let nodes = Nodes::start(5, &[]);
    let (seed, mut target) =
        (address(nodes.port(4)), Connection::to(&address(nodes.forward_port(1))));
    target.run(["SET old 1", "FLUSHALL"]);
    import(&file, &address(nodes.standalone_port(1)), &[]).expect(2, &["use the main port"]);
    import(&file, &seed, &["--dry-run"]).expect(0, &["would import: 2008 keys"]);
    assert_eq!(target.get::<u64>("DBSIZE"), 0);
    import(&file, &seed, &[])
        .expect(0, &["imported: 2008 keys", " of 2008 keys"])
        .expect_no("only part");
    assert_equal(&contents(&mut target, &[0, 3, 16]), &expected);

    target.run(["SET user:7 spoiled", "DEL user:8"]);
    import(&file, &seed, &[]).expect(1, &["imported: 1 keys", "them): 2006", "'user:7'"]);
    assert_eq!(target.get::<String>("GET user:7"), "spoiled");
    import(&file, &seed, &["--replace", "--match", "user:?"]).expect(0, &["imported: 11 keys"]);
    import(&file, &seed, &["--replace", "--db", "3"]).expect(0, &["imported: 1 keys"]);
    assert_equal(&contents(&mut target, &[0, 3, 16]), &expected);

    // A node's snapshot leaves out the groups that it does not store.
    nodes.client(1).check(&["SAVE"], "+OK\r\n");
    let snapshots = fs::read_dir(nodes.folder(1).join("data/snapshots")).expect("snapshots");
    let newest = snapshots.flatten().map(|file| file.path()).max().expect("a snapshot");
    import(&newest, &seed, &[]).expect(1, &["imported: 0 keys", "already present", "only part"]);
}

#[test]
fn previous_snapshot_undoes_a_flush_and_keeps_memcached_flags() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), ports::free_port());
    let data = format!("data.dir={}", dir.path().display());
    let node = Node::start(&[&data, &testkit::memcached::listener(port, "")]);
    let address = node.address().to_string();
    eventually("loading", || Connection::to(&address).info("loading") == 0);
    let (mut server, mut memcached) = (Connection::to(&address), testkit::memcached::connect(port));
    server.run(["SAVE", "SAVE"]);
    testkit::memcached::check(&mut memcached, "set pickled 5 9000 1|x", "STORED");
    server.run(["SAVE", "FLUSHALL", "SAVE"]);
    let previous = fs::read_dir(dir.path().join("previous-snapshots")).expect("a directory");
    let files: Vec<_> = previous.flatten().map(|file| file.path()).collect();
    assert_eq!(files.len(), 2);
    for expected in ["imported: 1 keys", "overwrites them): 1"] {
        import(files.iter().max().expect("a file"), &address, &[]).expect(0, &[expected]);
    }
    testkit::memcached::check(&mut memcached, "get pickled", "VALUE pickled 5 1|x|END");
    assert!((8000..=9001).contains(&server.get::<i64>("TTL pickled")));
}

#[test]
fn files_of_every_format_version_are_imported() {
    let (_node, address, mut server) = start_node(&[]);
    for version in 1..=5 {
        for name in ["backup.crab", "00000000000000000001.snap"] {
            let path = format!("{}/tests/data/format-{version}/{name}", env!("CARGO_MANIFEST_DIR"));
            server.run(["FLUSHALL"]);
            // Before format 6, a backup had only keys.
            let options: &[&str] =
                if name == "backup.crab" { &["--without=functions"] } else { &[] };
            import(Path::new(&path), &address, options)
                .expect(0, &[])
                .expect_no("imported: 0 keys");
        }
    }
}

#[test]
fn damaged_files_write_nothing_and_a_full_target_is_reported() {
    let Some(redis) = Redis::start("") else { return };
    let (mut source, (_node, address, mut target)) = (redis.connect(), start_node(&[]));
    let [dump, backup, bad] = ["dump.rdb", "backup", "bad"].map(|it| redis.directory().join(it));
    fill(&mut source);
    source.run(["SAVE"]);
    import(&dump, &address, &[]).expect(0, &["imported: 2006 keys"]);
    assert_equal(&contents(&mut target, &[0]), &contents(&mut source, &[0]));
    Run::of(&["backup", "--to", &backup.to_string_lossy(), "--address", &address]).expect(0, &[]);
    target.run(["FLUSHALL"]);
    for file in [&dump, &backup] {
        let whole = fs::read(file).expect("a file");
        let mut flipped = whole.clone();
        flipped[whole.len() - 3] ^= 1;
        for bytes in [&whole[..whole.len() - 1], &whole[..9], &flipped, b"", b"name,value\n"] {
            fs::write(&bad, bytes).expect("space");
            import(&bad, &address, &[]).expect(1, &["/bad"]);
            assert_eq!(target.get::<u64>("DBSIZE"), 0);
        }
    }
    for (policy, message) in [("noeviction", "the target is full"), ("allkeys-lru", "evicted")] {
        let policy = format!("memory.policy={policy}");
        let (_node, address, _) = start_node(&["memory.max_items=500", &policy]);
        import(&backup, &address, &[]).expect(1, &[message]);
    }
}

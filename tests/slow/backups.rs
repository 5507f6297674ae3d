//! Backups of clusters under faults.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};
use testkit::import::{Connection, Run, migrate, noise, start_node};
use testkit::nodes::Nodes;
use testkit::replies::Reply;
use testkit::{Node, Running, binary, crabcache, dataset};

const DATABASES: &[u8] = &[0, 3, 16];

/// Restores a backup with one program, and starts another on the directory.
pub(crate) fn restored(file: &Path, tool: &Path, server: &Path) -> Node {
    let data = file.with_extension("data");
    let mut restore = Command::new(tool);
    restore.args(["restore", "--from"]).arg(file).arg("--data-dir").arg(&data).env_clear();
    assert!(restore.status().expect("it runs").success());
    let node = Node::run(Command::new(server), None, &[&format!("data.dir={}", data.display())]);
    node.until("loaded", |client| !matches!(client.run(&["DBSIZE"]), Reply::Error(_)));
    node
}

#[test]
fn piped_backup_continues_after_its_node_freezes_within_a_group() {
    let nodes = Nodes::start(3, &[]);
    nodes.operate(1, &["move", "--db", "16", "--to", "2"]);
    nodes.until_well();
    let (mut client, value) = (nodes.plain(1), noise(2000));
    dataset::write(&mut client, DATABASES, 100);
    let names: Vec<String> = (0..3000).map(|i| format!("large:{i}")).collect();
    let sets: Vec<_> = names.iter().map(|it| [b"SET", it.as_bytes(), &value]).collect();
    assert!(client.run_all(&sets).iter().all(|reply| *reply == Reply::ok()));

    let address = format!("127.0.0.1:{}", nodes.port(2));
    let partial = nodes.folder(2).join("partial.crab").display().to_string();
    Run::of(&["backup", "--node", "--to", &partial, "-a", &address]).expect(0, &["of 1040 groups"]);
    assert!(!nodes.page(2, "/metrics").contains("\ncrabcache_backup_age_seconds "));
    let mut command = crabcache(&["backup", "--to", "-", "-a", &address]);
    let mut backup = Running(command.stdout(Stdio::piped()).spawn().expect("it runs"));
    let (mut pipe, mut bytes) = (backup.0.stdout.take().expect("a pipe"), vec![0; 1_000_000]);
    pipe.read_exact(&mut bytes).expect("the start of database 16");
    // The backup already has some of these keys, and the next primary will not mention them.
    client.run_all(&names[1..].iter().map(|name| ["DEL", name]).collect::<Vec<_>>());
    assert!(client.number(&["WAIT", "1", "0"]) >= 1);
    nodes.pause(2);
    pipe.read_to_end(&mut bytes).expect("the rest");
    assert!(backup.0.wait().expect("it ends").success());
    for number in [1, 3] {
        assert!(nodes.page(number, "/metrics").contains("\ncrabcache_backup_age_seconds "));
    }

    let file = nodes.folder(1).join("piped.crab");
    std::fs::write(&file, bytes).expect("space");
    let node = restored(&file, &binary(), &binary());
    let mut client = node.connect();
    DATABASES.iter().for_each(|it| assert_eq!(dataset::intact_keys(&mut client, *it, 100), 100));
    client.check(&["DBSIZE"], ":101\r\n");

    let (rdb, port) = (nodes.folder(1).join("dump.rdb"), nodes.standalone_port(3).to_string());
    Run::of(&["export", "--rdb", &rdb.to_string_lossy(), "--map=16=1", "-a", &port])
        .expect(0, &["301 keys", "function libraries: 1"]);

    let export = ["export", "--replace", "--rdb", &rdb.to_string_lossy(), "--from", &partial];
    Run::of(&[&export[..], &["--map=16=1"]].concat()).expect(1, &["only part of a cluster's data"]);
    let to = node.address().to_string();
    let import = |option| Run::of(&["import", &partial, "-a", &to, option]);
    import("--quiet").expect(1, &["only part of a cluster's data", "--allow-partial"]);
    import("--allow-partial").expect(0, &["only part of a cluster's data"]);
    import("--db=16").expect(0, &[]).expect_no("only part");

    for (option, code, text) in [("--quiet", 1, "a node can start"), ("--allow-partial", 0, "")] {
        let data = nodes.folder(1).join(format!("restored-{code}")).display().to_string();
        Run::of(&["restore", "--from", &partial, "--data-dir", &data, option])
            .expect(code, &["only part of a cluster's data", text]);
    }
    let verify = ["restore", "--from", &partial, "--verify-only", "--allow-partial"];
    Run::of(&verify[..4]).expect(1, &["intact", "only part", "--allow-partial"]);
    Run::of(&verify).expect(0, &["intact", "only part"]);

    // Backups of another history do not count for --keep.
    let dir = nodes.folder(1).join("kept").display().to_string();
    let keep =
        |port: u16| Run::of(&["backup", "--keep", "1", "--to", &dir, "-a", &port.to_string()]);
    keep(nodes.forward_port(1)).expect(0, &["301 items", "cluster settings"]);
    keep(node.address().port()).expect(0, &["kept 1 backups of another"]).expect_no("deleted");
}

#[test]
fn commands_of_jobs_wait_for_a_cluster_that_starts_later() {
    let mut nodes = Nodes::prepare(1, &[], (0, ""));
    let (dir, port) = (tempfile::tempdir().expect("a directory"), nodes.port(1).to_string());
    let backup = ["backup", "--keep=1", "--to", &dir.path().to_string_lossy()].map(String::from);
    let set = ["cluster", "config", "set", "memory.policy=noeviction"].map(String::from);
    let jobs = [backup, set].map(|words| {
        let mut command = crabcache(&words.each_ref().map(String::as_str));
        command.args(["-a", &port, "--retry-for=2m"]).stderr(Stdio::piped());
        let mut job = Running(command.spawn().expect("it runs"));
        let mut errors = BufReader::new(job.0.stderr.take().expect("a pipe")).lines();
        let first = errors.next().expect("a line").expect("text");
        assert!(first.contains("retrying: cannot reach"), "{first}");
        (job, errors)
    });
    nodes.start_one(1);
    for (mut job, errors) in jobs {
        let errors: Vec<_> = errors.collect();
        assert!(job.0.wait().expect("it ends").success(), "{errors:?}");
    }
    assert_eq!(dir.path().read_dir().expect("a directory").count(), 1);
    Run::of(&["cluster", "config", "get", "memory.policy", "-a", &port]).expect(0, &["noeviction"]);
    Run::of(&["cluster", "config", "set", "memory.policy=newest", "-a", &port, "--retry-for=2m"])
        .expect(1, &["allkeys-lru"])
        .expect_no("retrying");
}

#[test]
fn migrate_notices_writes_on_every_node_of_its_source() {
    let (nodes, target) = (Nodes::steady(), Node::start(&[]));
    let (mut source, to) = (nodes.plain(1), target.address().to_string());
    nodes.operate(1, &["move", "--db", "16", "--to", "2"]);
    source.run_all(&[["SET", "key", "1"], ["SET", "large", &"v".repeat(2 << 20)]]);
    let from = nodes.port(1).to_string();
    migrate(&from, &to, &[]).expect(0, &["copied: 2 keys"]).expect_no("write");

    // The writes bypass the named node and keep the value, so only node 2's counters show them.
    let mut writer = nodes.plain(2);
    writer.check(&["SELECT", "16"], "+OK\r\n");
    testkit::nodes::check_answered(&mut writer, &["SET", "pinned", "1"], "+OK\r\n");
    std::thread::scope(|scope| {
        let copy = scope.spawn(|| migrate(&from, &to, &["--replace", "--rate=1"]));
        testkit::eventually("the end of the copy", || {
            writer.run(&["SET", "pinned", "1"]);
            copy.is_finished()
        });
        copy.join().expect("no panic").expect(1, &["during the copy, which the target may lack"]);
    });
}

#[test]
fn migrate_copies_a_queue_to_database_1_of_its_own_cluster() {
    let nodes = Nodes::steady();
    let address = format!("127.0.0.1:{}", nodes.forward_port(1));
    let (from, mut server) = (format!("redis://{address}"), Connection::to(&address));
    server.run((0..50).flat_map(|n| [format!("HSET rq:job:{n} a 1"), format!("SET cache:{n} 1")]));
    // A large key is read under WATCH, and written under a temporary name.
    server.get_with::<()>("RPUSH rq:queue", &[&noise(3 << 20), &noise(3 << 20)]);
    let copy = |options: &[&str]| {
        migrate(&from, &format!("{from}/1"), &[&["--match", "rq:*"], options].concat())
    };
    copy(&[]).expect(0, &["copied: 51 keys", "0 differ"]).expect_no("ignored");
    server.run(["RPUSH rq:queue late"]);
    copy(&[]).expect(1, &["already on the target: 50", "'rq:queue'", "--replace"]);
    copy(&["--replace"]).expect(0, &["copied: 51 keys"]);
    migrate(&from, &nodes.standalone_port(2).to_string(), &[]).expect(0, &["copied: 101 keys"]);
    server.run(["SELECT 1"]);
    assert_eq!((server.get("DBSIZE"), server.get("LLEN rq:queue")), (51, 3));

    // The forwarding port answers CLUSTER SLOTS, but only HELLO shows this user what it is.
    let (_node, to, _) = start_node(&[]);
    server.run(["ACL SETUSER blind on nopass ~* +@all -info -client|routing"]);
    let options = ["--from-user=blind", "--allow-unchecked"];
    migrate(&from, &to, &options).expect(0, &["copied: 253 keys"]);
    migrate(&nodes.port(1).to_string(), &to, &options).expect(1, &["+client|routing"]);
}

#[test]
fn commands_recognise_the_ports_of_a_cluster() {
    let nodes = Nodes::steady();
    let (mut client, to) = (nodes.plain(1), nodes.port(2).to_string());
    client.run_all(&[["SET", "key", "1"]]);
    let [main, standalone] = [nodes.port(1), nodes.standalone_port(1)].map(|it| it.to_string());
    for options in [&["--replace"][..], &["--prefix=k", "--match=ke*"]] {
        migrate(&main, &to, options).expect(2, &["are in the same cluster", "first wildcard"]);
    }
    migrate(&main, &to, &["--db=0", "--map=0=16"]).expect(0, &["copied: 1 keys"]);
    migrate(&main, &to, &["--db=0", "--prefix=p:", "--match=k*"]).expect(0, &["copied: 1 keys"]);
    migrate(&standalone, &to, &["--map=0=16"]).expect(2, &["same cluster, whose database 16"]);
    let other = Nodes::start(1, &[]);
    let to = other.port(1).to_string();
    migrate(&main, &to, &["--match=ke"]).expect(0, &["--match 'ke' selects no keys"]);
    migrate(&standalone, &to, &[]).expect(1, &["copied: 1 keys", "real database 0"]);
    client.check(&["FLUSHDB"], "+OK\r\n");
    migrate(&standalone, &to, &["--replace"])
        .expect(0, &["copied: 1 keys"])
        .expect_no("real database 0");

    let file = nodes.folder(1).join("all.crab").display().to_string();
    let backup = |port: u16| Run::of(&["backup", "--to", &file, "-a", &port.to_string()]);
    for port in [nodes.http_port(1), nodes.sentinel_port(1)] {
        backup(port).expect(1, &["--address must be a client port"]);
    }
    backup(nodes.port(1)).expect(0, &[]);
    for (port, code) in [(nodes.http_port(1), 1), (nodes.sentinel_port(1), 2)] {
        let (wrong, advice) = (format!("127.0.0.1:{port}"), "name a client port");
        Run::of(&["import", &file, "-a", &wrong]).expect(code, &["the target", advice]);
        migrate(&wrong, &to, &[]).expect(code, &["the source", advice]);
    }
    Run::of(&["import", &file, "--no-keys", "--users", "-a", &to])
        .expect(0, &["users restored"])
        .expect_no("ACL SAVE");
}

//! The idempotent producers of streams in files, and on their way from and to Redis.

use crate::backup_files::run;
use crabcache_wal::wal::segment::version_of;
use std::fs;
use std::path::Path;
use testkit::import::{Connection, migrate, noise, start_node};
use testkit::{Follow, Node, Redis, eventually};

/// The second message is trimmed at once, and the third is a duplicate of the first.
const MESSAGES: [&str; 4] = [
    "XADD s IDMP p 1 * a 1",
    "XADD s IDMPAUTO p MAXLEN 0 * a 1 bb 22",
    "XADD s IDMP p 1 * a 1",
    "XADD s NOMKSTREAM IDMP q 1 * a 1",
];

/// Sends the messages, and returns the IDs of their entries.
fn produce(server: &mut Connection) -> Vec<String> {
    server.run(["XADD s * a 0", "XCFGSET s IDMP-DURATION 9000"]);
    server.get_all(MESSAGES)
}

#[track_caller]
fn assert_remembered(server: &mut Connection, ids: &[String]) {
    assert_eq!(server.get_all::<String>(MESSAGES), ids);
    assert_eq!(server.get::<u64>("XLEN s"), 1);
}

pub(crate) fn open(directory: &Path) -> (Node, String, Connection) {
    let started = start_node(&[&format!("data.dir={}", directory.display()), "wal.policy=sync"]);
    started.0.until("its data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        !client.line().starts_with("-LOADING")
    });
    started
}

/// The highest format version among the files with this extension.
fn version_in(directory: &Path, extension: &str) -> Option<u32> {
    let paths = fs::read_dir(directory).expect("a directory").flatten().map(|file| file.path());
    let paths = paths.filter(|path| path.extension() == Some(extension.as_ref()));
    paths.filter_map(|path| fs::read(path).ok()).map(|bytes| version_of(&bytes)).max()
}

#[test]
fn producers_survive_in_files_of_the_current_versions() {
    let directory = tempfile::tempdir().expect("a directory");
    let [data, restored] = ["data", "restored"].map(|name| directory.path().join(name));
    let backup = directory.path().join("all.crab").display().to_string();
    let (node, _, mut server) = open(&data);
    server.run(["XADD s * a 0", "SAVE"]);
    assert_eq!(version_in(&data.join("snapshots"), "snap"), Some(11));
    let ids = produce(&mut server);
    assert_eq!(version_in(&data.join("wal"), "wal"), Some(11));
    drop(node);

    let (node, address, mut server) = open(&data);
    server.run(["SAVE"]);
    assert_eq!(version_in(&data.join("snapshots"), "snap"), Some(11));
    run(&format!("backup -a {address} --to {backup} --without functions,users,settings"))
        .expect(0, &[]);
    assert_eq!(version_in(directory.path(), "crab"), Some(12));
    drop(node);
    run(&format!("restore --from {backup} --without functions --data-dir {}", restored.display()))
        .expect(0, &[]);
    assert_eq!(version_in(&restored.join("snapshots"), "snap"), Some(11));
    for directory in [data, restored] {
        let (_node, _, mut server) = open(&directory);
        assert_remembered(&mut server, &ids);
    }
}

#[test]
fn producers_are_read_from_the_files_of_redis() {
    let Some(program) = Redis::reference() else { return };
    let redis = Redis::start_program(&program, "--appendonly yes --appendfsync always");
    let ids = produce(&mut redis.connect());
    redis.connect().run(["SAVE"]);
    for file in ["dump.rdb", "appendonlydir"] {
        let (_node, address, mut server) = start_node(&[]);
        run(&format!("import {} -a {address}", redis.directory().join(file).display()))
            .expect(0, &["1 keys"]);
        assert_remembered(&mut server, &ids);
    }
}

#[test]
fn a_producer_id_that_is_too_long_makes_a_restore_incomplete() {
    let Some(program) = Redis::reference() else { return };
    let redis = Redis::start_program(&program, "--appendonly yes --appendfsync always");
    redis.connect().run(["XADD s * a 0", "XCFGSET s IDMP-DURATION 9000"]);
    for (bytes, code, text) in [(256, 0, "restored"), (257, 1, "at most 256 bytes")] {
        redis.connect().get::<String>(&format!("XADD s IDMP {} 1 * a 1", "p".repeat(bytes)));
        redis.connect().run(["SAVE"]);
        for file in ["dump.rdb", "appendonlydir"] {
            let (from, to) = (redis.directory().join(file), tempfile::tempdir().expect("a path"));
            run(&format!("restore --rdb {} --data-dir {}", from.display(), to.path().display()))
                .expect(code, &["1 items", text]);
        }
    }
}

#[test]
fn a_producer_id_that_is_too_long_is_reported_if_later_commands_change_its_stream() {
    let Some(program) = Redis::reference() else { return };
    let redis = Redis::start_program(&program, "--appendonly yes --appendfsync always");
    let mut writer = redis.connect();
    writer.run(["XADD s * a 0", "XCFGSET s IDMP-DURATION 9000"]);
    writer.run([format!("XADD s IDMP {} 1 * a 1", "p".repeat(257)), "BGREWRITEAOF".into()]);
    eventually("the end of the rewrite", || {
        writer.info("aof_rewrite_in_progress") + writer.info("aof_rewrite_scheduled") == 0
    });
    writer.run(["XADD s * a 2"]);
    let (from, to) =
        (redis.directory().join("appendonlydir"), tempfile::tempdir().expect("a path"));
    run(&format!("restore --rdb {} --data-dir {}", from.display(), to.path().display()))
        .expect(1, &["at most 256 bytes"]);
    let (_node, address, mut server) = start_node(&[]);
    run(&format!("import {} -a {address}", from.display())).expect(1, &["at most 256 bytes"]);
    assert_eq!(server.get::<u64>("XLEN s"), 3);
}

#[test]
fn producers_reach_a_redis_that_can_load_them_and_their_loss_is_named() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let (path, (_node, address, mut server)) = (directory.path().display(), start_node(&[]));
    let ids = produce(&mut server);
    let export = format!("export --replace --rdb {path}/dump.rdb -a {address}");
    run(&export).expect(1, &["IDMP settings and IDs", "--for redis-8.6"]);
    let older = Redis::start_program(&valkey, &format!("--dir {path}"));
    assert_eq!(older.connect().get::<u64>("XLEN s"), 1);
    run(&format!("{export} --for redis-8.6")).expect(0, &["1 keys"]);
    let current = Redis::start_program(&redis, &format!("--dir {path}"));
    assert_remembered(&mut current.connect(), &ids);
    for target in [&older, &current] {
        target.connect().run(["FLUSHALL"]);
    }
    // The target's version shows the loss even if its streams cannot be inspected.
    older.connect().run(["ACL SETUSER default -xinfo"]);
    for command in [format!("migrate --from {address}"), format!("import {path}/dump.rdb")] {
        let command = format!("{command} --replace -a {}", older.address);
        run(&command).expect(1, &["1 keys", "without their IDMP IDs", "--allow-partial"]);
        run(&format!("{command} --allow-partial")).expect(0, &["without their IDMP IDs"]);
    }
    migrate(&address, &current.address, &[]).expect(0, &["1 keys"]);
    assert_remembered(&mut current.connect(), &ids);
}

#[test]
fn retry_after_a_cutover_is_recognised_and_older_targets_get_the_entries() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let source = Redis::start_program(&redis, "--repl-diskless-sync-delay 0");
    let (older, (_node, address, mut server)) =
        (Redis::start_program(&valkey, ""), start_node(&[]));
    // This stream is too large for one RESTORE.
    let (mut writer, large) = (source.connect(), "XADD large IDMP p 1 * a");
    writer.run(["XADD large * a 0", "XCFGSET large IDMP-DURATION 9000"]);
    let first: String = writer.get_with(large, &[&noise(1_200_000)]);
    let follows = [
        Follow::start(&source.address, &address, &[]),
        Follow::start(&source.address, &older.address, &["--allow-partial"]),
    ];
    follows.iter().for_each(|follow| follow.until(&["in sync"]));
    let ids = produce(&mut writer);
    eventually("a note", || follows[1].output().contains("does not keep IDMP IDs"));
    assert!(follows[1].output().contains("without their IDMP IDs"));
    assert!(!follows[0].output().contains("IDMP"));
    follows.into_iter().for_each(Follow::finish);
    assert_remembered(&mut server, &ids);
    assert_eq!(server.get_with::<String>(large, &[b"again"]), first);
    assert_eq!(older.connect().get::<u64>("XLEN s"), 1);
    assert!(!writer.get::<String>("INFO commandstats").contains("cmdstat_dump"));
}

#[test]
fn follow_sends_producers_again_after_a_refusal() {
    let Some(redis) = Redis::reference() else { return };
    let source = Redis::start_program(&redis, "--repl-diskless-sync-delay 0");
    let (_node, address, mut server) = start_node(&[]);
    let mut follow = Follow::start(&source.address, &address, &[]);
    follow.until(&["in sync"]);
    let mut writer = source.connect();
    writer.get::<String>(&format!("XADD other IDMP {} 1 * a 1", "p".repeat(257)));
    eventually("a note", || follow.output().contains("at most 256 bytes"));
    let ids = produce(&mut writer);
    follow.signal("INT");
    assert_eq!(follow.exit_code(), Some(1));
    assert!(follow.output().contains("without their IDMP IDs"));
    assert_remembered(&mut server, &ids);
    assert_eq!(server.get::<u64>("XLEN other"), 1);
}

#[test]
fn follow_is_incomplete_if_the_target_denies_only_the_settings_of_producers() {
    let Some(redis) = Redis::reference() else { return };
    let source = Redis::start_program(&redis, "--repl-diskless-sync-delay 0");
    let (_node, address, mut server) = start_node(&[]);
    server.run(["ACL SETUSER default -xcfgset"]);
    let mut follow = Follow::start(&source.address, &address, &[]);
    follow.until(&["in sync"]);
    produce(&mut source.connect());
    eventually("a note", || follow.output().contains("may not run XCFGSET"));
    follow.signal("INT");
    assert_eq!(follow.exit_code(), Some(1));
    assert!(follow.output().contains("without their IDMP IDs or settings"));
}

#[test]
fn server_wide_settings_of_redis_do_not_keep_a_plain_stream_from_valkey() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let source = Redis::start_program(&redis, "--stream-idmp-duration 500");
    source.connect().run(["XADD s * a 1"]);
    let directory = tempfile::tempdir().expect("a directory");
    let (path, (_node, address, _)) = (directory.path().display(), start_node(&[]));
    migrate(&source.address, &address, &[]).expect(0, &["1 keys"]);
    run(&format!("export --rdb {path}/dump.rdb -a {address}"))
        .expect(0, &["1 keys", "without their IDMP settings"]);
    let older = Redis::start_program(&valkey, &format!("--dir {path}"));
    assert_eq!(older.connect().get::<u64>("DEL s"), 1);
    migrate(&address, &older.address, &[]).expect(0, &["1 keys", "without their IDMP settings"]);
}

#[test]
fn settings_of_a_stream_without_producers_are_dumped_and_exported() {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, (_node, address, mut server)) = (directory.path().display(), start_node(&[]));
    server.run(["XADD s * a 0", "XCFGSET s IDMP-MAXSIZE 1"]);
    run(&format!("export --for redis-8.6 --rdb {path}/dump.rdb -a {address}")).expect(0, &[]);
    let payload: Vec<u8> = server.get("DUMP s");
    assert_eq!(server.get_with::<String>("RESTORE copy 0", &[&payload]), "OK");
    run(&format!("import {path}/dump.rdb --replace -a {address}")).expect(0, &["1 keys"]);
    for key in ["s", "copy"] {
        server.run([1, 2, 1].map(|id| format!("XADD {key} IDMP p {id} * a 1")));
        assert_eq!(server.get::<u64>(&format!("XLEN {key}")), 4, "{key}");
    }
}

#[test]
fn stream_that_is_read_in_pieces_keeps_its_ids() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let [current, older] = [redis, valkey].map(|program| Redis::start_program(&program, ""));
    let (_node, address, mut server) = start_node(&[]);
    let (mut writer, add) = (current.connect(), "XADD s IDMP p 1 * a");
    writer.run(["XADD s * a 0", "XCFGSET s IDMP-DURATION 9000"]);
    let first: String = writer.get_with(add, &[&noise(300_000)]);
    // At this rate, a request has at most 256 KiB.
    let options = ["--rate=1", "--replace"];
    migrate(&current.address, &address, &options).expect(0, &["1 keys"]).expect_no("IDMP");
    assert_eq!(server.get_with::<String>(add, &[b"again"]), first);
    migrate(&address, &current.address, &options).expect(0, &["1 keys"]).expect_no("IDMP");
    assert_eq!(writer.get_with::<String>(add, &[b"again"]), first);
    migrate(&address, &older.address, &options).expect(1, &["without their IDMP IDs"]);
}

//! A standby as the source of `backup`, `export` and `migrate`.

use super::pair::{EAST, Pair, WEST, single};
use std::fs;
use testkit::eventually;
use testkit::import::{Run, migrate, start_node};
use testkit::replies::Reply;

/// Asserts that all commands that read this backup know of its incomplete source.
fn assert_incomplete(file: &str, target: &str) {
    for (code, option) in [(1, "--quiet"), (0, "--allow-partial")] {
        let dir = tempfile::tempdir().expect("a directory");
        let [data, rdb] = ["data", "rdb"].map(|name| dir.path().join(name).display().to_string());
        for words in [
            ["restore", "--from", file, "--data-dir", &data, option],
            ["export", "--from", file, "--rdb", &rdb, option],
            ["import", file, "--replace", "-a", target, option],
        ] {
            Run::of(&words).expect(code, &["from a standby"]);
        }
        let (node, ..) = start_node(&[&format!("data.dir={data}")]);
        node.until("its keys", |client| matches!(client.run(&["DBSIZE"]), Reply::Integer(1..)));
    }
}

#[test]
fn a_standby_is_a_complete_source_only_while_it_has_all_data() {
    let pair = Pair::following(single(&[]), single(&[]));
    let (mut east, mut west) = (pair.regions[EAST].connect(), pair.regions[WEST].connect());
    east.run((0..100).map(|i| format!("SET key:{i} {i}")));
    pair.assert_equal(WEST);
    let (dir, (_node, to, mut target)) =
        (tempfile::tempdir().expect("a directory"), start_node(&[]));
    let from = pair.regions[WEST].nodes.port(1).to_string();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (kept, file, rdb) = (path("kept"), path("file"), path("rdb"));
    let keep = ["backup", "--keep=1", "--to", &kept, "-a", &from];
    let others = [
        ["backup", "--node", "--to", &file, "-a", &from, "--replace"],
        ["backup", "--rate=0", "--to", &file, "-a", &from, "--replace"],
        ["export", "--rate=0", "--rdb", &rdb, "-a", &from, "--replace"],
        ["migrate", "--rate=0", "--from", &from, "-a", &to, "--replace"],
    ];
    let files = || {
        let backups = fs::read_dir(&kept).expect("a directory").flatten().map(|it| it.path());
        let all = backups.chain([&file, &rdb].map(Into::into));
        Vec::from_iter(all.map(|path| fs::read(path).expect("a file")))
    };
    Run::of(&keep).expect(0, &["100 items"]);
    others.iter().for_each(|words| _ = Run::of(words).expect(0, &["100"]).expect_no("standby"));
    let mut assert_refused = |reason: &str| {
        target.run(["FLUSHALL"]);
        let before = files();
        Run::of(&keep).expect(1, &[reason, "No backup was added or deleted"]);
        others.iter().for_each(|words| _ = Run::of(words).expect(1, &[reason, "--allow-partial"]));
        assert!(files() == before && target.get::<u64>("DBSIZE") == 0);
        for words in &others {
            Run::of(&[&words[..], &["--allow-partial"]].concat()).expect(0, &[reason]);
            Run::of(&["restore", "--verify-only", "--from", &file]).expect(1, &["is intact"]);
        }
        assert_incomplete(&file, &to);
    };

    pair.link.set_up(false);
    eventually("the error", || {
        pair.regions[WEST].nodes.status(1).is_some_and(|it| it["standby"]["error"].is_string())
    });
    assert_refused("its link is down");
    pair.link.set_up(true);
    pair.assert_equal(WEST);

    // A standby receives its writes as records, not as commands.
    east.run([format!("SET large {}", "v".repeat(2 << 20))]);
    pair.assert_equal(WEST);
    std::thread::scope(|scope| {
        let copy = scope.spawn(|| migrate(&from, &to, &["--replace", "--rate=1"]));
        eventually("the end of the copy", || {
            east.run(["SET key:0 0"]);
            copy.is_finished()
        });
        copy.join().expect("no panic").expect(1, &["during the copy, which the target may lack"]);
    });

    west.run(["CONFIG SET maxmemory-policy allkeys-lru memory.max_items 50"]);
    east.run((0..100).map(|i| format!("SET more:{i} {i}")));
    eventually("evictions", || pair.regions[WEST].status()["groups"]["partial"].as_u64() > Some(0));
    let began = crabcache_common::clock::boot_millis();
    eventually("the standby catches up", || {
        let passed = crabcache_common::clock::boot_millis() - began;
        pair.regions[WEST].status()["lag_ms"].as_u64().is_some_and(|lag| lag < passed)
    });
    assert_refused("with evicted keys");
    Run::of(&[&keep[..], &["--retry-for=1m"]].concat()).expect(1, &[]).expect_no("retrying");
}

#[test]
fn writes_to_pinned_databases_are_noticed_on_both_sides() {
    let pair = Pair::following(single(&[]), single(&[]));
    let (mut east, (_node, to, _)) = (pair.regions[EAST].connect(), start_node(&[]));
    let large = format!("SET large {}", "v".repeat(1 << 20));
    east.run(["SELECT 16", &large, "SELECT 3", &large, "SET key 1"]);
    pair.assert_equal(WEST);
    for nodes in pair.regions.each_ref().map(|region| &region.nodes) {
        for (port, option, code) in [
            (nodes.port(1), "--match=*", 1),
            (nodes.standalone_port(1), "--match=*", 1),
            (nodes.port(1), "--db=3", 1),
            (nodes.port(1), "--db=16", 0),
        ] {
            let options = ["--replace", "--rate=1", option];
            std::thread::scope(|scope| {
                let copy = scope.spawn(|| migrate(&port.to_string(), &to, &options));
                eventually("the end of the copy", || {
                    east.run(["SET key 1"]);
                    copy.is_finished()
                });
                let text = if code == 0 { "copied" } else { "which the target may lack" };
                copy.join().expect("no panic").expect(code, &[text]);
            });
        }
    }
}

#[test]
fn only_a_plain_backup_accepts_a_superseded_cluster() {
    let pair = Pair::following(single(&[]), single(&[]));
    pair.link.set_up(false);
    pair.until("crabcache standby promote --accept-data-loss --flush 0 -a west:7001", "");
    pair.link.set_up(true);
    pair.regions[EAST].until_finding("standby_promoted");
    let (dir, (_node, to, _)) = (tempfile::tempdir().expect("a directory"), start_node(&[]));
    let from = pair.regions[EAST].nodes.port(1).to_string();
    let file = dir.path().join("file").display().to_string();
    let kept = dir.path().join("kept").display().to_string();
    for (words, code) in [
        (["backup", "--replace", "--to", &file], 0),
        (["backup", "--keep=1", "--to", &kept], 1),
        (["export", "--replace", "--rdb", &file], 1),
    ] {
        Run::of(&[&words[..], &["-a", &from]].concat()).expect(code, &["superseded cluster"]);
    }
    Run::of(&["restore", "--verify-only", "--from", &file]).expect(0, &["is complete"]);
    pair.until("crabcache backup --to east-backup -a east:7001", "superseded cluster");
    migrate(&from, &to, &[]).expect(1, &["superseded cluster", "--allow-partial"]);
}

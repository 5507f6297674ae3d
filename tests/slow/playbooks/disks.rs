//! Repairs for disks that have failed, are slow or fill up.

use super::{Single, fill, finding, until_finding};
use crate::stalls::{self, DATABASES, KEYS, move_databases};
use crate::synchronous::select;
use crabcache_common::clock::boot_millis;
use std::process::Command;
use testkit::disk::Disk;
use testkit::mount::Mount;
use testkit::nodes::answered;
use testkit::{dataset, eventually};

#[test]
fn a_failed_disk_is_replaced_after_a_drain() {
    let (mut nodes, disks) = stalls::start(&["wal.policy=sync"]);
    move_databases(&nodes, 3);
    let mut writer = select(&nodes, 3, "2");
    disks[2].hang();
    writer.send_command(&["SET", "unsynced", "v"]);
    until_finding(&nodes, 1, "log_failing", true);

    nodes.operate(1, &["drain", "3"]);
    nodes.kill(3);
    disks[2].heal();
    std::fs::remove_dir_all(nodes.folder(3).join("data")).expect("a data directory");
    nodes.start_one(3);
    nodes.operate(1, &["undrain", "3"]);
    nodes.until_well();
    move_databases(&nodes, 3);
    dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
}

/// The finding needs a minute of slow syncs.
#[test]
fn a_drain_moves_the_groups_away_from_a_slow_disk() {
    let (mut nodes, disks) = stalls::start(&["wal.policy=async", "wal.stall_timeout=0s"]);
    move_databases(&nodes, 3);
    let mut writer = select(&nodes, 1, "16");
    disks[2].delay(700, 0);
    eventually("the finding", || {
        assert_eq!(answered(&mut writer, &["SET", "late", "v"]), "+OK");
        finding(&nodes, 1, "disk_slow").flatten().is_some_and(|it| it["node"] == 3)
    });

    nodes.operate(1, &["drain", "3"]);
    nodes.kill(3);
    eventually("a write", || answered(&mut writer, &["APPEND", "late", ""]) == ":1");
    dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
}

/// Starts a node with its data in `directory`, behind the delays of `disk`.
fn start_on(disk: &Disk, directory: &tempfile::TempDir, settings: &[&str]) -> Single {
    let mut env = Command::new("env");
    env.args(disk.environment().iter().map(|(name, value)| format!("{name}={value}")));
    let directory = format!("data.dir={}", directory.path().display());
    let common = [&directory, "wal.stall_timeout=0s", "wal.segment_bytes=4MiB"];
    // A point of the history then spans most of a slow sync, and the finding needs 7.5 s.
    Single::start_through(env, "250", &[&common, settings].concat())
}

#[test]
fn writes_no_longer_wait_for_a_shared_disk_under_the_async_policy() {
    let (disk, directory) = (Disk::prepare(), tempfile::tempdir().expect("a directory"));
    let single = start_on(&disk, &directory, &["wal.policy=sync"]);
    let (mut client, mut writes) = (single.node.connect(), 0);
    disk.delay(600, 0);
    eventually("the finding", || {
        writes = client.number(&["INCR", "counter"]);
        single.reports("disk_slow")
    });

    drop(single);
    let single = start_on(&disk, &directory, &["wal.policy=async"]);
    disk.delay(u32::MAX, 0);
    assert_eq!(single.node.connect().number(&["INCR", "counter"]), writes + 1);
}

#[test]
fn a_lower_snapshot_rate_leaves_the_disk_to_the_log() {
    let (disk, directory) = (Disk::prepare(), tempfile::tempdir().expect("a directory"));
    let single = start_on(&disk, &directory, &["wal.policy=sync"]);
    let mut client = single.node.connect();
    fill(&mut client, 0..2000);
    disk.limit_bandwidth(1000);
    eventually("the finding", || {
        client.run(&["BGSAVE"]);
        client.number(&["INCR", "counter"]);
        single.reports("disk_slow")
    });

    drop(single);
    let single = start_on(&disk, &directory, &["wal.policy=sync", "wal.snapshot_rate=128KiB"]);
    let mut client = single.node.connect();
    // This snapshot takes 16 s, which is twice the time that the finding needs.
    let began = boot_millis();
    client.check(&["BGSAVE"], "+Background saving started\r\n");
    eventually("the end of the snapshot", || {
        client.number(&["INCR", "counter"]);
        assert!(!single.reports("disk_slow"));
        client.info("rdb_bgsave_in_progress") == 0
    });
    assert!(boot_millis() - began > 12_000);
}

#[test]
fn a_snapshot_fits_after_files_are_deleted_or_the_disk_is_enlarged() {
    let Some(mount) = Mount::new("size=16m") else { return };
    let data = mount.path().join("data");
    let single = Single::start(&[&format!("data.dir={}", data.display())]);
    let mut client = single.node.connect();
    fill(&mut client, 0..4000);
    for file in [mount.path().join("other"), data.join("snapshots/old.damaged")] {
        std::fs::write(&file, vec![1; 10 << 20]).expect("space for the file");
        fill(&mut client, 0..7000);
        single.until_finding("disk_full", true);
        std::fs::remove_file(&file).expect("a file");
        single.until_finding("disk_full", false);
    }

    fill(&mut client, 0..20_000);
    single.until_finding("disk_full", true);
    assert!(answered(&mut client, &["SAVE"]).starts_with("-ERR"));
    single.until_finding("snapshot_failed", true);
    let mut resize = Command::new("mount");
    assert!(resize.args(["-o", "remount,size=64m"]).arg(mount.path()).status().unwrap().success());
    single.until_finding("disk_full", false);
    client.check(&["SAVE"], "+OK\r\n");
    single.until_finding("snapshot_failed", false);
}

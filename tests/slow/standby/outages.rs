//! The outages that a standby is for: an active cluster that returns with older data, power cuts,
//! and a link that works in one direction.

use super::pair::{EAST, Pair, Region, STATUS_EAST, STATUS_WEST, WEST, single};
use super::{DISCARD_EAST, DISCARD_WEST, PREVIEW, PROMOTE, assert_read_only, write};
use crate::rollback::assert_equal;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use testkit::eventually;

const DETACH_EAST: &str = "crabcache standby detach -a east:7001";
const DETACH_WEST: &str = "crabcache standby detach -a west:7001";
const KEEP_WEST: &str = "crabcache standby promote --accept-data-loss -a west:7001";

fn set_keys(region: &Region, numbers: Range<usize>) {
    region.connect().run(numbers.map(|i| format!("SET key:{i} {i}")));
}

fn cut_power(pair: &mut Pair, region: usize) {
    (1..=3).for_each(|node| pair.regions[region].nodes.signal(node, "KILL"));
    (1..=3).for_each(|node| pair.regions[region].nodes.kill(node));
}

fn restore_power(pair: &mut Pair, region: usize) {
    (1..=3).for_each(|node| pair.start_node(region, node, &[]));
    eventually("a running node", || pair.regions[region].nodes.status(1).is_some());
}

fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp").success());
}

#[test]
fn an_active_cluster_that_returns_from_a_snapshot_does_not_erase_later_writes() {
    let mut pair = Pair::following(Region::new(3, 3, &["wal.policy=none"]), single(&[]));
    set_keys(&pair.regions[EAST], 0..2000);
    (1..=3).for_each(|node| pair.regions[EAST].nodes.client(node).check(&["SAVE"], "+OK\r\n"));
    set_keys(&pair.regions[EAST], 2000..10_000);
    pair.assert_equal(WEST);
    let kept = pair.regions[WEST].contents();
    cut_power(&mut pair, EAST);
    restore_power(&mut pair, EAST);
    pair.regions[EAST].nodes.until_well();
    pair.regions[WEST].until_finding("standby_diverged");
    eventually("the preview of both sides", || {
        let keys = &pair.regions[WEST].status()["diverged_keys"];
        keys["here"].as_u64().zip(keys["peer"].as_u64()).is_some_and(|(own, its)| own == its + 8000)
    });
    pair.refuses(STATUS_WEST, "in the same groups of the peer");
    pair.refuses("crabcache standby switchover -a west:7001", "not following");
    pair.refuses(KEEP_WEST, "stop the other one first");
    assert_equal(&kept, &pair.regions[WEST].contents());

    cut_power(&mut pair, EAST);
    pair.until(KEEP_WEST, "now active");
    restore_power(&mut pair, EAST);
    pair.regions[EAST].until_finding("standby_promoted");
    pair.until(DISCARD_EAST, "standby");
    pair.assert_equal(EAST);
    assert_equal(&kept, &pair.regions[EAST].contents());
}

#[test]
fn finished_jobs_do_not_return_to_the_standby_from_a_snapshot() {
    let mut pair = Pair::following(single(&["wal.policy=none"]), single(&[]));
    pair.regions[EAST].connect().run(["SELECT 16", "RPUSH jobs a b", "SAVE", "LPOP jobs 2"]);
    pair.assert_equal(WEST);
    pair.regions[EAST].nodes.kill(1);
    pair.start_node(EAST, 1, &[]);
    eventually("the preview", || pair.run(STATUS_WEST).1.contains("0 keys here, 1 in the same"));
    pair.refuses(STATUS_EAST, "1 key here, 0 in the same");
    assert!(pair.regions[WEST].contents().is_empty());
}

#[test]
fn a_restored_directory_does_not_replace_the_standby_when_it_reuses_its_positions() {
    let mut pair = Pair::following(single(&["wal.policy=sync"]), single(&["wal.policy=sync"]));
    let restart = |pair: &mut Pair, region: usize, meanwhile: &dyn Fn()| {
        pair.regions[region].nodes.stop(1);
        meanwhile();
        pair.start_node(region, 1, &[]);
        pair.regions[region].nodes.until_well();
    };
    let push = |pair: &Pair, word: &str, count: usize| {
        let mut client = pair.regions[EAST].connect();
        client.run(["SELECT 1"]);
        client.run((0..count).map(|i| format!("RPUSH list {word}{i}")));
    };
    let folder = pair.regions[EAST].nodes.folder(1);
    let (data, copy) = (folder.join("data"), folder.join("copy"));
    push(&pair, "old", 10);
    restart(&mut pair, EAST, &|| copy_directory(&data, &copy));
    push(&pair, "lost", 10);
    pair.assert_equal(WEST);
    let kept = pair.regions[WEST].contents();

    pair.link.set_up(false);
    restart(&mut pair, EAST, &|| {
        std::fs::remove_dir_all(&data).expect("a directory");
        copy_directory(&copy, &data);
    });
    push(&pair, "other", 100);
    // From here on, only its files can tell the two logs apart.
    restart(&mut pair, EAST, &|| {});
    pair.link.set_up(true);
    pair.regions[WEST].until_finding("standby_diverged");
    restart(&mut pair, WEST, &|| {});
    eventually("the preview", || pair.run(STATUS_WEST).1.contains("1 key here, 1 in the same"));
    eventually("the empty groups", || pair.regions[WEST].status()["groups"]["following"] == 1039);
    assert_equal(&kept, &pair.regions[WEST].contents());

    pair.until(DISCARD_WEST, "being replaced");
    pair.assert_equal(WEST);
}

#[test]
fn a_standby_follows_across_restarts_and_both_clusters_resume_after_a_switchover() {
    let mut pair = Pair::following(single(&["wal.policy=sync"]), single(&["wal.policy=sync"]));
    // Each restart gives the logs a new ID, and the standby lacks the last writes before it.
    for round in 0..2 {
        pair.assert_equal(WEST);
        pair.link.set_up(false);
        write(&pair.regions[EAST], round);
        pair.regions[EAST].nodes.stop(1);
        pair.start_node(EAST, 1, &[]);
        pair.regions[EAST].nodes.until_well();
        pair.link.set_up(true);
    }
    pair.assert_equal(WEST);
    pair.switch_to(WEST);
    write(&pair.regions[WEST], 2);
    pair.assert_equal(EAST);
    assert_eq!(pair.regions[EAST].status()["copies"], 0);
}

#[test]
fn a_standby_that_has_missed_a_failover_and_the_backlog_follows_by_itself() {
    let mut pair = Pair::following(Region::new(3, 3, &["standby.backlog=1MiB"]), single(&[]));
    write(&pair.regions[EAST], 0);
    pair.assert_equal(WEST);
    let copies = pair.regions[WEST].status()["copies"].as_u64();
    pair.link.set_up(false);
    pair.regions[EAST].nodes.kill(2);
    std::fs::remove_dir_all(pair.regions[EAST].nodes.folder(2).join("data/wal")).expect("a log");
    pair.start_node(EAST, 2, &[]);
    pair.regions[EAST].nodes.until_well();
    let value = "v".repeat(1000);
    pair.regions[EAST].connect().run((0..6000).map(|i| format!("SET key:{i} {value}")));
    pair.link.set_up(true);
    pair.assert_equal(WEST);
    assert!(pair.regions[WEST].status()["copies"].as_u64() > copies);
}

#[test]
fn a_standby_that_has_missed_a_rolling_restart_follows_by_itself() {
    let east = Region::new(3, 3, &["cluster.sync_databases=16", "wal.policy=sync"]);
    let mut pair = Pair::following(east, single(&[]));
    write(&pair.regions[EAST], 0);
    pair.assert_equal(WEST);
    pair.link.set_up(false);
    for node in 1..=3 {
        pair.regions[EAST].nodes.stop(node);
        pair.start_node(EAST, node, &[]);
        pair.regions[EAST].nodes.until_well();
    }
    write(&pair.regions[EAST], 1);
    pair.link.set_up(true);
    pair.assert_equal(WEST);
}

#[test]
fn a_promoted_cluster_supersedes_one_that_cannot_log_in_to_it() {
    let mut pair = Pair::following(single(&[]), single(&[]));
    pair.regions[WEST].pki.write("password", "outdated");
    pair.regions[WEST].connect().run(["CLIENT KILL USER standby"]);
    for (region, status) in [(WEST, STATUS_WEST), (EAST, STATUS_EAST)] {
        pair.regions[region].until_finding("standby_one_way");
        pair.refuses(status, "WRONGPASS");
    }
    pair.regions[EAST].nodes.kill(1);
    pair.until(PROMOTE, "now active");
    // The old cluster cannot be told either, as long as the user lacks this right.
    pair.link.set_up(false);
    pair.start_node(EAST, 1, &[]);
    pair.regions[EAST].nodes.until_well();
    pair.regions[EAST].connect().run(["ACL SETUSER standby -standby|change"]);
    pair.link.set_up(true);
    pair.regions[WEST].until_finding("standby_both_active");
    pair.refuses(STATUS_WEST, "both clusters accept writes");

    pair.regions[EAST].connect().run(["ACL SETUSER standby +standby|change"]);
    pair.regions[EAST].until_finding("standby_promoted");
    assert_read_only(&pair.regions[EAST]);
    assert!(pair.regions[WEST].is_ready_as("active"));
}

#[test]
fn a_cluster_that_was_formed_again_beside_an_active_one_is_reported_on_both() {
    let mut pair = Pair::following(single(&[]), single(&[]));
    pair.regions[WEST].nodes.kill(1);
    std::fs::remove_dir_all(pair.regions[WEST].nodes.folder(1).join("data")).expect("a directory");
    // The new cluster has no user for its peer yet, so only one direction works.
    pair.start_node(WEST, 1, &[]);
    pair.regions[WEST].nodes.until_well();
    pair.regions.iter().for_each(|region| region.until_finding("standby_both_active"));
    pair.set_up(WEST);
    pair.until(DISCARD_WEST, "standby");
    pair.until(STATUS_EAST, "active");
}

#[test]
fn a_detached_standby_is_promoted_only_once_that_leaves_its_peer_active() {
    let pair = Pair::following(single(&[]), single(&[]));
    pair.until(DETACH_WEST, "no longer");
    eventually("the problem", || pair.run(STATUS_EAST).1.contains("was detached"));
    for line in [PREVIEW, PROMOTE] {
        pair.refuses(line, "run `crabcache standby detach` on it too");
    }
    assert_read_only(&pair.regions[WEST]);
    pair.until(DETACH_EAST, "no longer");
    pair.until(PROMOTE, "now active");
    for region in &pair.regions {
        write(region, 0);
        assert!(region.is_ready_as("active"));
    }
}

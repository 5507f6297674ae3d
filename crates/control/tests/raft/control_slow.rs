//! Control planes on slow disks and networks: they form, fail over and decide, only later. Knows no
//! wire and no data.

use crate::control_world;

use cluster::slot::Group;
use control_world::{PATIENCE, World, node};
use crabcache_common::clock::monotonic_nanos;
use crabcache_control::control::{BadDisk, Published, Store};
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

const ALL: [u64; 3] = [1, 2, 3];

/// Three nodes whose disks take so long for a sync, so far from each other; their disks, and how
/// long it took them to become a cluster once all had started.
fn slow(sync_ms: u64, round_trip_ms: u64) -> (World, Vec<BadDisk>, u64) {
    let mut world = World::new(3);
    world.network.set_delay(Duration::from_millis(round_trip_ms / 2));
    let disks = ALL.map(|number| {
        let disk = BadDisk::default();
        disk.sync_ms.store(sync_ms, Ordering::Relaxed);
        let store = Store::Bad(world.folder(number), disk.clone());
        world.start_with(number, |options| options.store = store);
        disk
    });
    // Each makes its store first, which takes some ten syncs, one node after the other.
    let begun = monotonic_nanos();
    for number in ALL {
        world.wait(number, "registered", |p| p.me.is_some() && p.leader.is_some());
    }
    (world, disks.into(), since(begun))
}

fn since(begun: u64) -> u64 {
    (monotonic_nanos() - begun) / 1_000_000
}

fn served_without(p: &Published, number: u64) -> bool {
    Group::all().all(|group| p.topology.owner(group).is_some_and(|o| o.number() != number))
}

#[test]
fn slow_disks_and_far_nodes_form_a_cluster_and_fail_over() {
    for (sync_ms, round_trip_ms) in [(0, 0), (200, 0), (0, 100), (200, 100)] {
        let what = format!("syncs of {sync_ms} ms, {round_trip_ms} ms away");
        form_and_fail_over(sync_ms, round_trip_ms, &what);
    }
}

/// Forms a cluster and stops its leader.
fn form_and_fail_over(sync_ms: u64, round_trip_ms: u64, what: &str) {
    let (mut world, _disks, formed_ms) = slow(sync_ms, round_trip_ms);
    let leader = world.leader(&ALL);
    let other = leader % 3 + 1;
    let begun = monotonic_nanos();
    world.stop(leader);
    let stopped_ms = since(begun);
    world.wait(other, "led by another", |p| p.leader.is_some_and(|l| l.number() != leader));
    let led_ms = since(begun);
    world.wait(other, "failed over", |p| served_without(p, leader));
    let failed_ms = since(begun);
    println!(
        "{what}: formed in {formed_ms} ms, stopped in {stopped_ms}, another leader in {led_ms}, \
         failed over in {failed_ms} ms"
    );
}

#[test]
fn a_leader_whose_disk_becomes_slow_is_followed_by_a_fast_one() {
    let (world, disks, _) = slow(0, 0);
    let leader = world.leader(&ALL);
    let other = leader % 3 + 1;
    let disk = &disks[usize::try_from(leader - 1).expect("small")];
    disk.sync_ms.store(3000, Ordering::Relaxed);
    // It learns so with the next entry, and what was asked of it is decided all the same.
    world.set_moves(other, 77);
    world.wait(other, "led by another", |p| p.leader.is_some_and(|l| l.number() != leader));
    disk.sync_ms.store(0, Ordering::Relaxed);
    world.all_know(&ALL, 77);
}

#[test]
fn one_slow_node_is_in_nobodys_way() {
    const SYNC_MS: u64 = 2000;
    let (world, disks, _) = slow(0, 0);
    let leader = world.leader(&ALL);
    let slow = leader % 3 + 1;
    disks[usize::try_from(slow - 1).expect("small")].sync_ms.store(SYNC_MS, Ordering::Relaxed);
    (1..=5).for_each(|moves| world.set_moves(leader, moves));
    let seen = world.published(slow).state.settings.moves_max;
    assert!(![4, 5].contains(&seen), "the others waited for the slow node");
    assert_eq!(world.leader(&ALL), leader);
    world.all_know(&ALL, 5);
}

#[test]
fn a_slow_disk_without_a_leader_does_not_keep_a_node_from_ending() {
    let (mut world, disks, _) = slow(0, 0);
    let leader = world.leader(&ALL);
    let last = leader % 3 + 1;
    // A node starts elections only while it hears a majority. So the third node keeps running, but
    // receives no vote requests, and every election fails.
    world.network.cut(node(last), node(last % 3 + 1));
    world.stop(leader);
    disks[usize::try_from(last - 1).expect("small")].sync_ms.store(600, Ordering::Relaxed);
    world.wait(last, "without a leader", |p| p.leader.is_none());
    let (stopped, has_stopped) = mpsc::channel();
    thread::spawn(move || {
        world.stop(last);
        stopped.send(())
    });
    has_stopped.recv_timeout(PATIENCE).expect("a node that stops");
}

//! Clusters that form from the disks of an earlier one, which was stopped in the middle of faults.

use super::disk::Disk;
use super::process::Process;
use super::seeds::{run_seeds, seeds};
use super::world::{World, id, registration};
use cluster::control::{
    ControlCommand, Founding, HeldGroup, HistoryId, Holdings, Origin, SeedData, Settings,
};
use cluster::node::ClusterId;
use std::panic::catch_unwind;

const SEEDS: u64 = 9;

#[test]
fn new_cluster_keeps_the_most_complete_copies() {
    run_seeds(seeds(SEEDS), |seed| run(seed, |_| {}));
}

#[test]
fn ignoring_what_nodes_hold_is_noticed() {
    assert!(catch_unwind(|| run(0, |held| held.clear())).is_err());
}

#[test]
fn ignoring_which_copy_is_newest_is_noticed() {
    let level: Mutant = |held| held.iter_mut().for_each(|it| (it.epoch.0, it.seq.0) = (1000, 1));
    assert!((2..SEEDS).step_by(3).any(|seed| catch_unwind(|| run(seed, level)).is_err()));
}

/// Falsifies what the forming cluster knows about a seed's groups.
type Mutant = fn(&mut Vec<HeldGroup>);

/// The complete copies of each running node after more faults and writes.
fn disks_after(world: &mut World, ms: u64) -> Vec<Disk> {
    let end = world.now.after(ms);
    while world.now < end {
        world.step_faults();
        world.step(true);
    }
    world.processes.values().map(Process::disk).collect()
}

fn run(seed: u64, mutant: Mutant) {
    let mut earlier = World::new(seed);
    earlier.form();
    let stale = disks_after(&mut earlier, 2_000).swap_remove(0);
    let mut disks = disks_after(&mut earlier, 3_000);
    match seed % 3 {
        0 => disks = vec![Disk::default(), Disk::default(), disks.swap_remove(0)],
        1 => disks = vec![disks.swap_remove(0); 3],
        _ => disks.splice(..1, [stale, Disk::default()]).for_each(drop),
    }

    let mut world = World::new(seed);
    form(&mut world, &disks, mutant);
    while !world.is_well() {
        assert!(world.now.0 < 20_000, "not replicated: {}", world.ailment());
        world.step(false);
    }
    for &group in &world.groups {
        let best = disks.iter().max_by_key(|disk| disk.replica(group).position).unwrap();
        for member in &world.raft.state().group(group).in_sync {
            let (process, best) = (&world.processes[&member.node], best.replica(group));
            assert_eq!(process.keys(group), best.keys, "{group:?} on {member:?}");
            assert!(process.position(group).unwrap().epoch > best.position.epoch);
        }
    }
    world.run_faults();
}

fn form(world: &mut World, disks: &[Disk], mutant: Mutant) {
    let seed = |(number, disk): (u64, &Disk)| {
        let held = |&group| {
            let at = disk.replica(group).position;
            HeldGroup { group, epoch: at.epoch, seq: at.seq, is_complete: true }
        };
        let mut groups = disk.0.keys().map(held).collect();
        mutant(&mut groups);
        let holdings = Holdings { origin: Origin::Cluster(HistoryId::from_random(2)), groups };
        let node = registration(id(number), number, !disk.0.is_empty());
        (node, SeedData { holdings, ..SeedData::default() })
    };
    let settings = Settings {
        lost_group_after_ms: 2_000,
        down_to_lost_ms: 4_000,
        moves_max: 1024,
        ..Settings::default()
    };
    let seeds = (1..).zip(disks).map(seed).collect();
    let founding = Founding::new(ClusterId(1), HistoryId::from_random(3), settings, seeds);
    world.commit(&ControlCommand::Found(Box::new(founding.unwrap())));
    for (number, disk) in (1..).zip(disks) {
        let me = world.raft.state().member(id(number)).unwrap();
        world.start(me, disk);
    }
    world.raft.leader = Some(id(1));
    world.key_next = 1 << 32;
}

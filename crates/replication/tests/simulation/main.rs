//! Whole clusters from a seed. The control state, the planner, failure detection, the replication
//! driver and the engine are real; the network, the disks and Raft are simulated.
//! `CRABCACHE_SEEDS=n` runs more seeds, and `CRABCACHE_SEED=x` repeats one with a trace. With both,
//! the run has `n` seeds from `x` on.

#![allow(clippy::unwrap_used)]

mod absences;
mod checks;
mod data_plane;
mod disk;
mod existing_data;
mod faults;
mod host;
mod network;
mod partial_faults;
mod process;
mod raft;
mod scenarios;
mod seeds;
mod world;

use seeds::{run_seeds, seeds};
use world::World;

/// Seeds of a run at full length.
const SEEDS: u64 = 40;

// Two tests, so that two cores share the seeds.
#[test]
fn clusters_survive_faults_with_even_seeds() {
    survive(0);
}

#[test]
fn clusters_survive_faults_with_odd_seeds() {
    survive(1);
}

fn survive(parity: u64) {
    let (mut writes, mut lost, mut moves) = (0, 0, 0);
    let seeds = seeds(SEEDS).filter(|seed| seed % 2 == parity);
    run_seeds(seeds, |seed| {
        let mut world = World::new(seed);
        world.run();
        assert!(world.checks.acked() > 0, "nothing happened");
        writes += world.checks.acked();
        lost += world.checks.lost();
        moves += world.checks.epochs();
    });
    println!("{writes} acknowledged writes, {lost} lost as documented, {moves} epochs");
    assert!(writes == 0 || moves > 0, "no primary has changed");
}

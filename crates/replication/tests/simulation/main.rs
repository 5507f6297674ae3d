//! Whole clusters from a seed. The control state, the planner, failure detection, the replication
//! driver and the engine are real; the network, the disks and Raft are simulated.
//! `CRABCACHE_SEEDS=n` runs more seeds, and `CRABCACHE_SEED=x` repeats one.

#![allow(clippy::unwrap_used)]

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
mod world;

use testkit::{number, scaled};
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
    if let Some(seed) = number("CRABCACHE_SEED") {
        if seed % 2 == parity {
            run(seed);
        }
        return;
    }
    let (mut writes, mut lost, mut moves) = (0, 0, 0);
    for seed in (parity..number("CRABCACHE_SEEDS").unwrap_or(scaled(SEEDS)).max(2)).step_by(2) {
        let ran = std::panic::catch_unwind(|| {
            let mut world = World::new(seed);
            world.run();
            (world.checks.acked(), world.checks.lost(), world.checks.epochs())
        });
        match ran {
            Ok((acked, excused, epochs)) => {
                writes += acked;
                lost += excused;
                moves += epochs;
            }
            Err(_) => panic!("CRABCACHE_SEED={seed} repeats it"),
        }
    }
    println!("{writes} acknowledged writes, {lost} lost as documented, {moves} epochs");
    assert!(writes > 0 && moves > 0, "nothing happened");
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    world.tells = true;
    world.run();
    println!("{} acknowledged, {} lost", world.checks.acked(), world.checks.lost());
}

//! Whole clusters from a seed: real control state, planner, liveness and replication over a
//! network, a Raft log and an engine that are only pretended. `CRABCACHE_SEEDS=n` runs more seeds,
//! `CRABCACHE_SEED=x` repeats one.
//!
//! Rules that were broken on purpose, and which check said so within 100 seeds:
//!
//! | Broken | Seen as |
//! |---|---|
//! | a failover takes any complete copy, not the one farthest on | it lags behind another |
//! | no fence at a hand-over | the primary acknowledged after its hand-over |
//! | a hand-over before the next primary has everything | its primary lacks a write |
//! | Expand without a look at the incarnation | one that is over enters (seed 72) |
//! | Expand of a copy that is not complete | one enters without a copy |
//! | a node that comes back empty stays in sync | it came back with nothing |
//! | a digest that differs is not minded | copies differ |
//! | a record that could not be applied counts | copies differ |
//! | a lease that never ends | acknowledged too late |
//! | a copy of a group without emptying it first | not well again |
//! | records from one behind the right one on | not well again |
//! | a copy of another epoch is continued | not well again |
//! | a deposed primary is not stopped | not well again |
//! | who is to lead and has lost its copy begins with nothing | its primary lacks a write |
//!
//! Not seen, for another rule covers it in asynchronous mode: changes without compare-and-set of
//! the version (the primary and the holders are compared too), records of another epoch than the
//! replica's (no primary sends any that would fit), a lease that counts from the answer or from an
//! entry not applied yet (shorter than what the check allows a deposed primary).

#![allow(clippy::unwrap_used)]

mod checks;
mod engine;
mod existing_data;
mod faults;
mod process;
mod raft;
mod world;

use testkit::{number, scaled};
use world::World;

/// Seeds of a run at full length.
const SEEDS: u64 = 80;

// Two tests, so that two cores share the seeds.
#[test]
fn clusters_survive_faults_with_even_seeds() {
    survive(0);
}

#[test]
fn clusters_survive_faults_with_odd_seeds() {
    survive(1);
}

/// With this seed the only voter is isolated, and takes over from nodes that have later writes.
#[test]
fn an_isolated_only_voter_takes_over() {
    World::new(534).run();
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

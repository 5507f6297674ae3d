//! Nodes with disks that are away for a long time, and return one after the other.

use super::scenarios::{check, check_mutants};
use super::seeds::{run_seeds, seeds};
use super::world::{World, id, pinned_group};
use cluster::control::Settings;
use cluster::mutant::Mutant;
use cluster::node::NodeId;
use cluster::time::Millis;
use std::ops::Range;

/// Seeds of a run at full length.
const SEEDS: u64 = 12;

/// A failover may lose the writes of so long before a crash: until a replica leaves the in-sync
/// set, with some time for the proposal.
const AT_RISK_MS: u64 = 1_000;

/// For an absence that the test ends itself.
const FOREVER_MS: u64 = u64::MAX / 2;

impl World {
    fn with_disks(seed: u64, settings: Settings) -> World {
        let mut world = World::new(seed);
        (world.has_disks, world.errors_until) = (true, Millis(0));
        world.form_with(5, settings);
        world.recover();
        world
    }

    /// Kills a node after `ms`, and returns the keys that were written shortly before.
    fn crash_after(&mut self, ms: u64, node: NodeId) -> Range<u64> {
        self.run_for(ms.saturating_sub(AT_RISK_MS));
        let first = self.key_next;
        self.run_for(ms.min(AT_RISK_MS));
        self.restart(node, FOREVER_MS, Some(0));
        first..self.key_next
    }

    /// Lets seconds or hours pass, of which only the first and the last moments are simulated.
    fn stay_away(&mut self) {
        self.run_for(1_300);
        let ms = [0, 40_000, 400_000, 10_000_000][self.below(4) as usize];
        self.now = self.now.after(ms);
        self.run_for(1_000);
    }
}

/// Two of five nodes crash, together or one after the other.
fn two_nodes_are_away(seed: u64) {
    let mut settings = Settings::default();
    settings.fit_to_nodes(if seed.is_multiple_of(4) { 1 } else { 5 });
    let mut world = World::with_disks(seed, settings);
    // They share a group that clients write to.
    let group = world.below(world.groups.len() as u64) as usize;
    let mut away: Vec<NodeId> = world.holders(world.groups[group]).into_iter().map(id).collect();
    away.rotate_left(world.below(2) as usize);
    let mut at_risk = vec![world.crash_after(AT_RISK_MS + 200, away[0])];
    let gap_ms = [0, world.below(600), 1_500 + world.below(1_500)][world.below(3) as usize];
    at_risk.push(world.crash_after(gap_ms, away[1]));
    world.stay_away();
    let first = away[world.below(2) as usize];
    world.start_now(first);
    world.stay_away();
    world.recover();
    assert_eq!(world.checks.recreated, 0, "a group was given up");
    for key in world.checks.lost_keys() {
        assert!(at_risk.iter().any(|keys| keys.contains(key)), "{key} was on a disk and is lost");
    }
}

#[test]
fn no_absence_loses_what_a_disk_holds() {
    run_seeds(seeds(SEEDS), two_nodes_are_away);
    check_mutants(two_nodes_are_away, &[Mutant::TimeoutDiscardsDisks]);
}

#[test]
fn a_synchronous_primary_returns_at_once_with_an_uncommitted_write() {
    let scenario = |seed| {
        let mut settings = Settings::default();
        settings.fit_to_nodes(5);
        let (mut world, group) = (World::with_disks(seed, settings), pinned_group(1));
        world.run_for(500);
        let primary = id(world.holders(group)[0]);
        world.write(primary, group);
        world.restart(primary, 0, Some(0));
        world.recover();
    };
    check(scenario, &[Mutant::LongerLearnerIsChosen]);
}

#[test]
fn a_cache_that_is_given_up_restarts_empty_beside_a_stale_replica() {
    let scenario = |seed| {
        let mut settings = Settings::default();
        settings.set_lost_group_after_ms(Some(3_000));
        let mut world = World::with_disks(seed, settings);
        let group = world.groups[5];
        let [primary, stale] = world.holders(group)[..] else { panic!("two copies") };
        world.crash_after(1_000, id(stale));
        let written = world.crash_after(2_500, id(primary)).end;
        world.start_now(id(stale));
        world.run_for(7_000);
        let keys = world.processes[&id(world.holders(group)[0])].keys(group);
        assert!(keys.first() >= Some(&written), "{keys:?} includes keys before {written}");
    };
    check(scenario, &[Mutant::StaleReplicaTakesOver, Mutant::RecreationKeepsStaleReplica]);
}

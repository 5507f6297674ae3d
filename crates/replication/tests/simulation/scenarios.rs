//! One partial fault for each rule. Every scenario passes, and fails with a mutant of its rules.

use super::host::DiskState;
use super::network::Port;
use super::partial_faults::RECOVERY_MS_MAX;
use super::seeds::{is_traced, run_seeds, seeds};
use super::world::{World, id, pinned_group};
use cluster::control::ControlCommand;
use cluster::mutant::{ACTIVE, Mutant};
use cluster::node::Phase;
use cluster::slot::Group;
use std::panic::{RefUnwindSafe, catch_unwind};

const SEEDS: u64 = 2;
/// A mutant that depends on the order of events has to fail with one of this many seeds.
const MUTANT_SEEDS: u64 = 12;

pub(crate) fn check(scenario: impl Fn(u64) + RefUnwindSafe, mutants: &[Mutant]) {
    run_seeds(seeds(SEEDS), &scenario);
    check_mutants(scenario, mutants);
}

pub(crate) fn check_mutants(scenario: impl Fn(u64) + RefUnwindSafe, mutants: &[Mutant]) {
    // Release builds have no mutants.
    for &mutant in mutants.iter().filter(|_| cfg!(debug_assertions) && !is_traced()) {
        ACTIVE.set(Some(mutant));
        let is_noticed = (0..MUTANT_SEEDS).any(|seed| catch_unwind(|| scenario(seed)).is_err());
        ACTIVE.set(None);
        assert!(is_noticed, "{mutant:?} was not noticed");
    }
}

impl World {
    /// The primary of a group, and then its in-sync replicas.
    pub(crate) fn holders(&self, group: Group) -> Vec<u64> {
        let config = self.raft.state().group(group);
        let replicas = config.in_sync.iter().filter(|member| Some(**member) != config.primary);
        config.primary.iter().chain(replicas).map(|member| member.node.number()).collect()
    }

    fn break_link(&mut self, a: u64, b: u64, port: Port, percent: u64) {
        self.lose(a, b, port, percent);
        self.lose(b, a, port, percent);
    }

    /// Writes to a group until one write is acknowledged, which must take at most `ms`.
    fn check_group_serves_within(&mut self, entry: u64, group: Group, ms: u64) {
        let since = self.now;
        while self.served.get(&(id(entry), group)) <= Some(&since.after(50)) {
            assert!(self.now.since(since) < ms, "{:?}", self.raft.state().group(group));
            self.write(id(entry), group);
            self.run_for(20);
        }
    }
}

/// One replica lacks the last writes when the primary dies, and the other has a busy cache.
fn replica_is_behind_at_a_failover(seed: u64, database: u8) {
    let (mut world, group) = (World::healthy(seed, 3, 3), pinned_group(database));
    let [primary, ahead, behind] = world.holders(group)[..] else { panic!("three copies") };
    let state = world.raft.state();
    let is_cache = |it: &Group| state.group(*it).primary == state.member(id(ahead));
    let cache = Group::all().find(is_cache).unwrap();
    world.lose(primary, behind, Port::Data, 100);
    world.write(id(primary), group);
    for _ in 0..60 {
        (0..10).for_each(|_| world.write(id(ahead), cache));
        world.run_for(5);
    }
    world.restart(id(primary), 60_000, None);
    world.check_group_serves_within(behind, group, 1_500);
    world.run_for(1_000);
    assert!(!world.resyncs.contains(&(id(behind), group)), "the replica needed a full sync");
    let positions = [ahead, behind].map(|it| world.processes[&id(it)].position(group).unwrap());
    assert_eq!(positions[0].epoch, positions[1].epoch);
}

#[test]
fn a_synchronous_replica_catches_up_from_the_new_primary() {
    check(|seed| replica_is_behind_at_a_failover(seed, 16), &[Mutant::NoRecordsForSuccessor]);
}

#[test]
fn an_asynchronous_replica_catches_up_from_the_new_primary() {
    let mutants = [Mutant::NoRecordsForSuccessor, Mutant::NoAsyncCatchUp];
    check(|seed| replica_is_behind_at_a_failover(seed, 2), &mutants);
}

#[test]
fn replicas_behind_a_broken_link_are_rebuilt_and_a_drain_finishes() {
    let scenario = |seed| {
        let (mut world, group) = (World::healthy(seed, 3, 2), pinned_group(2));
        let [primary, replica] = world.holders(group)[..] else { panic!("two copies") };
        world.break_link(primary, replica, Port::Data, 100);
        world.check_serves_within(RECOVERY_MS_MAX);
        world.run_for(5_000);
        world.groups.iter().for_each(|it| assert_eq!(world.holders(*it).len(), 2, "{it:?}"));
        let node = id(primary);
        world.commit(&ControlCommand::SetPhase { node, phase: Phase::Draining, at: None });
        world.run_for(20_000);
        let left = world.raft.state().groups_with_pinned().find(|(_, it)| it.is_holder(node));
        assert_eq!(left, None);
        world.recover();
        assert_eq!(world.checks.lost(), 0);
    };
    check(
        scenario,
        &[Mutant::PlacementIgnoresLinks, Mutant::ReadyWithBrokenLink, Mutant::NoRelayedHandover],
    );
}

#[test]
fn a_primary_whose_data_port_loses_most_packets_is_replaced() {
    let scenario = |seed| {
        let mut world = World::healthy(seed, 3, 2);
        let primary = world.holders(pinned_group(16))[0];
        (1..=3)
            .filter(|it| *it != primary)
            .for_each(|it| world.break_link(primary, it, Port::Data, 70));
        world.check_serves_within(RECOVERY_MS_MAX);
        world.recover();
    };
    check(scenario, &[Mutant::AnyReplyProvesLink]);
}

#[test]
fn a_primary_whose_links_fail_one_after_the_other_is_replaced() {
    let scenario = |seed| {
        let (mut world, group) = (World::healthy(seed, 3, 2), pinned_group(16));
        let [primary, first, second] = world.holders(group)[..] else { panic!("three copies") };
        world.break_link(primary, first, Port::Data, 100);
        world.run_for(2_000);
        world.break_link(primary, second, Port::Data, 100);
        world.check_group_serves_within(second, group, RECOVERY_MS_MAX);
        world.recover();
    };
    check(scenario, &[Mutant::CutOffPrimaryStays]);
}

#[test]
fn the_majority_of_a_split_data_plane_takes_over() {
    let scenario = |seed| {
        let mut world = World::healthy(seed, 5, 2);
        for (a, b) in [1, 2].into_iter().flat_map(|a| [3, 4, 5].map(|b| (a, b))) {
            world.break_link(a, b, Port::Data, 100);
        }
        world.check_serves_within(RECOVERY_MS_MAX);
    };
    check(scenario, &[Mutant::MinorityRemovesReplicas]);
}

#[test]
fn a_leader_with_broken_links_is_replaced() {
    let scenario = |seed| {
        let mut world = World::healthy(seed, 5, 2);
        [4, 5].into_iter().for_each(|node| world.break_link(1, node, Port::Control, 100));
        // The two nodes miss this entry.
        world.commit(&ControlCommand::PlaceDatabase {
            group: pinned_group(1),
            primary: Some(id(2)),
        });
        world.run_for(8_000);
        for process in world.processes.values() {
            assert!(process.liveness.lease_ok(world.now) && process.published.down.is_empty());
        }
        world.recover();
        assert_eq!(world.checks.recreated, 0);
    };
    check(scenario, &[Mutant::LeaderIsNeverChallenged]);
}

#[test]
fn no_timeout_gives_up_the_data_of_nodes_that_still_run() {
    let scenario = |seed| {
        let mut world = World::healthy(seed, 5, 2);
        let group = world.groups[5];
        world.holders(group).into_iter().for_each(|node| world.set_disk(node, DiskState::Full));
        world.run_for(10_000);
        world.recover();
        assert_eq!(world.checks.recreated, 0);
    };
    check(scenario, &[Mutant::LeaselessIsGone]);
}

#[test]
fn a_long_script_does_not_delay_the_failover_of_a_synchronous_database() {
    let scenario = |seed| {
        let (mut world, group) = (World::healthy(seed, 3, 2), pinned_group(16));
        let [primary, busy, idle] = world.holders(group)[..] else { panic!("three copies") };
        let process = &world.processes[&id(busy)];
        process.host().held.borrow_mut().insert(process.engine().shard_of_group(group));
        world.happens(&[id(busy)], world.now.after(60_000));
        world.restart(id(primary), 60_000, None);
        world.run_for(1_500);
        assert_eq!(world.holders(group)[0], idle);
    };
    check(scenario, &[Mutant::BusyReplicaBlocksSync]);
}

#[test]
fn a_long_script_does_not_delay_the_failover_of_other_shards() {
    let scenario = |seed| {
        let (mut world, group) = (World::healthy(seed, 3, 2), pinned_group(2));
        let [primary, replica] = world.holders(group)[..] else { panic!("two copies") };
        world.processes[&id(replica)].host().held.borrow_mut().extend([0, 1]);
        world.restart(id(primary), 60_000, None);
        world.check_group_serves_within(replica, group, 1_500);
    };
    check(scenario, &[]);
}

#[test]
fn a_learner_takes_over_from_a_primary_whose_disk_is_full() {
    let scenario = |seed| {
        let (mut world, group) = (World::healthy(seed, 3, 2), pinned_group(2));
        let [primary, replica] = world.holders(group)[..] else { panic!("two copies") };
        world.restart(id(replica), 2_000, Some(0));
        world.run_for(1_900);
        world.set_disk(primary, DiskState::Full);
        world.check_group_serves_within(replica, group, RECOVERY_MS_MAX);
        world.recover();
    };
    check(scenario, &[Mutant::CaughtUpIsIgnored]);
}

/// Breaks these links on both ports, and fills the log's disk on one node. Node 1 is the leader.
fn partition(seed: u64, nodes: u64, links: &[(u64, u64)], full: Option<u64>) {
    let mut world = World::healthy(seed, nodes, 2);
    for &(a, b) in links {
        [Port::Control, Port::Data].into_iter().for_each(|port| world.break_link(a, b, port, 100));
    }
    full.into_iter().for_each(|node| world.set_disk(node, DiskState::LogFull));
    world.check_serves_within(RECOVERY_MS_MAX);
    world.recover();
}

#[test]
fn nodes_with_leases_from_different_voters_notice_their_broken_link() {
    let links = [(1, 2), (1, 3), (2, 4), (2, 5), (3, 4)];
    check(|seed| partition(seed, 5, &links, None), &[Mutant::UnheardVotersRefuse]);
}

#[test]
fn a_primary_keeps_its_successors_in_sync_while_the_leader_changes() {
    let links = [(1, 4), (1, 5), (2, 3), (3, 5)];
    check(|seed| partition(seed, 5, &links, None), &[Mutant::PartitionedRemovesReplicas]);
}

#[test]
fn a_primary_with_a_full_disk_and_a_broken_link_is_replaced() {
    let mutants = [Mutant::FailedLogRemovesReplicas, Mutant::WithdrawnSuspectsSilent];
    check(|seed| partition(seed, 3, &[(1, 3)], Some(1 + seed % 2 * 2)), &mutants);
}

#[test]
fn groups_fail_over_one_by_one_from_a_full_node_that_cannot_withdraw() {
    let links = [(1, 5), (3, 5), (4, 5)];
    check(|seed| partition(seed, 5, &links, Some(4)), &[Mutant::FailingPrimaryStays]);
}

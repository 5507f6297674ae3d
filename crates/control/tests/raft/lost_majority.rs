//! Recovery from a lost majority: several survivors, learners, restarts, and old members that
//! return.

use crate::control_world::{World, address, node, steady};
use cluster::node::ClusterId;
use crabcache_control::control::{Recovered, StartError};
use testkit::eventually;

/// Repeats the request until it has a final result.
fn recover(world: &World, asked: u64, without: &[u64]) -> Recovered {
    let (control, mut result) = (world.control(asked), Ok(None));
    eventually("a final result", || {
        let without = without.iter().copied().map(node).collect();
        result = world.runtime.block_on(control.recover_majority(without, true));
        !result.as_ref().is_err_and(|error| error.contains("safely try again"))
    });
    result
}

#[test]
fn survivors_continue_from_the_newest_log_whichever_is_asked() {
    let mut world = World::formed_with(5, steady());
    world.stop(4);
    world.set_moves(5, 7);
    world.all_know(&[5], 7);
    assert!(recover(&world, 5, &[4]).is_err_and(|error| error.contains("nothing to recover")));
    [1, 2, 3, 5].into_iter().for_each(|number| world.stop(number));
    [4, 5].into_iter().for_each(|number| world.start(number));
    assert!(recover(&world, 4, &[1, 2, 3, 5]).is_err_and(|error| error.contains("working member")));
    assert!(recover(&world, 4, &[1, 2, 3, 9]).is_err_and(|error| error.contains("unknown node 9")));
    recover(&world, 4, &[1, 2, 3]).expect("a recovery");
    // The other survivor may not have the new state yet.
    world.stop(5);
    world.start(5);
    world.wait(4, "recovered", |p| p.me.is_some() && p.state.is_excluded(node(1)));
    world.all_know(&[4, 5], 7);
    assert_eq!(recover(&world, 4, &[1, 2, 3]), Ok(None));
    world.set_moves(4, 8);
    world.all_know(&[4, 5], 8);
}

#[test]
fn running_survivors_are_not_down_and_keep_their_groups() {
    let mut world = World::formed_with(5, steady());
    (1..=3).for_each(|number| world.stop(number));
    eventually("a census", || [4, 5].iter().all(|id| world.control(*id).census().is_some()));
    world.wait(4, "aware of the stopped nodes", |p| p.down == [1, 2, 3].map(node).into());
    let before = world.published(4).state.clone();
    let is_lost = |id: cluster::node::NodeId| id.number() <= 3;
    let lost =
        before.groups_with_pinned().filter(|(_, config)| config.nodes().all(is_lost)).count();
    recover(&world, 5, &[1, 2, 3]).expect("a recovery");
    eventually("leases", || [4, 5].iter().all(|id| world.control(*id).lease_ok()));
    world.set_moves(5, 7);
    assert_eq!(world.published(5).state.groups_lost, lost as u64);
}

#[test]
fn a_learner_recovers_and_the_cluster_can_be_recovered_again() {
    let mut world = World::formed_with(2, steady());
    for _ in 0..2 {
        for number in [1, 2] {
            world.wait(number, "led by one voter", |p| p.me.is_some() && p.voters.len() == 1);
        }
        let voter = world.published(1).voters.first().expect("a voter").number();
        world.stop(voter);
        world.wipe(voter);
        recover(&world, 3 - voter, &[voter]).expect("a recovery");
        // Deleting only the Raft store must not cost a node its data.
        world.start(voter);
        world.wait(voter, "refused", |p| p.trouble.iter().any(|it| it.contains("files are kept")));
        world.stop(voter);
        assert!(matches!(world.try_start_with(voter, |_| {}), Err(StartError::Fenced)));
        world.wipe(voter);
        world.start_with(voter, |options| options.restored = false);
        world.wait(voter, "a member again", |p| p.me.is_some());
    }
}

#[test]
fn a_running_old_majority_is_fenced_when_the_partition_heals() {
    let mut world = World::formed_with(3, steady());
    world.network.isolate(node(3), &[node(1), node(2)]);
    recover(&world, 3, &[1, 2]).expect("a recovery");
    world.set_moves(3, 7);
    world.set_moves(1, 9);
    world.network.heal();
    for number in [1, 2] {
        world.wait(number, "fenced", |p| p.must_end.is_some());
        assert!(!world.control(number).lease_ok());
        assert!(world.published(number).state.member(node(number)).is_some(), "it keeps its data");
    }
    assert_eq!(world.published(3).state.settings.moves_max, 7);
    (1..=3).for_each(|number| world.stop(number));
    assert!(matches!(world.try_start_with(1, |_| {}), Err(StartError::Fenced)));
}

#[test]
fn a_recovered_node_of_an_earlier_history_fences_no_member_of_a_new_cluster() {
    let mut world = World::new(3);
    world.settings = steady();
    // Clusters with the same certificate authority have the same ID.
    let start = |world: &mut World, number| {
        world.start_with(number, |options| {
            options.cluster = Some(ClusterId(7));
        });
    };
    let until_member = |world: &World, number| {
        world.wait(number, "registered or fenced", |p| p.me.is_some() || p.must_end.is_some());
        assert_eq!(world.published(number).must_end, None);
    };
    (1..=3).for_each(|number| start(&mut world, number));
    (1..=3).for_each(|number| until_member(&world, number));
    (1..=2).for_each(|number| world.stop(number));
    recover(&world, 3, &[1, 2]).expect("a recovery");
    world.stop(3);
    for number in 1..=2 {
        world.wipe(number);
        start(&mut world, number);
        world.control(number).form_without(vec![address(3)]).expect("it runs");
    }
    (1..=2).for_each(|number| until_member(&world, number));

    world.stop(1);
    start(&mut world, 3);
    until_member(&world, 3);
    start(&mut world, 1);
    until_member(&world, 1);
}

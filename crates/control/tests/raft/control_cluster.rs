//! Control planes that form, lose and find each other: good days and bad ones. Knows no wire and no
//! data.

use crate::control_world;

use cluster::control::{ControlCommand, Outcome, Settings};
use cluster::node::Phase;
use cluster::slot::Group;
use control_world::{World, decided, node};
use crabcache_control::control::{ControlError, Published, Store};
use std::path::Path;
use std::time::Duration;

fn without(p: &Published, number: u64) -> bool {
    Group::all().all(|group| p.topology.owner(group).is_some_and(|o| o.number() != number))
}

fn with_moves(moves_max: u16) -> ControlCommand {
    let settings = Settings { moves_max, ..Settings::default() };
    ControlCommand::Settings { settings, at: None }
}

#[test]
fn three_blank_nodes_form_one_cluster() {
    let world = World::formed(3);
    let first = world.published(1);
    assert!(Group::all().all(|group| first.topology.owner(group).is_some()));
    for number in 2..=3 {
        world.wait(number, "the same", |p| p.state.cluster == first.state.cluster);
    }
    assert_eq!(first.state.voters().count(), 3);
    // From any node, whoever leads.
    (1..=3).for_each(|number| sees_what_it_asked_for(&world, number));
}

/// A node sees its own decision as soon as it has the result.
fn sees_what_it_asked_for(world: &World, number: u16) {
    world.set_moves(number.into(), 10 * number);
    assert_eq!(world.published(number.into()).state.settings.moves_max, 10 * number);
}

#[test]
fn a_dead_leader_is_replaced_and_so_is_a_dead_primary() {
    let mut world = World::formed(3);
    let dead = world.leader(&[1, 2, 3]);
    let alive: Vec<u64> = (1..=3).filter(|number| *number != dead).collect();
    assert!(!without(&world.published(alive[0]), dead));
    world.stop(dead);
    for &number in &alive {
        world.wait(number, "failed over", |p| without(p, dead));
    }
    world.start(dead);
    world.wait(dead, "back", |p| p.me.is_some_and(|me| me.incarnation.0 == 2));
}

#[test]
fn a_minority_decides_nothing_and_says_why() {
    let world = World::formed(3);
    let all = [1, 2, 3].map(node);
    let cut = world.leader(&[1, 2, 3]);
    let alive: Vec<u64> = (1..=3).filter(|number| *number != cut).collect();
    world.network.isolate(node(cut), &all);
    world.wait(alive[0], "led by another", |p| p.leader.is_some_and(|l| l.number() != cut));
    world.wait(alive[0], "failed over", |p| without(p, cut));
    let control = world.control(cut);
    let refused = world.runtime.block_on(control.propose(with_moves(9)));
    assert!(
        matches!(&refused, Err(ControlError::NoLeader(reason)) if !reason.is_empty())
            || refused == Err(ControlError::Unknown),
        "{refused:?}"
    );
    assert!(!control.lease_ok());
    // It still takes itself for the leader.
    world.wait(cut, "without a lease", |p| {
        p.trouble.as_ref().is_some_and(|why| why.contains("cannot get a lease"))
    });
    world.network.heal();
    world.wait(cut, "told", |p| without(p, cut) && p.trouble.is_none());
    world.set_moves(cut, 9);
}

#[test]
fn all_restart_and_know_everything() {
    let mut world = World::formed(3);
    let before = world.published(1);
    world.set_moves(2, 33);
    (1..=3).for_each(|number| world.stop(number));
    (1..=3).for_each(|number| world.start(number));
    for number in 1..=3 {
        world.wait(number, "registered anew", |p| p.me.is_some_and(|me| me.incarnation.0 == 2));
        let now = world.published(number);
        assert_eq!(now.state.cluster, before.state.cluster);
        assert_eq!(now.state.settings.moves_max, 33);
    }
}

#[test]
fn two_of_three_restart_at_once() {
    let mut world = World::formed(3);
    (2..=3).for_each(|number| world.stop(number));
    (2..=3).for_each(|number| world.start(number));
    for number in 2..=3 {
        world.wait(number, "registered anew", |p| p.me.is_some_and(|me| me.incarnation.0 == 2));
    }
    world.leader(&[1, 2, 3]);
}

#[test]
fn two_nodes_without_disks_end_and_get_their_votes_back() {
    let mut world = World::new(3);
    let start = |world: &mut World, number| {
        world.start_with(number, |options| options.store = Store::Memory);
    };
    (1..=3).for_each(|number| start(&mut world, number));
    let all_vote = |world: &World| {
        for number in 1..=3 {
            world.wait(number, "three voters", |p| p.me.is_some() && p.voters.len() == 3);
        }
    };
    all_vote(&world);
    for _ in 0..5 {
        // Whoever leads has to know.
        for told in 1..=3 {
            (2..=3).for_each(|number| world.control(told).set_ending(node(number), true));
        }
        world.decide(1, |_| ControlCommand::Voters(vec![node(1)]));
        world.wait(1, "one voter", |p| p.voters.iter().eq([&node(1)]));
        (2..=3).for_each(|number| world.stop(number));
        // The leader still takes the third for alive, whose store was up to date.
        (2..=3).for_each(|number| start(&mut world, number));
        all_vote(&world);
    }
}

#[test]
fn a_wiped_node_gets_a_new_seat_and_no_cluster_of_its_own() {
    let mut world = World::formed(3);
    let cluster = world.published(1).state.cluster;
    // Even the first of the seeds, while nobody else can be asked.
    world.stop(1);
    world.wipe(1);
    world.network.isolate(node(1), &[1, 2, 3].map(node));
    world.start(1);
    world.wait(1, "waiting", |p| {
        p.trouble.as_ref().is_some_and(|why| why.contains("node-2:7101, node-3:7101"))
    });
    assert!(!world.published(1).state.is_formed());
    world.network.heal();
    world.wait(1, "back", |p| p.me.is_some_and(|me| me.incarnation.0 == 2));
    assert_eq!(world.published(1).state.cluster, cluster);
    // It votes again: the two others cannot decide without it.
    world.wait(1, "a voter", |p| p.voters.len() == 3);
    world.leader(&[1, 2, 3]);
    world.stop(3);
    world.set_moves(1, 12);
}

#[test]
fn a_node_joins_and_leaves() {
    let mut world = World::formed(3);
    world.start_joining(4);
    world.wait(4, "registered", |p| p.me.is_some() && p.leader.is_some());
    let (node, phase) = (node(4), Phase::Draining);
    world.decide(4, |_| ControlCommand::SetPhase { node, phase, at: None });
    // It may not even have heard yet that there is such a node.
    world.wait(1, "told", |p| p.state.nodes.get(&node).is_some_and(|known| known.phase == phase));
}

#[test]
fn a_node_returns_with_another_address() {
    let mut world = World::formed(3);
    let moved = world.leader(&[1, 2, 3]) % 3 + 1;
    world.stop(moved);
    world.start_at(moved, "elsewhere:1");
    world.wait(moved, "back", |p| p.me.is_some_and(|me| me.incarnation.0 == 2));
    for number in 1..=3 {
        world.wait(number, "told", |p| {
            p.state.nodes[&node(moved)].addresses.control == "elsewhere:1"
        });
    }
    world.leader(&[1, 2, 3]);
}

#[test]
fn most_return_with_other_addresses_at_once() {
    let mut world = World::formed(3);
    (2..=3).for_each(|number| world.stop(number));
    // Nobody can be elected before the third has heard where one of them is.
    (2..=3).for_each(|number| world.start_at(number, &format!("elsewhere:{number}")));
    for number in 2..=3 {
        world.wait(number, "back", |p| p.me.is_some_and(|me| me.incarnation.0 == 2));
        world.wait(1, "told", |p| {
            p.state.nodes[&node(number)].addresses.control == format!("elsewhere:{number}")
        });
    }
    world.leader(&[1, 2, 3]);
}

/// Restarts all three nodes at new addresses. Node 3 comes last and has only the follower as its
/// seed, so that it and the leader know only each other's old addresses. `address_of_last` gets
/// the leader's number.
fn move_all_nodes(address_of_last: impl Fn(u64) -> String) {
    let mut world = World::formed(3);
    (1..=3).for_each(|number| world.stop(number));
    let moved = |number: u64| format!("elsewhere:{number}");
    let restart = |world: &mut World, number, at: String, seed| {
        let bind = world.network.bind(node(number), &at);
        world.start_with(number, |options| {
            (options.addresses.control, options.bind) = (at, bind);
            options.seeds = vec![moved(seed)];
        });
    };
    let is_back = |p: &Published| p.me.is_some_and(|me| me.incarnation.0 == 2);
    restart(&mut world, 1, moved(1), 2);
    restart(&mut world, 2, moved(2), 1);
    (1..=2).for_each(|number| world.wait(number, "back", is_back));
    let leader = world.leader(&[1, 2]);
    restart(&mut world, 3, address_of_last(leader), 3 - leader);
    world.wait(3, "back", is_back);
}

#[test]
fn a_node_learns_the_leaders_new_address_from_a_follower() {
    move_all_nodes(|_| "elsewhere:3".to_owned());
}

#[test]
fn a_node_that_took_the_leaders_old_address_finds_the_leader() {
    move_all_nodes(control_world::address);
}

#[test]
fn two_operators_at_once_both_get_an_answer() {
    let world = World::formed(3);
    let phase = Phase::Draining;
    let drain = |_: &Published| ControlCommand::SetPhase { node: node(3), phase, at: None };
    let (one, other) = (world.control(1), world.control(2));
    let answers = async { tokio::join!(decided(&one, drain), decided(&other, drain)) };
    let done = Some(Outcome::Done);
    assert_eq!(world.runtime.block_on(answers), (done.clone(), done));
}

#[test]
fn a_slow_network_is_enough() {
    let world = World::new(3);
    world.network.set_delay(Duration::from_millis(10));
    let mut world = world;
    (1..=3).for_each(|number| world.start(number));
    for number in 1..=3 {
        world.wait(number, "registered", |p| p.me.is_some());
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a folder");
    for entry in std::fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("a file");
        std::fs::copy(entry.path(), to.join(entry.file_name())).expect("copied");
    }
}

#[test]
fn a_second_process_of_a_node_is_sent_away_while_the_first_one_runs() {
    [false, true].into_iter().for_each(second_is_sent_away);
}

/// A second process of node 3 is sent away, with a store of its own or a copy of the first
/// one's, and then let in when the first one is gone.
fn second_is_sent_away(copied: bool) {
    let mut world = World::formed_with(3, control_world::steady());
    if copied {
        world.stop(3);
        copy(&world.folder(3), &world.folder(31));
        world.start(3);
        world.wait(3, "back", |p| p.me.is_some() && p.leader.is_some());
    }
    world.start_as(3, 31, "second-31:7101");
    world.wait(31, "answered", |p| p.must_end.is_some() || p.me.is_some());
    let second = world.published(31);
    let why = second.must_end.as_deref().expect("the second process is refused");
    assert!(why.starts_with("node 3 is already running at node-3:7101"), "{why}");
    assert_eq!(second.me, None);
    // Nobody has taken the first one for dead, or asked the second one instead of it.
    world.set_moves(1, 31);
    world.all_know(&[1, 2, 3], 31);
    world.stop(31);
    // Once the first one is gone, another may come in its place.
    world.stop(3);
    world.start_as(3, 33, "second-33:7101");
    world.wait(33, "let in", |p| p.me.is_some() && p.leader.is_some());
}

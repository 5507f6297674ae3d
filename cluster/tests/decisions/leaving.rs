//! What a node that ends waits for: that others have complete copies of what it leads.

#![allow(clippy::unwrap_used)]

use crate::no_records::Nothing;
use cluster::control::{Change, ControlCommand, ControlState, Health, Position, Settings, plan};
use cluster::message::{Have, Message};
use cluster::node::{ClusterId, Incarnation, Member, NodeId, Registration};
use cluster::record::Epoch;
use cluster::replication::{Input, Output, Replication};
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeSet;

fn member(number: u64) -> Member {
    Member { node: NodeId::new(number).unwrap(), incarnation: Incarnation(1) }
}

/// Node 1 of three, which keep two copies of everything, and what the cluster decides.
struct Leaving {
    state: ControlState,
    node: Replication<Nothing>,
    now: Millis,
}

impl Leaving {
    /// Node 2 has just started again, with nothing, and is connected or not.
    fn begun(connected: bool) -> Leaving {
        let nodes = (1..=3).map(|number| Registration::current(member(number).node, number));
        let mut state = ControlState::blank();
        let (cluster, settings) = (ClusterId(1), Settings::default());
        state.apply(&ControlCommand::Form { cluster, settings, nodes: nodes.collect() });
        let mut node = Replication::new(member(1), None, 1000);
        let now = Millis(1000);
        node.handle(Input::Applied(&state), now);
        node.handle(Input::PeerUp(member(3)), now);
        state.apply(&ControlCommand::Register(Registration::current(member(2).node, 77)));
        node.handle(Input::Applied(&state), now);
        if connected {
            let again = Member { incarnation: Incarnation(2), ..member(2) };
            node.handle(Input::PeerUp(again), now);
        }
        node.handle(Input::Leave(true), now);
        Leaving { state, node, now }
    }

    /// Groups that node 1 leads and whose other copy was on node 2.
    fn alone(&self) -> Vec<Group> {
        let is_alone = |group: &Group| {
            let config = self.state.group(*group);
            config.primary == Some(member(1)) && config.learners == [member(2).node]
        };
        Group::with_pinned().filter(is_alone).collect()
    }

    /// Which groups get another copy, and where, within a second.
    fn recruits(&mut self) -> Vec<(Group, NodeId)> {
        let mut found = Vec::new();
        for _ in 0..50 {
            self.now = self.now.after(20);
            self.node.handle(Input::Tick, self.now);
            while let Some(output) = self.node.poll() {
                let Output::Propose(changes) = output else { continue };
                for change in &changes {
                    if let Change::AddLearner(node) = change.change {
                        found.push((change.group, node));
                    }
                }
                self.state.apply(&ControlCommand::Change(changes));
                self.node.handle(Input::Applied(&self.state), self.now);
            }
        }
        found
    }
}

#[test]
fn it_waits_for_a_node_that_is_getting_its_copies() {
    let mut leaving = Leaving::begun(true);
    let alone = leaving.alone();
    assert!(alone.len() > 100);
    assert_eq!(leaving.node.unshared(), alone.len());
    assert_eq!(leaving.recruits(), [], "node 2 gets them");
}

#[test]
fn another_node_gets_what_the_wanted_one_cannot_take() {
    let mut leaving = Leaving::begun(false);
    let wanted: Vec<_> = leaving.alone().into_iter().map(|g| (g, member(3).node)).collect();
    assert_eq!(leaving.recruits(), wanted);
    assert!(leaving.node.unshared() >= wanted.len(), "they are not complete yet");
}

#[test]
fn another_node_gets_what_is_on_one_that_ends_too() {
    let mut leaving = Leaving::begun(true);
    leaving.node.set_ending(BTreeSet::from([member(2).node]));
    let wanted: Vec<_> = leaving.alone().into_iter().map(|g| (g, member(3).node)).collect();
    assert_eq!(leaving.recruits(), wanted);
}

#[test]
fn a_complete_replica_on_a_node_that_ends_too_is_not_enough() {
    let nodes = (1..=3).map(|number| Registration::current(member(number).node, number));
    let mut state = ControlState::blank();
    let (cluster, settings) = (ClusterId(1), Settings::default());
    state.apply(&ControlCommand::Form { cluster, settings, nodes: nodes.collect() });
    let (mut node, now) = (Replication::new(member(1), None, 1000), Millis(1000));
    node.handle(Input::Applied(&state), now);
    [2, 3].into_iter().for_each(|number| node.handle(Input::PeerUp(member(number)), now));
    let shared = |group: &Group| {
        let config = state.group(*group);
        config.primary == Some(member(1)) && config.is_holder(member(2).node)
    };
    let shared: Vec<Group> = Group::with_pinned().filter(shared).collect();
    let (epoch, position) = (Epoch(1), Some(Position::default()));
    let have = shared.iter().map(|&group| Have { group, epoch, position }).collect();
    node.handle(Input::Message(member(2).node, Message::Have(have)), now);
    node.handle(Input::Leave(true), now);
    node.set_ending(BTreeSet::from([member(2).node]));
    let mut leaving = Leaving { state, node, now };
    let wanted: Vec<_> = shared.into_iter().map(|group| (group, member(3).node)).collect();
    assert_eq!(leaving.recruits(), wanted);
}

#[test]
fn it_waits_for_nobody_when_all_end() {
    let mut leaving = Leaving::begun(true);
    leaving.node.set_ending(BTreeSet::from([member(3).node]));
    assert!(leaving.node.unshared() > 0, "node 2 stays");
    leaving.node.set_ending(BTreeSet::from([member(2).node, member(3).node]));
    assert_eq!(leaving.node.unshared(), 0);
    assert!(!leaving.node.has_heirs(leaving.now));
}

#[test]
fn groups_without_replicas_are_copied_away_and_the_planner_keeps_the_copies() {
    let nodes = (1..=3).map(|number| Registration::current(member(number).node, number));
    let mut state = ControlState::blank();
    let (cluster, settings) = (ClusterId(1), Settings { factor: 1, ..Settings::default() });
    state.apply(&ControlCommand::Form { cluster, settings, nodes: nodes.collect() });
    let led =
        state.groups_with_pinned().filter(|(_, config)| config.primary == Some(member(1))).count();
    let (mut node, now) = (Replication::new(member(1), None, 1000), Millis(1000));
    node.handle(Input::Applied(&state), now);
    node.handle(Input::Leave(true), now);
    let mut leaving = Leaving { state, node, now };
    assert_eq!((leaving.recruits().len(), leaving.node.unshared()), (0, 0), "no node is connected");
    for number in [2, 3] {
        leaving.node.handle(Input::PeerUp(member(number)), leaving.now);
    }
    assert_eq!(leaving.node.unshared(), led);
    assert_eq!(leaving.recruits().len(), led);

    let up = leaving.state.nodes.keys().copied().collect();
    let mut health = Health { up, ending: [member(1).node].into(), ..Health::default() };
    assert_eq!(plan(&leaving.state, &health, now), []);
    health.ending.clear();
    assert_ne!(plan(&leaving.state, &health, now), [], "a cancelled stop removes the copies");
}

#[test]
fn nodes_of_a_large_cluster_without_replicas_have_partners() {
    let nodes = (1..=9).map(|it| Registration::current(member(it).node, 1));
    let (mut state, settings) =
        (ControlState::blank(), Settings { factor: 1, ..Settings::default() });
    state.apply(&ControlCommand::form(ClusterId(1), settings, nodes.collect()));
    for &node in state.nodes.keys() {
        let partners = state.partners(node);
        assert_eq!(partners.len(), 4);
        assert!(partners.iter().all(|other| state.partners(*other).contains(&node)));
    }
}

//! What becomes of a group whose next primary loses its copy just before it is to lead.

#![allow(clippy::unwrap_used)]

use crate::no_records::Nothing;
use cluster::control::{
    Change, ControlCommand, ControlState, GroupChange, Health, Outcome, Position, Settings, plan,
};
use cluster::node::{ClusterId, Incarnation, Member, NodeId, Registration};
use cluster::record::{Epoch, Seq};
use cluster::replication::{Input, Output, PROPOSE_RETRY_MS, Replication};
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeSet;

/// A node as the group sees it.
struct Keeper {
    core: Replication<Nothing>,
    log_end: Position,
}

struct World {
    state: ControlState,
    group: Group,
    now: Millis,
}

fn member(number: u64) -> Member {
    Member { node: NodeId::new(number).unwrap(), incarnation: Incarnation(1) }
}

fn at(epoch: u64, seq: u64) -> Position {
    Position { epoch: Epoch(epoch), seq: Seq(seq) }
}

impl World {
    /// Node 1 leads a group that all keep.
    fn formed(nodes: u64) -> World {
        let registrations = (1..=nodes).map(|n| Registration::current(member(n).node, n)).collect();
        let factor = u8::try_from(nodes).unwrap();
        let settings = Settings { factor, ..Settings::default() };
        let mut state = ControlState::blank();
        state.apply(&ControlCommand::Form {
            cluster: ClusterId(1),
            settings,
            nodes: registrations,
        });
        let led = state.groups().find(|(_, config)| config.primary == Some(member(1)));
        let group = led.unwrap().0;
        World { state, group, now: Millis(1000) }
    }

    fn keeper(&self, number: u64, log_end: Position) -> Keeper {
        let core = Replication::new(member(number), [(self.group, log_end)], 1000);
        let mut keeper = Keeper { core, log_end };
        self.tell(&mut keeper);
        keeper
    }

    /// The node hears of the state: what it does about the group.
    fn tell(&self, keeper: &mut Keeper) -> Vec<Output> {
        keeper.core.handle(Input::Applied(&self.state), self.now);
        let mut outputs = Vec::new();
        while let Some(output) = keeper.core.poll() {
            match output {
                Output::Lead(group, ..) if group == self.group => outputs.push(output),
                Output::Drop(group) if group == self.group => outputs.push(output),
                Output::Stop(group) if group == self.group => {
                    keeper.core.handle(Input::Stopped(group, keeper.log_end), self.now);
                }
                _ => {}
            }
        }
        outputs
    }

    /// Time passes at the node: what it proposes about the group.
    fn passes(&mut self, ms: u64, keeper: &mut Keeper) -> Vec<GroupChange> {
        self.now = self.now.after(ms);
        keeper.core.handle(Input::Tick, self.now);
        let outputs = std::iter::from_fn(|| keeper.core.poll());
        let proposed = outputs.filter_map(|output| match output {
            Output::Propose(changes) => Some(changes),
            _ => None,
        });
        proposed.flatten().filter(|change| change.group == self.group).collect()
    }

    fn change(&mut self, change: GroupChange) {
        let outcome = self.state.apply(&ControlCommand::Change(vec![change]));
        assert_eq!(outcome, Outcome::Changed(vec![Ok(())]));
    }

    fn fail_over(&mut self, from: u64, to: u64) {
        let version = self.state.group(self.group).version;
        let change = Change::Failover { from: Some(member(from)), to: member(to) };
        self.change(GroupChange { group: self.group, version, change });
    }

    /// What the leader decides about the group when all are up and these have complete copies.
    fn planned(&mut self, copies: &[(u64, &Keeper)]) -> Change {
        let up: BTreeSet<NodeId> = self.state.nodes.keys().copied().collect();
        let mut health = Health { answered: up.clone(), up, ..Health::default() };
        for (number, keeper) in copies {
            let position = keeper.core.position(self.group);
            let copy = position.map(|position| ((member(*number).node, self.group), position));
            health.positions.extend(copy);
        }
        let commands = plan(&self.state, &health, self.now);
        let ControlCommand::Change(changes) = &commands[0] else { panic!("{commands:?}") };
        let change = changes.iter().find(|change| change.group == self.group).unwrap().clone();
        self.change(change.clone());
        change.change
    }
}

#[test]
fn who_lost_its_copy_gives_the_group_back_to_who_has_it() {
    let mut world = World::formed(2);
    let (mut one, mut two) = (world.keeper(1, at(1, 9)), world.keeper(2, at(1, 8)));
    // The first is taken for dead; a record could not be applied at the second meanwhile.
    world.fail_over(1, 2);
    two.core.void(world.group);
    assert_eq!(world.tell(&mut two), [], "it begins with nothing");
    assert_eq!(world.tell(&mut one), []);
    let resigns = world.passes(20, &mut two);
    assert_eq!(resigns.len(), 1);
    assert_eq!(resigns[0].change, Change::Resign { by: member(2) });
    // That was lost on its way.
    assert_eq!(world.passes(PROPOSE_RETRY_MS - 1, &mut two), []);
    assert_eq!(world.passes(1, &mut two), resigns);
    world.change(resigns[0].clone());
    assert_eq!(world.tell(&mut two), []);
    assert_eq!(world.passes(PROPOSE_RETRY_MS, &mut two), []);
    assert_eq!(world.state.topology().owner(world.group), None);
    let back = world.planned(&[(1, &one), (2, &two)]);
    assert_eq!(back, Change::Failover { from: None, to: member(1) });
    let leads = Output::Lead(world.group, Epoch(3), Some(at(1, 9)));
    assert_eq!(world.tell(&mut one), [leads]);
    assert_eq!(world.tell(&mut two), []);
    assert_eq!(world.state.group(world.group).learners, [member(2).node]);
    assert_eq!(world.state.groups_lost, 0);
}

#[test]
fn a_group_that_nobody_has_begins_anew_at_once() {
    let mut world = World::formed(2);
    let (mut one, mut two) = (world.keeper(1, at(1, 9)), world.keeper(2, at(1, 8)));
    world.fail_over(1, 2);
    two.core.void(world.group);
    world.tell(&mut two);
    world.tell(&mut one);
    one.core.void(world.group);
    let resigns = world.passes(20, &mut two);
    world.change(resigns[0].clone());
    let Change::Recreate { to } = world.planned(&[(1, &one), (2, &two)]) else {
        panic!("somebody has a copy")
    };
    let begins = if to == member(1) { &mut one } else { &mut two };
    assert_eq!(world.tell(begins), [Output::Lead(world.group, Epoch(3), None)]);
    assert_eq!(world.state.groups_lost, 1);
}

#[test]
fn of_those_that_are_left_the_most_complete_copy_leads() {
    let mut world = World::formed(3);
    let (mut one, three) = (world.keeper(1, at(1, 9)), world.keeper(3, at(1, 7)));
    let mut two = world.keeper(2, at(1, 8));
    world.fail_over(1, 2);
    two.core.void(world.group);
    world.tell(&mut two);
    world.tell(&mut one);
    let resigns = world.passes(20, &mut two);
    world.change(resigns[0].clone());
    let config = world.state.group(world.group);
    assert_eq!(config.in_sync, [member(3)]);
    assert_eq!(config.learners, [member(1).node, member(2).node]);
    let next = world.planned(&[(1, &one), (2, &two), (3, &three)]);
    assert_eq!(next, Change::Failover { from: None, to: member(1) });
}

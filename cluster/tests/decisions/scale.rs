//! Large clusters: heartbeats, failover, successors, concurrent moves and node IDs.

use cluster::control::{
    Change, ControlCommand, ControlState, Credential, GroupChange, Health, Outcome, Position,
    Rejection, Settings, plan, plan_departure, positions_wanted,
};
use cluster::features::{PROTOCOLS, SCALE_PROTOCOL};
use cluster::liveness::{Input, Liveness, Output};
use cluster::node::{ClusterId, Incarnation, NodeId, Phase, Protocols, Registration};
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeMap;

pub(crate) fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("not 0")
}

fn registration(number: u64, max: u16) -> Registration {
    let (protocol, zone) = (Protocols { min: 1, max }, (number % 3).to_string());
    Registration { protocol, zone, ..Registration::current(node(number), 1) }
}

pub(crate) fn formed(count: u64) -> ControlState {
    formed_at(count, PROTOCOLS.max)
}

fn formed_at(count: u64, protocol: u16) -> ControlState {
    let nodes = (1..=count).map(|number| registration(number, protocol)).collect();
    let mut state = ControlState::blank();
    state.apply(&ControlCommand::form(ClusterId(1), Settings::default(), nodes));
    state
}

fn join(state: &mut ControlState, number: u64) -> Outcome {
    let registration = registration(number, PROTOCOLS.max);
    state.apply(&ControlCommand::Join { registration, credential: Credential::Seed })
}

fn all_up(state: &ControlState) -> Health {
    Health { up: state.nodes.keys().copied().collect(), ..Health::default() }
}

/// Runs the planner and instant primaries until nothing is left to do.
pub(crate) fn settle(state: &mut ControlState) {
    for _ in 0..1000 {
        let before = state.version;
        plan(state, &all_up(state), Millis(0)).iter().for_each(|it| drop(state.apply(it)));
        let steps = state.groups_with_pinned().filter_map(|(group, config)| {
            let (by, clear) = (config.primary?, true);
            let heir = config.in_sync(config.target[0]).filter(|to| *to != by);
            let change = match config.learners.first() {
                Some(learner) => Change::Expand { by, add: state.member(*learner)?, clear },
                None => Change::Handover { by, to: heir?, clear },
            };
            Some(GroupChange { group, version: config.version, change })
        });
        state.apply(&ControlCommand::Change(steps.collect()));
        if state.version == before {
            return;
        }
    }
    panic!("the planner never rests");
}

/// Failure detectors on a network where a datagram takes 5 ms.
struct Network {
    nodes: BTreeMap<NodeId, Liveness>,
    in_flight: Vec<Output>,
    now: Millis,
}

impl Network {
    fn new(state: &ControlState) -> Network {
        let start =
            |id: &NodeId| (*id, Liveness::new(state.member(*id).expect("known"), Millis(0)));
        let nodes = state.nodes.keys().map(start).collect();
        let mut network = Network { nodes, in_flight: Vec::new(), now: Millis(0) };
        network.apply(state);
        network.run(2000);
        network
    }

    fn apply(&mut self, state: &ControlState) {
        self.nodes.values_mut().for_each(|it| it.handle(Input::Applied(1, state), self.now));
    }

    /// Returns how many datagrams node 9 has sent and received.
    fn run(&mut self, ms: u64) -> usize {
        let mut count = 0;
        for _ in 0..ms / 5 {
            self.now = self.now.after(5);
            for output in std::mem::take(&mut self.in_flight) {
                let (from, to, input) = match output {
                    Output::Heartbeat(to, it) => (it.from.node, to, Input::Heartbeat(it)),
                    Output::Ack(to, it) => (it.from.node, to, Input::Ack(it)),
                };
                count += usize::from([from, to].contains(&node(9)));
                self.nodes.entry(to).and_modify(|it| it.handle(input, self.now));
            }
            for it in self.nodes.values_mut() {
                if it.next_tick() <= self.now {
                    it.handle(Input::Tick, self.now);
                }
                self.in_flight.extend(std::iter::from_fn(|| it.poll()));
            }
        }
        count
    }

    fn check_down(&self, expected: &[NodeId]) {
        for it in self.nodes.values() {
            let down: Vec<_> = it.nodes().filter_map(|(id, down)| down.map(|_| id)).collect();
            assert_eq!((&down[..], it.lease_ok(self.now)), (expected, true));
        }
    }
}

#[test]
fn non_voter_traffic_is_constant_once_all_nodes_are_upgraded() {
    let rate = |count, protocol| Network::new(&formed_at(count, protocol)).run(1000);
    assert_eq!([30, 100].map(|count| rate(count, PROTOCOLS.max)), [200, 200]);
    assert_eq!(rate(30, SCALE_PROTOCOL - 1), 29 * 40);
}

#[test]
fn a_hundred_nodes_plan_a_failover_within_half_a_second() {
    for victim in testkit::shortened([2, 50].map(node)) {
        let mut state = formed(100);
        let mut network = Network::new(&state);
        network.check_down(&[]);
        network.nodes.remove(&victim);
        network.run(450);
        network.check_down(&[victim]);
        let mut health = all_up(&state);
        health.up.remove(&victim);
        health.down_since.insert(victim, network.now);
        for (id, groups) in positions_wanted(&state, &health) {
            health.answered.insert(id);
            health.positions.extend(groups.iter().map(|it| ((id, *it), Position::default())));
        }
        state.apply(&plan(&state, &health, network.now)[0]);
        assert!(state.groups().all(|(_, it)| it.primary.is_some_and(|it| it.node != victim)));

        network.run(2000);
        state.apply(&ControlCommand::Voters([1, 3, 4, 60, 70].map(node).to_vec()));
        network.apply(&state);
        network.run(2000);
        network.check_down(&[victim]);
    }
}

#[test]
fn no_successor_inherits_much_and_partners_are_few() {
    let inherited_max = |state: &ControlState| {
        let mut pairs = BTreeMap::<_, usize>::new();
        state.targets().into_iter().for_each(|it| *pairs.entry(it).or_default() += 1);
        assert!(pairs.keys().all(|it| it[0].number() % 3 != it[1].number() % 3), "zones");
        pairs.into_values().max().unwrap()
    };
    for (count, most) in [(10, 24), (30, 8), (100, 4)] {
        let state = formed(count);
        assert!(plan(&state, &all_up(&state), Millis(0)).is_empty());
        let partners = state.nodes.keys().map(|id| state.partners(*id).len()).max().unwrap();
        println!("{count} nodes: {} inherited, {partners} partners", inherited_max(&state));
        assert!(inherited_max(&state) <= most && partners <= 21);
    }
    let mut grown = formed(3);
    (4..=10).for_each(|number| drop(join(&mut grown, number)));
    settle(&mut grown);
    assert!(inherited_max(&grown) <= 24);
}

#[test]
fn moves_are_limited_per_node_unless_groups_are_empty() {
    let mut state = formed(10);
    (11..=12).for_each(|number| drop(join(&mut state, number)));
    let copies = |health: &Health| {
        let mut state = state.clone();
        plan(&state, health, Millis(0)).iter().for_each(|it| drop(state.apply(it)));
        [11, 12].map(|id| state.groups().filter(|(_, it)| it.is_holder(node(id))).count())
    };
    assert_eq!(copies(&all_up(&state)), [48, 48]);
    let empty = Health { empty_groups: Group::all().collect(), ..all_up(&state) };
    assert!(copies(&empty).iter().all(|count| *count >= 170));
}

#[test]
fn node_ids_never_run_out_and_incarnations_never_repeat() {
    let mut state = formed(3);
    for number in 4..1500 {
        assert_eq!(join(&mut state, number), Outcome::Registered(Incarnation(1)));
        state.apply(&ControlCommand::SetPhase { node: node(number), phase: Phase::Gone, at: None });
    }
    assert!(state.nodes.len() < 140);
    let restart = ControlCommand::Register(registration(4, PROTOCOLS.max));
    assert_eq!(state.apply(&restart), Outcome::Rejected(Rejection::Forgotten));
    assert_eq!(join(&mut state, 4), Outcome::Registered(Incarnation(2)));
}

#[test]
fn only_cleanly_stopped_nodes_without_a_last_replica_are_removed() {
    let mut state = formed(3);
    let mut health = all_up(&state);
    health.up.remove(&node(3));
    health.down_since.insert(node(3), Millis(0));
    assert_eq!(plan_departure(&state, &health, 100, Millis(500)), None, "a crash");
    health.ending.insert(node(3));
    state.apply(&plan_departure(&state, &health, 100, Millis(0)).unwrap());
    assert_eq!(plan_departure(&state, &health, 100, Millis(99)), None);
    let removal = plan_departure(&state, &health, 100, Millis(100));
    assert!(matches!(removal, Some(ControlCommand::SetPhase { phase: Phase::Gone, .. })));
    health.up.remove(&node(2));
    assert_eq!(plan_departure(&state, &health, 100, Millis(100)), None, "a last replica");
}

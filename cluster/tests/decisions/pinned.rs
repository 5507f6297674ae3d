//! The groups of pinned databases: when they are created, where they are placed, and how they fail
//! over. Primaries do at once what they should.

use crate::no_records::Nothing;
use cluster::control::{
    Change, ControlCommand, ControlState, Credential, GroupChange, GroupConfig, Health, Outcome,
    POSITION_WAIT_MS, Position, Rejection, Settings, Silences, plan, positions_wanted,
};
use cluster::database::Database;
use cluster::features::{DATABASES_PROTOCOL, PROTOCOLS};
use cluster::node::{ClusterId, NodeId, Phase, Protocols, Registration};
use cluster::record::{Epoch, Seq};
use cluster::replication::{Input, Output, Replication};
use cluster::slot::{GROUPS, Group};
use cluster::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

struct World {
    state: ControlState,
    health: Health,
    now: Millis,
    /// Nodes that have restarted without their data.
    empty: BTreeSet<NodeId>,
    /// Replicas that have more records than the others.
    ahead: BTreeSet<(NodeId, Group)>,
}

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("not 0")
}

fn group(database: u8) -> Group {
    Database::new(database).and_then(Database::group).expect("a pinned database")
}

fn registration(number: u64, start: u64, max: u16) -> Registration {
    Registration {
        protocol: Protocols { min: 1, max },
        ..Registration::current(node(number), start)
    }
}

impl World {
    fn form(count: u64, factor: u8) -> World {
        World::form_at(count, factor, PROTOCOLS.max)
    }

    fn form_at(count: u64, factor: u8, protocol: u16) -> World {
        let mut state = ControlState::blank();
        let nodes = (1..=count).map(|number| registration(number, 1, protocol)).collect();
        let settings = Settings { factor, moves_max: GROUPS, ..Settings::default() };
        state.apply(&ControlCommand::Form { cluster: ClusterId(7), settings, nodes });
        let health = Health { up: (1..=count).map(node).collect(), ..Health::default() };
        World { state, health, now: Millis(0), empty: BTreeSet::new(), ahead: BTreeSet::new() }
    }

    fn planned(&self) -> Vec<ControlCommand> {
        let mut health = self.health.clone();
        for (node, groups) in positions_wanted(&self.state, &self.health) {
            health.answered.insert(node);
            for group in groups.into_iter().filter(|_| !self.empty.contains(&node)) {
                let seq = Seq(1 + u64::from(self.ahead.contains(&(node, group))));
                health.positions.insert((node, group), Position { epoch: Epoch(1), seq });
            }
        }
        plan(&self.state, &health, self.now)
    }

    fn lead(&mut self) {
        self.planned().iter().for_each(|command| drop(self.state.apply(command)));
    }

    fn primary_step(&self, config: &GroupConfig) -> Option<Change> {
        let (by, clear) = (config.primary.filter(|by| self.health.is_up(by.node))?, true);
        if let Some(silent) = config.in_sync.iter().find(|one| !self.health.is_up(one.node)) {
            return Some(Change::Shrink { by, remove: silent.node, clear });
        }
        let receives =
            |id: &&NodeId| self.health.is_up(**id) && !self.health.refuses_replicas.contains(id);
        if let Some(learner) = config.learners.iter().find(receives) {
            return Some(Change::Expand { by, add: self.state.member(*learner)?, clear });
        }
        let to = config.in_sync(*config.target.first()?).filter(|to| *to != by)?;
        Some(Change::Handover { by, to, clear })
    }

    fn settle(&mut self) {
        for _ in 0..50 {
            let before = self.state.version;
            self.lead();
            let step = |(group, config): (Group, &GroupConfig)| {
                Some(GroupChange {
                    group,
                    version: config.version,
                    change: self.primary_step(config)?,
                })
            };
            let changes = self.state.groups_with_pinned().filter_map(step).collect();
            self.state.apply(&ControlCommand::Change(changes));
            if self.state.version == before {
                return;
            }
        }
        panic!("the cluster does not settle: {:?}", self.planned());
    }

    fn order(&mut self, command: &ControlCommand) {
        assert!(!matches!(self.state.apply(command), Outcome::Rejected(_)), "{command:?}");
        self.settle();
    }

    fn kill(&mut self, number: u64) {
        self.health.up.remove(&node(number));
        self.health.down_since.insert(node(number), self.now);
    }

    fn restart(&mut self, number: u64, restored: bool) {
        self.health.up.insert(node(number));
        self.empty.extend((!restored).then_some(node(number)));
        let new = registration(number, self.state.version + 1, PROTOCOLS.max);
        self.order(&ControlCommand::Register(Registration { restored, ..new }));
    }

    fn set_phase(&mut self, number: u64, phase: Phase) {
        self.order(&ControlCommand::SetPhase { node: node(number), phase, at: None });
    }

    fn place(&mut self, database: u8, primary: Option<u64>) {
        let (group, primary) = (group(database), primary.map(node));
        self.order(&ControlCommand::PlaceDatabase { group, primary });
    }

    /// Checks that no database has failed over, and that all wait for these nodes.
    #[track_caller]
    fn check_waits_for(&self, nodes: &[u64]) {
        let nodes: Vec<NodeId> = nodes.iter().copied().map(node).collect();
        for (group, config) in self.state.pinned_groups() {
            assert_eq!(config.epoch, Epoch(1));
            assert_eq!(self.state.awaited_nodes(group, &self.health.up), nodes);
        }
    }

    /// Checks how many databases have each list of holders, the primary first.
    #[track_caller]
    fn check(&self, expected: &[(&[u64], usize)]) {
        let (topology, mut found) = (self.state.topology(), BTreeMap::new());
        for (group, _) in self.state.pinned_groups() {
            let holders: Vec<u64> = topology.holders(group).nodes().map(NodeId::number).collect();
            *found.entry(holders).or_insert(0) += 1;
        }
        assert_eq!(found, expected.iter().map(|(nodes, count)| (nodes.to_vec(), *count)).collect());
    }
}

#[test]
fn a_new_cluster_has_its_databases_at_once() {
    let new = World::form(3, 2);
    new.check(&[(&[1, 2], 16)]);
    assert_eq!(new.planned(), []);
}

#[test]
fn databases_are_created_once_the_last_node_is_upgraded() {
    let mut world = World::form_at(3, 2, DATABASES_PROTOCOL - 1);
    assert!(world.state.groups().eq(World::form(3, 2).state.groups()), "the same slots");
    for number in 1..=3 {
        assert!(!world.planned().iter().any(|command| match command {
            ControlCommand::Change(changes) => changes.iter().any(|one| one.group.is_pinned()),
            other => matches!(
                other,
                ControlCommand::CreateDatabases(_) | ControlCommand::PlaceDatabase { .. }
            ),
        }));
        let create = ControlCommand::CreateDatabases(vec![node(1)]);
        assert_eq!(world.state.apply(&create), Outcome::Rejected(Rejection::Protocol));
        let change =
            GroupChange { group: group(1), version: 0, change: Change::AddLearner(node(1)) };
        let outcome = world.state.apply(&ControlCommand::Change(vec![change]));
        assert_eq!(outcome, Outcome::Changed(vec![Err(Rejection::Version)]));
        world.check(&[]);
        world.restart(number, true);
    }
    world.check(&[(&[1, 2], 16)]);
    world.order(&ControlCommand::CreateDatabases(vec![node(3)]));
    world.check(&[(&[1, 2], 16)]);
}

#[test]
fn databases_fail_over_together_where_data_allows_and_do_not_fail_back() {
    let mut world = World::form(3, 3);
    world.ahead = BTreeSet::from([(node(3), group(16)), (node(2), group(5))]);
    world.kill(1);
    world.lead();
    world.check(&[(&[3, 2], 15), (&[2, 3], 1)]);
    world.settle();
    world.check(&[(&[3, 2], 16)]);
    world.restart(1, true);
    world.check(&[(&[3, 2, 1], 16)]);
}

#[test]
fn databases_wait_for_their_nodes_until_one_returns() {
    let mut world = World::form(5, 2);
    world.kill(1);
    world.kill(2);
    world.now = Millis(3_600_000);
    world.settle();
    assert!(world.state.pinned_groups().all(|(_, config)| config.epoch == Epoch(1)));
    world.restart(2, true);
    world.check(&[(&[2, 3], 16)]);
    assert!(world.state.pinned_groups().all(|(_, config)| config.emptied == Epoch(1)));
}

/// Of five nodes, 1 is the primary and is down, as is 2, which has missed writes.
fn with_stale_replica() -> World {
    let mut world = World::form(5, 2);
    world.kill(2);
    world.settle();
    world.kill(1);
    world.now = Millis(3_600_000);
    world
}

#[test]
fn a_stale_replica_waits_for_the_primary_or_an_operator() {
    for is_forgotten in [false, true] {
        let mut world = with_stale_replica();
        world.restart(2, true);
        world.check_waits_for(&[1]);
        match is_forgotten {
            true => world.set_phase(1, Phase::Gone),
            false => world.restart(1, true),
        }
        let holders = if is_forgotten { [2, 3] } else { [1, 2] };
        world.check(&[(&holders, 16)]);
        assert!(world.state.pinned_groups().all(|(_, config)| config.emptied == Epoch(1)));
    }
}

#[test]
fn a_stale_replica_waits_for_an_operator_if_the_primary_returns_without_data() {
    let mut world = with_stale_replica();
    world.restart(2, true);
    world.restart(1, false);
    world.check(&[(&[], 16)]);
}

#[test]
fn a_restarted_replica_is_stale_once_the_primary_has_gone_on_without_it() {
    let mut world = World::form(3, 2);
    let me = world.state.member(node(1)).expect("a member");
    let mut primary: Replication<Nothing> = Replication::new(me, [], 1000);
    let mut proposals = |world: &World| {
        primary.handle(Input::Applied(&world.state), world.now);
        primary.handle(Input::Tick, world.now);
        let proposed = std::iter::from_fn(|| primary.poll()).flat_map(|output| match output {
            Output::Propose(changes) => changes,
            _ => Vec::new(),
        });
        proposed.filter(|one| one.group.is_pinned()).collect::<Vec<_>>()
    };
    assert_eq!(proposals(&world), []);
    let again = Registration { restored: true, ..registration(2, 2, PROTOCOLS.max) };
    world.state.apply(&ControlCommand::Register(again));
    let (version, reports) = (world.state.version, proposals(&world));
    world.state.apply(&ControlCommand::Change(reports));
    assert_eq!(world.state.version, version, "older nodes derive the same state");
    world.now = Millis(1000);
    assert_eq!(proposals(&world), []);
    world.kill(1);
    world.now = Millis(3_600_000);
    world.settle();
    world.check_waits_for(&[1]);
}

#[test]
fn a_primary_that_returns_first_takes_over_without_its_replica() {
    let mut world = World::form(5, 2);
    world.kill(1);
    world.kill(2);
    world.restart(1, true);
    // It needs no operator, who would be advised to forget node 2.
    world.check_waits_for(&[]);
    world.now = Millis(3_600_000);
    world.settle();
    world.check(&[(&[1, 3], 16)]);
}

#[test]
fn a_failover_after_restarts_waits_for_a_node_that_answers_late() {
    for (late, other, is_busy) in [(1, 2, false), (1, 2, true), (2, 1, false), (2, 1, true)] {
        let mut world = World::form(2, 2);
        for number in [late, other] {
            let again = Registration { restored: true, ..registration(number, 2, PROTOCOLS.max) };
            world.state.apply(&ControlCommand::Register(again));
        }
        let all_of = |number| Group::with_pinned().map(move |group| (node(number), group));
        let mut health = world.health.clone();
        health.answered.insert(node(other));
        health.positions.extend(all_of(other).map(|replica| (replica, Position::default())));
        if is_busy {
            health.answered.insert(node(late));
            health.busy.extend(all_of(late));
        }
        let primaries = |state: &ControlState, commands: Vec<ControlCommand>| {
            let mut state = state.clone();
            commands.iter().for_each(|command| drop(state.apply(command)));
            let primaries = state.groups_with_pinned().filter_map(|(_, config)| config.primary);
            BTreeSet::from_iter(primaries.map(|primary| primary.node.number()))
        };
        assert_eq!(primaries(&world.state, plan(&world.state, &health, world.now)), [].into());

        world.ahead.extend(all_of(late));
        assert_eq!(primaries(&world.state, world.planned()), [late].into());
        world.kill(late);
        assert_eq!(primaries(&world.state, world.planned()), [other].into());
    }
}

#[test]
fn a_failover_waits_for_a_silent_node_only_for_a_while() {
    for has_restarted in [false, true] {
        let mut world = World::form(3, 3);
        for number in (1..=3).filter(|_| has_restarted) {
            let again = Registration { restored: true, ..registration(number, 2, PROTOCOLS.max) };
            world.state.apply(&ControlCommand::Register(again));
        }
        world.kill(1);
        let mut silences = Silences::default();
        // Node 3 answers, and node 2 is either silent or busy.
        let mut fails_over = |now_ms, is_busy| {
            let (state, mut health) = (&world.state, world.health.clone());
            let asked = positions_wanted(state, &health);
            let all_of = |number| asked[&node(number)].iter().map(move |it| (node(number), *it));
            health.answered.insert(node(3));
            health.positions.extend(all_of(3).map(|replica| (replica, Position::default())));
            health.busy.extend(all_of(2).filter(|_| is_busy));
            silences.update(state, &asked, &mut health, Millis(now_ms));
            let mut state = state.clone();
            plan(&state, &health, Millis(now_ms)).iter().for_each(|it| drop(state.apply(it)));
            state.topology().owner(group(16)) == Some(node(3))
        };
        assert!(!fails_over(1000, false));
        assert!(!fails_over(999 + POSITION_WAIT_MS, false));
        assert!(!fails_over(60_000, true), "a busy node has answered");
        assert!(!fails_over(70_000, false), "the wait begins again");
        assert!(fails_over(70_000 + POSITION_WAIT_MS, false));
    }
}

#[test]
fn a_drain_keeps_the_copies_that_only_a_lost_node_could_take() {
    let cases = [(3, 2, Phase::Draining), (3, 2, Phase::Leaving), (4, 3, Phase::Draining)];
    for ((count, factor, phase), returns) in cases.into_iter().flat_map(|c| [(c, true), (c, false)])
    {
        let mut world = World::form(count, factor);
        let held_by = |world: &World, number| {
            let groups = world.state.groups_with_pinned();
            groups.filter(|(_, config)| config.in_sync(node(number)).is_some()).count()
        };
        world.kill(count);
        world.now = Millis(3_600_000);
        world.settle();
        let all = world.state.groups_with_pinned().count();
        assert_eq!(held_by(&world, 1), all);
        world.set_phase(1, phase);
        assert_eq!(held_by(&world, 1), all);
        let has_moved = |config: &GroupConfig| config.primary.is_some_and(|it| it.node != node(1));
        assert!(world.state.groups_with_pinned().all(|(_, config)| has_moved(config)));
        match returns {
            true => world.restart(count, true),
            false => world.set_phase(count, Phase::Gone),
        }
        assert_eq!((held_by(&world, 1), held_by(&world, 2)), (0, all));
    }
}

#[test]
#[cfg(debug_assertions)]
fn mutants_of_the_waits_in_failovers_and_drains_are_caught() {
    use crate::expect_caught;
    use cluster::mutant::Mutant;
    expect_caught(
        &[Mutant::LatePositionIsIgnored, Mutant::SilentReplicaBlocksFailover],
        a_failover_waits_for_a_silent_node_only_for_a_while,
    );
    expect_caught(
        &[Mutant::DrainDropsNeededCopy],
        a_drain_keeps_the_copies_that_only_a_lost_node_could_take,
    );
}

#[test]
fn a_stale_replica_also_waits_for_a_restarted_one_that_is_down_again() {
    let mut world = World::form(5, 3);
    world.kill(3);
    world.settle();
    world.kill(1);
    world.kill(2);
    world.restart(2, true);
    world.kill(2);
    world.now = Millis(3_600_000);
    world.restart(1, false);
    world.restart(3, true);
    world.check_waits_for(&[2]);
    world.restart(2, true);
    assert_eq!(world.state.topology().owner(group(16)), Some(node(2)));
}

#[test]
fn databases_restart_empty_once_no_replica_can_return() {
    for is_forgotten in [false, true] {
        let mut world = World::form(3, 2);
        world.kill(1);
        world.kill(2);
        world.now = Millis(60_000);
        world.restart(1, false);
        assert!(world.state.pinned_groups().all(|(_, config)| config.primary.is_none()));
        match is_forgotten {
            true => world.set_phase(2, Phase::Gone),
            false => world.restart(2, false),
        }
        world.check(&[(&[1, if is_forgotten { 3 } else { 2 }], 16)]);
    }
}

#[test]
fn databases_leave_a_drained_node_and_follow_the_replication_factor() {
    let mut world = World::form(3, 2);
    world.set_phase(1, Phase::Draining);
    world.check(&[(&[2, 3], 16)]);
    world.set_phase(1, Phase::Active);
    world.check(&[(&[2, 3], 16)]);
    for (factor, holders) in [(3, &[2, 3, 1][..]), (1, &[2])] {
        let settings = Settings { factor, ..world.state.settings.clone() };
        world.order(&ControlCommand::Settings { settings, at: None });
        world.check(&[(holders, 16)]);
    }
    world.set_phase(2, Phase::Leaving);
    world.check(&[(&[1], 16)]);
}

#[test]
fn a_full_node_is_passed_over_and_costs_no_replica() {
    let mut world = World::form(4, 2);
    world.health.refuses_replicas = [3, 4].map(node).into();
    world.set_phase(2, Phase::Draining);
    world.check(&[(&[1, 2], 16)]);
    world.health.refuses_replicas.remove(&node(3));
    world.lead();
    assert_eq!(world.state.group(group(1)).learners, [node(3)]);
    world.health.refuses_replicas = [node(3)].into();
    world.settle();
    world.check(&[(&[1, 4], 16)]);
}

#[test]
fn a_replica_moves_to_a_new_zone() {
    let mut world = World::form(2, 2);
    let registration = Registration { zone: "b".into(), ..registration(3, 1, PROTOCOLS.max) };
    world.health.up.insert(node(3));
    world.order(&ControlCommand::Join { registration, credential: Credential::Seed });
    world.check(&[(&[1, 3], 16)]);
}

#[test]
fn an_operator_places_a_database_separately_and_undoes_it() {
    let mut world = World::form(3, 2);
    world.place(4, Some(3));
    world.check(&[(&[1, 2], 15), (&[3, 1], 1)]);
    world.place(16, Some(2));
    world.check(&[(&[2, 1], 15), (&[3, 1], 1)]);
    world.place(4, None);
    world.check(&[(&[2, 1], 16)]);
}

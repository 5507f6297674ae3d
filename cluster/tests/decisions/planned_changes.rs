//! Scaling down, late starts and uneven zones, with the real planner and instant primaries.

use crate::scale::node;
use cluster::control::{
    Change, ControlCommand, ControlState, GroupChange, GroupConfig, Health, Position, Replication,
    Settings, place, plan, plan_departure,
};
use cluster::features::{PROTOCOLS, RECOVERY_PROTOCOL};
use cluster::node::{ClusterId, NodeId, Protocols, Registration};
use cluster::record::Seq;
use cluster::slot::Group;
use cluster::time::Millis;

const MINUTE: u64 = 60_000;

#[derive(Clone)]
struct World {
    state: ControlState,
    health: Health,
    now: Millis,
}

fn registration(id: NodeId, zone: &str, max: u16, start: u64) -> Registration {
    let protocol = Protocols { min: 1, max };
    Registration {
        zone: zone.into(),
        protocol,
        restored: start > 0,
        ..Registration::current(id, start)
    }
}

impl World {
    /// A cluster with this many nodes in each zone.
    fn formed(layout: &[usize], settings: Settings, protocol: u16) -> World {
        let zones = ('a'..).zip(layout).flat_map(|(zone, count)| vec![zone.to_string(); *count]);
        let nodes = (1..).zip(zones).map(|(id, zone)| registration(node(id), &zone, protocol, 0));
        let mut state = ControlState::blank();
        state.apply(&ControlCommand::form(ClusterId(1), settings, nodes.collect()));
        let up = state.nodes.keys().copied().collect();
        let health = Health { up, has_disks: true, ..Health::default() };
        let mut world = World { state, health, now: Millis(0) };
        world.wait(0);
        world
    }

    fn new(layout: &[usize]) -> World {
        World::formed(layout, Settings::default(), PROTOCOLS.max)
    }

    fn kill(&mut self, number: u64) {
        self.health.up.remove(&node(number));
        self.health.down_since.insert(node(number), self.now);
    }

    /// Stops a node. Afterwards only the control state knows that, as under a new leader.
    fn stop(&mut self, number: u64) {
        self.health.ending.insert(node(number));
        self.kill(number);
        self.wait(0);
        self.health.ending.clear();
    }

    /// Starts a node with its data.
    fn start(&mut self, number: u64) {
        let (id, known) = (node(number), &self.state.nodes[&node(number)]);
        let registration = registration(id, &known.zone, PROTOCOLS.max, known.start + 1);
        self.state.apply(&ControlCommand::Register(registration));
        self.health.up.insert(id);
        self.health.down_since.remove(&id);
        self.health.unseen.remove(&id);
    }

    /// Lets time pass, and runs the leader and the primaries until they rest.
    fn wait(&mut self, ms: u64) {
        self.now = self.now.after(ms);
        self.health.answered = self.health.up.clone();
        for _ in 0..500 {
            let before = self.state.version;
            let mut commands = plan(&self.state, &self.health, self.now);
            commands.extend(plan_departure(&self.state, &self.health, 0, self.now));
            commands.iter().for_each(|command| drop(self.state.apply(command)));
            let changes = self.state.groups_with_pinned().filter_map(|(group, config)| {
                Some(GroupChange { group, version: config.version, change: self.proposal(config)? })
            });
            self.state.apply(&ControlCommand::Change(changes.collect()));
            if self.state.version == before {
                return self.note_positions();
            }
        }
        panic!("the planner never rests");
    }

    fn note_positions(&mut self) {
        for (group, config) in self.state.groups_with_pinned() {
            let position = Position { epoch: config.epoch, seq: Seq(config.version) };
            self.health
                .positions
                .extend(config.in_sync.iter().map(|it| ((it.node, group), position)));
        }
    }

    fn proposal(&self, config: &GroupConfig) -> Option<Change> {
        let (by, clear) = (config.primary.filter(|it| self.health.is_up(it.node))?, true);
        if let Some(down) = config.in_sync.iter().find(|it| !self.health.is_up(it.node)) {
            return Some(Change::Shrink { by, remove: down.node, clear });
        }
        if let Some(learner) = config.learners.iter().find(|it| self.health.is_up(**it)) {
            return Some(Change::Expand { by, add: self.state.member(*learner)?, clear });
        }
        let to = config.in_sync(config.target[0]).filter(|to| *to != by)?;
        Some(Change::Handover { by, to, clear })
    }

    fn voters(&self) -> Vec<u64> {
        self.state.voters().map(NodeId::number).collect()
    }

    /// The number of groups with this many complete replicas on live nodes.
    fn groups_with(&self, copies: usize) -> usize {
        let live =
            |it: &GroupConfig| it.in_sync.iter().filter(|m| self.health.is_up(m.node)).count();
        self.state.groups_with_pinned().filter(|(_, config)| live(config) == copies).count()
    }

    fn survives(&self, zone: &str) -> bool {
        let mut world = self.clone();
        let inside = self.state.nodes.iter().filter(|(_, node)| node.zone == zone);
        inside.for_each(|(id, _)| world.kill(id.number()));
        let live = world.state.voters().filter(|id| world.health.is_up(*id)).count();
        2 * live > world.voters().len() && world.groups_with(0) == 0
    }
}

/// Five nodes without data that only nodes 4 and 5 have.
fn five_with_three_copies() -> World {
    World::formed(&[5], Settings { factor: 3, ..Settings::default() }, PROTOCOLS.max)
}

#[test]
fn a_scale_down_restores_fault_tolerance_within_seconds() {
    let mut world = five_with_three_copies();
    world.stop(5);
    assert_eq!(world.voters(), [1, 2, 3, 4, 5]);
    world.stop(4);
    assert_eq!(world.voters(), [1, 2, 3]);
    world.wait(3000);
    assert_eq!(world.groups_with(3), 1040);
    [4, 5].into_iter().for_each(|number| world.start(number));
    world.wait(0);
    assert_eq!(world.voters(), [1, 2, 3, 4, 5]);
}

#[test]
fn crashes_change_neither_voters_nor_placement_early() {
    let mut world = five_with_three_copies();
    let targets = world.state.targets();
    [4, 5].into_iter().for_each(|number| world.kill(number));
    world.wait(4 * MINUTE);
    assert!(world.voters().len() == 5 && world.state.targets() == targets);
}

#[test]
fn a_rolling_restart_moves_votes_but_no_replicas() {
    let mut world = World::new(&[4]);
    let targets = world.state.targets();
    for number in 1..=4 {
        world.stop(number);
        world.wait(MINUTE - 1);
        assert!(!world.voters().contains(&number) && world.state.targets() == targets);
        world.start(number);
        world.wait(0);
    }
    world.stop(4);
    world.wait(MINUTE);
    assert_eq!(world.groups_with(2), 1040, "a node that stays away is replaced");
}

#[test]
fn after_a_full_stop_only_the_groups_of_late_nodes_wait_for_an_hour() {
    let mut world = World::new(&[5]);
    world.state.settings.set_lost_group_after_ms(Some(30_000));
    let is_late = |target: &&Vec<NodeId>| target.iter().all(|id| id.number() > 3);
    let late = world.state.targets().iter().filter(is_late).count();
    assert!(late > 0);
    world.health.unseen = world.health.up.clone();
    (1..=5).for_each(|number| world.kill(number));
    (1..=3).for_each(|number| world.start(number));
    world.wait(MINUTE);
    assert_eq!((world.groups_with(0), world.state.groups_lost), (late, 0));
    world.wait(58 * MINUTE);
    assert_eq!((world.groups_with(0), world.groups_with(1)), (late, 0), "the others are rebuilt");

    let mut abandoned = world.clone();
    abandoned.wait(MINUTE);
    assert_eq!(abandoned.state.groups_lost, late as u64);
    (4..=5).for_each(|number| world.start(number));
    world.wait(0);
    assert_eq!((world.groups_with(2), world.state.groups_lost), (1040, 0));
}

#[test]
fn by_default_a_restarted_replica_waits_for_the_disk_of_its_primary() {
    let mut world = World::new(&[3]);
    let led_by_3 = |world: &World| {
        let is_its =
            |group: &Group| world.state.group(*group).primary.map(|it| it.node) == Some(node(3));
        Group::all().filter(is_its).count()
    };
    let before = led_by_3(&world);
    (1..=3).for_each(|number| world.kill(number));
    (1..=2).for_each(|number| world.start(number));
    world.wait(1_000 * MINUTE);
    assert!(before > 300 && led_by_3(&world) == before);
    let awaits_3 = |group: &Group| world.state.awaited_nodes(*group, &world.health.up) == [node(3)];
    assert_eq!(Group::all().filter(awaits_3).count(), before);
    let has_primary = |group: &Group| world.state.group(*group).primary.is_some();
    assert!(Group::all().all(|group| has_primary(&group)), "restarted primaries do not wait");
    world.start(3);
    world.wait(0);
    assert_eq!((world.groups_with(2), world.state.groups_lost), (1040, 0));
}

#[test]
fn only_a_chosen_timeout_gives_up_a_disk_and_it_waits_longer_for_a_stopped_node() {
    for (chosen, has_disks, is_clean, waits) in [
        (None, true, false, true),
        (None, false, true, false),
        (Some(30_000), true, true, true),
        (Some(30_000), true, false, false),
        (Some(30_000), false, true, false),
    ] {
        let mut settings = Settings::default();
        settings.set_lost_group_after_ms(chosen);
        let mut world = World::formed(&[5], settings, PROTOCOLS.max);
        world.health.has_disks = has_disks;
        world.stop(5);
        if is_clean {
            world.stop(4)
        } else {
            world.kill(4)
        }
        world.start(5);
        world.wait(if chosen.is_some() { MINUTE } else { 1_000 * MINUTE });
        let is_waiting =
            |group| world.state.group(group).primary.is_some_and(|it| it.node == node(4));
        assert_eq!(Group::all().any(is_waiting), waits, "{chosen:?} {has_disks} {is_clean}");
    }
}

/// All ways to divide `nodes` into zones of at most `largest` nodes, the largest zone first.
fn layouts(nodes: usize, largest: usize) -> Vec<Vec<usize>> {
    if nodes == 0 {
        return vec![Vec::new()];
    }
    let with =
        |first| layouts(nodes - first, first).into_iter().map(move |it| [vec![first], it].concat());
    (1..=largest.min(nodes)).flat_map(with).collect()
}

#[test]
fn the_loss_of_any_zone_is_survived_or_reported() {
    for layout in testkit::shortened((3..=9).flat_map(|nodes| layouts(nodes, nodes))) {
        for factor in [2, 3] {
            println!("{layout:?} with factor {factor}");
            let settings = Settings { factor, ..Settings::default() };
            let world = World::formed(&layout, settings, PROTOCOLS.max);
            let (nodes, factor) = (world.state.nodes.len(), usize::from(factor));
            let risks = world.state.zone_risks(&world.state.voters().collect());
            let targets = world.state.targets();
            for (id, node) in &world.state.nodes {
                assert_ne!(world.survives(&node.zone), risks.contains_key(&node.zone));
                let copies = targets.iter().filter(|target| target.contains(id)).count();
                assert!(copies <= (1536 * factor).div_ceil(nodes));
            }
            let has_space = 3 * factor * (nodes - layout[0]) >= 2 * nodes;
            assert_eq!(risks.values().all(|risk| risk.groups_lost == 0), has_space);
            assert_eq!(risks.values().all(|risk| risk.voters.is_none()), layout.len() >= 3);
        }
    }
}

#[test]
fn uneven_zones_are_spread_after_the_upgrade_and_then_stay() {
    for (layout, factor) in
        testkit::shortened([([3, 1, 1], 2), ([4, 1, 1], 2), ([5, 1, 1], 3), ([7, 1, 1], 3)])
    {
        println!("{layout:?} with factor {factor}");
        let settings = Settings { factor, ..Settings::default() };
        let mut world = World::formed(&layout, settings.clone(), RECOVERY_PROTOCOL - 1);
        let (targets, nodes) = (world.state.targets(), world.state.candidates(|_| true));
        assert!(place(&targets, &nodes, &settings) == targets && world.voters().len() == 5);
        for number in 1..=nodes.len() as u64 {
            world.start(number);
            world.wait(0);
        }
        assert!(["a", "b", "c"].iter().all(|zone| world.survives(zone)));
        for number in [1, 2, nodes.len() as u64] {
            let mut later = world.clone();
            later.kill(number);
            later.wait(MINUTE);
            assert!(later.state.targets() == world.state.targets(), "without node {number}");
            assert_eq!(later.voters(), world.voters());
        }
    }
}

#[test]
fn synchronous_groups_with_two_copies_in_one_zone_are_reported() {
    let risks = |layout: &[usize]| {
        let settings = Settings { replication: Replication::Sync, ..Settings::default() };
        let state = World::formed(layout, settings, PROTOCOLS.max).state;
        state.zone_risks(&state.voters().collect())
    };
    assert!(risks(&[2, 2, 2]).is_empty());
    assert!(risks(&[3, 1, 1])["a"].groups_blocked > 0);
}

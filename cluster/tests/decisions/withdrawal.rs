//! Simulates clusters whose disks and data links fail while their control plane works. The nodes'
//! judgements, their reports, the control state and the planner are real; replication is a model.

#![allow(clippy::unwrap_used)]

use crate::no_records::Nothing;
use cluster::control::{
    Change, ControlCommand, ControlState, GroupChange, Health, Position, Settings, plan,
    positions_wanted,
};
use cluster::liveness::{Fault, Fitness, Impairment, ImpairmentReports, Withdrawal};
use cluster::message::{Have, Message};
use cluster::node::{ClusterId, NodeId, Registration};
use cluster::published::Published;
use cluster::replication::{Input, Output, Replication};
use cluster::time::Millis;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const STEP_MS: u64 = 100;
const IN_SYNC_TIMEOUT_MS: u64 = 500;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

#[derive(Default)]
struct Node {
    withdrawal: Withdrawal,
    reports: ImpairmentReports,
    replies: BTreeMap<NodeId, u64>,
    delayed_replies: Vec<NodeId>,
    log_fault: Option<Fault>,
}

struct World {
    cluster: Published,
    nodes: BTreeMap<NodeId, Node>,
    /// The data links that are cut, in both directions, and since when.
    cuts: BTreeMap<(NodeId, NodeId), Millis>,
    /// On the other links, replies arrive in bursts, after this many steps.
    reply_every: u64,
    can_commit: bool,
    withdrawals: u32,
    now: Millis,
}

impl World {
    fn new(count: u64, factor: u8) -> World {
        let ids = || (1..=count).map(id);
        let nodes = ids().map(|it| Registration::current(it, 1));
        let mut state = ControlState::blank();
        let (cluster, settings) = (ClusterId(1), Settings { factor, ..Settings::default() });
        state.apply(&ControlCommand::Form { cluster, settings, nodes: nodes.collect() });
        World {
            cluster: Published { voters: state.voters().collect(), ..Published::of(state) },
            nodes: ids().map(|it| (it, Node::default())).collect(),
            cuts: BTreeMap::new(),
            reply_every: 1,
            can_commit: true,
            withdrawals: 0,
            now: Millis(1_000_000),
        }
    }

    fn cut_link(&mut self, a: u64, b: u64) {
        for link in [(id(a), id(b)), (id(b), id(a))] {
            self.cuts.entry(link).or_insert(self.now);
        }
    }

    fn inject(&mut self, node: u64, fault: Fault) {
        if fault == Fault::DataPortCut {
            let others = (1..=self.nodes.len() as u64).filter(|other| *other != node);
            others.for_each(|other| self.cut_link(node, other));
        } else {
            self.nodes.get_mut(&id(node)).unwrap().log_fault = Some(fault);
        }
    }

    fn heal(&mut self) {
        self.cuts.clear();
        self.nodes.values_mut().for_each(|node| node.log_fault = None);
    }

    fn fitness(&self, node: u64) -> Fitness {
        self.nodes[&id(node)].reports.own.fitness
    }

    fn leads(&self, node: NodeId) -> bool {
        let state = &self.cluster.state;
        state.groups().any(|(_, config)| config.primary == state.member(node))
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now = self.now.after(STEP_MS);
            (1..=self.nodes.len() as u64).for_each(|node| self.step(id(node)));
            if self.can_commit && self.cluster.down.iter().any(|node| self.leads(*node)) {
                self.fail_over();
            }
        }
    }

    /// A primary proposes to remove the replicas that it has not reached for a while.
    fn shrinks(&self, me: NodeId) -> Vec<GroupChange> {
        let (state, by) = (&self.cluster.state, self.cluster.state.member(me).unwrap());
        let is_late = |since: &Millis| self.now.since(*since) >= IN_SYNC_TIMEOUT_MS;
        let is_silent = |node: &NodeId| self.cuts.get(&(me, *node)).is_some_and(is_late);
        let led = state.groups().filter(|(_, config)| config.primary == Some(by));
        led.filter_map(|(group, config)| {
            let remove = config.in_sync.iter().map(|member| member.node).find(is_silent)?;
            let change = Change::Shrink { by, remove, clear: true };
            Some(GroupChange { group, version: config.version, change })
        })
        .collect()
    }

    fn step(&mut self, me: NodeId) {
        let (member, now) = (self.cluster.state.member(me).unwrap(), self.now);
        self.cluster.me = Some(member);
        let is_due = now.0.is_multiple_of(IN_SYNC_TIMEOUT_MS);
        let shrinks = if is_due { self.shrinks(me) } else { Vec::new() };
        let (cluster, node) = (&self.cluster, self.nodes.get_mut(&me).unwrap());
        node.withdrawal.follow(cluster);
        let mut changes = node.withdrawal.hold_back(shrinks, cluster);
        let replies = |other| node.replies.get(&other).copied().unwrap_or_default();
        let mut probed = node.withdrawal.probes(replies, cluster, now);
        probed.retain(|other| !self.cuts.contains_key(&(me, *other)));
        node.delayed_replies.extend(probed);
        if (now.0 / STEP_MS).is_multiple_of(self.reply_every) {
            node.delayed_replies.drain(..).for_each(|it| *node.replies.entry(it).or_default() += 1);
        }
        let reports = node.reports.current(me, &cluster.state, now);
        node.reports.own = node.withdrawal.update(node.log_fault, &reports, cluster, now);
        changes.extend(node.withdrawal.release(cluster, now));
        if let Some(report) = node.reports.poll(&cluster.state, now) {
            let others = self.nodes.iter_mut().filter(|(other, _)| **other != me);
            others.for_each(|(_, other)| other.reports.receive(member, report.clone(), now));
        }
        if self.fitness(me.number()).is_withdrawn() {
            self.withdrawals += u32::from(self.cluster.down.insert(me));
        } else {
            self.cluster.down.remove(&me);
        }
        if !changes.is_empty() {
            Arc::make_mut(&mut self.cluster.state).apply(&ControlCommand::Change(changes));
        }
    }

    fn fail_over(&mut self) {
        let Published { state, down, .. } = &mut self.cluster;
        let up: BTreeSet<_> = self.nodes.keys().copied().filter(|it| !down.contains(it)).collect();
        let down_since = down.iter().map(|node| (*node, self.now)).collect();
        let mut health = Health { answered: up.clone(), up, down_since, ..Health::default() };
        for (node, groups) in positions_wanted(state, &health) {
            health.positions.extend(groups.iter().map(|it| ((node, *it), Position::default())));
        }
        for command in plan(state, &health, self.now) {
            Arc::make_mut(state).apply(&command);
        }
    }
}

const FAULTS: [Fault; 3] = [Fault::DiskStalled, Fault::LogFailing, Fault::DataPortCut];

#[test]
fn faulty_node_is_replaced_within_five_seconds_and_stays_out_until_it_works() {
    for (count, factor) in testkit::shortened([(3, 2), (3, 3), (5, 2), (9, 2)]) {
        for fault in FAULTS {
            let mut world = World::new(count, factor);
            world.run(1000);
            world.inject(2, fault);
            world.run(5000);
            assert!(!world.leads(id(2)), "{count} nodes, {fault:?}");
            world.run(10_000);
            assert_eq!((world.fitness(2), world.withdrawals), (Fitness::Withdrawn(fault), 1));
            world.heal();
            world.run(2000);
            let reports = &mut world.nodes.get_mut(&id(1)).unwrap().reports;
            assert_eq!(reports.current(id(1), &world.cluster.state, world.now), BTreeMap::new());
        }
    }
}

#[test]
fn fault_that_all_nodes_share_causes_no_failover() {
    for fault in FAULTS {
        for gap_ms in [0, 100, 400] {
            let mut world = World::new(3, 2);
            for node in 1..=3 {
                world.inject(node, fault);
                world.run(gap_ms);
            }
            world.run(70_000);
            assert_eq!((world.fitness(1), world.withdrawals), (Fitness::Faulty(fault), 0));
            assert_eq!(world.shrinks(id(1)), [], "unreachable replicas do not stay in sync");
        }
    }
}

#[test]
fn fault_that_spreads_slowly_causes_one_failover() {
    let mut world = World::new(3, 3);
    for node in 1..=3 {
        world.inject(node, Fault::LogFailing);
        world.run(70_000);
    }
    assert_eq!((world.withdrawals, world.cluster.down.len()), (1, 0));
}

#[test]
fn single_cut_link_is_reported_and_causes_no_failover() {
    for count in [2, 3, 5] {
        let mut world = World::new(count, 2);
        world.cut_link(1, 2);
        world.run(IN_SYNC_TIMEOUT_MS + 4 * STEP_MS);
        assert_eq!(world.shrinks(id(1)), [], "the replica is removed promptly");
        world.run(19_500);
        assert_eq!((world.fitness(1), world.withdrawals), (Fitness::Fit, 0));
        let links = &world.nodes[&id(1)].reports.own.broken_links;
        assert!(matches!(links[..], [(node, 16_000..18_000)] if node == id(2)), "{links:?}");
    }
}

#[test]
fn broken_link_stays_broken_through_a_short_absence_only() {
    for (absence_ms, is_remembered) in [(200, true), (2500, true), (3500, false)] {
        let mut world = World::new(3, 2);
        let reports_link = |world: &World| !world.nodes[&id(1)].reports.own.broken_links.is_empty();
        world.can_commit = false;
        world.cut_link(1, 2);
        world.run(5000);
        for _ in 0..absence_ms / STEP_MS {
            world.cluster.down.insert(id(2));
            world.run(STEP_MS);
            assert!(!reports_link(&world), "only links to nodes that are up are reported");
        }
        world.run(STEP_MS);
        assert_eq!(reports_link(&world), is_remembered, "{absence_ms} ms");
        world.heal();
        world.run(1000);
        assert!(!reports_link(&world), "{absence_ms} ms");
    }
}

#[test]
fn slow_links_and_time_without_cpu_are_no_fault() {
    let mut world = World::new(3, 2);
    world.reply_every = 25;
    for step in 0..600 {
        world.now = world.now.after(if step % 7 == 0 { 10_000 } else { 0 });
        world.run(STEP_MS);
        assert_eq!(world.nodes[&id(1)].reports.own.broken_links, []);
    }
}

#[test]
fn thresholds_grow_with_the_heartbeat() {
    let mut world = World::new(3, 2);
    Arc::make_mut(&mut world.cluster.state).settings.heartbeat_ms = 1000;
    world.inject(1, Fault::DataPortCut);
    world.run(35_000);
    assert_eq!(world.withdrawals, 0);
    world.run(10_000);
    assert_eq!(world.withdrawals, 1);
}

#[test]
fn node_withdraws_only_if_others_can_take_over() {
    let withdrawals = |mut world: World, faulty: u64| {
        (1..=faulty).for_each(|node| world.inject(node, Fault::LogFailing));
        world.run(5000);
        world.withdrawals
    };
    assert_eq!(withdrawals(World::new(1, 2), 1), 0);
    assert_eq!(withdrawals(World::new(3, 1), 1), 0, "it has the only copies");
    assert_eq!(withdrawals(World::new(3, 3), 2), 0, "no majority would remain");
    assert_eq!(withdrawals(World::new(5, 2), 2), 0, "some groups are only on these two");
    assert_eq!(withdrawals(World::new(5, 3), 2), 2);
}

#[test]
fn node_returns_without_a_failover_and_tries_again_later() {
    let mut world = World::new(3, 2);
    world.can_commit = false;
    world.inject(1, Fault::DiskStalled);
    let withdrawn = [1000, 100, 4900, 100, 54_900, 100].map(|ms| {
        world.run(ms);
        world.fitness(1).is_withdrawn()
    });
    assert_eq!(withdrawn, [false, true, true, false, false, true]);
}

#[test]
fn flapping_node_waits_longer_each_time_until_it_has_been_stable() {
    let mut world = World::new(3, 2);
    let waits = [0, 0, 0, 0, 0, 600_000].map(|stable_ms| {
        world.run(stable_ms);
        world.inject(1, Fault::LogFailing);
        world.run(2000);
        world.heal();
        (1..100).find(|_| {
            world.run(1000);
            world.fitness(1) == Fitness::Fit
        })
    });
    assert_eq!(waits, [1, 5, 20, 60, 60, 1].map(Some));
}

#[test]
fn node_that_cannot_withdraw_waits_longer_after_each_fault_too() {
    let mut world = World::new(3, 1);
    let waits = [1000, 3000, 130_000, 3000].map(|fault_ms| {
        world.inject(1, Fault::LogFailing);
        world.run(fault_ms);
        world.heal();
        (1..100).find(|_| {
            world.run(1000);
            world.fitness(1) == Fitness::Fit
        })
    });
    assert_eq!((waits, world.withdrawals), ([1, 1, 5, 20].map(Some), 0));
}

#[test]
fn repeated_attempts_during_one_fault_count_once() {
    let mut world = World::new(3, 2);
    world.can_commit = false;
    world.inject(1, Fault::DiskStalled);
    world.run(130_000);
    world.heal();
    world.run(1100);
    assert_eq!((world.fitness(1), world.withdrawals), (Fitness::Fit, 3));
}

#[test]
fn group_is_handed_over_only_to_a_node_that_is_fit() {
    let mut state = Arc::unwrap_or_clone(World::new(3, 3).cluster.state);
    let [primary, heir] = [1, 2].map(|node| state.member(id(node)).unwrap());
    let (group, config) = state.groups().find(|(_, it)| it.primary == Some(primary)).unwrap();
    let have = Have { group, epoch: config.epoch, position: Some(Position::default()) };
    let (version, change) = (config.version, Change::Target([2, 1, 3].map(id).into()));
    state.apply(&ControlCommand::Change(vec![GroupChange { group, version, change }]));
    let (mut node, mut now) = (Replication::<Nothing>::new(primary, None, 1000), Millis(1000));
    node.handle(Input::Applied(&state), now);
    for replica in [heir, state.member(id(3)).unwrap()] {
        node.handle(Input::PeerUp(replica), now);
        node.handle(Input::Message(replica.node, Message::Have(vec![have])), now);
    }
    let steps = [Fitness::Withdrawn(Fault::LogFailing), Fitness::Recovering, Fitness::Fit];
    let hands_over = steps.map(|fitness| {
        node.set_impairments([(heir.node, Impairment { fitness, ..Impairment::default() })].into());
        now = now.after(1000);
        node.handle(Input::Tick, now);
        std::iter::from_fn(|| node.poll()).any(|it| matches!(it, Output::Stop(of) if of == group))
    });
    assert_eq!(hands_over, [false, false, true]);
}

#[test]
#[cfg(debug_assertions)]
fn mutants_are_caught() {
    use crate::expect_caught;
    use cluster::mutant::Mutant::{
        AbsenceRepairsLink, EachAttemptIsAFault, OnlyWithdrawalsBackOff,
    };
    expect_caught(&[AbsenceRepairsLink], broken_link_stays_broken_through_a_short_absence_only);
    expect_caught(&[EachAttemptIsAFault], repeated_attempts_during_one_fault_count_once);
    expect_caught(
        &[OnlyWithdrawalsBackOff],
        node_that_cannot_withdraw_waits_longer_after_each_fault_too,
    );
}

//! The balancer with the real planner, under simulated loads with 30 % noise.

use crate::scale::{formed, node, settle};
use cluster::control::{
    Advice, Balance, Balancer, ControlCommand, ControlState, NodeLoad, Resource,
};
use cluster::node::NodeId;
use cluster::slot::Group;
use std::collections::BTreeMap;

struct World {
    state: ControlState,
    balancer: Balancer,
    cpu: BTreeMap<Group, u64>,
    bytes: BTreeMap<Group, u64>,
    memory_max: u64,
    has_spare_memory: bool,
    is_noisy: bool,
    noise: u64,
}

impl World {
    fn new(count: u64) -> World {
        let even = || Group::all().map(|group| (group, 100)).collect();
        let (state, balancer) = (formed(count), Balancer::default());
        World {
            state,
            balancer,
            cpu: even(),
            bytes: even(),
            memory_max: 1 << 40,
            has_spare_memory: true,
            is_noisy: true,
            noise: 1,
        }
    }

    /// Nine nodes, of which the first has 2.5 times the mean load.
    fn skewed() -> World {
        let mut world = World::new(9);
        world.cpu.extend(world.led_by(1, 20, 1300));
        world
    }

    /// Nodes 1 and 2 are equally overloaded by groups that they share, and balancing has come to
    /// rest for lack of memory, which is now free again.
    fn on_plateau(base_cost: u64, hot_groups: usize, hot_cost: u64) -> World {
        let mut world = World { has_spare_memory: false, is_noisy: false, ..World::new(9) };
        for (primary, replica) in [(1, 2), (2, 1)] {
            world.cpu.extend(world.led_by(primary, 1024, base_cost));
            let pair = [node(primary), node(replica)];
            let shared = world.state.groups().filter(|(_, it)| it.target[..] == pair);
            world.cpu.extend(shared.take(hot_groups).map(|(group, _)| (group, hot_cost)));
        }
        assert!(world.run(10).is_empty() && world.peak() > 1.6, "{}", world.peak());
        World { has_spare_memory: true, ..world }
    }

    fn led_by(&self, number: u64, count: usize, cost: u64) -> Vec<(Group, u64)> {
        let led = self.state.groups().filter(|(_, config)| config.target[0] == node(number));
        led.take(count).map(|(group, _)| (group, cost)).collect()
    }

    fn memory(&self, id: NodeId) -> u64 {
        self.state.groups().filter(|(_, it)| it.is_holder(id)).map(|it| self.bytes[&it.0]).sum()
    }

    fn reports(&mut self) -> BTreeMap<NodeId, NodeLoad> {
        let mut reports = BTreeMap::new();
        for (group, config) in self.state.groups() {
            let report = reports.entry(config.target[0]).or_insert_with_key(|id| {
                let spare_bytes = self.memory_max.checked_sub(self.memory(*id)).expect("it fits");
                let is_full = spare_bytes < self.memory_max / 5;
                let spare_bytes = if self.has_spare_memory { spare_bytes } else { 0 };
                NodeLoad { cpu_percent: 60, is_full, spare_bytes, ..NodeLoad::default() }
            });
            self.noise = self.noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let percent = if self.is_noisy { 70 + (self.noise >> 33) % 61 } else { 100 };
            report.cpu.push((group, self.cpu[&group] * percent / 100));
            report.bytes.push((group, self.bytes[&group]));
        }
        reports
    }

    fn check(&mut self) -> Advice {
        let reports = self.reports();
        let advice = self.balancer.check(&self.state, &reports);
        advice.command.iter().for_each(|command| drop(self.state.apply(command)));
        advice
    }

    /// Returns the groups that were swapped.
    fn run(&mut self, checks: usize) -> Vec<Group> {
        let mut swapped = Vec::new();
        for _ in 0..checks {
            swapped.extend(self.check().swaps.iter().flat_map(|swap| [swap.hot, swap.cold]));
            let targets = self.state.targets();
            settle(&mut self.state);
            assert!(self.state.targets() == targets, "placement corrected a swap");
        }
        swapped
    }

    fn peak(&self) -> f64 {
        let mut loads = BTreeMap::<NodeId, u64>::new();
        self.state
            .groups()
            .for_each(|(g, it)| *loads.entry(it.target[0]).or_default() += self.cpu[&g]);
        let weight = |id: &NodeId| f64::from(self.state.weight(*id));
        let mean = self.cpu.values().sum::<u64>() as f64 / loads.keys().map(weight).sum::<f64>();
        loads.iter().map(|(id, load)| *load as f64 / weight(id) / mean).fold(0.0, f64::max)
    }
}

#[test]
fn skew_is_removed_across_a_leader_change_and_then_nothing_moves() {
    let mut world = World::skewed();
    assert!(world.peak() > 2.0 && world.run(6).is_empty());
    assert_eq!(world.run(1).len(), 8);
    world.balancer = Balancer::default();
    assert!(world.run(6).is_empty());
    world.run(10);
    assert!(world.peak() <= 1.3, "{}", world.peak());
    assert!(world.run(60).is_empty());
}

#[test]
fn uniform_load_and_bursts_move_nothing_with_unequal_weights() {
    let mut world = World::new(9);
    world.state.apply(&ControlCommand::Weight(node(1), 3));
    settle(&mut world.state);
    // Each burst touches two samples, and there is always one somewhere.
    for number in (1..=9).cycle().take(20) {
        world.cpu.extend(world.led_by(number, 20, 5000));
        assert!(world.run(2).is_empty());
        world.cpu.extend(world.led_by(number, 20, 100));
    }
}

#[test]
fn load_that_has_just_ended_moves_nothing() {
    let mut world = World::skewed();
    assert!(world.run(6).is_empty());
    world.cpu.extend(world.led_by(1, 20, 100));
    assert!(world.run(10).is_empty());
}

#[test]
fn one_quiet_check_only_delays_balancing() {
    let mut world = World::skewed();
    world.run(6);
    world.cpu.extend(world.led_by(1, 20, 100));
    assert!(world.run(1).is_empty());
    world.cpu.extend(world.led_by(1, 20, 1300));
    world.run(10);
    assert!(world.peak() <= 1.3, "{}", world.peak());
}

#[test]
fn balancing_continues_if_fresh_samples_exceed_the_prediction() {
    for (quiet_checks, continues) in [(0, true), (20, false)] {
        let mut world = World::skewed();
        world.run(6);
        assert!((0..10).any(|_| world.run(1).is_empty()));
        // Noise in the confirming samples may cause another swap, but none follows them.
        world.run(quiet_checks);
        assert!(world.run(quiet_checks).is_empty());
        for (group, _) in world.led_by(1, 1024, 0) {
            world.cpu.entry(group).and_modify(|cost| *cost += *cost / 5);
        }
        assert!((1.25..1.45).contains(&world.peak()), "{}", world.peak());
        assert_eq!(!world.run(10).is_empty(), continues);
    }
}

#[test]
fn balancing_resumes_when_other_nodes_have_memory_again() {
    let mut world = World::new(9);
    // Without copying, these groups can only be divided between their two nodes.
    let hot = world.state.groups().filter(|(_, it)| it.target[..] == [node(1), node(2)]);
    world.cpu.extend(hot.map(|(group, _)| (group, 3500)));
    world.has_spare_memory = false;
    world.run(50);
    assert!(world.peak() > 1.5, "{}", world.peak());
    world.has_spare_memory = true;
    world.run(15);
    assert!(world.peak() <= 1.3, "{}", world.peak());
}

#[test]
fn balancing_resumes_if_it_gets_well_below_the_threshold_but_not_to_the_goal() {
    let mut world = World::on_plateau(150, 4, 1500);
    world.run(10);
    assert!((1.2..1.3).contains(&world.peak()), "{}", world.peak());
}

#[test]
fn balancing_does_not_resume_to_pass_an_overload_to_another_node() {
    let mut world = World::on_plateau(130, 1, 11_000);
    assert_eq!(world.run(10), []);
    let advice = world.check();
    assert!(advice.overloaded.is_some() && !advice.is_deferred);
}

#[test]
fn a_skewed_trickle_after_the_load_has_ended_moves_nothing() {
    let mut world = World::skewed();
    assert!(!world.run(8).is_empty());
    world.state.settings.extended.balance_min_cpu = 61;
    world.cpu.values_mut().for_each(|cost| *cost = 0);
    world.cpu.extend(world.led_by(2, 20, 10));
    assert!(world.run(20).is_empty());
}

#[test]
fn skew_is_removed_in_proportion_to_the_weights() {
    let mut world = World::new(9);
    world.state.apply(&ControlCommand::Weight(node(2), 3));
    settle(&mut world.state);
    world.cpu.extend(world.led_by(1, 20, 1300));
    assert!(world.peak() > 2.0);
    world.run(25);
    assert!(world.peak() <= 1.3, "{}", world.peak());
    assert!(world.run(40).is_empty());
}

#[test]
fn swapped_groups_stay_while_the_load_shifts() {
    let mut world = World::skewed();
    let first = world.run(14);
    let heir = world.state.group(first[0]).target[0].number();
    world.cpu.extend(world.led_by(heir, 40, 700));
    world.cpu.insert(first[0], 4000);
    let second = world.run(20);
    assert!(!second.is_empty() && second.iter().all(|group| !first.contains(group)));
}

#[test]
fn moves_in_progress_missing_reports_and_idle_nodes_prevent_swaps() {
    let mut world = World::skewed();
    assert_eq!((0..20).map(|_| world.check().swaps.len()).sum::<usize>(), 4);
    assert!(world.check().is_deferred);
    settle(&mut world.state);
    let mut reports = world.reports();
    reports.remove(&node(5));
    assert_eq!(world.balancer.check(&world.state, &reports), Advice::default());
    let mut idle = World::skewed();
    idle.state.settings.extended.balance_min_cpu = 61;
    assert!(idle.run(10).is_empty());
}

#[test]
fn swaps_obey_moves_max() {
    for (moves_max, swaps) in [(1, 1), (4, 2), (1024, 4)] {
        let mut world = World::skewed();
        world.state.settings.moves_max = moves_max;
        assert_eq!(world.run(7).len(), 2 * swaps);
    }
}

#[test]
fn advice_changes_nothing() {
    let mut world = World::skewed();
    world.state.settings.extended.balance = Balance::Advise;
    let before = world.state.version;
    assert!(!world.run(10).is_empty());
    assert_eq!(world.state.version, before);
}

#[test]
fn memory_comes_first_and_limits_hold() {
    let mut world = World::skewed();
    world.bytes.extend(world.led_by(2, 114, 2000).into_iter().step_by(5));
    world.memory_max = 70_000;
    world.run(6);
    let swap = world.check().swaps[0];
    assert_eq!((swap.node, swap.resource), (node(2), Resource::Memory));
    world.run(30);
    assert!(world.memory(node(2)) < 42_000 && world.peak() <= 1.3);
}

#[test]
fn a_group_that_no_node_can_serve_is_named_and_moves_end() {
    for count in testkit::shortened([30, 100]) {
        let mut world = World::new(count);
        let ranked = |rank: u16| Group::new(rank * 61 % 1024).unwrap();
        world.cpu.extend((1..=300).map(|rank| (ranked(rank), 100 + 30_000 / u64::from(rank))));
        world.run(90);
        assert_eq!(world.check().hot_group.unwrap().0, ranked(1));
        assert_eq!(world.run(60), [], "{count} nodes");
    }
}

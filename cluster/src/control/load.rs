//! Decides when to balance by CPU time and memory, from one sample per `balance_interval`. Knows no
//! clock and no network. `swaps` chooses the groups.

use super::command::{Change, ControlCommand, GroupChange};
use super::settings::Balance;
use super::state::ControlState;
use super::swaps::{Cost, Layout, Resource, Swap};
use crate::node::NodeId;
use crate::slot::{GROUPS_WITH_PINNED, Group};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// A group's cost is the median of this many samples, which ignores bursts.
const SAMPLES: usize = 5;
/// Consecutive checks above the threshold before balancing begins.
const CHECKS_ABOVE: u32 = 3;
/// Most swaps per check.
const SWAPS_MAX: usize = 4;
/// Checks during which a swapped group stays where it is.
const COOLDOWN_CHECKS: u64 = 30;
/// Balancing ends at this part of the way from the mean to the threshold.
const GOAL: f64 = 0.4;
/// A swap must lower a node's load by this part.
const GAIN_MIN: f64 = 0.01;
/// The same once no swap has helped, so that noise does not start it again.
const GAIN_ON_PLATEAU_MIN: f64 = 0.3;
/// Balancing is abandoned when the total falls to this part of what it was during the overload.
const REMAINING_LOAD_MIN: f64 = 0.25;

/// What a node has measured since its last report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeLoad {
    /// Microseconds of CPU time per second that it spent on groups as their primary.
    pub cpu: Vec<(Group, u64)>,
    /// The estimated memory of the groups that it leads.
    pub bytes: Vec<(Group, u64)>,
    /// Its CPU use, in percent of one core per worker.
    pub cpu_percent: u64,
    /// Whether it is nearly out of memory.
    pub is_full: bool,
    /// How much memory swaps may add to it.
    pub spare_bytes: u64,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Advice {
    /// The node that has stayed furthest above the threshold, with its ratio to the mean.
    pub overloaded: Option<(NodeId, Resource, f64)>,
    /// Whether no swaps were sought for that node, because groups are moving or its load subsides.
    pub is_deferred: bool,
    /// A group that would put any node above the threshold, with its ratio to the mean.
    pub hot_group: Option<(Group, Resource, f64)>,
    /// The swaps that would help.
    pub swaps: Vec<Swap>,
    /// The command that starts them, if balancing is on.
    pub command: Option<ControlCommand>,
}

/// The leader's history of loads. It belongs to the groups, so it survives their moves.
#[derive(Debug, Default)]
pub struct Balancer {
    samples: VecDeque<Vec<Cost>>,
    checks: u64,
    /// For each resource, the consecutive checks above the threshold, or with swaps.
    streaks: [u32; 2],
    /// The check until which each recently swapped group stays.
    cooling: BTreeMap<Group, u64>,
    /// For each resource, the check until which samples from before its last swap are in use.
    stale_until: [u64; 2],
    /// For each resource, the total of all nodes when one was last overloaded.
    overload_totals: [f64; 2],
    /// For each resource, the ratios of the nodes when no swap helped any more.
    plateaus: [BTreeMap<NodeId, f64>; 2],
}

impl Balancer {
    /// Adds a sample and decides. Nothing is decided unless every node with groups has reported.
    pub fn check(&mut self, state: &ControlState, reports: &BTreeMap<NodeId, NodeLoad>) -> Advice {
        let (settings, mut advice) = (state.settings.extended, Advice::default());
        let mut holders = state.groups().flat_map(|(_, config)| &config.target);
        if !holders.all(|node| reports.contains_key(node)) {
            return advice;
        }
        let Some(costs) = self.add_sample(reports) else { return advice };
        let threshold = f64::from(settings.balance_threshold) / 100.0;
        let mut nodes = state.candidates(|_| true);
        nodes.retain(|node| reports.contains_key(&node.id));
        let targets = state.targets();
        let may_swap = state.is_settled() && state.place(&targets, &nodes) == targets;
        // A swap is two moves.
        let swaps_max = usize::from(state.settings.moves_max / 2).clamp(1, SWAPS_MAX);
        for resource in [Resource::Memory, Resource::Cpu] {
            let mut layout = Layout::new(state, &nodes, reports, &costs, resource);
            let is_strained = |node: NodeId| match resource {
                Resource::Memory => reports[&node].is_full,
                Resource::Cpu => reports[&node].cpu_percent >= settings.balance_min_cpu.into(),
            };
            let worst = layout.nodes_above(threshold).find(|(node, _)| is_strained(*node));
            let streak = &mut self.streaks[resource as usize];
            if *streak < CHECKS_ABOVE {
                *streak = if worst.is_some() { *streak + 1 } else { 0 };
            }
            if *streak < CHECKS_ABOVE {
                continue;
            }
            if let Some((node, ratio)) = worst {
                advice.overloaded.get_or_insert((node, resource, ratio));
                let hot = layout.hottest_group().filter(|(_, ratio)| *ratio > threshold);
                advice.hot_group = advice.hot_group.or(hot.map(|it| (it.0, resource, it.1)));
                self.overload_totals[resource as usize] = layout.total();
            }
            if layout.total() < self.overload_totals[resource as usize] * REMAINING_LOAD_MIN {
                *streak = 0;
                self.plateaus[resource as usize].clear();
                continue;
            }
            let latest = || Layout::new(state, &nodes, reports, &self.samples[0], resource);
            if !may_swap || !advice.swaps.is_empty() || is_subsiding(&layout, &latest(), threshold)
            {
                advice.is_deferred |= advice.overloaded.is_some_and(|it| it.1 == resource);
                continue;
            }
            self.cooling.keys().for_each(|group| layout.exclude(*group));
            let plateaus = &mut self.plateaus[resource as usize];
            advice.swaps = choose(&mut layout, threshold, swaps_max, plateaus);
            if worst.is_none() && (advice.swaps.is_empty() || settings.balance != Balance::On) {
                // A busy node spends less per request, so old samples understate what it has kept.
                if self.checks >= self.stale_until[resource as usize] {
                    *streak = 0;
                }
                plateaus.clear();
                advice.swaps.clear();
            }
        }
        if settings.balance == Balance::On && !advice.swaps.is_empty() {
            advice.command = Some(self.start(state, &advice.swaps));
        }
        advice
    }

    /// Returns the cost of each group once there are enough samples.
    fn add_sample(&mut self, reports: &BTreeMap<NodeId, NodeLoad>) -> Option<Vec<Cost>> {
        self.checks += 1;
        self.cooling.retain(|_, until| *until > self.checks);
        let mut sample = vec![Cost::default(); GROUPS_WITH_PINNED.into()];
        for report in reports.values() {
            for (group, micros) in &report.cpu {
                sample[usize::from(group.number())].cpu += *micros as f64;
            }
            for (group, bytes) in &report.bytes {
                sample[usize::from(group.number())].bytes = *bytes as f64;
            }
        }
        self.samples.truncate(SAMPLES - 1);
        self.samples.push_front(sample);
        let cost = |index: usize| {
            let median = |field: fn(&Cost) -> f64| {
                let mut values: [f64; SAMPLES] =
                    std::array::from_fn(|age| field(&self.samples[age][index]));
                values.sort_unstable_by(f64::total_cmp);
                values[SAMPLES / 2]
            };
            // A growing group must fit at its latest size.
            let bytes = median(|cost| cost.bytes).max(self.samples[0][index].bytes);
            Cost { cpu: median(|cost| cost.cpu), bytes }
        };
        (self.samples.len() == SAMPLES).then(|| (0..GROUPS_WITH_PINNED.into()).map(cost).collect())
    }

    fn start(&mut self, state: &ControlState, swaps: &[Swap]) -> ControlCommand {
        for swap in swaps {
            self.stale_until[swap.resource as usize] = self.checks + SAMPLES as u64;
        }
        let halves = swaps.iter().flat_map(|swap| [(swap.hot, swap.cold), (swap.cold, swap.hot)]);
        let changes = halves.map(|(group, other)| {
            self.cooling.insert(group, self.checks + COOLDOWN_CHECKS);
            let change = Change::Target(state.group(other).target.clone());
            GroupChange { group, version: state.group(group).version, change }
        });
        ControlCommand::Change(changes.collect())
    }
}

/// The ratio to the mean at which balancing ends.
fn goal(threshold: f64) -> f64 {
    1.0 + (threshold - 1.0) * GOAL
}

/// Whether the busiest node has lost half of its excess in the latest sample. The medians follow
/// within two checks, and until then would cause needless swaps.
fn is_subsiding(medians: &Layout<'_>, latest: &Layout<'_>, threshold: f64) -> bool {
    medians.nodes_above(goal(threshold)).next().is_some_and(|(busiest, ratio)| {
        latest.nodes_above(1.0_f64.midpoint(ratio)).all(|(node, _)| node != busiest)
    })
}

/// The swaps of one check. Without any, all nodes are on a plateau until their load rises again,
/// or a large gain becomes possible because memory is free or a cooldown has ended.
fn choose(
    layout: &mut Layout<'_>,
    threshold: f64,
    swaps_max: usize,
    plateaus: &mut BTreeMap<NodeId, f64>,
) -> Vec<Swap> {
    let goal = goal(threshold);
    for (node, ratio) in layout.nodes_above(threshold) {
        let Some(before) = plateaus.get(&node) else { continue };
        let worthwhile = goal.midpoint(threshold).max(ratio * (1.0 - GAIN_ON_PLATEAU_MIN));
        if ratio >= before * threshold || layout.can_reach(node, worthwhile, GAIN_MIN) {
            plateaus.remove(&node);
        }
    }
    let gain_min = |node| if plateaus.contains_key(&node) { GAIN_ON_PLATEAU_MIN } else { GAIN_MIN };
    let swaps: Vec<_> =
        std::iter::from_fn(|| layout.swap(goal, gain_min)).take(swaps_max).collect();
    if swaps.is_empty() {
        for (node, ratio) in layout.nodes_above(0.0) {
            plateaus.entry(node).or_insert(ratio);
        }
    }
    swaps
}

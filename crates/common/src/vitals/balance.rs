//! Describes the balancer's advice for operators.

use super::Finding;
use cluster::control::{Advice, Resource, Swap};
use cluster::slot::{Group, SLOTS_PER_GROUP};
use serde::{Deserialize, Serialize};

/// A swap of two groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwapReport {
    /// The slots of the costly group.
    pub hot_slots: String,
    /// The slots of the cheap group.
    pub cold_slots: String,
    /// The nodes that the costly group leaves, the primary first.
    pub from: Vec<u64>,
    /// The nodes to which it goes.
    pub to: Vec<u64>,
    /// What the swap achieves.
    pub reason: String,
    /// When it began, in milliseconds since the Unix epoch; `None` if it is only advised.
    pub started_ms: Option<u64>,
}

impl SwapReport {
    /// Describes a swap, given the nodes of each group before it.
    pub fn new(swap: &Swap, nodes: impl Fn(Group) -> Vec<u64>, started_ms: Option<u64>) -> Self {
        let (node, resource, [before, after]) =
            (swap.node.number(), name(swap.resource), swap.ratios);
        SwapReport {
            hot_slots: slots(swap.hot),
            cold_slots: slots(swap.cold),
            from: nodes(swap.hot),
            to: nodes(swap.cold),
            reason: format!(
                "lowers node {node}'s {resource} from {before:.2} to {after:.2} times the mean"
            ),
            started_ms,
        }
    }
}

fn name(resource: Resource) -> &'static str {
    match resource {
        Resource::Memory => "memory use",
        Resource::Cpu => "load",
    }
}

fn slots(group: Group) -> String {
    let first = group.number() * SLOTS_PER_GROUP;
    format!("{first}-{}", first + SLOTS_PER_GROUP - 1)
}

/// The findings for some advice. `hot_key` returns a group's most used key, if one stands out.
pub fn balance_findings(
    advice: &Advice,
    hot_key: impl Fn(Group) -> Option<String>,
) -> Vec<Finding> {
    let imbalanced = advice.overloaded.map(|(node, resource, ratio)| {
        let (node, resource) = (node.number(), name(resource));
        let title = format!("node {node} has {ratio:.1} times the mean {resource}");
        Finding::new("imbalanced", Some(node), title).detail(match advice.swaps.is_empty() {
            true if advice.is_deferred => "balancing waits for moves to end or the load to settle",
            true => "no swap of groups can lower it now",
            false => "`crabcache cluster rebalance --plan` shows the swaps",
        })
    });
    let hot = advice.hot_group.map(|(group, resource, ratio)| {
        let key = hot_key(group).filter(|_| resource == Resource::Cpu);
        let key = key.map(|key| format!("; their hottest key is {key:?}")).unwrap_or_default();
        let (slots, resource) = (slots(group), name(resource));
        let title = format!("slots {slots} alone cause {ratio:.1} times a node's mean {resource}");
        Finding::new("hot_group", None, title).detail(format!("no placement can fix that{key}"))
    });
    hot.into_iter().chain(imbalanced).collect()
}

//! CRABCACHE PLAN: what would move to balance the cluster, without moving it. Pure; uses the
//! planner's own placement.

use super::status::{numbers, slots};
use crate::limits::operators::ADMIN_MOVES_TOLD_MAX;
use cluster::control::ControlState;
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_common::vitals::SwapReport;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// All moves until the cluster is balanced, however many steps they take. Nodes that are down count
/// as returning.
pub(super) fn json(state: &ControlState, up: &BTreeSet<NodeId>, swaps: &[SwapReport]) -> String {
    let now = state.targets();
    let then = placed(&now, state, up);
    let (mut copies, mut handovers) = (0_usize, 0_usize);
    let mut moves: Vec<Value> = Vec::new();
    for ((group, from), to) in Group::all().zip(&now).zip(&then) {
        if from == to {
            continue;
        }
        copies += to.iter().filter(|node| !from.contains(node)).count();
        handovers += usize::from(from.first() != to.first());
        moves.push(json!({
            "group": group.number(),
            "slots": slots(group),
            "from": numbers(from),
            "to": numbers(to),
        }));
    }
    let groups = moves.len();
    moves.truncate(ADMIN_MOVES_TOLD_MAX);
    let (before, after) = (shares(&now), shares(&then));
    let node = |id: &NodeId| {
        let of = |shares: &BTreeMap<NodeId, [u32; 2]>| shares.get(id).copied().unwrap_or_default();
        let ([primaries, kept], [primaries_then, kept_then]) = (of(&before), of(&after));
        json!({
            "id": id.number(),
            "primaries": [primaries, primaries_then],
            "copies": [kept, kept_then],
        })
    };
    let members = state.nodes.iter().filter(|(_, node)| node.is_member());
    json!({
        "groups": groups,
        "copies": copies,
        "handovers": handovers,
        "at_a_time": state.settings.moves_max,
        "nodes": members.map(|(id, _)| node(id)).collect::<Vec<_>>(),
        "moves": moves,
        "swaps": swaps,
    })
    .to_string()
}

/// Where the planner would place the groups, given their present targets.
pub(super) fn placed(
    now: &[Vec<NodeId>],
    state: &ControlState,
    up: &BTreeSet<NodeId>,
) -> Vec<Vec<NodeId>> {
    let candidates = state.candidates(|id| up.contains(&id));
    if candidates.is_empty() {
        return now.to_vec();
    }
    state.place(now, &candidates)
}

/// For each node, the number of groups that name it first, and that name it at all.
fn shares(targets: &[Vec<NodeId>]) -> BTreeMap<NodeId, [u32; 2]> {
    let mut shares: BTreeMap<NodeId, [u32; 2]> = BTreeMap::new();
    for target in targets {
        for (place, node) in target.iter().enumerate() {
            let share = shares.entry(*node).or_default();
            share[0] += u32::from(place == 0);
            share[1] += 1;
        }
    }
    shares
}

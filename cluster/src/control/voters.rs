//! Chooses the Raft voters: an odd number of nodes, at most five, spread over all zones. Knows
//! nothing of Raft's own membership, which follows this choice.

use super::VOTERS_MAX;
use super::departures::is_stopping;
use super::health::Health;
use super::state::ControlState;
use crate::features::RECOVERY_PROTOCOL;
use crate::node::{Node, NodeId, Phase};
use crate::time::Millis;
use std::collections::BTreeSet;

/// The fewest nodes that can survive the loss of one.
pub const TOLERANT_NODES_MIN: usize = 3;

/// Whether `live` of `all` voters would still be a majority without one of them.
pub fn has_spare_voter(live: usize, all: usize) -> bool {
    2 * live.saturating_sub(1) > all
}

/// The nodes that should vote now. A voter stays unless it leaves, another zone lacks a voter, it
/// is lost and can be replaced, or [`voters_after_stops`] applies. Crashes do not reduce the number
/// of voters, and neither does a removal while a node that could vote instead is down.
pub fn wanted_voters(state: &ControlState, health: &Health, now: Millis) -> BTreeSet<NodeId> {
    voters_after_stops(state, health).unwrap_or_else(|| {
        // Non-voters that are down or stopping do not count: they could turn one voter into two.
        let able = eligible(state).filter(|(id, node)| node.voter || health.may_vote(*id));
        let mut able: Vec<_> = able.collect();
        let missing = seats(eligible(state).count()).saturating_sub(able.len());
        let leaving = state.nodes.iter().filter(|(_, it)| it.voter && it.phase == Phase::Leaving);
        able.extend(leaving.take(missing).map(|(id, node)| (*id, node)));
        choose(state, health, now, able)
    })
}

/// The nodes that are down, and for which `leaving` keeps its vote.
pub fn awaited_voters(state: &ControlState, up: &BTreeSet<NodeId>, leaving: NodeId) -> Vec<NodeId> {
    let others = || eligible(state).filter(|(id, _)| *id != leaving);
    let down: Vec<_> = others().filter(|(id, it)| !it.voter && !up.contains(id)).collect();
    let is_needed = state.voters().any(|id| id == leaving)
        && up.contains(&leaving)
        && others().count() - down.len() < seats(others().count());
    down.into_iter().filter(|_| is_needed).map(|(id, _)| id).collect()
}

/// New voters from among the nodes that stay, if voters have stopped or are stopping, the others
/// could not survive a failure, and the new ones could.
pub fn voters_after_stops(state: &ControlState, health: &Health) -> Option<BTreeSet<NodeId>> {
    let live = state.voters().filter(|id| health.may_vote(*id)).count();
    let staying: Vec<_> = eligible(state).filter(|(id, _)| health.may_vote(*id)).collect();
    let helps = state.voters().any(|id| is_stopping(state, health, id))
        && !has_spare_voter(live, state.voters().count())
        && staying.len() >= TOLERANT_NODES_MIN;
    // The time matters only for nodes that are down.
    helps.then(|| choose(state, health, Millis(0), staying))
}

/// The number of voters among this many nodes. An even number tolerates no more failures than one
/// less.
fn seats(nodes: usize) -> usize {
    VOTERS_MAX.min((nodes.max(1) - 1) | 1)
}

fn eligible(state: &ControlState) -> impl Iterator<Item = (NodeId, &Node)> {
    let nodes = state.nodes.iter().map(|(&id, node)| (id, node));
    nodes.filter(|(_, node)| matches!(node.phase, Phase::Active | Phase::Draining))
}

fn choose(
    state: &ControlState,
    health: &Health,
    now: Millis,
    mut able: Vec<(NodeId, &Node)>,
) -> BTreeSet<NodeId> {
    let wanted = seats(able.len());
    let lost = |id| health.is_down_for(id, state.settings.down_to_lost_ms, now);
    let mut chosen = Vec::new();
    while chosen.len() < wanted {
        let best = (0..able.len()).min_by_key(|&index| {
            let (id, node) = able[index];
            (lost(id), count_in_zone(&chosen, node), !node.voter, !health.may_vote(id), id)
        });
        let Some(best) = best else { break };
        chosen.push(able.remove(best));
    }
    // The entry that formed a cluster of an older version must replay to the same voters.
    if state.protocol >= RECOVERY_PROTOCOL
        && let Some(three) = chosen.get(..TOLERANT_NODES_MIN)
        && !survives_any_zone(&chosen)
        && survives_any_zone(three)
        // Live voters do not give up their votes in favour of absent ones.
        && (state.voters().count() <= three.len() || three.iter().all(|it| health.may_vote(it.0)))
    {
        chosen.truncate(TOLERANT_NODES_MIN);
    }
    chosen.into_iter().map(|(id, _)| id).collect()
}

fn count_in_zone(voters: &[(NodeId, &Node)], node: &Node) -> usize {
    voters.iter().filter(|(_, voter)| voter.zone == node.zone).count()
}

fn survives_any_zone(voters: &[(NodeId, &Node)]) -> bool {
    voters.iter().all(|(_, node)| 2 * count_in_zone(voters, node) < voters.len())
}

#[cfg(test)]
mod tests {
    use super::{Health, Millis, wanted_voters};
    use crate::control::ControlState;
    use crate::features::PROTOCOLS;
    use crate::node::{Addresses, Incarnation, Node, NodeId, Phase};
    use std::collections::BTreeSet;

    fn state(zones: &[&str]) -> (ControlState, Health) {
        let mut state = ControlState { protocol: PROTOCOLS.max, ..ControlState::blank() };
        for (id, zone) in (1..).filter_map(NodeId::new).zip(zones) {
            let node = Node {
                incarnation: Incarnation(1),
                start: 0,
                addresses: Addresses::default(),
                zone: (*zone).to_owned(),
                phase: Phase::Active,
                protocol: PROTOCOLS,
                fingerprint: None,
                voter: false,
            };
            state.nodes.insert(id, node);
        }
        let up = state.nodes.keys().copied().collect();
        (state, Health { up, ..Health::default() })
    }

    fn elect(state: &mut ControlState, health: &Health, now: u64) -> Vec<u64> {
        let chosen: BTreeSet<NodeId> = wanted_voters(state, health, Millis(now));
        state.nodes.iter_mut().for_each(|(id, node)| node.voter = chosen.contains(id));
        assert_eq!(wanted_voters(state, health, Millis(now)), chosen, "not stable");
        chosen.into_iter().map(NodeId::number).collect()
    }

    #[test]
    fn an_odd_number_up_to_five() {
        for (nodes, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (20, 5)] {
            let (mut state, health) = state(&vec!["z"; nodes]);
            assert_eq!(elect(&mut state, &health, 0).len(), voters);
        }
    }

    #[test]
    fn a_dead_node_that_did_not_vote_makes_no_second_voter() {
        let (mut state, mut health) = state(&["z"; 2]);
        assert_eq!(elect(&mut state, &health, 0), [1]);
        let (second, third) = (NodeId::new(2).unwrap(), NodeId::new(3).unwrap());
        health.up.remove(&second);
        let node = state.nodes[&second].clone();
        state.nodes.insert(third, node);
        health.up.insert(third);
        assert_eq!(elect(&mut state, &health, 0), [1]);
        health.up.insert(second);
        assert_eq!(elect(&mut state, &health, 0), [1, 2, 3]);
    }

    #[test]
    fn a_node_that_ends_gets_no_vote_and_keeps_the_one_it_has() {
        let (mut state, mut health) = state(&["z"; 3]);
        health.ending = [2, 3].into_iter().filter_map(NodeId::new).collect();
        assert_eq!(elect(&mut state, &health, 0), [1]);
        health.ending.clear();
        assert_eq!(elect(&mut state, &health, 0), [1, 2, 3]);
        health.ending = NodeId::new(2).into_iter().collect();
        assert_eq!(elect(&mut state, &health, 0), [1, 2, 3]);
    }

    #[test]
    fn a_leaving_node_keeps_its_vote_until_another_can_take_it() {
        for (nodes, before, after) in
            [(4, vec![1, 2, 3], vec![2, 3, 4]), (6, vec![1, 2, 3, 4, 5], vec![2, 3, 4, 5, 6])]
        {
            let (mut state, mut health) = state(&vec!["z"; nodes]);
            assert_eq!(elect(&mut state, &health, 0), before);
            let spare = health.up.pop_last().unwrap();
            state.nodes.values_mut().next().unwrap().phase = Phase::Leaving;
            assert_eq!(elect(&mut state, &health, 0), before);
            health.up.insert(spare);
            assert_eq!(elect(&mut state, &health, 0), after);
        }
    }

    #[test]
    fn zones_come_first() {
        let (mut state, health) = state(&["a", "a", "a", "a", "b", "c"]);
        // Five voters would have their majority in zone a.
        assert_eq!(elect(&mut state, &health, 0), [1, 5, 6]);
    }

    #[test]
    fn who_is_lost_is_replaced_and_not_merely_dropped() {
        let (mut state, mut health) = state(&["z"; 4]);
        assert_eq!(elect(&mut state, &health, 0), [1, 2, 3]);
        let second = NodeId::new(2).unwrap();
        health.up.remove(&second);
        health.down_since.insert(second, Millis(1000));
        let lost = 1000 + state.settings.down_to_lost_ms;
        assert_eq!(elect(&mut state, &health, lost - 1), [1, 2, 3]);
        assert_eq!(elect(&mut state, &health, lost), [1, 3, 4]);
        state.nodes.remove(&NodeId::new(4).unwrap());
        health.up.remove(&NodeId::new(4).unwrap());
        state.nodes.get_mut(&second).unwrap().voter = true;
        assert_eq!(elect(&mut state, &health, lost), [1, 2, 3]);
    }
}

//! Chooses the voters when a node that keeps its vote only in memory shuts down. Without a majority
//! of the voters, the Raft group could never decide anything again. Pure.

use cluster::control::{Health, has_spare_voter, voters_after_stops};
use cluster::node::{Node, NodeId, is_majority};
use crabcache_control::control::Published;
use std::collections::BTreeSet;

/// How a node that is shutting down handles its vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Vote {
    /// Nothing to do: the others can decide without this vote, or none of them is left.
    Spared,
    /// No other node is available to vote. This one waits a while, since another may be only
    /// briefly silent, and could never decide anything again without this vote.
    Alone,
    /// The node waits until others have shut down, or the proposal has taken effect.
    Waits,
    /// These are to vote instead.
    Passes(Vec<NodeId>),
}

/// The next step for this node's vote. `ending` lists the nodes that are shutting down.
pub(super) fn next(published: &Published, ending: &BTreeSet<NodeId>) -> Vote {
    let (voters, nodes) = (&published.voters, &published.state.nodes);
    let decided: Vec<NodeId> = published.state.voters().collect();
    let votes = |me: &NodeId| voters.contains(me) || decided.contains(me);
    let Some(me) = published.me.map(|me| me.node).filter(votes) else { return Vote::Spared };
    let is_there = |node: &NodeId| *node != me && !published.down.contains(node);
    if !nodes.keys().any(|node| is_there(node) && !ending.contains(node)) {
        let may_return = published.down.iter().any(|node| !ending.contains(node));
        return if may_return { Vote::Alone } else { Vote::Spared };
    }
    let up = nodes.keys().copied().filter(is_there).collect();
    let stopping = ending.iter().copied().chain([me]).collect();
    let health = Health { up, ending: stopping, ..Health::default() };
    if let Some(staying) = voters_after_stops(&published.state, &health) {
        return Vote::Passes(staying.into_iter().collect());
    }
    let has_spare = |all: &[NodeId]| {
        has_spare_voter(all.iter().filter(|node| health.may_vote(**node)).count(), all.len())
    };
    let actual: Vec<NodeId> = voters.iter().copied().collect();
    if has_spare(&decided) && !has_spare(&actual) {
        return Vote::Waits;
    }
    // When several nodes shut down, the one with the lowest ID goes first.
    let stays = |node: &NodeId| is_there(node) && !(ending.contains(node) && *node < me);
    // The Raft group follows the state.
    let is_decided = is_majority(&decided, stays);
    if is_decided && is_majority(&actual, stays) {
        return Vote::Spared;
    }
    if is_decided || voters.iter().any(|node| is_there(node) && !stays(node)) {
        return Vote::Waits;
    }
    let able = |(id, node): &(&NodeId, &Node)| {
        node.takes_copies() && !voters.contains(id) && !ending.contains(id) && stays(id)
    };
    let successor = nodes.iter().find(able).map(|(id, _)| *id);
    let others = voters.iter().copied().filter(|node| *node != me);
    let mut passes: Vec<NodeId> = others.chain(successor).collect();
    passes.sort_unstable();
    if !is_majority(&passes, stays) {
        passes.retain(stays);
    }
    if passes.is_empty() { Vote::Waits } else { Vote::Passes(passes) }
}

#[cfg(test)]
mod tests {
    use super::{Vote, next};
    use cluster::control::{ControlCommand, ControlState, Settings};
    use cluster::node::{ClusterId, NodeId, Registration};
    use crabcache_control::control::Published;
    use std::collections::BTreeSet;
    use std::sync::Arc;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("not 0")
    }

    /// The decision of node `ends` out of `nodes`, when `down` are down and `ending` shut down too.
    fn of(nodes: u64, ends: u64, down: &[u64], ending: &[u64]) -> Vote {
        let mut state = ControlState::blank();
        let nodes = (1..=nodes).map(|number| Registration::current(node(number), number)).collect();
        let (cluster, settings) = (ClusterId(7), Settings::default());
        state.apply(&ControlCommand::Form { cluster, settings, nodes });
        let set = |numbers: &[u64]| numbers.iter().copied().map(node).collect::<BTreeSet<_>>();
        let published = Published {
            topology: Arc::new(state.topology()),
            applied_index: 1,
            voters: state.voters().collect(),
            me: state.member(node(ends)),
            down: set(down),
            leader: None,
            trouble: None,
            must_end: None,
            state: Arc::new(state),
        };
        next(&published, &set(ending))
    }

    fn passes(numbers: &[u64]) -> Vote {
        Vote::Passes(numbers.iter().copied().map(node).collect())
    }

    #[test]
    fn the_last_majority_is_not_taken_along() {
        assert_eq!(of(3, 1, &[], &[]), Vote::Spared, "two of three are left");
        assert_eq!(of(3, 2, &[1], &[]), passes(&[3]), "one of three would be left");
        assert_eq!(of(4, 1, &[2], &[]), passes(&[2, 3, 4]), "the fourth did not vote");
        assert_eq!(of(2, 1, &[], &[]), passes(&[2]), "of two nodes one votes");
        assert_eq!(of(2, 2, &[], &[]), Vote::Spared, "the other does not");
        assert_eq!(of(2, 1, &[2], &[]), Vote::Alone, "the other may be back in a moment");
        assert_eq!(of(2, 1, &[2], &[2]), Vote::Spared, "the other has ended");
    }

    #[test]
    fn the_remaining_voters_can_survive_a_failure() {
        assert_eq!(of(5, 5, &[], &[]), Vote::Spared, "four of five are left");
        assert_eq!(of(5, 5, &[], &[4]), passes(&[1, 2, 3]));
        assert_eq!(of(5, 4, &[1], &[]), passes(&[2, 3, 5]));
        assert_eq!(of(4, 1, &[], &[]), passes(&[2, 3, 4]));
    }

    #[test]
    fn nodes_that_end_together_go_one_after_the_other() {
        assert_eq!(of(3, 2, &[], &[3]), Vote::Spared);
        assert_eq!(of(3, 3, &[], &[2]), Vote::Waits);
        assert_eq!(of(3, 3, &[2], &[2]), passes(&[1]));
        assert_eq!(of(3, 3, &[], &[1, 2]), Vote::Spared, "all end");
    }
}

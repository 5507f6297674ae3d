//! Follows the removal of nodes. A node that leaves as planned stays in the Raft group until it has
//! had time to learn of its removal. The group sends nothing to a former member, so a node that was
//! unreachable during that time has to ask.

use super::core::Core;
use super::message::{Affiliation, Proposed};
use super::pulse::now;
use crate::limits::MEMBERSHIP_NOTICE_MS;
use cluster::control::{ControlCommand, ControlState, Outcome, Rejection};
use cluster::node::{Node, NodeId, Phase};
use cluster::time::Millis;
use crabcache_common::logging;
use std::collections::BTreeMap;
use std::sync::Arc;

/// When this node applied the recent planned removals. A node that was still active when it was
/// removed had failed, and is not listed.
#[derive(Default)]
pub(super) struct PlannedRemovals(BTreeMap<NodeId, Millis>);

impl PlannedRemovals {
    /// Notes the removals between two consecutive states.
    pub(super) fn note(&mut self, before: &ControlState, after: &ControlState, now: Millis) {
        self.0.retain(|_, at| now.since(*at) < MEMBERSHIP_NOTICE_MS);
        for (id, node) in &before.nodes {
            let is_member = || after.nodes.get(id).is_some_and(|node| node.is_member());
            if !matches!(node.phase, Phase::Active | Phase::Gone) && !is_member() {
                self.0.insert(*id, now);
            }
        }
    }

    /// The nodes that were removed less than [`MEMBERSHIP_NOTICE_MS`] ago.
    fn recent(&self, now: Millis) -> impl Iterator<Item = NodeId> {
        let recent = self.0.iter().filter(move |(_, at)| now.since(**at) < MEMBERSHIP_NOTICE_MS);
        recent.map(|(node, _)| *node)
    }
}

impl Core {
    /// Notes the removals between two consecutive states, and warns if this process was removed
    /// without having left as planned.
    pub(super) fn note_removals(&self, before: &ControlState, after: &ControlState) {
        self.removals.lock().note(before, after, now());
        let was_active = |node: &Node| node.phase == Phase::Active && self.is_registered(before);
        if after.member(self.me()).is_none() && before.nodes.get(&self.me()).is_some_and(was_active)
        {
            logging::warn!("this node was removed from the cluster");
        }
    }

    /// Whether a node has left as planned so recently that it may not know yet.
    pub(super) fn has_just_left(&self, node: NodeId) -> bool {
        self.removals.lock().recent(now()).any(|removed| removed == node)
    }

    /// Whether this process was a member and was removed. Only a restart can join again.
    pub(super) fn is_removed(&self) -> bool {
        let state = self.state();
        let known = state.nodes.get(&self.me());
        known.is_some_and(|known| known.start == self.registration.start && !known.is_member())
    }

    /// Whether this node must not act as leader, even if Raft still says that it is. Members reject
    /// the messages of a removed node, so it could commit nothing, not even its own departure from
    /// the Raft group. A voter keeps trying, because the others may need its vote.
    pub(super) fn has_resigned(&self) -> bool {
        self.is_removed() && !self.shared.get().voters.contains(&self.me())
    }

    /// Asks whether this node was removed, and publishes it if so. Call it when this node was
    /// registered, and no leader or no majority of the voters has answered for a while.
    pub(super) async fn learn_of_removal(self: &Arc<Core>) {
        let is_member = self.state().member(self.me()).is_some();
        if !is_member || !self.was_removed().await {
            return;
        }
        if !self.is_leaving() {
            logging::warn!("this node was removed from the cluster");
        }
        let gone = ControlCommand::SetPhase { node: self.me(), phase: Phase::Gone, at: None };
        self.shared.update(|published| {
            let mut state = ControlState::clone(&published.state);
            state.apply(&gone);
            published.topology = Arc::new(state.topology());
            published.state = Arc::new(state);
        });
    }

    /// Whether another node does not count this one among the members, and the leader, which is
    /// never behind, does not register it again.
    async fn was_removed(self: &Arc<Core>) -> bool {
        let cluster = self.state().cluster;
        for (node, address) in self.addresses() {
            if node == self.me() || self.unheard.lock().contains_key(&address) {
                continue;
            }
            let Ok(iam) = self.who(&address).await else { continue };
            if let Affiliation::Member { cluster: its, leader, nodes } = iam.affiliation
                && its == cluster
            {
                let is_missing = !nodes.iter().any(|(member, _)| *member == self.me());
                // One that does count it may itself have been removed.
                if is_missing && self.is_forgotten_by(leader).await {
                    return true;
                }
            }
        }
        false
    }

    async fn is_forgotten_by(&self, leader: Option<NodeId>) -> bool {
        let Some(leader) = leader else { return false };
        let register = ControlCommand::Register(self.registration.clone());
        let answer = self.forward(leader, register, true).await;
        matches!(answer, Proposed::Done(Outcome::Rejected(Rejection::Forgotten), _))
    }
}

#[cfg(test)]
mod tests {
    use super::{MEMBERSHIP_NOTICE_MS, Millis, NodeId, Phase, PlannedRemovals};
    use cluster::control::{ControlCommand, ControlState, Settings};
    use cluster::node::{ClusterId, Registration};

    #[test]
    fn only_planned_removals_count_and_only_for_a_while() {
        let [_, lost, leaving] = [1, 2, 3].map(|number| NodeId::new(number).unwrap());
        let nodes =
            (1..=3).filter_map(NodeId::new).map(|id| Registration::current(id, 1)).collect();
        let (mut state, mut removals) = (ControlState::blank(), PlannedRemovals::default());
        let (cluster, settings) = (ClusterId(1), Settings::default());
        state.apply(&ControlCommand::Form { cluster, settings, nodes });
        for (node, phase) in
            [(leaving, Phase::Leaving), (lost, Phase::Gone), (leaving, Phase::Gone)]
        {
            assert_eq!(removals.recent(Millis(0)).count(), 0);
            let before = state.clone();
            state.apply(&ControlCommand::SetPhase { node, phase, at: None });
            removals.note(&before, &state, Millis(0));
        }
        assert_eq!(Vec::from_iter(removals.recent(Millis(MEMBERSHIP_NOTICE_MS - 1))), [leaving]);
        assert_eq!(removals.recent(Millis(MEMBERSHIP_NOTICE_MS)).count(), 0);
    }
}

//! Lets a node learn that it was removed. The Raft group sends nothing to a former member, so a
//! node that was unreachable at that moment, or for slightly too long, has to ask.

use super::core::Core;
use super::message::{Affiliation, Proposed};
use crate::logging;
use cluster::control::{ControlCommand, ControlState, Outcome, Rejection};
use cluster::node::{NodeId, Phase};
use std::sync::Arc;

impl Core {
    /// Asks whether this node was removed, and publishes it if so. Call it when this node was
    /// registered, and no leader or no majority of the voters has answered for a while.
    pub(super) async fn learn_of_removal(self: &Arc<Core>) {
        let is_member = self.state().member(self.me()).is_some();
        if !is_member || !self.was_removed().await {
            return;
        }
        logging::warn!("this node was removed from the cluster");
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

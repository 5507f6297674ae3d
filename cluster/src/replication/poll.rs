//! Hands out the actions and messages that the state machine has queued.

use super::{Output, Piece, Replication};
use crate::message::Message;
use crate::node::NodeId;
use crate::slot::Group;

impl<P: Piece> Replication<P> {
    /// The next thing to do.
    pub fn poll(&mut self) -> Option<Output> {
        let next = self.outputs.pop_front().or_else(|| self.poll_proposals());
        next.or_else(|| self.poll_positions()).or_else(|| {
            let mut up = self.peers.iter().filter(|(_, peer)| peer.up.is_some());
            let (&node, _) = up.find(|(_, peer)| !peer.acks.is_empty())?;
            self.acknowledge(node);
            self.outputs.pop_front()
        })
    }

    /// The next queued message, for a thread that performs no other actions. Messages must stay in
    /// order, but may overtake those actions.
    pub fn poll_message(&mut self) -> Option<(NodeId, Message<'static>)> {
        let at = self.outputs.iter().position(|output| matches!(output, Output::Send(..)))?;
        let Output::Send(to, message) = self.outputs.remove(at)? else { return None };
        Some((to, message))
    }

    /// Whether [`Replication::poll`] has more to return than acknowledgements.
    pub fn has_actions(&self) -> bool {
        let mut up = self.peers.values().filter(|peer| peer.up.is_some());
        !self.outputs.is_empty()
            || !self.proposals.is_empty()
            || up.any(|peer| !peer.asks.is_subset(&self.claimed))
    }

    /// Queues the acknowledgements that the node is owed. Otherwise they wait for
    /// [`Replication::poll`].
    pub fn acknowledge(&mut self, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| !peer.acks.is_empty()) else {
            return;
        };
        let acks = std::mem::take(&mut peer.acks);
        let list = acks.iter().filter_map(|group| self.held(group).acked(group)).collect();
        self.outputs.push_back(Output::Send(node, Message::Ack(list)));
    }

    /// The next pending positions for a peer, all groups in one message.
    fn poll_positions(&mut self) -> Option<Output> {
        for (&node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.up.is_some()) {
            // A leaving node stops following, so that no group is handed back to it. Synchronous
            // groups would stall without it.
            if self.leaving {
                peer.asks = peer.asks.intersection(&self.sync_groups);
            }
            // The position of a claimed group is about to change.
            let asks = peer.asks.difference(&self.claimed);
            if !asks.is_empty() {
                peer.asks = peer.asks.difference(&asks);
                let have = |group: Group| self.groups[usize::from(group.number())].report(group);
                return Some(Output::Send(
                    node,
                    Message::Have(asks.iter().filter_map(have).collect()),
                ));
            }
        }
        None
    }
}

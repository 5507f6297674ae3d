//! Combines what this node hears with what the others report, for the planner and for
//! [`Reachability`].

use super::{
    Impairments, Links, Liveness, PeerHealth, Reachability, SILENT_HEARTBEATS, SILENT_LISTED_MAX,
    UNHEARD_HEARTBEATS,
};
use crate::control::{ControlState, Health};
use crate::node::NodeId;
use crate::time::Millis;
use std::collections::BTreeSet;

impl Liveness {
    /// Sets the nodes that count as down, but answer on the data plane. A node whose Raft log
    /// cannot be written sends no heartbeats.
    pub fn set_responsive(&mut self, nodes: BTreeSet<NodeId>) {
        self.responsive = nodes;
    }

    /// Which nodes run and reach each other, given their reports about the data plane.
    pub fn reachability(
        &self,
        state: &ControlState,
        reports: &Impairments,
        now: Millis,
    ) -> Reachability {
        let (up, down): (Vec<_>, Vec<_>) = self.nodes().partition(|(_, down)| down.is_none());
        let up: BTreeSet<NodeId> = up.into_iter().map(|(node, _)| node).collect();
        let down = down.into_iter().map(|(node, _)| node);
        let running: BTreeSet<NodeId> = down.filter(|node| self.is_running(*node, now)).collect();
        let own = self.silent(now).map(|node| (self.me.node, node));
        let reported = self
            .heard_peers(now)
            .flat_map(|(from, peer)| peer.unheard.iter().map(move |node| (from, *node)));
        // A node that sends no heartbeats at all has another fault than its links.
        let runs = |node: &NodeId| up.contains(node) || self.is_heard(*node, now);
        let control: Links = own.chain(reported).filter(|(_, node)| runs(node)).collect();
        Reachability { control, running, ..Reachability::of_data(state, &up, reports) }
    }

    /// What heartbeats tell the planner.
    pub fn health(&self, reachability: Reachability) -> Health {
        let mut health = Health { reachability, ..Health::default() };
        health.unseen.extend(self.unseen());
        for (node, down) in self.nodes() {
            match down {
                Some(since) => drop(health.down_since.insert(node, since)),
                None => drop(health.up.insert(node)),
            }
            let has_stopped = down.is_some() && !health.reachability.running.contains(&node);
            let ran = self.peers.get(&node).and_then(|peer| peer.ran).filter(|_| has_stopped);
            health.ran_until.extend(ran.map(|at| (node, at)));
            health.refuses_replicas.extend(self.is_pressed(node).then_some(node));
        }
        health
    }

    /// Whether this node or another one still receives something from the node.
    pub(super) fn is_running(&self, node: NodeId, now: Millis) -> bool {
        self.responsive.contains(&node) || self.is_heard(node, now)
    }

    fn is_heard(&self, node: NodeId, now: Millis) -> bool {
        self.hears(node, now)
            || self.witnesses_of(node, now).any(|(_, witness)| !witness.unheard.contains(&node))
    }

    /// Whether a node that is silent here has its lease from the other voters.
    pub(super) fn has_majority(&self, node: NodeId, now: Millis) -> bool {
        let grants = |(id, witness): &(NodeId, &PeerHealth)| {
            self.voters.contains(id) && !witness.silent.contains(&node)
        };
        let own = usize::from(self.voters.contains(&node));
        2 * (own + self.witnesses_of(node, now).filter(grants).count()) > self.voters.len()
    }

    /// The nodes that would report it if they did not hear this one.
    fn witnesses_of(
        &self,
        node: NodeId,
        now: Millis,
    ) -> impl Iterator<Item = (NodeId, &PeerHealth)> {
        // A node that has just started does not know yet which nodes are silent.
        let settle_ms = (UNHEARD_HEARTBEATS + SILENT_HEARTBEATS) * self.heartbeat_ms;
        self.heard_peers(now).filter(move |(id, witness)| {
            let watches = !self.is_large || self.voters.contains(id) || self.voters.contains(&node);
            let knows =
                now.since(witness.since) >= settle_ms && witness.silent.len() < SILENT_LISTED_MAX;
            watches && knows
        })
    }

    fn heard_peers(&self, now: Millis) -> impl Iterator<Item = (NodeId, &PeerHealth)> {
        let heard = self.peers.iter().filter(move |(_, it)| it.is_met && !self.is_silent(it, now));
        heard.map(|(node, peer)| (*node, peer))
    }
}

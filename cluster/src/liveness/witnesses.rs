//! Combines what this node hears with what the others report, for the planner and for
//! [`Reachability`].

use super::{
    Impairments, Links, Liveness, PeerHealth, Reachability, SILENT_HEARTBEATS, SILENT_LISTED_MAX,
    UNHEARD_HEARTBEATS,
};
use crate::control::{ControlState, Health};
use crate::mutant::Mutant;
use crate::node::{NodeId, is_majority};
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
        Reachability {
            control,
            running,
            is_unanswered: self.is_unanswered(now),
            ..Reachability::of_data(state, &up, reports)
        }
    }

    /// Whether no majority of the voters has answered for two heartbeats. This turns true before
    /// any node counts as silent, so a node that is cut off does not blame the first silent one.
    fn is_unanswered(&self, now: Millis) -> bool {
        let has_answered = |voter: &NodeId| {
            let at = self.peers.get(voter).and_then(|peer| peer.answered);
            *voter == self.me.node || at.is_some_and(|at| now.since(at) < self.silent_ms() / 2)
        };
        !is_majority(&self.voters, has_answered)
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

    /// Whether a node that is silent here may have its lease from the other voters. If one of them
    /// vouches for it, those that are silent here count in its favour. Two nodes with leases share
    /// a voter, so if they exchange heartbeats, they stay up for each other and probe their link.
    pub(super) fn may_have_lease(&self, node: NodeId, now: Millis) -> bool {
        let grants = |(id, witness): &(NodeId, &PeerHealth)| {
            self.voters.contains(id) && !witness.silent.contains(&node)
        };
        let grants = self.witnesses_of(node, now).filter(grants).count();
        let counts = |id: &NodeId| *id == node || !Mutant::UnheardVotersRefuse.is_on();
        let unheard = self.silent(now).filter(|id| self.voters.contains(id)).filter(counts);
        grants > 0 && 2 * (grants + unheard.count()) > self.voters.len()
    }

    /// Whether this node hears a majority of the voters, which may include itself.
    pub fn hears_majority(&self, now: Millis) -> bool {
        is_majority(&self.voters, |voter| self.hears(*voter, now))
    }

    /// The nodes that the rest of this process should treat as down.
    pub fn down(&self, now: Millis) -> BTreeSet<NodeId> {
        let found = self.nodes().filter(|(_, down)| down.is_some());
        let mut down: BTreeSet<NodeId> = found.map(|(node, _)| node).collect();
        // Without a majority, this node decides nothing, and every node it cannot reach may be
        // down. One that has only withdrawn still has that majority.
        let is_granted = now < self.grants.until(self.me.node, &self.voters);
        if !is_granted || self.is_withdrawn && Mutant::WithdrawnSuspectsSilent.is_on() {
            down.extend(self.silent(now));
        }
        // Without a majority no node has a lease, so lacking one is not a sign of failure.
        if !self.hears_majority(now) {
            down.retain(|node| !self.hears(*node, now));
        }
        down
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

//! In-sync leases, which let the primary of a synchronous group answer reads without a round trip.
//!
//! A replica promises to commit nothing as the primary's successor for four heartbeats. Its grant
//! counts only once the primary has applied as much of the control log, so a deposed primary cannot
//! use a later one. This assumes that the rates of their clocks differ by less than a tenth.

use super::{Output, Piece, Replication};
use crate::control::{ControlState, GroupConfig};
use crate::liveness::{Grants, LEASE_TENTHS};
use crate::message::Message;
use crate::mutant::Mutant;
use crate::node::{Member, NodeId};
use crate::record::{Epoch, Seq};
use crate::slot::Group;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The length of a promise.
const LEASE_HEARTBEATS: u64 = 4;

/// The leases that this node holds.
#[derive(Debug, Default)]
pub(super) struct Leases {
    pub(super) grants: Grants,
    heartbeat_ms: u64,
    /// The version of the control state that this node has applied.
    pub(super) version: u64,
    requested: Millis,
    /// The replicas of this node's synchronous groups, each with its oldest unanswered request.
    partners: BTreeMap<NodeId, Option<Millis>>,
    /// Whether a request is due before the next heartbeat.
    pub(super) is_urgent: bool,
}

/// What this node has promised the primaries of one group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Promise {
    epoch: Epoch,
    primary: Option<NodeId>,
    /// The end of its promises to earlier primaries.
    pub(super) until: Millis,
}

impl Leases {
    pub(super) fn applied(&mut self, state: &ControlState) {
        let heartbeat_ms = u64::from(state.settings.heartbeat_ms);
        if std::mem::replace(&mut self.heartbeat_ms, heartbeat_ms) != heartbeat_ms {
            self.grants = Grants::default();
        }
        self.version = self.version.max(state.version);
        self.grants.applied(self.version);
        self.grants.retain(|member| state.member(member.node).is_some());
    }

    pub(super) fn set_partners(&mut self, nodes: impl Iterator<Item = NodeId>) {
        let before = std::mem::take(&mut self.partners);
        for node in nodes {
            self.is_urgent |= !before.contains_key(&node);
            self.partners.insert(node, before.get(&node).copied().flatten());
        }
    }

    /// For how long a node has owed a grant.
    pub(super) fn unanswered_ms(&self, node: NodeId, now: Millis) -> u64 {
        self.partners.get(&node).copied().flatten().map_or(0, |since| now.since(since))
    }

    /// The lease of a group without other members. It is finite, so that a new member can match it.
    pub(super) fn own(&self) -> Millis {
        self.end_of_grant(self.requested)
    }

    fn end_of_grant(&self, sent: Millis) -> Millis {
        sent.after(LEASE_HEARTBEATS * self.heartbeat_ms * LEASE_TENTHS / 10)
    }

    fn end_of_promise(&self, granted: Millis) -> Millis {
        granted.after(LEASE_HEARTBEATS * self.heartbeat_ms)
    }
}

impl<P: Piece> Replication<P> {
    /// Requests grants once per heartbeat. Every tick does this too.
    pub fn request_leases(&mut self, now: Millis) {
        let leases = &mut self.leases;
        let is_due = now.since(leases.requested) >= leases.heartbeat_ms;
        if self.led_sync.is_empty() || !(is_due || leases.is_urgent) {
            return;
        }
        (leases.requested, leases.is_urgent) = (now, false);
        self.advancing = self.led_sync.clone();
        for (node, unanswered) in &mut leases.partners {
            unanswered.get_or_insert(now);
            let Some(peer) = self.peers.get(node).filter(|peer| peer.up.is_some()) else {
                continue;
            };
            let mut links =
                self.led_sync.iter().filter_map(|it| peer.links.get(usize::from(it.number())));
            let wants_stored = links.any(|link| link.stored < link.state.acked().unwrap_or(Seq(0)));
            let request = Message::LeaseRequest { sent: now, wants_stored };
            self.outputs.push_back(Output::Send(*node, request));
        }
    }

    pub(super) fn grant_lease(&mut self, to: NodeId, sent: Millis, now: Millis) {
        let Some(peer) = self.peers.get_mut(&to).filter(|peer| peer.up.is_some()) else { return };
        peer.granted = Some(now);
        let grant = Message::LeaseGrant { sent, version: self.leases.version };
        self.outputs.push_back(Output::Send(to, grant));
    }

    pub(super) fn lease_granted(&mut self, node: NodeId, sent: Millis, version: u64) {
        let Some(incarnation) = self.peers.get(&node).and_then(|peer| peer.up) else { return };
        self.peers.entry(node).and_modify(|peer| peer.state_version = version);
        let leases = &mut self.leases;
        leases.partners.entry(node).and_modify(|unanswered| *unanswered = None);
        let version = if Mutant::NoIndexRule.is_on() { 0 } else { version };
        let until = leases.end_of_grant(sent.min(leases.requested));
        leases.grants.grant(Member { node, incarnation }, until, version, leases.version);
        self.advancing = self.led_sync.clone();
    }

    /// Notes when the promises to a group's earlier primaries end. Those to a dead primary have
    /// usually ended by the time of the failover.
    pub(super) fn note_promise(&mut self, group: Group, config: &GroupConfig, now: Millis) {
        let (before, primary) = (self.held(group).promise, config.primary.map(|it| it.node));
        if (before.epoch, before.primary) == (config.epoch, primary) {
            return;
        }
        // After a restart or a skipped epoch, it is unknown which grants count.
        let granted = match before.epoch == Epoch(0) || before.epoch.0 + 1 < config.epoch.0 {
            true => Some(now),
            false => before.primary.and_then(|node| self.peers.get(&node)?.granted),
        };
        let until = granted.map_or(Millis(0), |at| self.leases.end_of_promise(at));
        let until = until.max(before.until);
        self.held_mut(group).promise = Promise { epoch: config.epoch, primary, until };
    }
}

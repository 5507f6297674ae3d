//! Keeps this node from running beside one that is too old to understand it.
//!
//! Older releases would accept this node, so each side of a meeting is handled here. A leader
//! refuses an older node that asks to be registered, voters do not elect one, and seeds do not form
//! a cluster with one. If the older node is registered already, this node ends and leaves the
//! cluster as it was.

use super::core::Core;
use super::message::{Affiliation, Iam};
use cluster::features::{OLDEST_PEER_PROTOCOL, OLDEST_PEER_RELEASE};
use cluster::node::{Member, NodeId, Protocols, Registration};

impl Core {
    /// Checks that a running node is new enough.
    ///
    /// # Errors
    /// A message that names the ways to upgrade.
    pub(super) fn check_version(&self, other: &Registration) -> Result<(), String> {
        check(self.registration.protocol, other.node, other.protocol)
    }

    /// Whether a candidate is too old. As the leader it would register itself. Its stored
    /// registration may be from before an upgrade, so a node that might be too old is asked.
    pub(super) async fn is_older_candidate(&self, node: NodeId) -> bool {
        let own = self.registration.protocol;
        let stored = self.state().nodes.get(&node).map(|known| known.protocol);
        let was_older = stored.is_some_and(|stored| check(own, node, stored).is_err());
        let Some(address) = self.address_of(node).filter(|_| was_older) else { return false };
        let Ok(Iam { registration, .. }) = self.ask_who(&address).await else { return false };
        registration.node == node && self.check_version(&registration).is_err()
    }

    /// Ends this node if the one that has replied is a registered member and too old.
    pub(super) fn end_if_member_is_older(&self, iam: &Iam) {
        let Registration { node, protocol, .. } = iam.registration;
        if let Affiliation::Member { nodes, .. } = &iam.affiliation
            && iam.registered
            && nodes.iter().any(|(member, _)| *member == node)
        {
            self.end_beside_older(node, protocol);
        }
    }

    /// The same for the sender of a heartbeat, since only registered processes send them. This
    /// finds an older node that was unreachable when this one started.
    pub(super) fn end_if_sender_is_older(&self, sender: Member) {
        let state = self.state();
        if let Some(node) = state.nodes.get(&sender.node).filter(|_| state.is_current(sender)) {
            self.end_beside_older(sender.node, node.protocol);
        }
    }

    fn end_beside_older(&self, other: NodeId, protocol: Protocols) {
        if let Err(reason) = check(self.registration.protocol, other, protocol)
            && self.state().protocol < OLDEST_PEER_PROTOCOL
            && self.shared.get().must_end.is_none()
        {
            self.shared.update(|published| published.must_end = Some(reason));
        }
    }
}

fn check(own: Protocols, node: NodeId, other: Protocols) -> Result<(), String> {
    if other.max >= OLDEST_PEER_PROTOCOL.min(own.max) {
        return Ok(());
    }
    let (node, version, current) = (node.number(), other.max, env!("CARGO_PKG_VERSION"));
    Err(format!(
        "node {node} runs a release before {OLDEST_PEER_RELEASE} (protocol {version}), which \
         cannot run beside {current}. Either upgrade all nodes to {OLDEST_PEER_RELEASE} first, one \
         at a time and beginning with this one, or stop all nodes and then start them with \
         {current}"
    ))
}

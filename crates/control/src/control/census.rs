//! Finds out which members still run with their Raft stores. Heartbeats cannot show that without a
//! majority, because a restarted node sends none until a leader has registered it.

use super::codec;
use super::core::{Core, encoded};
use super::message::{Affiliation, Iam, Kind, Who};
use super::types::node;
use crate::limits::{CENSUS_MS_PER_NODE, CONTROL_LOST_MS, CONTROL_WHO_MS_MAX};
use bytes::Bytes;
use cluster::control::ControlState;
use cluster::control::majority::{Census, Presence};
use cluster::node::NodeId;
use crabcache_common::clock::ticks;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

/// Publishes a census from time to time while this member has no lease. Never returns.
pub(super) async fn watch(core: Arc<Core>) {
    let lacks_lease = || !core.shared.lease_ok() && core.state().member(core.me()).is_some();
    loop {
        let lacked_lease = lacks_lease();
        let nodes = core.state().nodes.values().filter(|node| node.is_member()).count() as u64;
        let pause = Duration::from_millis(CONTROL_LOST_MS.max(nodes * CENSUS_MS_PER_NODE));
        sleep_until(ticks::within(pause)).await;
        let census = match lacked_lease && lacks_lease() {
            true => core.census(&core.state()).await,
            false => None,
        };
        *core.shared.census.lock() = census;
    }
}

impl Core {
    /// Asks all members of `state` to identify themselves; `None` if Raft is not running.
    pub(super) async fn census(self: &Arc<Core>, state: &ControlState) -> Option<Census> {
        let members = || state.nodes.iter().filter(|(_, node)| node.is_member());
        members().for_each(|(id, node)| self.suppose(*id, &node.addresses.control));
        let who = encoded(&Who { address: self.registration.addresses.control.clone() });
        let ids: Vec<NodeId> = members().map(|(id, _)| *id).collect();
        let mut replies = self.visit_all(ids, Kind::Who, who).await;
        replies.insert(self.me(), self.iam());
        let config = self.metrics()?.membership_config;
        let presence = |id: &NodeId| {
            let store = config.membership().get_node(&id.number()).map(|seat| seat.store);
            replies.get(id).map_or(Presence::Unreachable, |iam| presence(iam, store))
        };
        let voters = config.membership().get_joint_config().iter();
        Some(Census {
            members: members().map(|(id, _)| (*id, presence(id))).collect(),
            voters: voters.map(|ids| ids.iter().copied().filter_map(node).collect()).collect(),
        })
    }

    /// Calls the other nodes among `nodes` concurrently, and returns the replies that arrive.
    pub(super) async fn visit_all<T: DeserializeOwned + Send + 'static>(
        self: &Arc<Core>,
        nodes: impl IntoIterator<Item = NodeId>,
        kind: Kind,
        body: Bytes,
    ) -> BTreeMap<NodeId, T> {
        let mut calls = JoinSet::new();
        for node in nodes.into_iter().filter(|node| *node != self.me()) {
            let (core, body) = (self.clone(), body.clone());
            calls.spawn(async move {
                Some((node, core.visit(node, kind, body, CONTROL_WHO_MS_MAX).await?))
            });
        }
        calls.join_all().await.into_iter().flatten().collect()
    }

    /// Calls a node over a separate connection, which also works for unregistered processes.
    pub(super) async fn visit<T: DeserializeOwned>(
        &self,
        node: NodeId,
        kind: Kind,
        body: Bytes,
        wait_ms: u64,
    ) -> Option<T> {
        let (transport, address) = (self.transport()?, self.address_of(node)?);
        let wait = Duration::from_millis(wait_ms);
        let (from, reply) = transport.call_address(&address, kind as u8, body, wait).await.ok()?;
        codec::decode(&reply).ok().filter(|_| from == node)
    }
}

/// Classifies a running node, given the store under which it belongs to the Raft group.
fn presence(iam: &Iam, store: Option<u64>) -> Presence {
    match iam.affiliation {
        Affiliation::Member { .. } if store == Some(iam.store) => Presence::Survivor,
        Affiliation::Member { cluster, .. } if cluster.0 != 0 => Presence::Detached,
        _ if iam.registration.restored => Presence::Detached,
        _ => Presence::Blank,
    }
}

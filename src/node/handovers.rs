//! Groups that this node has handed over, until their new nodes know it. Clients redirected earlier
//! would be sent back and forth until they give up.
//!
//! ```text
//! call     version of a topology u64
//! answer   nothing, once the answering node announces that topology or a later one to clients
//! ```

use super::call_thread::CallThread;
use crate::limits::{HANDOVER_LOOK_MS, HANDOVER_MS_MAX};
use crate::worker::Shared;
use bytes::{Buf, Bytes};
use cluster::call::CallKind;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::slot::Group;
use cluster::topology::Topology;
use crabcache_common::clock;
use crabcache_control::peer::{Answer, Endpoint};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// For each group, its new node and the topology in which it moved.
#[derive(Debug, Default)]
pub(super) struct Handovers(BTreeMap<Group, (NodeId, u64)>);

impl Handovers {
    /// Applies the next topology. Returns the nodes to ask because they received groups from this
    /// one. Groups that were taken over by failover moved long ago.
    pub(super) fn note(
        &mut self,
        me: NodeId,
        (before, after): (&Topology, &Topology),
        was_taken: impl Fn(Group) -> bool,
    ) -> BTreeSet<NodeId> {
        let changed =
            Group::with_pinned().filter(|group| before.owner(*group) != after.owner(*group));
        let mut asked = BTreeSet::new();
        for group in changed {
            // The first new node may be gone; clients then wait for the current one.
            let is_pending = self.0.remove(&group).is_some();
            let is_given = before.owner(group) == Some(me) && !was_taken(group);
            let to = after.owner(group).filter(|to| *to != me && (is_given || is_pending));
            if let Some(to) = to {
                self.0.insert(group, (to, after.version()));
                asked.insert(to);
            }
        }
        asked
    }

    /// A node now applies the topology of this version, or its time is over. Returns whether anyone
    /// was waiting for that.
    pub(super) fn confirm_handover(&mut self, node: NodeId, version: u64) -> bool {
        let before = self.0.len();
        self.0.retain(|_, (to, since)| *to != node || *since > version);
        self.0.len() < before
    }

    pub(super) fn groups(&self) -> GroupSet {
        self.0.keys().copied().collect()
    }
}

/// Waits until a node applies a topology, and returns the node and the version. A node may stall
/// for a lease without being replaced, so the wait can last that long.
pub(super) async fn ask(
    endpoint: Endpoint,
    node: NodeId,
    version: u64,
    lease_ms: u64,
) -> (NodeId, u64) {
    let body = Bytes::copy_from_slice(&version.to_le_bytes());
    let until = clock::boot_millis() + lease_ms.max(HANDOVER_MS_MAX);
    loop {
        let left = Duration::from_millis(until.saturating_sub(clock::boot_millis()));
        match endpoint.call(node, CallKind::View.number(), body.clone(), left).await {
            Ok(_) => break,
            Err(error) if clock::boot_millis() >= until => {
                tracing::debug!(%node, %error, "redirecting clients to a node that may not know \
                                                its role yet");
                break;
            }
            Err(_) => sleep(Duration::from_millis(HANDOVER_LOOK_MS)).await,
        }
    }
    (node, version)
}

/// Waits for a limited time until no node sends commands or Sentinel clients for the groups that
/// this one has handed over, and the forwarded commands have their replies. A command that is under
/// way when the links close may or may not have been executed, as far as its sender knows.
pub(super) async fn finish_calls(shared: &Shared, endpoint: &Endpoint, calls: &CallThread) {
    let Some(view) = shared.views.leased() else { return };
    let body = Bytes::copy_from_slice(&view.topology().version().to_le_bytes());
    let longest = Duration::from_millis(HANDOVER_MS_MAX);
    let mut nodes: Vec<NodeId> = view.state().nodes.keys().copied().collect();
    let is_reachable = |node| view.state().is_large() || endpoint.ready(node).is_ok();
    nodes.retain(|node| *node != view.me() && view.is_up(*node) && is_reachable(*node));
    let ask_all = || {
        join_all(
            nodes
                .iter()
                .map(|node| endpoint.call(*node, CallKind::View.number(), body.clone(), longest)),
        )
    };
    let finished = async {
        ask_all().await;
        while endpoint.lanes().is_some_and(|lanes| !lanes.is_idle()) || !calls.is_idle() {
            sleep(Duration::from_millis(HANDOVER_LOOK_MS)).await;
        }
        // The last replies arrive within this round trip.
        ask_all().await;
    };
    let _ = timeout(longest, finished).await;
}

/// Answers a call.
pub(super) fn answer(shared: Arc<Shared>, mut body: Bytes) -> Answer {
    Box::pin(async move {
        let version = body.try_get_u64_le().ok()?;
        let until = clock::boot_millis() + HANDOVER_MS_MAX;
        let step = Duration::from_millis(HANDOVER_LOOK_MS);
        while shared.views.get().is_none_or(|view| view.topology().version() < version) {
            if clock::boot_millis() >= until {
                return None;
            }
            let _ = timeout(step, shared.views.changed()).await;
        }
        Some(Bytes::new())
    })
}

#[cfg(test)]
mod tests {
    use super::Handovers;
    use cluster::node::NodeId;
    use cluster::record::Epoch;
    use cluster::slot::{GROUPS, Group};
    use cluster::topology::{Holders, Topology};

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("not 0")
    }

    /// The first groups are kept by these nodes, all others by node 9.
    fn topology(version: u64, primaries: &[u64]) -> Topology {
        let holders = |i: usize| Holders {
            epoch: Epoch(version),
            primary: Some(node(primaries.get(i).copied().unwrap_or(9))),
            replicas: Vec::new(),
        };
        let holders = (0..usize::from(GROUPS)).map(holders).collect();
        Topology::new(version, holders).expect("a topology")
    }

    fn numbers(handovers: &Handovers) -> Vec<u16> {
        handovers.groups().iter().map(Group::number).collect()
    }

    /// The nodes that node 1 asks at each step as it follows these topologies.
    fn followed(handovers: &mut Handovers, all: &[Topology]) -> Vec<Vec<u64>> {
        let asked = |pair: &[Topology]| {
            let asked = handovers.note(node(1), (&pair[0], &pair[1]), |_| false);
            asked.into_iter().map(NodeId::number).collect()
        };
        all.windows(2).map(asked).collect()
    }

    #[test]
    fn a_handover_ends_when_the_new_primary_knows() {
        let mut handovers = Handovers::default();
        let all =
            [topology(4, &[1, 1, 2, 1]), topology(5, &[2, 3, 1, 1]), topology(6, &[2, 3, 1, 2])];
        assert_eq!(followed(&mut handovers, &all[..2]), [[2, 3]]);
        assert_eq!(numbers(&handovers), [0, 1], "what this node had and others have now");
        assert_eq!(followed(&mut handovers, &all[1..]), [[2]]);
        assert_eq!(numbers(&handovers), [0, 1, 3]);
        assert!(handovers.confirm_handover(node(2), 5) && !handovers.confirm_handover(node(2), 5));
        assert_eq!(numbers(&handovers), [1, 3], "node 3 may still send clients of group 1 back");
        assert!(handovers.confirm_handover(node(2), 6) && handovers.confirm_handover(node(3), 5));
        assert!(handovers.groups().is_empty());
    }

    #[test]
    fn clients_wait_for_who_has_a_group_now() {
        let mut handovers = Handovers::default();
        let all = [topology(1, &[1, 1]), topology(2, &[2, 2]), topology(3, &[3, 1])];
        assert_eq!(followed(&mut handovers, &all), [[2], [3]]);
        assert_eq!(numbers(&handovers), [0], "the other one is back");
        assert!(!handovers.confirm_handover(node(2), 2) && handovers.confirm_handover(node(3), 3));
    }

    #[test]
    fn what_was_taken_from_this_node_is_at_home_elsewhere() {
        let (before, after) = (topology(1, &[1, 1]), topology(2, &[2, 2]));
        let mut handovers = Handovers::default();
        handovers.note(node(1), (&before, &after), |group| group.number() == 0);
        assert_eq!(numbers(&handovers), [1]);
    }
}

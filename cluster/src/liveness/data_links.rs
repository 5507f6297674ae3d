//! Decides when to probe the data links to other nodes, and which of them are broken. A single
//! reply proves that a link works, however late it is, so a slow link does not count as broken.

use crate::node::NodeId;
use crate::published::Published;
use crate::time::Millis;
use std::collections::BTreeMap;

/// Most links that a node probes. A cluster that is not large has no more.
const WATCHED_MAX: usize = 6;
/// The heartbeats between two probes of a working link. Others are probed at every heartbeat.
const PROBE_HEARTBEATS: u64 = 5;
/// A link is broken after this many unanswered probes. Counting probes instead of time leaves out
/// the periods in which this node gets no CPU.
const UNANSWERED_MAX: u64 = 30;

/// This node's data links to some replication partners that are up.
#[derive(Clone, Debug, Default)]
pub(super) struct DataLinks(BTreeMap<NodeId, Link>);

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    replied: Millis,
    probed: Millis,
    /// The number of probes since the last reply, and the time of the first one.
    unanswered: u64,
    unanswered_since: Millis,
}

impl DataLinks {
    /// Chooses the links to watch.
    pub(super) fn follow(&mut self, cluster: &Published) {
        let before = std::mem::take(&mut self.0);
        let Some(me) = cluster.me else { return };
        let partners = cluster.state.partners(me.node);
        let circle = partners.range(me.node..).chain(partners.range(..me.node));
        for node in circle.filter(|node| !cluster.down.contains(node)).take(WATCHED_MAX) {
            self.0.insert(*node, before.get(node).copied().unwrap_or_default());
        }
    }

    /// Takes the time of each node's last reply, and returns the nodes that are due for a probe.
    pub(super) fn poll(
        &mut self,
        last_reply: impl Fn(NodeId) -> Millis,
        heartbeat_ms: u64,
        now: Millis,
    ) -> Vec<NodeId> {
        let mut due = Vec::new();
        for (&node, link) in &mut self.0 {
            let replied = last_reply(node);
            if replied > link.replied {
                (link.replied, link.unanswered) = (replied, 0);
            }
            let interval_ms = heartbeat_ms * if link.unanswered > 0 { 1 } else { PROBE_HEARTBEATS };
            // Fixed periods keep the rate independent of how often this is called.
            if now.0 / interval_ms > link.probed.0 / interval_ms {
                if link.unanswered == 0 {
                    link.unanswered_since = now;
                }
                (link.probed, link.unanswered) = (now, link.unanswered + 1);
                due.push(node);
            }
        }
        due
    }

    pub(super) fn watched(&self) -> Vec<NodeId> {
        self.0.keys().copied().collect()
    }

    /// The broken links, each with the milliseconds for which it has not replied.
    pub(super) fn broken(&self, now: Millis) -> Vec<(NodeId, u64)> {
        let broken = self.0.iter().filter(|(_, link)| link.unanswered > UNANSWERED_MAX);
        broken.map(|(node, link)| (*node, now.since(link.unanswered_since))).collect()
    }

    /// Whether there are enough links to tell at which end of a broken one the fault is.
    pub(super) fn can_locate_fault(&self) -> bool {
        self.0.len() > 1
    }

    /// Whether all links are broken, which points to this node's own port.
    pub(super) fn is_isolated(&self) -> bool {
        self.can_locate_fault() && self.0.values().all(|link| link.unanswered > UNANSWERED_MAX)
    }

    /// Whether any link has worked at or after this time.
    pub(super) fn has_reply_since(&self, time: Millis) -> bool {
        self.0.values().any(|link| link.replied >= time)
    }
}

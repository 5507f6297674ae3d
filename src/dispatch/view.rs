//! The cluster as seen by connections: an immutable value that the control plane replaces. Knows
//! neither Raft nor other nodes, and no command.

use super::primary_waits::PrimaryWaits;
use super::slot_maps::ListenerMaps;
use crate::limits::ANNOUNCED_NODES_MAX;
use arc_swap::{ArcSwapOption, Guard};
use bytes::Bytes;
use cluster::control::ControlState;
use cluster::database::{DatabaseSet, Numbering};
use cluster::group_set::GroupSet;
use cluster::node::{ClientAddress, Node, NodeId};
use cluster::published::Published;
use cluster::slot::Group;
use cluster::standby::Role;
use cluster::topology::Topology;
use crabcache_common::clock;
use crabcache_common::config::{
    is_local_listener, is_memcached_listener, is_proxy_listener, is_replicated_listener,
    is_tls_listener, listener_name,
};
use crabcache_protocol::resp::Version;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// A listener of this node, as known to connections and the view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entrance {
    /// The same name on all nodes; `""` for the default one.
    pub name: String,
    /// Whether its connections always forward.
    pub forwards: bool,
    /// The name of the redirecting listener whose slot map a forwarding one announces.
    pub partner: Option<String>,
    /// The numbers under which its connections see the databases.
    pub numbering: Numbering,
    /// Whether it answers like a Redis Sentinel, and offers no data.
    pub is_sentinel: bool,
    /// Whether it speaks memcached's protocols instead of RESP.
    pub is_memcached: bool,
    /// Whether its clients need no token. Only a Sentinel listener can be open.
    pub is_open: bool,
    /// Whether it has the option `local`: it serves reads from replicas in this node's zone.
    pub is_local: bool,
    /// Whether it has the option `replicated`: clients see it as a replica, except on the primary
    /// of its database.
    pub is_replicated: bool,
}

/// Address of a node for clients of one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reached {
    /// Host name or IP address.
    pub host: String,
    /// A TCP port.
    pub port: u16,
}

/// The time during which this node may act as primary. Its owner extends it; anyone can read it.
#[derive(Clone, Debug)]
pub struct Lease(Arc<Term>);

#[derive(Debug)]
struct Term {
    since: AtomicU64,
    until: AtomicU64,
}

/// The contents of a view.
#[derive(Clone, Debug)]
pub struct ViewParts {
    /// This node.
    pub me: NodeId,
    /// What the control plane says.
    pub published: Arc<Published>,
    /// Groups that this node has handed over to nodes that may not know it yet. Their clients wait
    /// instead of being redirected.
    pub handovers: GroupSet,
    /// Lease of this node.
    pub lease: Lease,
    /// Listeners of this node, in order.
    pub entrances: Arc<[Entrance]>,
}

/// The cluster as seen by this node.
pub struct ClusterView {
    parts: ViewParts,
    /// Groups that this node leads.
    primary_of: GroupSet,
    /// Those of them that are asynchronous; none unless the cluster is active.
    pub(super) async_primary_of: GroupSet,
    synchronous: DatabaseSet,
    /// Whether the cluster refuses writes, because another one is active.
    pub(super) is_standby: bool,
    /// Groups of which this node has a complete copy, as primary or replica.
    keeps: GroupSet,
    /// Addresses by node, then by listener of this node; `None` if its clients cannot reach the
    /// node.
    reached: BTreeMap<NodeId, Vec<Option<Reached>>>,
    pub(super) listener_maps: ListenerMaps,
    /// Replies that were already encoded; see [`ClusterView::answer`].
    answers: Box<[OnceLock<Bytes>]>,
}

/// A reply that is the same for all clients with the same listener and protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopologyAnswer {
    /// CLUSTER SLOTS.
    Slots,
    /// CLUSTER SHARDS.
    Shards,
    /// CLUSTER NODES.
    Nodes,
}

/// Number of kinds of [`TopologyAnswer`], times protocols.
const ANSWERS_PER_ENTRANCE: usize = 3 * 2;

/// The current view, if there is a cluster. Workers load it once per batch.
#[derive(Default)]
pub struct Views {
    /// Separate from the view, so that a node without a cluster only checks this flag.
    is_on: AtomicBool,
    view: ArcSwapOption<ClusterView>,
    changes: Notify,
    pub(crate) primary_waits: PrimaryWaits,
}

impl Lease {
    /// Creates an expired lease.
    pub fn expired() -> Lease {
        Lease(Arc::new(Term { since: AtomicU64::new(0), until: AtomicU64::new(0) }))
    }

    /// Extends the lease until this time of [`clock::monotonic_nanos`], or ends it with 0. It has
    /// been held without interruption since `since_nanos`.
    pub fn set(&self, since_nanos: u64, until_nanos: u64) {
        self.0.since.store(since_nanos, Ordering::Relaxed);
        // Anyone who sees the new end also sees the new start.
        self.0.until.store(until_nanos, Ordering::Release);
    }

    /// Whether the lease is valid at this time of [`clock::monotonic_nanos`].
    #[inline]
    pub fn holds(&self, now_nanos: u64) -> bool {
        self.0.until.load(Ordering::Acquire) > now_nanos
    }

    /// Whether the lease was valid without interruption between two times. Writes executed under a
    /// lease that lapsed are uncertain, even if the node has another one by now, because another
    /// node may have been primary in between.
    #[inline]
    pub fn held(&self, from_nanos: u64, now_nanos: u64) -> bool {
        self.holds(now_nanos) && self.0.since.load(Ordering::Relaxed) <= from_nanos
    }
}

impl Views {
    /// The current view, if this node holds its lease.
    pub(crate) fn leased(&self) -> Option<Arc<ClusterView>> {
        self.get().filter(|view| view.is_leased())
    }

    /// Returns when a node is not known to be up.
    pub async fn until_down(&self, node: NodeId) {
        while self.get().is_some_and(|view| view.is_up(node)) {
            tokio::time::sleep(std::time::Duration::from_millis(crate::limits::NODE_DOWN_CHECK_MS))
                .await;
        }
    }

    /// Replaces the view; `None` for a node without a cluster.
    pub fn publish(&self, view: Option<Arc<ClusterView>>) {
        let is_on = view.is_some();
        view.iter().for_each(|view| view.note_reassignments(self.get().as_deref()));
        self.view.store(view);
        self.is_on.store(is_on, Ordering::Release);
        self.notify_changed();
    }

    /// Lets everyone check again who waits for a primary. Call it also when this node serves a
    /// group again.
    pub fn notify_changed(&self) {
        self.changes.notify_waiters();
    }

    /// Waits for the next publication or wake-up. One may be missed between a check and this call,
    /// so wait in steps.
    pub async fn changed(&self) {
        self.changes.notified().await;
    }

    /// Like [`Views::changed`], with a time limit, since the return of a lease is not announced.
    /// With a lease the limit is the main thread's next tick, which costs no wake-up of its own.
    pub(crate) async fn changed_or_due(&self, unleased_ms: u64) {
        let due = match self.leased() {
            Some(_) => clock::ticks::next(crabcache_common::limits::RATE_SAMPLE_MS),
            None => tokio::time::sleep(std::time::Duration::from_millis(unleased_ms)),
        };
        let _ = tokio::time::timeout_at(due.deadline(), self.changed()).await;
    }

    /// The current view, for a short time.
    #[inline]
    pub fn load(&self) -> Option<Guard<Option<Arc<ClusterView>>>> {
        self.is_on.load(Ordering::Acquire).then(|| self.view.load())
    }

    /// The current view, to be kept.
    pub fn get(&self) -> Option<Arc<ClusterView>> {
        self.view.load_full()
    }

    /// Whether there is a cluster.
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }
}

impl fmt::Debug for Views {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Views").field("is_on", &self.is_on()).finish_non_exhaustive()
    }
}

impl ClusterView {
    /// Creates a view from its contents.
    pub fn new(parts: ViewParts) -> ClusterView {
        let topology = parts.published.topology.clone();
        let holds = |group: Group| topology.holders(group).nodes().any(|n| n == parts.me);
        let is_primary = |group: &Group| topology.owner(*group) == Some(parts.me);
        let answers = parts.entrances.len() * ANSWERS_PER_ENTRANCE;
        let state = &parts.published.state;
        ClusterView {
            synchronous: state.settings.synchronous(),
            is_standby: !state.pairing.role.is_source(),
            async_primary_of: Group::with_pinned()
                .filter(|_| state.pairing.role == Role::Active)
                .filter(|it| is_primary(it) && !state.is_sync(*it))
                .collect(),
            primary_of: Group::with_pinned().filter(is_primary).collect(),
            keeps: Group::with_pinned().filter(|group| holds(*group)).collect(),
            reached: reached(&parts),
            listener_maps: ListenerMaps::new(parts.entrances.len()),
            answers: (0..answers).map(|_| OnceLock::new()).collect(),
            parts,
        }
    }

    /// A copy of the view in which these groups are being handed over.
    pub fn with_handovers(&self, handovers: GroupSet) -> ClusterView {
        ClusterView::new(ViewParts { handovers, ..self.parts.clone() })
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.parts.me
    }

    /// The synchronous databases.
    #[inline]
    pub fn synchronous(&self) -> DatabaseSet {
        self.synchronous
    }

    /// Whether the cluster is handing its role over to its standby.
    pub(super) fn is_draining(&self) -> bool {
        self.state().pairing.role.switchover().is_some()
    }

    /// State of the control log.
    pub fn state(&self) -> &ControlState {
        &self.parts.published.state
    }

    /// Map from groups to nodes.
    pub fn topology(&self) -> &Topology {
        &self.parts.published.topology
    }

    /// Whether the node seems to be up. This one always does.
    pub fn is_up(&self, node: NodeId) -> bool {
        let published = &self.parts.published;
        let is_up = || published.state.nodes.contains_key(&node) && !published.down.contains(&node);
        node == self.me() || is_up()
    }

    /// Whether this node was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        self.state().nodes.get(&self.me()).is_some_and(|known| !known.is_member())
    }

    /// Whether this node may act as primary now.
    pub fn is_leased(&self) -> bool {
        self.parts.lease.holds(clock::monotonic_nanos())
    }

    /// Whether it has been so without a break since a time of [`clock::monotonic_nanos`].
    pub fn was_leased_since(&self, from_nanos: u64) -> bool {
        self.parts.lease.held(from_nanos, clock::monotonic_nanos())
    }

    /// Whether this node had the lease without interruption between two times.
    #[inline]
    pub(crate) fn was_leased(&self, from_nanos: u64, now_nanos: u64) -> bool {
        self.parts.lease.held(from_nanos, now_nanos)
    }

    /// Whether this node had the lease at a time of [`clock::monotonic_nanos`].
    #[inline]
    pub(crate) fn is_leased_at(&self, now_nanos: u64) -> bool {
        self.parts.lease.holds(now_nanos)
    }

    /// Whether the listener with this index has the option `local`.
    pub(super) fn is_local_entrance(&self, entrance: u8) -> bool {
        self.parts.entrances.get(usize::from(entrance)).is_some_and(|it| it.is_local)
    }

    /// The listener of a member that has this registered name.
    pub fn listener_named(&self, node: NodeId, name: &str) -> Option<&ClientAddress> {
        let member = self.state().nodes.get(&node).filter(|node| node.is_member())?;
        member.addresses.clients.iter().find(|address| listener_name(address) == name)
    }

    /// The listener of this node with this index.
    #[inline]
    pub fn entrance(&self, entrance: u8) -> Option<&Entrance> {
        self.parts.entrances.get(usize::from(entrance))
    }

    /// Groups that this node leads.
    #[inline]
    pub fn primary_of(&self) -> &GroupSet {
        &self.primary_of
    }

    /// Groups that this node has handed over to nodes that may not know it yet.
    pub fn handovers(&self) -> &GroupSet {
        &self.parts.handovers
    }

    /// Groups of which this node has a complete copy.
    #[inline]
    pub fn keeps(&self) -> &GroupSet {
        &self.keeps
    }

    /// The nodes that clients are told about, with their addresses for this listener, in order.
    pub fn nodes(&self, entrance: u8) -> impl Iterator<Item = (NodeId, &Reached)> {
        self.reached.iter().filter_map(move |(id, by_entrance)| {
            Some((*id, by_entrance.get(usize::from(entrance))?.as_ref()?))
        })
    }

    /// Address of a node for clients of this listener; `None` if they cannot reach it.
    pub fn reached(&self, node: NodeId, entrance: u8) -> Option<&Reached> {
        self.reached.get(&node)?.get(usize::from(entrance))?.as_ref()
    }

    /// Returns a reply, which is encoded on first use.
    pub fn answer(
        &self,
        kind: TopologyAnswer,
        entrance: u8,
        version: Version,
        encode: impl FnOnce() -> Bytes,
    ) -> Bytes {
        let of_protocol = usize::from(version == Version::Resp3);
        let of_entrance = usize::from(entrance) * ANSWERS_PER_ENTRANCE;
        match self.answers.get(of_entrance + kind as usize * 2 + of_protocol) {
            Some(place) => place.get_or_init(encode).clone(),
            None => encode(),
        }
    }
}

impl fmt::Debug for ClusterView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.topology().version();
        f.debug_struct("ClusterView").field("version", &version).finish_non_exhaustive()
    }
}

/// Addresses of each node for clients of each listener: those of the listener with the same name,
/// or else of the first one of the same kind that needs no proxy. A node may have none for some.
fn reached(parts: &ViewParts) -> BTreeMap<NodeId, Vec<Option<Reached>>> {
    let members = parts.published.state.nodes.iter().filter(|(_, node)| node.is_member());
    let by_entrance = |(id, node): (&NodeId, &Node)| {
        let clients = &node.addresses.clients;
        let of_entrance = |entrance: &Entrance| {
            let same = clients.iter().find(|address| listener_name(address) == entrance.name);
            let is_alike = |address: &&ClientAddress| {
                address.forward == entrance.forwards
                    && !is_proxy_listener(address)
                    && !is_memcached_listener(address)
                    && is_local_listener(&address.listener) == entrance.is_local
                    && is_replicated_listener(&address.listener) == entrance.is_replicated
                    && is_tls_listener(&address.listener) == is_tls_listener(&entrance.name)
            };
            let found = same.or_else(|| clients.iter().find(is_alike))?;
            Some(Reached { host: found.host.clone(), port: found.port })
        };
        (*id, parts.entrances.iter().map(of_entrance).collect())
    };
    members.take(ANNOUNCED_NODES_MAX).map(by_entrance).collect()
}

#[cfg(test)]
mod tests {
    use super::Lease;

    #[test]
    fn what_was_done_before_a_lapse_does_not_count_after_it() {
        let lease = Lease::expired();
        assert!(!lease.holds(0) && !lease.held(0, 0));
        lease.set(10, 20);
        lease.set(10, 40);
        assert!(lease.held(12, 39) && !lease.held(12, 40) && !lease.held(9, 12));
        // Renewed too late: it holds again, for what is done from now on.
        lease.set(50, 60);
        assert!(lease.holds(55) && lease.held(50, 55) && !lease.held(12, 55));
        lease.set(50, 0);
        assert!(!lease.held(55, 56));
    }
}

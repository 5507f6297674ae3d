//! Keeps the connections of `replicated` database listeners in step with their listener's role.
//!
//! Many libraries learn a role only when they connect, so a change of role closes the connections,
//! as Redis Sentinel does. A connection may write only if its listener has been the primary since
//! it was opened. Closing it therefore interrupts no write whose outcome the client would need.

use super::Shared;
use super::clients::Client;
use crate::dispatch::{ClusterView, Entrance, Shedding};
use crate::limits::{DEMOTED_CLOSE_MS, ROLE_CHECK_MS, SWEEP_MS};
use cluster::database::Database;
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_common::clock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The role under which a connection is served.
#[derive(Debug, Default)]
pub(super) struct ConnectionRole {
    /// The index of its listener, if that is a `replicated` database listener.
    listener: OnceLock<u8>,
    is_replica: AtomicBool,
}

/// The node whose `replicated` listener with this registered name accepts the writes of a group.
/// If the group's primary has no such listener, the first live node that has one forwards them.
pub fn writable_node(view: &ClusterView, name: &str, group: Group) -> Option<NodeId> {
    let has_listener = |node: &NodeId| view.listener_named(*node, name).is_some();
    let primary = view.topology().owner(group)?;
    let live = view.state().nodes.keys().copied().filter(|node| view.is_up(*node));
    std::iter::once(primary).chain(live).find(has_listener)
}

/// Whether a `replicated` database listener of this node acts as the primary. That takes a lease,
/// so that a node that restarts or is cut off does not appear as a second primary.
pub fn acts_as_primary(view: &ClusterView, listener: &Entrance) -> bool {
    let group = listener.numbering.zero.group();
    group.and_then(|group| writable_node(view, &listener.name, group)) == Some(view.me())
        && view.is_leased()
}

/// The database of a `replicated` database listener.
pub fn replicated_database(listener: &Entrance) -> Option<Database> {
    Some(listener.numbering.zero).filter(|database| listener.is_replicated && database.is_pinned())
}

impl ConnectionRole {
    /// Takes the role that the listener of a new connection has now.
    pub(super) fn assume(&self, entrance: u8, shared: &Shared) {
        let listener = shared.entrances.get(usize::from(entrance));
        let Some(listener) = listener.filter(|it| replicated_database(it).is_some()) else {
            // A `replicated` cluster listener is always a replica.
            let is_replica = listener.is_some_and(|it| it.is_replicated);
            return self.is_replica.store(is_replica, Ordering::Relaxed);
        };
        let is_replica = shared.views.get().is_some_and(|view| !acts_as_primary(&view, listener));
        self.is_replica.store(is_replica, Ordering::Relaxed);
        self.listener.get_or_init(|| entrance);
    }

    /// Whether the connection's writes are refused.
    #[inline]
    pub(super) fn is_replica(&self) -> bool {
        self.is_replica.load(Ordering::Relaxed)
    }
}

/// Closes connections whose listener has changed its role, until the node ends. Never blocks.
pub async fn follow_roles(shared: Arc<Shared>) {
    if shared.entrances.iter().all(|it| replicated_database(it).is_none()) {
        return;
    }
    let (mut roles, mut checked_ms) = (None, 0);
    // The connections of a former primary, and when each is closed.
    let mut demoted: BTreeMap<u64, (Arc<Client>, u64)> = BTreeMap::new();
    loop {
        let now_ms = clock::monotonic_nanos() / 1_000_000;
        // Connections survive a short lapse of the lease, and `LeaseWatch` handles a long one. A
        // node that is leaving sends its clients away more carefully.
        let view = shared.views.get().filter(|view| view.is_leased() && !is_leaving(&shared));
        let current = view.as_deref().map(|view| {
            shared.entrances.iter().map(|it| acts_as_primary(view, it)).collect::<Vec<_>>()
        });
        // The periodic check finds connections that were being opened during a change.
        let is_due = current != roles || now_ms >= checked_ms + SWEEP_MS;
        if let Some(view) = view.filter(|_| is_due) {
            checked_ms = now_ms;
            for client in shared.clients.all() {
                let listener = client.role.listener.get().and_then(|index| view.entrance(*index));
                let Some(listener) = listener else { continue };
                match (client.role.is_replica(), acts_as_primary(&view, listener)) {
                    (true, true) if !demoted.contains_key(&client.id) => client.abort(),
                    (false, false) if view.is_leased() => {
                        client.role.is_replica.store(true, Ordering::Relaxed);
                        demoted.insert(client.id, (client, now_ms + DEMOTED_CLOSE_MS));
                    }
                    _ => {}
                }
            }
        }
        roles = current;
        demoted.retain(|id, (client, until_ms)| {
            // Repeated, since a command may have been admitted just before the change.
            shared.waiters.unblock_demoted(*id);
            if now_ms >= *until_ms {
                client.abort();
            }
            now_ms < *until_ms
        });
        shared.views.changed_or_due(ROLE_CHECK_MS).await;
    }
}

fn is_leaving(shared: &Shared) -> bool {
    shared.status.flags().shedding() != Shedding::Off
        || shared.copies().is_some_and(|copies| copies.is_leaving())
}

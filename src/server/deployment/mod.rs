//! The deployment as the clients of one listener see it: the listener's role, its primary and its
//! replicas. INFO, ROLE, HELLO, CONFIG GET, WAIT and the Sentinel port all derive their replies
//! from here, because libraries combine these replies and rely on their agreement.
//!
//! Three rules hold. An address is named as a replica only if it serves the same data under the
//! same database numbers. INFO counts exactly the replicas that it names. And their number never
//! exceeds what WAIT returns for a write.

mod progress;
mod replica_set;
mod replicas;

pub(super) use progress::{KnownOffsets, Progress};
pub(super) use replica_set::{Located, ReplicaSet};

use super::Server;
use crate::dispatch::{ClusterView, Entrance, Reached};
use crate::worker::{Session, acts_as_primary, replicated_database};
use cluster::database::{Database, Numbering};
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::slot::Group;
use std::sync::Arc;

/// The deployment as it is reported to one connection. Its methods are pure.
#[derive(Clone, Debug)]
pub(super) struct Deployment {
    /// `None` without a cluster, and until the node has joined it.
    view: Option<Arc<ClusterView>>,
    is_cluster_node: bool,
    /// The connection's listener with its index, unless the client is on another node.
    listener: Option<(u8, Entrance)>,
    /// The numbers under which the connection sees the databases.
    numbering: Numbering,
    /// The selected database.
    pub(super) database: Database,
    /// Whether the connection forwards, and so sees one server instead of a cluster.
    pub(super) forwards: bool,
    /// The TCP port of the listener, or the main port if it has none.
    pub(super) port: u16,
    /// The node's zone; empty if it has none.
    pub(super) zone: String,
}

/// The role of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It accepts writes.
    Primary,
    /// It acts as a Redis replica of this primary, if it knows one.
    Replica(Option<Upstream>),
}

/// The primary of a listener that acts as a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Upstream {
    pub(super) address: Reached,
    /// Whether the primary is up and this node is in contact with the cluster.
    pub(super) is_linked: bool,
}

impl Server {
    /// The deployment as seen by a connection.
    pub(super) fn deployment(&self, session: &Session) -> Deployment {
        let (client, index) = (&session.client, session.entrance);
        let listener = self.shared.entrances.get(usize::from(index));
        let listener = listener.filter(|_| !client.is_of_other_node());
        let own_port = client.local.port();
        let has_own_port = own_port != 0 && !client.is_stateless();
        let general = self.deployment_of(session.database);
        Deployment {
            listener: listener.map(|listener| (index, listener.clone())),
            numbering: session.numbering,
            forwards: session.forwards,
            port: if has_own_port { own_port } else { general.port },
            ..general
        }
    }

    /// The deployment as seen by a client of another node that has selected this database.
    pub(super) fn deployment_of(&self, database: Database) -> Deployment {
        Deployment {
            view: self.shared.views.get(),
            is_cluster_node: self.is_cluster_node(),
            listener: None,
            numbering: Numbering::default(),
            database,
            forwards: true,
            port: self.address().port(),
            zone: self.config.lock().cluster.zone.clone(),
        }
    }
}

impl Deployment {
    /// A single node on this port.
    #[cfg(test)]
    pub(super) fn single(port: u16) -> Deployment {
        Deployment {
            view: None,
            is_cluster_node: false,
            listener: None,
            numbering: Numbering::default(),
            database: Database::SPREAD,
            forwards: false,
            port,
            zone: String::new(),
        }
    }

    /// Whether the connection sees a Redis Cluster.
    pub(super) fn is_cluster(&self) -> bool {
        self.is_cluster_node && !self.forwards
    }

    /// The role of the listener, which does not depend on the selected database.
    pub(super) fn role(&self) -> Role {
        let Some((index, listener)) = self.replicated_listener() else { return Role::Primary };
        let Some(view) = self.view.as_deref() else { return Role::Replica(None) };
        let primary = match self.replica_set() {
            Some(_) if acts_as_primary(view, listener) => return Role::Primary,
            // A primary without a lease may have been replaced, but cannot know by which node.
            Some(set) => set.primary().filter(|(node, _)| *node != view.me()).map(reached),
            None => view.listener_map(index).own_master().map(|(node, at)| (node, at.clone())),
        };
        let is_linked = |node| view.is_up(node) && view.is_leased();
        Role::Replica(
            primary.map(|(node, address)| Upstream { address, is_linked: is_linked(node) }),
        )
    }

    /// The database whose replication is reported: that of a `replicated` database listener, or
    /// else the selected one.
    pub(super) fn replicated_database(&self) -> Database {
        let own = self.replicated_listener().and_then(|(_, it)| replicated_database(it));
        own.unwrap_or(self.database)
    }

    /// Whether the listener is a replica that serves reads from a copy on this node.
    pub(super) fn is_replica_with_copy(&self) -> bool {
        let has_copy = |set: ReplicaSet<'_>| self.view.iter().any(|view| set.has_copy(view.me()));
        self.role() != Role::Primary && self.replica_set().is_none_or(has_copy)
    }

    /// The listener, if it is `replicated`. On a single node that option has no effect.
    fn replicated_listener(&self) -> Option<(u8, &Entrance)> {
        let (index, listener) = self.listener.as_ref()?;
        (listener.is_replicated && self.is_cluster_node).then_some((*index, listener))
    }

    fn replica_set(&self) -> Option<ReplicaSet<'_>> {
        let (_, listener) = self.replicated_listener()?;
        ReplicaSet::new(self.view.as_deref()?, &listener.name, listener.numbering.zero)
    }
}

/// The address of a replica's primary, or the placeholder that Redis uses for an unknown one.
pub(super) fn host_and_port(upstream: Option<&Upstream>) -> (&str, u16) {
    upstream.map_or(("?", 0), |it| (&it.address.host, it.address.port))
}

/// The groups that replies about replication describe while a database is selected. A pinned
/// database looks like a server of its own, and database 0 stands for the whole cluster.
pub(super) fn groups_in_scope(view: &ClusterView, database: Database) -> GroupSet {
    let existing = view.state().groups_with_pinned().map(|(group, _)| group);
    existing.filter(|group| database.group().is_none_or(|own| own == *group)).collect()
}

/// The in-sync replicas of a group that can acknowledge a write now.
fn live_replicas(view: &ClusterView, group: Group) -> impl Iterator<Item = NodeId> {
    let holders = view.topology().holders(group);
    let has_primary = holders.primary.is_some_and(|primary| view.is_up(primary));
    holders.replicas.iter().copied().filter(move |node| has_primary && view.is_up(*node))
}

fn reached((node, address): Located<'_>) -> (NodeId, Reached) {
    (node, Reached { host: address.host.clone(), port: address.port })
}

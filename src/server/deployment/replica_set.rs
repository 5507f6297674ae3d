//! The `replicated` listeners of one database on all nodes, which together look like a Redis
//! primary with replicas. Pure.

use super::live_replicas;
use crate::dispatch::ClusterView;
use crate::worker::writable_node;
use cluster::database::Database;
use cluster::node::{ClientAddress, NodeId};
use cluster::slot::Group;

/// A listener of a node.
pub(in crate::server) type Located<'a> = (NodeId, &'a ClientAddress);

/// The listeners with one registered name.
#[derive(Clone, Copy)]
pub(in crate::server) struct ReplicaSet<'a> {
    view: &'a ClusterView,
    name: &'a str,
    group: Group,
}

impl<'a> ReplicaSet<'a> {
    /// `None` unless the database is pinned.
    pub(in crate::server) fn new(
        view: &'a ClusterView,
        name: &'a str,
        database: Database,
    ) -> Option<ReplicaSet<'a>> {
        Some(ReplicaSet { view, name, group: database.group()? })
    }

    /// The listener that accepts writes, which may be down.
    pub(in crate::server) fn primary(self) -> Option<Located<'a>> {
        self.listener_of(writable_node(self.view, self.name, self.group)?)
    }

    /// The listeners of all other nodes, which may be down or have no copy of the database.
    pub(in crate::server) fn replicas(self) -> impl Iterator<Item = Located<'a>> {
        let primary = writable_node(self.view, self.name, self.group);
        let others = self.view.state().nodes.keys().filter(move |node| Some(**node) != primary);
        others.filter_map(move |node| self.listener_of(*node))
    }

    /// Whether a node receives the database's writes, instead of forwarding reads to the primary.
    pub(in crate::server) fn has_copy(self, node: NodeId) -> bool {
        live_replicas(self.view, self.group).any(|replica| replica == node)
    }

    fn listener_of(self, node: NodeId) -> Option<Located<'a>> {
        Some((node, self.view.listener_named(node, self.name)?))
    }
}

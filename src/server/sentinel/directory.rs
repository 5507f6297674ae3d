//! Finds the addresses that a Sentinel listener reports, in one view of the cluster. Pure.

use crate::config::{Service, is_tls_listener, listener_name};
use crate::dispatch::ClusterView;
use cluster::database::Database;
use cluster::node::{ClientAddress, NodeId};

/// The cluster as seen by the clients of one Sentinel listener.
pub(super) struct Directory<'a> {
    view: &'a ClusterView,
    /// The registered name of the listener.
    listener: &'a str,
}

/// A listener of a node.
pub(super) type Located<'a> = (NodeId, &'a ClientAddress);

impl<'a> Directory<'a> {
    pub(super) fn new(view: &'a ClusterView, listener: &'a str) -> Directory<'a> {
        Directory { view, listener }
    }

    /// Where clients should connect for a database: to its primary. If that is down or has no
    /// suitable listener, to a node that forwards, and preferably to the next primary.
    pub(super) fn master(&self, database: Database) -> Option<Located<'a>> {
        let holders = self.view.topology().holders(database.group()?).nodes();
        let mut nodes = holders.chain(self.members()).filter(|node| self.view.is_up(*node));
        // Clients of a listener that shows this database as 0 would find another database under
        // that number on the standalone port, so the two are never mixed.
        let own = Service::Standalone(database);
        let has_own = self.members().any(|node| self.listener_of(node, own).is_some());
        let service = if has_own { own } else { Service::Standalone(Database::STANDALONE) };
        nodes.find_map(|node| Some((node, self.listener_of(node, service)?)))
    }

    /// The Sentinel listeners of the other nodes.
    pub(super) fn other_sentinels(&self) -> Vec<Located<'a>> {
        let others = self.members().filter(|node| *node != self.view.me());
        others.filter_map(|node| Some((node, self.listener_of(node, Service::Sentinel)?))).collect()
    }

    /// Whether a node seems to be up.
    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.view.is_up(node)
    }

    /// The epoch of a database, which counts its primaries.
    pub(super) fn epoch(&self, database: Database) -> u64 {
        database.group().map_or(0, |group| self.view.topology().holders(group).epoch.0)
    }

    fn members(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.view.state().nodes.iter();
        nodes.filter(|(_, node)| node.is_member()).map(|(id, _)| *id)
    }

    /// A node's listener with this service. Of several it is one that speaks TLS if this listener
    /// does, and then the one in the clients' network, which advertises the same host as that
    /// node's Sentinel listener of this name.
    fn listener_of(&self, node: NodeId, service: Service) -> Option<&'a ClientAddress> {
        let all = &self.view.state().nodes.get(&node)?.addresses.clients;
        let sentinel = all.iter().find(|address| listener_name(address) == self.listener);
        let distance = |address: &&ClientAddress| {
            let is_near = sentinel.is_some_and(|sentinel| sentinel.host == address.host);
            let is_alike = is_tls_listener(&address.listener) == is_tls_listener(self.listener);
            (listener_name(address) != self.listener, !is_alike, !is_near)
        };
        // The standalone port is the last listener, and wins a tie.
        let offered = all.iter().rev().filter(|address| Service::of(address) == service);
        offered.min_by_key(distance)
    }
}

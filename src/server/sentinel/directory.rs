//! Finds the addresses that a Sentinel listener reports, in one view of the cluster. Pure.

use crate::dispatch::ClusterView;
use crate::server::deployment::{Located, ReplicaSet};
use cluster::database::Database;
use cluster::node::{ClientAddress, NodeId};
use crabcache_common::config::{
    Service, is_local_listener, is_memcached_listener, is_replicated_listener, is_tls_listener,
    listener_name,
};

/// The cluster as seen by the clients of one Sentinel listener.
pub(super) struct Directory<'a> {
    view: &'a ClusterView,
    /// The registered name of the listener.
    listener: &'a str,
}

impl<'a> Directory<'a> {
    pub(super) fn new(view: &'a ClusterView, listener: &'a str) -> Directory<'a> {
        Directory { view, listener }
    }

    /// Where clients should write to a database. Among `replicated` listeners only the primary's
    /// accepts writes, so it is reported even while it is down.
    pub(super) fn master(&self, database: Database) -> Option<Located<'a>> {
        match self.replica_set(database) {
            Some(set) => set.primary(),
            None => self.standalone_listener(database),
        }
    }

    /// The replicas of [`Directory::master`], including those that are down. Nodes without a copy
    /// are among them, so that clients that read only from replicas survive the loss of a node.
    pub(super) fn replicas(&self, database: Database) -> Vec<Located<'a>> {
        self.replica_set(database).into_iter().flat_map(ReplicaSet::replicas).collect()
    }

    /// Whether one of these replicas has a copy of the database.
    pub(super) fn has_copy(&self, database: Database, node: NodeId) -> bool {
        self.replica_set(database).is_some_and(|set| set.has_copy(node))
    }

    /// Roughly how long it takes until a node that has failed counts as down.
    pub(super) fn down_after_ms(&self) -> u32 {
        self.view.state().settings.lease_ms
    }

    /// The `replicated` listeners of a database, if its primary's best listener is one.
    fn replica_set(&self, database: Database) -> Option<ReplicaSet<'a>> {
        let primary = self.view.topology().owner(database.group()?)?;
        let best = self.listener_of(primary, Service::Standalone(database), |_| true)?;
        let name = Some(listener_name(best)).filter(|name| is_replicated_listener(name))?;
        ReplicaSet::new(self.view, name, database)
    }

    /// The primary's listener for a database. If the primary is down or has none, that of a node
    /// that forwards, and preferably of the next primary.
    fn standalone_listener(&self, database: Database) -> Option<Located<'a>> {
        let holders = self.view.topology().holders(database.group()?).nodes();
        let mut nodes = holders.chain(self.members()).filter(|node| self.view.is_up(*node));
        // Clients of a listener that shows this database as 0 would find another database under
        // that number on the standalone port, so the two are never mixed.
        let own = Service::Standalone(database);
        let has_own = self.members().any(|node| self.listener_of(node, own, |_| true).is_some());
        let service = if has_own { own } else { Service::Standalone(Database::STANDALONE) };
        let forwards_writes = |name: &str| !is_replicated_listener(name);
        nodes.find_map(|node| Some((node, self.listener_of(node, service, forwards_writes)?)))
    }

    /// The Sentinel listeners of the other nodes.
    pub(super) fn other_sentinels(&self) -> Vec<Located<'a>> {
        let others = self.members().filter(|node| *node != self.view.me());
        others
            .filter_map(|node| Some((node, self.listener_of(node, Service::Sentinel, |_| true)?)))
            .collect()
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
    /// node's Sentinel listener of this name. After that, `replicated` is preferred, and `local`
    /// avoided. `accepts` is given the registered name.
    fn listener_of(
        &self,
        node: NodeId,
        service: Service,
        accepts: fn(&str) -> bool,
    ) -> Option<&'a ClientAddress> {
        let all = &self.view.state().nodes.get(&node)?.addresses.clients;
        let sentinel = all.iter().find(|address| listener_name(address) == self.listener);
        let distance = |address: &&ClientAddress| {
            let is_near = sentinel.is_some_and(|sentinel| sentinel.host == address.host);
            let is_alike = is_tls_listener(&address.listener) == is_tls_listener(self.listener);
            let name = listener_name(address);
            let options = (!is_replicated_listener(name), is_local_listener(name));
            (name != self.listener, !is_alike, !is_near, options)
        };
        // The standalone port is the last listener, and wins a tie.
        let offered = all.iter().rev().filter(|address| {
            Service::of(address) == service
                && !is_memcached_listener(address)
                && accepts(listener_name(address))
        });
        offered.min_by_key(distance)
    }
}

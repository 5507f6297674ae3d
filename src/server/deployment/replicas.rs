//! Chooses the addresses that INFO and ROLE list as the replicas of a listener. Pure.

use super::{Deployment, Role, groups_in_scope, live_replicas, reached};
use crate::dispatch::{ClusterView, Entrance, Reached};
use cluster::database::Database;
use cluster::node::{ClientAddress, NodeId};
use crabcache_common::config::{
    Service, is_local_listener, is_memcached_listener, is_proxy_listener, is_replicated_listener,
    is_tls_listener, listener_name,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How many of a database's groups a node stores. The order of the fields is their priority.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Copies {
    /// In-sync replicas of the groups that the connected node leads.
    of_own_groups: usize,
    as_replica: usize,
    as_primary: usize,
}

impl Deployment {
    /// One address for each replica that WAIT can count for any write in the selected database.
    /// The length of this list is INFO's `connected_slaves`.
    ///
    /// If too few other nodes have a suitable listener, the listener's own address fills the list.
    /// A shorter list would keep clients such as Redisson from waiting for their replicas.
    pub(in crate::server) fn replicas(&self) -> Vec<(NodeId, Reached)> {
        let Some(view) = self.view.as_deref().filter(|_| self.role() == Role::Primary) else {
            return Vec::new();
        };
        let Some((index, listener)) = self.listener_or_substitute(view) else { return Vec::new() };
        let groups = groups_in_scope(view, self.database);
        let count = groups.iter().map(|group| live_replicas(view, group).count()).min();
        let count = count.unwrap_or(0);

        // The addresses that CLUSTER SLOTS announces as the replicas of a cluster port come first.
        let mut replicas = Vec::new();
        if !listener.forwards {
            let announced = view.listener_map(index).own_replicas().filter(|it| view.is_up(it.0));
            replicas.extend(announced.map(|(node, address)| (node, address.clone())));
        }
        let located = |node| Some(reached((node, equivalent_listener(view, node, listener)?)));
        for node in other_nodes_by_copies(view, self.replicated_database()) {
            if replicas.len() < count && replicas.iter().all(|(listed, _)| *listed != node) {
                replicas.extend(located(node));
            }
        }
        replicas.into_iter().chain(located(view.me()).into_iter().cycle()).take(count).collect()
    }

    /// The connection's listener. A client of another node, whose script can send INFO, gets an
    /// ordinary listener with the same database numbers, or else the main one.
    fn listener_or_substitute<'a>(&'a self, view: &'a ClusterView) -> Option<(u8, &'a Entrance)> {
        if let Some((index, listener)) = &self.listener {
            return Some((*index, listener));
        }
        let all = (0..=u8::MAX).map_while(|index| Some((index, view.entrance(index)?)));
        let ordinary = all.filter(|(_, it)| !it.is_sentinel && !it.is_replicated);
        ordinary.min_by_key(|(_, it)| (it.numbering != self.numbering, !it.forwards))
    }
}

/// The other nodes that are up, beginning with those that replicate most of a database.
fn other_nodes_by_copies(view: &ClusterView, database: Database) -> Vec<NodeId> {
    let mut copies = BTreeMap::<NodeId, Copies>::new();
    for group in groups_in_scope(view, database).iter() {
        let Some(primary) = view.topology().owner(group) else { continue };
        copies.entry(primary).or_default().as_primary += 1;
        for node in live_replicas(view, group) {
            let of_node = copies.entry(node).or_default();
            of_node.as_replica += 1;
            of_node.of_own_groups += usize::from(primary == view.me());
        }
    }
    let all = view.state().nodes.keys().copied();
    let mut others: Vec<_> = all.filter(|node| *node != view.me() && view.is_up(*node)).collect();
    others.sort_by_key(|node| Reverse(copies.get(node).copied().unwrap_or_default()));
    others
}

/// A listener of a member to which the clients of `listener` could connect instead, preferably the
/// one with the same name. The clients of a `local` listener stay in their zone.
fn equivalent_listener<'a>(
    view: &'a ClusterView,
    node: NodeId,
    listener: &Entrance,
) -> Option<&'a ClientAddress> {
    let nodes = &view.state().nodes;
    let member = nodes.get(&node).filter(|it| it.is_member())?;
    if listener.is_local && member.zone != nodes.get(&view.me())?.zone {
        return None;
    }
    let has_same_name = |address: &ClientAddress| listener_name(address) == listener.name;
    let serves_same_keys = |address: &ClientAddress| match Service::of(address) {
        Service::Cluster => {
            !listener.numbering.zero.is_pinned() && address.forward == listener.forwards
        }
        Service::Standalone(zero) => zero == listener.numbering.zero,
        Service::Sentinel => false,
    };
    // Only `replicated` listeners with the same name agree on their roles.
    let is_alike = |address: &ClientAddress| {
        !listener.is_replicated
            && !is_replicated_listener(&address.listener)
            && !is_proxy_listener(address)
            && is_local_listener(&address.listener) == listener.is_local
            && is_tls_listener(&address.listener) == is_tls_listener(&listener.name)
    };
    let usable = member.addresses.clients.iter().filter(|it| {
        !is_memcached_listener(it) && serves_same_keys(it) && (has_same_name(it) || is_alike(it))
    });
    usable.min_by_key(|it| !has_same_name(it))
}

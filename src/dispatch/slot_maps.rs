//! The slot map of each cluster listener, with its addresses and this node's place in it. All
//! topology replies and redirections of a listener are derived from that one map.

use super::{Caller, ClusterView, Entrance, Reached};
use crate::limits::{REASSIGNED_FORWARD_MS, REASSIGNED_PRIMARY_READS_TIMES};
use cluster::group_set::GroupSet;
use cluster::node::{ClientAddress, NodeId};
use cluster::slot::Group;
use cluster::slot_map::{Endpoint, Host, Layout, SlotMap};
use crabcache_common::clock;
use crabcache_common::config::{Service, is_replicated_listener, is_tls_listener};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// What one listener announces to cluster clients.
#[derive(Debug)]
pub struct ListenerMap {
    slots: SlotMap,
    /// The listener's own address.
    me: Endpoint,
    /// The groups that this address serves.
    groups: GroupSet,
    masters: BTreeMap<NodeId, Reached>,
    replicas: BTreeMap<NodeId, Reached>,
    /// The groups that have recently got another master. Only a `local` listener has any.
    reassigned: BTreeMap<Group, Reassignment>,
}

/// The maps of a view, by listener. Each is computed on first use.
pub(super) struct ListenerMaps(Box<[OnceLock<ListenerMap>]>);

/// The consequences of a group's getting another master in the zone, in monotonic nanoseconds.
#[derive(Clone, Copy, Debug)]
struct Reassignment {
    /// Until then no node redirects: one with an older view might send the client back.
    forwards_until: u64,
    /// Until then reads use the primary, since clients may have written through another node.
    reads_primary_until: u64,
    /// Whether this node was the previous master.
    was_own: bool,
}

/// What an address does with the commands of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assignment {
    /// It reads from this node's replica if possible, and forwards the rest.
    Own,
    /// It forwards all of them, because the group has just changed its master.
    Changing,
    /// It redirects them.
    Foreign,
}

impl Entrance {
    /// Whether it is a cluster listener that serves other slots than those which this node leads.
    pub fn has_own_slots(&self) -> bool {
        !self.forwards && (self.is_local || self.is_replicated)
    }

    /// Whether it is the listener of `server.port` or `tls.port`, which have no name.
    fn is_main(&self) -> bool {
        self.name.is_empty() || self.name.starts_with('+')
    }
}

impl ListenerMaps {
    pub(super) fn new(entrances: usize) -> ListenerMaps {
        ListenerMaps((0..entrances.max(1)).map(|_| OnceLock::new()).collect())
    }
}

impl ClusterView {
    /// What the listener with this index announces to cluster clients.
    pub fn listener_map(&self, entrance: u8) -> &ListenerMap {
        let maps = &self.listener_maps.0;
        let entrance = if usize::from(entrance) < maps.len() { entrance } else { 0 };
        maps[usize::from(entrance)].get_or_init(|| ListenerMap::new(self, entrance))
    }

    /// The map of a caller whose listener [has its own slots](Entrance::has_own_slots), unless the
    /// caller forwards and so sees the cluster as one server.
    #[inline]
    pub(crate) fn own_slots(&self, caller: &Caller) -> Option<&ListenerMap> {
        let has_own = || self.entrance(caller.entrance).is_some_and(Entrance::has_own_slots);
        (caller.readonly && !caller.forwards && has_own())
            .then(|| self.listener_map(caller.entrance))
    }

    /// Finds the groups that have changed their master since the previous view. Call it before this
    /// view is used.
    pub(super) fn note_reassignments(&self, previous: Option<&ClusterView>) {
        for (entrance, place) in (0..=u8::MAX).zip(&self.listener_maps.0) {
            if self.entrance(entrance).is_some_and(|it| it.is_local && it.has_own_slots()) {
                let mut map = ListenerMap::new(self, entrance);
                let before = previous.map(|view| view.listener_map(entrance));
                map.note_reassignments(before, clock::monotonic_nanos());
                let _ = place.set(map);
            }
        }
    }
}

impl ListenerMap {
    fn new(view: &ClusterView, entrance: u8) -> ListenerMap {
        let listener = view.entrance(entrance);
        let is_tls = listener.is_some_and(|it| is_tls_listener(&it.name));
        let addresses = |entrance| view.nodes(entrance).map(|(id, at)| (id, at.clone())).collect();
        let (me, masters, replicas): (_, BTreeMap<_, _>, _) = match listener {
            Some(listener) if listener.is_replicated => {
                let is_partner =
                    |it: &Entrance| it.is_main() && is_tls_listener(&it.name) == is_tls;
                let main = (0..=u8::MAX).find(|at| view.entrance(*at).is_some_and(is_partner));
                (Endpoint::Replica(view.me()), addresses(main.unwrap_or(0)), addresses(entrance))
            }
            Some(listener) if listener.is_main() => {
                (Endpoint::Master(view.me()), addresses(entrance), replica_addresses(view, is_tls))
            }
            _ => (Endpoint::Master(view.me()), addresses(entrance), BTreeMap::new()),
        };
        let nodes = &view.state().nodes;
        let hosts = nodes.iter().map(|(id, node)| Host {
            node: *id,
            zone: &node.zone,
            is_up: view.is_up(*id),
            is_active: node.takes_copies(),
            has_master_address: masters.contains_key(id),
            has_replica_address: replicas.contains_key(id),
        });
        let layout = match listener.is_some_and(|it| it.is_local) {
            true => Layout::Zone(nodes.get(&view.me()).map_or("", |node| &node.zone)),
            false => Layout::Primaries,
        };
        let slots = SlotMap::new(view.topology(), &hosts.collect::<Vec<_>>(), layout);
        let groups = slots.shard_of(me).map(|master| slots.groups_of(master)).unwrap_or_default();
        ListenerMap { slots, me, groups, masters, replicas, reassigned: BTreeMap::new() }
    }

    fn note_reassignments(&mut self, before: Option<&ListenerMap>, now: u64) {
        let grace = clock::timeout_ms("REASSIGNED_FORWARD_MS", REASSIGNED_FORWARD_MS) * 1_000_000;
        let is_alone = self.slots.masters().len() <= 1;
        for group in Group::with_pinned() {
            let earlier = before.and_then(|map| map.reassigned.get(&group)).copied();
            let earlier = earlier.filter(|it| now < it.reads_primary_until);
            let has_changed = match before.and_then(|map| map.slots.master(group)) {
                Some(master) => self.slots.master(group) != Some(master),
                // While this node was starting, the others of its zone served the group.
                None => !is_alone,
            };
            let current = has_changed.then(|| Reassignment {
                forwards_until: now + grace,
                reads_primary_until: now + grace * REASSIGNED_PRIMARY_READS_TIMES,
                was_own: before.is_some_and(|map| map.groups.contains(group))
                    || earlier.is_some_and(|it| it.was_own && now < it.forwards_until),
            });
            self.reassigned.extend(current.or(earlier).map(|it| (group, it)));
        }
    }

    /// The roles of all addresses.
    pub fn slots(&self) -> &SlotMap {
        &self.slots
    }

    /// The listener's own address.
    pub fn me(&self) -> Endpoint {
        self.me
    }

    /// Whether the listener's own address is announced as a replica.
    pub fn is_replica(&self) -> bool {
        matches!(self.me, Endpoint::Replica(_))
    }

    /// The groups that the listener's own address serves, including those of pinned databases.
    pub fn groups(&self) -> &GroupSet {
        &self.groups
    }

    /// Like [`ListenerMap::groups`], with those that went to another node a moment ago. FLUSHALL
    /// and SCAN cover these, so that a group is not missed while it passes between two nodes.
    pub fn recent_groups(&self) -> GroupSet {
        let now = clock::monotonic_nanos();
        let lost = self.reassigned.iter().filter(|(_, it)| it.was_own && now < it.forwards_until);
        self.groups.union(&lost.map(|(group, _)| *group).collect())
    }

    /// Where clients reach an address of this map.
    pub fn address(&self, endpoint: Endpoint) -> Option<&Reached> {
        match endpoint {
            Endpoint::Master(node) => self.masters.get(&node),
            Endpoint::Replica(node) => self.replicas.get(&node),
        }
    }

    /// All announced addresses, the masters first.
    pub fn endpoints(&self) -> impl Iterator<Item = (Endpoint, &Reached)> {
        self.slots.endpoints().filter_map(|it| Some((it, self.address(it)?)))
    }

    /// The replica addresses of a master.
    pub fn replicas_of(&self, master: NodeId) -> impl Iterator<Item = (NodeId, &Reached)> {
        self.slots.replicas_of(master).filter_map(|node| Some((node, self.replicas.get(&node)?)))
    }

    /// The master that the listener's own address follows, if it is a replica.
    pub fn own_master(&self) -> Option<(NodeId, &Reached)> {
        let master = self.slots.shard_of(self.me).filter(|_| self.is_replica())?;
        Some((master, self.masters.get(&master)?))
    }

    /// The replica addresses that follow the listener's own address.
    pub fn own_replicas(&self) -> impl Iterator<Item = (NodeId, &Reached)> {
        self.replicas_of(self.me.node()).filter(|_| !self.is_replica())
    }

    /// The address to which clients are redirected for a group.
    pub(super) fn master_address(&self, group: Group) -> Option<&Reached> {
        self.masters.get(&self.slots.master(group)?)
    }

    /// What the listener's own address does with the commands of a group at this monotonic time.
    pub(super) fn assignment(&self, group: Group, now: u64) -> Assignment {
        match (self.groups.contains(group), self.reassigned.get(&group)) {
            (true, Some(recent)) if now < recent.reads_primary_until => Assignment::Changing,
            (false, Some(recent)) if now < recent.forwards_until => Assignment::Changing,
            (true, _) => Assignment::Own,
            (false, _) => Assignment::Foreign,
        }
    }
}

/// The first `replicated` cluster listener of each member that has one, with or without TLS.
fn replica_addresses(view: &ClusterView, is_tls: bool) -> BTreeMap<NodeId, Reached> {
    let is_replica = |address: &&ClientAddress| {
        is_replicated_listener(&address.listener)
            && Service::of(address) == Service::Cluster
            && !address.forward
            && is_tls_listener(&address.listener) == is_tls
    };
    let members = view.state().nodes.iter().filter(|(_, node)| node.is_member());
    let found = members.filter_map(|(id, node)| {
        let address = node.addresses.clients.iter().find(is_replica)?;
        Some((*id, Reached { host: address.host.clone(), port: address.port }))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::{Assignment, Endpoint, Group, Host, Layout, ListenerMap, NodeId, SlotMap};
    use crate::limits::{REASSIGNED_FORWARD_MS, REASSIGNED_PRIMARY_READS_TIMES};
    use cluster::topology::Topology;

    const GRACE: u64 = REASSIGNED_FORWARD_MS * 1_000_000;

    /// The map of node `me` in a zone of nodes 1 and 2, one of which leads everything.
    fn map(me: u64, primary: u64, before: Option<&ListenerMap>, now: u64) -> ListenerMap {
        let node = |number| NodeId::new(number).unwrap();
        let hosts = [1, 2].map(|number| Host {
            node: node(number),
            zone: "",
            is_up: true,
            is_active: true,
            has_master_address: true,
            has_replica_address: false,
        });
        let slots = SlotMap::new(&Topology::single(node(primary)), &hosts, Layout::Zone(""));
        let (groups, me) = (slots.groups_of(node(me)), Endpoint::Master(node(me)));
        let (masters, replicas, reassigned) = Default::default();
        let mut map = ListenerMap { slots, me, groups, masters, replicas, reassigned };
        map.note_reassignments(before, now);
        map
    }

    #[test]
    fn a_reassigned_group_is_forwarded_until_all_nodes_know_its_master() {
        let (group, moved) = (Group::new(7).unwrap(), 10 * GRACE);
        let [old, new] = [1, 2].map(|me| {
            let first = map(me, 1, None, 0);
            let second = map(me, 2, Some(&first), moved);
            // A later view without a change keeps the times.
            map(me, 2, Some(&second), moved + 1)
        });
        let at = |now| [&old, &new].map(|map| map.assignment(group, now));
        assert_eq!(at(moved + GRACE - 1), [Assignment::Changing; 2]);
        assert_eq!(at(moved + GRACE), [Assignment::Foreign, Assignment::Changing]);
        let settled = moved + GRACE * REASSIGNED_PRIMARY_READS_TIMES;
        assert_eq!(at(settled), [Assignment::Foreign, Assignment::Own]);
        assert!(old.reassigned[&group].was_own && !new.reassigned[&group].was_own);
        assert!(map(1, 2, Some(&old), settled).reassigned.is_empty());
    }
}

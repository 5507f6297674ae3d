//! The slot map that a listener announces to cluster clients: which address is the master of each
//! group, and which addresses are its replicas.
//!
//! Clients keep one role per address, whereas a node is the primary of some groups and a replica of
//! others. A slot map therefore describes where clients send commands, not where the data is.

use crate::group_set::GroupSet;
use crate::node::NodeId;
use crate::ring::mixed;
use crate::slot::Group;
use crate::topology::{Holders, Topology};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A node's share of a master's groups is rounded to this many steps, so that moving a few groups
/// rarely gives a replica another master.
const SHARE_STEPS: usize = 4;

/// What a slot map needs to know about a member of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Host<'a> {
    /// The node.
    pub node: NodeId,
    /// Its zone; `""` counts as a zone too.
    pub zone: &'a str,
    /// Whether it seems to be up. A node always counts itself as up.
    pub is_up: bool,
    /// Whether it is neither draining nor leaving.
    pub is_active: bool,
    /// Whether it has an address that this map can name as a master.
    pub has_master_address: bool,
    /// Whether it has an address that this map can name as a replica.
    pub has_replica_address: bool,
}

/// How a listener assigns groups to nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout<'a> {
    /// Each group goes to its primary, and each replica address follows one of these.
    Primaries,
    /// All groups go to the live nodes of this zone, and there are no replicas.
    Zone(&'a str),
}

/// An address in a slot map. It is displayed as its node ID in Redis Cluster's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// The master address of this node.
    Master(NodeId),
    /// The replica address of this node.
    Replica(NodeId),
}

/// The roles of the addresses that one listener announces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotMap {
    /// The master of each group, including those of pinned databases.
    by_group: Box<[Option<NodeId>]>,
    /// All masters in order, with or without groups.
    masters: Vec<NodeId>,
    /// The master of each node's replica address.
    replicas: BTreeMap<NodeId, NodeId>,
}

/// Consecutive slot groups with the same master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupRange {
    /// The first group.
    pub first: Group,
    /// The last group, inclusive.
    pub last: Group,
    /// Their master.
    pub master: NodeId,
}

impl SlotMap {
    /// Computes a slot map. Nodes with the same arguments get the same map, in whatever order they
    /// list the hosts.
    pub fn new(topology: &Topology, hosts: &[Host<'_>], layout: Layout<'_>) -> SlotMap {
        let is_master = |host: &&Host<'_>| match layout {
            Layout::Primaries => host.has_master_address,
            Layout::Zone(zone) => host.has_master_address && host.is_up && host.zone == zone,
        };
        let mut candidates: Vec<&Host<'_>> = hosts.iter().filter(is_master).collect();
        candidates.sort_by_key(|host| host.node);
        let masters: Vec<NodeId> = candidates.iter().map(|host| host.node).collect();
        let master_of = |group| match layout {
            Layout::Primaries => {
                topology.owner(group).filter(|it| masters.binary_search(it).is_ok())
            }
            Layout::Zone(_) => {
                let holders = topology.holders(group);
                Some(candidates.iter().max_by_key(|host| rank(host, group, holders))?.node)
            }
        };
        let by_group = Group::with_pinned().map(master_of).collect();
        let mut map = SlotMap { by_group, masters, replicas: BTreeMap::new() };
        if layout == Layout::Primaries {
            let replicas = hosts.iter().filter(|host| host.has_replica_address && host.is_up);
            map.replicas = map.pair(topology, replicas.map(|host| host.node).collect());
        }
        map
    }

    /// The node to which clients send the commands of a group, if any.
    #[inline]
    pub fn master(&self, group: Group) -> Option<NodeId> {
        self.by_group[usize::from(group.number())]
    }

    /// All masters in order, with or without groups.
    pub fn masters(&self) -> &[NodeId] {
        &self.masters
    }

    /// The master that a node's replica address follows, if that address is in the map.
    pub fn master_of_replica(&self, node: NodeId) -> Option<NodeId> {
        self.replicas.get(&node).copied()
    }

    /// The nodes whose replica addresses follow a master, in order.
    pub fn replicas_of(&self, master: NodeId) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().filter(move |(_, it)| **it == master).map(|(node, _)| *node)
    }

    /// All addresses, the masters first.
    pub fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        let masters = self.masters.iter().copied().map(Endpoint::Master);
        masters.chain(self.replicas.keys().copied().map(Endpoint::Replica))
    }

    /// The master whose groups an address serves: itself, or the one that it follows.
    pub fn shard_of(&self, endpoint: Endpoint) -> Option<NodeId> {
        match endpoint {
            Endpoint::Master(node) => Some(node),
            Endpoint::Replica(node) => self.master_of_replica(node),
        }
    }

    /// The groups of a master, including those of pinned databases.
    pub fn groups_of(&self, master: NodeId) -> GroupSet {
        Group::with_pinned().filter(|group| self.master(*group) == Some(master)).collect()
    }

    /// The maximal ranges of slot groups with the same master, in order.
    pub fn ranges(&self) -> Vec<GroupRange> {
        let mut ranges: Vec<GroupRange> = Vec::new();
        for group in Group::all() {
            let Some(master) = self.master(group) else { continue };
            match ranges.last_mut() {
                Some(run) if run.master == master && run.last.number() + 1 == group.number() => {
                    run.last = group;
                }
                _ => ranges.push(GroupRange { first: group, last: group, master }),
            }
        }
        ranges
    }

    /// Gives each replica one master. Clients that insist on a replica fail for a master without
    /// one, so no master gets a second replica before all have one.
    fn pair(&self, topology: &Topology, mut free: BTreeSet<NodeId>) -> BTreeMap<NodeId, NodeId> {
        let mut pairs = BTreeMap::new();
        if free.is_empty() {
            return pairs;
        }
        let preferences = Preferences::new(self, topology);
        let mut masters: BTreeSet<NodeId> = preferences.led.keys().copied().collect();
        if masters.is_empty() {
            masters.extend(&self.masters);
        }
        while !free.is_empty() && !masters.is_empty() {
            let round = preferences.match_up(&free, masters.clone());
            free.retain(|replica| !round.contains_key(replica));
            pairs.extend(round);
        }
        pairs
    }
}

/// How suitable a node is as a group's master in its zone; the highest wins. The order does not
/// depend on which nodes are up, and a node redirects only to one that outranks it. Nodes that
/// disagree about failures therefore never redirect in a circle.
fn rank(host: &Host<'_>, group: Group, holders: &Holders) -> (bool, bool, bool, u64) {
    let hash = mixed(mixed(host.node.number()) ^ u64::from(group.number()));
    let is_primary = holders.primary == Some(host.node);
    (is_primary, holders.replicas.contains(&host.node), host.is_active, hash)
}

/// How much of each master's data the other nodes hold.
struct Preferences {
    /// The number of slot groups of each master that has any.
    led: BTreeMap<NodeId, usize>,
    /// How many of these another node holds, by that node and the master.
    held: BTreeMap<(NodeId, NodeId), usize>,
}

impl Preferences {
    fn new(map: &SlotMap, topology: &Topology) -> Preferences {
        let (mut led, mut held) = (BTreeMap::new(), BTreeMap::new());
        for group in Group::all() {
            let Some(master) = map.master(group) else { continue };
            *led.entry(master).or_default() += 1;
            for replica in &topology.holders(group).replicas {
                *held.entry((*replica, master)).or_default() += 1;
            }
        }
        Preferences { led, held }
    }

    /// The part of a master's groups that a node holds, from 0 to [`SHARE_STEPS`].
    fn share(&self, replica: NodeId, master: NodeId) -> usize {
        let counts = self.held.get(&(replica, master)).zip(self.led.get(&master));
        counts.map_or(0, |(held, led)| (held * SHARE_STEPS + led / 2) / led)
    }

    /// Matches as many replicas with masters as possible, one to one, the largest shares first.
    /// Among equals, a replica follows the next node in the order of IDs, which forms a ring.
    fn match_up(
        &self,
        replicas: &BTreeSet<NodeId>,
        mut masters: BTreeSet<NodeId>,
    ) -> BTreeMap<NodeId, NodeId> {
        let mut pairs = BTreeMap::new();
        let mut options: Vec<_> = self.held.keys().filter(|it| replicas.contains(&it.0)).collect();
        options.sort_by_key(|&&(replica, master)| {
            (Reverse(self.share(replica, master)), replica, master < replica, master)
        });
        for &(replica, master) in options {
            if !pairs.contains_key(&replica) && masters.remove(&master) {
                pairs.insert(replica, master);
            }
        }
        let unmatched = |pairs: &BTreeMap<NodeId, NodeId>| -> Vec<NodeId> {
            replicas.iter().copied().filter(|it| !pairs.contains_key(it)).collect()
        };
        for replica in unmatched(&pairs) {
            let next = masters.range(replica..).chain(&masters).find(|it| **it != replica);
            if let Some(&master) = next {
                masters.remove(&master);
                pairs.insert(replica, master);
            }
        }
        // Only a node's own master address can be left for it. It exchanges that if it can.
        for node in unmatched(&pairs).into_iter().filter(|node| masters.contains(node)) {
            let gain = |&(replica, master): &(NodeId, NodeId)| {
                self.share(replica, node) + self.share(node, master) + SHARE_STEPS
                    - self.share(replica, master)
            };
            let partner =
                pairs.iter().map(|(replica, master)| (*replica, *master)).max_by_key(gain);
            let (replica, master) = partner.unwrap_or((node, node));
            pairs.extend([(replica, node), (node, master)]);
        }
        pairs
    }
}

impl Endpoint {
    /// The node that listens on the address.
    pub fn node(self) -> NodeId {
        match self {
            Endpoint::Master(node) | Endpoint::Replica(node) => node,
        }
    }
}

/// A master has the ID of its node, which ends in zeros. A replica has that ID with a final 1.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Master(node) => node.fmt(f),
            Endpoint::Replica(node) => write!(f, "{:.39}1", node.to_string()),
        }
    }
}

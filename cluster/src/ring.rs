//! The consistent-hash ring: the points of each node, and the order of nodes from a group's
//! position. Knows neither loads nor the current placement.

use crate::node::NodeId;
use crate::slot::{GROUPS, Group};
use hashring::HashRing;
use std::hash::{BuildHasher, Hash, Hasher};

/// The points of all nodes. Groups lie on the ring in numerical order, so neighbours mostly map to
/// the same node, which gives clients long slot ranges.
#[derive(Clone, Debug)]
pub struct Ring {
    ring: HashRing<RingPosition, Placed>,
    /// The points, sorted by position.
    points: Vec<RingPosition>,
}

/// A place on the ring: a node's point, or where a group lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RingPosition {
    at: u64,
    node: Option<NodeId>,
}

/// An identity hasher for positions. `hashring` gets positions from a hasher, and ours must be the
/// same in every build and on every machine.
#[derive(Clone, Copy, Debug, Default)]
struct Placed(u64);

const PLACES_PER_GROUP: u64 = u64::MAX / GROUPS as u64 + 1;
const _: () = assert!(GROUPS.is_power_of_two());

impl Ring {
    /// Builds a ring with `virtual_nodes` points for each node, at positions that depend on `seed`.
    pub fn new(nodes: impl IntoIterator<Item = NodeId>, virtual_nodes: u16, seed: u64) -> Ring {
        let points = nodes.into_iter().flat_map(|node| {
            (0..virtual_nodes).map(move |number| RingPosition {
                at: mixed(mixed(mixed(seed) ^ node.number()) ^ u64::from(number)),
                node: Some(node),
            })
        });
        let mut ring = HashRing::with_hasher(Placed::default());
        let mut points: Vec<RingPosition> = points.collect();
        ring.batch_add(points.clone());
        points.sort_by_key(|point| point.at);
        Ring { ring, points }
    }

    /// The first node on the ring from the group's position.
    pub fn owner(&self, group: Group) -> Option<NodeId> {
        self.ring.get(&RingPosition::of(group))?.node
    }

    /// All nodes, each once, in ring order from the group's position.
    pub fn walk(&self, group: Group) -> Vec<NodeId> {
        let start = self.points.partition_point(|point| point.at < RingPosition::of(group).at);
        let (before, behind) = self.points.split_at(start);
        let mut met = Vec::new();
        for node in behind.iter().chain(before).filter_map(|point| point.node) {
            if !met.contains(&node) {
                met.push(node);
            }
        }
        met
    }
}

impl RingPosition {
    fn of(group: Group) -> RingPosition {
        RingPosition { at: u64::from(group.number()) * PLACES_PER_GROUP, node: None }
    }
}

impl Hash for RingPosition {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.at);
    }
}

impl BuildHasher for Placed {
    type Hasher = Placed;

    fn build_hasher(&self) -> Placed {
        Placed::default()
    }
}

impl Hasher for Placed {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = mixed(self.0 ^ u64::from(*byte));
        }
    }

    fn write_u64(&mut self, place: u64) {
        self.0 = place;
    }
}

/// The finalizer of SplitMix64 (Steele, Lea, Flood 2014): every bit of `x` moves every bit.
pub(crate) fn mixed(x: u64) -> u64 {
    let x = x.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::Ring;
    use crate::node::NodeId;
    use crate::slot::Group;

    fn nodes(count: u64) -> impl Iterator<Item = NodeId> {
        (1..=count).filter_map(NodeId::new)
    }

    #[test]
    fn a_walk_meets_everybody_once_and_the_owner_first() {
        for seed in 0..20 {
            let ring = Ring::new(nodes(7), 8, seed);
            for group in Group::all() {
                let mut met = ring.walk(group);
                assert_eq!(met.first().copied(), ring.owner(group));
                met.sort_unstable();
                assert!(met.into_iter().eq(nodes(7)));
            }
        }
    }

    #[test]
    fn who_comes_takes_only_from_others() {
        let (before, after) = (Ring::new(nodes(5), 8, 3), Ring::new(nodes(6), 8, 3));
        let moved = Group::all().filter(|group| before.owner(*group) != after.owner(*group));
        assert!(moved.into_iter().all(|group| after.owner(group) == NodeId::new(6)));
    }

    #[test]
    fn an_empty_ring_has_nobody() {
        let ring = Ring::new(nodes(0), 8, 1);
        assert!(
            Group::all().all(|group| ring.owner(group).is_none() && ring.walk(group).is_empty())
        );
    }

    #[test]
    fn places_are_the_same_on_every_machine() {
        let ring = Ring::new(nodes(3), 2, 42);
        let owners: Vec<u64> = Group::all()
            .step_by(128)
            .filter_map(|group| ring.owner(group).map(NodeId::number))
            .collect();
        assert_eq!(owners, [2, 3, 1, 1, 1, 2, 2, 2]);
    }
}

//! A node's ID, incarnation, addresses and lifecycle phase. Knows neither what it holds nor whether
//! it is up.

use crate::features::PROTOCOLS;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

/// A node's ID, independent of its address; never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(NonZeroU64);

/// Numbers the starts of a node. The cluster increments it at every registration. 0: never
/// registered.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Incarnation(pub u64);

/// One incarnation of a node, which is what holds a replica. A restarted node is a new member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
}

/// A cluster's ID, chosen at random when it is formed. 0: not formed yet.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClusterId(pub u128);

/// Where clients reach one listener of a node: what MOVED and CLUSTER SLOTS announce to the
/// clients of the listener of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAddress {
    /// The listener's name, equal on all nodes; `""` is the default one.
    pub listener: String,
    /// Host name or IP address, as announced.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Whether this listener always forwards and never redirects.
    pub forward: bool,
}

/// Where a node is reached. Not its identity: a container gets new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// `host:port` of heartbeats and Raft (UDP).
    pub control: String,
    /// `host:port` of records, resyncs and forwards (UDP).
    pub data: String,
    /// Where clients reach it.
    pub clients: Vec<ClientAddress>,
}

/// The node's lifecycle phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Admitted, and not registered yet: it keeps nothing.
    Joining,
    /// Holds its share of the groups.
    Active,
    /// Drained until an operator undoes it: receives no new replicas and joins no in-sync set.
    Draining,
    /// Drained permanently; serves as a proxy until its clients are gone.
    Leaving,
    /// No longer a member. The ID is kept so that its incarnations never repeat.
    Gone,
}

/// The protocol versions that a node speaks, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocols {
    /// The oldest.
    pub min: u16,
    /// The newest.
    pub max: u16,
}

/// SHA-256 of a node's certificate.
pub type Fingerprint = [u8; 32];

/// The cluster's record of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's newest registered incarnation.
    pub incarnation: Incarnation,
    /// A random number chosen at startup, so that each process registers only once.
    pub start: u64,
    /// Where it is reached.
    pub addresses: Addresses,
    /// The node's failure domain. A group's replicas are kept in different zones where possible.
    pub zone: String,
    /// The node's lifecycle phase.
    pub phase: Phase,
    /// The protocol versions it speaks.
    pub protocol: Protocols,
    /// Its certificate, once known.
    pub fingerprint: Option<Fingerprint>,
    /// Whether the node should vote in Raft. All other nodes are Raft learners.
    pub voter: bool,
}

/// A node's description of itself at startup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The node's ID.
    pub node: NodeId,
    /// A random number chosen at startup. Registering again with the same one keeps the
    /// incarnation, so a registration with an unknown outcome can be retried. See also
    /// [`Registration::start_after`].
    pub start: u64,
    /// Where it is reached.
    pub addresses: Addresses,
    /// The node's zone; `""` counts as a zone too.
    pub zone: String,
    /// The protocol versions it speaks.
    pub protocol: Protocols,
    /// Its certificate, where there is one.
    pub fingerprint: Option<Fingerprint>,
    /// Whether the node has restored its data from disk. Otherwise it starts empty.
    pub restored: bool,
}

/// The bits of a start that are always random. The others count consecutive intact runs.
const START_RANDOM_BITS: u32 = 24;
/// How many intact runs in a row may end before they have registered.
const UNREGISTERED_RUNS_MAX: u64 = 1024;

impl Registration {
    /// The start of a run that has every record which the run `previous` acknowledged. Encoding
    /// that in the number keeps the stored format of registrations.
    pub fn start_after(previous: u64, random: u64) -> u64 {
        let count = (previous >> START_RANDOM_BITS) + 1;
        count << START_RANDOM_BITS | random >> (u64::BITS - START_RANDOM_BITS)
    }

    /// Whether this run has every record that the run `previous` acknowledged.
    pub(crate) fn continues(&self, previous: u64) -> bool {
        let runs = (self.start >> START_RANDOM_BITS).wrapping_sub(previous >> START_RANDOM_BITS);
        self.restored && (1..=UNREGISTERED_RUNS_MAX).contains(&runs)
    }

    /// A minimal registration of a node of this release: no addresses and no restored data.
    pub fn current(node: NodeId, start: u64) -> Registration {
        Registration {
            node,
            start,
            addresses: Addresses::default(),
            zone: String::new(),
            protocol: PROTOCOLS,
            fingerprint: None,
            restored: false,
        }
    }
}

impl NodeId {
    /// The node with this number, or `None` for 0.
    pub fn new(number: u64) -> Option<NodeId> {
        NonZeroU64::new(number).map(NodeId)
    }

    /// Its number.
    pub fn number(self) -> u64 {
        self.0.get()
    }
}

/// Forty hexadecimal digits, as Redis Cluster names nodes: the lower half of the number, the upper
/// one, zeros. Tools show no more than the first eight.
impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:024}", self.number().rotate_left(32), 0)
    }
}

/// Parses the forty hexadecimal digits that `Display` writes.
impl FromStr for NodeId {
    type Err = ();

    fn from_str(name: &str) -> Result<NodeId, ()> {
        let (digits, zeros) = name.split_at_checked(16).ok_or(())?;
        let number = u64::from_str_radix(digits, 16).map_err(|_| ())?.rotate_right(32);
        let node = NodeId::new(number).ok_or(())?;
        (zeros.len() == 24 && zeros.bytes().all(|zero| zero == b'0')).then_some(node).ok_or(())
    }
}

/// Thirty-two hexadecimal digits.
impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Incarnation {
    /// The next incarnation.
    #[must_use]
    pub fn next(self) -> Incarnation {
        Incarnation(self.0.saturating_add(1))
    }
}

impl Node {
    /// Whether replicas may be placed on the node.
    pub fn takes_copies(&self) -> bool {
        self.phase == Phase::Active
    }

    /// Whether the node belongs to the cluster, and so may be contacted and counted.
    pub fn is_member(&self) -> bool {
        self.phase != Phase::Gone
    }
}

/// Whether `holds` is true of more than half of the voters.
pub fn is_majority<T>(voters: impl IntoIterator<Item = T>, holds: impl Fn(T) -> bool) -> bool {
    voters.into_iter().map(|voter| if holds(voter) { 1 } else { -1 }).sum::<i64>() > 0
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, NodeId};

    #[test]
    fn names_are_hexadecimal() {
        let node = NodeId::new(255).unwrap();
        assert_eq!(node.to_string(), format!("000000ff{}", "0".repeat(32)));
        for number in [1, u64::from(u32::MAX) + 1, u64::MAX] {
            let node = NodeId::new(number).unwrap();
            assert_eq!((node.to_string().len(), node.to_string().parse()), (40, Ok(node)));
        }
        for odd in ["", "1", &"0".repeat(40), &"f".repeat(40)] {
            assert_eq!(odd.parse::<NodeId>(), Err(()), "{odd:?}");
        }
        assert_eq!(NodeId::new(0), None);
        assert_eq!(ClusterId(0xAB).to_string(), format!("{}ab", "0".repeat(30)));
    }
}

//! Explains to people why a node cannot join a cluster, and compares what must match before. Pure.

use super::message::Layout;
use cluster::control::{Outcome, Rejection, SETTINGS, Setting, Settings};
use cluster::node::Registration;
use cluster::slot::{GROUPS, SLOTS};

impl Layout {
    /// The layout of this program with this hash seed; 0 matches any seed.
    pub(super) fn new(hash_seed: u64) -> Layout {
        Layout { slots: SLOTS, groups: GROUPS, hash_seed }
    }

    /// Describes the difference between two layouts, if there is one. Nodes with different layouts
    /// could not exchange data.
    pub(super) fn difference(self, other: Layout) -> Option<String> {
        if (self.slots, self.groups) != (other.slots, other.groups) {
            return Some(format!(
                "{} slots in {} groups here, {} in {} there: the versions are incompatible",
                self.slots, self.groups, other.slots, other.groups
            ));
        }
        let any = self.hash_seed == 0 || other.hash_seed == 0;
        (!any && self.hash_seed != other.hash_seed).then(|| {
            "the hash seed differs: it comes from the first certificate in cluster.ca, so give \
             all nodes the same file"
                .into()
        })
    }
}

/// Explains to a node why it was refused.
pub(super) fn told(outcome: &Outcome, node: &Registration, protocol: u16) -> String {
    match outcome {
        Outcome::Rejected(Rejection::Protocol) => {
            let (min, max) = (node.protocol.min, node.protocol.max);
            format!(
                "this node supports protocol {min} to {max}, but the cluster uses {protocol}: \
                 start a version that supports it"
            )
        }
        Outcome::Rejected(Rejection::Nodes) => {
            "the cluster has reached its limit of node IDs".into()
        }
        Outcome::Rejected(Rejection::Token) => NO_TOKEN.into(),
        other => format!("the cluster rejected this node: {other:?}"),
    }
}

/// The error for a node that is not a seed and has no valid token.
pub(super) const NO_TOKEN: &str = "this node is not a seed and has no valid one-time token: create \
    one with `crabcache cluster add` or `token`, and set cluster.join_token to its file";

/// Names of the settings in a node's file that differ from its cluster's, and from their defaults.
pub(super) fn ignored(ours: &Settings, cluster: &Settings) -> Vec<&'static str> {
    let others = [cluster, &Settings::default()];
    let differs =
        |row: &&Setting| row.is_in_file && others.iter().all(|it| (row.get)(it) != (row.get)(ours));
    SETTINGS.iter().filter(differs).map(|row| row.name).collect()
}

#[cfg(test)]
mod tests {
    use super::{ignored, told};
    use crate::control::message::Layout;
    use cluster::control::{Join, Outcome, Rejection, Settings};
    use cluster::node::{NodeId, Protocols, Registration};

    #[test]
    fn layouts_are_compared() {
        let ours = Layout::new(7);
        assert_eq!(ours.difference(Layout::new(7)), None);
        assert_eq!(ours.difference(Layout::new(0)), None);
        assert!(ours.difference(Layout::new(8)).is_some_and(|why| why.contains("cluster.ca")));
        let other = Layout { groups: 512, ..ours };
        let why = ours.difference(other).unwrap();
        assert!(why.starts_with("16384 slots in 1024 groups here, 16384 in 512 there"), "{why}");
    }

    #[test]
    fn a_refusal_says_what_would_do() {
        let protocol = Protocols { min: 1, max: 2 };
        let node = Registration { protocol, ..Registration::current(NodeId::new(4).unwrap(), 1) };
        let why = told(&Outcome::Rejected(Rejection::Protocol), &node, 3);
        assert!(
            why.starts_with("this node supports protocol 1 to 2, but the cluster uses 3"),
            "{why}"
        );
    }

    #[test]
    fn a_file_that_says_otherwise_is_noticed() {
        let cluster = Settings::default();
        assert_eq!(ignored(&cluster, &cluster), [""; 0]);
        let ours = Settings { factor: 3, join: Join::Certificate, moves_max: 1, ..cluster.clone() };
        assert_eq!(ignored(&ours, &cluster), ["replication_factor", "join"]);
    }
}

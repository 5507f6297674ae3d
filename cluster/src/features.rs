//! The versions of the protocol between nodes.
//!
//! A cluster's version is the newest that all its members have registered, including those that
//! are down. Released numbers never change.
//!
//! Every running node supports [`OLDEST_PEER_PROTOCOL`], so only a message of a later version needs
//! a check before it is sent. The earlier versions below are those on which the result of a Raft
//! entry depends. They remain because a stored log must replay to the same state.

use crate::node::Protocols;

/// Function libraries of the whole cluster.
pub const FUNCTIONS_PROTOCOL: u16 = 3;
/// Pinned databases.
pub const DATABASES_PROTOCOL: u16 = 6;
/// Users of the whole cluster.
pub const USERS_PROTOCOL: u16 = 7;
/// Synchronous replication and the extended settings.
pub const SYNC_PROTOCOL: u16 = 9;
/// The placement of large clusters, and the pruning of removed nodes.
pub const SCALE_PROTOCOL: u16 = 9;
/// Clusters that form from stored data, and placement that spans uneven zones.
pub const RECOVERY_PROTOCOL: u16 = 10;
/// Node settings that the cluster stores by name.
pub const SHARED_SETTINGS_PROTOCOL: u16 = 13;
/// Pairing with a standby cluster.
pub const STANDBY_PROTOCOL: u16 = 15;
/// The definitions of search indexes.
pub const SEARCH_PROTOCOL: u16 = 22;

/// The version that another running node must support, also in the other cluster of a pair: that
/// of the previous release.
pub const OLDEST_PEER_PROTOCOL: u16 = 24;
/// The first release that supports [`OLDEST_PEER_PROTOCOL`].
pub const OLDEST_PEER_RELEASE: &str = "0.1.2";

/// The versions of the clusters in which this release can run. A cluster that an earlier release
/// has stored keeps its version until all its nodes have started again, so this begins at 1.
pub const PROTOCOLS: Protocols = Protocols { min: 1, max: 24 };

#[cfg(test)]
mod tests {
    #[test]
    fn released_numbers_do_not_change() {
        assert_eq!(super::FUNCTIONS_PROTOCOL, 3);
        assert_eq!(super::DATABASES_PROTOCOL, 6);
        assert_eq!(super::USERS_PROTOCOL, 7);
        assert_eq!(super::SYNC_PROTOCOL, 9);
        assert_eq!(super::SCALE_PROTOCOL, 9);
        assert_eq!(super::RECOVERY_PROTOCOL, 10);
        assert_eq!(super::SHARED_SETTINGS_PROTOCOL, 13);
        assert_eq!(super::STANDBY_PROTOCOL, 15);
        assert_eq!(super::SEARCH_PROTOCOL, 22);
        assert_eq!((super::PROTOCOLS.min, super::PROTOCOLS.max), (1, 24));
    }
}

//! The first version of the protocol between nodes that has each feature.
//!
//! A cluster's version is the newest that all its members have registered, including those that
//! are down. Released numbers never change.
//!
//! Every running node supports [`OLDEST_PEER_PROTOCOL`], so only a message of a later version needs
//! a check before it is sent. Applying a Raft entry also depends on earlier versions, because a
//! stored log must replay to the same state.

use crate::node::Protocols;

/// Collections, transactions and scripts.
pub const COLLECTIONS_PROTOCOL: u16 = 2;
/// Publish/subscribe and client-side caching across nodes.
pub const MESSAGES_PROTOCOL: u16 = 2;
/// Function libraries of the whole cluster.
pub const FUNCTIONS_PROTOCOL: u16 = 3;
/// The effects Patch and Copy in replicated records.
pub const PATCHES_PROTOCOL: u16 = 4;
/// Forwarded requests that describe their caller.
pub const CALLER_PROTOCOL: u16 = 5;
/// Pinned databases.
pub const DATABASES_PROTOCOL: u16 = 6;
/// Users of the whole cluster, and invalidation feeds.
pub const USERS_PROTOCOL: u16 = 7;
/// Memcached's commands and records, and event streams.
pub const MEMCACHED_PROTOCOL: u16 = 8;
/// A trace context in forwarded requests.
pub const TRACE_PROTOCOL: u16 = 9;
/// Synchronous replication and the extended settings.
pub const SYNC_PROTOCOL: u16 = 9;
/// Weights, load reports and large clusters.
pub const SCALE_PROTOCOL: u16 = 9;
/// The control command with which a node reports a clean stop.
pub const DEPARTURES_PROTOCOL: u16 = 9;
/// The history of stored data, and recovery from a lost majority.
pub const RECOVERY_PROTOCOL: u16 = 10;
/// Forwarded commands and records on lanes, and a size limit for forwarded replies.
pub const LANES_PROTOCOL: u16 = 11;
/// Probes of data links, and reports of nodes whose log or data port does not work.
pub const IMPAIRMENTS_PROTOCOL: u16 = 12;
/// Reports of slow forwarded commands, and the names of their clients.
pub const SLOWLOG_PROTOCOL: u16 = 12;
/// Node settings that the cluster stores by name.
pub const SHARED_SETTINGS_PROTOCOL: u16 = 13;
/// Counts of each node's subscribers, and commands on the clients of other nodes.
pub const SUBSCRIBERS_PROTOCOL: u16 = 14;
/// Freshness probes and access reports of replicas, and the positions of forwarded writes.
pub const REPLICA_READS_PROTOCOL: u16 = 14;
/// Pairing with a standby cluster, and the effect Upstream in replicated records.
pub const STANDBY_PROTOCOL: u16 = 15;
/// The effects CopyString, Splice and FieldDeadline in replicated records; see
/// [`RecordReaders`](crate::standby::RecordReaders).
pub const SHORT_EFFECTS_PROTOCOL: u16 = 16;
/// Heartbeats that list nodes without a lease, full-size probes, the messages `Replicated` and
/// `CaughtUp`, and positions that leave out busy groups.
pub const REACHABILITY_PROTOCOL: u16 = 17;
/// The idempotent producers of streams, in replicated records and in copies of groups.
pub const PRODUCERS_PROTOCOL: u16 = 18;
/// JSON documents, in replicated records and in copies of groups.
pub const DOCUMENTS_PROTOCOL: u16 = 19;
/// Channels for blocked clients, and a size limit for the reply to an MGET on several groups.
pub const DIRECT_FORWARDING_PROTOCOL: u16 = 20;
/// Bloom filters, in replicated records and in copies of groups.
pub const FILTERS_PROTOCOL: u16 = 21;
/// The definitions of search indexes, and forwarded queries.
pub const SEARCH_PROTOCOL: u16 = 22;
/// Search indexes in other languages than English.
pub const LANGUAGES_PROTOCOL: u16 = 23;
/// The IDs of logs in the positions of a standby. They need no new message, but a primary of an
/// earlier version would not recognise such a position.
pub const LOG_IDS_PROTOCOL: u16 = 24;

/// The version that another running node must support: that of the previous release.
pub const OLDEST_PEER_PROTOCOL: u16 = STANDBY_PROTOCOL;
/// The first release that supports [`OLDEST_PEER_PROTOCOL`].
pub const OLDEST_PEER_RELEASE: &str = "0.1.1";

/// The versions of the clusters in which this release can run. A cluster that an earlier release
/// has stored keeps its version until all its nodes have started again, so this begins at 1.
pub const PROTOCOLS: Protocols = Protocols { min: 1, max: LOG_IDS_PROTOCOL };

#[cfg(test)]
mod tests {
    #[test]
    fn released_numbers_do_not_change() {
        assert_eq!(super::COLLECTIONS_PROTOCOL, 2);
        assert_eq!(super::MESSAGES_PROTOCOL, 2);
        assert_eq!(super::FUNCTIONS_PROTOCOL, 3);
        assert_eq!(super::PATCHES_PROTOCOL, 4);
        assert_eq!(super::CALLER_PROTOCOL, 5);
        assert_eq!(super::DATABASES_PROTOCOL, 6);
        assert_eq!(super::USERS_PROTOCOL, 7);
        assert_eq!(super::MEMCACHED_PROTOCOL, 8);
        assert_eq!(super::TRACE_PROTOCOL, 9);
        assert_eq!(super::SYNC_PROTOCOL, 9);
        assert_eq!(super::SCALE_PROTOCOL, 9);
        assert_eq!(super::DEPARTURES_PROTOCOL, 9);
        assert_eq!(super::RECOVERY_PROTOCOL, 10);
        assert_eq!(super::LANES_PROTOCOL, 11);
        assert_eq!(super::IMPAIRMENTS_PROTOCOL, 12);
        assert_eq!(super::SLOWLOG_PROTOCOL, 12);
        assert_eq!(super::SHARED_SETTINGS_PROTOCOL, 13);
        assert_eq!(super::SUBSCRIBERS_PROTOCOL, 14);
        assert_eq!(super::REPLICA_READS_PROTOCOL, 14);
        assert_eq!(super::STANDBY_PROTOCOL, 15);
        assert_eq!(super::SHORT_EFFECTS_PROTOCOL, 16);
        assert_eq!(super::REACHABILITY_PROTOCOL, 17);
        assert_eq!(super::PRODUCERS_PROTOCOL, 18);
        assert_eq!(super::DOCUMENTS_PROTOCOL, 19);
        assert_eq!(super::DIRECT_FORWARDING_PROTOCOL, 20);
        assert_eq!(super::FILTERS_PROTOCOL, 21);
        assert_eq!(super::SEARCH_PROTOCOL, 22);
        assert_eq!(super::LANGUAGES_PROTOCOL, 23);
        assert_eq!(super::LOG_IDS_PROTOCOL, 24);
        assert_eq!((super::PROTOCOLS.min, super::PROTOCOLS.max), (1, 24));
    }
}

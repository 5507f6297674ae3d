//! Limits of load balancing and of large clusters.

/// An unused connection, or the replication streams of a former partner, stay open this long.
pub const UNUSED_LINK_MS: u64 = 30_000;
/// Longest wait of a forwarded command for a connection that is opened on demand.
pub const ON_DEMAND_DIAL_MS_MAX: u64 = 250;
/// Time between Raft heartbeats to the learners of a large cluster.
pub const LEARNER_HEARTBEAT_MS: u64 = 2000;
/// Most addresses that a node asks all at once when it looks for its cluster.
pub const DISCOVERY_ALL_MAX: usize = 14;
/// If there are more, it asks this many times less often.
pub const DISCOVERY_SLOWDOWN: u64 = 8;
/// It then asks the voters, this many seeds and this many others.
pub const DISCOVERY_SAMPLE: usize = 2;

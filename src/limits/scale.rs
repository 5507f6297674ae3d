//! Limits of load balancing and of large clusters.

/// At least one batch in this many is measured for the load of groups.
pub const LOAD_SAMPLE_EVERY: u64 = 64;
/// A batch that starts this long after its thread's previous one is always measured.
pub const LOAD_SAMPLE_GAP_NANOS: u64 = 1_000_000;
/// The assumed CPU time of receiving a batch and sending its replies.
pub const LOAD_BATCH_NANOS: u64 = 4000;
/// Items from which a group's memory is estimated.
pub const LOAD_SAMPLE_ITEMS: usize = 64;
/// A node is nearly full from this part of its memory limit on.
pub const LOAD_FULL_PERCENT: u64 = 80;
/// The part of its memory limit that swaps may still bring to such a node per check.
pub const LOAD_EVICTED_PERCENT: u64 = 5;
/// Hot keys in a load report.
pub const LOAD_HOT_KEYS_MAX: usize = 8;
/// How often the leader checks whether a sample is due.
pub const BALANCE_POLL_MS: u64 = 1024;
/// Started swaps that the leader remembers for operators.
pub const SWAPS_SHOWN_MAX: usize = 16;
/// An unused connection, or the replication streams of a former partner, stay open this long.
pub const UNUSED_LINK_MS: u64 = 30_000;
/// Longest wait of a forwarded command for a connection that is opened on demand.
pub const ON_DEMAND_DIAL_MS_MAX: u64 = 250;
/// Time between Raft heartbeats to the learners of a large cluster.
pub const LEARNER_HEARTBEAT_MS: u64 = 2000;
/// How many times less often a large cluster repeats unchanged lag reports.
pub const LAG_SLOWDOWN: u32 = 5;
/// Most addresses that a node asks all at once when it looks for its cluster.
pub const DISCOVERY_ALL_MAX: usize = 14;
/// If there are more, it asks this many times less often.
pub const DISCOVERY_SLOWDOWN: u64 = 8;
/// It then asks the voters, this many seeds and this many others.
pub const DISCOVERY_SAMPLE: usize = 2;
/// How long a node relies on another one's list of shard subscriptions.
pub const SHARD_FILTER_MS: u64 = 5000;

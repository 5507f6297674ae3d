//! Limits of load balancing and of large clusters.

/// At least one batch in this many is measured for the load of groups.
pub const LOAD_SAMPLE_EVERY: u64 = 64;
/// A batch that starts this long after its thread's previous one is always measured.
pub const LOAD_SAMPLE_GAP_NANOS: u64 = 400_000_000;
/// After a measured batch that took this much CPU time, …
pub(crate) const LOAD_COSTLY_BATCH_NANOS: u64 = 250_000;
/// … batches are measured this many times as often, because a few of them can saturate a worker.
pub(crate) const LOAD_COSTLY_FACTOR: u64 = 4;
/// The assumed CPU time of receiving a batch and sending its replies.
pub const LOAD_BATCH_NANOS: u64 = 4000;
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
/// How many times less often a large cluster repeats unchanged lag reports.
pub const LAG_SLOWDOWN: u32 = 5;
/// How long a node relies on another one's list of shard subscriptions.
pub const SHARD_FILTER_MS: u64 = 5000;

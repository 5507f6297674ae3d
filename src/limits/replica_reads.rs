//! Limits of reads from replicas.

/// Time between probes of all replicas, unless a quarter of the staleness bound is shorter.
pub const PROBE_INTERVAL_MS_MAX: u64 = 100;
/// Shortest time between probes of a group for which a read had to go to the primary.
pub const PROBE_INTERVAL_MS_MIN: u64 = 10;
/// Longest wait for an echo. A node has one probe at a time on its way to each primary.
pub const PROBE_CALL_MS_MAX: u64 = 2000;
/// A node stops probing when no client has tried to read its replicas for this long.
pub const PROBE_IDLE_MS: u64 = 30_000;
/// For how long reads of an unconfirmed replica are forwarded on connections that are otherwise
/// redirected. After that the link to the primary may be the problem.
pub const UNCONFIRMED_FORWARD_MS_MAX: u64 = 1000;
/// Most keys whose reads a node reports per probe interval. Reads of further keys do not count.
pub const REPORTED_KEYS_MAX: usize = 4096;

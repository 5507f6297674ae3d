//! Limits of rate limiting.

/// A full token bucket holds the commands of this many nanoseconds.
pub const BURST_NANOS: u64 = 1_000_000_000;
/// A suspended connection waits for the tokens of at most this many nanoseconds, or for one.
pub const RESERVED_NANOS_MAX: u64 = 10_000_000;
/// Most token buckets in the table. Beyond that, a new connection gets one of its own.
pub const BUCKETS_MAX: usize = 65_536;
/// Nanoseconds between two searches for unused buckets.
pub const PRUNE_NANOS: u64 = 1_000_000_000;
/// Commands that a connection gets answered without a token before it is suspended.
pub const UNPAID_MAX: usize = 64;
/// Nanoseconds of that suspension, so that a client that ignores errors cannot occupy a worker.
pub const UNPAID_PAUSE_NANOS: u64 = 10_000_000;

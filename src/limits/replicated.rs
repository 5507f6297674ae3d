//! Limits of changes to the documents that Raft stores: users, functions, indexes and settings.

/// How long a change is planned again while other nodes change the same document.
pub const CONFLICT_MS_MAX: u64 = 10_000;
/// How often a proposal is repeated while its outcome is unknown.
pub const UNKNOWN_ATTEMPTS_MAX: usize = 3;
/// Longest wait until a committed change is in force on all nodes that are up. Each of them may
/// need several disk syncs.
pub const CONFIRM_MS_MAX: u64 = 20_000;
/// Longest wait for one node's reply during that time.
pub const CONFIRM_CALL_MS_MAX: u64 = 2000;
/// Pause before a node is asked again, or a change is planned again.
pub const POLL_MS: u64 = 5;
/// Pause before a node tries again to adopt or store a version.
pub const RETRY_MS: u64 = 1000;

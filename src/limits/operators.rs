//! Bounds of operators' commands: `server::admin_cluster`, `cli::cluster`, `cli::demo`.

use crabcache_tools::limits::operators::ADMIN_CALL_MS_MAX;

/// Most groups that a reply about a cluster lists individually.
pub const ADMIN_MOVES_TOLD_MAX: usize = 64;

/// Default lifetime of a one-time token.
pub const JOIN_TOKEN_MS: u64 = 10 * 60 * 1000;
/// Longest lifetime of a one-time token.
pub const JOIN_TOKEN_MS_MAX: u64 = 24 * 60 * 60 * 1000;

/// How often a node decides about a request while others change the cluster.
pub const ADMIN_DECISIONS_MAX: u32 = 4;
/// Longest wait of a node for a change that it had not heard of.
pub const ADMIN_NEWS_MS_MAX: u64 = 1000;
/// How often it looks for it.
pub const ADMIN_NEWS_LOOK_MS: u64 = 10;

const _: () = assert!(crabcache_control::limits::CONTROL_PROPOSAL_MS_MAX < ADMIN_CALL_MS_MAX);

/// How long a change of the settings waits until synchronous databases serve on all nodes.
pub const ADMIN_SYNC_MS_MAX: u64 = 5000;

/// How long a change of shared settings waits until all nodes that are up obey it.
pub const SHARED_SETTINGS_MS_MAX: u64 = 3000;
/// How long a node of a new cluster waits for the others to offer newer shared settings.
pub const SHARED_SETTINGS_IMPORT_MS_MAX: u64 = 30_000;
/// How often it asks them.
pub const SHARED_SETTINGS_POLL_MS: u64 = 50;
/// A shorter idle or authentication timeout counts as locking the operator out.
pub const LOCKOUT_TIMEOUT_MS_MIN: u64 = 100;
/// So does a limit of fewer commands per second.
pub const LOCKOUT_RATE_MIN: usize = 10;

//! Limits of users and their rules. All users together are limited by
//! [`USERS_BYTES_MAX`](cluster::control::USERS_BYTES_MAX).

/// Most bits that ACL GENPASS returns.
pub const GENPASS_BITS_MAX: i64 = 4096;
/// Attempts to change the users while other nodes change them too.
pub const CHANGE_ATTEMPTS_MAX: usize = 16;
/// Longest wait in milliseconds until the nodes that are up have applied a change.
pub const SPREAD_MS_MAX: u64 = 1000;
/// Milliseconds between two checks during that wait.
pub const SPREAD_POLL_MS: u64 = 5;
/// Milliseconds until storing or importing the users is tried again.
pub const RETRY_MS: u64 = 1000;
/// Random keys that RANDOMKEY tries for a restricted user, before it scans for a permitted one.
pub const RANDOM_KEY_DRAWS_MAX: u64 = 32;
/// Steps of that scan, after which RANDOMKEY returns null.
pub const RANDOM_KEY_STEPS_MAX: usize = 16;
/// Keys that KEYS and RANDOMKEY examine in one step for a restricted user.
pub const SCAN_STEP_KEYS: u64 = 1024;

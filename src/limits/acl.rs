//! Limits of users and their rules. All users together are limited by
//! [`USERS_BYTES_MAX`](cluster::control::USERS_BYTES_MAX).

/// Most bits that ACL GENPASS returns.
pub const GENPASS_BITS_MAX: i64 = 4096;
/// Random keys that RANDOMKEY tries for a restricted user, before it scans for a permitted one.
pub const RANDOM_KEY_DRAWS_MAX: u64 = 32;
/// Steps of that scan, after which RANDOMKEY returns null.
pub const RANDOM_KEY_STEPS_MAX: usize = 16;
/// Keys that KEYS and RANDOMKEY examine in one step for a restricted user.
pub const SCAN_STEP_KEYS: u64 = 1024;

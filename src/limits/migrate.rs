//! Bounds of the MIGRATE command.

use super::FORWARD_WATCH_MS_MAX;
use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;

/// Connections to targets that a node has at once. Further commands wait up to their timeout.
pub const MIGRATE_CONNECTIONS_MAX: usize = 16;
/// The timeout of a command that gives none above zero, as in Redis.
pub const MIGRATE_TIMEOUT_MS_DEFAULT: u64 = 1000;
/// Longest time to connect, or to send one command to the target and read its reply.
pub const MIGRATE_CALL_MS_MAX: u64 = 60_000;
/// Time after which a command starts on no further key.
pub const MIGRATE_COMMAND_MS_MAX: u64 = 10 * 60_000;
/// Largest key, by MEMORY USAGE.
pub const MIGRATE_KEY_BYTES_MAX: usize = VALUE_BYTES_MAX_RELAXED;
/// Longest reply of a target.
pub const MIGRATE_REPLY_BYTES_MAX: u64 = 4096;

const _: () = assert!(MIGRATE_CALL_MS_MAX <= FORWARD_WATCH_MS_MAX, "a watch outlasts a transfer");

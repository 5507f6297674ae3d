//! Bounds of the commands about a pinned database that a node sends to the database's primary.

/// A longer command, which can only be SCRIPT LOAD, is executed by the client's node alone.
pub const COMMAND_BYTES_MAX: usize = 1 << 20;
/// How much of another node's query is examined to choose its queue.
pub const QUERY_PREFIX_BYTES: usize = 128;
/// Longest time for which one query waits for a snapshot. Other queries wait meanwhile.
pub const SAVE_STEP_MS_MAX: u64 = 50;
/// Interval at which a node repeats that it refuses commands.
pub const REFUSING_REPEAT_MS: u64 = 500;
/// Time for which the other nodes remember that.
pub const REFUSING_KEPT_MS: u64 = 1500;

const _: () = assert!(2 * REFUSING_REPEAT_MS < REFUSING_KEPT_MS);

//! Bounds of the commands about a pinned database that a node sends to the database's primary.

/// A longer command, which can only be SCRIPT LOAD, is executed by the client's node alone.
pub const COMMAND_BYTES_MAX: usize = 1 << 20;
/// How much of another node's query is examined to choose its queue.
pub const QUERY_PREFIX_BYTES: usize = 128;
/// Interval at which a node repeats a CONFIG SET that a script has delayed.
pub const STEP_MS: u64 = 20;
/// Longest time for which such a CONFIG SET is repeated.
pub const CONFIG_WAIT_MS_MAX: u64 = 10_000;
/// Most CONFIG SET commands of transactions that wait to be sent to other nodes.
pub const CONFIG_WAITING_MAX: usize = 64;
/// Longest time for which one query waits for a snapshot. Other queries wait meanwhile.
pub const SAVE_STEP_MS_MAX: u64 = 50;
/// Interval at which a node repeats that it refuses commands.
pub const REFUSING_REPEAT_MS: u64 = 500;
/// Time for which the other nodes remember that.
pub const REFUSING_KEPT_MS: u64 = 1500;

const _: () = assert!(2 * REFUSING_REPEAT_MS < REFUSING_KEPT_MS);

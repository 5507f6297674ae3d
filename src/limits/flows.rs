//! Bounds of the replication that workers do.

use std::time::Duration;

/// Records that nobody waits for leave this long after the previous batch, …
pub const BATCH_DELAY: Duration = Duration::from_millis(2);
/// … or once their complete frames have this size.
pub const BATCH_BYTES: u64 = 48 * 1024;
/// The interval at which a locked shard is tried again while a client waits for its records.
pub const COLLECT_RETRY: Duration = Duration::from_micros(100);
/// Most bytes of records that a worker collects at once, or reads from one channel in a turn.
pub const INLINE_BYTES_MAX: usize = 1024 * 1024;
/// Most threads that collect and apply what is beyond these bounds. Further work waits for them.
pub const POOL_THREADS_MAX: usize = 32;
/// Records are queued on a channel while less than this waits there.
pub const CHANNEL_AHEAD_BYTES: usize = 256 * 1024;
/// A longer message of records is passed to its channel without a copy.
pub const COPIED_BYTES_MAX: usize = 16 * 1024;
/// Most messages other than records that are read from one channel in a turn.
pub const MESSAGES_PER_TURN_MAX: usize = 64;
/// Flows keep their lanes for at least this long, because a move repeats unacknowledged records.
pub const REASSIGN_MS_MIN: u64 = 500;

//! The limits of the replication driver.

use std::time::Duration;

/// Records that replicas may still ask for take at most this part of the bound on memory, …
pub const BACKLOG_PART: u64 = 50;
/// … or this much, where that is more.
pub const BACKLOG_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// The same minimum for records that all replicas have acknowledged.
pub const BACKLOG_ACKED_BYTES_MIN: u64 = 2 * 1024 * 1024;
/// A fast writer fills the backlog before the node has measured it and evicted as much. On a small
/// node it therefore takes only this part of the memory limit, …
pub const SMALL_BACKLOG_PART: u64 = 16;
/// … or this much if that is more.
pub const SMALL_BACKLOG_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Writers stop when a queue of unsent changes is as large as the backlog. Writes that were under
/// way may still fill it up to the node's memory limit, or to this size if that is more, …
pub const UNSENT_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// … or to this size on a node without a limit.
pub const UNSENT_BYTES_UNLIMITED: u64 = 2 * 1024 * 1024 * 1024;
/// How long replication waits for a shard. Then it postpones the work on that shard.
pub const REPLICATION_SHARD_WAIT_MS_MAX: u64 = 20;
/// Interval at which a node computes how far the replicas of its groups are behind.
pub const LAG_LOOK_MS: u64 = 100;
/// Interval at which a node checks whether it has memory for more replicas, in milliseconds.
pub const CAPACITY_CHECK_MS: u64 = 250;
/// Bytes in a part of a copy, unless a single item is larger. The receiver does nothing else
/// meanwhile.
pub const RESYNC_CHUNK_BYTES: usize = 16 * 1024;
/// Most bytes of items that a full sync collects before it sends them with a batch of changes.
pub const RESYNC_BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// On a busy node, walking groups for full syncs takes one part in this many of the machine's
/// processors. Sending and receiving them takes several times as much.
pub const RESYNC_PART: u64 = 64;
/// The same for a group that has too few replicas.
pub const REPAIR_PART: u64 = 16;
/// Commands per second and core from which a node counts as busy.
pub const RESYNC_BUSY_COMMANDS: u64 = 500;
/// Bytes of client traffic per second and core from which a node counts as busy.
pub const RESYNC_BUSY_BYTES: u64 = 4 * 1024 * 1024;
/// The token buckets of full syncs hold the tokens of this many milliseconds, which makes up for
/// late timers.
pub const RESYNC_BURST_MS: u64 = 10;
/// What of a copy dies within so many milliseconds is not compared: it may go while it is counted.
pub const RESYNC_COUNT_MS_MAX: u64 = 10_000;
/// A snapshot is written when no copy of a group has arrived for this many milliseconds.
pub const RESYNC_SNAPSHOT_MS: u64 = 5000;
/// A group's full sync is logged once it has failed this many times in a row.
pub const RESYNC_FAILURES_LOGGED_MIN: u32 = 3;
/// Shortest time between two such log lines.
pub const RESYNC_WARNING_MS: u64 = 10_000;
/// A staged full sync is assumed to take this many times its size while it is applied.
pub const STAGED_GROWTH: u64 = 2;
/// Longest wait for the primary's decision whether a replica may drop its old data.
pub const DISCARD_WAIT_MS_MAX: u64 = 10_000;
/// How long a worker waits for a shard in order to apply a record.
pub const INLINE_SHARD_WAIT: Duration = Duration::from_millis(1);
/// How long a worker applies one message, including those waits, by the coarse clock.
pub const INLINE_APPLY_NANOS_MAX: u64 = 10_000_000;
/// Records are acknowledged once this many bytes have arrived, …
pub const ACK_BYTES: usize = 256 * 1024;
/// … or if the last acknowledgement is this old.
pub const ACK_DELAY_MS_MAX: u64 = cluster::replication::TICK_MS;
/// A replica that receives fewer bytes between two acknowledgements needs no frequent ticks.
pub const TRICKLE_BYTES_MAX: usize = 16 * 1024;
/// A payload of this size is shared with the backlog instead of being copied under its lock.
pub const SHARED_PAYLOAD_BYTES_MIN: usize = 64 * 1024;
/// Time between the last blocking pop and the seals of a switchover. In this time a job queue can
/// record the jobs that it has taken, even on a busy machine.
pub const POPS_GRACE_MS: u64 = 1000;
/// How long the driver queues for a shard that it has found held before.
pub const HELD_SHARD_WAIT: Duration = Duration::from_millis(1);
/// Streams with a node that is no longer a replication partner are closed after this long.
pub const UNUSED_STREAMS_MS: u64 = 30_000;

//! Bounds of replication and of a node's role in a cluster.

use super::PEER_QUEUE_BYTES_MAX;

/// Most events from the data plane's endpoint that wait for the replication thread.
pub const REPLICATION_EVENTS_MAX: usize = 4096;
/// Unused, and kept for programs that name it.
pub const REPLICATION_FLUSH_TRIES: u32 = 50;
/// Unused, and kept for programs that name it.
pub const REPLICATION_FLUSH_MS: u64 = 20;
/// Records are sent to a node while less than this is waiting to be sent.
pub const REPLICATION_AHEAD_BYTES: usize = PEER_QUEUE_BYTES_MAX / 4;
/// Time limit for opening a stream, in milliseconds.
pub const REPLICATION_OPEN_MS_MAX: u64 = 2000;
/// Wait before a stream that could not be opened is tried again, in milliseconds.
pub const REPLICATION_REOPEN_MS: u64 = 100;
/// Bytes in a part of a copy, unless a single item is larger. The receiver does nothing else
/// meanwhile.
pub const RESYNC_CHUNK_BYTES: usize = 16 * 1024;
/// CPU time after which a copy lets other work run, even if its next part is not complete.
pub(crate) const RESYNC_TURN_NANOS_MAX: u64 = 500_000;
/// Large values of a copy are sent in pieces of this many bytes, so that other data for the same
/// node can pass in between.
pub const RESYNC_PIECE_BYTES: usize = 256 * 1024;
/// On a busy node, walking groups for full syncs takes one part in this many of the machine's
/// processors. Sending and receiving them takes several times as much.
pub const RESYNC_PART: u64 = 256;
/// Commands per second and core from which a node counts as busy.
pub const RESYNC_BUSY_COMMANDS: u64 = 500;
/// Bytes of client traffic per second and core from which a node counts as busy.
pub const RESYNC_BUSY_BYTES: u64 = 4 * 1024 * 1024;
/// Large values are sent by reference, so walking them takes no time. This many of their bytes
/// count as one nanosecond of walking, which allows a busy node about 30 MiB/s per core.
pub const RESYNC_BYTES_PER_NS: u64 = 8;
/// The token buckets of full syncs hold the tokens of this many milliseconds, which makes up for
/// late timers.
pub const RESYNC_BURST_MS: u64 = 10;
/// Interval at which a paused copy checks whether it must still wait, in milliseconds.
pub const RESYNC_LOOK_MS: u64 = 1000;
/// What of a copy dies within so many milliseconds is not compared: it may go while it is counted.
pub const RESYNC_COUNT_MS_MAX: u64 = 10_000;
/// A node that has started counts as settled after so many milliseconds, whatever copies it lacks:
/// one that cannot be completed must not hold up a restart of the others for ever.
pub const SETTLE_MS_MAX: u64 = 600_000;
/// A node that lacks copies is ready all the same when for so many milliseconds no other node could
/// serve in its place.
pub const ALONE_MS: u64 = 1000;
/// A node that ends hands nothing over once it has not heard a majority for so many milliseconds.
pub const LEAVE_CUT_OFF_MS: u64 = 2000;
/// A node that ends and loses its vote waits so many milliseconds until others can do without it,
/// and longer while it hears a majority of the voters.
pub const VOTE_MS_MAX: u64 = 3000;
/// A node that ends waits so many milliseconds for the others to learn of it.
pub const FAREWELL_MS_MAX: u64 = 500;
/// Changes that replication wants proposed and that nobody has proposed yet, in lists.
pub const CLUSTER_PROPOSALS_MAX: usize = 256;
/// While a lease holds, workers learn so many times how long it does, …
pub const LEASE_LOOKS: u64 = 3;
/// … but not more often than this, in milliseconds, …
pub const LEASE_LOOK_MS: u64 = 20;
/// … and not less often than this.
pub const LEASE_LOOK_MS_MAX: u64 = 100;
/// The data thread looks at the time so seldom, in milliseconds, …
pub const REPLICATION_REST_MS: u64 = 200;
/// … once nothing has come or gone for so long.
pub const REPLICATION_QUIET_MS: u64 = 1000;
/// Records that replicas may still ask for take at most this part of the bound on memory, …
pub const BACKLOG_PART: u64 = 50;
/// … or this much, where that is more.
pub const BACKLOG_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// The same minimum for records that all replicas have acknowledged.
pub const BACKLOG_ACKED_BYTES_MIN: u64 = 2 * 1024 * 1024;
/// Writers stop when a queue of unsent changes is as large as the backlog. Writes that were under
/// way may still fill it up to the node's memory limit, or to this size if that is more, …
pub const UNSENT_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// … or to this size on a node without a limit.
pub const UNSENT_BYTES_UNLIMITED: u64 = 2 * 1024 * 1024 * 1024;
/// Longest time that a forwarded write waits on the primary while writers are stopped.
pub const STOPPED_FORWARD_MS_MAX: u64 = 5000;
/// A staged full sync is assumed to take this many times its size while it is applied.
pub const STAGED_GROWTH: u64 = 2;
/// Most bytes of items that a full sync collects before it sends them with a batch of changes.
pub const RESYNC_BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Longest wait for the primary's decision whether a replica may drop its old data, …
pub const DISCARD_WAIT_MS_MAX: u64 = 10_000;
/// … which is checked at this interval.
pub const DISCARD_POLL_MS: u64 = 2;
/// A group's full sync is logged once it has failed this many times in a row.
pub const RESYNC_FAILURES_LOGGED_MIN: u32 = 3;
/// Shortest time between two such log lines.
pub const RESYNC_WARNING_MS: u64 = 10_000;
/// Longest time that a connection waits behind a write because copies are far behind, in
/// milliseconds.
pub const WRITE_HOLD_MS_MAX: u64 = 1000;
/// Interval at which a node computes how far the replicas of its groups are behind, in
/// milliseconds, …
pub const LAG_LOOK_MS: u64 = 100;
/// … interval at which it sends that to other nodes, …
pub const LAG_TELL_MS: u64 = 500;
/// … where it repeats only each third time what has not changed, …
pub const LAG_REPEATS: u32 = 3;
/// … and how long such a message is valid.
pub const LAG_HEARD_MS_MAX: u64 = 3000;

const _: () = assert!(LAG_HEARD_MS_MAX >= 2 * LAG_REPEATS as u64 * LAG_TELL_MS);

/// Other nodes respect this node's memory once less than this part of its limit is free.
pub const ROOM_SHORT_PART: u64 = 8;
/// A snapshot is written when no copy of a group has arrived for this many milliseconds.
pub const RESYNC_SNAPSHOT_MS: u64 = 5000;
/// A node that is asked whether it applies a topology checks at this interval, in milliseconds, …
pub const HANDOVER_LOOK_MS: u64 = 2;
/// … for at most this long. Clients of groups that were handed over to it wait meanwhile, and are
/// then redirected in any case. Shorter than the wait of a command for a primary.
pub const HANDOVER_MS_MAX: u64 = 1000;

const _: () = assert!(HANDOVER_MS_MAX < super::FORWARD_WAIT_MS_MAX);

/// How long a stopping node waits for the result of its last handovers, in milliseconds.
pub const HANDOVER_DECIDED_MS_MAX: u64 = 60;
/// Interval at which a node checks whether it has memory for more replicas, in milliseconds.
pub const CAPACITY_CHECK_MS: u64 = 250;

const _: () = assert!(
    1024 / cluster::replication::RESTORE_OVERDRAFT_PART
        < 1024 / super::RECOVERY_SPARE_PART + 1024 / super::OVERDRAFT_PART
);

/// How long a reply waits for its records to commit. Then its outcome is unknown.
pub const COMMIT_WAIT_MS_MAX: u64 = 10_000;
/// How long replication waits for a shard. Then it postpones the work on that shard.
pub const REPLICATION_SHARD_WAIT_MS_MAX: u64 = 20;
/// How long incoming records wait for space in the log. Then they are requested again later.
pub const REPLICATION_LOG_WAIT_MS_MAX: u64 = 100;
/// The interval at which replication tries a held shard or a full log again.
pub const REPLICATION_RETRY_MS: u64 = 5;
/// How long a node waits for its disk before it answers the query of another node's WAITAOF.
pub const WAIT_SYNC_MS_MAX: u64 = 20;

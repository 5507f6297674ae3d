//! Bounds of replication and of a node's role in a cluster.

use crabcache_control::limits::PEER_QUEUE_BYTES_MAX;

/// Most events from the data plane's endpoint that wait for the replication thread.
pub const REPLICATION_EVENTS_MAX: usize = 4096;
/// Records are sent to a node while less than this is waiting to be sent.
pub const REPLICATION_AHEAD_BYTES: usize = PEER_QUEUE_BYTES_MAX / 4;
/// Time limit for opening a stream, in milliseconds.
pub const REPLICATION_OPEN_MS_MAX: u64 = 2000;
/// Wait before a stream that could not be opened is tried again, in milliseconds.
pub const REPLICATION_REOPEN_MS: u64 = 100;
/// CPU time after which a copy lets other work run, even if its next part is not complete.
pub const RESYNC_TURN_NANOS_MAX: u64 = 500_000;
/// Large values of a copy are sent in pieces of this many bytes, so that other data for the same
/// node can pass in between.
pub const RESYNC_PIECE_BYTES: usize = 256 * 1024;
/// Large values are sent by reference, so walking them takes no time. This many of their bytes
/// count as one nanosecond of walking, which allows a busy node about 120 MiB/s per core.
pub const RESYNC_BYTES_PER_NS: u64 = 8;
/// Interval at which a paused copy checks whether it must still wait, in milliseconds.
pub const RESYNC_LOOK_MS: u64 = 1000;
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
/// … once nothing has happened for so long, apart from a trickle of records.
pub const REPLICATION_QUIET_MS: u64 = 1000;
/// Longest time that a forwarded write waits on the primary while writers are stopped.
pub const STOPPED_FORWARD_MS_MAX: u64 = 5000;
/// The same while they wait for its log. The sender then tries again.
pub const LOG_FULL_FORWARD_MS_MAX: u64 = 20;
/// The interval at which a replica checks whether it may drop its old data for a full sync.
pub const DISCARD_POLL_MS: u64 = 2;
/// Longest time that a connection waits behind a write because copies are far behind, in
/// milliseconds.
pub const WRITE_HOLD_MS_MAX: u64 = 1000;
/// The interval at which a node reports the lag of its replicas to other nodes, …
pub const LAG_TELL_MS: u64 = 512;
/// … where it repeats only each third time what has not changed, …
pub const LAG_REPEATS: u32 = 3;
/// … and how long such a message is valid.
pub const LAG_HEARD_MS_MAX: u64 = 3072;

const _: () = assert!(LAG_HEARD_MS_MAX >= 2 * LAG_REPEATS as u64 * LAG_TELL_MS);

/// Other nodes respect this node's memory once less than this part of its limit is free.
pub const ROOM_SHORT_PART: u64 = 8;
/// Nodes count as equal if their memory per group differs by at most this part. Rounding, moving
/// groups and overhead cause small differences even between nodes with the same limit.
pub(crate) const ROOM_TOLERANCE_PART: u64 = 16;
/// A node that is asked whether it applies a topology checks at this interval, in milliseconds, …
pub const HANDOVER_LOOK_MS: u64 = 2;
/// … for at most this long. Clients of groups that were handed over to it are redirected after this
/// time in any case, or after the cluster's lease if that is longer.
pub const HANDOVER_MS_MAX: u64 = 1000;

const _: () = assert!(HANDOVER_MS_MAX < super::FORWARD_WAIT_MS_MAX);

/// How long a stopping node waits for the result of its last handovers, in milliseconds.
pub const HANDOVER_DECIDED_MS_MAX: u64 = 60;

const _: () = assert!(
    1024 / cluster::replication::RESTORE_OVERDRAFT_PART
        < 1024 / super::RECOVERY_SPARE_PART + 1024 / crabcache_engine::limits::OVERDRAFT_PART
);

/// How long a reply waits for its records to commit. Then its outcome is unknown.
pub const COMMIT_WAIT_MS_MAX: u64 = 10_000;
/// How long incoming records wait for space in the log. Then they are requested again later.
pub const REPLICATION_LOG_WAIT_MS_MAX: u64 = 100;
/// The interval at which replication tries a held shard or a full log again.
pub const REPLICATION_RETRY_MS: u64 = 5;
/// How long a node waits for its disk before it answers the query of another node's WAITAOF.
pub const WAIT_SYNC_MS_MAX: u64 = 20;

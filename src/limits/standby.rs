//! Limits of the link between an active cluster and its standby.

/// Most bytes of the stream in one reply.
pub const REPLY_BYTES: usize = 1024 * 1024;
/// Most bytes of any reply of the other cluster.
pub const REPLY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Longest line in such a reply.
pub const LINE_BYTES_MAX: usize = 4096;
/// Largest message in the stream: the largest record, after a step's worth of small ones.
pub const MESSAGE_BYTES_MAX: usize = cluster::record::frame::BODY_BYTES_MAX + REPLY_BYTES;
/// A part of a copy ends once it has this size.
pub const COPY_PART_BYTES: usize = 64 * 1024;

/// Most requests of a link without a reply.
pub const REQUESTS_MAX: usize = 16;
/// Time between two requests after a reply that was full, …
pub const BULK_INTERVAL_MS: u64 = 5;
/// … after one with records, …
pub const BUSY_INTERVAL_MS: u64 = 25;
/// … and when there have been none for [`IDLE_AFTER_MS`].
pub const IDLE_INTERVAL_MS: u64 = 100;
/// See [`IDLE_INTERVAL_MS`].
pub const IDLE_AFTER_MS: u64 = 1000;
/// A link on which nothing arrives for this long is opened again.
pub const SILENCE_MS_MAX: u64 = 5000;
/// Longest time to connect and log in, or for a call about roles.
pub const CALL_MS_MAX: u64 = 3000;
/// Pause before a failed link is opened again.
pub const RECONNECT_MS: u64 = 250;
/// How often a node of a standby reads the state of the active cluster, …
pub const STANDBY_POLL_MS: u64 = 200;
/// … and how often a node of the active cluster reads that of its standby.
pub const ACTIVE_POLL_MS: u64 = 1000;
/// How long a state counts that the other cluster has sent by itself.
pub const REPORTED_STATE_MS_MAX: u64 = 5 * ACTIVE_POLL_MS;
/// Pause before a group whose primary has changed is requested again.
pub const MOVED_RETRY_MS: u64 = 50;
/// Pause before a record that did not fit is requested again, …
pub const FULL_RETRY_MS: u64 = 1000;
/// … and before a group is requested again whose copy did not fit.
pub const STUCK_RETRY_MS: u64 = 10_000;
/// A full group is copied again once the active cluster's is smaller by this part. Both sizes are
/// estimates, and a copy that does not fit leaves the standby without the group.
pub const COPY_MARGIN_PART: u64 = 8;
/// How often a standby's node checks whether its log and replicas can take records again.
pub const BACKPRESSURE_POLL_MS: u64 = 5;

/// Most links that a node of the active cluster serves.
pub const FEEDS_MAX: usize = 256;
/// A link without a request for this long loses its state.
pub const FEED_IDLE_MS_MAX: u64 = 15_000;
/// Most groups that such a node copies at once. Each may hold back 16 MiB of changes.
pub const COPIES_MAX: usize = 4;
/// Copies take at most one part in this many of a core, …
pub const COPY_CPU_PART: u64 = 4;
/// … averaged over this time.
pub const COPY_WINDOW_MS: u64 = 40;

const _: () = assert!(
    crabcache_replication::limits::POPS_GRACE_MS
        < crabcache_tools::limits::operators::SWITCHOVER_MS_MIN
);
/// A switchover begins only if the standby lags by less than this.
pub const SWITCHOVER_LAG_MS_MAX: u64 = 1000;
/// How often a command checks whether the other nodes have taken its last step.
pub const STEP_POLL_MS: u64 = 20;
/// How long a command waits until they obey a new role.
pub const ROLE_WAIT_MS_MAX: u64 = 2000;

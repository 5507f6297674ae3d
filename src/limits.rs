//! Every bound of a queue, buffer, retry and wait, in one place, related by const assertions.
//! Holds numbers only.

pub mod acl;
pub mod api;
pub mod audit;
pub mod board;
mod buffers;
pub mod commands;
pub mod connections;
mod control;
pub mod files;
mod forward;
mod listeners;
pub mod log;
pub mod memcached;
mod messages;
pub mod migrate;
pub mod operators;
mod peer;
pub mod primary;
pub mod rates;
mod replication;
mod room;
pub mod scale;
mod scripts;
pub mod streams;
pub mod sync;
pub mod trace;
pub mod waiters;

pub use buffers::{
    BUFFERS_ANSWER_BYTES_MIN, BUFFERS_ANSWER_PART, BUFFERS_BYTES_MIN, BUFFERS_BYTES_UNBOUNDED,
    BUFFERS_COMMAND_BYTES_MIN, BUFFERS_COMMAND_PART, BUFFERS_COMMAND_TIMES, BUFFERS_PART,
    BUFFERS_QUEUE_PART, LONG_STEP_KEYS_MAX, NAMES_PIECE_BYTES, ROOM_POLL_MS, ROOM_WAIT_MS_MAX,
};
pub use control::{
    CLOCK_SENT_MS, CLOCKS_APART_MS_MAX, CONTROL_CALL_MS_MAX, CONTROL_CALLS_MAX,
    CONTROL_DISK_BATCH_MAX, CONTROL_DISK_CACHE_BYTES, CONTROL_DISK_JOBS_MAX, CONTROL_FORM_MS_MAX,
    CONTROL_LOOK_MS, CONTROL_LOOK_MS_MIN, CONTROL_LOST_MS, CONTROL_MESSAGE_BYTES_MAX,
    CONTROL_PLANNED_MS, CONTROL_POSITIONS_KEPT_MS_MAX, CONTROL_POSITIONS_MS_MAX,
    CONTROL_POSITIONS_READ_MS_MAX, CONTROL_PROPOSAL_MS_MAX, CONTROL_PROPOSALS_MAX,
    CONTROL_PULSE_MS_MAX, CONTROL_PULSE_MS_MIN, CONTROL_REOPEN_MS, CONTROL_REST_MS,
    CONTROL_SEEK_MS, CONTROL_SHUTDOWN_MS_MAX, CONTROL_UNLED_MS, CONTROL_WHO_MS_MAX,
    CONTROL_WRITE_MS_MAX, RAFT_ANSWER_MS_MAX, RAFT_CALL_MS_MAX, RAFT_FUNCTIONS_BYTES_MAX,
    RAFT_HEARTBEAT_MS, RAFT_KEPT_ENTRIES, RAFT_LEASE_MS, RAFT_PAYLOAD_ENTRIES_MAX, RAFT_RETRY_MS,
    RAFT_ROUNDS_MAX, RAFT_SILENCE_MS, RAFT_SILENCE_MS_MAX, RAFT_SNAPSHOT_CHUNK_BYTES,
    RAFT_SNAPSHOT_CHUNK_MS_MAX, RAFT_SNAPSHOT_ENTRIES, RAFT_TURN_MS, RAFT_UNLED_MS,
    VOTER_LAG_ENTRIES_MAX,
};
pub use forward::{
    ANNOUNCED_NODES_MAX, FORWARD_CALL_BYTES_MAX, FORWARD_CALL_MS_MAX, FORWARD_CALLS_MAX,
    FORWARD_FLUSH_BYTES, FORWARD_GRACE_MS, FORWARD_LATE_MS_MAX, FORWARD_QUEUE_BYTES_MAX,
    FORWARD_QUICK_CALLS_MAX, FORWARD_QUICK_MS, FORWARD_REPLY_BYTES_MAX, FORWARD_REST_MS,
    FORWARD_SCAN_COUNT_MAX, FORWARD_SCAN_RUNS_MAX, FORWARD_SPACES_MAX, FORWARD_STEP_MS_MAX,
    FORWARD_STEP_MS_MIN, FORWARD_TURN_NANOS_MAX, FORWARD_VALUES_BYTES, FORWARD_VALUES_KEYS_MAX,
    FORWARD_VALUES_KEYS_MIN, FORWARD_VALUES_KEYS_TOGETHER, FORWARD_WAIT_MS_MAX,
    FORWARD_WATCH_MS_MAX, FORWARD_WATCHED_KEYS_MAX, HOST_BYTES_MAX, WAIT_ASK_MS_MAX, WAIT_MS_MAX,
    WAIT_REASK_MS, WAIT_STEP_MS,
};
pub use listeners::{
    LISTENER_NAME_BYTES_MAX, LISTENERS_MAX, SENTINEL_CONFIRM_MS_MAX, SENTINEL_LOOK_MS,
    SENTINEL_MASTERS_MAX, SENTINEL_NAME_BYTES_MAX, SENTINEL_SUBSCRIPTIONS_BYTES_MAX, SHED_GRACE_MS,
    SHED_IDLE_MS, SHED_LOOK_MS, SHED_STAGE_MS_MAX, SHED_STEP_MS,
};
pub use log::{
    LOG_FRAMES_MAX, RECOVERY_MISSING_FILES_MAX, RECOVERY_WAITING_FRAMES_MAX,
    WAL_BUFFER_BYTES_LEAST, WAL_BUFFER_PART,
};
pub use messages::{
    BROADCAST_KEYS_MAX, FEED_ATTACHED_BYTES_MAX, FEED_ATTACHED_READS_BYTES_MAX,
    FEED_MONITOR_BYTES_MAX, HELD_MESSAGES_MAX, HELD_MS_MAX, MESSAGES_CALL_BYTES_MAX,
    MESSAGES_CALL_MS_MAX, MESSAGES_PIECE_BYTES, MESSAGES_QUEUE_BYTES_MAX, MESSAGES_RETRY_MS,
    NODE_DOWN_CHECK_MS, RELAY_CALL_MS_MAX, RELAY_KEPT_MS, RELAY_PREFIX_BYTES_MAX, RELAY_RENEW_MS,
    SUBSCRIBERS_CALL_MS_MAX, SUBSCRIPTION_BYTES, SUBSCRIPTIONS_PART,
};
pub use peer::{
    PEER_CALLS_MAX, PEER_CHUNKS_PER_READ, PEER_CLOSE_MS_MAX, PEER_CONNECTION_WINDOW_BYTES,
    PEER_CONTROL_MESSAGE_BYTES_MAX, PEER_COPY_BYTES_MAX, PEER_DATA_MESSAGE_BYTES_MAX,
    PEER_DATAGRAM_BYTES_MAX, PEER_DIAL_MS_MAX, PEER_HANDSHAKES_MAX, PEER_HANDSHAKES_RETRY,
    PEER_IDLE_MS_MAX, PEER_INCOMING_BYTES_MAX, PEER_INCOMING_TOTAL_BYTES_MAX, PEER_INITIAL_RTT_MS,
    PEER_KEEP_ALIVE_DATA_MS, PEER_KEEP_ALIVE_MS, PEER_PACKET_BYTES_MAX, PEER_PIECE_BYTES,
    PEER_QUEUE_BYTES_MAX, PEER_REDIAL_MS_MAX, PEER_REDIAL_MS_MIN, PEER_REFUSAL_TOLD_MS,
    PEER_REFUSALS_MAX, PEER_ROOM_GROWTH, PEER_SEND_WINDOW_BYTES, PEER_SILENT_KEEP_ALIVES,
    PEER_SOCKET_BYTES, PEER_STREAM_WINDOW_BYTES, PEER_STREAMS_MAX, PEER_VISITS_MAX,
};
pub use replication::{
    ALONE_MS, BACKLOG_ACKED_BYTES_MIN, BACKLOG_BYTES_MIN, BACKLOG_PART, CAPACITY_CHECK_MS,
    CLUSTER_PROPOSALS_MAX, COMMIT_WAIT_MS_MAX, FAREWELL_MS_MAX, FEED_REST_MS, FEED_WARNING_MS,
    HANDOVER_DECIDED_MS_MAX, HANDOVER_LOOK_MS, HANDOVER_MS_MAX, LAG_HEARD_MS_MAX, LAG_LOOK_MS,
    LAG_REPEATS, LAG_TELL_MS, LEASE_LOOK_MS, LEASE_LOOK_MS_MAX, LEASE_LOOKS, LEAVE_CUT_OFF_MS,
    REPLICATION_AHEAD_BYTES, REPLICATION_EVENTS_MAX, REPLICATION_FLUSH_MS, REPLICATION_FLUSH_TRIES,
    REPLICATION_LOGGED_PAUSE_US, REPLICATION_OPEN_MS_MAX, REPLICATION_PAUSE_US,
    REPLICATION_QUIET_MS, REPLICATION_REOPEN_MS, REPLICATION_REST_MS,
    REPLICATION_SHARD_WAIT_MS_MAX, REPLICATION_URGENT_MS, RESYNC_CHUNK_BYTES, RESYNC_COUNT_MS_MAX,
    RESYNC_LOOK_MS, RESYNC_PART, RESYNC_PIECE_BYTES, RESYNC_SNAPSHOT_MS, ROOM_SHORT_PART,
    SETTLE_MS_MAX, SHARE_STEP_PART, VOTE_MS_MAX, WAIT_SYNC_MS_MAX, WRITE_HOLD_MS_MAX,
};
pub use room::{
    CEILING_LOOSE_PART, CHANGE_AHEAD_BYTES_MIN, COPY_LEAVES_PART, DEFERRED_EVICTION_PART,
    EXCUSED_DEBT_PART, INCOMING_STEP_BYTES, LOADING_LARGE_VALUES, LOOSE_PART, OVERDRAFT_PART,
    OVERHEAD_ALLOWANCE_BYTES_MIN, OVERHEAD_ALLOWANCE_PART, OVERHEAD_EARLY_PART, OVERHEAD_PART,
    OVERHEAD_SAMPLE_MS, OVERHEAD_SAMPLES, PINNED_PASSES_MAX, RESERVATION_PART, RESERVE_PART,
    ROLE_CHANGE_MS, ROOM_STEPS_MAX, SECOND_CHANCES_MAX, SHARE_TOLERANCE_PART, SPREAD_MIN_PART,
    SPREAD_MIN_PART_MAX, TRACKING_FREE_PART, UPKEEP_REST_BATCHES, UPKEEP_REST_MS,
};
pub use scripts::{
    FUNCTION_ATTEMPTS_MAX, FUNCTION_EDITS_MAX, FUNCTION_FOLLOW_MS_MAX, FUNCTION_LOAD_MS_MAX,
    FUNCTION_RETRY_MS, FUNCTION_SPREAD_MS_MAX, LIBRARIES_BYTES_MAX, LIBRARIES_MAX,
    SCRIPT_BYTES_MAX, SCRIPT_COMMAND_BYTES_KEPT_MAX, SCRIPT_GRACE_MS_MIN, SCRIPT_LOCK_US,
    SCRIPT_LOG_BYTES_MAX, SCRIPT_LONG_MS, SCRIPT_MS_MAX_DEFAULT, SCRIPT_RELIEF_MS,
    SCRIPT_REPLY_BYTES_MAX, SCRIPT_WAIT_MS_MAX, SCRIPTS_RECENT_MAX,
};

/// Values longer than this get a reference-counted buffer of their own.
pub const SHARED_VALUE_BYTES_MIN: usize = 16 * 1024;
/// Longest key. Together with the longest value that a segment stores, it fits into the smallest
/// segment. Redis allows 512 MiB, which no application needs.
pub const KEY_BYTES_MAX: usize = 32 * 1024;
/// Longest value under `validation = "normal"` and `"strict"` (Redis: `proto-max-bulk-len`).
pub const VALUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Longest value under `validation = "relaxed"`.
pub const VALUE_BYTES_MAX_RELAXED: usize = 512 * 1024 * 1024;
/// Most arguments of a command, as in Redis; `server.query_limit` is reached long before.
pub const ARGS_MAX: usize = i32::MAX as usize;
/// Most arguments of a command before authentication.
pub const ARGS_MAX_UNAUTHENTICATED: usize = 10;
/// Longest bulk string before authentication.
pub const BULK_BYTES_MAX_UNAUTHENTICATED: usize = 16 * 1024;
/// Longest inline command.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(VALUE_BYTES_MAX <= VALUE_BYTES_MAX_RELAXED);
const _: () = assert!(SHARED_VALUE_BYTES_MIN < VALUE_BYTES_MAX);
const _: () = assert!(BULK_BYTES_MAX_UNAUTHENTICATED <= SHARED_VALUE_BYTES_MIN);

// `crabcache bench`, the load generator.

/// Most keys, because key numbers are scattered by 64-bit products.
pub const BENCH_KEYS_MAX: u64 = u32::MAX as u64;
/// Most connections of a run, all threads together.
pub const BENCH_CONNECTIONS_MAX: usize = 50_000;
/// Most threads of a run.
pub const BENCH_THREADS_MAX: usize = 256;
/// Most requests in flight on one connection.
pub const BENCH_PIPELINE_MAX: usize = 100_000;
/// A connection with this much unsent output gets no further request.
pub const BENCH_OUT_BYTES_MAX: usize = 1024 * 1024;
/// Bytes read from a socket at once.
pub const BENCH_READ_BYTES: usize = 256 * 1024;
/// Longest line of a reply, not counting values.
pub const BENCH_REPLY_LINE_BYTES_MAX: usize = 64 * 1024;
/// Longest whole reply to a command of the set-up (AUTH, FLUSHALL, INFO).
pub const BENCH_CONTROL_REPLY_BYTES_MAX: usize = 1024 * 1024;
/// Most requests in a window of a trace replay.
pub const BENCH_WINDOW_MAX: usize = 10_000;
/// Longest line of a trace.
pub const BENCH_TRACE_LINE_BYTES_MAX: usize = 64 * 1024;
/// Time limit for connecting, and for replies during the set-up.
pub const BENCH_CONNECT_MS_MAX: u64 = 10_000;
/// A server that sends no reply for this long ends the run.
pub const BENCH_STALL_MS_MAX: u64 = 30_000;
/// Number of different error texts quoted in a report.
pub const BENCH_ERROR_TEXTS_MAX: usize = 5;

const _: () = assert!(BENCH_OUT_BYTES_MAX <= VALUE_BYTES_MAX);
// Cost of a single command in the engine.

/// Largest table of LCS, in cells of one bit (Redis: four bytes each, up to `proto-max-bulk-len`).
/// It also bounds the time: a cell takes a few nanoseconds of one worker, without a lock.
pub const LCS_CELLS_MAX: usize = VALUE_BYTES_MAX / 4;
/// Most vertices of GEOSEARCH BYPOLYGON. Each candidate is tested against every edge.
pub const POLYGON_VERTICES_MAX: usize = 4096;
/// Most steps for matching a channel or setting against a pattern. More count as no match.
pub const GLOB_STEPS_MAX: usize = 1024 * 1024;
/// Items that SCAN or KEYS visits while it holds a lock.
pub const WALK_ITEMS_PER_LOCK: usize = 256;
/// Memory that a thread keeps for assembling small values. Larger ones get a buffer of their own.
pub const SCRATCH_BYTES_MAX: usize = 2 * SHARED_VALUE_BYTES_MIN;

const _: () = assert!(SHARED_VALUE_BYTES_MIN <= SCRATCH_BYTES_MAX);
// Steps of the engine. They are counted, so that none takes long however large a shard is.

/// What a process needs beside its data, however little memory there is: threads, buffers of
/// connections, code. 18 MiB were measured with 50 connections.
pub const MEMORY_REST_BYTES_MIN: u64 = 24 << 20;
/// Memory that is made resident ahead of its use, beyond the huge page in use, at most …
pub const ARENA_AHEAD_BYTES_MAX: usize = 2 * 1024 * 1024;
/// … and at most this part of the memory limit.
pub const ARENA_AHEAD_PART: u64 = 256;
/// Free blocks whose pages are returned to the system after each use of a shard.
pub const ARENA_TRIM_BLOCKS_MAX: usize = 8;
/// Items examined by a step of expiry or of cleaning.
pub const UPKEEP_ITEMS_MAX: usize = 256;
/// Parts of a removed large collection that are freed in one step.
pub const LARGE_PARTS_PER_STEP: usize = 256;
/// Longest wait of a client until the blocked clients that its command has woken are served.
pub const WAKEUP_MS_MAX: u64 = 50;
/// Most clients that wait for one woken client; further ones continue at once.
pub const WAKERS_MAX: usize = 16;
/// Shortest and longest interval at which a blocked client polls a node where it cannot register.
pub const WAIT_AGAIN_MS_MIN: u64 = 1;
/// See [`WAIT_AGAIN_MS_MIN`].
pub const WAIT_AGAIN_MS_MAX: u64 = 50;
/// Elements of a large collection that one step writes to a reply.
pub const LONG_STEP_ELEMENTS_MAX: usize = 2048;
/// Bytes of elements that RESTORE reads before it adds them to the new collection.
pub const RESTORE_STEP_BYTES: usize = 64 * 1024;
/// Memory that the value of a RESTORE may take while it is built: as much as its shard holds and
/// could borrow, within these bounds.
pub const RESTORE_MEMORY_MIN: u64 = 64 * 1024 * 1024;
/// The upper of these bounds.
pub const RESTORE_MEMORY_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Size of a change that describes a part of a large collection.
pub const LARGE_EXPORT_BYTES: usize = 8 * 1024;
/// Largest collection whose elements are written to the log or to a walk while its shard is locked.
pub const LARGE_AT_ONCE_BYTES_MAX: usize = 128 * 1024;
/// Large collections that a walk copies in steps when they appear behind its cursor. Further ones
/// are copied at once if they fit into half of [`WALK_FORWARD_BYTES_MAX`].
pub const WALK_ADDED_FEW: usize = 8;
/// Most such collections that a walk copies in steps; with more, it starts again.
pub const WALK_ADDED_MAX: usize = 1024;
/// Items examined by a step after the node's role for a group changed.
pub const ROLE_ITEMS_MAX: usize = 128;
/// Milliseconds before a replica looks again at a segment with items past their deadline whose
/// expiry the primary has not reported yet.
pub const REPLICA_EXPIRY_MS: u64 = 1000;
/// Blocks released by a maintenance step.
pub const UPKEEP_BLOCKS_MAX: usize = 4;
/// Index leaves examined by a step in total.
pub const STEP_LEAVES_MAX: usize = 2 * COMPACT_LEAVES_MAX;
/// Segments compared by a step that searches for one to clean.
pub const WEIGH_SEGMENTS_MAX: usize = 1024;
/// A step of the engine ends after examining this many live items (finishing what it began may take
/// as many again) …
pub const STEP_ITEMS_MAX: usize = 1024;
/// … or after moving this many bytes …
pub const STEP_BYTES_MAX: usize = 512 * 1024;
/// … or after passing this many bytes of dead items, at most a cache line for each.
pub const STEP_DEAD_BYTES_MAX: usize = 1024 * 1024;
/// Leaves examined by a step that empties a block of the index.
pub const COMPACT_LEAVES_MAX: usize = 1024;
/// Index blocks examined in search of the sparsest one.
pub const COMPACT_BLOCKS_MAX: usize = 1024;

// Work that a step does before it checks its progress: expiry, cleaning, and an eviction that
// searches both regions.
const _: () = assert!(
    2 * UPKEEP_ITEMS_MAX + ROLE_ITEMS_MAX + 3 * SECOND_CHANCES_MAX as usize <= STEP_ITEMS_MAX
);
const _: () = assert!(KEY_BYTES_MAX + SHARED_VALUE_BYTES_MIN <= STEP_BYTES_MAX / 8);
// Workers and sessions.

/// Most arguments of a slow command that are recorded.
pub const SLOWLOG_ARGS_MAX: usize = 32;
/// Most bytes of such an argument that are recorded.
pub const SLOWLOG_ARG_BYTES_MAX: usize = 128;
/// Size of a worker's read buffer, and so of one read.
pub const READ_BYTES: usize = 64 * 1024;
/// Most reads of a connection in one turn.
pub const TURN_READS_MAX: usize = 4;
/// Most time for the commands of a connection in one turn.
pub const TURN_NANOS_MAX: u64 = 1_000_000;
/// Connection events that a worker fetches from the system at once.
pub const ROUND_EVENTS_MAX: usize = 256;
/// Connections with at least this many bytes to execute get their turn as soon as these are read.
pub const AHEAD_BYTES_MAX: usize = 512;
/// Most connections with shorter requests that are read before the first of them is executed.
pub const AHEAD_CONNECTIONS_MAX: usize = 16;
/// Rounds of turns before a worker's other tasks run.
pub const ROUNDS_MAX: usize = 4;
/// Tasks that run before the runtime checks its sockets and timers.
pub const EVENT_INTERVAL: u32 = 2;
/// Most commands in a batch, which is decoded, hashed and executed together.
pub const BATCH_COMMANDS_MAX: usize = 64;
/// Most commands after MULTI that are decoded together.
pub const BATCH_QUEUED_MAX: u16 = 16;
/// Most empty lines between two commands in one turn.
pub const EMPTY_COMMANDS_MAX: usize = 1024;
/// Unsent reply bytes at which a connection without authentication is no longer read.
pub const OUTPUT_BYTES_MAX_UNAUTHENTICATED: usize = 1024;
/// Most bytes of one read from a connection without authentication.
pub const READ_BYTES_UNAUTHENTICATED: usize = 4096;
/// Most unexecuted input of such a connection: enough for a login with the longest password.
pub const QUERY_BYTES_MAX_UNAUTHENTICATED: usize =
    BULK_BYTES_MAX_UNAUTHENTICATED + READ_BYTES_UNAUTHENTICATED;
/// Most log lines per second about the connections of a worker.
pub const LOG_LINES_PER_SECOND_MAX: u32 = 10;
/// Interval of the search for connections that exceed a timeout.
pub const SWEEP_MS: u64 = 1000;
/// Time until the next try when no connection can be accepted.
pub const ACCEPT_RETRY_MS: u64 = 100;
/// Longest time that a client which was turned away may take to read why.
pub const PARTING_MS_MAX: u64 = 1000;
/// Most clients of a worker that are given this time at once.
pub const PARTING_CLIENTS_MAX: usize = 4;
/// Probes of a silent connection without an answer after which the system ends it.
pub const KEEPALIVE_PROBES: u32 = 3;
/// Time between two rounds of upkeep of a busy worker.
pub const UPKEEP_MS_MIN: u64 = 10;
/// The same of an idle one.
pub const UPKEEP_MS_MAX: u64 = 128;
/// The same for the shard of a pinned database that holds no memory.
pub const UPKEEP_UNUSED_MS: u64 = 1000;
/// Steps of upkeep in a row before the timer is asked again.
pub const UPKEEP_ROUNDS_MAX: u32 = 64;
/// Longest wait of upkeep for a shard that another thread uses.
pub const UPKEEP_LOCK_US_MAX: u64 = 200;
/// Signals to end that come so soon after the first are the same request.
pub const SIGNAL_REPEAT_MS: u64 = 500;
/// After so many milliseconds `docker stop` kills what it has told to end.
pub const STOP_KILL_MS: u64 = 10_000;
/// Longest wait for answers on their way when the node ends.
pub const DRAIN_MS_MAX: u64 = 2000;
/// Time between two looks at them.
pub const DRAIN_STEP_MS: u64 = 5;
/// Shards per worker by default: few enough for little overhead, enough that workers rarely need
/// the same one.
pub const SHARDS_PER_WORKER: usize = 8;
/// Interval of periodic work on the whole node.
pub const REBALANCE_MS: u64 = 250;
/// Longest wait for a shard by a thread that must not block, once per long command.
pub const SHARD_TRY_LOCK_MS_MAX: u64 = 5;
/// Wrong passwords from one address in a second.
pub const AUTH_FAILURES_PER_SECOND_MAX: u32 = 10;
/// Addresses whose wrong passwords are counted.
pub const AUTH_ADDRESSES_MAX: usize = 4096;
/// Longest name of a client or of its library.
pub const CLIENT_NAME_BYTES_MAX: usize = 1024;
/// Longest DEBUG SLEEP.
pub const DEBUG_SLEEP_SECONDS_MAX: f64 = 3600.0;
/// Time that a client which has hung up still has for the answer it waits for.
pub const HUNG_UP_MS_MAX: u64 = 1000;
/// Longest time in which the rest of a transaction is executed after its client has gone.
pub const UNHEARD_MS_MAX: u64 = 60_000;
/// Bytes read on without looking when a connection is closed: a client that writes all before it
/// reads finds the last answer only then.
pub const GOODBYE_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// The same for who is not authenticated.
pub const GOODBYE_BYTES_MAX_UNAUTHENTICATED: usize = 1024 * 1024;
/// How long that may take …
pub const GOODBYE_MS_MAX: u64 = 10_000;
/// … and how long the client may pause meanwhile.
pub const GOODBYE_PAUSE_MS_MAX: u64 = 1000;
/// Interval at which a connection checks whether its protocol error has been delivered.
pub const GOODBYE_STEP_MS: u64 = 2;
/// Arguments that a worker keeps room for between two batches.
pub const BATCH_ARGS_KEPT_MAX: usize = 16 * 1024;

const _: () = assert!(UPKEEP_MS_MAX < WORKER_STALL_MS_MAX);
const _: () = assert!(GOODBYE_PAUSE_MS_MAX < GOODBYE_MS_MAX);
const _: () = assert!(BULK_BYTES_MAX_UNAUTHENTICATED < READ_BYTES / 2);
// Codec (`resp`).

/// Longest inline command before authentication.
pub const INLINE_BYTES_MAX_UNAUTHENTICATED: usize = 16 * 1024;
/// Capacity for arguments that a decoder keeps after a command.
pub const DECODER_ARGS_KEPT_MAX: usize = 64;
/// Capacity that an empty output keeps if its recent use was small.
pub const OUTPUT_KEPT_BYTES_MAX: usize = 64 * 1024;
/// Replies that are longer stand in several buffers of this size.
pub const OUTPUT_PIECE_BYTES: usize = 256 * 1024;
/// Consecutive uses of less than a quarter of a grown output before it shrinks.
pub const OUTPUT_SMALL_USES_MAX: u32 = 64;
/// Most pieces of an output in one writev(2).
pub const OUTPUT_SLICES_MAX: usize = 64;

const _: () = assert!(INLINE_BYTES_MAX_UNAUTHENTICATED <= INLINE_BYTES_MAX);
const _: () = assert!(OUTPUT_SLICES_MAX <= 1024, "IOV_MAX of Linux");
// Settings (`config`).

/// Longest key under `validation = "strict"`.
pub const KEY_BYTES_MAX_STRICT: usize = 1024;
/// Largest number of workers.
pub const WORKERS_MAX: usize = 256;
/// Largest number of shards.
pub const SHARDS_MAX: usize = 256;
/// Largest number of connections.
pub const CLIENTS_MAX: usize = 1_000_000;
/// Largest number of recorded slow commands.
pub const SLOWLOG_LEN_MAX: usize = 100_000;
/// Seconds of which LATENCY HISTORY shows the longest event, for each source.
pub const LATENCY_EVENTS_MAX: usize = 160;
/// Smallest memory limit: with less, the index alone would not fit.
pub const MAX_MEMORY_BYTES_MIN: u64 = 1024 * 1024;

const _: () = assert!(KEY_BYTES_MAX_STRICT <= KEY_BYTES_MAX);

// Command line (`cli`).

/// Time limit of `crabcache healthcheck` for each step.
pub const HEALTHCHECK_MS_MAX: u64 = 3000;
/// Bytes of an answer that it reads.
pub const HEALTHCHECK_BYTES_MAX: u64 = 64 * 1024;
// Metrics and HTTP.

/// Latencies are distinguished up to 2^36 ns, about 69 s.
pub const HISTOGRAM_NANOS_BITS: u32 = 36;
/// Buckets per power of two for the latencies of a command: accurate to 1/32.
pub const COMMAND_LATENCY_GROUPING: u32 = 5;
/// Buckets per power of two for the latencies of a shard, of which there are many: accurate to 1/8.
pub const SHARD_LATENCY_GROUPING: u32 = 3;
/// Buckets per power of two for the latencies of syncs: accurate to 1/8.
pub const LOG_LATENCY_GROUPING: u32 = 3;
/// Most error codes that a worker counts separately.
pub const ERROR_CODES_MAX: usize = 128;
/// Longest error code that is counted separately.
pub const ERROR_CODE_BYTES_MAX: usize = 32;
/// Samples for computing rates.
pub const RATE_SAMPLES: usize = 16;
/// Interval between these samples.
pub const RATE_SAMPLE_MS: u64 = 128;
/// A worker without a sign of life for this long counts as stalled, and the node as unhealthy.
pub const WORKER_STALL_MS_MAX: u64 = 10_000;
/// Most HTTP connections; a further one replaces the idlest.
pub const HTTP_CONNECTIONS_MAX: usize = 64;
/// Longest wait for the head of an HTTP request, or for the next request on a connection.
pub const HTTP_HEAD_MS_MAX: u64 = 5_000;
/// Longest life of an HTTP connection, which also ends clients that never read.
pub const HTTP_CONNECTION_MS_MAX: u64 = 300_000;
/// Longest head of an HTTP request, which is also the most that is read at once.
pub const HTTP_HEAD_BYTES_MAX: usize = 16 * 1024;
/// Wait before a wrong token is refused.
pub const HTTP_WRONG_TOKEN_MS: u64 = 250;
/// Longest wait for HTTP replies in progress when the node stops.
pub const HTTP_STOP_MS_MAX: u64 = 2_000;

const _: () = assert!(COMMAND_LATENCY_GROUPING < HISTOGRAM_NANOS_BITS);
const _: () = assert!(SHARD_LATENCY_GROUPING < HISTOGRAM_NANOS_BITS);
const _: () = assert!(HTTP_HEAD_MS_MAX < HTTP_CONNECTION_MS_MAX);
// The minimum that hyper requires.
const _: () = assert!(HTTP_HEAD_BYTES_MAX >= 8 * 1024);
// Number of serving workers (`worker::scheduler::load`).

/// Workers are saturated when each uses this share of a core.
pub const LOAD_SATURATED: f64 = 0.85;
/// Number of idle cores needed to add a worker.
pub const LOAD_IDLE_MIN: f64 = 0.75;
/// A worker is removed only if the remaining ones would use at most this share of a core each.
pub const LOAD_SPARE: f64 = 0.55;
/// The machine is crowded if fewer cores than this are idle …
pub const LOAD_CROWDED_IDLE: f64 = 0.15;
/// … and workers wait for a core for this share of the time.
pub const LOAD_CROWDED_DELAY: f64 = 0.20;
/// Consecutive measurements that add a worker.
pub const LOAD_GROW_TICKS: u32 = 3;
/// Consecutive measurements that remove a worker because the others suffice.
pub const LOAD_SHRINK_TICKS: u32 = 20;
/// Consecutive measurements that remove a worker because the machine is crowded.
pub const LOAD_CROWDED_TICKS: u32 = 5;
/// Shortest pause, in measurements, before workers are added after the machine was crowded.
pub const LOAD_HOLD_MIN: u32 = 50;
/// Longest such pause; see [`LOAD_HOLD_MIN`].
pub const LOAD_HOLD_MAX: u32 = 600;
/// Most connections in transfer to another worker.
pub const NEWCOMERS_MAX: usize = 1024;

const _: () = assert!(LOAD_SPARE < LOAD_SATURATED && LOAD_CROWDED_IDLE < LOAD_IDLE_MIN);
// Recording of the log in the engine.

/// A frame of the log ends with the command that makes it this long.
pub const LOG_FRAME_BYTES: usize = 64 * 1024;
/// Interval at which a group's expiry is recorded.
pub const LOG_EXPIRED_MS: u64 = 1000;
/// Small values that the commands of a transaction may write to a shard, since they are kept for
/// its log until the last one is done.
pub const TRANSACTION_LOG_BYTES_MAX: usize = 64 * 1024 * 1024;
/// In all shards together they may take this part of the memory limit, …
pub const TRANSACTION_LOG_PART: u64 = 4;
/// … or this much if that is more.
pub const TRANSACTION_LOG_BYTES_MIN: usize = 16 * 1024 * 1024;
/// Commands between MULTI and EXEC. They take about 0.1 s, during which others wait.
pub const TRANSACTION_COMMANDS_MAX: usize = 256 * 1024;
/// Memory for them, without large values. All connections together have less than that on nodes
/// with little memory.
pub const TRANSACTION_QUEUE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Keys that a connection may watch.
pub const WATCHED_KEYS_MAX: usize = 64 * 1024;
/// Names that KEYS may find in a transaction.
pub const TRANSACTION_NAMES_BYTES_MAX: usize = 16 * 1024 * 1024;
/// What a large collection counts while it waits for a log that is not behind.
pub const LOG_POSTPONED_BYTES: u64 = 4 * 1024 * 1024;
/// Memory that a shard keeps for its next records.
pub const LOG_PIECE_KEPT_BYTES_MAX: usize = 256 * 1024;
/// Changes that wait for the next step of a walk; with more, the walk starts again.
pub const WALK_FORWARD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// While large collections are copied, changes may take one in so many of their bytes, if that is
/// more: those of the collections themselves wait until they are complete.
pub const WALK_HELD_PART: usize = 16;

// Every record fits into a frame of its own.
const _: () =
    assert!(VALUE_BYTES_MAX_RELAXED + 2 * KEY_BYTES_MAX <= cluster::record::frame::BODY_BYTES_MAX);
const _: () = assert!(LOG_FRAME_BYTES <= LOG_PIECE_KEPT_BYTES_MAX);
const _: () = assert!(TRANSACTION_QUEUE_BYTES_MAX <= u32::MAX as usize);
// Files of the log (`wal`).

/// Unit of writing, which disks write atomically and to which direct writes are aligned.
pub const WAL_BLOCK_BYTES: usize = 4096;
/// Bytes that a lane buffers before it writes them by itself.
pub const WAL_LANE_BUFFER_BYTES: usize = 1024 * 1024;
/// Smallest `wal.segment_bytes`.
pub const WAL_SEGMENT_BYTES_MIN: u64 = 1024 * 1024;
/// Largest `wal.segment_bytes`.
pub const WAL_SEGMENT_BYTES_MAX: u64 = 4 << 30;
/// Smallest `wal.buffer_bytes`.
pub const WAL_BUFFER_BYTES_MIN: u64 = 1024 * 1024;
/// Item bytes in a frame of a snapshot, unless a single item is larger.
pub const SNAPSHOT_FRAME_BYTES: usize = 256 * 1024;
/// How often the walk of a group may restart within a snapshot before the snapshot fails.
pub const SNAPSHOT_RESTARTS_MAX: u32 = 16;
/// Effects in a snapshot are applied at the time when their group's walk began, less this: a
/// concurrent command may have read the clock earlier.
pub const SNAPSHOT_TIME_MARGIN_MS: u64 = 1000;
/// Longest single pause of a snapshot that writes too fast.
pub const SNAPSHOT_PAUSE_MS_MAX: u64 = 100;
/// Shortest pause of a snapshot.
pub const SNAPSHOT_PAUSE_US_MIN: u64 = 250;
/// Log size that always justifies a snapshot; larger data justifies a longer log.
pub const SNAPSHOT_LOG_BYTES_MIN: u64 = 512 * 1024 * 1024;
/// Bytes of a backup in one reply, unless a single item is larger.
pub const BACKUP_CHUNK_BYTES: usize = 256 * 1024;
/// Most walk steps for one reply.
pub const BACKUP_STEPS_MAX: usize = 256;
/// Values of at least this length are added to a backup without copying.
pub const BACKUP_SHARED_BYTES_MIN: usize = 64 * 1024;
/// A backup that is not read for this long is dropped.
pub const BACKUP_IDLE_MS_MAX: u64 = 30_000;
/// Most reasons for keys left behind that `crabcache restore` and `crabcache migrate` list.
pub const IMPORT_REASONS_MAX: usize = 32;
/// Most keys that they name for each reason.
pub const IMPORT_NAMES_MAX: usize = 20;
/// Bytes of a key name that they print.
pub const IMPORT_NAME_BYTES_MAX: usize = 100;
/// Size from which a file is not the manifest of an append-only directory.
pub const IMPORT_MANIFEST_BYTES_MAX: u64 = 1024 * 1024;
/// Most databases that an append-only file may use at the same time.
pub const IMPORT_DATABASES_MAX: usize = 256;
/// Replayed commands after which the memory of old values is freed.
pub const IMPORT_UPKEEP_COMMANDS: u64 = 1024;
/// Interval of the progress messages of `crabcache backup` and `crabcache restore`.
pub const BACKUP_TOLD_MS: u64 = 1000;
/// Most unused segments that are kept for reuse; others are deleted.
pub const WAL_SPARE_SEGMENTS_MAX: usize = 2;

const _: () = assert!(WAL_LANE_BUFFER_BYTES.is_multiple_of(WAL_BLOCK_BYTES));
const _: () = assert!(WAL_LANE_BUFFER_BYTES > 2 * WAL_BLOCK_BYTES);
const _: () = assert!(WAL_SEGMENT_BYTES_MIN > 2 * WAL_BLOCK_BYTES as u64);
// The log's thread.

/// A machine whose clock shows an earlier time, in Unix milliseconds, has not been given the time
/// yet: 1 January 2020.
pub const CLOCK_MS_MIN: u64 = 1_577_836_800_000;
/// How far the time of a command may be behind that of its record, which others had moved on.
pub const REPLAY_LATE_MS: u64 = 1000;
/// Payloads from this length on are shared with the log instead of copied into it.
pub const LOG_SPLICE_BYTES_MIN: usize = 64 * 1024;
/// Items of a flushed group that one step frees, rounded up to whole index leaves.
pub const CLEAR_ITEMS_PER_LOCK: usize = 256;
/// Items of a group that a digest covers while a lock is held.
pub const DIGEST_ITEMS_PER_LOCK: usize = 512;
/// Memory may exceed its limit by this part while data is loaded, because it may be packed less
/// densely than before.
pub const RECOVERY_SPARE_PART: u64 = 8;
/// Approximate overhead of an item, for estimating how much memory is needed.
pub const RECOVERY_ITEM_BYTES: u64 = 24;
/// Interval of progress messages during recovery.
pub const RECOVERY_TOLD_MS: u64 = 1000;
/// Number of damaged places listed when a node refuses to start.
pub const RECOVERY_DAMAGES_TOLD_MAX: usize = 4;

/// Interval between two rounds while there is something to write.
pub const WAL_TICK_MS: u64 = 5;
/// Interval between two rounds while there is nothing to write.
pub const WAL_IDLE_MS: u64 = 50;
/// Unsynced bytes under `async` that trigger an early sync.
pub const WAL_UNSYNCED_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Interval of checking whether the log is long or old enough for a snapshot.
pub const WAL_WEIGH_MS: u64 = 1000;
/// Interval between attempts to write to a disk that failed.
pub const WAL_RETRY_MS: u64 = 1000;
/// Syncs that take longer count as slow, as in Redis.
pub const WAL_SYNC_SLOW_MS: u64 = 2000;
/// Empty log buffers that are kept for reuse.
pub const WAL_PIECES_KEPT_MAX: usize = 512;
/// Largest capacity that is kept for the list of connections that wait for the disk.
pub const GATE_WAITS_KEPT_MAX: usize = 1024;

const _: () = assert!(WAL_TICK_MS < WAL_IDLE_MS && WAL_IDLE_MS < WAL_RETRY_MS);
// Recovery (`wal::recovery`).

/// Bytes of a log file read at once; only longer frames enlarge the buffer.
pub const RECOVERY_READ_BYTES: usize = 1024 * 1024;
/// Most threads for recovery.
pub const RECOVERY_THREADS_MAX: usize = 256;
/// Bytes read between two progress reports.
pub const RECOVERY_PROGRESS_BYTES: u64 = 16 * 1024 * 1024;

/// Most copies of an item, the primary's included.
pub const REPLICATION_FACTOR_MAX: u64 = cluster::control::FACTOR_MAX as u64;

//! The limits of a running node.

pub mod acl;
pub mod api;
pub mod audit;
pub mod board;
mod buffers;
pub mod catalog;
pub mod clients;
pub mod commands;
pub mod connections;
pub mod files;
pub mod flows;
mod forward;
mod listeners;
pub mod memcached;
mod messages;
pub mod migrate;
pub mod operators;
pub mod primary;
pub mod queries;
pub mod rates;
pub mod replica_reads;
pub mod replicated;
mod replication;
mod room;
pub mod scale;
mod scripts;
pub mod standby;
pub mod streams;
pub mod trace;
pub mod waiters;

use crabcache_protocol::limits::BULK_BYTES_MAX_UNAUTHENTICATED;

pub(crate) use buffers::BUFFERS_READ_BYTES_MIN;
pub use buffers::{
    BUFFERS_ANSWER_BYTES_MIN, BUFFERS_ANSWER_PART, BUFFERS_BYTES_UNBOUNDED,
    BUFFERS_COMMAND_BYTES_MIN, BUFFERS_COMMAND_PART, BUFFERS_COMMAND_TIMES, BUFFERS_QUEUE_PART,
    ROOM_POLL_MS, ROOM_WAIT_MS_MAX,
};
pub use forward::*;
pub use listeners::{
    DEMOTED_CLOSE_MS, ROLE_CHECK_MS, SENTINEL_CONFIRM_MS_MAX, SENTINEL_LOOK_MS,
    SENTINEL_SUBSCRIPTIONS_BYTES_MAX, SHED_GRACE_MS, SHED_IDLE_MS, SHED_LOOK_MS, SHED_STAGE_MS_MAX,
    SHED_STEP_MS,
};
pub use messages::*;
pub use replication::*;
pub use room::*;
pub use scripts::{
    FUNCTION_EDITS_MAX, FUNCTION_FOLLOW_MS_MAX, FUNCTION_LOAD_MS_MAX,
    FUNCTION_STATS_WORD_BYTES_MAX, FUNCTION_STATS_WORDS_MAX, LIBRARIES_BYTES_MAX, LIBRARIES_MAX,
    SCRIPT_BYTES_MAX, SCRIPT_COMMAND_BYTES_KEPT_MAX, SCRIPT_GRACE_MS_MIN, SCRIPT_LOCK_US,
    SCRIPT_LOG_BYTES_MAX, SCRIPT_LONG_MS, SCRIPT_RELIEF_MS, SCRIPT_REPLY_BYTES_MAX,
    SCRIPT_RESERVED_VALUES_MAX, SCRIPT_WAIT_MS_MAX, SCRIPTS_RECENT_MAX,
};

// Steps of the engine. They are counted, so that none takes long however large a shard is.

/// Longest wait of a client until the blocked clients that its command has woken are served.
pub const WAKEUP_MS_MAX: u64 = 50;
/// Most clients that wait for one woken client; further ones continue at once.
pub const WAKERS_MAX: usize = 16;
/// Most passes over the woken connections in one round of a worker. A push needs three: for the
/// client that it wakes, for the next one in the queue, and for its own reply.
pub const CALL_PASSES_MAX: usize = 8;
/// Further passes follow while there were fewer turns than this, as when a pipeline feeds blocked
/// clients one at a time.
pub const CALL_TURNS_MIN: usize = 32;
/// Shortest and longest interval at which a blocked client polls a node where it cannot register.
pub const WAIT_AGAIN_MS_MIN: u64 = 1;
/// See [`WAIT_AGAIN_MS_MIN`].
pub const WAIT_AGAIN_MS_MAX: u64 = 50;

// Workers and sessions.

/// Most arguments of a slow command that are recorded.
pub const SLOWLOG_ARGS_MAX: usize = 32;
/// Most bytes of such an argument that are recorded.
pub const SLOWLOG_ARG_BYTES_MAX: usize = 128;
/// The memory of a connection without buffers, including the kernel's objects for its socket, which
/// count against the limit of a container.
pub(crate) const CONNECTION_BYTES: usize = 4 * 1024;
/// The memory of the futures with which a connection waits for anything but an event.
pub(crate) const CONNECTION_WAIT_BYTES: usize = 3 * 1024;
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
/// Rounds of turns before a worker's other tasks run, if they are likely to have work.
pub const ROUNDS_MAX: usize = 4;
/// Time after which they run in any case. Events that are closer together count as frequent.
pub const ROUNDS_NANOS_MAX: u64 = 1_000_000;
/// Longest wait for the next of such events while the runtime has work, whose timers it delays.
/// Maintenance may be late by as much.
pub const EPOLL_WAIT_MS_MAX: u64 = 10;
/// The runtime is assumed to have work for this long after it has accepted a client.
pub const ACCEPTING_MS: u64 = 2 * ACCEPT_RETRY_MS;
/// Replaces [`EPOLL_WAIT_MS_MAX`] while a client may depend on a timer of the runtime.
pub const EPOLL_WAIT_MS_MIN: u64 = 1;
/// Rounds of a worker in a cluster that count as load. Keep-alives cause a few even at rest.
pub const LOAD_REST_ROUNDS: u64 = 32;
/// The load is not measured while a single worker uses less CPU time between two samples.
pub const LOAD_LIGHT_NANOS: u64 = 16_000_000;
/// After such a sample, this many further ones count as light without reading the CPU time, …
pub(crate) const LOAD_LIGHT_SAMPLES: u32 = 3;
/// … if each has at most this many batches.
pub(crate) const LOAD_LIGHT_BATCHES: u64 = 16;
/// Tasks that run before the runtime checks its sockets and timers.
pub const EVENT_INTERVAL: u32 = 2;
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
/// Runs of upkeep in a row before a pause of a millisecond.
pub const UPKEEP_ROUNDS_MAX: u32 = 64;
/// Upkeep that long rounds have delayed continues for this part of the delay, …
pub const UPKEEP_DELAY_PART: u64 = 8;
/// … but at most this long.
pub const UPKEEP_CATCH_UP_NANOS_MAX: u64 = 20_000_000;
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

const _: () = assert!(UPKEEP_MS_MAX < WORKER_STALL_MS_MAX);
const _: () = assert!(GOODBYE_PAUSE_MS_MAX < GOODBYE_MS_MAX);
const _: () = assert!(BULK_BYTES_MAX_UNAUTHENTICATED < READ_BYTES / 2);

// Settings (`config`).

/// Seconds of which LATENCY HISTORY shows the longest event, for each source.
pub const LATENCY_EVENTS_MAX: usize = 160;

// Metrics and HTTP.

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

/// Commands between MULTI and EXEC. They take about 0.1 s, during which others wait.
pub const TRANSACTION_COMMANDS_MAX: usize = 256 * 1024;
/// Memory for them, without large values. All connections together have less than that on nodes
/// with little memory.
pub const TRANSACTION_QUEUE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Keys that a connection may watch.
pub const WATCHED_KEYS_MAX: usize = 64 * 1024;

const _: () = assert!(TRANSACTION_QUEUE_BYTES_MAX <= u32::MAX as usize);

// Files of the log (`wal`).

/// A backup that is not read for this long is dropped.
pub const BACKUP_IDLE_MS_MAX: u64 = 30_000;

// The log's thread.

/// A machine whose clock shows an earlier time, in Unix milliseconds, has not been given the time
/// yet: 1 January 2020.
pub const CLOCK_MS_MIN: u64 = 1_577_836_800_000;
/// Memory may exceed its limit by this part while data is loaded, because it may be packed less
/// densely than before.
pub const RECOVERY_SPARE_PART: u64 = 8;
/// Approximate overhead of an item, for estimating how much memory is needed.
pub const RECOVERY_ITEM_BYTES: u64 = 24;
/// Interval of progress messages during recovery.
pub const RECOVERY_TOLD_MS: u64 = 1000;
/// Number of damaged places listed when a node refuses to start.
pub const RECOVERY_DAMAGES_TOLD_MAX: usize = 4;
/// Largest capacity that is kept for the list of connections that wait for the disk.
pub const GATE_WAITS_KEPT_MAX: usize = 1024;

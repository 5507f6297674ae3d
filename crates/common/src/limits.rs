//! The limits of settings, users and metrics.

pub mod acl;
pub mod api;
pub mod board;
pub mod connections;

use crabcache_protocol::limits::KEY_BYTES_MAX;

// Steps of the engine. They are counted, so that none takes long however large a shard is.

/// What a process needs beside its data, however little memory there is: threads, buffers of
/// connections, code. 18 MiB were measured with 50 connections.
pub const MEMORY_REST_BYTES_MIN: u64 = 24 << 20;
/// What a busy cluster node needs beside its limit, however small that is: the idle process, the
/// backlog, requests in flight, and thousands of sockets. The Helm chart repeats this figure.
pub const MEMORY_REST_BYTES: u64 = 80 << 20;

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
/// Smallest memory limit: with less, the index alone would not fit.
pub const MAX_MEMORY_BYTES_MIN: u64 = 1024 * 1024;

const _: () = assert!(KEY_BYTES_MAX_STRICT <= KEY_BYTES_MAX);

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

const _: () = assert!(COMMAND_LATENCY_GROUPING < HISTOGRAM_NANOS_BITS);
const _: () = assert!(SHARD_LATENCY_GROUPING < HISTOGRAM_NANOS_BITS);

// Files of the log (`wal`).

/// Smallest `wal.segment_bytes`.
pub const WAL_SEGMENT_BYTES_MIN: u64 = 1024 * 1024;
/// Largest `wal.segment_bytes`.
pub const WAL_SEGMENT_BYTES_MAX: u64 = 4 << 30;
/// Smallest `wal.buffer_bytes`.
pub const WAL_BUFFER_BYTES_MIN: u64 = 1024 * 1024;

// Recovery (`wal::recovery`).

/// Most copies of an item, the primary's included.
pub const REPLICATION_FACTOR_MAX: u64 = cluster::control::FACTOR_MAX as u64;

// Bounds of the control plane (`control`).

/// Nodes whose clocks are further apart are reported: deadlines go by them. Far more than a time
/// service leaves, and than a message takes.
pub const CLOCKS_APART_MS_MAX: u64 = 2000;

// Bounds of forwarding, of waiting for other nodes, and of the topology that clients see.

/// Maximum length of an advertised host name or address, which is the limit of a DNS name.
pub const HOST_BYTES_MAX: usize = 253;

// Limits of listeners for clients, and of the Sentinel port.

/// Most listeners in `server.listeners`.
pub const LISTENERS_MAX: usize = 16;
/// Longest name of a listener.
pub const LISTENER_NAME_BYTES_MAX: usize = 32;
/// Longest path of a Unix socket, which is the limit of Linux.
pub const UNIX_SOCKET_PATH_BYTES_MAX: usize = 107;

// Six more listeners have settings of their own.
const _: () = assert!(LISTENERS_MAX + 6 <= u8::MAX as usize);

/// Most names in `sentinel.masters`.
pub const SENTINEL_MASTERS_MAX: usize = 64;
/// Longest of these names.
pub const SENTINEL_NAME_BYTES_MAX: usize = 64;

// Bounds on the number of log frames that are taken or recovered at once.

/// At its default size, the log's buffer takes at most this part of the memory limit, …
pub const WAL_BUFFER_PART: u64 = 64;
/// … or this much if that is more.
pub const WAL_BUFFER_BYTES_LEAST: u64 = 2 * 1024 * 1024;

// Bounds of the memory pool: overdrafts, eviction, and large values outside of the shards.

/// Memory outside the engine counts only beyond this part of the limit, …
pub const OVERHEAD_ALLOWANCE_PART: u64 = 16;
/// … or beyond this much if that is more.
pub const OVERHEAD_ALLOWANCE_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Number of consecutive measurements in which it must appear.
pub const OVERHEAD_SAMPLES: usize = 4;
/// Collections are compacted while this part of the node's memory is fragmented, …
pub const FRAGMENTED_STEP_PART: u64 = 64;
/// … and at least this much.
pub const FRAGMENTED_STEP_BYTES_MIN: u64 = 2 * 1024 * 1024;
/// Within the limit, compaction pauses this many times as long as it has worked.
pub const COMPACTION_PAUSE_TIMES: u64 = 4;

// Limits of scripts and functions, beside those of the crate `scripts`.

/// Default time after which a running script counts as busy. It is stopped after twice this time.
pub const SCRIPT_MS_MAX_DEFAULT: u64 = 5000;

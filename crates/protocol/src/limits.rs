//! The limits of commands and of the protocols that carry them.

pub mod commands;
pub mod memcached;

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

// Cost of a single command in the engine.

/// Most vertices of GEOSEARCH BYPOLYGON. Each candidate is tested against every edge.
pub const POLYGON_VERTICES_MAX: usize = 4096;

// Workers and sessions.

/// Most commands in a batch, which is decoded, hashed and executed together.
pub const BATCH_COMMANDS_MAX: usize = 64;
/// Arguments that a worker keeps room for between two batches.
pub const BATCH_ARGS_KEPT_MAX: usize = 16 * 1024;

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

// Streams.

/// Longest ID of an idempotent producer. Memory holds it once, but snapshots and the log repeat it
/// for each of the producer's messages.
pub const PRODUCER_ID_BYTES_MAX: usize = 256;

// Recording of the log in the engine.

// Every record fits into a frame of its own.
const _: () =
    assert!(VALUE_BYTES_MAX_RELAXED + 2 * KEY_BYTES_MAX <= cluster::record::frame::BODY_BYTES_MAX);

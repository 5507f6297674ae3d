//! Bounds of commands whose reply or work can be much larger than the data that they read.

use super::BUFFERS_BYTES_MIN;
pub use crabcache_engine::limits::commands::*;

/// Bytes of repeated values that a reply may contain, however little buffer space is left.
pub const REPEATED_BYTES_MIN: usize = 1024 * 1024;
/// Bytes of repeated values in a reply to a forwarded command.
pub const REPEATED_BYTES_FORWARDED: usize = 16 * 1024 * 1024;
/// Bytes of a transaction's replies after which long ones are dropped, without a memory limit.
pub const TRANSACTION_REPLIES_BYTES_UNBOUNDED: u64 = 4 * 1024 * 1024 * 1024;
/// The same with a limit is that limit, but at least this much.
pub const TRANSACTION_REPLIES_BYTES_MIN: usize = BUFFERS_BYTES_MIN as usize;
/// Longest reply that a transaction never drops.
pub const TRANSACTION_SHORT_REPLY_BYTES_MAX: usize = 128;

const _: () = assert!(REPEATED_BYTES_MIN <= REPEATED_BYTES_FORWARDED);

//! Bounds of commands whose reply or work can be much larger than the data that they read.

use super::VALUE_BYTES_MAX_RELAXED;
pub use crabcache_engine::limits::commands::*;

/// Bytes of repeated values that a reply may contain, however little buffer space is left.
pub const REPEATED_BYTES_MIN: usize = 1024 * 1024;
/// Bytes of repeated values in a reply to a forwarded command.
pub const REPEATED_BYTES_FORWARDED: usize = 16 * 1024 * 1024;
/// Bytes of replies that a transaction may have, however much other clients have left unread.
pub const TRANSACTION_REPLIES_BYTES_MIN: u64 = 64 * 1024;
/// Most bytes of a forwarded transaction's replies, which travel in one message.
pub const TRANSACTION_FORWARDED_REPLIES_BYTES_MAX: u64 = VALUE_BYTES_MAX_RELAXED as u64 + (1 << 20);
/// Longest reply that a transaction never drops.
pub const TRANSACTION_SHORT_REPLY_BYTES_MAX: usize = 128;

const _: () = assert!(REPEATED_BYTES_MIN <= REPEATED_BYTES_FORWARDED);

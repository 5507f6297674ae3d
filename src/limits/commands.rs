//! Bounds of commands whose reply or work can be much larger than the data that they read.

use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;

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

/// How long CRABCACHE INSIGHT waits for another node before it reports that node as missing.
pub const INSIGHT_REPLY_MS_MAX: u64 = 2000;
/// Requests for CRABCACHE INSIGHT that query the other nodes at once. Further ones wait.
pub const INSIGHT_REQUESTS_MAX: usize = 4;
/// The largest COUNT of HOTKEYS START, as in Redis.
pub const HOTKEYS_COUNT_MAX: usize = 64;
/// The longest DURATION of HOTKEYS START, as in Redis.
pub const HOTKEYS_SECONDS_MAX: usize = 1_000_000;
/// Keys for which HOTKEYS keeps a sum, per metric and part. A full table drops the smaller half.
/// Further keys of a single command are ignored.
pub const HOTKEYS_TABLE_KEYS_MAX: usize = 512;
/// Parts of a recording of HOTKEYS, each with its own lock. Further workers share them.
pub const HOTKEYS_PARTS: usize = 8;
/// Bytes of a key that HOTKEYS keeps. Longer keys with the same beginning count as one.
pub const HOTKEYS_KEY_BYTES_MAX: usize = 256;

const _: () = assert!(REPEATED_BYTES_MIN <= REPEATED_BYTES_FORWARDED);

/// How long a command such as MIGRATE waits on a single node for the end of a pause or a long
/// script, or for space in the log.
pub const OWN_REQUEST_WAIT_MS_MAX: u64 = 2000;
/// Pause between tries during that wait.
pub const OWN_REQUEST_RETRY_MS: u64 = 5;

//! Bounds of commands whose reply or work can be much larger than the data that they read.

use super::{BUFFERS_BYTES_MIN, GLOB_STEPS_MAX};

/// Bytes of repeated values that a reply may contain, however little buffer space is left.
pub const REPEATED_BYTES_MIN: usize = 1024 * 1024;
/// Bytes of repeated values in a reply to a forwarded command.
pub const REPEATED_BYTES_FORWARDED: usize = 16 * 1024 * 1024;
/// Bytes of repeated values in the list that SORT stores on a node without a memory limit.
pub const REPEATED_BYTES_STORED_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Bytes that may be repeated in addition, for each argument or element that a command processes.
pub const REPEATED_BYTES_PER_ITEM: usize = 48;
/// What a repeated value counts in addition to its length.
pub const REPEATED_VALUE_OVERHEAD_BYTES: usize = 16;
/// Bytes at the start of a reply that are not examined for repeated values.
pub const REPEATED_UNCHECKED_BYTES: usize = 256 * 1024;
/// Bytes of a transaction's replies after which long ones are dropped, without a memory limit.
pub const TRANSACTION_REPLIES_BYTES_UNBOUNDED: u64 = 4 * 1024 * 1024 * 1024;
/// The same with a limit is that limit, but at least this much.
pub const TRANSACTION_REPLIES_BYTES_MIN: usize = BUFFERS_BYTES_MIN as usize;
/// Longest reply that a transaction never drops.
pub const TRANSACTION_SHORT_REPLY_BYTES_MAX: usize = 128;
/// Most names that COMMAND INFO and COMMAND DOCS accept.
pub const COMMAND_NAMES_MAX: usize = 1024;

/// Steps for which KEYS or a SCAN command may match names beyond [`GLOB_STEPS_PER_BYTE`].
pub const GLOB_COMMAND_STEPS_MAX: usize = 16 * 1024 * 1024;
/// Steps that each byte of a name adds to the budget. Ordinary patterns need fewer, so they work on
/// any number of names.
pub const GLOB_STEPS_PER_BYTE: usize = 16;
/// Bytes of a character class that count as one step.
pub const GLOB_CLASS_BYTES_PER_STEP: usize = 4;

/// APPEND and SETRANGE patch a string if they write at most this part of its length. Otherwise they
/// store a new value, which the log shares instead of copying it.
pub const PATCH_PART: usize = 4;

const _: () = assert!(GLOB_STEPS_MAX <= GLOB_COMMAND_STEPS_MAX);
const _: () = assert!(REPEATED_BYTES_MIN <= REPEATED_BYTES_FORWARDED);

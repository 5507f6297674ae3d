//! Bounds of commands whose reply or work can be much larger than the data that they read.

use super::GLOB_STEPS_MAX;

/// Bytes of repeated values in the list that SORT stores on a node without a memory limit.
pub const REPEATED_BYTES_STORED_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Bytes that may be repeated in addition, for each argument or element that a command processes.
pub const REPEATED_BYTES_PER_ITEM: usize = 48;
/// What a repeated value counts in addition to its length.
pub const REPEATED_VALUE_OVERHEAD_BYTES: usize = 16;
/// Bytes at the start of a reply that are not examined for repeated values.
pub const REPEATED_UNCHECKED_BYTES: usize = 256 * 1024;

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
/// A small string that outgrows its item gets up to this part of its length as spare bytes.
pub const STRING_SPARE_PART: usize = 4;

const _: () = assert!(GLOB_STEPS_MAX <= GLOB_COMMAND_STEPS_MAX);

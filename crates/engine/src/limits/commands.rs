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
/// SCAN with a pattern or a type examines up to this many keys to find COUNT of them.
pub const SCAN_FILTERED_KEYS_MAX: usize = 2048;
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

/// A reservation of working memory grows by at least this part of its size.
pub const WORKING_STEP_PART: usize = 16;
/// Requests may leave the node in debt by this part of its limit.
pub const WORKING_DEBT_PART: u64 = 64;
/// How often a reservation evicts, while what it has evicted is not free or others take it.
pub const WORKING_ROUNDS_MAX: u32 = 8;
/// How often a command is executed while only its own shards can evict for it.
pub const WORKING_ATTEMPTS_MAX: u32 = 24;
/// The number of a command's keys that are protected from eviction meanwhile.
pub const WORKING_PINNED_KEYS_MAX: usize = 16;
/// A command selects this many elements before it checks that the node has memory for all. It is a
/// power of two, and their lists and tables fit into the allowance of requests.
pub const SELECTION_UNCHECKED_ELEMENTS: usize = 64 * 1024;
/// The most that a sort, combination or search takes for each element, …
pub const SELECTED_ELEMENT_BYTES: u64 = 192;
/// … and how often it copies their bytes.
pub const SELECTED_COPIES: u64 = 3;
/// About how many names are sampled to estimate the size of a union.
pub const SAMPLED_NAMES: usize = 32 * 1024;
/// A name is sampled once more often for each time that it has this length.
pub const SAMPLED_NAME_BYTES: usize = 64;
/// Elements of this length are sent by reference.
pub const LENT_ELEMENT_BYTES_MIN: usize = 4 * 1024 * 1024;
/// What a value takes in a reply beyond its length, …
pub const REPLY_VALUE_BYTES: usize = 8;
/// … and what a score, a time or an ID takes.
pub const REPLY_NUMBER_BYTES: usize = 32;
/// What a command on several collections takes for each key.
pub const COMBINED_KEY_BYTES: usize = 160;
/// What each element takes while a set or sorted set is built from many, beside the result.
pub const BUILT_ELEMENT_BYTES: usize = 56;
/// What each field takes while its deadline is changed, beside the copies of its bytes.
pub const CHANGED_FIELD_BYTES: usize = 256;
/// What each subcommand of BITFIELD takes for its result, …
pub const BIT_FIELD_RESULT_BYTES: usize = 48;
/// … and for each byte that it changes.
pub const BIT_FIELD_CHANGE_BYTES: usize = 32;
/// What each entry of a stream takes while it is delivered or claimed, with its stored state.
pub const DELIVERY_BYTES: usize = 192;
/// What a group, a consumer or a pending entry takes in a reply of XINFO, beside its name.
pub const STREAM_INFO_BYTES: usize = 160;
/// What each entry takes while XTRIM removes it or its references singly.
pub const TRIMMED_ENTRY_BYTES: usize = 48;
/// What each entry, field and pending entry of a stream takes in DUMP, beside its bytes.
pub const DUMPED_PART_BYTES: usize = 96;
/// RESTORE first assumes that no string of its payload is longer.
pub const RESTORE_PART_BYTES_MIN: u64 = 64 * 1024;
/// The value of a compressed payload is rarely more than this many times as large.
pub const RESTORED_FACTOR: usize = 128;
/// RESTORE estimates the size of a collection from the part that this many bytes of edits build.
pub const RESTORE_SAMPLE_BYTES: u64 = 1024 * 1024;

const _: () = assert!(GLOB_STEPS_MAX <= GLOB_COMMAND_STEPS_MAX);

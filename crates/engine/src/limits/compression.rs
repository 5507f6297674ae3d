//! The limits of the compression of cold strings.

use std::ops::RangeInclusive;

/// Shorter strings gain too little beside their key and the header of a compressed value.
pub const VALUE_BYTES_MIN: usize = 96;
/// A value is stored compressed only if that saves this part of it.
pub const SAVING_PART_MIN: usize = 8;
/// The level of zstd.
pub const LEVEL: i32 = 3;
/// The savings may reach this many eighths of the memory limit. That bounds the size of snapshots
/// and backups, and the time of a restart or a resync.
pub const SAVED_EIGHTHS_MAX: u8 = 56;
/// A primary may save this part more than the nodes with its replicas can.
pub const SAVINGS_TOLERANCE_PART: u64 = 32;
/// Statistics report the savings in steps of this size, so that they do not show those of one key.
pub const REPORTED_STEP_BYTES: u64 = 64 * 1024;

// The hand that compresses.

/// Maintenance compresses while less than this part of the limit is free.
pub const FREE_PART: u64 = 8;
/// This part of a shard's segments, the newest ones, stay uncompressed, …
pub const FRESH_PART: usize = 14;
/// … and at least this many.
pub const FRESH_SEGMENTS_MIN: usize = 4;
/// A standby keeps this smaller part. Its dictionaries differ from those of the active cluster, and
/// it must still hold all keys.
pub const STANDBY_FRESH_PART: usize = 4 * FRESH_PART;
/// A step ends after compressing this many bytes, which takes about 0.1 ms, …
pub const STEP_BYTES: usize = 8 * 1024;
/// … or after examining this many items.
pub const STEP_ITEMS: usize = 128;
/// Compressing a byte counts like moving this many.
pub const COST_FACTOR: usize = 8;
/// While space is short, a write compresses this many times its size. Compressing is slow, so
/// unlike eviction it does not hurry when the last spare block is gone.
pub const BYTES_PER_WRITTEN_BYTE: i64 = 3;
/// A write that has overdrawn more blocks than this evicts, since compressing for it would delay
/// other clients.
pub const DEBT_BLOCKS_MAX: u64 = 4;
/// One in so many reads of a frequently used value stores it uncompressed again. A value that is
/// read less often would not repay the cost of compressing it once more.
pub const READS_PER_UNPACKING: u32 = 32;
/// A walk counts a compressed value as one more item for each of these.
pub const WALK_BYTES_PER_ITEM: usize = 1024;
/// A new dictionary makes a shard examine old segments if it has left this part of them plain.
pub const SKIPPED_PART: u64 = 32;

// Dictionaries.

/// Dictionaries are trained while less than this part of the limit is free.
pub const TRAINING_FREE_PART: u64 = 3;
/// A dictionary has this part of the limit, …
pub const DICTIONARY_PART: u64 = 2048;
/// … within these bounds.
pub const DICTIONARY_BYTES: RangeInclusive<u64> = 16 * 1024..=64 * 1024;
/// No dictionary is trained while all of them take this part of the limit, …
pub const DICTIONARIES_PART: u64 = 24;
/// … or while a database has this many prefixes.
pub const PREFIXES_MAX: usize = 32;
/// A prefix gets its own dictionary from this part of the sampled bytes on.
pub const PREFIX_PART: usize = 16;
/// The words of a key that count towards its prefix.
pub const PREFIX_WORDS_MAX: usize = 4;
/// A dictionary contains fragments of values, so it is replaced after this time.
pub const DICTIONARY_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Replacing dictionaries takes at least this long. If one node unpacked its replicas before the
/// others had evicted any, it would evict all of its own keys for them.
pub const RETIRING_MS_MIN: u64 = 20_000;
/// A renewal that fails is repeated for this long. Then the old dictionaries are retired anyway.
pub const RENEWAL_MS_MAX: u64 = 60 * 60 * 1000;
/// Segments from which a renewal takes values for its survey.
pub const RENEWAL_PICKS: u64 = 256;
/// A shard requests a survey of its new values after this many new segments at the latest.
pub const SURVEY_SEGMENTS_MAX: u64 = 64;
/// Segments from which a survey takes values, …
pub const SURVEY_PICKS: u64 = 32;
/// … and the bytes that it takes from each.
pub const SURVEY_PICK_BYTES: usize = 4 * 1024;
/// Training uses this many times the size of the dictionary, …
pub const TRAINING_FACTOR: usize = 24;
/// … in parts of this size, …
pub const TRAINING_PICK_BYTES: usize = 16 * 1024;
/// … from at most this many segments.
pub const TRAINING_PICKS_MAX: u64 = 1024;
/// Items that sampling examines under one lock.
pub const PICK_ITEMS_MAX: usize = 512;
/// Fewer values say too little about a prefix.
pub const SAMPLES_MIN: usize = 3;
/// Values that shrink by less than this factor are not compressed.
pub const RATIO_MIN: f64 = 1.25;
/// A dictionary is trained again when it reaches less than this part of the expected ratio.
pub const DECAY: f64 = 0.8;
/// A new dictionary must be better than the old one by this factor.
pub const IMPROVEMENT_MIN: f64 = 1.05;

const _: () = assert!(VALUE_BYTES_MIN > super::STATE_STRING_BYTES_MAX);

//! Bounds of syncing the log (`wal`).

use super::WAL_BLOCK_BYTES;

/// How far ahead of the log zeros are written under `wal.policy = sync`. Syncing bytes that were
/// written before need not update the file system's metadata.
pub const WAL_FILL_AHEAD_BYTES: u64 = 4 * 1024 * 1024;
/// Bytes of zeros that are written at once.
pub const WAL_FILL_STEP_BYTES: usize = 512 * 1024;
/// A sync waits until this part of the connections that waited for the previous one is waiting
/// again: half of them, so that they form two groups, one served while the disk works for the
/// other.
pub const WAL_GATHER_PART: u64 = 2;
/// Longest such wait: this, or half of a sync's duration if that is longer.
pub const WAL_GATHER_US_MAX: u64 = 500;
/// A sync never waits for more than this many times a sync's duration.
pub const WAL_GATHER_SYNCS_MAX: u64 = 4;
/// Shortest wait that is worthwhile.
pub const WAL_GATHER_US_MIN: u64 = 20;

const _: () = assert!(WAL_FILL_STEP_BYTES.is_multiple_of(WAL_BLOCK_BYTES));

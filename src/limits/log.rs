//! Bounds on the number of log frames that are taken or recovered at once.

/// Frames that wait to be written before writers wait as well. During recovery, most frames that
/// were written together may wait for each other.
pub const LOG_FRAMES_MAX: u64 = 32 * 1024;
/// Most frames that wait for an earlier record during recovery; with more, a record must be
/// missing. Writers may exceed [`LOG_FRAMES_MAX`] by what they are working on.
pub const RECOVERY_WAITING_FRAMES_MAX: usize = 256 * 1024;

/// How long a snapshot waits at its start for recorded changes to be written, so that no more of
/// the log than necessary must be kept.
pub const WAL_NUMBER_MS_MAX: u64 = 1000;
/// Most missing log files that are listed by name.
pub const RECOVERY_MISSING_FILES_MAX: usize = 1024;
/// At its default size, the log's buffer takes at most this part of the memory limit, …
pub const WAL_BUFFER_PART: u64 = 64;
/// … or this much if that is more.
pub const WAL_BUFFER_BYTES_LEAST: u64 = 2 * 1024 * 1024;

const _: () = assert!(LOG_FRAMES_MAX * 8 <= RECOVERY_WAITING_FRAMES_MAX as u64);

//! Limits of the audit log.

/// Entries kept in memory for the dashboard.
pub const RECENT_MAX: usize = 128;
/// Most lines per second for each of logins, denials and reads. Further ones are only counted.
pub const LINES_PER_SECOND_MAX: u32 = 100;
/// Most lines that wait to be written. Further ones are only counted, unless they are changes.
pub const QUEUED_MAX: usize = 4096;
/// Milliseconds for which repetitions of a login or denial are collected into one line.
pub const MERGED_MS: u64 = 60_000;
/// Most different logins, and most different denials, whose repetitions are collected.
pub const MERGED_MAX: usize = 1024;
/// Most bytes of one argument, name or outcome in an entry.
pub const WORD_BYTES_MAX: usize = 256;
/// Bytes of a command after which its further arguments are left out.
pub const COMMAND_BYTES_MAX: usize = 2048;
/// Milliseconds between two reports of merged and dropped events.
pub const REPORT_MS: u64 = 1000;

//! The limits of the command-line tools.

pub mod operators;

use crabcache_protocol::limits::VALUE_BYTES_MAX;

// `crabcache bench`, the load generator.

/// Most keys, because key numbers are scattered by 64-bit products.
pub const BENCH_KEYS_MAX: u64 = u32::MAX as u64;
/// Most connections of a run, all threads together.
pub const BENCH_CONNECTIONS_MAX: usize = 50_000;
/// Most threads of a run.
pub const BENCH_THREADS_MAX: usize = 256;
/// Most requests in flight on one connection.
pub const BENCH_PIPELINE_MAX: usize = 100_000;
/// A connection with this much unsent output gets no further request.
pub const BENCH_OUT_BYTES_MAX: usize = 1024 * 1024;
/// Bytes read from a socket at once.
pub const BENCH_READ_BYTES: usize = 256 * 1024;
/// Interval at which the progress line of `bench` is updated.
pub const BENCH_PROGRESS_NANOS: u64 = 1_000_000_000;
/// Longest line of a reply, not counting values.
pub const BENCH_REPLY_LINE_BYTES_MAX: usize = 64 * 1024;
/// Longest whole reply to a command of the set-up (AUTH, FLUSHALL, INFO).
pub const BENCH_CONTROL_REPLY_BYTES_MAX: usize = 1024 * 1024;
/// Most requests in a window of a trace replay.
pub const BENCH_WINDOW_MAX: usize = 10_000;
/// Longest line of a trace.
pub const BENCH_TRACE_LINE_BYTES_MAX: usize = 64 * 1024;
/// Time limit for connecting, and for replies during the set-up.
pub const BENCH_CONNECT_MS_MAX: u64 = 10_000;
/// A server that sends no reply for this long ends the run.
pub const BENCH_STALL_MS_MAX: u64 = 30_000;
/// Number of different error texts quoted in a report.
pub const BENCH_ERROR_TEXTS_MAX: usize = 5;

const _: () = assert!(BENCH_OUT_BYTES_MAX <= VALUE_BYTES_MAX);

// Command line (`cli`).

/// Time limit of `crabcache healthcheck` for each step.
pub const HEALTHCHECK_MS_MAX: u64 = 3000;
/// Bytes of an answer that it reads.
pub const HEALTHCHECK_BYTES_MAX: u64 = 64 * 1024;

// `crabcache cli`.

/// Most redirects that one command follows.
pub const SHELL_REDIRECTS_MAX: u32 = 16;
/// Longest line of its input or of a reply. A line of MONITOR contains whole values.
pub const SHELL_LINE_BYTES_MAX: usize = 2 * 1024 * 1024 * 1024;
/// Bytes of commands after which `--pipe` waits for their replies.
pub const SHELL_PIPELINE_BYTES_MAX: usize = 128 * 1024;
/// The default COUNT of `--scan`.
pub const SHELL_SCAN_COUNT: u32 = 1000;
/// Longest password that `--askpass` reads.
pub const SHELL_PASSWORD_BYTES_MAX: usize = 4096;
/// Deepest nesting of a reply.
pub const SHELL_REPLY_DEPTH_MAX: u32 = 256;
/// Lines of history that a prompt starts with. The file is cut to them when it has twice as many.
pub const SHELL_HISTORY_LINES_MAX: usize = 1000;
/// Longest line that is written to the history file.
pub const SHELL_HISTORY_LINE_BYTES_MAX: usize = 4096;

// Files of the log (`wal`).

/// Interval of the progress messages of `crabcache backup` and `crabcache restore`.
pub const BACKUP_TOLD_MS: u64 = 1000;

//! Limits of scripts and functions, beside those of the crate `scripts`.

/// Shortest time between telling others of a script and stopping it: clients can end it meanwhile.
pub const SCRIPT_GRACE_MS_MIN: u64 = 2000;

/// Time after which other workers serve the clients of one that runs a script.
pub const SCRIPT_LONG_MS: u64 = 50;
/// From then on it gives clients to other workers this often.
pub const SCRIPT_RELIEF_MS: u64 = 20;
/// A worker that waits for a lock checks this often whether a script takes long, …
pub const SCRIPT_LOCK_US: u64 = 200;
/// … in which case the client waits instead, and tries again after at most this time.
pub const SCRIPT_WAIT_MS_MAX: u8 = 100;

/// Scripts that a worker finds without asking the node.
pub const SCRIPTS_RECENT_MAX: usize = 32;

/// Bytes for the command of a script that a worker keeps between two runs.
pub const SCRIPT_COMMAND_BYTES_KEPT_MAX: usize = 16 * 1024;

/// Memory of a script until it writes. For a function it includes the variables of all libraries.
pub const SCRIPT_BYTES_MAX: usize = 64 << 20;

/// Longest reply to a command of a script, and of a script, until it writes.
pub const SCRIPT_REPLY_BYTES_MAX: usize = 64 << 20;

/// Longest time in which a library registers its functions.
pub const FUNCTION_LOAD_MS_MAX: u64 = 2000;

/// The same on a node that receives a library from its cluster, where it has been loaded before.
pub const FUNCTION_FOLLOW_MS_MAX: u64 = 10_000;
/// Changes of libraries by the clients of a node that wait; further ones are refused.
pub const FUNCTION_EDITS_MAX: usize = 16;

/// Libraries of functions, and the bytes of their sources together.
pub const LIBRARIES_MAX: usize = 1024;
/// See [`LIBRARIES_MAX`].
pub const LIBRARIES_BYTES_MAX: usize = 16 << 20;
/// Most bytes of a `redis.log` message that are logged.
pub const SCRIPT_LOG_BYTES_MAX: usize = 4096;
/// Most elements for which space is reserved before a command writes its reply to a script.
pub const SCRIPT_RESERVED_VALUES_MAX: usize = 1024;
/// Most words of a running function's command that FUNCTION STATS shows.
pub const FUNCTION_STATS_WORDS_MAX: usize = 8;
/// Most bytes that it shows of each.
pub const FUNCTION_STATS_WORD_BYTES_MAX: usize = 128;

//! Limits of users and their rules. All users together are limited by
//! [`USERS_BYTES_MAX`](cluster::control::USERS_BYTES_MAX).

/// Most bytes of a user's name.
pub const NAME_BYTES_MAX: usize = 256;
/// Most bytes of the rules in one command or line.
pub const RULES_BYTES_MAX: usize = 128 * 1024;
/// Most selectors of a user, besides its root rules. A refused command is checked against each.
pub const SELECTORS_MAX: usize = 64;
/// Most key patterns of a selector, and most channel patterns, command rules, passwords or
/// certificate names.
pub const ENTRIES_MAX: usize = 1024;
/// Most bytes of a rule, name or key that an error or ACL LOG quotes.
pub const QUOTED_BYTES_MAX: usize = 256;
/// Most entries that `server.acl_log_len` may allow.
pub const LOG_LEN_MAX: usize = 65_536;
/// How many of the latest entries of ACL LOG a denial may be merged with.
pub const LOG_MERGED_MAX: usize = 10;
/// Milliseconds after its last update in which an entry of ACL LOG takes equal denials.
pub const LOG_MERGED_MS: u64 = 60_000;

//! Bounds for clients of memcached's protocols.

/// Longest key, as in memcached.
pub const KEY_BYTES_MAX: usize = 250;
/// Longest value of a request. It is received in the connection's buffer; a longer one is skipped
/// and refused.
pub const VALUE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Longest line of text; a longer one closes the connection. The keys of `get` have no limit.
pub const LINE_BYTES_MAX: usize = 8 * 1024;
/// Longest opaque token of a meta command, with its letter.
pub const OPAQUE_BYTES_MAX: usize = 32;
/// No further request is translated once the commands that wait have this size. A worker keeps
/// buffers of up to twice this size.
pub const QUEUE_BYTES: usize = 64 * 1024;
/// The COUNT of each SCAN with which keys are listed. A connection holds one page at a time.
pub(crate) const LISTING_PAGE_KEYS: usize = 256;

//! Bounds for clients of memcached's protocols.

/// Size of a connection's replies at which they are translated and sent.
pub const OUTPUT_BYTES_MAX: usize = 256 * 1024;

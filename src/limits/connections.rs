//! Limits of everything before a connection's first command: address lists, the PROXY protocol and
//! TLS.

use super::READ_BYTES;

/// Longest PROXY header of version 2, with its extensions.
pub const PROXY_HEADER_BYTES_MAX: usize = 4096;

/// Longest time from accepting a connection to the end of its PROXY header and TLS handshake.
pub const HANDSHAKE_MS_MAX: u64 = 5000;
/// Most TLS handshakes in progress. Further connections wait, and hold no memory meanwhile.
pub const HANDSHAKES_MAX: usize = 256;
/// Time after which a handshake gives up its place to a waiting connection.
pub const HANDSHAKE_PROTECTED_MS: u64 = 1000;
/// Most connections in or before their handshake. Beyond it the oldest one is closed.
pub const HANDSHAKES_PENDING_MAX: usize = 4096;
/// Those that are accepted beyond `server.max_clients`, to be told that the node is full.
pub const HANDSHAKES_SPARE: usize = 16;
/// A node starts with at most one client for this much memory of its machine. In an outage all of
/// them may wait at once, with 7 KiB each, and a cluster node cannot evict its replicas for that.
pub const MACHINE_BYTES_PER_CLIENT: u64 = 20 * 1024;
/// Interval at which handshakes are checked for their time limits.
pub const HANDSHAKE_TICK_MS: u64 = 100;
/// Niceness of the handshake thread, so that connected clients take precedence.
pub const HANDSHAKE_NICENESS: i32 = 5;
/// Open files of the handshake thread: its epoll, its waker, and the spare connections.
pub const FILES_OF_HANDSHAKES: u64 = 2 + HANDSHAKES_SPARE as u64;

/// Most plaintext in a TLS record.
pub const TLS_RECORD_BYTES: usize = 16 * 1024;
/// Most bytes of an incomplete record or handshake message that a connection keeps.
pub const TLS_INPUT_BYTES_MAX: usize = 20 * 1024;
/// Most consecutive full reads of a socket that yield no plaintext. A record needs at most two.
pub const TLS_EMPTY_READS_MAX: usize = 4;
/// Encrypted bytes after which a long reply is written to the socket.
pub const TLS_WRITE_BYTES: usize = 64 * 1024;
/// Size of a thread's buffer for encrypted bytes, and the most unsent ones of a connection.
pub const TLS_BUFFER_BYTES: usize = 96 * 1024;

const _: () = assert!(TLS_INPUT_BYTES_MAX >= 5 + TLS_RECORD_BYTES + 2048, "RFC 5246, 6.2.3");
const _: () = assert!(TLS_BUFFER_BYTES >= READ_BYTES + TLS_INPUT_BYTES_MAX);
const _: () = assert!(TLS_BUFFER_BYTES >= TLS_WRITE_BYTES + TLS_INPUT_BYTES_MAX);

/// Interval at which certificate files are read again.
pub const CERTIFICATE_RELOAD_MS: u64 = 10_000;

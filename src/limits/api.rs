//! Limits of the REST API.

pub use crabcache_common::limits::api::*;

/// The API's connections get at most one in so many of the open files.
pub const FILES_PER_CONNECTION: u64 = 3;
/// Open files of the API's listener and runtime.
pub const FILES_OF_API: u64 = 7;
/// Most connections to workers. A request that needs another one gets 503.
pub const LINKS_MAX: usize = 2048;
/// While more connections to workers are open, each is closed after its request.
pub const LINKS_KEPT_MAX: usize = 1024;
/// How long a new connection waits for room in a worker's inbox before its request gets 503.
pub const LINK_MS_MAX: u64 = 1_000;
/// Pause between its attempts.
pub const LINK_RETRY_MS: u64 = 5;
/// Longest time until the head of the next request is complete. It exceeds the 60 s for which
/// proxies commonly keep idle connections.
pub const HEAD_MS_MAX: u64 = 65_000;
/// Largest head of a request. A longer one gets 431.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Longest time for a body to arrive, after which the request gets 408.
pub const BODY_MS_MAX: u64 = 60_000;
/// Longest time for commands to reply, after which the request gets 504.
pub const REPLY_MS_MAX: u64 = 60_000;
/// Longest timeouts of the blocking commands of a request, together.
pub const BLOCK_MS_MAX: u64 = 30_000;
/// A client that accepts no byte of its response for this long is closed.
pub const WRITE_MS_MAX: u64 = 60_000;
/// How long unread input is discarded before closing, so that the client receives its response.
pub const LINGER_MS_MAX: u64 = 1_000;
/// Largest JSON body of a batch or of commands. A larger one gets 413.
pub const JSON_BYTES_MAX: usize = 16 << 20;
/// Largest JSON body about one key.
pub const SMALL_JSON_BYTES_MAX: usize = 4096;
/// Most bytes of replies that are converted to JSON, except for transactions and scripts. More
/// get 413.
pub const JSON_REPLY_BYTES_MAX: usize = 16 << 20;
/// Most operations of a batch, and most commands of a pipeline.
pub const OPERATIONS_MAX: usize = 1000;
/// Bytes of the bodies and replies of all requests together. Beyond that a request waits, unless
/// it is the only large one.
pub const BUFFER_BYTES_MAX: usize = 128 << 20;
/// Bytes of each request that do not count towards [`BUFFER_BYTES_MAX`].
pub const BUFFER_BYTES_FREE: usize = 16 * 1024;
/// Unsent bytes of all event streams together. Beyond that streams wait.
pub const STREAM_BUFFER_BYTES_MAX: usize = 64 << 20;
/// Bytes of each piece of a stream that do not count towards [`STREAM_BUFFER_BYTES_MAX`].
pub const STREAM_BUFFER_BYTES_FREE: usize = 512;
/// A connection that has held buffer memory for this long is closed if another waits for it.
pub const BUFFER_PROTECTED_MS: u64 = 3_000;
/// Longest wait of a request for buffer memory.
pub const BUFFER_WAIT_MS_MAX: u64 = 10_000;
/// Pause between its attempts.
pub const BUFFER_RETRY_MS: u64 = 50;
/// Event streams leave one in so many connections to other requests.
pub const CONNECTIONS_PER_SPARE: usize = 6;
/// Least room for a read of replies.
pub const READ_BYTES_MIN: usize = 1024;
/// Most room that is added for a read of replies of unknown length.
pub const READ_BYTES_MAX: usize = 256 * 1024;
/// Responses up to this size are not compressed.
pub const GZIP_BYTES_MIN: usize = 1024;
/// Nor are larger ones, which would delay other requests.
pub const GZIP_BYTES_MAX: usize = 4 << 20;
/// Longest `X-Request-Id`. A longer one is replaced.
pub const REQUEST_ID_BYTES_MAX: usize = 128;
/// Most entity tags in `If-Match` or `If-None-Match`.
pub const ETAGS_MAX: usize = 16;
/// Most bytes of a client's text that an error repeats.
pub const DETAIL_BYTES_MAX: usize = 512;
/// How long browsers may cache the result of a preflight request, in seconds.
pub const PREFLIGHT_SECONDS: u16 = 600;

const _: () = assert!(BLOCK_MS_MAX < REPLY_MS_MAX && LINKS_KEPT_MAX < LINKS_MAX);

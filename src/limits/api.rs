//! Limits of the REST API.

/// The API's connections get at most one in so many of the open files.
pub const FILES_PER_CONNECTION: u64 = 3;
/// Open files of the API's listener and runtime.
pub const FILES_OF_API: u64 = 7;
/// Open files of each further thread.
pub const FILES_PER_THREAD: u64 = 4;
/// Another thread starts when each has this many connections. A connection has one request in
/// progress, so it takes several to keep a thread busy.
pub const CONNECTIONS_PER_THREAD: usize = 8;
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
/// Size from which a piece of a JSON response is sent.
pub const JSON_PIECE_BYTES: usize = 64 * 1024;
/// Bytes of a string that are encoded at once. Base64 needs a multiple of three.
pub const JSON_STRING_STEP_BYTES: usize = 6 * 1024;
/// Largest piece: escaping makes a string up to six times as long, and punctuation follows it.
pub const JSON_PIECE_BYTES_MAX: usize = JSON_PIECE_BYTES + 7 * JSON_STRING_STEP_BYTES;
/// What an argument of a command counts beside its bytes: its RESP framing and its place in the
/// lists of arguments, here and in the worker.
pub const ARGUMENT_BYTES: usize = 64;
/// The bodies and replies of all requests together get one in so many bytes of `max_memory`.
/// Beyond that a request waits, unless it is the oldest large one.
pub const BUFFER_MEMORY_PART: u64 = 8;
/// The least that they get.
pub const BUFFER_BYTES_MIN: usize = 32 << 20;
/// The most that they get.
pub const BUFFER_BYTES_MAX: usize = 128 << 20;
/// Bytes of each request that do not count towards [`BUFFER_BYTES_MAX`].
pub const BUFFER_BYTES_FREE: usize = 16 * 1024;
/// Unsent bytes of all event streams together, unless [`BUFFER_MEMORY_PART`] allows less. Beyond
/// that streams wait.
pub const STREAM_BUFFER_BYTES_MAX: usize = 64 << 20;
/// Bytes of each piece of a stream that do not count towards [`STREAM_BUFFER_BYTES_MAX`].
pub const STREAM_BUFFER_BYTES_FREE: usize = 512;
/// A connection that has held buffer memory for this long is closed if another waits for it.
pub const BUFFER_PROTECTED_MS: u64 = 3_000;
/// One that had to wait for more memory itself has at least this long afterwards.
pub const BUFFER_GRACE_MS: u64 = 1_500;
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

/// Most threads of the API on a node with this many workers. One core is left for the commands.
pub fn threads_max(workers: usize) -> usize {
    workers.saturating_sub(1).max(1)
}

/// The API's share of a memory limit.
pub fn memory_share(max_memory: Option<u64>) -> usize {
    let share = max_memory.and_then(|bytes| usize::try_from(bytes / BUFFER_MEMORY_PART).ok());
    share.unwrap_or(usize::MAX).max(BUFFER_BYTES_MIN)
}

const _: () = assert!(JSON_STRING_STEP_BYTES.is_multiple_of(3));
const _: () = assert!(BLOCK_MS_MAX < REPLY_MS_MAX && LINKS_KEPT_MAX < LINKS_MAX);

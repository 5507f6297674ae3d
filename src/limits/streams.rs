//! Bounds of event streams and their tickets.

/// Most open streams of a node. Further ones are refused.
pub const STREAMS_MAX: usize = 10_000;
/// Most channels of a stream or ticket.
pub const CHANNELS_MAX: usize = 64;
/// Longest name of a channel with streams.
pub const NAME_BYTES_MAX: usize = 1024;
/// Longest message. Streams get a gap in place of a longer one.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// Memory for the messages that a node has numbered, and again for those of its own streams. Above
/// it, the longest logs and the oldest messages are dropped.
pub const REPLAY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Memory of a stored message beyond its payload.
pub const ENTRY_BYTES: usize = 80;
/// Age at which a message is dropped.
pub const REPLAY_MS_MAX: u64 = 60_000;
/// A channel keeps this many messages, or [`READER_BYTES_MAX`] if that is more, …
pub const REPLAY_MESSAGES: usize = 100;
/// … and all that are younger than this, so that a burst reaches the other nodes.
pub const BURST_MS: u64 = 5000;
/// Memory for the channels that a node numbers, and again for those of its own streams. Above it,
/// no channel is added.
pub const CHANNELS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory of a channel beyond its name.
pub const CHANNEL_BYTES: usize = 256;
/// Memory for the channel lists of all streams. Above it, streams are refused.
pub const READERS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory of a channel in such a list beyond its name.
pub const READER_CHANNEL_BYTES: usize = 128;

/// A reader that is further behind than this …
pub const READER_BYTES_MAX: u64 = 256 * 1024;
/// … and than this gets a gap, and continues with the newest message.
pub const READER_LAG_MS_MAX: u64 = 1000;
/// Longest wait of a new stream for the primaries of its channels, before its response begins.
pub const OPEN_MS_MAX: u64 = 3000;
/// Time without the primary of a channel after which a stream gets a gap and ends.
pub const UNAVAILABLE_MS_MAX: u64 = 10_000;
/// Time for which a node follows a channel after its last stream has closed.
pub const LINGER_MS: u64 = 10_000;
/// Interval at which old messages are dropped, and channels are routed to their primaries.
pub const TICK_MS: u64 = 512;

/// Longest time for which a primary holds a poll that has nothing to return.
pub const POLL_WAIT_MS: u64 = 1000;
/// Longest wait for the reply to any call about streams.
pub const CALL_MS_MAX: u64 = 5000;
/// Pause after a failed poll.
pub const POLL_RETRY_MS: u64 = 100;
/// Most channels that one poll adds, and most that it removes.
pub const POLL_CHANNELS_MAX: usize = 1024;
/// Size at which the reply to a poll is full.
pub const POLL_BYTES: usize = 256 * 1024;
/// Time after which a primary forgets a node that has not polled.
pub const SESSION_MS_MAX: u64 = 10_000;
/// Interval at which a primary asks the other nodes whether they have dropped messages for it.
pub const LOSS_CHECK_MS: u64 = 256;
/// Longest wait of a publisher for the ID of its message.
pub const CLAIM_MS_MAX: u64 = 4000;

/// Interval of the comments that keep an idle stream open.
pub const KEEP_ALIVE_MS: u64 = 15_000;
/// Clients wait for a random time between this …
pub const RETRY_MS_MIN: u64 = 1000;
/// … and this before they reconnect.
pub const RETRY_MS_MAX: u64 = 5000;
/// Size at which a piece of a stream's response is full.
pub const CHUNK_BYTES: usize = 8 * 1024;

/// Lifetime of a ticket, unless the request names one.
pub const TICKET_MS: u64 = 60_000;
/// Longest lifetime of a ticket.
pub const TICKET_MS_MAX: u64 = 600_000;
/// Memory for the unused tickets of a node. One user may take half of it.
pub const TICKETS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Memory of a ticket, and of each of its channels, beyond the names.
pub const TICKET_BYTES: usize = 96;
/// Longest body of a request for a ticket.
pub const TICKET_REQUEST_BYTES_MAX: usize = 2 * CHANNELS_MAX * NAME_BYTES_MAX;

const _: () = assert!(POLL_WAIT_MS < CALL_MS_MAX && CLAIM_MS_MAX < CALL_MS_MAX);
const _: () = assert!(CALL_MS_MAX < SESSION_MS_MAX && CLAIM_MS_MAX < BURST_MS);
const _: () = assert!(READER_LAG_MS_MAX < BURST_MS && BURST_MS < REPLAY_MS_MAX);
const _: () = assert!((MESSAGE_BYTES_MAX as u64) < READER_BYTES_MAX);
const _: () = assert!(OPEN_MS_MAX < UNAVAILABLE_MS_MAX && RETRY_MS_MIN < RETRY_MS_MAX);

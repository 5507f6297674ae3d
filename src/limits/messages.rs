//! Bounds of messages that clients receive without a request.

/// Memory of a subscription beyond its name.
pub const SUBSCRIPTION_BYTES: usize = 192;
/// All subscriptions may take this part of the memory for waiting commands and replies.
pub const SUBSCRIPTIONS_PART: u64 = 4;
/// Patterns are looked up by at most this many of their first bytes.
pub const PATTERN_PREFIX_BYTES_MAX: usize = 64;
/// The table of client-side caching may take this part of that memory, …
pub const TRACKING_PART: u64 = 2;
/// … and the prefixes of BCAST mode this part of the table.
pub const TRACKED_PREFIXES_PART: u64 = 2;
/// Memory of such a prefix beyond its name.
pub const TRACKED_PREFIX_BYTES: usize = 160;
/// Memory of a tracked key beyond its name, …
pub const TRACKED_KEY_BYTES: usize = 96;
/// … of its set of readers if it has several, …
pub const TRACKED_READERS_BYTES: usize = 160;
/// … and of each of those.
pub const TRACKED_READER_BYTES: usize = 32;
/// The table is swept when this part of its registrations may be of clients that have gone.
pub const TRACKING_STALE_PART: usize = 8;
/// Registrations that a sweep examines under one lock, …
pub const TRACKING_SWEEP_ITEMS: usize = 256;
/// … and how often it does that in a row.
pub const TRACKING_SWEEP_STEPS_MAX: usize = 2048;
/// Above this part of the memory for waiting commands and replies, unread messages disconnect the
/// clients whose sockets are full. At all of it, they disconnect any client with a backlog.
pub const UNREAD_PART: u64 = 2;
/// Such clients are disconnected until this part of that limit is free.
pub const UNREAD_FREED_PART: u64 = 8;
/// One message counts with at most this part of it, so that a single large one can be delivered.
pub const UNREAD_MESSAGE_PART: u64 = 4;
/// A client may have so many bytes of unread messages, whatever the others have.
pub const UNREAD_BYTES_MIN: usize = 16 * 1024;
/// PUBLISH waits for a subscriber whose socket has not been offered so many bytes yet, …
pub const UNOFFERED_BYTES_MAX: usize = 256 * 1024;
/// … for at most this long. After that, the subscriber counts as one that does not read.
pub const UNOFFERED_MS_MAX: u64 = 500;
const _: () = assert!(UNOFFERED_MS_MAX < super::HUNG_UP_MS_MAX, "a hang-up must not end the wait");
/// Longest message that is copied into a write. Longer ones are sent by reference.
pub const MESSAGE_COPIED_BYTES_MAX: usize = 1024;
/// A write to a subscriber takes no further message after this many bytes, …
pub const MAIL_WRITE_BYTES: usize = 256 * 1024;
/// … or after this many that were copied.
pub const MAIL_WRITE_COPIED_BYTES: usize = 32 * 1024;
/// Most such writes in one turn of a connection.
pub const MAIL_TURN_WRITES_MAX: usize = 8;
/// Places for messages that an empty mailbox keeps, and that are not counted.
pub const MAIL_SLOTS_KEPT: usize = 4;
/// Most bytes of messages that go to another node together; a single one may be longer.
pub const MESSAGES_CALL_BYTES_MAX: usize = 256 * 1024;
/// Longest wait until another node has delivered them.
pub const MESSAGES_CALL_MS_MAX: u64 = 5000;
/// Most bytes of messages that wait for another node. Further ones are dropped.
pub const MESSAGES_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Wait before a node that missed changes of keys is told so again.
pub const MESSAGES_RETRY_MS: u64 = 100;
/// Interval at which a call checks whether the node that it waits for is still up.
pub const NODE_DOWN_CHECK_MS: u64 = 20;
/// Longest wait for what another node's clients have subscribed to.
pub const SUBSCRIBERS_CALL_MS_MAX: u64 = 1000;
/// Memory of another node's subscriber count beyond its name. All such counts together may take as
/// much as the node's own subscriptions.
pub const SUBSCRIBER_COUNT_BYTES: usize = 64;
/// Interval at which a node reports the changes of subscriber counts for which no client waits.
pub const COUNTS_REPORT_MS: u64 = 256;
/// Longest wait until the other nodes count a subscription. A node that has been silent for so long
/// is not waited for.
pub const COUNTS_WAIT_MS_MAX: u64 = 3000;
/// Wait before a node that had no memory for some counts is sent all of them again.
pub const COUNTS_FULL_RETRY_MS: u64 = 10_000;
/// Keys that one message to a client in BCAST mode names.
pub const BROADCAST_KEYS_MAX: usize = 1024;
/// Most invalidations that wait for the reply to a blocking command. Further ones are sent at once.
pub const HELD_MESSAGES_MAX: usize = 256;
/// Longest time for which they wait.
pub const HELD_MS_MAX: u64 = 500;
/// Most bytes of a feed that are attached to the replies to forwarded commands. A longer backlog
/// may arrive after them.
pub const FEED_ATTACHED_BYTES_MAX: usize = 16 * 1024;
/// The same if a script has reported its reads. With more, its client's whole cache is invalidated.
pub const FEED_ATTACHED_READS_BYTES_MAX: usize = 1024 * 1024;
/// Backlog of a feed above which commands for MONITOR are dropped.
pub const FEED_MONITOR_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Interval at which a node asks the others again to relay events and changes.
pub const RELAY_RENEW_MS: u64 = 256;
/// Longest wait for their answers.
pub const RELAY_CALL_MS_MAX: u64 = 1000;
/// Time after which a node relays nothing more to one that has not asked again.
pub const RELAY_KEPT_MS: u64 = 10_000;
/// Most bytes of the prefixes that a node names. With more it asks for the changes of all keys.
pub const RELAY_PREFIX_BYTES_MAX: usize = 16 * 1024;

const _: () = assert!(4 * (RELAY_RENEW_MS + RELAY_CALL_MS_MAX) < RELAY_KEPT_MS);
const _: () = assert!(MESSAGES_CALL_BYTES_MAX < MESSAGES_QUEUE_BYTES_MAX);
const _: () = assert!(FEED_MONITOR_BYTES_MAX < MESSAGES_QUEUE_BYTES_MAX);

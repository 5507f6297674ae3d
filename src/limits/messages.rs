//! Bounds of messages that clients receive without a request.

/// Memory of a subscription beyond its name.
pub const SUBSCRIPTION_BYTES: usize = 192;
/// All subscriptions may take this part of the memory for waiting commands and replies.
pub const SUBSCRIPTIONS_PART: u64 = 4;
/// Small messages for a client are copied together into buffers of this size.
pub const MESSAGES_PIECE_BYTES: usize = 64 * 1024;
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

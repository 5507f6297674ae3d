//! Bounds of blocked clients, most of them for those that wait for keys of another node.

/// Memory of a blocked client's place in the queues, …
pub const TICKET_BYTES: usize = 384;
/// … of each of its keys beyond the name, …
pub const TICKET_KEY_BYTES: usize = 96;
/// … and of a key's queue beyond the name.
pub const QUEUE_BYTES: usize = 512;
/// Most blocked clients that a node registers at one other node. Further ones poll.
pub const REGISTRATIONS_MAX: usize = 16 * 1024;
/// Most memory for the keys of these registrations.
pub const REGISTERED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory that a registered key is counted with, besides its name.
pub const KEY_OVERHEAD_BYTES: usize = 128;
/// Most memory for the keys of one registration. A client with more polls.
pub const REGISTRATION_BYTES_MAX: usize = 256 * 1024;
/// Most changes of registrations in one call, and most notifications in one reply.
pub const BATCH_MAX: usize = 256;
/// Size at which a call takes no further changes.
pub const BATCH_BYTES: usize = 64 * 1024;
/// Longest time for which a primary holds a request for notifications while there are none.
/// On a channel, this is the interval of such requests.
pub const HOLD_MS_MAX: u64 = 1000;
/// Longest wait for any message on a channel.
pub const CALL_MS_MAX: u64 = 3000;
/// Time after which a primary drops a node's registrations if an expected message is missing.
pub const SILENCE_MS_MAX: u64 = 1000;
/// Time after which a notified client that has not reacted loses its place in the queue.
pub const TURN_MS_MAX: u64 = 500;
/// Interval of the checks for these times, and for groups that have moved.
pub const CHECK_MS: u64 = 250;
/// Interval at which a primary looks at keys again while a long command holds their shard.
pub const LOCKED_RETRY_MS: u64 = 5;
/// Time for which clients poll a node after their session has failed.
pub const FAILED_PAUSE_MS: u64 = 50;

const _: () = assert!(HOLD_MS_MAX < CALL_MS_MAX);
const _: () = assert!(CHECK_MS < TURN_MS_MAX && TURN_MS_MAX < SILENCE_MS_MAX);
const _: () = assert!(REGISTRATION_BYTES_MAX < REGISTERED_BYTES_MAX);

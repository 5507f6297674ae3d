//! Bounds of what answers and commands of clients take while they wait, all connections together.

use crabcache_protocol::limits::BULK_BYTES_MAX_UNAUTHENTICATED;

/// The bound is the engine's allowance beside `memory.max_memory`, or this much without a limit.
pub const BUFFERS_BYTES_UNBOUNDED: u64 = 1024 * 1024 * 1024;
/// Answers of one connection wait until it has taken some, once they are as long as this part of
/// what is left of the bound, …
pub const BUFFERS_ANSWER_PART: u64 = 4;
/// … but for so many bytes, which each connection may have.
pub const BUFFERS_ANSWER_BYTES_MIN: usize = 16 * 1024;
/// Reads from clients shrink to this size while the buffers are full.
pub(crate) const BUFFERS_READ_BYTES_MIN: usize = 4 * 1024;
/// The queue of a transaction may take this part of what is left of the bound.
pub const BUFFERS_QUEUE_PART: u64 = 2;
/// Only commands that are not whole, and queues, may take the last part of the bound: this much.
pub const BUFFERS_COMMAND_PART: u64 = 4;
/// Commands of one connection that wait, or are not whole, may take so many times what is left of
/// the bound, …
pub const BUFFERS_COMMAND_TIMES: u64 = 2;
/// … but for so many bytes of a command that is not whole, which each connection may have.
pub const BUFFERS_COMMAND_BYTES_MIN: usize = 32 * 1024;
/// A long command that finds no space beside those of other clients waits for it so long, …
pub const ROOM_WAIT_MS_MAX: u64 = 1000;
/// … and looks this often.
pub const ROOM_POLL_MS: u64 = 10;

const _: () = assert!(BULK_BYTES_MAX_UNAUTHENTICATED <= BUFFERS_COMMAND_BYTES_MIN);

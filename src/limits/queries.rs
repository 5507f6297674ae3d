//! Bounds of search queries.

use super::FORWARD_CALL_MS_MAX;
use crabcache_control::limits::PEER_DATA_MESSAGE_BYTES_MAX;

/// The timeout of a query without a TIMEOUT.
pub const QUERY_MS_DEFAULT: u64 = 5000;
/// The longest timeout, whatever a query asks for.
pub const QUERY_MS_MAX: u64 = 9000;
/// A query lets other clients of its thread run after this time.
pub const QUERY_TURN_NANOS: u64 = 200_000;
/// Queries of several turns that a node runs at once. Further ones wait.
pub const QUERIES_RUNNING_MAX: usize = 8;
/// The part of its timeout for which a query waits behind those. Under overload, each would
/// otherwise start just before its timeout, and none would finish.
pub const QUERY_QUEUE_PERCENT: u64 = 80;
/// How long after its timeout a query waits for other nodes, whose errors name the cause.
pub const QUERY_GRACE_MS: u64 = 500;
/// The pause before a query tries again to use a locked shard or an incomplete index.
pub const QUERY_RETRY_MS: u64 = 5;
/// How long a query waits for its index's definition to reach a node.
pub const QUERY_DEFINITION_MS_MAX: u64 = 1000;
/// For how many steps FT.INFO helps to build an index before it reports the progress. Unlike a
/// time, this completes an index of a few megabytes on a slow machine too. Each round of
/// FT.DROPINDEX DD has the same bound.
pub const INFO_BUILD_STEPS_MAX: usize = 1024;
/// Memory that the results of a query may take even if the client buffers are full.
pub const RESULTS_BYTES_MIN: usize = 32 * 1024;
/// Most memory of the results of a query on one node.
pub const RESULTS_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Long results are copied and freed in parts of about this size.
pub const RESULTS_PART_BYTES: usize = 64 * 1024;
/// A query whose rows have reached this size returns freed memory to the system after each turn.
pub const RESULTS_PURGED_BYTES_MIN: usize = 1024 * 1024;
/// The size of each part of a long reply. Freeing sorted rows can empty a page for every other row,
/// and the allocator returns each with a system call.
pub const REPLY_PART_BYTES: usize = 12 * 1024;
/// The longest message between nodes that a worker frees itself.
pub const MESSAGE_FREED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// While longer ones of this total size wait for the thread `results`, workers free those too.
pub const MESSAGES_DISCARDED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Results that wait for the thread that frees them. Further ones are freed by their workers.
pub const RESULTS_DISCARDED_MAX: usize = 4096;
/// Reports of accesses on their way to other nodes. Further ones are dropped.
pub const TOUCHES_PENDING_MAX: usize = 256;
/// Open cursors of a node.
pub const CURSORS_MAX: usize = 1024;
/// A cursor that is read through another node returns rows of about this size, …
pub const REMOTE_CURSOR_BYTES: usize = 1024 * 1024;
/// … and no row that is larger than this.
pub const REMOTE_CURSOR_ROW_BYTES_MAX: usize = 8 * 1024 * 1024;
/// FT.DROPINDEX DD fails if documents are left after this time.
pub const DELETE_DOCUMENTS_MS_MAX: u64 = 10 * 60_000;

const _: () = assert!(QUERY_MS_MAX < FORWARD_CALL_MS_MAX, "a node replies before its call ends");
const _: () = assert!(RESULTS_BYTES_MAX < PEER_DATA_MESSAGE_BYTES_MAX);

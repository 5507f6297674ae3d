//! Bounds of forwarding, of waiting for other nodes, and of the topology that clients see.

use crabcache_control::limits::{PEER_CALLS_MAX, PEER_DATA_MESSAGE_BYTES_MAX};
use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;

/// Most nodes in a topology reply.
pub const ANNOUNCED_NODES_MAX: usize = 1024;
/// After a group has got another master on a `local` listener, all nodes of the zone forward its
/// commands for this long instead of redirecting. Their views rarely differ for as long.
pub const REASSIGNED_FORWARD_MS: u64 = 2000;
/// The new master reads from the primary for this many times as long, which gives its replica time
/// to receive what clients wrote through the previous master.
pub const REASSIGNED_PRIMARY_READS_TIMES: u64 = 2;
/// Longest wait of WAIT; also applies to clients that ask for no limit.
pub const WAIT_MS_MAX: u64 = 3_600_000;
/// Interval at which WAIT checks the replicas.
pub const WAIT_STEP_MS: u64 = 2;
/// Longest single query to another node about its replicas; it is repeated afterwards.
pub const WAIT_ASK_MS_MAX: u64 = 1000;
/// Wait before querying a node again that could not answer.
pub const WAIT_REASK_MS: u64 = 20;
/// Longest wait of a command for a primary of its group.
pub const FORWARD_WAIT_MS_MAX: u64 = 2000;
/// After such a wait, a connection's outage ends when no command has waited or failed this long.
pub const FORWARD_REST_MS: u64 = 1000;
/// Shortest interval between checks for a primary; a new topology ends the wait earlier.
pub const FORWARD_STEP_MS_MIN: u64 = 1;
/// A command that waits this long for another node, the disk or replicas counts as delayed.
pub const LONG_WAIT_MS: u64 = 1000;
/// Longest interval between checks for a primary.
pub const FORWARD_STEP_MS_MAX: u64 = 50;
/// Time for a former primary to answer commands that it received before.
pub const FORWARD_GRACE_MS: u64 = 250;
/// Age of a command in database 0 up to which that time is renewed while the node is up. It leaves
/// enough of [`FORWARD_WAIT_MS_MAX`] to repeat a read at the new primary.
pub const FORWARD_LATE_MS_MAX: u64 = 750;
/// Longest wait for the reply to forwarded commands.
pub const FORWARD_CALL_MS_MAX: u64 = 10_000;
/// Most concurrent calls with forwarded commands to one node. Commands that arrive meanwhile share
/// the next call.
pub const FORWARD_CALLS_MAX: usize = 8;

/// Most long replies that wait for space on one channel. Further requests stay unread meanwhile.
pub(crate) const FORWARD_LONG_REPLIES_MAX: usize = 8;
/// Replies, and commands that add no data, are forwarded up to this size even without free memory.
pub(crate) const FORWARD_UNRESERVED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A lane reads no further replies while this many bytes of them wait for their connections.
pub(crate) const FORWARD_UNTAKEN_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// Longest request, or reply, that shares a channel with those of other clients.
pub const FORWARD_FRAME_BYTES_MAX: usize = 64 * 1024;
/// Unsent bytes at which a channel takes no further requests.
pub const FORWARD_CHANNEL_QUEUE_BYTES_MAX: usize = 1024 * 1024;
/// Most unanswered requests of a lane. Further ones use calls.
pub const FORWARD_CHANNEL_REQUESTS_MAX: usize = 16 * 1024;
/// Bytes of replies after which the rest of a pipeline waits until the client has received them.
pub const FORWARD_BATCH_REPLY_BYTES_MAX: usize = 256 * 1024;
/// A node refuses the requests on its lanes while waiting ones and undelivered replies take as much
/// as its client buffers may, or this much.
pub const FORWARD_HELD_BYTES_MAX: usize = 256 * 1024 * 1024;
/// One reply counts with at most this part of that budget.
pub(crate) const FORWARD_HELD_REPLY_PART: usize = 16;
/// A request that waits for another node exists twice: as commands to repeat, and as a message.
pub(crate) const FORWARD_REQUEST_COPIES: usize = 2;
/// The windows of all workers for unanswered forwarded commands have this part of the client
/// buffers. Copies, futures and the primary's buffers take several times as much.
pub(crate) const WINDOW_PART: u64 = 8;
/// The smallest window of a worker.
pub(crate) const WINDOW_BYTES_MIN: usize = 1024 * 1024;
/// Input up to this size is read even while the window is full, and does not count in it.
pub(crate) const WINDOW_EXEMPT_BYTES: usize = 1024;
/// A request takes at most this part of it, so that one large value does not stop all others.
pub(crate) const WINDOW_REQUEST_PART: usize = 4;
/// After a window has been full for this long, the requests in it stop counting.
pub(crate) const WINDOW_STALL_MS: u64 = 250;
/// Most request buffers that a worker keeps for reuse.
pub const FORWARD_SPARES_MAX: usize = 128;
/// Largest buffer that is kept for reuse.
pub const FORWARD_SPARE_BYTES_MAX: usize = 8 * 1024;
/// Most bytes of commands in a call, together with their likely replies.
pub const FORWARD_CALL_BYTES_MAX: usize = 256 * 1024;
/// Most requests in a call, whose replies arrive as one message.
pub(crate) const FORWARD_CALL_REQUESTS_MAX: usize = 16;
/// Most bytes of commands for one node that are waiting or unanswered.
pub const FORWARD_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of answers at which the rest of a call is sent back undone.
pub const FORWARD_REPLY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Items that another node looks at in one step of SCAN, whatever COUNT says.
pub const FORWARD_SCAN_COUNT_MAX: u64 = 10_000;
/// Keys of one slot whose values are fetched together, and thus of one moment, by a forwarded MGET.
pub const FORWARD_VALUES_KEYS_TOGETHER: usize = 1024;
/// Keys of other forwarded MGETs whose values are fetched together, at first, …
pub const FORWARD_VALUES_KEYS_MIN: usize = 128;
/// … and at most: as many as come to about …
pub const FORWARD_VALUES_KEYS_MAX: usize = 16 * 1024;
/// … so many bytes.
pub const FORWARD_VALUES_BYTES: usize = 1024 * 1024;
/// Time after which the thread that carries out others' commands does something else first.
pub const FORWARD_TURN_NANOS_MAX: u64 = 500_000;
/// Average time of forwarded scripts from which they are spread over the workers.
pub(crate) const FORWARD_SHORT_SCRIPT_NANOS: u64 = 50_000;
/// Runs of groups without any key that one SCAN passes over, each of one node.
pub const FORWARD_SCAN_RUNS_MAX: usize = 64;
/// Time for which a node keeps a watch for a client of another node.
pub const FORWARD_WATCH_MS_MAX: u64 = 60_000;
/// Keys of all such watches; with more, the oldest watches end.
pub const FORWARD_WATCHED_KEYS_MAX: usize = 256 * 1024;
/// Most concurrent forwarded commands on all keys.
pub const FORWARD_SPACES_MAX: usize = 4;

const _: () = assert!(WAIT_ASK_MS_MAX + WAIT_REASK_MS < FORWARD_CALL_MS_MAX);
const _: () = assert!(FORWARD_STEP_MS_MIN < FORWARD_STEP_MS_MAX);
const _: () = assert!(FORWARD_STEP_MS_MAX < FORWARD_GRACE_MS);
const _: () = assert!(FORWARD_GRACE_MS < FORWARD_WAIT_MS_MAX);
const _: () = assert!(FORWARD_FRAME_BYTES_MAX < FORWARD_CALL_BYTES_MAX);
const _: () = assert!(FORWARD_CALLS_MAX < PEER_CALLS_MAX as usize);
const _: () = assert!(FORWARD_CALL_BYTES_MAX < FORWARD_QUEUE_BYTES_MAX);
const _: () = assert!(
    FORWARD_REPLY_BYTES_MAX + VALUE_BYTES_MAX_RELAXED < PEER_DATA_MESSAGE_BYTES_MAX,
    "one value of any size may come last"
);

//! Bounds of connections between nodes.

use super::VALUE_BYTES_MAX_RELAXED;

/// Concurrent handshakes above which an address must prove that it receives our packets …
pub const PEER_HANDSHAKES_RETRY: usize = 16;
/// … and above which new connections are ignored.
pub const PEER_HANDSHAKES_MAX: usize = 256;
/// Data buffered for a connection that is not accepted yet.
pub const PEER_INCOMING_BYTES_MAX: u64 = 16 * 1024;
/// Data buffered for all connections that are not accepted yet.
pub const PEER_INCOMING_TOTAL_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Time limit for establishing a connection.
pub const PEER_DIAL_MS_MAX: u64 = 2000;
/// A connection on which nothing comes for this long is dead.
pub const PEER_IDLE_MS_MAX: u64 = 5000;
/// Something is sent at least this often on the control plane, …
pub const PEER_KEEP_ALIVE_MS: u64 = 250;
/// … and on the data plane, where heartbeats on the other one say who is dead.
pub const PEER_KEEP_ALIVE_DATA_MS: u64 = 1000;
/// Keep-alives that are missing when a connection counts as dead because a call is not answered.
pub const PEER_SILENT_KEEP_ALIVES: u64 = 2;
/// The round trip that is assumed before the first was measured.
pub const PEER_INITIAL_RTT_MS: u64 = 5;
/// The first pause between two tries to connect; it doubles up to …
pub const PEER_REDIAL_MS_MIN: u64 = 50;
/// … this.
pub const PEER_REDIAL_MS_MAX: u64 = 1000;
/// Longest wait for other nodes to learn that a connection closes.
pub const PEER_CLOSE_MS_MAX: u64 = 1000;
/// Largest packet that the data plane probes for. Ten of them must fit into one offloaded send of
/// 64 KiB.
pub const PEER_PACKET_BYTES_MAX: u16 = 6000;
/// Most unread data of a stream.
pub const PEER_STREAM_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Most unread data of all streams of a connection, so that seven stalled readers leave space for
/// others.
pub const PEER_CONNECTION_WINDOW_BYTES: u32 = 8 * PEER_STREAM_WINDOW_BYTES;
/// Most data in flight on a connection.
pub const PEER_SEND_WINDOW_BYTES: u64 = 64 * 1024 * 1024;
/// Most concurrent calls to a node, including those that wait for the connection.
pub const PEER_CALLS_MAX: u32 = 1024;
/// Most streams from a node.
pub const PEER_STREAMS_MAX: u32 = 64;
/// Most connections for single calls from nodes that know only an address.
pub const PEER_VISITS_MAX: usize = 64;
/// Datagrams that wait to be sent or handled; the oldest are dropped first.
pub const PEER_DATAGRAM_BYTES_MAX: usize = 256 * 1024;
/// Requested buffer size of a socket, for each direction.
pub const PEER_SOCKET_BYTES: usize = 4 * 1024 * 1024;
/// Unsent data of a stream at which writers wait. A single message may be larger.
pub const PEER_QUEUE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Messages up to this length are copied into a common buffer; longer ones are sent by reference.
pub const PEER_COPY_BYTES_MAX: usize = 4 * 1024;
/// Size of the buffers for messages that are copied together.
pub const PEER_PIECE_BYTES: usize = 64 * 1024;
/// Buffers for incoming messages grow to this many times what has arrived. The memory is not
/// touched before more arrives.
pub const PEER_ROOM_GROWTH: usize = 8;
/// Chunks of a stream read from the transport at once.
pub const PEER_CHUNKS_PER_READ: usize = 32;
/// Longest message of the control plane.
pub const PEER_CONTROL_MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Longest message of the data plane: a command with the longest value, and some overhead.
pub const PEER_DATA_MESSAGE_BYTES_MAX: usize = VALUE_BYTES_MAX_RELAXED + 64 * 1024 * 1024;

/// Interval at which the same reason for refusing a connection is logged again.
pub const PEER_REFUSAL_TOLD_MS: u64 = 60_000;
/// Most different reasons logged in that time.
pub const PEER_REFUSALS_MAX: usize = 16;

const _: () = assert!(PEER_HANDSHAKES_RETRY < PEER_HANDSHAKES_MAX);
const _: () = assert!(PEER_KEEP_ALIVE_MS < PEER_KEEP_ALIVE_DATA_MS);
const _: () = assert!(4 * PEER_KEEP_ALIVE_DATA_MS < PEER_IDLE_MS_MAX);
const _: () = assert!(PEER_SILENT_KEEP_ALIVES * PEER_KEEP_ALIVE_DATA_MS < PEER_IDLE_MS_MAX);
const _: () = assert!(PEER_DIAL_MS_MAX < PEER_IDLE_MS_MAX);
const _: () = assert!(PEER_REDIAL_MS_MIN < PEER_REDIAL_MS_MAX);
const _: () = assert!(PEER_COPY_BYTES_MAX < PEER_PIECE_BYTES);
const _: () = assert!(PEER_DATA_MESSAGE_BYTES_MAX < u32::MAX as usize);
const _: () = assert!(10 * PEER_PACKET_BYTES_MAX as usize <= 65_507);

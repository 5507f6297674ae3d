//! The limits of the control plane and of connections between nodes.

pub mod lanes;
pub mod scale;

use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;

// Bounds of the control plane (`control`).

/// Longest message between control planes, Raft log entry or snapshot.
pub const CONTROL_MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most jobs that wait for the thread that writes the control store; further callers wait.
pub const CONTROL_DISK_JOBS_MAX: usize = 256;
/// Jobs that share one sync.
pub const CONTROL_DISK_BATCH_MAX: usize = 64;
/// Memory that the control store keeps of its file.
pub const CONTROL_DISK_CACHE_BYTES: usize = 8 * 1024 * 1024;
/// openraft's clock ticks every one and a half of these, and the leader of the Raft group sends a
/// heartbeat at each tick: every 225 ms.
pub const RAFT_HEARTBEAT_MS: u64 = 150;
/// Time for which a voter that has heard a leader votes for nobody else. Shorter than it takes to
/// call a node dead, so that the others vote when it is.
pub const RAFT_LEASE_MS: u64 = 300;
/// Time without a message of the leader after which a voter stands for election although the leader
/// is up: its disk or its Raft group hangs. Two votes and a random part come on top.
pub const RAFT_SILENCE_MS: u64 = 600;
/// The same while no leader is known.
pub const RAFT_UNLED_MS: u64 = 350;
/// Longest such time, without the random part.
pub const RAFT_SILENCE_MS_MAX: u64 = 8000;
/// Time that a voter has to be elected once the leader is down, before the next one stands; at
/// least two votes.
pub const RAFT_TURN_MS: u64 = 100;
/// Elections without a winner after which these times do not double any more.
pub const RAFT_ROUNDS_MAX: u32 = 4;
/// Longest wait for an answer between openraft's nodes, for nodes that are slow. It begins with
/// [`CONTROL_CALL_MS_MAX`] and follows what answers take.
pub const RAFT_CALL_MS_MAX: u64 = 5000;
/// Longest wait of openraft itself, which never ends a call first.
pub const RAFT_ANSWER_MS_MAX: u64 = 2 * RAFT_CALL_MS_MAX;
/// Entries of the Raft log after which a snapshot is made.
pub const RAFT_SNAPSHOT_ENTRIES: u64 = 512;
/// Entries that are kept although a snapshot has them, for followers that are a little behind.
pub const RAFT_KEPT_ENTRIES: u64 = 256;
/// Bytes of libraries of functions in the Raft log above which none changes. It is cut from half of
/// this on.
pub const RAFT_FUNCTIONS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Entries in one message to a follower.
pub const RAFT_PAYLOAD_ENTRIES_MAX: u64 = 32;
/// Bytes of a snapshot in one message.
pub const RAFT_SNAPSHOT_CHUNK_BYTES: u64 = 256 * 1024;
/// Longest wait for one piece of a snapshot to be taken.
pub const RAFT_SNAPSHOT_CHUNK_MS_MAX: u64 = 1000;
/// Wait before a node is tried again that could not be reached.
pub const RAFT_RETRY_MS: u64 = 100;
/// Longest wait for the answer of another control plane that is not known to be slow.
pub const CONTROL_CALL_MS_MAX: u64 = 500;
/// Longest wait for a node to say who it is, for nodes that are far away: the connection is made in
/// that time too.
pub const CONTROL_WHO_MS_MAX: u64 = 2000;
/// Calls of other control planes that are under way at a time; further ones are refused.
pub const CONTROL_CALLS_MAX: usize = 1024;
/// Proposals of this node that wait; further ones are refused.
pub const CONTROL_PROPOSALS_MAX: usize = 64;
/// Longest wait until a proposal is decided.
pub const CONTROL_PROPOSAL_MS_MAX: u64 = 3000;
/// Longest wait for Raft to end by itself when the node ends.
pub const CONTROL_SHUTDOWN_MS_MAX: u64 = 1000;
/// Longest wait of the leader until a command is applied.
pub const CONTROL_WRITE_MS_MAX: u64 = 1500;
/// Shortest and longest pause between two looks at the heartbeats, which say themselves when the
/// next is due.
pub const CONTROL_PULSE_MS_MIN: u64 = 5;
/// See [`CONTROL_PULSE_MS_MIN`].
pub const CONTROL_PULSE_MS_MAX: u64 = 100;
/// Shortest pause between two looks of the leader at the cluster, whatever happens.
pub const CONTROL_LOOK_MS_MIN: u64 = 10;
/// Time between two looks of the leader at the cluster when nothing happens.
pub const CONTROL_LOOK_MS: u64 = 50;
/// The same while there was nothing to do the last time, and of who does not lead.
pub const CONTROL_REST_MS: u64 = 500;
/// Shortest time between two plans of the leader's that bring no group back: each change costs
/// every node some of the time that clients want.
pub const CONTROL_PLANNED_MS: u64 = 100;
/// Longest wait for the positions of a node before a failover is decided without them; two round
/// trips come on top.
pub const CONTROL_POSITIONS_MS_MAX: u64 = 150;
/// Longest wait of a node for its own positions before it answers that it is busy.
pub const CONTROL_POSITIONS_READ_MS_MAX: u64 = CONTROL_POSITIONS_MS_MAX / 3;
/// Longest time between two requests for the same positions that share one read.
pub const CONTROL_POSITIONS_KEPT_MS_MAX: u64 = 1000;
/// Time between two rounds of asking the seeds while this node is not of a cluster.
pub const CONTROL_SEEK_MS: u64 = 200;
/// Time without a leader after which a node asks around where the others are.
pub const CONTROL_LOST_MS: u64 = 1000;
/// Time without a lease, although a leader is known, after which a node reports it.
pub const CONTROL_UNLED_MS: u64 = 3000;
/// Time for a starting node to find its cluster, before it warns that it has not.
pub const CONTROL_START_MS_MAX: u64 = 20_000;
/// Time in which all nodes learn that one has joined or left, and replace a leader that has left.
/// Messages from nodes that are not members, and the lack of a leader, are expected for this long.
pub const MEMBERSHIP_NOTICE_MS: u64 = 5000;
/// How long the first leader waits for all seeds to say who they are before it begins without.
pub const CONTROL_FORM_MS_MAX: u64 = 5000;
/// Longest wait for a node to report its history, or its groups, users and function libraries.
pub const CONTROL_HISTORY_MS_MAX: u64 = 5000;
/// How long a seed keeps answering after it has found conflicting histories, so that the other
/// seeds can report them too.
pub const CONTROL_CONFLICT_LINGER_MS: u64 = 2000;
/// Entries that a learner may be behind when it becomes a voter.
pub const VOTER_LAG_ENTRIES_MAX: u64 = 64;
/// Wait before the control store is opened again after it failed.
pub const CONTROL_REOPEN_MS: u64 = 1000;
/// Free disk space that the control store needs before it is opened again.
pub const CONTROL_REOPEN_FREE_BYTES: usize = 1024 * 1024;
/// Time between two messages that show other nodes this one's wall clock.
pub const CLOCK_SENT_MS: u64 = 5000;
/// Pause between two censuses for each member, since asking one costs a TLS handshake.
pub const CENSUS_MS_PER_NODE: u64 = 250;
/// Most nodes that are asked at a time whether the cluster was recovered without this one.
pub const FENCE_WITNESSES_MAX: usize = 4;
/// Requests for a recovery that a node handles at a time; further ones are refused.
pub const RECOVERY_REQUESTS_MAX: usize = 4;
/// How often such a request is passed to a survivor with a newer log before it is refused.
pub const RECOVERY_FORWARDS_MAX: u8 = 2;
/// Longest wait for that survivor's reply.
pub const RECOVERY_MS_MAX: u64 = 5000;
/// How often a survivor tries to read its positions while long commands hold some of them.
pub const RECOVERY_READS_MAX: u32 = 50;

const _: () = assert!(3 * RAFT_HEARTBEAT_MS / 2 < RAFT_LEASE_MS);
const _: () = assert!(RAFT_LEASE_MS < RAFT_UNLED_MS && RAFT_UNLED_MS < RAFT_SILENCE_MS);
const _: () = assert!(CONTROL_CALL_MS_MAX < RAFT_CALL_MS_MAX);
const _: () = assert!(RAFT_SNAPSHOT_CHUNK_BYTES < CONTROL_MESSAGE_BYTES_MAX as u64);
const _: () = assert!(CONTROL_WRITE_MS_MAX + CONTROL_CALL_MS_MAX < CONTROL_PROPOSAL_MS_MAX);
const _: () = assert!(CONTROL_LOOK_MS_MIN < CONTROL_LOOK_MS && CONTROL_LOOK_MS < CONTROL_REST_MS);

// Bounds of connections between nodes.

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
/// How long a node's host name is tried alone, before the address where it was last seen.
pub const PEER_DNS_HEAD_START_MS: u64 = 100;
/// A connection on which nothing comes for this long is dead.
pub const PEER_IDLE_MS_MAX: u64 = 5000;
/// Keep-alive interval of the control plane.
pub const PEER_KEEP_ALIVE_MS: u64 = 250;
/// Keep-alive interval of the data plane, which leaves failure detection to the control plane.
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
/// The most unread data of a stream, in windows of a channel.
pub const PEER_STREAM_WINDOWS: u32 = 4;
/// The most unread data of all streams of a connection, in windows of a stream. Seven stalled
/// readers thus leave space for others.
pub const PEER_CONNECTION_WINDOWS: u32 = 8;
/// Most data in flight on a connection.
pub const PEER_SEND_WINDOW_BYTES: u64 = 64 * 1024 * 1024;
/// Most concurrent calls to a node, including those that wait for the connection.
pub const PEER_CALLS_MAX: u32 = 1024;
/// Most streams from a node.
pub const PEER_STREAMS_MAX: u32 = 64;
/// Most connections for single calls from nodes that know only an address.
pub const PEER_VISITS_MAX: usize = 64;
/// Attempts to get a node's new certificate before its connections with an old one are closed.
pub const PEER_RECHECK_DIALS_MAX: u32 = 3;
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
/// Once this much of a message has arrived, its buffer gets the whole length. Each later growth
/// would hold up the thread for milliseconds.
pub const PEER_GROWING_BYTES_MAX: usize = 256 * 1024;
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
/// Most joining or leaving nodes that can be refused without a warning at one time.
pub const PEER_OUTSIDERS_MAX: usize = 256;

const _: () = assert!(PEER_HANDSHAKES_RETRY < PEER_HANDSHAKES_MAX);
const _: () = assert!(PEER_KEEP_ALIVE_MS < PEER_KEEP_ALIVE_DATA_MS);
const _: () = assert!(4 * PEER_KEEP_ALIVE_DATA_MS < PEER_IDLE_MS_MAX);
const _: () = assert!(PEER_SILENT_KEEP_ALIVES * PEER_KEEP_ALIVE_DATA_MS < PEER_IDLE_MS_MAX);
const _: () = assert!(PEER_DIAL_MS_MAX < PEER_IDLE_MS_MAX);
const _: () = assert!(PEER_REDIAL_MS_MIN < PEER_REDIAL_MS_MAX);
const _: () = assert!(PEER_COPY_BYTES_MAX < PEER_PIECE_BYTES);
const _: () = assert!(PEER_DATA_MESSAGE_BYTES_MAX < u32::MAX as usize);
const _: () = assert!(10 * PEER_PACKET_BYTES_MAX as usize <= 65_507);
/// The size of a probe of a data link: nearly all that fits into QUIC's smallest packet.
pub const PEER_PROBE_BYTES: usize = 1120;

//! The limits of the lanes, on which workers exchange commands and records with other nodes.

/// Most lanes of a node. Further workers share them.
pub const LANES_MAX: usize = 64;
/// Most channels that each side of a connection may have open.
pub const CHANNELS_MAX: u32 = 64;
/// Most unread data of a channel.
pub const CHANNEL_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// On a small node that window is only this part of the memory limit, …
pub const CHANNEL_WINDOW_PART: u64 = 256;
/// … but at least this much.
pub const CHANNEL_WINDOW_BYTES_MIN: u32 = 512 * 1024;
/// Size of the buffers that short packets, or short outgoing messages, share.
pub const SHARED_BUFFER_BYTES: usize = 4 * 1024;
/// Datagrams that are received with one system call.
pub const RECEIVE_BATCH: usize = 4;
/// Most such calls in one turn of a lane. With receive offload, they bring up to 2 MiB.
pub const TURN_RECEIVES_MAX: usize = 8;
/// A worker's lane makes no further call in a turn once it has received this much, plus twice
/// what the worker's clients have sent in that round. Each MiB delays them by several milliseconds.
pub const TURN_BYTES: usize = 128 * 1024;
/// A channel copies about this much of an incomplete message before it lets other work run. After a
/// lost packet, its whole window can become readable at once.
pub const CHANNEL_READ_BYTES: usize = 512 * 1024;
/// Most system calls with which one flush sends the packets of a connection.
pub const FLUSH_SENDS_MAX: usize = 32;
/// Most packets in one offloaded send.
pub const SEND_SEGMENTS_MAX: usize = 40;
/// Most bytes in one offloaded send.
pub const SEND_BYTES_MAX: usize = 60_000;
/// Most packets that wait for a lane after arriving at another socket. Further ones are dropped.
pub const STRAY_PACKETS_MAX: usize = 256;
/// The standby thread drives a lane whose input has waited for its worker for this long.
pub const STANDBY_MS: u64 = 20;
/// The delay until that thread checks after it is notified of an unsent record. Together with a
/// tick of the log, it must fit within [`STANDBY_MS`].
pub const STANDBY_BELL_MS: u64 = 15;
/// A worker ends its wait for a timeout that is at least this far ahead, up to a millisecond late.
/// Nearer ones set the lane's timer, which is precise but costs system calls.
pub const DISTANT_TIMEOUT_MS_MIN: u64 = 10;
/// A worker that handles a timeout later than this reads the lane's socket first.
pub const TIMEOUT_LATE: std::time::Duration = std::time::Duration::from_millis(2);
/// The standby thread checks at its full rate for this many intervals after a record.
pub const STANDBY_HURRIED_CHECKS: u32 = 4;
/// A connection is stalled if sent data has had no response for this long plus two round trips.
/// QUIC may delay an acknowledgement by 25 ms.
pub const STALLED_MS: u64 = 30;

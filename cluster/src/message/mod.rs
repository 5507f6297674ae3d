//! All messages between nodes except Raft's, and their encoding. Knows neither how they are
//! transported nor how they are handled.
//!
//! ```text
//! message  format u8 | kind u8 | fields, in the order of the struct     numbers little-endian
//! list     count u16 | elements          flags: one byte, 0 or 1; optional: flag, then the value
//! ```
//! A message has exactly one encoding. A payload comes last, extends to the end of the message and
//! is borrowed: nothing is copied, and no length is trusted before its bytes are present.

mod bytes;
mod control;
mod data;
mod forward;
mod impairment;

pub use control::{Heartbeat, HeartbeatAck, Hello, Plane, WallClock};
pub use data::{Acked, Have, ResyncBegin, ResyncChunk, ResyncDone, ResyncEnd};
pub use forward::{Forward, Forwarded, ForwardedCaller, Undone};

use crate::control::Position;
use crate::liveness::Impairment;
use crate::node::Member;
use crate::record::{Epoch, Salt};
use crate::slot::Group;
use crate::time::Millis;
use bytes::{Reader, Writer};

/// The format written, and the only one read.
pub const FORMAT: u8 = 1;
/// Bytes before the fields of a message.
pub const HEAD_BYTES: usize = 2;
/// Most nodes a message lists: all that a cluster may have.
pub const NODES_MAX: usize = crate::control::NODES_MAX;
/// Most groups a message lists: all there are.
pub const GROUPS_MAX: usize = crate::slot::GROUPS_WITH_PINNED as usize;
/// The salt of frames between nodes: a stream belongs to one sender and carries nothing older.
pub const STREAM_SALT: Salt = match Salt::new(0xCC_5A_17_01) {
    Some(salt) => salt,
    None => unreachable!(),
};

/// A message from a node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// The first on every connection, in both directions.
    Hello(Hello),
    /// A periodic sign of life.
    Heartbeat(Heartbeat),
    /// The acknowledgement of a heartbeat.
    HeartbeatAck(HeartbeatAck),
    /// Records of groups whose primary sends them: one frame, salted with [`STREAM_SALT`].
    Append(&'a [u8]),
    /// A replica's acknowledgements of streamed records.
    Ack(Vec<Acked>),
    /// A replica's positions in groups whose records are missing or out of sequence. Requests the
    /// rest.
    Have(Vec<Have>),
    /// The start of a resync, which replaces the replica's data of a whole group.
    ResyncBegin(ResyncBegin),
    /// Part of the data of a resync.
    ResyncChunk(ResyncChunk<'a>),
    /// The end of a resync.
    ResyncEnd(ResyncEnd),
    /// The result of a resync.
    ResyncDone(ResyncDone),
    /// Commands forwarded to a node that holds their group.
    Forward(Forward<'a>),
    /// The result of forwarded commands.
    Forwarded(Forwarded<'a>),
    /// The time by the sender's clock.
    WallClock(WallClock),
    /// Replaces `Ack` for synchronous groups: the records are as durable as `wal.policy` asks.
    Stored(Vec<Acked>),
    /// A primary of synchronous groups requests a lease from one of their replicas.
    LeaseRequest {
        /// The time by the sender's clock.
        sent: Millis,
        /// Whether the receiver should repeat `Stored` for all groups.
        wants_stored: bool,
    },
    /// The replica's promise to commit nothing as the primary's successor for one lease.
    LeaseGrant {
        /// The time in the request.
        sent: Millis,
        /// The version of the control state that the replica has applied.
        version: u64,
    },
    /// A replica has no memory for a resync beside its old data, and asks whether it may drop that.
    DiscardRequest {
        /// The group.
        group: Group,
        /// The resync's ID.
        id: u64,
    },
    /// The primary's decision on a `DiscardRequest`.
    DiscardReply {
        /// The group.
        group: Group,
        /// The resync's ID.
        id: u64,
        /// Whether the replica may drop its data. If not, the resync is cancelled.
        is_granted: bool,
    },
    /// The first message on every replication channel of a lane. The receiver repeats it once, as
    /// the last message on its stream, and sends all later ones on the channel for messages.
    Attach {
        /// A random number that is the same for all channels of one connection between two nodes.
        token: u64,
    },
    /// Follows records that a client or a handover waits for, so that their `Ack` is not delayed.
    AckRequest,
    /// A node's report about its own faults.
    Impairment(Member, Impairment),
    /// All in-sync replicas have these records, so the receiver need not keep them for a failover.
    Replicated(Vec<Acked>),
    /// The receiver has the primary's last records, although it is not in the in-sync sets.
    CaughtUp(Vec<Acked>),
}

/// Why bytes are not a message that this version reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageError {
    /// The message is truncated or has trailing bytes.
    Length,
    /// The format version is not supported.
    Format(u8),
    /// A kind of message that this version does not know.
    Kind(u8),
    /// A field has an invalid value.
    Field,
}

const HELLO: u8 = 1;
const HEARTBEAT: u8 = 2;
const HEARTBEAT_ACK: u8 = 3;
const APPEND: u8 = 6;
const ACK: u8 = 7;
const HAVE: u8 = 8;
const RESYNC_BEGIN: u8 = 9;
const RESYNC_CHUNK: u8 = 10;
const RESYNC_END: u8 = 11;
const RESYNC_DONE: u8 = 12;
const FORWARD: u8 = 13;
const FORWARDED: u8 = 14;
const WALL_CLOCK: u8 = 15;
const STORED: u8 = 16;
const LEASE_REQUEST: u8 = 17;
const LEASE_GRANT: u8 = 18;
const DISCARD_REQUEST: u8 = 19;
const DISCARD_REPLY: u8 = 20;
const ATTACH: u8 = 21;
const ACK_REQUEST: u8 = 22;
const IMPAIRMENT: u8 = 23;
const EXTENDED_HEARTBEAT: u8 = 24;
const REPLICATED: u8 = 25;
const CAUGHT_UP: u8 = 26;

/// The bytes that precede the frame of a [`Message::Append`], so that selected records can be
/// written directly after them.
pub const APPEND_HEAD: [u8; HEAD_BYTES] = [FORMAT, APPEND];

impl<'a> Message<'a> {
    /// Appends the encoded message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut to = Writer::begin(out, self.kind());
        match self {
            Message::Hello(hello) => hello.put(&mut to),
            Message::Heartbeat(heartbeat) => heartbeat.put(&mut to),
            Message::HeartbeatAck(ack) => ack.put(&mut to),
            Message::Append(frame) => to.rest(frame),
            Message::Ack(list)
            | Message::Stored(list)
            | Message::Replicated(list)
            | Message::CaughtUp(list) => to.list(list, |to, acked| acked.put(to)),
            Message::Have(list) => to.list(list, |to, have| have.put(to)),
            Message::ResyncBegin(begin) => begin.put(&mut to),
            Message::ResyncChunk(chunk) => chunk.put(&mut to),
            Message::ResyncEnd(end) => end.put(&mut to),
            Message::ResyncDone(done) => done.put(&mut to),
            Message::Forward(forward) => forward.put(&mut to),
            Message::Forwarded(forwarded) => forwarded.put(&mut to),
            Message::WallClock(clock) => clock.put(&mut to),
            Message::LeaseRequest { sent, wants_stored } => {
                to.u64(sent.0);
                to.flag(*wants_stored);
            }
            Message::LeaseGrant { sent, version } => {
                to.u64(sent.0);
                to.u64(*version);
            }
            Message::DiscardRequest { group, id } => {
                to.group(*group);
                to.u64(*id);
            }
            Message::DiscardReply { group, id, is_granted } => {
                to.group(*group);
                to.u64(*id);
                to.flag(*is_granted);
            }
            Message::Attach { token } => to.u64(*token),
            Message::AckRequest => {}
            Message::Impairment(from, report) => {
                to.member(*from);
                impairment::put(&mut to, report);
            }
        }
    }

    /// Encodes the message into a new buffer.
    pub fn to_bytes(&self) -> Vec<u8> {
        // Enough for an acknowledgement of a few groups, the most frequent message.
        let mut out = Vec::with_capacity(64);
        self.encode(&mut out);
        out
    }

    /// Reads a message that takes all of `bytes`.
    ///
    /// # Errors
    /// When `bytes` is not exactly one valid message.
    pub fn decode(bytes: &'a [u8]) -> Result<Message<'a>, MessageError> {
        let (kind, mut from) = Reader::begin(bytes)?;
        let from = &mut from;
        let message = match kind {
            HELLO => Message::Hello(Hello::take(from)?),
            HEARTBEAT => Message::Heartbeat(Heartbeat::take(from)?),
            HEARTBEAT_ACK => Message::HeartbeatAck(HeartbeatAck::take(from)?),
            APPEND => Message::Append(from.rest()),
            ACK => Message::Ack(from.list(GROUPS_MAX, Acked::take)?),
            HAVE => Message::Have(from.list(GROUPS_MAX, Have::take)?),
            RESYNC_BEGIN => Message::ResyncBegin(ResyncBegin::take(from)?),
            RESYNC_CHUNK => Message::ResyncChunk(ResyncChunk::take(from)?),
            RESYNC_END => Message::ResyncEnd(ResyncEnd::take(from)?),
            RESYNC_DONE => Message::ResyncDone(ResyncDone::take(from)?),
            FORWARD => Message::Forward(Forward::take(from)?),
            FORWARDED => Message::Forwarded(Forwarded::take(from)?),
            WALL_CLOCK => Message::WallClock(WallClock::take(from)?),
            STORED => Message::Stored(from.list(GROUPS_MAX, Acked::take)?),
            LEASE_REQUEST => {
                Message::LeaseRequest { sent: Millis(from.u64()?), wants_stored: from.flag()? }
            }
            LEASE_GRANT => Message::LeaseGrant { sent: Millis(from.u64()?), version: from.u64()? },
            DISCARD_REQUEST => Message::DiscardRequest { group: from.group()?, id: from.u64()? },
            DISCARD_REPLY => Message::DiscardReply {
                group: from.group()?,
                id: from.u64()?,
                is_granted: from.flag()?,
            },
            ATTACH => Message::Attach { token: from.u64()? },
            ACK_REQUEST => Message::AckRequest,
            IMPAIRMENT => Message::Impairment(from.member()?, impairment::take(from)?),
            EXTENDED_HEARTBEAT => Message::Heartbeat(Heartbeat::take_extended(from)?),
            REPLICATED => Message::Replicated(from.list(GROUPS_MAX, Acked::take)?),
            CAUGHT_UP => Message::CaughtUp(from.list(GROUPS_MAX, Acked::take)?),
            unknown => return Err(MessageError::Kind(unknown)),
        };
        from.end()?;
        Ok(message)
    }

    fn kind(&self) -> u8 {
        match self {
            Message::Hello(_) => HELLO,
            Message::Heartbeat(heartbeat) if heartbeat.leaseless.is_empty() => HEARTBEAT,
            Message::Heartbeat(_) => EXTENDED_HEARTBEAT,
            Message::HeartbeatAck(_) => HEARTBEAT_ACK,
            Message::Append(_) => APPEND,
            Message::Ack(_) => ACK,
            Message::Have(_) => HAVE,
            Message::ResyncBegin(_) => RESYNC_BEGIN,
            Message::ResyncChunk(_) => RESYNC_CHUNK,
            Message::ResyncEnd(_) => RESYNC_END,
            Message::ResyncDone(_) => RESYNC_DONE,
            Message::Forward(_) => FORWARD,
            Message::Forwarded(_) => FORWARDED,
            Message::WallClock(_) => WALL_CLOCK,
            Message::Stored(_) => STORED,
            Message::LeaseRequest { .. } => LEASE_REQUEST,
            Message::LeaseGrant { .. } => LEASE_GRANT,
            Message::DiscardRequest { .. } => DISCARD_REQUEST,
            Message::DiscardReply { .. } => DISCARD_REPLY,
            Message::Attach { .. } => ATTACH,
            Message::AckRequest => ACK_REQUEST,
            Message::Impairment(..) => IMPAIRMENT,
            Message::Replicated(_) => REPLICATED,
            Message::CaughtUp(_) => CAUGHT_UP,
        }
    }
}

/// The group and epoch that several messages begin with.
fn put_epoch(to: &mut Writer<'_>, group: Group, epoch: Epoch) {
    to.group(group);
    to.u64(epoch.0);
}

fn put_position(to: &mut Writer<'_>, position: Position) {
    to.u64(position.epoch.0);
    to.u64(position.seq.0);
}

fn take_position(from: &mut Reader<'_>) -> Result<Position, MessageError> {
    Ok(Position { epoch: Epoch(from.u64()?), seq: crate::record::Seq(from.u64()?) })
}

//! The calls between nodes about streams, and their encoding. Integers are little-endian.
//!
//! ```text
//! request                                                     reply
//! 0 poll       session u64 | is first u8                      1 (batch)*, or 0 for an expired
//!              | count u32 | (word | position)* | (word)*       session
//! 1 interrupt  session u64                                    0
//! 2 prepare    channel as word                                2 position, or 0
//! 3 claim      channel as word | position | digest u64        2 position, or 0
//! 4 last loss                                                 3 ID u64 | age u64, or 0
//! 5 redeem     secret u128                                    4 user as word | (word)*, or 0
//!
//! word: length u32 | bytes          position: epoch u64 | number u64
//! batch: channel as word | head as position | after u64 | count u32 | (entry)*
//! entry: 0 | payload as word, or 1 for lost messages, or 2 for one that was too long
//! ```

use super::{Entry, GapReason, Grant, Loss, Position};
use crate::messages::{put, take};
use bytes::{Buf, BufMut, Bytes};

/// A request for the new entries of the channels that a node follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Poll {
    /// A random number of the polling node.
    pub session: u64,
    /// Whether the session begins with this poll.
    pub is_first: bool,
    /// Channels to add or to confirm, each with the position that the node has.
    pub follow: Vec<(Bytes, Position)>,
    /// Channels to remove.
    pub unfollow: Vec<Bytes>,
}

/// Consecutive entries of a channel, perhaps none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The channel.
    pub channel: Bytes,
    /// The position of its newest entry, which may follow in a later batch.
    pub head: Position,
    /// The number before that of the first entry.
    pub after: u64,
    /// The entries.
    pub entries: Vec<Entry>,
}

/// A call to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Waits for new entries.
    Poll(Poll),
    /// Makes the open poll of a session return, so that the next one can add channels.
    Interrupt(u64),
    /// Starts to number a channel, and returns its position.
    Prepare(Bytes),
    /// Waits for a message with a digest after a position of a channel, and returns its position.
    Claim(Bytes, Position, u64),
    /// Returns the last loss of messages for the caller.
    LastLoss,
    /// Uses up the ticket with this secret.
    Redeem(u128),
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// There is no result.
    Nothing,
    /// To a poll.
    Batches(Vec<Batch>),
    /// To `Prepare` and `Claim`.
    Position(Position),
    /// To `LastLoss`.
    Loss(Loss),
    /// To `Redeem`.
    Grant(Grant),
}

impl Request {
    /// Encodes it for another node.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Request::Poll(poll) => {
                out.push(0);
                out.put_u64_le(poll.session);
                out.push(poll.is_first.into());
                put_count(poll.follow.len(), &mut out);
                for (channel, position) in &poll.follow {
                    put(channel, &mut out);
                    put_position(*position, &mut out);
                }
                poll.unfollow.iter().for_each(|channel| put(channel, &mut out));
            }
            Request::Interrupt(session) => {
                out.push(1);
                out.put_u64_le(*session);
            }
            Request::Prepare(channel) => {
                out.push(2);
                put(channel, &mut out);
            }
            Request::Claim(channel, after, digest) => {
                out.push(3);
                put(channel, &mut out);
                put_position(*after, &mut out);
                out.put_u64_le(*digest);
            }
            Request::LastLoss => out.push(4),
            Request::Redeem(secret) => {
                out.push(5);
                out.put_u128_le(*secret);
            }
        }
        out.into()
    }

    /// Decodes the request of another node.
    pub fn decode(mut bytes: Bytes) -> Option<Request> {
        let rest = &mut bytes;
        let request = match rest.try_get_u8().ok()? {
            0 => Request::Poll(Poll {
                session: take_u64(rest)?,
                is_first: rest.try_get_u8().ok().filter(|flag| *flag <= 1)? == 1,
                follow: take_counted(rest, |rest| Some((take(rest)?, take_position(rest)?)))?,
                unfollow: take_all(rest, take)?,
            }),
            1 => Request::Interrupt(take_u64(rest)?),
            2 => Request::Prepare(take(rest)?),
            3 => Request::Claim(take(rest)?, take_position(rest)?, take_u64(rest)?),
            4 => Request::LastLoss,
            5 => Request::Redeem(rest.try_get_u128_le().ok()?),
            _ => return None,
        };
        rest.is_empty().then_some(request)
    }
}

impl Reply {
    /// Encodes it for another node.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Reply::Nothing => out.push(0),
            Reply::Batches(batches) => {
                out.push(1);
                batches.iter().for_each(|batch| batch.put(&mut out));
            }
            Reply::Position(position) => {
                out.push(2);
                put_position(*position, &mut out);
            }
            Reply::Loss(loss) => {
                out.push(3);
                out.put_u64_le(loss.id);
                out.put_u64_le(loss.age);
            }
            Reply::Grant(grant) => {
                out.push(4);
                put(&grant.user, &mut out);
                grant.channels.iter().for_each(|channel| put(channel, &mut out));
            }
        }
        out.into()
    }

    /// Decodes the reply of another node.
    pub fn decode(mut bytes: Bytes) -> Option<Reply> {
        let rest = &mut bytes;
        let reply = match rest.try_get_u8().ok()? {
            0 => Reply::Nothing,
            1 => Reply::Batches(take_all(rest, Batch::take)?),
            2 => Reply::Position(take_position(rest)?),
            3 => Reply::Loss(Loss { id: take_u64(rest)?, age: take_u64(rest)? }),
            4 => Reply::Grant(Grant { user: take(rest)?, channels: take_all(rest, take)? }),
            _ => return None,
        };
        rest.is_empty().then_some(reply)
    }
}

impl Batch {
    /// The position before its first entry.
    pub(super) fn start(&self) -> Position {
        Position { epoch: self.head.epoch, number: self.after }
    }

    fn put(&self, out: &mut Vec<u8>) {
        put(&self.channel, out);
        put_position(self.head, out);
        out.put_u64_le(self.after);
        put_count(self.entries.len(), out);
        for entry in &self.entries {
            match entry {
                Entry::Message(payload) => {
                    out.push(0);
                    put(payload, out);
                }
                Entry::Gap(GapReason::TooLarge) => out.push(2),
                // The other reasons concern one reader, and are in no log.
                Entry::Gap(_) => out.push(1),
            }
        }
    }

    fn take(rest: &mut Bytes) -> Option<Batch> {
        let (channel, head, after) = (take(rest)?, take_position(rest)?, take_u64(rest)?);
        let entries = take_counted(rest, |rest| match rest.try_get_u8().ok()? {
            // A slice would keep the whole reply alive.
            0 => Some(Entry::Message(Bytes::copy_from_slice(&take(rest)?))),
            1 => Some(Entry::Gap(GapReason::Lost)),
            2 => Some(Entry::Gap(GapReason::TooLarge)),
            _ => None,
        })?;
        let is_valid = after.checked_add(entries.len() as u64)? <= head.number;
        is_valid.then_some(Batch { channel, head, after, entries })
    }
}

fn put_count(count: usize, out: &mut Vec<u8>) {
    out.put_u32_le(u32::try_from(count).unwrap_or(u32::MAX));
}

fn put_position(position: Position, out: &mut Vec<u8>) {
    out.put_u64_le(position.epoch);
    out.put_u64_le(position.number);
}

fn take_u64(rest: &mut Bytes) -> Option<u64> {
    rest.try_get_u64_le().ok()
}

fn take_position(rest: &mut Bytes) -> Option<Position> {
    Some(Position { epoch: take_u64(rest)?, number: take_u64(rest)? })
}

fn take_counted<T>(rest: &mut Bytes, one: fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    (0..rest.try_get_u32_le().ok()?).map(|_| one(rest)).collect()
}

fn take_all<T>(rest: &mut Bytes, one: fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    std::iter::from_fn(|| (!rest.is_empty()).then(|| one(rest))).collect()
}

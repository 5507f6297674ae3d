//! Encodes the requests of a standby, and the stream of messages with which they are answered.
//!
//! ```text
//! request   serial | (group | cursor)*
//! message   length u32 | kind u8 | fields | payload
//! ```
//! Other numbers are LEB128. A reply may end within a message, so its size does not depend on that
//! of the values.

use super::{Cursor, Step};
use crate::control::Position;
use crate::record::{Epoch, GroupTime, Seq, varint};
use crate::slot::{GROUPS_WITH_PINNED, Group};

/// Size of the length that precedes a message.
pub const LENGTH_BYTES: usize = 4;

/// Asks for the next bytes of the stream, and changes its subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// Grows with each request. The steps of a subscription carry the serial that began it, so
    /// that the standby can ignore those of an earlier one.
    pub serial: u64,
    /// Subscriptions that begin, or with `None` end.
    pub changes: Vec<(Group, Option<Cursor>)>,
}

/// A message without its payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// The next step of a subscription.
    Step {
        /// The group.
        group: Group,
        /// The serial of the request that began the subscription.
        serial: u64,
        /// The step.
        step: Step,
    },
    /// The messages so far contain all records from before this request arrived.
    Progress {
        /// The serial of the request.
        serial: u64,
        /// The groups for which that is true only of records that were this many milliseconds old.
        behind: Vec<(Group, u64)>,
    },
}

impl Request {
    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_number(&mut out, self.serial);
        for (group, cursor) in &self.changes {
            put_number(&mut out, group.number().into());
            let (kind, position) = match *cursor {
                None => (0, None),
                Some(Cursor::Start) => (1, None),
                Some(Cursor::After(position)) => (2, Some(position)),
                Some(Cursor::AfterSeal(position)) => (3, Some(position)),
            };
            out.push(kind);
            position.into_iter().for_each(|position| put_position(&mut out, position));
        }
        out
    }

    /// Reads a request that consists of all `bytes`.
    pub fn decode(mut bytes: &[u8]) -> Option<Request> {
        let (serial, mut changes) = (varint::take(&mut bytes)?, Vec::new());
        // A group may be dropped and subscribed again in one request.
        while !bytes.is_empty() && changes.len() < 2 * usize::from(GROUPS_WITH_PINNED) {
            let group = take_group(&mut bytes)?;
            let cursor = match varint::take(&mut bytes)? {
                0 => None,
                1 => Some(Cursor::Start),
                2 => Some(Cursor::After(take_position(&mut bytes)?)),
                3 => Some(Cursor::AfterSeal(take_position(&mut bytes)?)),
                _ => return None,
            };
            changes.push((group, cursor));
        }
        bytes.is_empty().then_some(Request { serial, changes })
    }
}

impl Message {
    /// Appends the message. The caller appends a payload of `payload_bytes` after it.
    pub fn encode(&self, payload_bytes: usize, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; LENGTH_BYTES]);
        match self {
            Message::Progress { serial, behind } => {
                out.push(0);
                put_number(out, *serial);
                for (group, age_ms) in behind {
                    put_number(out, group.number().into());
                    put_number(out, *age_ms);
                }
            }
            Message::Step { group, serial, step } => {
                let (kind, numbers): (u8, &[u64]) = match *step {
                    Step::Records(at, time) => (1, &[at.epoch.0, at.seq.0, time.0]),
                    Step::CopyBegin => (2, &[]),
                    Step::CopyPart => (3, &[]),
                    Step::CopyEnd(at, time) => (4, &[at.epoch.0, at.seq.0, time.0]),
                    Step::Sealed(id) => (5, &[id]),
                    Step::Diverged => (6, &[]),
                    Step::Moved => (7, &[]),
                };
                out.push(kind);
                let head = [*serial, group.number().into()];
                head.iter().chain(numbers).for_each(|number| put_number(out, *number));
            }
        }
        let length = u32::try_from(out.len() - start - LENGTH_BYTES + payload_bytes);
        let length = length.expect("a record and a step together are shorter than 4 GiB");
        out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    }

    /// The size of the message at the start of `stream` with its length, once that has arrived.
    pub fn size(stream: &[u8]) -> Option<usize> {
        Some(LENGTH_BYTES + u32::from_le_bytes(*stream.first_chunk()?) as usize)
    }

    /// Reads a message of [`Message::size`], and returns it with its payload.
    pub fn decode(bytes: &[u8]) -> Option<(Message, &[u8])> {
        let (&kind, mut rest) = bytes.get(LENGTH_BYTES..)?.split_first()?;
        let serial = varint::take(&mut rest)?;
        if kind == 0 {
            let mut behind = Vec::new();
            while !rest.is_empty() && behind.len() < usize::from(GROUPS_WITH_PINNED) {
                behind.push((take_group(&mut rest)?, varint::take(&mut rest)?));
            }
            return rest.is_empty().then_some((Message::Progress { serial, behind }, rest));
        }
        let group = take_group(&mut rest)?;
        let step = match kind {
            1 => Step::Records(take_position(&mut rest)?, GroupTime(varint::take(&mut rest)?)),
            2 => Step::CopyBegin,
            3 => Step::CopyPart,
            4 => Step::CopyEnd(take_position(&mut rest)?, GroupTime(varint::take(&mut rest)?)),
            5 => Step::Sealed(varint::take(&mut rest)?),
            6 => Step::Diverged,
            7 => Step::Moved,
            _ => return None,
        };
        let is_valid = rest.is_empty() || matches!(step, Step::Records(..) | Step::CopyPart);
        is_valid.then_some((Message::Step { group, serial, step }, rest))
    }
}

pub(super) fn put_number(out: &mut Vec<u8>, number: u64) {
    let mut bytes = [0; varint::BYTES_MAX];
    let len = varint::put(&mut bytes, 0, number);
    out.extend_from_slice(&bytes[..len]);
}

pub(super) fn put_position(out: &mut Vec<u8>, position: Position) {
    put_number(out, position.epoch.0);
    put_number(out, position.seq.0);
}

pub(super) fn take_position(bytes: &mut &[u8]) -> Option<Position> {
    Some(Position { epoch: Epoch(varint::take(bytes)?), seq: Seq(varint::take(bytes)?) })
}

fn take_group(bytes: &mut &[u8]) -> Option<Group> {
    Group::from_number(varint::take(bytes)?.try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::{Cursor, Epoch, Group, GroupTime, Message, Position, Request, Seq, Step};
    use proptest::collection::vec;
    use proptest::prelude::any;

    const AT: Position = Position { epoch: Epoch(2), seq: Seq(3) };

    fn group() -> Group {
        Group::new(5).unwrap()
    }

    #[test]
    fn version_1_of_requests_does_not_change() {
        let cursors = [Cursor::Start, Cursor::After(AT), Cursor::AfterSeal(AT)].map(Some);
        let changes = [None].into_iter().chain(cursors).map(|it| (group(), it)).collect();
        let request = Request { serial: 9, changes };
        assert_eq!(request.encode(), [9, 5, 0, 5, 1, 5, 2, 2, 3, 5, 3, 2, 3]);
        assert_eq!(Request::decode(&request.encode()), Some(request));
    }

    #[test]
    fn version_1_of_messages_does_not_change() {
        let of = |step| Message::Step { group: group(), serial: 9, step };
        let progress = Message::Progress { serial: 9, behind: vec![(group(), 7)] };
        let messages: [(Message, &[u8], &[u8]); 8] = [
            (progress, &[0, 9, 5, 7], b""),
            (of(Step::Records(AT, GroupTime(4))), &[1, 9, 5, 2, 3, 4], b"effects"),
            (of(Step::CopyBegin), &[2, 9, 5], b""),
            (of(Step::CopyPart), &[3, 9, 5], b"items"),
            (of(Step::CopyEnd(AT, GroupTime(4))), &[4, 9, 5, 2, 3, 4], b""),
            (of(Step::Sealed(8)), &[5, 9, 5, 8], b""),
            (of(Step::Diverged), &[6, 9, 5], b""),
            (of(Step::Moved), &[7, 9, 5], b""),
        ];
        for (message, head, payload) in messages {
            let mut bytes = Vec::new();
            message.encode(payload.len(), &mut bytes);
            assert_eq!(&bytes[4..], head);
            bytes.extend_from_slice(payload);
            assert_eq!(Message::size(&bytes), Some(bytes.len()));
            assert_eq!(Message::decode(&bytes), Some((message, payload)));
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

        #[test]
        fn whatever_is_accepted_has_one_encoding(bytes in vec(0..9u8, 0..16), last in any::<u8>()) {
            let bytes = [bytes, vec![last]].concat();
            assert!(Request::decode(&bytes).is_none_or(|request| request.encode() == bytes));
            if let Some((message, payload)) = Message::decode(&bytes) {
                let mut again = Vec::new();
                message.encode(payload.len(), &mut again);
                assert_eq!([&again[4..], payload].concat(), bytes[4..]);
            }
        }
    }
}

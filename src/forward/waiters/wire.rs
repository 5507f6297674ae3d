//! Encoding of the messages about blocked clients. Numbers are little-endian.
//!
//! ```text
//! call     session u64 | 1 | change*
//!          session u64 | 2                  requests notifications
//! change   id u64 | 0                       removes a registration
//!          id u64 | wants | group u16 | count u32 | (length u32 | name)*      adds or renews one
//! wants    1 list, 2 sorted set, 3 stream, or 4 | number u64 for a consumer group
//! reply    1 | id u64*                      the notified clients
//! ```
//!
//! Opening a channel opens a session, which replaces the node's last one. The primary sends
//! notifications without a request. Such a request is answered at once, and serves as a heartbeat.

use crate::dispatch::{RemoteWait, Wants};
use crate::forward::server::take;
use bytes::{Buf, BufMut, Bytes};
use cluster::slot::Group;

/// What a node requests of a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Call {
    /// Registrations by their IDs; `None` removes one.
    Change(Vec<(u64, Option<RemoteWait>)>),
    Listen,
}

impl Call {
    pub(super) fn encode(&self, session: u64) -> Bytes {
        let mut out = session.to_le_bytes().to_vec();
        match self {
            Call::Change(changes) => {
                out.put_u8(1);
                changes.iter().for_each(|(id, wait)| put_change(*id, wait.as_ref(), &mut out));
            }
            Call::Listen => out.put_u8(2),
        }
        out.into()
    }

    /// Decodes the session ID and the call.
    pub(super) fn decode(mut body: Bytes) -> Option<(u64, Call)> {
        let session = body.try_get_u64_le().ok()?;
        let call = match body.try_get_u8().ok()? {
            1 => {
                let mut changes = Vec::new();
                while !body.is_empty() {
                    changes.push(take_change(&mut body)?);
                }
                Call::Change(changes)
            }
            2 => Call::Listen,
            _ => return None,
        };
        Some((session, call))
    }
}

fn put_change(id: u64, wait: Option<&RemoteWait>, out: &mut Vec<u8>) {
    out.put_u64_le(id);
    let Some(RemoteWait { group, keys }) = wait else { return out.put_u8(0) };
    match keys.wants {
        Wants::Values => out.put_u8(1),
        Wants::Members => out.put_u8(2),
        Wants::Entries => out.put_u8(3),
        Wants::Deliveries(number) => {
            out.put_u8(4);
            out.put_u64_le(number);
        }
    }
    out.put_u16_le(group.number());
    out.put_u32_le(keys.names.len() as u32);
    for name in &keys.names {
        out.put_u32_le(name.len() as u32);
        out.put_slice(name);
    }
}

fn take_change(body: &mut Bytes) -> Option<(u64, Option<RemoteWait>)> {
    let id = body.try_get_u64_le().ok()?;
    let wants = match body.try_get_u8().ok()? {
        0 => return Some((id, None)),
        1 => Wants::Values,
        2 => Wants::Members,
        3 => Wants::Entries,
        4 => Wants::Deliveries(body.try_get_u64_le().ok()?),
        _ => return None,
    };
    let group = Group::from_number(body.try_get_u16_le().ok()?)?;
    let names = (0..body.try_get_u32_le().ok()?).map(|_| Some(take(body)?[..].into()));
    Some((id, Some(RemoteWait::new(group, names.collect::<Option<_>>()?, wants))))
}

/// Encodes the notified clients.
pub(super) fn encode_reply(ids: Vec<u64>) -> Bytes {
    [1].into_iter().chain(ids.into_iter().flat_map(u64::to_le_bytes)).collect()
}

/// The notified clients; `None` if the reply is invalid.
pub(super) fn decode_reply(reply: &[u8]) -> Option<Vec<u64>> {
    let (ids, rest) = reply.strip_prefix(&[1])?.as_chunks();
    rest.is_empty().then(|| ids.iter().copied().map(u64::from_le_bytes).collect())
}

#[cfg(test)]
mod tests {
    use super::{Call, decode_reply, encode_reply};
    use crate::dispatch::{RemoteWait, Wants};
    use cluster::slot::Group;

    #[test]
    fn calls_and_replies_keep_their_bytes() {
        let group = Group::from_number(1039).expect("a group");
        let wait = RemoteWait::new(group, vec![b"k"[..].into()], Wants::Members);
        let call = Call::Change(vec![(5, None), (6, Some(wait))]);
        let bytes = call.encode(9);
        let expected: [&[u8]; 3] = [
            b"\x09\0\0\0\0\0\0\0\x01",
            b"\x05\0\0\0\0\0\0\0\0",
            b"\x06\0\0\0\0\0\0\0\x02\x0f\x04\x01\0\0\0\x01\0\0\0k",
        ];
        assert_eq!(bytes, expected.concat());
        assert_eq!(Call::decode(bytes.slice(..bytes.len() - 1)), None);
        assert_eq!(Call::decode(bytes), Some((9, call)));
        for ids in [vec![], vec![1, u64::MAX]] {
            assert_eq!(decode_reply(&encode_reply(ids.clone())), Some(ids));
        }
    }
}

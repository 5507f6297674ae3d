//! Encodes and decodes the entries of a feed.

use crate::messages::{put, take};
use bytes::{Buf, BufMut, Bytes};
use cluster::database::Database;

/// What an entry reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::messenger) enum Kind {
    /// The client has changed these keys, which the receiver has registered.
    Changed = 0,
    /// Any key may have changed.
    AllChanged = 1,
    /// The client has changed these keys, whose prefixes the receiver has requested.
    Broadcast = 2,
    /// Any key with these prefixes may have changed.
    AllBroadcast = 3,
    /// A script reads these keys for the client.
    Read = 4,
    /// A script calls the command with these words.
    Call = 5,
    /// An invalidation for a client of the receiver, to which a client of the sender redirects. Its
    /// only word is the list of keys in RESP3.
    Redirected = 6,
}

/// A decoded entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) database: Database,
    /// The ID of a client, as the sender knows it.
    pub(super) client: u64,
    pub(super) words: Vec<Bytes>,
}

pub(super) fn encode(kind: Kind, database: Database, client: u64, words: &[&[u8]]) -> Vec<u8> {
    let mut out = vec![kind as u8, database.number()];
    out.put_u64_le(client);
    out.put_u32_le(u32::try_from(words.len()).unwrap_or(u32::MAX));
    words.iter().for_each(|word| put(word, &mut out));
    out
}

impl Entry {
    /// Takes an entry from the front; `None` if it is invalid.
    pub(super) fn take(bytes: &mut Bytes) -> Option<Entry> {
        use Kind::{AllBroadcast, AllChanged, Broadcast, Call, Changed, Read, Redirected};
        let number = bytes.try_get_u8().ok()?;
        let kinds = [Changed, AllChanged, Broadcast, AllBroadcast, Read, Call, Redirected];
        let kind = kinds.into_iter().find(|kind| *kind as u8 == number)?;
        let database = Database::new(bytes.try_get_u8().ok()?)?;
        let (client, count) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u32_le().ok()?);
        let words: Vec<Bytes> = (0..count).map(|_| take(bytes)).collect::<Option<_>>()?;
        (kind != Call || !words.is_empty()).then_some(Entry { kind, database, client, words })
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Database, Entry, Kind, encode};

    #[test]
    fn entries_keep_their_bytes() {
        let (kind, database) = (Kind::Read, Database::STANDALONE);
        let bytes = Bytes::from(encode(kind, database, 7, &[b"k"]));
        assert_eq!(bytes, &b"\x04\x10\x07\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0k"[..]);
        let entry = Entry { kind, database, client: 7, words: vec!["k".into()] };
        assert_eq!(Entry::take(&mut bytes.clone()), Some(entry));
        assert!((0..bytes.len()).all(|len| Entry::take(&mut bytes.slice(..len)).is_none()));
        assert_eq!(Entry::take(&mut encode(Kind::Call, database, 0, &[]).into()), None);
    }
}

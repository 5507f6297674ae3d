//! The model's keys and values, and the commands that read them. Every type is modelled as a
//! sequence of elements whose bytes follow from an ID and a length.

use crate::connection::{Words, words};
use cluster::slot::Slot;
use std::collections::BTreeMap;
use testkit::replies::Reply;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    String,
    Bitmap,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
}

/// A key. Its name determines its type, and its tag its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) tag: u64,
    pub(super) kind: Kind,
    pub(super) index: u64,
}

/// A part of a string, a set bit, or an element of a collection. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Element {
    pub(super) id: u64,
    pub(super) len: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) elements: Vec<Element>,
    pub(super) has_ttl: bool,
}

pub(super) type Keyspace = BTreeMap<Key, Value>;

/// How much of a key is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    Length,
    Content,
}

/// What reading an existing key returns, in a form that can be compared.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Observed {
    has_ttl: bool,
    length: u64,
    content: Vec<Vec<u8>>,
}

impl std::fmt::Debug for Observed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let bytes: usize = self.content.iter().map(Vec::len).sum();
        write!(f, "length {}, {bytes} bytes read, TTL {}", self.length, self.has_ttl)
    }
}

impl Kind {
    /// How often each element is stored: a sorted set has its members by score and by name.
    pub(super) fn copies(self) -> u64 {
        if self == Kind::SortedSet { 2 } else { 1 }
    }
}

impl Element {
    pub(super) fn text(self) -> String {
        let id = format!("{}:", self.id);
        let letter = char::from(b'a' + (self.id % 26) as u8).to_string();
        let padding = letter.repeat(self.len as usize - id.len());
        id + &padding
    }
}

impl Value {
    pub(super) fn bytes(&self) -> u64 {
        self.elements.iter().map(|element| element.len).sum()
    }

    /// What a node must return for this value.
    pub(super) fn expected(&self, kind: Kind, depth: Depth) -> Observed {
        let mut observed = Observed { has_ttl: self.has_ttl, length: 0, content: Vec::new() };
        if depth == Depth::Length {
            let count = self.elements.len() as u64;
            observed.length = if kind == Kind::String { self.bytes() } else { count };
            return observed;
        }
        let parts = self.elements.iter().map(|element| match kind {
            Kind::String | Kind::List | Kind::Set => element.text(),
            Kind::Bitmap => element.id.to_string(),
            Kind::SortedSet => format!("{}{}", element.text(), element.id),
            Kind::Hash => format!("{}{}", element.id, element.text()),
            Kind::Stream => format!("{}-0f{}", element.id, element.text()),
        });
        observed.content = normalize(kind, parts.map(String::into_bytes).collect());
        observed
    }
}

impl Key {
    pub(super) fn name(self) -> String {
        format!("{{{}}}{:?}:{}", self.tag, self.kind, self.index)
    }

    pub(super) fn slot(self) -> usize {
        Slot::of(self.name().as_bytes()).number().into()
    }

    /// The two commands whose replies [`Key::observe`] takes.
    pub(super) fn reads(self, depth: Depth) -> [Words; 2] {
        let name = &self.name();
        let (length, content): (_, &[&str]) = match self.kind {
            Kind::String => ("STRLEN", &["GET", name]),
            Kind::Bitmap => ("BITCOUNT", &["GET", name]),
            Kind::List => ("LLEN", &["LRANGE", name, "0", "-1"]),
            Kind::Set => ("SCARD", &["SMEMBERS", name]),
            Kind::SortedSet => ("ZCARD", &["ZRANGE", name, "0", "-1", "WITHSCORES"]),
            Kind::Hash => ("HLEN", &["HGETALL", name]),
            Kind::Stream => ("XLEN", &["XRANGE", name, "-", "+"]),
        };
        let read = if depth == Depth::Length { words(&[length, name]) } else { words(content) };
        // The TTL comes last, so that a key that is evicted in between counts as missing.
        [read, words(&["TTL", name])]
    }

    /// Interprets the replies to [`Key::reads`]. `None` means that the key does not exist.
    pub(super) fn observe(self, replies: &[Reply]) -> Option<Observed> {
        let has_ttl = match replies[1] {
            Reply::Integer(-2) => return None,
            Reply::Integer(ttl) => ttl >= 0,
            ref other => panic!("TTL of {self:?}: {other:?}"),
        };
        let parts = match (&replies[0], self.kind) {
            (Reply::Integer(length), _) => {
                let length = length.unsigned_abs();
                return Some(Observed { has_ttl, length, content: Vec::new() });
            }
            (Reply::Bulk(bytes), Kind::Bitmap) => set_bits(bytes),
            (Reply::Array(items), Kind::SortedSet | Kind::Hash) => {
                items.chunks(2).map(flatten).collect()
            }
            (Reply::Array(items), _) => items.chunks(1).map(flatten).collect(),
            (Reply::Null, _) => Vec::new(),
            _ => vec![flatten(&replies[..1])],
        };
        Some(Observed { has_ttl, length: 0, content: normalize(self.kind, parts) })
    }
}

fn normalize(kind: Kind, mut parts: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    match kind {
        Kind::String => return vec![parts.concat()],
        Kind::Set | Kind::Hash => parts.sort_unstable(),
        _ => {}
    }
    parts
}

fn flatten(replies: &[Reply]) -> Vec<u8> {
    let parts = replies.iter().map(|reply| match reply {
        Reply::Bulk(bytes) => bytes.to_vec(),
        Reply::Array(items) => flatten(items),
        other => panic!("a read returned {other:?}"),
    });
    parts.collect::<Vec<_>>().concat()
}

fn set_bits(bytes: &[u8]) -> Vec<Vec<u8>> {
    let used = bytes.iter().enumerate().filter(|(_, byte)| **byte != 0);
    let bits = used.flat_map(|(at, byte)| {
        (0..8).filter(move |bit| byte & (0x80 >> bit) != 0).map(move |bit| at * 8 + bit)
    });
    bits.map(|bit| bit.to_string().into_bytes()).collect()
}

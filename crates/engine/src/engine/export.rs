//! Describes whole collections as effects, for the log and for walks: a small one as a Put, a large
//! one as an empty Put and changes of bounded size. A document or filter is always one Put, so
//! that nobody has a part of it. Needs no lock.

use super::store::LentLarge;
use crate::limits::LARGE_EXPORT_BYTES;
use bytes::Bytes;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;
use values::{Edits, Kind, Large, View};

/// A large collection as it was at one moment, and how much of it is described.
#[derive(Clone, Debug)]
pub(super) struct Export {
    pub(super) key: Box<[u8]>,
    large: LentLarge,
    deadline: Option<Time>,
    /// Where the next part begins; `None` before the Put.
    cursor: Option<u64>,
}

impl Export {
    pub(super) fn new(key: &[u8], large: LentLarge, deadline: Option<Time>) -> Export {
        Export { key: key.into(), large, deadline, cursor: None }
    }

    /// Passes the effects of the next part to `put`, and returns whether there are more parts.
    pub(super) fn step(&mut self, mut put: impl FnMut(&Effect<'_>)) -> bool {
        let (kind, key, mut edits) = (self.large.kind(), &*self.key, Edits::new());
        if kind.is_buffer() {
            export_small(self.large.view(), key, self.deadline, put);
            return false;
        }
        if self.cursor.is_none() {
            export_small(View::empty(kind), key, self.deadline, &mut put);
        }
        self.cursor = self.large.export(self.cursor.unwrap_or(0), LARGE_EXPORT_BYTES, &mut edits);
        if !edits.is_empty() {
            put(&Effect::Change { kind, key, edits: edits.bytes() });
        }
        self.cursor.is_some()
    }

    /// The packed run of a document or filter, without a copy.
    pub(super) fn shared_run(&self) -> Option<Bytes> {
        self.large.run().map(|_| Bytes::from_owner(SharedRun(self.large.clone())))
    }

    /// The effect that makes the collection from its packed run.
    pub(super) fn put<'a>(&'a self, run: &'a [u8]) -> Effect<'a> {
        Effect::Put { kind: self.large.kind(), key: &self.key, run, deadline: self.deadline }
    }

    /// Memory of the collection.
    pub(super) fn bytes(&self) -> usize {
        self.large.bytes()
    }

    /// An upper bound of the size of all effects. There is none for streams, whose effects repeat
    /// the names of fields.
    pub(super) fn encoded_bytes_max(&self) -> Option<usize> {
        /// Bytes of an effect besides its key and its elements, at most.
        const EFFECT_BYTES_MAX: usize = 32;
        let edits = self.large.element_bytes() + self.large.view().len();
        let effects = edits / LARGE_EXPORT_BYTES + 2;
        let bytes = edits + effects * (self.key.len() + EFFECT_BYTES_MAX);
        (self.large.kind() != Kind::Stream).then_some(bytes)
    }
}

/// Passes the effect that makes a small collection or a document to `put`.
pub(super) fn export_small(
    view: View<'_>,
    key: &[u8],
    deadline: Option<Time>,
    put: impl FnOnce(&Effect<'_>),
) {
    let mut copy = Vec::new();
    let run = view.as_large().and_then(Large::run).unwrap_or_else(|| {
        view.write_run(&mut copy);
        &copy
    });
    put(&Effect::Put { kind: view.kind(), key, run, deadline });
}

/// Keeps a document or filter alive for those who read its packed run.
struct SharedRun(LentLarge);

impl AsRef<[u8]> for SharedRun {
    fn as_ref(&self) -> &[u8] {
        self.0.run().unwrap_or_default()
    }
}

//! Reads and writes strings with [`Metadata`].

use super::{Full, Item, Key, Store, item};
use crabcache_protocol::command::{Metadata, Time, Value};

impl Store {
    /// Like [`Store::get`], with the item's metadata.
    #[inline]
    pub(in crate::engine) fn get_with_metadata(
        &mut self,
        key: &Key<'_>,
        now: Time,
    ) -> Option<(Item<'_>, Metadata)> {
        let offset = self.find_counted(key, now)?;
        Some((self.view(offset), self.metadata_at(offset)))
    }

    /// The metadata of a key's item, whether that has expired or not.
    #[inline]
    pub fn metadata(&self, key: &Key<'_>) -> Metadata {
        if self.has_metadata { self.find_metadata(key) } else { Metadata::NONE }
    }

    /// Like [`Store::metadata`], but also finds [`Metadata::STATE`], which that may overlook.
    #[inline(never)]
    pub fn find_metadata(&self, key: &Key<'_>) -> Metadata {
        self.find(key).map_or(Metadata::NONE, |at| self.metadata_at(self.index.get(&at).offset()))
    }

    /// The metadata of the item at an offset.
    #[inline]
    pub(super) fn metadata_at(&self, offset: u64) -> Metadata {
        item::metadata(self.segments.bytes(offset))
    }

    /// Like [`Store::set_as`], with metadata.
    #[inline]
    pub(in crate::engine) fn set_with(
        &mut self,
        key: &Key<'_>,
        value: Value<'_>,
        (deadline, edited): (Option<Time>, bool),
        metadata: &Metadata,
        now: Time,
    ) -> Result<(), Full> {
        let metadata = metadata.stored();
        self.has_metadata |= metadata.is_some_and(|it| *it != Metadata::STATE);
        self.set_string(key, value, (deadline, edited), metadata, now)
    }
}

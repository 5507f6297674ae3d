//! Locates the memory that a lookup will read, so that it can be prefetched. An address is null if
//! there is nothing to read, and is never dereferenced.

use super::{Key, Store, prefetch};
use cluster::slot::Group;
use std::ptr;
use values::View;

impl Store {
    #[inline]
    pub(in crate::engine) fn leaf_address(&self, group: Group, hash: u64) -> *const u8 {
        self.index.leaf(self.local(group), hash).unwrap_or(ptr::null())
    }

    #[inline]
    pub(in crate::engine) fn bucket_address(&self, group: Group, hash: u64) -> *const u8 {
        self.index.home(self.local(group), hash).unwrap_or(ptr::null())
    }

    #[inline]
    pub(in crate::engine) fn item_address(&self, group: Group, hash: u64) -> *const u8 {
        let word = self.index.likely(self.local(group), hash);
        word.map_or(ptr::null(), |word| self.segments.address(word.offset()))
    }

    /// Prefetches the sequence number that a write to this group advances.
    #[inline]
    pub(in crate::engine) fn prefetch_log_position(&self, group: Group) {
        if let Some(journal) = &self.journal {
            super::prefetch_to_write(journal.position_address(group));
        }
    }

    /// Prefetches the elements with these names, if the key holds a large collection.
    pub(in crate::engine) fn prefetch_elements(&self, key: &Key<'_>, names: &[&[u8]]) {
        let item = self.find(key).map(|at| self.view(self.index.get(&at).offset()));
        if let Some(large) = item.and_then(|item| item.value.elements()).and_then(View::as_large) {
            large.prefetch(names, prefetch);
        }
    }
}

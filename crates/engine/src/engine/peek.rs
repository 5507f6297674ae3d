//! Prefetches the memory that upcoming commands will access.

use super::{Key, Shard};
use parking_lot::MutexGuard;

/// A shard that is locked only for prefetching. Nothing is removed meanwhile, so nothing needs to
/// be dropped after it.
pub struct ShardPeek<'a>(pub(super) MutexGuard<'a, Shard>);

impl ShardPeek<'_> {
    /// Prefetches the index leaf of a key, before the first round.
    #[inline]
    pub fn prefetch_leaf(&self, key: &Key<'_>) {
        self.0.store.prefetch_leaf(key);
    }

    /// First round: prefetches the cache line of a key in the index.
    #[inline]
    pub fn prefetch_slot(&self, key: &Key<'_>) {
        self.0.store.prefetch_slot(key);
    }

    /// Second round: prefetches the item, if the first round has found it.
    #[inline]
    pub fn prefetch_item(&self, key: &Key<'_>) {
        self.0.store.prefetch_item(key);
    }

    /// Prefetches the elements with these names, if the key holds a large collection.
    pub fn prefetch_elements(&self, key: &Key<'_>, names: &[&[u8]]) {
        self.0.store.prefetch_elements(key, names);
    }

    /// Also prefetches the next `bytes` of the shard's log, if it records.
    #[inline]
    pub fn prefetch_log(&self, bytes: usize) {
        self.0.store.prefetch_log(bytes);
    }
}

//! Empties a group in constant time, and frees its items in bounded steps afterwards.
//!
//! Until then, these items are live in their segments but unknown to the index, so
//! [`Store::locate`] must not be called for them. Expiry, cleaning and eviction, which find items
//! through segments, therefore wait while [`Store::has_flushed`] holds, and free flushed items
//! instead.

use super::{Store, prefetch};
use crate::limits::CLEAR_ITEMS_PER_LOCK;
use cluster::slot::Group;

impl Store {
    /// Empties a group without recording it.
    pub(in crate::engine) fn clear_group(&mut self, group: Group) {
        if group.is_pinned() {
            return self.drop_all();
        }
        self.index.detach(self.local(group));
        self.search.clear_group(group, self.local(group));
        // Most groups are small enough to be freed at once.
        self.segments.begin_step();
        self.free_flushed_step();
        self.is_unsettled = true;
    }

    /// Approximate memory of the items of flushed groups. Large values are left out, since one that
    /// stays would inflate the mean.
    pub(super) fn flushed_bytes(&self) -> u64 {
        self.segments.live_bytes() / self.segments.live_items().max(1) * self.index.detached_items()
    }

    /// Whether items of flushed groups still take memory.
    #[inline]
    pub(super) fn has_flushed(&self) -> bool {
        self.index.has_detached()
    }

    /// Frees some items of flushed groups, and returns whether there were any.
    pub(super) fn free_flushed_step(&mut self) -> bool {
        if !self.has_flushed() {
            return false;
        }
        let (mut words, mut leaves) = (Vec::new(), 0);
        while words.len().max(leaves) < CLEAR_ITEMS_PER_LOCK && self.index.pop_detached(&mut words)
        {
            leaves += 1;
        }
        words.iter().for_each(|word| prefetch(self.segments.address(word.offset())));
        self.segments.count(|work| work.items += words.len());
        for word in words {
            self.free_flushed_item(word.offset());
        }
        true
    }

    /// Frees some memory of flushed groups and removed collections, and returns whether there was
    /// any.
    pub(in crate::engine) fn free_unused_step(&mut self) -> bool {
        self.segments.begin_step();
        self.free_flushed_step()
            || self.larges.free_step()
            || self.free_graveyard_step()
            || self.sweep_indexes_step()
    }

    fn free_flushed_item(&mut self, offset: u64) {
        let item = self.segments.item(offset);
        let outside = item.outside();
        // The timer of a hash or stream may belong to a newer key with the same name.
        let may_have_timer = item.kind().is_some() && self.fields.bytes() > 0;
        if may_have_timer && self.find(&self.key(item.key)).is_none() {
            self.fields.forget(item.key);
        }
        self.drop_outside(outside);
        self.segments.kill(offset);
    }
}

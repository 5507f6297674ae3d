//! Tells the fresh segments, which receive all writes, from the swept ones, whose items the hand of
//! compression has examined.

use super::super::item;
use super::Segments;
use super::regions::{REGIONS, Region};
use crate::engine::compression::Decoder;
use std::sync::Arc;

/// Where items are appended: a region, and whether its swept segments or its fresh ones.
pub(in crate::engine::store) type Lane = (Region, bool);

#[inline]
pub(super) fn index_of((region, is_swept): Lane) -> usize {
    usize::from(is_swept) * REGIONS + region as usize
}

impl Segments {
    /// The number of fresh segments.
    #[inline]
    pub(in crate::engine::store) fn fresh_count(&self) -> usize {
        self.fresh.len()
    }

    /// The number of fresh segments that were ever opened.
    pub(in crate::engine::store) fn fresh_opened(&self) -> u64 {
        self.fresh_opened
    }

    /// The oldest fresh segment that is sealed.
    pub(in crate::engine::store) fn oldest_fresh(&self) -> Option<u32> {
        self.fresh.values().copied().find(|id| !self.is_open(*id))
    }

    /// Declares a sealed segment swept.
    pub(in crate::engine::store) fn mark_swept(&mut self, id: u32) {
        let segment = &mut self.list[id as usize];
        debug_assert!(!segment.open);
        segment.is_swept = true;
        self.fresh.remove(&segment.serial);
    }

    /// Chooses a fresh segment by `chance`, or any segment if `is_any`.
    pub(in crate::engine::store) fn choose(&self, chance: u64, is_any: bool) -> Option<u32> {
        if is_any {
            let first = chance.checked_rem(self.ids_end().into())? as u32;
            return self.ids_from(first, usize::MAX).chain(self.ids_from(0, usize::MAX)).next();
        }
        // Sealed ones first: an open segment with few writes can be far older than all others.
        let oldest = self.oldest_fresh().or(self.fresh.values().next().copied())?;
        let (first, last) = (self.get(oldest).serial, *self.fresh.last_key_value()?.0);
        self.fresh.range(first + chance % (last - first + 1)..).next().map(|(_, id)| *id)
    }

    /// Declares the value of the item that was just appended compressed. `decoder` is its
    /// dictionary, unless the item is a copy of another one.
    pub(in crate::engine::store) fn mark_compressed(
        &mut self,
        offset: u64,
        value: &[u8],
        decoder: Option<&Arc<Decoder>>,
    ) {
        item::mark_compressed(self.bytes_mut(offset));
        self.dictionaries.add(value, decoder);
    }
}

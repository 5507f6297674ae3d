//! The regions of a shard: their segments in the order in which they were opened, and the size of
//! their live items.

use super::Segments;
use super::segment::Segment;
use std::ops::Bound;

/// No segment.
pub(super) const NONE: u32 = u32::MAX;

/// Regions of items. The eviction policy uses the first two, or only `Main`, and never evicts from
/// the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine::store) enum Region {
    /// New items.
    Window = 0,
    /// Items that were requested repeatedly.
    Main = 1,
    /// Items of replicas, which only their primary can evict.
    Replica = 2,
    /// Items that the policy keeps because they are no cache entries, including those of replicas.
    State = 3,
}

/// Number of regions.
pub(super) const REGIONS: usize = 4;

/// The first and last segment of a region.
#[derive(Clone, Copy, Debug)]
pub(super) struct List {
    pub(super) head: u32,
    pub(super) tail: u32,
}

/// Totals of a region.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine::store) struct Sums {
    /// Size of live items.
    pub(in crate::engine::store) bytes: u64,
    /// Size of their large values.
    pub(in crate::engine::store) big_bytes: u64,
    /// Number of live items.
    pub(in crate::engine::store) items: u64,
}

impl Sums {
    /// Size of live items with their large values.
    pub(in crate::engine::store) fn total_bytes(&self) -> u64 {
        self.bytes + self.big_bytes
    }
}

impl Segments {
    /// Totals of a region's live items.
    pub(in crate::engine::store) fn sums(&self, region: Region) -> Sums {
        self.sums[region as usize]
    }

    /// Size of all live items.
    pub(in crate::engine::store) fn live_bytes(&self) -> u64 {
        self.sums.iter().map(|sums| sums.bytes).sum()
    }

    /// Number of all live items.
    pub(in crate::engine::store) fn live_items(&self) -> u64 {
        self.sums.iter().map(|sums| sums.items).sum()
    }

    /// Free space for items without a deadline in the open segment of a region.
    pub(in crate::engine::store) fn left(&self, region: Region) -> usize {
        match self.open[region as usize][0] {
            NONE => 0,
            id => self.arena.block_bytes() - self.get(id).len as usize,
        }
    }

    /// Inserts a segment after `previous`, or at the start of the list for `NONE`.
    pub(super) fn link(&mut self, id: u32, region: Region, previous: u32) {
        let list = &mut self.lists[region as usize];
        let next = if previous == NONE {
            std::mem::replace(&mut list.head, id)
        } else {
            std::mem::replace(&mut self.list[previous as usize].next, id)
        };
        if next == NONE {
            list.tail = id;
        } else {
            self.list[next as usize].previous = id;
        }
        let segment = &mut self.list[id as usize];
        segment.previous = previous;
        segment.next = next;
    }

    /// Removes a segment from its region's list.
    pub(super) fn unlink(&mut self, id: u32) {
        let Segment { previous, next, region, .. } = self.list[id as usize];
        let list = &mut self.lists[region as usize];
        if previous == NONE {
            list.head = next;
        } else {
            self.list[previous as usize].next = next;
        }
        let list = &mut self.lists[region as usize];
        if next == NONE {
            list.tail = previous;
        } else {
            self.list[next as usize].previous = previous;
        }
    }

    /// The oldest segment of a region.
    pub(in crate::engine::store) fn head(&self, region: Region) -> Option<u32> {
        let head = self.lists[region as usize].head;
        (head != NONE).then_some(head)
    }

    /// Whether a segment is still open although others follow it in its region.
    pub(in crate::engine::store) fn is_open_before_end(&self, id: u32) -> bool {
        let segment = self.get(id);
        segment.open && segment.next != NONE
    }

    /// Moves the oldest segment of a region to the end of the main region, without copying.
    pub(in crate::engine::store) fn promote_head(&mut self, region: Region) -> bool {
        let Some(id) = self.head(region) else { return false };
        if self.get(id).open {
            return false;
        }
        self.unlink(id);
        let segment = &mut self.list[id as usize];
        segment.region = Region::Main;
        let (bytes, items) = (u64::from(segment.live_bytes), u64::from(segment.live_items));
        let from = &mut self.sums[region as usize];
        from.bytes -= bytes;
        from.big_bytes -= segment.big_bytes;
        from.items -= items;
        let to = &mut self.sums[Region::Main as usize];
        to.bytes += bytes;
        to.big_bytes += segment.big_bytes;
        to.items += items;
        let tail = self.lists[Region::Main as usize].tail;
        self.link(id, Region::Main, tail);
        true
    }

    /// Whether the segment contains deadlines, and does not belong to replicas.
    pub(in crate::engine::store) fn is_mortal(&self, id: u32) -> bool {
        let segment = self.get(id);
        segment.class > 0 && segment.region != Region::Replica
    }

    /// The next such segment in the order of numbers, continuing with the first one after the last.
    pub(in crate::engine::store) fn mortal_after(&self, id: u32) -> Option<u32> {
        let next = self.mortal.range((Bound::Excluded(id), Bound::Unbounded)).next();
        next.or_else(|| self.mortal.first()).copied()
    }
}

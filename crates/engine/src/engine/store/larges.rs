//! Large collections by ID. Removed ones are freed in steps, because they may have many parts.

use super::Store;
use crate::engine::compaction::TurnoverMeter;
use crate::limits::LARGE_PARTS_PER_STEP;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::{ControlFlow, Deref};
use std::sync::Arc;
use values::{Compactor, Cursor, Large};

/// The large collections of a shard.
#[derive(Debug)]
pub(super) struct Larges {
    list: Vec<Option<Box<Large>>>,
    free: Vec<u32>,
    /// Removed ones whose memory is not free yet.
    leaving: VecDeque<Box<Large>>,
    /// Memory of all of them.
    bytes: u64,
    /// Memory of those that are not removed.
    live_bytes: u64,
    returned: Returned,
    turnover: TurnoverMeter,
    /// Decides the order of sets and hashes; the same on all nodes of a cluster.
    pub(super) seed: u64,
}

/// Clones that their readers have dropped, and whose memory is not free yet.
type Returned = Arc<Mutex<Vec<Large>>>;

/// A clone of a large collection for a reader that takes several steps. If it outlives the
/// collection, its shard frees it in steps.
#[derive(Clone, Debug)]
pub(in crate::engine) struct LentLarge {
    large: Option<Large>,
    returned: Returned,
}

impl Deref for LentLarge {
    type Target = Large;

    fn deref(&self) -> &Large {
        self.large.as_ref().expect("it is only taken when it is dropped")
    }
}

impl Drop for LentLarge {
    fn drop(&mut self) {
        if let Some(mut large) = self.large.take()
            && large.free_some(LARGE_PARTS_PER_STEP)
        {
            self.returned.lock().push(large);
        }
    }
}

/// Where a pass of compaction continues in a shard.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine) struct CompactionCursor {
    id: usize,
    within: Cursor,
}

impl Store {
    /// Performs a step of compaction, and returns whether the pass has reached the end.
    pub(in crate::engine) fn compact_collections(
        &mut self,
        cursor: &mut CompactionCursor,
        compactor: &mut Compactor,
    ) -> bool {
        self.publish_stats();
        compactor.begin_step();
        while let Some(slot) = self.larges.list.get_mut(cursor.id) {
            if compactor.is_step_over() {
                return false;
            }
            let from = std::mem::take(&mut cursor.within);
            if from == Cursor::default() {
                compactor.visit_box(slot);
            }
            let large = slot.as_mut();
            if let Some(ControlFlow::Break(next)) = large.map(|it| it.compact(from, compactor)) {
                cursor.within = next;
                return false;
            }
            cursor.id += 1;
        }
        true
    }
}

impl Larges {
    pub(super) fn new(seed: u64, turnover: TurnoverMeter) -> Larges {
        let (list, free, leaving, returned) = Default::default();
        Larges { list, free, leaving, bytes: 0, live_bytes: 0, returned, turnover, seed }
    }

    /// Counts `new` bytes of a collection instead of its `old` ones.
    #[inline]
    fn count(&mut self, old: u64, new: u64) {
        self.bytes = (self.bytes + new).saturating_sub(old);
        self.turnover.note(old.abs_diff(new), self.bytes);
    }

    /// Prepares a clone for a reader.
    pub(super) fn lend(&self, large: Large) -> LentLarge {
        LentLarge { large: Some(large), returned: self.returned.clone() }
    }

    /// Frees some memory of clones that were dropped, and returns whether there was any.
    pub(super) fn free_returned_step(&self) -> bool {
        let large = self.returned.lock().pop();
        large.map(|large| drop(self.lend(large))).is_some()
    }

    /// Memory that they use.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Memory of removed collections that is not free yet.
    pub(super) fn freeing_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.live_bytes)
    }

    /// Stores a collection and returns its ID.
    pub(super) fn insert(&mut self, large: Large) -> u32 {
        self.count(0, large.bytes() as u64);
        self.live_bytes += large.bytes() as u64;
        let large = Some(Box::new(large));
        match self.free.pop() {
            Some(id) => {
                self.list[id as usize] = large;
                id
            }
            None => {
                self.list.push(large);
                self.list.len() as u32 - 1
            }
        }
    }

    /// Whether a collection has this ID.
    pub(super) fn contains(&self, id: u32) -> bool {
        self.list.get(id as usize).is_some_and(Option::is_some)
    }

    /// The collection with this ID.
    pub(super) fn get(&self, id: u32) -> &Large {
        match &self.list[id as usize] {
            Some(large) => large,
            None => unreachable!("a large collection that is not there"),
        }
    }

    /// Changes a collection and returns the result of `change`.
    pub(super) fn change<T>(&mut self, id: u32, change: impl FnOnce(&mut Large) -> T) -> T {
        let Some(large) = &mut self.list[id as usize] else {
            unreachable!("a large collection that is not there")
        };
        let before = large.bytes() as u64;
        let done = change(large);
        let after = large.bytes() as u64;
        self.count(before, after);
        self.live_bytes = self.live_bytes + after - before;
        done
    }

    /// Removes a collection. Its memory is freed by the next steps.
    pub(super) fn remove(&mut self, id: u32) {
        if let Some(large) = self.list[id as usize].take() {
            self.free.push(id);
            self.live_bytes -= large.bytes() as u64;
            self.leaving.push_front(large);
        }
    }

    /// Removes all collections.
    pub(super) fn remove_all(&mut self) {
        self.free.clear();
        self.live_bytes = 0;
        self.leaving.extend(std::mem::take(&mut self.list).into_iter().flatten());
    }

    /// Frees some memory of removed collections, and returns whether there was any.
    pub(super) fn free_step(&mut self) -> bool {
        let Some(large) = self.leaving.front_mut() else { return false };
        let before = large.bytes() as u64;
        let more = large.free_some(LARGE_PARTS_PER_STEP);
        let after = if more { large.bytes() as u64 } else { 0 };
        if !more {
            self.leaving.pop_front();
        }
        self.count(before, after);
        true
    }
}

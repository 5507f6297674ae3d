//! Moves the parts of large collections and search indexes out of nearly empty pages of the
//! allocator, which can return only whole pages to the system.
//!
//! A pass visits each of their allocations and counts it for its page. The next pass copies the
//! allocations of the emptiest pages. The allocator puts the copies into the gaps of other pages,
//! so compaction needs little memory of its own. A page that receives a copy is no longer emptied.
//! Parts that clones share are skipped. Capacity that a copy would leave out counts like a gap.

mod pages;

use crate::limits::{COMPACT_STEP_BYTES, COMPACT_STEP_PARTS};
use pages::{Block, Pages, block_bytes};
use std::mem;
use std::sync::Arc;

/// Bytes of the reference counts in front of the value of an `Arc`.
const COUNTS_BYTES: usize = 2 * size_of::<usize>();

/// Where a pass continues within a collection. After a change of the collection it is only
/// approximate, so a pass may miss a part or count it twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// Which of the collection's trees.
    pub(crate) tree: usize,
    /// The position in that tree.
    pub(crate) at: usize,
}

/// What a pass has found and done, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The gaps in sparse pages. They need not be resident.
    pub fragmented: u64,
    /// The part of them that further passes can return to the system.
    pub returnable: u64,
    /// The capacity that copies would leave out. Unlike a gap, it counts as memory in use.
    pub spare: u64,
    /// The allocations that it has moved.
    pub moved: u64,
}

/// The state of a pass over all collections and indexes.
#[derive(Debug, Default)]
pub struct Compactor {
    counted: Pages,
    to_empty: Pages,
    spare_bytes: u64,
    moved_bytes: u64,
    step_parts: usize,
    step_bytes: usize,
    moves_everything: bool,
}

impl Compactor {
    /// A compactor that copies every allocation, whatever the allocator. It is meant for tests.
    pub fn moving_everything() -> Compactor {
        Compactor { moves_everything: true, ..Compactor::default() }
    }

    /// Begins a bounded amount of work.
    pub fn begin_step(&mut self) {
        (self.step_parts, self.step_bytes) = (0, 0);
    }

    /// Whether the current step has done enough.
    pub fn is_step_over(&self) -> bool {
        self.step_parts >= COMPACT_STEP_PARTS || self.step_bytes >= COMPACT_STEP_BYTES
    }

    /// Ends a pass, and chooses pages with about `budget` used bytes for the next one to empty.
    pub fn end_pass(&mut self, budget: u64) -> Census {
        self.to_empty = mem::take(&mut self.counted);
        let fragmented = self.to_empty.sparse_free_bytes();
        let returnable = self.to_empty.keep_sparse();
        self.to_empty.keep_emptiest(budget);
        let (spare, moved) = (mem::take(&mut self.spare_bytes), mem::take(&mut self.moved_bytes));
        Census { fragmented, returnable, spare, moved }
    }

    /// Counts the allocation of `request` bytes that `owner` has, after replacing it if its page is
    /// to be emptied. `copy` returns whether it has done that, with one of `needed` bytes.
    pub fn visit<T>(
        &mut self,
        owner: &mut T,
        (request, needed): (usize, usize),
        address: impl Fn(&T) -> usize,
        copy: impl FnOnce(&mut T) -> bool,
    ) {
        self.step_parts += 1;
        if request == 0 {
            return;
        }
        let mut block = Block { address: address(owner), bytes: block_bytes(request) };
        let needed = block_bytes(needed);
        if (self.moves_everything || self.to_empty.contains(block)) && copy(owner) {
            block = Block { address: address(owner), bytes: needed };
            self.to_empty.remove(block);
            self.step_bytes += block.bytes;
            self.moved_bytes += block.bytes as u64;
        }
        self.spare_bytes += (block.bytes - needed) as u64;
        self.counted.add(block, needed);
    }

    /// Visits a box, but not what its value owns.
    pub fn visit_box<T>(&mut self, boxed: &mut Option<Box<T>>) {
        let request = if boxed.is_some() { size_of::<T>() } else { 0 };
        let address =
            |it: &Option<Box<T>>| it.as_deref().map_or(0, |it| std::ptr::from_ref(it).addr());
        self.visit(boxed, (request, request), address, |boxed| {
            *boxed = boxed.take().map(|old| Box::new(*old));
            true
        });
    }

    /// Visits the buffer of a vector. Its capacity stays, since collections count with it.
    pub(crate) fn visit_vec<T>(&mut self, vec: &mut Vec<T>) {
        self.visit_shrinking_vec(vec, vec.capacity());
    }

    /// Visits the buffer of a vector. A copy gets this capacity, which must hold all elements.
    pub fn visit_shrinking_vec<T>(&mut self, vec: &mut Vec<T>, capacity: usize) {
        let bytes = (vec.capacity() * size_of::<T>(), capacity * size_of::<T>());
        let copy = |vec: &mut Vec<T>| {
            let mut new = Vec::with_capacity(capacity);
            new.append(vec);
            *vec = new;
            true
        };
        self.visit(vec, bytes, |vec| vec.as_ptr().addr(), copy);
    }

    /// Visits an `Arc`, but not what its value owns.
    pub(crate) fn visit_arc<T: Default>(&mut self, arc: &mut Arc<T>) {
        let copy = |arc: &mut Arc<T>| {
            Arc::get_mut(arc).map(mem::take).map(|value| *arc = Arc::new(value)).is_some()
        };
        let request = COUNTS_BYTES + size_of::<T>();
        self.visit(arc, (request, request), |arc| Arc::as_ptr(arc).addr(), copy);
    }

    /// Visits shared bytes. They are read only if they move.
    pub(crate) fn visit_bytes(&mut self, bytes: &mut Arc<[u8]>) {
        let request = COUNTS_BYTES + bytes.len();
        let copy = |bytes: &mut Arc<[u8]>| {
            Arc::get_mut(bytes).map(|old| Arc::from(&*old)).map(|new| *bytes = new).is_some()
        };
        self.visit(bytes, (request, request), |bytes| Arc::as_ptr(bytes).addr(), copy);
    }
}

#[cfg(test)]
impl Compactor {
    /// Moves all parts of a value with `step`, and returns their bytes.
    pub(crate) fn move_all(
        mut step: impl FnMut(Cursor, &mut Compactor) -> std::ops::ControlFlow<Cursor>,
    ) -> usize {
        let mut compactor = Compactor::moving_everything();
        let mut cursor = Some(Cursor::default());
        while let Some(from) = cursor {
            compactor.begin_step();
            cursor = step(from, &mut compactor).break_value();
            assert!(compactor.step_parts < COMPACT_STEP_PARTS + 40, "steps are bounded");
        }
        compactor.end_pass(0).moved as usize
    }
}

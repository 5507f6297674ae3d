//! Takes compaction through the nested allocations of an index, and resumes it in the next step.
//!
//! No number of a document or term changes, so queries notice nothing.

use std::ops::ControlFlow;

use smallvec::SmallVec;
use values::Compactor;

use super::heap;

/// `Break` if the step has ended before all allocations were visited.
pub(crate) type Flow = ControlFlow<()>;

/// Where a pass of compaction continues within an index. After a change of the index it is only
/// approximate, so a pass may miss an allocation or count it twice.
#[derive(Debug, Default)]
pub struct IndexCursor {
    /// A position for each level of nesting, the outermost last.
    path: SmallVec<usize, 8>,
}

/// One step of compaction. A container visits its own allocations first, and then makes at most one
/// call that visits its parts.
pub(crate) struct Walk<'a> {
    cursor: &'a mut IndexCursor,
    compactor: &'a mut Compactor,
}

impl<'a> Walk<'a> {
    pub(super) fn new(cursor: &'a mut IndexCursor, compactor: &'a mut Compactor) -> Self {
        Walk { cursor, compactor }
    }

    /// The compactor, unless an earlier step has visited the current container's own allocations.
    pub(super) fn compactor(&mut self) -> Option<&mut Compactor> {
        self.cursor.path.is_empty().then_some(&mut *self.compactor)
    }

    /// Visits the remaining parts of a container by their positions.
    pub(crate) fn parts(
        &mut self,
        count: usize,
        mut visit: impl FnMut(&mut Self, usize) -> Flow,
    ) -> Flow {
        for at in self.cursor.path.pop().unwrap_or(0)..count {
            if self.compactor.is_step_over() || visit(self, at).is_break() {
                self.cursor.path.push(at);
                return Flow::Break(());
            }
            self.cursor.path.clear();
        }
        self.cursor.path.clear();
        Flow::Continue(())
    }

    /// Visits the buffer of a vector, and then its items.
    pub(crate) fn table<T>(
        &mut self,
        items: &mut Vec<T>,
        mut visit: impl FnMut(&mut Self, &mut T) -> Flow,
    ) -> Flow {
        self.vec(items);
        self.parts(items.len(), |walk, at| visit(walk, &mut items[at]))
    }

    /// Visits the buffer of a vector. A copy leaves out the capacity that removals have left.
    pub(crate) fn vec<T>(&mut self, items: &mut Vec<T>) {
        if let Some(compactor) = self.compactor() {
            compactor.visit_shrinking_vec(items, heap::needed_capacity(items));
        }
    }

    pub(super) fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        if let Some(compactor) = self.compactor() {
            let mut buffer = std::mem::take(bytes).into_vec();
            let len = buffer.len();
            compactor.visit_shrinking_vec(&mut buffer, len);
            *bytes = buffer.into_boxed_slice();
        }
    }

    /// Visits a box, but not what its value owns.
    pub(super) fn boxed<T: Default>(&mut self, boxed: &mut Box<T>) {
        let copy = |boxed: &mut Box<T>| {
            let new = Box::new(std::mem::take(&mut **boxed));
            drop(std::mem::replace(boxed, new));
            true
        };
        if let Some(compactor) = self.compactor() {
            let bytes = (size_of::<T>(), size_of::<T>());
            compactor.visit(boxed, bytes, |it| std::ptr::from_ref::<T>(it).addr(), copy);
        }
    }
}

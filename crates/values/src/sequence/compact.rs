//! Passes the allocations of a sequence to the compactor.

use super::{Below, Chunk, Sequence};
use crate::compaction::Compactor;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

impl Sequence {
    /// Visits the parts from the element at `from` on. Breaks with the position at which the next
    /// step continues.
    pub(crate) fn compact(&mut self, from: usize, compactor: &mut Compactor) -> ControlFlow<usize> {
        compact_chunk(&mut self.root, 0, from, compactor)
    }
}

/// `start` is the position of the chunk's first element.
fn compact_chunk(
    chunk: &mut Arc<Chunk>,
    mut start: usize,
    from: usize,
    compactor: &mut Compactor,
) -> ControlFlow<usize> {
    if start >= from {
        compactor.visit_arc(chunk);
    }
    let Some(entries) = Arc::get_mut(chunk) else { return Continue(()) };
    if start >= from {
        compactor.visit_vec(entries);
    }
    for entry in entries {
        let end = start + entry.len as usize;
        if start > from && compactor.is_step_over() {
            return Break(start);
        }
        match &mut entry.below {
            _ if end <= from => {}
            Below::Leaf(leaf) => leaf.compact(compactor),
            Below::Chunk(below) => compact_chunk(below, start, from, compactor)?,
        }
        start = end;
    }
    Continue(())
}

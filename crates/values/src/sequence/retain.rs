//! Removes many elements from anywhere in a sequence, in one pass over its leaves.

use std::mem;
use std::sync::Arc;

use super::leaf::Leaf;
use super::{Below, Chunk, Entry, Order, Sequence};
use crate::run::spans;

impl Sequence {
    /// Removes the elements for which `keep` is false. The rest of neighbouring leaves is joined,
    /// and each old leaf is freed as soon as it is read, so this needs little extra memory.
    pub(crate) fn retain(&mut self, keep: impl Fn(&[u8]) -> bool) {
        let root = mem::take(&mut self.root);
        let (leaves, elements, mark, len) = Default::default();
        let mut filter = Filter { order: &self.order, leaves, elements, mark, len };
        filter.add_chunk(root, 0, &keep);
        filter.end_leaf(filter.elements.len());
        let leaves = filter.leaves;
        self.set_leaves(leaves);
    }
}

/// Collects new leaves.
struct Filter<'s> {
    order: &'s Order,
    leaves: Vec<Entry>,
    /// The packed elements of the next leaf, with its mark and their number.
    elements: Vec<u8>,
    mark: u64,
    len: usize,
}

impl Filter<'_> {
    fn add_chunk(&mut self, chunk: Arc<Chunk>, mark: u64, keep: &impl Fn(&[u8]) -> bool) {
        for (i, entry) in Arc::unwrap_or_clone(chunk).into_iter().enumerate() {
            let mark = if i == 0 { mark } else { entry.mark };
            match entry.below {
                Below::Chunk(below) => self.add_chunk(below, mark, keep),
                Below::Leaf(leaf) => self.add_leaf(leaf.fetched_elements(), mark, keep),
            }
        }
    }

    /// The elements of an old leaf stay together, since in the order of hashes they are not sorted.
    fn add_leaf(&mut self, old: &[u8], mark: u64, keep: &impl Fn(&[u8]) -> bool) {
        let (before, mut kept) = (self.elements.len(), 0);
        for span in spans(old).filter(|span| keep(span.element)) {
            self.elements.extend_from_slice(&old[span.from..span.to]);
            kept += 1;
        }
        if kept > 0 && !self.order.fits_leaf(self.elements.len(), self.len + kept) {
            self.end_leaf(before);
        }
        if self.len == 0 {
            self.mark = mark;
        }
        self.len += kept;
    }

    /// Makes a leaf of the `len` elements in the first `bytes`.
    fn end_leaf(&mut self, bytes: usize) {
        if self.len > 0 {
            let below = Below::Leaf(Leaf::new(&[&self.elements[..bytes]]));
            let len = mem::take(&mut self.len) as u64;
            self.leaves.push(Entry { mark: self.mark, len, below });
            self.elements.drain(..bytes);
        }
    }
}

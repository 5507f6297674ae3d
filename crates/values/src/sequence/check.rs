//! Checks for tests that a sequence is in order.

use super::{Below, Chunk, Entry, Order, Sequence, chunk_size};
use crate::limits::{
    CHUNK_ENTRIES_MAX, LEAF_BYTES_MAX, LONG_LEAF_BYTES_MAX, LONG_LEAF_ELEMENTS_MAX,
};
use crate::run::spans;

impl Sequence {
    /// Asserts what holds between changes.
    pub(crate) fn check(&self) {
        let (mut depths, mut last) = (Vec::new(), None);
        let len = self.check_chunk(&self.root, 0, &mut depths, (0, u64::MAX), &mut last);
        assert_eq!(len, self.len, "number of elements");
        assert!(depths.iter().all(|depth| *depth == depths[0]), "leaves have one depth");
        let below = self.root.iter().map(|entry| entry.below.size()).sum::<usize>();
        assert_eq!(self.bytes, chunk_size(&self.root) + below, "memory");
    }

    fn check_chunk(
        &self,
        chunk: &Chunk,
        depth: usize,
        depths: &mut Vec<usize>,
        marks: (u64, u64),
        last: &mut Option<Vec<u8>>,
    ) -> u64 {
        assert!(chunk.len() <= CHUNK_ENTRIES_MAX);
        assert!(depth == 0 || !chunk.is_empty());
        let mut sum = 0;
        for (i, entry) in chunk.iter().enumerate() {
            let from = if i == 0 { marks.0 } else { entry.mark };
            let to = chunk.get(i + 1).map_or(marks.1, |next| next.mark);
            assert!(from <= to, "marks ascend");
            let len = match &entry.below {
                Below::Chunk(below) => self.check_chunk(below, depth + 1, depths, (from, to), last),
                Below::Leaf(_) => {
                    depths.push(depth);
                    self.check_leaf(entry, (from, to), last)
                }
            };
            assert!(len > 0 && len == entry.len);
            sum += len;
        }
        sum
    }

    fn check_leaf(&self, entry: &Entry, marks: (u64, u64), last: &mut Option<Vec<u8>>) -> u64 {
        let Below::Leaf(leaf) = &entry.below else { return 0 };
        let elements: Vec<&[u8]> = spans(leaf.elements()).map(|span| span.element).collect();
        let is_alone =
            elements.iter().all(|one| self.order.mark(one) == self.order.mark(elements[0]));
        let is_alone = elements.len() == 1 || (is_alone && self.order.is_hash());
        let is_long =
            elements.len() <= LONG_LEAF_ELEMENTS_MAX && leaf.size() <= LONG_LEAF_BYTES_MAX;
        assert!(leaf.elements().len() <= LEAF_BYTES_MAX || is_long || is_alone);
        for element in &elements {
            let mark = self.order.mark(element);
            match self.order {
                Order::Place => {}
                Order::Hash(_) => {
                    assert!(marks.0 <= mark && (mark < marks.1 || marks.1 == u64::MAX))
                }
                Order::Bytes => {
                    assert!(marks.0 <= mark && mark <= marks.1);
                    assert!(last.as_deref().is_none_or(|last| last < *element), "elements ascend");
                    *last = Some(element.to_vec());
                }
            }
        }
        elements.len() as u64
    }
}

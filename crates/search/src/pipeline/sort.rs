//! A stable heap sort, which takes and returns one row at a time.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::sync::Arc;

use crate::partial::Row;
use crate::value::Value;

/// A part of a row by which it is sorted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SortKey {
    Key,
    Score,
    Distance,
    SortBy,
    Column(usize),
}

#[derive(Debug, Default)]
pub(super) struct Sorter {
    heap: BinaryHeap<Reverse<Entry>>,
    /// The discarded rows, which are freed one by one.
    surplus: Vec<Reverse<Entry>>,
    row_bytes: usize,
}

#[derive(Debug)]
struct Entry {
    row: Box<Row>,
    position: usize,
    keys: Arc<[(SortKey, bool)]>,
}

impl Sorter {
    pub(super) fn bytes(&self) -> usize {
        self.row_bytes + (self.heap.capacity() + self.surplus.capacity()) * size_of::<Entry>()
    }

    /// Makes space for all rows, since growing later would copy the whole heap in one step.
    pub(super) fn reserve(&mut self, rows: usize) {
        self.heap.reserve_exact(rows);
    }

    pub(super) fn push(&mut self, row: Row, keys: &Arc<[(SortKey, bool)]>) {
        self.row_bytes += row.bytes();
        let position = self.heap.len();
        self.heap.push(Reverse(Entry { row: Box::new(row), position, keys: Arc::clone(keys) }));
    }

    pub(super) fn pop(&mut self) -> Option<Row> {
        let row = *self.heap.pop()?.0.row;
        self.row_bytes -= row.bytes();
        Some(row)
    }

    /// Stops sorting, frees any one of the remaining rows, and returns its size.
    pub(super) fn discard(&mut self) -> Option<usize> {
        if !self.heap.is_empty() {
            self.surplus = std::mem::take(&mut self.heap).into_vec();
        }
        let bytes = self.surplus.pop()?.0.row.bytes();
        self.row_bytes -= bytes;
        Some(bytes)
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Entry) -> Ordering {
        let (a, b) = (&self.row, &other.row);
        let numbers = |a, b, descending| Value::Number(a).order(&Value::Number(b), descending);
        let mut orders = self.keys.iter().map(|&(key, descending)| match key {
            SortKey::Key => a.key.cmp(&b.key),
            SortKey::Score => numbers(a.score, b.score, descending),
            SortKey::Distance => numbers(a.distance, b.distance, descending),
            SortKey::SortBy => a.sort.order(&b.sort, descending),
            SortKey::Column(column) => a.column(column).order(b.column(column), descending),
        });
        orders.find(|order| order.is_ne()).unwrap_or(self.position.cmp(&other.position))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Entry) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Entry {}

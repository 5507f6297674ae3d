//! A stable sort, which takes and returns one row at a time.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::TREE_SLACK;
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

/// Unlike a heap, a tree has no large allocation that one step would have to copy or free.
#[derive(Debug, Default)]
pub(super) struct Sorter {
    entries: BTreeSet<Entry>,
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
        self.row_bytes + self.entries.len() * TREE_SLACK * size_of::<Entry>()
    }

    pub(super) fn push(&mut self, row: Row, keys: &Arc<[(SortKey, bool)]>) {
        self.row_bytes += row.bytes();
        let position = self.entries.len();
        self.entries.insert(Entry { row: Box::new(row), position, keys: Arc::clone(keys) });
    }

    pub(super) fn pop(&mut self) -> Option<Row> {
        let row = *self.entries.pop_first()?.row;
        self.row_bytes -= row.bytes();
        Some(row)
    }

    /// Whether a row would be among the first `keep`. The keys must leave no ties.
    pub(super) fn would_keep(&self, row: &Row, keys: &[(SortKey, bool)], keep: usize) -> bool {
        self.entries.len() < keep
            || self.entries.last().is_some_and(|worst| compare(row, &worst.row, keys).is_lt())
    }

    /// Removes the last row if there are more than `keep`.
    pub(super) fn pop_beyond(&mut self, keep: usize) -> Option<Row> {
        let row = *(self.entries.len() > keep).then(|| self.entries.pop_last())??.row;
        self.row_bytes -= row.bytes();
        Some(row)
    }
}

fn compare(a: &Row, b: &Row, keys: &[(SortKey, bool)]) -> Ordering {
    let numbers = |a, b, descending| Value::Number(a).order(&Value::Number(b), descending);
    let mut orders = keys.iter().map(|&(key, descending)| match key {
        SortKey::Key => a.key.cmp(&b.key),
        SortKey::Score => numbers(a.score, b.score, descending),
        SortKey::Distance => numbers(a.distance, b.distance, descending),
        SortKey::SortBy => a.sort.order(&b.sort, descending),
        SortKey::Column(column) => a.column(column).order(b.column(column), descending),
    });
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

impl Ord for Entry {
    fn cmp(&self, other: &Entry) -> Ordering {
        compare(&self.row, &other.row, &self.keys).then(self.position.cmp(&other.position))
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

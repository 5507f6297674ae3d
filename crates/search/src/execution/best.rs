//! The order of results, and the best rows that have been loaded so far.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::limits::DRAIN_ROWS_MAX;
use crate::index::record::Record;
use crate::partial::Row;
use crate::rows::Rows;
use crate::value::Value;

/// The position of a document in the results. The smallest rank is the best.
#[derive(Clone)]
pub(super) struct Rank {
    pub value: Value,
    pub descending: bool,
    pub key: Arc<[u8]>,
}

impl Rank {
    /// Whether this rank is better than that of a document, whose key is read only for a tie.
    #[inline]
    pub(super) fn beats(&self, value: &Value, record: &Record) -> bool {
        let by_value = self.value.order(value, self.descending);
        by_value.then_with(|| self.key[..].cmp(record.key())).is_lt()
    }

    /// The memory of the rank, with its share of a container that is half full.
    pub(super) fn bytes(&self) -> usize {
        3 * size_of::<Rank>() + self.value.bytes() + self.key.len()
    }
}

impl Ord for Rank {
    fn cmp(&self, other: &Rank) -> Ordering {
        self.value.order(&other.value, self.descending).then_with(|| self.key.cmp(&other.key))
    }
}

impl PartialOrd for Rank {
    fn partial_cmp(&self, other: &Rank) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Rank {
    fn eq(&self, other: &Rank) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Rank {}

#[derive(Default)]
pub(super) struct Best {
    keep: usize,
    rows: BTreeMap<Rank, Box<Row>>,
    /// A key that is deleted and written again gets a new number, so a scan can meet it twice.
    keys: BTreeSet<Arc<[u8]>>,
    bytes: usize,
}

impl Best {
    pub(super) fn new(keep: usize) -> Best {
        Best { keep, ..Best::default() }
    }

    /// The memory of the rows, including those that were drained.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The rank that a further row has to beat, once there are enough rows.
    pub(super) fn cutoff(&self) -> Option<&Rank> {
        if self.rows.len() < self.keep { None } else { self.rows.keys().next_back() }
    }

    pub(super) fn insert(&mut self, rank: Rank, row: Row) {
        if !self.keys.insert(rank.key.clone()) {
            return;
        }
        self.bytes += rank.bytes() + row.bytes();
        self.rows.insert(rank, Box::new(row));
        if self.rows.len() > self.keep
            && let Some((rank, row)) = self.rows.pop_last()
        {
            self.keys.remove(&rank.key);
            self.bytes -= rank.bytes() + row.bytes();
        }
    }

    /// Moves a bounded number of rows, best first, and returns whether more are left.
    pub(super) fn drain(&mut self, out: &mut Rows) -> bool {
        for (rank, row) in std::iter::from_fn(|| self.rows.pop_first()).take(DRAIN_ROWS_MAX) {
            self.keys.pop_first();
            self.bytes -= rank.bytes();
            out.push(*row);
        }
        !self.rows.is_empty()
    }
}

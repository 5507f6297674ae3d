//! Runs the first stages of an aggregation on each node, up to a GROUPBY or SORTBY. A node then
//! holds and sends its groups or its best rows instead of all matches.

use std::collections::BTreeSet;

use super::group::Groups;
use super::sort::Sorter;
use super::{Stage, TREE_SLACK, Work};
use crate::Error;
use crate::limits::STEP_BYTES;
use crate::partial::Row;
use crate::rows::Rows;

#[derive(Default)]
pub(crate) struct Reduction {
    groups: Groups,
    sorter: Sorter,
    /// The keys in `sorter`. A scan can meet a key twice if it is deleted and written again.
    keys: BTreeSet<Vec<u8>>,
    /// The memory of these keys, and of the rows that were drained.
    bytes: usize,
    /// The number of rows that have passed the filters.
    pub passed: u64,
}

fn key_bytes(key: &[u8]) -> usize {
    TREE_SLACK * size_of::<Vec<u8>>() + key.len()
}

impl Reduction {
    pub(crate) fn bytes(&self) -> usize {
        self.groups.bytes() + self.sorter.bytes() + self.bytes
    }

    /// Passes a row through the stages, and returns the bytes that this has processed.
    pub(crate) fn add(
        &mut self,
        stages: &[Stage],
        row: &mut Row,
        bytes_max: usize,
    ) -> Result<usize, Error> {
        let mut work = Work { bytes: 0, bytes_max };
        for stage in stages {
            if !stage.transform(row, &mut work)? {
                return Ok(work.bytes);
            }
        }
        self.passed += 1;
        match stages.last() {
            Some(Stage::Group { by, reducers }) => {
                self.groups.add(row, (by, reducers), true, &mut work)?;
            }
            Some(Stage::Sort { keys, keep })
                if self.sorter.would_keep(row, keys, *keep)
                    && self.keys.insert(row.key.clone()) =>
            {
                (self.bytes, work.bytes) =
                    (self.bytes + key_bytes(&row.key), work.bytes + row.bytes());
                self.sorter.push(row.clone(), keys);
                if let Some(worst) = self.sorter.pop_beyond(*keep) {
                    self.keys.remove(&worst.key);
                    self.bytes -= key_bytes(&worst.key);
                }
            }
            _ => {}
        }
        Ok(work.bytes)
    }

    /// Moves a bounded part of the result into `out`, and returns whether more is left.
    pub(crate) fn drain(&mut self, out: &mut Rows) -> bool {
        let end = out.bytes() + STEP_BYTES;
        while out.bytes() < end {
            let Some(row) = self.sorter.pop().or_else(|| self.groups.pop_partial()) else {
                return false;
            };
            self.bytes -= self.keys.pop_first().map_or(0, |key| key_bytes(&key));
            self.bytes += row.bytes();
            out.push(row);
        }
        true
    }
}

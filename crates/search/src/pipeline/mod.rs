//! Merges the rows of all nodes, and passes them through the stages of a request, one row at a time
//! so that the work can be interrupted.

mod expression;
mod functions;
mod group;
mod sort;

use std::sync::Arc;

pub(crate) use expression::Expression;
use group::Groups;
pub(crate) use group::Reducer;
pub(crate) use sort::SortKey;
use sort::Sorter;

use crate::error::{Error, check_limit};
use crate::limits::{ROWS_MAX, STEP_BYTES};
use crate::partial::{Partial, Row, Statistics};
use crate::rows::Rows;
use crate::value::Value;
use crate::{Request, Results};

/// The nodes of a B-tree may be half empty.
const TREE_SLACK: usize = 2;

/// Finds the column that has a name.
type Resolve<'a> = dyn FnMut(&[u8]) -> Result<usize, Error> + 'a;

#[derive(Debug)]
pub(crate) enum Stage {
    Apply {
        expression: Expression,
        column: usize,
    },
    Filter(Expression),
    /// The columns of its rows are the values that define the group, and then the reducers.
    Group {
        by: Vec<usize>,
        reducers: Vec<Reducer>,
    },
    /// Each key comes with whether it is descending.
    Sort {
        keys: Arc<[(SortKey, bool)]>,
        keep: usize,
    },
    Limit {
        offset: usize,
        count: usize,
    },
}

impl Stage {
    /// Its own size and that of its expression.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Stage::Apply { expression, .. } | Stage::Filter(expression) => {
                size_of::<Stage>() + expression.bytes()
            }
            _ => size_of::<Stage>(),
        }
    }
}

/// Combines the results of all nodes on the client's node.
#[derive(Debug)]
pub struct Merge {
    request: Arc<Request>,
    bytes_max: usize,
    /// The number of rows before LIMIT and MAX.
    total: u64,
    statistics: Statistics,
    /// The current stage, and the number of rows that it has read.
    stage: usize,
    position: usize,
    /// One queue for each node at first, and then the output of the previous stage.
    inputs: Vec<Rows>,
    sorter: Sorter,
    groups: Groups,
    output: Rows,
}

impl Merge {
    /// Begins a merge that may hold up to `bytes_max`.
    pub fn new(request: Arc<Request>, partials: Vec<Partial>, bytes_max: usize) -> Merge {
        let (mut total, mut statistics, mut inputs) = (0_u64, Statistics::default(), Vec::new());
        for partial in partials {
            total = total.saturating_add(partial.total);
            statistics.merge(partial.statistics);
            inputs.push(partial.rows);
        }
        Merge {
            total: request.knn.map_or(total, |knn| total.min(knn.k as u64)),
            request,
            bytes_max,
            statistics,
            stage: 0,
            position: 0,
            inputs,
            sorter: Sorter::default(),
            groups: Groups::default(),
            output: Rows::default(),
        }
    }

    /// The memory that the rows take.
    pub fn bytes(&self) -> usize {
        let queues: usize = self.inputs.iter().chain([&self.output]).map(Rows::bytes).sum();
        queues + self.sorter.bytes() + self.groups.bytes()
    }

    /// Does a bounded amount of work, and returns the results once they are complete.
    ///
    /// # Errors
    /// When an expression fails, or there are too many rows or bytes.
    pub fn step(&mut self) -> Result<Option<Results>, Error> {
        let request = Arc::clone(&self.request);
        let stages = &request.output.stages;
        let mut work = 0;
        while work < STEP_BYTES {
            let free = self.bytes_max.checked_sub(self.bytes()).ok_or(Error::OutOfMemory)?;
            check_limit("the number of rows", self.output.len(), ROWS_MAX)?;
            let stage =
                stages.get(self.stage).unwrap_or(&Stage::Limit { offset: 0, count: usize::MAX });
            if let Some(row) = self.inputs.iter_mut().find_map(Rows::pop) {
                work += row.bytes() + self.consume(stage, row, free)?;
                self.position += 1;
            } else if let Some(bytes) = self.release(stage) {
                work += bytes;
            } else {
                if matches!(stage, Stage::Filter(_) | Stage::Group { .. }) {
                    self.total = self.output.len() as u64;
                }
                let rows = std::mem::take(&mut self.output);
                (self.stage, self.position) = (self.stage + 1, 0);
                self.inputs.clear();
                if self.stage >= stages.len() {
                    return Ok(Some(Results::new(request, self.total, self.statistics, rows)));
                }
                self.inputs.push(rows);
            }
        }
        Ok(None)
    }

    /// Passes a row to a stage, and returns the bytes that this has processed besides the row.
    fn consume(&mut self, stage: &Stage, mut row: Row, free: usize) -> Result<usize, Error> {
        let mut work = Work { bytes: 0, bytes_max: free.saturating_add(row.bytes()) };
        match stage {
            Stage::Apply { expression, column } => {
                let value = expression.evaluate(&row, &mut work)?.into_owned().or_null();
                if row.columns.len() <= *column {
                    row.columns.resize(column + 1, Value::Missing);
                }
                row.columns[*column] = value;
                self.output.push(row);
            }
            Stage::Filter(expression) => {
                if expression.evaluate(&row, &mut work)?.is_true() {
                    self.output.push(row);
                }
            }
            Stage::Group { by, reducers } => self.groups.add(&row, by, reducers, &mut work)?,
            Stage::Sort { keys, .. } => self.sorter.push(row, keys),
            Stage::Limit { offset, count } => {
                if self.position >= *offset && self.output.len() < *count {
                    self.output.push(row);
                }
            }
        }
        Ok(work.bytes)
    }

    /// Outputs or frees one row or value that a stage has held back, and returns its size.
    fn release(&mut self, stage: &Stage) -> Option<usize> {
        let row = match stage {
            Stage::Group { reducers, .. } => {
                if let bytes @ Some(_) = self.groups.release_value(reducers) {
                    return bytes;
                }
                self.groups.pop(reducers)?
            }
            Stage::Sort { keep, .. } if self.output.len() < *keep => self.sorter.pop()?,
            _ => return self.sorter.pop().map(|row| row.bytes()),
        };
        let bytes = row.bytes();
        self.output.push(row);
        Some(bytes)
    }
}

/// The bytes that a stage reads and copies for one row, which bound what it allocates.
struct Work {
    bytes: usize,
    bytes_max: usize,
}

impl Work {
    fn count(&mut self, value: &Value) -> Result<(), Error> {
        self.bytes += size_of::<Value>() + value.bytes();
        if self.bytes > self.bytes_max { Err(Error::OutOfMemory) } else { Ok(()) }
    }
}

//! Merges the rows of all nodes, and passes them through the stages of a request, one row at a time
//! so that the work can be interrupted.

mod dates;
mod expression;
mod functions;
mod fusion;
mod group;
mod reducer;
mod reduction;
mod sort;

use std::sync::Arc;

pub(crate) use expression::Expression;
pub(crate) use fusion::{Fusion, Method};
use group::Groups;
pub(crate) use reducer::Reducer;
pub(crate) use reduction::Reduction;
pub(crate) use sort::SortKey;
use sort::Sorter;

use crate::error::{Error, check_limit};
use crate::limits::{ROWS_MAX, STEP_BYTES};
use crate::partial::{LastFailure, Partial, Row, Statistics};
use crate::results::Report;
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

    /// Runs APPLY or FILTER, and returns whether the row remains. Other stages do nothing here.
    fn transform(&self, row: &mut Row, work: &mut Work) -> Result<bool, Error> {
        match self {
            Stage::Apply { expression, column } => {
                let value = expression.evaluate(row, work)?.into_owned().or_null();
                row.set(*column, value);
                Ok(true)
            }
            Stage::Filter(expression) => Ok(expression.evaluate(row, work)?.is_true()),
            _ => Ok(true),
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
    failure: Option<LastFailure>,
    /// The rows that join the last of the stages which their nodes have run, …
    reduced: Rows,
    /// … and the number of rows that had reached it there.
    reduced_total: u64,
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
        let (mut reduced, mut reduced_total, mut failure) = (Rows::default(), 0_u64, None);
        for partial in partials {
            total = total.saturating_add(partial.total);
            statistics.merge(partial.statistics);
            let extras = partial.extras.unwrap_or_default();
            failure = failure.max(extras.failure);
            if extras.is_reduced {
                reduced_total = reduced_total.saturating_add(partial.total);
                reduced.append(partial.rows);
            } else {
                inputs.push(partial.rows);
            }
        }
        if let Some(hybrid) = &request.hybrid {
            inputs = vec![hybrid.fusion.fuse(inputs)];
            total = inputs[0].len() as u64;
        }
        Merge {
            total: request.knn.map_or(total, |knn| total.min(knn.k as u64)),
            failure,
            reduced,
            reduced_total,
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
        let queues: usize =
            self.inputs.iter().chain([&self.output, &self.reduced]).map(Rows::bytes).sum();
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
            if let Some(mut row) = self.inputs.iter_mut().find_map(Rows::pop) {
                if self.stage == 0 {
                    request.fold_columns(&mut row);
                }
                work += row.bytes() + self.consume(stage, row, free)?;
                self.position += 1;
            } else if request.reduced_stage == Some(self.stage)
                && let Some(row) = self.reduced.pop()
            {
                work += 2 * row.bytes();
                match stage {
                    Stage::Group { by, reducers } => self.groups.merge(row, (by, reducers))?,
                    _ => _ = self.consume(stage, row, free)?,
                }
            } else if let Some(bytes) = self.release(stage) {
                work += bytes;
            } else {
                if matches!(stage, Stage::Filter(_) | Stage::Group { .. }) {
                    let is_early = request.reduced_stage > Some(self.stage);
                    self.total =
                        self.output.len() as u64 + u64::from(is_early) * self.reduced_total;
                }
                let rows = std::mem::take(&mut self.output);
                (self.stage, self.position) = (self.stage + 1, 0);
                self.inputs.clear();
                if self.stage >= stages.len() {
                    let report = Report::new(self.statistics, self.failure.take());
                    return Ok(Some(Results::new(request, self.total, report, rows)));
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
            Stage::Apply { .. } | Stage::Filter(_) => {
                if stage.transform(&mut row, &mut work)? {
                    self.output.push(row);
                }
            }
            Stage::Group { by, reducers } => {
                self.groups.add(&row, (by, reducers), false, &mut work)?;
            }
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

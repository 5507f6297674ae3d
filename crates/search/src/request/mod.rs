//! A parsed request: what each node selects and loads, and what the client's node does with it.

mod aggregate;
mod load;
mod options;
mod search;

use std::sync::Arc;

use load::Projection;

use crate::Definition;
use crate::pipeline::Stage;
use crate::query::{Knn, Probe, Query};
use crate::schema::FieldId;

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// FT.SEARCH.
    Search,
    /// FT.AGGREGATE.
    Aggregate,
    /// FT.INFO.
    Info,
    /// Up to 1,000 indexed keys of each node, for FT.DROPINDEX with DD.
    Keys,
}

/// The options of WITHCURSOR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CursorOptions {
    /// The number of rows in each reply.
    pub count: usize,
    /// The time after which an unused cursor expires.
    pub idle_ms: u64,
}

/// A request to an index.
#[derive(Debug)]
pub struct Request {
    pub(crate) operation: Operation,
    pub(crate) definition: Arc<Definition>,
    pub(crate) query: Query,
    pub(crate) probes: Vec<Probe>,
    pub(crate) knn: Option<Knn>,
    /// `None` if nothing depends on scores.
    pub(crate) scorer: Option<Scorer>,
    /// The order in which a node selects rows. With `knn`, it is the ascending distance.
    pub(crate) order: Order,
    /// The number of rows that a node returns at most.
    pub(crate) keep: usize,
    projection: Projection,
    pub(crate) output: Output,
    timeout_ms: Option<u64>,
    cursor: Option<CursorOptions>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scorer {
    Bm25Std,
    Bm25,
    TfIdf,
}

/// An order of rows. Those without a value come last, and ties are ordered by ascending key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Key,
    /// The highest score comes first.
    Score,
    Field {
        field: FieldId,
        descending: bool,
    },
    Distance {
        probe: usize,
        descending: bool,
    },
}

/// What the client's node does with the rows of all nodes, and which parts of them it returns.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub stages: Vec<Stage>,
    /// The names of the columns after the last stage.
    pub names: Vec<Vec<u8>>,
    pub no_content: bool,
    pub scores: bool,
    pub sort_keys: bool,
}

impl Request {
    /// What the request asks for.
    pub fn operation(&self) -> Operation {
        self.operation
    }

    /// The definition for which the request was parsed.
    pub fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    /// An estimate of the memory that the request takes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The value of TIMEOUT, unless it is missing or 0.
    pub fn timeout_ms(&self) -> Option<u64> {
        self.timeout_ms
    }

    /// The options of WITHCURSOR, if it was given.
    pub fn cursor(&self) -> Option<CursorOptions> {
        self.cursor
    }
}

//! A parsed request: what each node selects and loads, and what the client's node does with it.

mod aggregate;
mod hybrid;
mod load;
mod options;
mod part;
mod search;

use std::sync::Arc;

pub(crate) use load::Origin;
use load::Projection;
pub use part::Part;

use crate::Definition;
use crate::pipeline::{Fusion, Stage};
use crate::query::{Knn, Probe, Query};
use crate::schema::FieldId;

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// FT.SEARCH.
    Search,
    /// FT.AGGREGATE.
    Aggregate,
    /// FT.HYBRID.
    Hybrid,
    /// FT.TAGVALS.
    TagValues,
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
    /// The stage at which each node can stop, a GROUPBY or a SORTBY.
    pub(crate) reduced_stage: Option<usize>,
    pub(crate) highlight: Option<Highlight>,
    pub(crate) hybrid: Option<Hybrid>,
    /// `None` if the client's node understands only plain rows.
    pub(crate) part: Option<Part>,
    timeout_ms: Option<u64>,
    cursor: Option<CursorOptions>,
    bytes: usize,
}

/// The options of HIGHLIGHT.
#[derive(Debug)]
pub(crate) struct Highlight {
    pub fields: Vec<FieldId>,
    /// The texts before and after each word.
    pub tags: [Vec<u8>; 2],
}

/// What FT.HYBRID adds to the request for its text.
#[derive(Debug)]
pub(crate) struct Hybrid {
    pub vector: Arc<Request>,
    pub fusion: Fusion,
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
    /// The columns that replies leave out.
    pub hidden: Vec<usize>,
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

    /// The number of fields, from the start of the schema, whose index must be complete.
    pub fn fields_needed(&self) -> usize {
        let own = match self.order {
            _ if matches!(self.operation, Operation::Info | Operation::Keys) => return usize::MAX,
            Order::Field { field, .. } => Some(field),
            _ => None,
        };
        let columns =
            self.only_columns().filter(|_| self.reduced_stage.is_some()).into_iter().flatten();
        let fields = (self.query.last_field().into_iter().chain(own))
            .chain(self.probes.iter().map(|probe| probe.field))
            .chain(columns.filter_map(Origin::field));
        let of_vector = self.hybrid.as_ref().map_or(0, |hybrid| hybrid.vector.fields_needed());
        fields.map(|field| field + 1).fold(of_vector, usize::max)
    }

    /// The stages that this node runs itself. The first of all stages only merges by key.
    pub(crate) fn node_stages(&self) -> Option<&[Stage]> {
        self.part.as_ref().and(self.reduced_stage).map(|last| &self.output.stages[1..=last])
    }

    pub(crate) fn only_counts(&self) -> bool {
        self.part.as_ref().is_some_and(|part| part.only_counts)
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

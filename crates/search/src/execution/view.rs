//! What one step can read, and the work that it has done.

use std::cell::{Cell, OnceCell, RefCell};

use smallvec::SmallVec;

use super::limits::{PARSE_WORK, READ_WORK, STEP_WORK, VISIT_WORK};
use super::long_field::LongField;
use super::words::WordTable;
use crate::Request;
use crate::index::record::Record;
use crate::index::{Content, Document, FieldIndex, Index};
use crate::schema::FieldId;
use crate::vector::{self, Bounds, Estimator, Vectors};

/// The locked shard whose index a step reads.
pub trait Shard {
    /// The current time. A document has expired if its deadline is not later.
    fn now_ms(&self) -> u64;
    /// Whether this node answers for the documents of a group.
    fn covers(&self, group: u16) -> bool;
    /// Calls `visit` with the value of a key, unless the key is missing.
    fn read(&self, key: &[u8], visit: &mut dyn FnMut(Content<'_>));
}

/// A document that a step is looking at.
pub(super) struct Candidate<'a> {
    pub number: u32,
    pub record: &'a Record,
    /// The exact distances that were already calculated, with their probes.
    distances: RefCell<SmallVec<(usize, f64), 1>>,
    /// The result of [`WordTable::count`].
    pub counts: OnceCell<Vec<Option<f64>>>,
    /// How often its long fields were read, and those that are bitmaps since.
    pub long_passes: Cell<usize>,
    pub long_fields: RefCell<Vec<(FieldId, LongField)>>,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(number: u32, document: &'a Document) -> Self {
        let (distances, counts, long_passes, long_fields) = Default::default();
        Candidate { number, record: &document.record, distances, counts, long_passes, long_fields }
    }
}

pub(super) struct View<'a> {
    pub request: &'a Request,
    pub index: &'a Index,
    /// The most memory that a row or a sort value may take.
    pub bytes_left: usize,
    /// Only a query with many words has one.
    pub words: Option<WordTable>,
    /// One for each probe of the request.
    estimators: &'a [Estimator],
    shard: &'a dyn Shard,
    now_ms: u64,
    work: Cell<usize>,
}

impl<'a> View<'a> {
    pub(super) fn new(
        request: &'a Request,
        estimators: &'a [Estimator],
        index: &'a Index,
        shard: &'a dyn Shard,
        bytes_left: usize,
    ) -> Self {
        View {
            request,
            index,
            bytes_left,
            words: None,
            estimators,
            shard,
            now_ms: shard.now_ms(),
            work: Cell::new(0),
        }
    }

    pub(super) fn spend(&self, work: usize) {
        self.work.set(self.work.get() + work);
    }

    /// Runs work that the next step would have to repeat. It uses up at most a quarter of a step,
    /// so that a large query still advances by many documents.
    pub(super) fn prepare<T>(&self, work: impl FnOnce() -> T) -> T {
        let limit = self.work.get() + STEP_WORK / 4;
        let result = work();
        self.work.set(self.work.get().min(limit));
        result
    }

    pub(super) fn is_spent(&self) -> bool {
        self.work.get() >= STEP_WORK
    }

    /// The document with this number, if it exists for the request.
    #[inline]
    pub(super) fn document(&self, number: u32) -> Option<&'a Document> {
        self.spend(VISIT_WORK);
        self.index.documents().get(number).filter(|it| {
            it.deadline > self.now_ms && !self.index.is_hidden(it) && self.shard.covers(it.group)
        })
    }

    /// Applies a function to the stored value of a document.
    pub(super) fn read<T>(
        &self,
        candidate: &Candidate<'_>,
        visit: impl Fn(Content<'_>) -> T,
    ) -> Option<T> {
        let mut result = None;
        self.spend(READ_WORK);
        self.shard.read(candidate.record.key(), &mut |content| {
            if let Content::Json(text) = content {
                self.spend(text.len() * PARSE_WORK);
            }
            result = Some(visit(content));
        });
        result
    }

    pub(super) fn vectors(&self, probe: usize) -> Option<&'a Vectors> {
        match self.index.field(self.request.probes[probe].field) {
            FieldIndex::Vector(vectors, _) => Some(vectors),
            _ => None,
        }
    }

    /// Bounds the distance of a document from a probe, unless it has no vector.
    #[inline]
    pub(super) fn bounds(&self, probe: usize, number: u32) -> Option<Bounds> {
        let code = self.vectors(probe)?.code(number)?;
        self.spend(code.len());
        Some(self.estimators[probe].bounds(code))
    }

    /// The exact distance of a document's nearest vector from a probe.
    pub(super) fn distance(&self, probe: usize, candidate: &Candidate<'_>) -> Option<f64> {
        let mut known = candidate.distances.borrow_mut();
        if let Some((_, distance)) = known.iter().find(|it| it.0 == probe) {
            return Some(*distance);
        }
        let (definition, query) = (&self.request.definition, &self.request.probes[probe]);
        let shape = self.estimators[probe].field();
        let distance = self.read(candidate, |content| {
            let budget = json::Budget::default();
            let values =
                content.indexed_values(&definition.fields[query.field], &budget).ok()??;
            let distances = values.all.iter().filter_map(|value| {
                self.spend(value.len() * PARSE_WORK);
                let stored = vector::decode(shape, definition.source(), value)?;
                Some(vector::distance(shape, &stored, &query.vector))
            });
            distances.reduce(f64::min)
        })??;
        known.push((probe, distance));
        Some(distance)
    }
}

//! Scans a shard for matches, ranks them, and loads the rows of the best.

use smallvec::SmallVec;

use super::best::{Best, Rank};
use super::columns::KnownTexts;
use super::highlight;
use super::limits::{
    EXACT_VECTORS, PREFETCH_DISTANCE, PREFETCH_DOCUMENTS_MAX, PREFETCH_RECORD_BYTES, READ_WORK,
    VISIT_WORK,
};
use super::matching::matches;
use super::plan::Plan;
use super::scoring::Scoring;
use super::shortlist::{Location, Shortlist, is_beyond};
use super::view::{Candidate, View};
use super::window::Window;
use crate::Error;
use crate::index::{FieldIndex, PAGE_LEN};
use crate::partial::{Partial, Row};
use crate::pipeline::{Reduction, Stage};
use crate::request::Order;
use crate::value::Value;
use crate::vector::{Bounds, SignQuery, prefetch};

/// A document without a vector comes after all others.
const NO_VECTOR: Bounds = Bounds { lower: f64::INFINITY, upper: f64::INFINITY };

#[derive(Default)]
pub(super) struct Collector {
    /// `None` if the request needs no scores, or has no words.
    pub scoring: Option<Scoring>,
    /// Without one, a document is loaded as soon as it is among the best so far.
    pub shortlist: Option<Shortlist>,
    pub best: Best,
    /// The vector of an approximate search.
    pub nearest: Option<SignQuery>,
    /// Takes the place of `best` if the node runs stages of an aggregation.
    pub reduction: Reduction,
    pub texts: KnownTexts,
    /// The buffer for the rows of those stages.
    pub row: Row,
    pub partial: Partial,
}

impl Collector {
    /// Advances `next` until the step's work is done. Returns whether the shard is finished.
    pub(super) fn scan(
        &mut self,
        view: &View<'_>,
        plan: &Plan<'_>,
        next: &mut Location,
    ) -> Result<bool, Error> {
        if matches!(plan, Plan::Nothing) {
            return Ok(true);
        }
        let (request, documents) = (view.request, view.index.documents());
        let vectors = request.probes.first().and_then(|_| view.vectors(0));
        let stages = request.node_stages();
        let ranks_records = request.keep > 0 && matches!(request.order, Order::Key | Order::Score);
        while (next.number as usize) < documents.page_count() * PAGE_LEN {
            if view.is_spent() {
                return Ok(false);
            }
            let mut window = view.prepare(|| Window::select(view, plan, next.number));
            let filter_work = self.skip_distant(view, &mut window);
            // The processor cannot predict the few documents that a selective query visits.
            let first = window.candidates().take(PREFETCH_DOCUMENTS_MAX);
            first.filter_map(|it| documents.get(it)).map(std::slice::from_ref).for_each(prefetch);
            let mut ahead = window.candidates().skip(PREFETCH_DISTANCE);
            for number in window.candidates() {
                next.number = number;
                if view.is_spent() {
                    return Ok(false);
                }
                match (ahead.next(), vectors) {
                    (Some(ahead), Some(vectors)) => vectors.prefetch(ahead),
                    (Some(ahead), None) if ranks_records || !window.is_exact => {
                        let record =
                            documents.get(ahead).map_or(&[][..], |it| it.record.as_bytes());
                        prefetch(&record[..record.len().min(PREFETCH_RECORD_BYTES)]);
                    }
                    _ => {}
                }
                let Some(document) = view.document(number) else { continue };
                let candidate = Candidate::new(number, document);
                if !document.is_valid {
                    self.partial.statistics.failures += 1;
                } else if window.is_exact || matches(view, plan, &candidate) {
                    self.partial.total += 1;
                    if let Some(stages) = stages {
                        self.reduce(view, plan, &candidate, stages)?;
                    } else if request.keep > 0 {
                        self.consider(view, plan, &candidate, *next)?;
                    }
                }
            }
            next.number = window.end();
            // This counts last, so that the step does not end before it has used the window.
            view.spend(filter_work);
        }
        Ok(true)
    }

    /// Narrows the window of an approximate search, and returns the work that took.
    fn skip_distant(&self, view: &View<'_>, window: &mut Window) -> usize {
        let (Some(query), Some(knn)) = (&self.nearest, view.request.knn) else { return 0 };
        let (Some(vectors), matches) = (view.vectors(knn.probe), self.partial.total as usize)
        else {
            return 0;
        };
        // The reply counts up to `k` matches, even if it has fewer rows.
        match self.cutoff().filter(|_| matches >= knn.k.max(EXACT_VECTORS)) {
            Some(Rank { value: Value::Number(cutoff), .. }) => {
                window.keep_near(vectors, (query, *cutoff))
            }
            _ => {
                window.truncate(knn.k.max(EXACT_VECTORS).saturating_sub(matches));
                0
            }
        }
    }

    /// Every document that was left out so far is worse than this.
    #[inline]
    fn cutoff(&self) -> Option<&Rank> {
        self.shortlist.as_ref().map_or_else(|| self.best.cutoff(), Shortlist::cutoff)
    }

    fn reduce(
        &mut self,
        view: &View<'_>,
        plan: &Plan<'_>,
        candidate: &Candidate<'_>,
        stages: &[Stage],
    ) -> Result<(), Error> {
        let score = self.score(view, plan, candidate);
        if !self.texts.fill(view, candidate, score, &mut self.row) {
            let Some(mut row) = read_row(view, candidate, score)? else { return Ok(()) };
            view.request.fold_columns(&mut row);
            self.texts.learn(view, candidate, &row);
            self.row = row;
        }
        let work = self.reduction.add(stages, &mut self.row, view.bytes_left)?;
        view.spend(4 * (VISIT_WORK + work));
        Ok(())
    }

    #[inline]
    fn consider(
        &mut self,
        view: &View<'_>,
        plan: &Plan<'_>,
        candidate: &Candidate<'_>,
        location: Location,
    ) -> Result<(), Error> {
        let cutoff = self.cutoff();
        if let Order::Distance { probe, descending: false } = view.request.order {
            let bounds = view.bounds(probe, candidate.number).unwrap_or(NO_VECTOR);
            if is_beyond(bounds.lower, cutoff)
                || self.shortlist.as_mut().is_some_and(|list| list.postpone(bounds, location))
            {
                return Ok(());
            }
            return self.offer(view, plan, candidate);
        }
        match (self.rank(view, plan, candidate, cutoff)?, &mut self.shortlist) {
            (None, _) => {}
            (Some(rank), Some(shortlist)) => shortlist.add(rank, location),
            (Some(rank), None) => self.load(view, plan, candidate, rank)?,
        }
        Ok(())
    }

    /// Loads a document from the shortlist. It may have been changed or replaced since the scan.
    pub(super) fn revisit(
        &mut self,
        view: &View<'_>,
        plan: &Plan<'_>,
        number: u32,
    ) -> Result<(), Error> {
        if let Some(document) = view.document(number).filter(|it| it.is_valid)
            && let candidate = Candidate::new(number, document)
            && matches(view, plan, &candidate)
            && view.request.knn.is_none_or(|knn| view.distance(knn.probe, &candidate).is_some())
        {
            self.offer(view, plan, &candidate)?;
        }
        Ok(())
    }

    fn offer(
        &mut self,
        view: &View<'_>,
        plan: &Plan<'_>,
        candidate: &Candidate<'_>,
    ) -> Result<(), Error> {
        let rank = self.rank(view, plan, candidate, self.best.cutoff())?;
        rank.map_or(Ok(()), |rank| self.load(view, plan, candidate, rank))
    }

    /// The rank of a match, unless it is worse than the cutoff.
    fn rank(
        &self,
        view: &View<'_>,
        plan: &Plan<'_>,
        candidate: &Candidate<'_>,
        cutoff: Option<&Rank>,
    ) -> Result<Option<Rank>, Error> {
        let number = |it: Option<f64>| it.map_or(Value::Null, Value::Number);
        let (value, descending) = match view.request.order {
            Order::Key => (Value::Null, false),
            Order::Score => (Value::Number(self.score(view, plan, candidate)), true),
            Order::Distance { probe, descending } => {
                (number(view.distance(probe, candidate)), descending)
            }
            Order::Field { field, descending } => {
                let value = match view.index.field(field) {
                    FieldIndex::Numeric(it) => number(it.first.get(candidate.number).copied()),
                    _ => {
                        let (request, bytes_max) = (view.request, view.bytes_left);
                        match view.read(candidate, |it| request.sort_value(field, it, bytes_max)) {
                            Some(value) => value?,
                            None => return Ok(None),
                        }
                    }
                };
                (value, descending)
            }
        };
        view.spend(VISIT_WORK + value.bytes());
        if cutoff.is_some_and(|it| it.beats(&value, candidate.record)) {
            return Ok(None);
        }
        view.spend(8 * VISIT_WORK);
        Ok(Some(Rank { value, descending, key: candidate.record.key().into() }))
    }

    fn score(&self, view: &View<'_>, plan: &Plan<'_>, candidate: &Candidate<'_>) -> f64 {
        let scoring = self.scoring.as_ref();
        scoring.map_or(view.request.definition.score, |it| it.score(view, plan, candidate))
    }

    fn load(
        &mut self,
        view: &View<'_>,
        plan: &Plan<'_>,
        candidate: &Candidate<'_>,
        rank: Rank,
    ) -> Result<(), Error> {
        let score = self.score(view, plan, candidate);
        let Some(mut row) = read_row(view, candidate, score)? else { return Ok(()) };
        if let Some(wanted) = &view.request.highlight {
            highlight::apply(view, plan, wanted, &mut row)?;
        }
        self.best.insert(rank, row);
        Ok(())
    }
}

/// Returns `None` if the key is missing.
fn read_row(view: &View<'_>, candidate: &Candidate<'_>, score: f64) -> Result<Option<Row>, Error> {
    let (request, key) = (view.request, candidate.record.key());
    let distances: SmallVec<_, 2> =
        (0..request.probes.len()).map(|probe| view.distance(probe, candidate)).collect();
    let row = view.read(candidate, |it| request.row(key, score, &distances, it, view.bytes_left));
    Ok(row.transpose()?.inspect(|row| view.spend(READ_WORK + row.bytes())))
}

//! Runs a request on one node, in bounded steps between which the indexes may change.
//!
//! A scan of all shards makes a shortlist, whose documents are then tested again and loaded. If
//! writes have removed or demoted so many of them that a document which was left out might belong
//! in the result, the scan is repeated once. It then loads each promising document under the same
//! lock under which it was tested, which costs more but cannot be disturbed.

mod best;
mod collector;
mod columns;
mod expansion;
mod geo;
mod highlight;
mod limits;
mod long_field;
mod matching;
mod plan;
mod scoring;
mod shortlist;
mod view;
mod window;
mod words;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use geo::metres_between;
pub(crate) use scoring::Corpus;
pub use view::Shard;

use self::best::Best;
use self::collector::Collector;
use self::expansion::Expansions;
use self::limits::{LOOKUP_WORK, SHORTLIST_ROWS_MAX, TABLE_WORDS_MIN};
use self::plan::Planner;
use self::shortlist::{Location, Shortlist, Winners};
use self::view::View;
use self::words::WordTable;
use crate::partial::Extras;
use crate::request::Scorer;
use crate::schema::FieldKind;
use crate::vector::{Estimator, SignQuery};
use crate::{Error, Index, Operation, Partial, Request};

enum Phase {
    /// Gathers the statistics for scores.
    Count {
        shard: usize,
        corpus: Corpus,
        scorer: Scorer,
    },
    Scan(Location),
    Load(Winners),
    /// Moves the rows into the result, which needs no shard.
    Drain,
    Finished,
}

const START_SCAN: Phase = Phase::Scan(Location { shard: 0, number: 0 });

/// A request in progress on one node. Every row of its result matched at some moment, and no
/// document that matches throughout is left out in favour of a worse one, except by an approximate
/// search for the nearest vectors.
pub struct Execution {
    request: Arc<Request>,
    estimators: Vec<Estimator>,
    shards: usize,
    bytes_max: usize,
    phase: Phase,
    collector: Collector,
    /// By shard, and the memory of all.
    expansions: BTreeMap<usize, Expansions>,
    expansion_bytes: usize,
    /// The search for the vector of FT.HYBRID, which follows that for its text.
    second: Option<Box<Execution>>,
}

impl Execution {
    /// Prepares a request for this many shards. Its results may take `bytes_max` of memory.
    pub fn new(request: Arc<Request>, shards: usize, bytes_max: usize) -> Execution {
        let estimators: Vec<_> = (request.probes.iter())
            .map(|probe| match request.definition.fields[probe.field].kind {
                FieldKind::Vector(field) => Estimator::new(field, &probe.vector),
                _ => unreachable!("the parser accepts probes only for vector fields"),
            })
            .collect();
        let given = request.part.as_ref().and_then(|part| part.corpus.as_ref());
        let scoring = given.zip(request.scorer).map(|(corpus, scorer)| corpus.scoring(scorer));
        let phase = match request.scorer {
            _ if shards == 0 => Phase::Finished,
            Some(scorer) if scoring.is_none() => {
                Phase::Count { shard: 0, corpus: Corpus::default(), scorer }
            }
            _ => START_SCAN,
        };
        let keep = request.keep;
        let shortlist = (keep <= SHORTLIST_ROWS_MAX && request.operation != Operation::Keys)
            .then(|| Shortlist::new(keep));
        let mut collector = Collector { scoring, shortlist, ..Collector::default() };
        collector.best = Best::new(keep);
        collector.nearest = request.knn.and_then(|knn| {
            let (probe, metric) =
                (&request.probes[knn.probe], estimators[knn.probe].field().metric);
            SignQuery::new(metric, &probe.vector, probe.effort?)
        });
        let second = (request.hybrid.as_ref().filter(|_| !request.only_counts()))
            .map(|hybrid| Box::new(Execution::new(hybrid.vector.clone(), shards, bytes_max)));
        let (expansions, expansion_bytes) = Default::default();
        Execution {
            request,
            estimators,
            shards,
            bytes_max,
            phase,
            collector,
            expansions,
            expansion_bytes,
            second,
        }
    }

    /// Changes the memory that the results may take to this much more than they have now.
    pub fn allow_growth(&mut self, bytes: usize) {
        self.bytes_max = self.bytes().saturating_add(bytes);
    }

    /// The shard that the next step needs, or `None` when the request is finished.
    pub fn next_shard(&self) -> Option<usize> {
        match &self.phase {
            Phase::Count { shard, .. } | Phase::Scan(Location { shard, .. }) => Some(*shard),
            Phase::Load(winners) => winners.locations.last().map(|it| it.shard),
            Phase::Drain => Some(0),
            Phase::Finished => self.second.as_ref()?.next_shard(),
        }
    }

    /// Does a bounded amount of work on the shard that [`Execution::next_shard`] names. The index
    /// must have the request's definition.
    ///
    /// # Errors
    /// When the results take too much memory, or a row cannot be loaded.
    pub fn step(&mut self, index: &Index, shard: &dyn Shard) -> Result<(), Error> {
        let bytes_left = self.bytes_max.saturating_sub(self.bytes());
        match (self.next_shard(), &self.phase, &mut self.second) {
            (_, Phase::Finished, Some(second)) => {
                second.allow_growth(bytes_left);
                second.step(index, shard)?;
            }
            (None, ..) | (_, Phase::Drain, _) => {}
            (Some(current), ..) => self.visit((current, index), shard, bytes_left)?,
        }
        while let Some(next) = self.next_phase() {
            self.phase = next;
        }
        if self.bytes() > self.bytes_max { Err(Error::OutOfMemory) } else { Ok(()) }
    }

    fn visit(
        &mut self,
        (current, index): (usize, &Index),
        shard: &dyn Shard,
        bytes_left: usize,
    ) -> Result<(), Error> {
        let (planner, plan) = loop {
            let known = self.expansions.get(&current).unwrap_or(Expansions::NONE);
            let mut planner = Planner::new(index, known);
            let plan = planner.plan(&self.request.query);
            if planner.outdated.is_empty() {
                break (planner, plan);
            }
            let outdated = std::mem::take(&mut planner.outdated);
            drop((planner, plan));
            let known = self.expansions.entry(current).or_default();
            let (before, is_complete) = (known.bytes(), known.update(&outdated)?);
            self.expansion_bytes = self.expansion_bytes + known.bytes() - before;
            if !is_complete {
                return Ok(());
            }
        };
        let mut view = View::new(&self.request, &self.estimators, index, shard, bytes_left);
        view.prepare(|| view.spend(planner.lookups * LOOKUP_WORK));
        if planner.postings.len() >= TABLE_WORDS_MIN && !matches!(self.phase, Phase::Count { .. }) {
            view.words = Some(WordTable::new(&plan, planner.postings.len()));
        }
        match &mut self.phase {
            Phase::Count { shard, .. } if planner.postings.is_empty() => *shard = self.shards,
            Phase::Count { shard, corpus, .. } => {
                corpus.add(index, &planner.postings);
                *shard += 1;
            }
            Phase::Scan(next) => {
                if self.collector.scan(&view, &plan, next)? {
                    *next = Location { shard: next.shard + 1, number: 0 };
                    if self.request.operation == Operation::Info {
                        index.add_statistics(&mut self.collector.partial.statistics);
                    }
                }
            }
            Phase::Load(winners) => {
                let is_due = |it: &mut Location| it.shard == current && !view.is_spent();
                while let Some(winner) = winners.locations.pop_if(is_due) {
                    self.collector.revisit(&view, &plan, winner.number)?;
                }
            }
            Phase::Drain | Phase::Finished => {}
        }
        Ok(())
    }

    /// Concludes the current phase if it is complete, and returns the following one.
    fn next_phase(&mut self) -> Option<Phase> {
        let Collector { scoring, shortlist, best, reduction, partial, .. } = &mut self.collector;
        let has_enough = self.request.operation == Operation::Keys && best.cutoff().is_some();
        match &self.phase {
            Phase::Count { shard, corpus, scorer } if *shard == self.shards => {
                if self.request.only_counts() {
                    partial.extras.get_or_insert_default().corpus = Some(corpus.clone());
                    return Some(Phase::Finished);
                }
                *scoring = (!corpus.postings.is_empty()).then(|| corpus.scoring(*scorer));
                Some(START_SCAN)
            }
            Phase::Scan(next) if next.shard == self.shards || has_enough => {
                Some(shortlist.take().map_or(Phase::Drain, |list| Phase::Load(list.finish())))
            }
            Phase::Load(winners) if winners.locations.is_empty() => {
                if winners.are_confirmed_by(best.cutoff()) {
                    return Some(Phase::Drain);
                }
                (*best, *partial) = (Best::new(self.request.keep), Partial::default());
                Some(START_SCAN)
            }
            Phase::Drain => {
                let has_more = best.drain(&mut partial.rows) || reduction.drain(&mut partial.rows);
                (!has_more).then_some(Phase::Finished)
            }
            _ => None,
        }
    }

    /// The memory of the results so far.
    pub fn bytes(&self) -> usize {
        let pending = match &self.phase {
            Phase::Load(winners) => winners.locations.capacity() * size_of::<Location>(),
            _ => self.collector.shortlist.as_ref().map_or(0, Shortlist::bytes),
        };
        let Collector { best, reduction, texts, nearest, .. } = &self.collector;
        let prepared = self.expansion_bytes + nearest.as_ref().map_or(0, SignQuery::bytes);
        let second = self.second.as_ref().map_or(0, |it| it.bytes());
        pending + best.bytes() + reduction.bytes() + texts.bytes() + prepared + second
    }

    /// The result, once [`Execution::next_shard`] returns `None`.
    pub fn finish(self) -> Partial {
        let (mut partial, is_reduced) =
            (self.collector.partial, self.request.node_stages().is_some());
        if is_reduced {
            partial.total = self.collector.reduction.passed;
        } else if partial.rows.len() < self.request.keep {
            // Any further matches that the scan counted have vanished since.
            partial.total = partial.rows.len() as u64;
        }
        if let Some(second) = self.second {
            partial.rows.append(second.finish().rows);
        }
        let extras = Extras { is_reduced, ..partial.extras.take().unwrap_or_default() };
        Partial { extras: self.request.part.is_some().then_some(extras), ..partial }
    }
}

//! Runs a request on one node, in bounded steps between which the indexes may change.
//!
//! A scan of all shards makes a shortlist, whose documents are then tested again and loaded. If
//! writes have removed or demoted so many of them that a document which was left out might belong
//! in the result, the scan is repeated once. It then loads each promising document under the same
//! lock under which it was tested, which costs more but cannot be disturbed.

mod best;
mod collector;
mod geo;
mod limits;
mod matching;
mod plan;
mod scoring;
mod shortlist;
mod view;
mod window;

use std::sync::Arc;

pub use view::Shard;

use self::best::Best;
use self::collector::Collector;
use self::limits::{LOOKUP_WORK, SHORTLIST_ROWS_MAX};
use self::plan::{Plan, Planner};
use self::scoring::Corpus;
use self::shortlist::{Location, Shortlist, Winners};
use self::view::View;
use crate::request::Scorer;
use crate::schema::FieldKind;
use crate::vector::Estimator;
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
/// document that matches throughout is left out in favour of a worse one.
pub struct Execution {
    request: Arc<Request>,
    estimators: Vec<Estimator>,
    shards: usize,
    bytes_max: usize,
    phase: Phase,
    collector: Collector,
}

impl Execution {
    /// Prepares a request for this many shards. Its results may take `bytes_max` of memory.
    pub fn new(request: Arc<Request>, shards: usize, bytes_max: usize) -> Execution {
        let estimators = (request.probes.iter())
            .map(|probe| match request.definition.fields[probe.field].kind {
                FieldKind::Vector(field) => Estimator::new(field, &probe.vector),
                _ => unreachable!("the parser accepts probes only for vector fields"),
            })
            .collect();
        let phase = match request.scorer {
            _ if shards == 0 => Phase::Finished,
            Some(scorer) => Phase::Count { shard: 0, corpus: Corpus::default(), scorer },
            None => START_SCAN,
        };
        let keep = request.keep;
        let shortlist = (keep <= SHORTLIST_ROWS_MAX && request.operation != Operation::Keys)
            .then(|| Shortlist::new(keep));
        let collector = Collector { shortlist, best: Best::new(keep), ..Collector::default() };
        Execution { request, estimators, shards, bytes_max, phase, collector }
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
            Phase::Finished => None,
        }
    }

    /// Does a bounded amount of work on the shard that [`Execution::next_shard`] names. The index
    /// must have the request's definition.
    ///
    /// # Errors
    /// When the results take too much memory, or a row cannot be loaded.
    pub fn step(&mut self, index: &Index, shard: &dyn Shard) -> Result<(), Error> {
        let current = self.next_shard();
        let bytes_left = self.bytes_max.saturating_sub(self.bytes());
        let view = View::new(&self.request, &self.estimators, index, shard, bytes_left);
        let mut planner = Planner::new(index);
        let plan = match self.phase {
            Phase::Drain | Phase::Finished => Plan::Nothing,
            _ => planner.plan(&self.request.query),
        };
        view.prepare(|| view.spend(planner.lookups * LOOKUP_WORK));
        match &mut self.phase {
            Phase::Count { .. } if planner.postings.is_empty() => self.phase = START_SCAN,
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
                let is_due = |it: &mut Location| Some(it.shard) == current && !view.is_spent();
                while let Some(winner) = winners.locations.pop_if(is_due) {
                    self.collector.revisit(&view, &plan, winner.number)?;
                }
            }
            Phase::Drain | Phase::Finished => {}
        }
        drop(plan);
        while let Some(next) = self.next_phase() {
            self.phase = next;
        }
        if self.bytes() > self.bytes_max { Err(Error::OutOfMemory) } else { Ok(()) }
    }

    /// Concludes the current phase if it is complete, and returns the following one.
    fn next_phase(&mut self) -> Option<Phase> {
        let Collector { scoring, shortlist, best, partial } = &mut self.collector;
        let has_enough = self.request.operation == Operation::Keys && best.cutoff().is_some();
        match &self.phase {
            Phase::Count { shard, corpus, scorer } if *shard == self.shards => {
                *scoring = Some(corpus.scoring(*scorer));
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
            Phase::Drain => (!best.drain(&mut partial.rows)).then_some(Phase::Finished),
            _ => None,
        }
    }

    /// The memory of the results so far.
    pub fn bytes(&self) -> usize {
        let pending = match &self.phase {
            Phase::Load(winners) => winners.locations.capacity() * size_of::<Location>(),
            _ => self.collector.shortlist.as_ref().map_or(0, Shortlist::bytes),
        };
        pending + self.collector.best.bytes()
    }

    /// The result, once [`Execution::next_shard`] returns `None`.
    pub fn finish(self) -> Partial {
        let mut partial = self.collector.partial;
        if partial.rows.len() < self.request.keep {
            // Any further matches that the scan counted have vanished since.
            partial.total = partial.rows.len() as u64;
        }
        partial
    }
}

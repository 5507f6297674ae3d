//! A query whose terms have been looked up in one index. It is valid for one step, since the
//! numbers of terms are reused.

use smallvec::SmallVec;

use super::expansion::{Expansion, Expansions, Wanted};
use super::geo::Circle;
use super::limits::EXPANSIONS_MAX;
use crate::index::{FieldIndex, Index, Numbers, Terms};
use crate::query::{Query, TagPattern, TermPattern, TextPattern};
use crate::schema::FieldId;

pub(super) enum Plan<'a> {
    All,
    Nothing,
    /// The cheapest conditions come first, and among those the rarest.
    And(Vec<Plan<'a>>),
    Or(Vec<Plan<'a>>),
    Not(Box<Plan<'a>>),
    Optional(Box<Plan<'a>>),
    Weight(f64, Box<Plan<'a>>),
    Tag(TermSet<'a>),
    Word(Word<'a>),
    /// The words, and their sequence as it appears in the record of each field that has them all.
    Phrase(Vec<Word<'a>>, Vec<(FieldId, Vec<[u8; 4]>)>),
    Numeric {
        field: FieldId,
        numbers: &'a Numbers,
        min: f64,
        max: f64,
    },
    Geo {
        field: FieldId,
        latitudes: &'a Numbers,
        circle: Circle,
    },
    Missing(FieldId),
    VectorRange {
        probe: usize,
        radius: f64,
    },
    /// Sorted numbers of documents.
    Documents(Vec<u32>),
}

/// Some terms of one field.
pub(super) struct TermSet<'a> {
    pub field: FieldId,
    pub terms: &'a Terms,
    /// Sorted and distinct.
    pub listed: SmallVec<u32, 4>,
    /// Patterns with too many terms to list, so that each document has to be tested.
    pub unlisted: Vec<&'a Expansion>,
    /// The number of postings of all these terms.
    pub postings: usize,
}

impl<'a> TermSet<'a> {
    fn new(field: FieldId, terms: &'a Terms) -> Self {
        TermSet { field, terms, listed: SmallVec::new(), unlisted: Vec::new(), postings: 0 }
    }

    /// Returns `None` if the set is empty. An unlisted pattern is assumed to be in all `documents`.
    fn finish(mut self, documents: usize) -> Option<Self> {
        self.listed.sort_unstable();
        self.listed.dedup();
        let listed: usize = self.listed.iter().map(|it| self.terms.postings(*it).len()).sum();
        self.postings = listed + self.unlisted.len() * documents;
        (!self.listed.is_empty() || !self.unlisted.is_empty()).then_some(self)
    }
}

/// A word or pattern of the query.
pub(super) struct Word<'a> {
    /// The position among the query's words, which is the same in every shard.
    pub position: usize,
    /// The weight and the matching terms of each field.
    pub sets: Vec<(f64, TermSet<'a>)>,
}

impl Word<'_> {
    pub(super) fn is_listed(&self) -> bool {
        self.sets.iter().all(|(_, set)| set.unlisted.is_empty())
    }

    fn postings(&self) -> usize {
        self.sets.iter().map(|(_, set)| set.postings).sum()
    }
}

impl<'a> Plan<'a> {
    pub(super) fn visit_words(&self, with_negated: bool, visit: &mut impl FnMut(&Word<'a>)) {
        match self {
            Plan::And(all) | Plan::Or(all) => {
                all.iter().for_each(|it| it.visit_words(with_negated, visit));
            }
            Plan::Not(inner) if with_negated => inner.visit_words(true, visit),
            Plan::Optional(inner) | Plan::Weight(_, inner) => {
                inner.visit_words(with_negated, visit)
            }
            Plan::Word(word) => visit(word),
            Plan::Phrase(words, _) => words.iter().for_each(visit),
            _ => {}
        }
    }

    /// At most this many documents match.
    fn matches_max(&self) -> usize {
        match self {
            Plan::Nothing => 0,
            Plan::Tag(set) => set.postings,
            Plan::Word(word) => word.postings(),
            Plan::Documents(all) => all.len(),
            Plan::Weight(_, inner) => inner.matches_max(),
            Plan::And(all) => all.iter().map(Plan::matches_max).fold(usize::MAX, usize::min),
            Plan::Or(any) => any.iter().map(Plan::matches_max).fold(0, usize::saturating_add),
            _ => usize::MAX,
        }
    }

    fn cost(&self) -> u8 {
        match self {
            Plan::Nothing => 0,
            Plan::All | Plan::Optional(_) | Plan::Documents(_) | Plan::Tag(_) | Plan::Word(_) => 1,
            Plan::Numeric { .. } | Plan::Missing(_) => 2,
            Plan::Phrase(..) | Plan::Geo { .. } => 3,
            Plan::VectorRange { .. } => 4,
            Plan::And(all) | Plan::Or(all) => all.iter().map(Plan::cost).fold(1, u8::max),
            Plan::Not(inner) | Plan::Weight(_, inner) => inner.cost().max(1),
        }
    }
}

pub(super) struct Planner<'a, 'p> {
    index: &'a Index,
    expansions: &'p Expansions,
    expansions_left: usize,
    /// The patterns that have to be expanded first. Unless this is empty, the plan is incomplete.
    pub outdated: Vec<Wanted<'a>>,
    /// The number of terms and keys that were looked up.
    pub lookups: usize,
    /// For each word that was planned, the number of postings of its terms.
    pub postings: SmallVec<usize, 8>,
}

impl<'a: 'p, 'p> Planner<'a, 'p> {
    pub(super) fn new(index: &'a Index, expansions: &'p Expansions) -> Self {
        let (outdated, lookups, postings) = Default::default();
        Planner { index, expansions, expansions_left: EXPANSIONS_MAX, outdated, lookups, postings }
    }

    pub(super) fn plan(&mut self, query: &'a Query) -> Plan<'p> {
        match *query {
            Query::All => Plan::All,
            Query::Nothing => Plan::Nothing,
            Query::And(ref all) => {
                let mut all: Vec<_> = all.iter().map(|it| self.plan(it)).collect();
                all.sort_by_cached_key(|it| (it.cost(), it.matches_max()));
                if let [Plan::Nothing, ..] = all[..] { Plan::Nothing } else { Plan::And(all) }
            }
            Query::Or(ref any) => Plan::Or(any.iter().map(|it| self.plan(it)).collect()),
            Query::Not(ref inner) => Plan::Not(Box::new(self.plan(inner))),
            Query::Optional(ref inner) => Plan::Optional(Box::new(self.plan(inner))),
            Query::Weight(weight, ref inner) => Plan::Weight(weight, Box::new(self.plan(inner))),
            Query::Text { ref fields, ref pattern } => self.text(fields, pattern),
            Query::Tag { field, ref any_of } => {
                self.tags(field, any_of).map_or(Plan::Nothing, Plan::Tag)
            }
            Query::Numeric { field, min, max } => match self.index.field(field) {
                FieldIndex::Numeric(numbers) => Plan::Numeric { field, numbers, min, max },
                _ => Plan::Nothing,
            },
            Query::Geo { field, longitude, latitude, metres } => match self.index.field(field) {
                FieldIndex::Geo(latitudes) => {
                    Plan::Geo { field, latitudes, circle: Circle { longitude, latitude, metres } }
                }
                _ => Plan::Nothing,
            },
            Query::Missing(field) => Plan::Missing(field),
            Query::VectorRange { probe, radius } => Plan::VectorRange { probe, radius },
            Query::Keys(ref keys) => {
                self.lookups += keys.len();
                let mut numbers: Vec<_> =
                    keys.iter().filter_map(|it| self.index.find(it)).collect();
                numbers.sort_unstable();
                Plan::Documents(numbers)
            }
        }
    }

    fn tags(&mut self, field: FieldId, any_of: &'a [TagPattern]) -> Option<TermSet<'p>> {
        let FieldIndex::Tag { terms, .. } = self.index.field(field) else { return None };
        let mut set = TermSet::new(field, terms);
        self.lookups += any_of.len();
        for pattern in any_of {
            match pattern {
                TagPattern::Exact(tag) => set.listed.extend(terms.find(tag)),
                TagPattern::Like(pattern) => {
                    self.expand(&mut set, Wanted { field, terms, pattern })
                }
            }
        }
        set.finish(self.index.len())
    }

    fn expand(&mut self, set: &mut TermSet<'p>, wanted: Wanted<'a>) {
        let (before, left) = (set.listed.len(), self.expansions_left);
        match (self.expansions.get(wanted), wanted.pattern) {
            (Some(all), _) if all.count > left => set.unlisted.push(all),
            (Some(all), _) => set.listed.extend(all.terms(wanted.terms)),
            (None, TermPattern::Prefix(prefix)) if !self.expansions.has_begun(wanted) => {
                set.listed.extend(wanted.terms.with_prefix(prefix).take(left + 1));
                if set.listed.len() - before > left {
                    self.outdated.push(wanted);
                }
            }
            (None, _) => self.outdated.push(wanted),
        }
        self.lookups += set.listed.len() - before;
        self.expansions_left = left.saturating_sub(set.listed.len() - before);
    }

    fn text(&mut self, fields: &[FieldId], pattern: &'a TextPattern) -> Plan<'p> {
        let word = match pattern {
            TextPattern::Phrase(terms) => return self.phrase(fields, terms),
            TextPattern::Like(pattern) => self.word(fields, |this, set, (terms, _)| {
                this.expand(set, Wanted { field: set.field, terms, pattern });
            }),
            TextPattern::Word { term, stem } => self.word(fields, |_, set, (terms, is_stemmed)| {
                set.listed.extend(terms.find(term));
                if is_stemmed && let Some(stem) = stem {
                    set.listed.extend(terms.with_stem(stem));
                }
            }),
        };
        if word.sets.is_empty() { Plan::Nothing } else { Plan::Word(word) }
    }

    fn phrase(&mut self, fields: &[FieldId], phrase: &[Vec<u8>]) -> Plan<'p> {
        let words = (phrase.iter())
            .map(|term| self.word(fields, |_, set, (terms, _)| set.listed.extend(terms.find(term))))
            .collect();
        let sequences = fields.iter().filter_map(|&field| {
            let FieldIndex::Text { terms, .. } = self.index.field(field) else { return None };
            let sequence = phrase.iter().map(|term| terms.find(term).map(u32::to_ne_bytes));
            Some((field, sequence.collect::<Option<_>>()?))
        });
        Plan::Phrase(words, sequences.collect())
    }

    /// `fill` receives the set of each field, its terms, and whether the field is stemmed.
    fn word(
        &mut self,
        fields: &[FieldId],
        fill: impl Fn(&mut Self, &mut TermSet<'p>, (&'a Terms, bool)),
    ) -> Word<'p> {
        let mut word = Word { position: self.postings.len(), sets: Vec::new() };
        for &field in fields {
            if let FieldIndex::Text { terms, is_stemmed, weight, .. } = self.index.field(field) {
                let mut set = TermSet::new(field, terms);
                self.lookups += 1;
                fill(self, &mut set, (terms, *is_stemmed));
                word.sets.extend(set.finish(self.index.len()).map(|set| (*weight, set)));
            }
        }
        self.postings.push(word.postings());
        word
    }
}

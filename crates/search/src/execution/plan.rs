//! A query whose terms have been looked up in one index. It is valid for one step, since the
//! numbers of terms are reused.

use smallvec::SmallVec;

use super::geo::Circle;
use super::limits::EXPANSIONS_MAX;
use crate::index::{FieldIndex, Index, Numbers, Terms};
use crate::query::{Affix, Query, TagPattern, TextPattern};
use crate::schema::FieldId;

pub(super) enum Plan<'a> {
    All,
    Nothing,
    /// The cheapest conditions come first.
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
    /// Patterns whose terms are not all listed, so that each document has to be tested.
    pub affixes: Vec<&'a Affix>,
}

impl<'a> TermSet<'a> {
    fn new(field: FieldId, terms: &'a Terms) -> Self {
        TermSet { field, terms, listed: SmallVec::new(), affixes: Vec::new() }
    }

    /// Returns `None` if the set is empty.
    fn finish(mut self) -> Option<Self> {
        self.listed.sort_unstable();
        self.listed.dedup();
        (!self.listed.is_empty() || !self.affixes.is_empty()).then_some(self)
    }
}

/// A word or prefix of the query.
pub(super) struct Word<'a> {
    /// The position among the query's words, which is the same in every shard.
    pub position: usize,
    /// The weight and the matching terms of each field.
    pub sets: Vec<(f64, TermSet<'a>)>,
}

impl Plan<'_> {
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

pub(super) struct Planner<'a> {
    index: &'a Index,
    expansions_left: usize,
    /// The number of terms and keys that were looked up.
    pub lookups: usize,
    /// For each word that was planned, the number of postings of its terms.
    pub postings: SmallVec<usize, 8>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(index: &'a Index) -> Self {
        Planner { index, expansions_left: EXPANSIONS_MAX, lookups: 0, postings: SmallVec::new() }
    }

    pub(super) fn plan(&mut self, query: &'a Query) -> Plan<'a> {
        match *query {
            Query::All => Plan::All,
            Query::Nothing => Plan::Nothing,
            Query::And(ref all) => {
                let mut all: Vec<_> = all.iter().map(|it| self.plan(it)).collect();
                all.sort_by_key(Plan::cost);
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

    fn tags(&mut self, field: FieldId, any_of: &'a [TagPattern]) -> Option<TermSet<'a>> {
        let FieldIndex::Tag { terms, .. } = self.index.field(field) else { return None };
        let mut set = TermSet::new(field, terms);
        self.lookups += any_of.len();
        for pattern in any_of {
            match pattern {
                TagPattern::Exact(tag) => set.listed.extend(terms.find(tag)),
                TagPattern::Affix(affix) => self.expand(&mut set, affix),
            }
        }
        set.finish()
    }

    fn expand(&mut self, set: &mut TermSet<'a>, affix: &'a Affix) {
        let Affix::Prefix(prefix) = affix else { return set.affixes.push(affix) };
        for term in set.terms.with_prefix(prefix) {
            if self.expansions_left == 0 {
                return set.affixes.push(affix);
            }
            self.expansions_left -= 1;
            self.lookups += 1;
            set.listed.push(term);
        }
    }

    fn text(&mut self, fields: &[FieldId], pattern: &'a TextPattern) -> Plan<'a> {
        let word = match pattern {
            TextPattern::Phrase(terms) => return self.phrase(fields, terms),
            TextPattern::Affix(affix) => self.word(fields, |this, set, _| this.expand(set, affix)),
            TextPattern::Word { term, stem } => self.word(fields, |_, set, is_stemmed| {
                set.listed.extend(set.terms.find(term));
                if is_stemmed && let Some(stem) = stem {
                    set.listed.extend(set.terms.with_stem(stem));
                }
            }),
        };
        if word.sets.is_empty() { Plan::Nothing } else { Plan::Word(word) }
    }

    fn phrase(&mut self, fields: &[FieldId], phrase: &[Vec<u8>]) -> Plan<'a> {
        let words = (phrase.iter())
            .map(|term| self.word(fields, |_, set, _| set.listed.extend(set.terms.find(term))))
            .collect();
        let sequences = fields.iter().filter_map(|&field| {
            let FieldIndex::Text { terms, .. } = self.index.field(field) else { return None };
            let sequence = phrase.iter().map(|term| terms.find(term).map(u32::to_ne_bytes));
            Some((field, sequence.collect::<Option<_>>()?))
        });
        Plan::Phrase(words, sequences.collect())
    }

    /// `fill` receives the set of each field, and whether the field is stemmed.
    fn word(
        &mut self,
        fields: &[FieldId],
        fill: impl Fn(&mut Self, &mut TermSet<'a>, bool),
    ) -> Word<'a> {
        let (mut sets, mut postings) = (Vec::new(), 0);
        for &field in fields {
            if let FieldIndex::Text { terms, is_stemmed, weight, .. } = self.index.field(field) {
                let mut set = TermSet::new(field, terms);
                self.lookups += 1;
                fill(self, &mut set, *is_stemmed);
                let Some(set) = set.finish() else { continue };
                postings += set.listed.iter().map(|it| terms.postings(*it).len()).sum::<usize>();
                // A pattern whose terms are not listed is assumed to be in every document.
                postings += set.affixes.len() * self.index.len();
                sets.push((*weight, set));
            }
        }
        self.postings.push(postings);
        Word { position: self.postings.len() - 1, sets }
    }
}

//! Counts all words of a long query in one pass over a document.

use super::limits::{VISIT_WORK, WORD_FILTER_BITS};
use super::plan::Plan;
use super::view::View;
use crate::index::record::{Record, TextBody, integers};
use crate::schema::FieldId;

/// The listed terms of a plan's words.
pub(super) struct WordTable {
    /// Sorted. Each term comes with the position of its word, and the weight of its field.
    entries: Vec<((FieldId, u32), usize, f64)>,
    fields: Vec<FieldId>,
    /// Most terms of a document are in no entry, and have no bit here.
    filter: [u64; WORD_FILTER_BITS / 64],
    words: usize,
}

fn filter_bit(term: u32) -> (usize, u64) {
    (term as usize % WORD_FILTER_BITS / 64, 1 << (term % 64))
}

impl WordTable {
    pub(super) fn new(plan: &Plan<'_>, words: usize) -> WordTable {
        let (mut entries, mut filter) = (Vec::new(), [0; WORD_FILTER_BITS / 64]);
        plan.visit_words(true, &mut |word| {
            for (weight, set) in word.sets.iter().filter(|_| word.is_listed()) {
                for &term in &set.listed {
                    entries.push(((set.field, term), word.position, *weight));
                    let (at, bit) = filter_bit(term);
                    filter[at] |= bit;
                }
            }
        });
        entries.sort_unstable_by_key(|entry| entry.0);
        let mut fields = Vec::from_iter(entries.iter().map(|((field, _), ..)| *field));
        fields.dedup();
        WordTable { entries, fields, filter, words }
    }

    /// For each word, how often it occurs, weighted by its fields.
    pub(super) fn count(&self, view: &View<'_>, record: &Record) -> Vec<Option<f64>> {
        let mut counts = vec![None; self.words];
        view.spend(self.words * VISIT_WORK / 2);
        for &field in &self.fields {
            let terms = TextBody::of(record.body(field)).terms;
            view.spend(VISIT_WORK + 4 * terms.len());
            let may_be_listed = |term: &u32| {
                let (at, bit) = filter_bit(*term);
                self.filter[at] & bit != 0
            };
            for key in integers(terms).filter(may_be_listed).map(|term| (field, term)) {
                let first = self.entries.partition_point(|entry| entry.0 < key);
                for (_, word, weight) in self.entries[first..].iter().take_while(|it| it.0 == key) {
                    view.spend(VISIT_WORK);
                    *counts[*word].get_or_insert(0.0) += weight;
                }
            }
        }
        counts
    }
}

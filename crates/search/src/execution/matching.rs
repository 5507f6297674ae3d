//! Evaluates a plan for a single document, from its record.

use super::limits::{LONG_FIELD_BYTES_MIN, LONG_FIELD_PASSES_MAX, SORT_WORK, VISIT_WORK};
use super::long_field::LongField;
use super::plan::{Plan, TermSet, Word};
use super::view::{Candidate, View};
use crate::index::record::{GAP, TextBody, floats, integers};

pub(super) fn matches(view: &View<'_>, plan: &Plan<'_>, candidate: &Candidate<'_>) -> bool {
    view.spend(VISIT_WORK);
    let Candidate { number, record, .. } = *candidate;
    match plan {
        Plan::All | Plan::Optional(_) => true,
        Plan::Nothing => false,
        Plan::And(all) => all.iter().all(|it| matches(view, it, candidate)),
        Plan::Or(any) => any.iter().any(|it| matches(view, it, candidate)),
        Plan::Not(inner) => !matches(view, inner, candidate),
        Plan::Weight(_, inner) => matches(view, inner, candidate),
        Plan::Tag(set) => occurrences(view, set, candidate, record.body(set.field)) > 0,
        Plan::Word(word) => frequency(view, word, candidate).is_some(),
        Plan::Phrase(_, sequences) => sequences.iter().any(|(field, sequence)| {
            let terms = TextBody::of(record.body(*field)).terms;
            view.spend(terms.len());
            (terms.as_chunks().0.windows(sequence.len()))
                .any(|it| it[0] == sequence[0] && it == sequence)
        }),
        Plan::Numeric { field, numbers, min, max } => {
            view.spend(record.body(*field).len());
            let first = numbers.first.get(number).copied();
            floats(record.body(*field)).chain(first).any(|it| (*min..=*max).contains(&it))
        }
        Plan::Geo { field, circle, .. } => {
            let mut degrees = floats(record.body(*field));
            std::iter::from_fn(|| degrees.next().zip(degrees.next())).any(
                |(longitude, latitude)| {
                    view.spend(4 * VISIT_WORK);
                    circle.contains(longitude, latitude)
                },
            )
        }
        Plan::Missing(field) => record.digest(*field).is_none(),
        Plan::VectorRange { probe, radius } => match view.bounds(*probe, number) {
            Some(bounds) if bounds.upper <= *radius => true,
            Some(bounds) if bounds.lower <= *radius => {
                view.distance(*probe, candidate).is_some_and(|it| it <= *radius)
            }
            _ => false,
        },
        Plan::Documents(all) => all.binary_search(&number).is_ok(),
    }
}

/// How often a word occurs, weighted by its fields, or `None` if it does not occur.
pub(super) fn frequency(
    view: &View<'_>,
    word: &Word<'_>,
    candidate: &Candidate<'_>,
) -> Option<f64> {
    if let Some(table) = view.words.as_ref().filter(|_| word.is_listed()) {
        return candidate.counts.get_or_init(|| table.count(view, candidate.record))[word.position];
    }
    let weighted = word.sets.iter().filter_map(|(weight, set)| {
        let terms = TextBody::of(candidate.record.body(set.field)).terms;
        let count = occurrences(view, set, candidate, terms);
        (count > 0).then_some(weight * count as f64)
    });
    weighted.reduce(|a, b| a + b)
}

fn occurrences(
    view: &View<'_>,
    set: &TermSet<'_>,
    candidate: &Candidate<'_>,
    terms: &[u8],
) -> usize {
    if let ([only], []) = (&set.listed[..], &set.unlisted[..]) {
        view.spend(VISIT_WORK + terms.len());
        return integers(terms).filter(|it| it == only).count();
    }
    let is_long = terms.len() >= LONG_FIELD_BYTES_MIN;
    if is_long {
        candidate.long_passes.update(|passes| passes + set.unlisted.len().max(1));
    }
    if is_long && candidate.long_passes.get() > LONG_FIELD_PASSES_MAX {
        let mut known = candidate.long_fields.borrow_mut();
        let at = known.iter().position(|(field, _)| *field == set.field).unwrap_or_else(|| {
            view.spend(terms.len() * SORT_WORK);
            known.push((set.field, LongField::of(terms)));
            known.len() - 1
        });
        view.spend(VISIT_WORK + 16 * known[at].1.visits(set));
        return known[at].1.occurrences(set);
    }
    view.spend(VISIT_WORK + terms.len() * (4 + set.unlisted.len()));
    let contains = |term: &u32| {
        set.unlisted.iter().any(|it| it.contains(*term)) || set.listed.binary_search(term).is_ok()
    };
    integers(terms).filter(|it| *it != GAP).filter(contains).count()
}

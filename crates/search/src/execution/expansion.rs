//! Finds the terms that a pattern matches, in steps between which terms come and go.

use std::collections::BTreeMap;

use super::limits::{CATCH_UP_STEPS, EXPANSION_STEP_WORK, TERM_WORK_MAX, VISIT_WORK};
use crate::error::{Error, check_limit};
use crate::index::{PAGE_LEN, Terms, numbers};
use crate::query::TermPattern;
use crate::schema::FieldId;

/// A pattern of the query with the terms of one field.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub field: FieldId,
    pub terms: &'a Terms,
    pub pattern: &'a TermPattern,
}

impl Wanted<'_> {
    /// The request does not move while it runs, so an address identifies a pattern.
    fn key(self) -> (FieldId, usize) {
        (self.field, std::ptr::from_ref(self.pattern).addr())
    }
}

/// The expansions of a query's patterns in one shard.
#[derive(Default)]
pub(super) struct Expansions(BTreeMap<(FieldId, usize), Expansion>);

#[derive(Default)]
pub(super) struct Expansion {
    /// A bit for each matching term. Those of terms that were removed may remain.
    bits: Vec<u64>,
    /// The number of these bits.
    pub count: usize,
    serial: u64,
    /// All terms that were added up to this stamp have been tested.
    stamp: u64,
    /// The next term of an unfinished pass, and the stamp at its start.
    pass: Option<(u32, u64)>,
}

impl Expansions {
    pub(super) const NONE: &Expansions = &Expansions(BTreeMap::new());

    pub(super) fn has_begun(&self, wanted: Wanted<'_>) -> bool {
        self.0.contains_key(&wanted.key())
    }

    /// The expansion of a pattern, unless it has not seen all terms.
    pub(super) fn get(&self, wanted: Wanted<'_>) -> Option<&Expansion> {
        self.0.get(&wanted.key()).filter(|it| (it.serial, it.stamp) == wanted.terms.version())
    }

    /// Does a step of work on these expansions, and returns whether all are up to date.
    pub(super) fn update(&mut self, outdated: &[Wanted<'_>]) -> Result<bool, Error> {
        let mut work = 0;
        for wanted in outdated {
            if !self.0.entry(wanted.key()).or_default().update(*wanted, &mut work)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.values().map(|it| 2 * size_of_val(it) + it.bits.capacity() * size_of::<u64>()).sum()
    }
}

impl Expansion {
    #[inline]
    pub(super) fn contains(&self, term: u32) -> bool {
        self.page(term as usize / PAGE_LEN) >> (term as usize % PAGE_LEN) & 1 == 1
    }

    /// The bits of the matching terms in a page.
    #[inline]
    pub(super) fn page(&self, page: usize) -> u64 {
        self.bits.get(page).copied().unwrap_or(0)
    }

    pub(super) fn terms<'a>(&'a self, terms: &'a Terms) -> impl Iterator<Item = u32> {
        let pages = self.bits.iter().enumerate().filter(|(_, bits)| **bits != 0);
        pages.flat_map(|(page, bits)| numbers(page, bits & terms.used(page)))
    }

    fn update(&mut self, wanted: Wanted<'_>, work: &mut usize) -> Result<bool, Error> {
        let Wanted { terms, pattern, .. } = wanted;
        let (serial, latest) = terms.version();
        if self.serial != serial {
            *self = Expansion { serial, ..Expansion::default() };
        }
        self.bits.resize(self.bits.len().max(terms.stamps().len()), 0);
        while self.stamp != latest {
            let (seen, (first, began)) = (self.stamp, self.pass.take().unwrap_or((0, latest)));
            let pages = terms.stamps().iter().enumerate().skip(first as usize / PAGE_LEN);
            let changed = pages.filter(|(_, stamp)| **stamp > seen);
            let all = changed.flat_map(|(page, _)| numbers(page, terms.used(page)));
            for term in all.filter(|term| *term >= first && terms.is_newer(*term, seen)) {
                if *work >= EXPANSION_STEP_WORK {
                    self.pass = Some((term, began));
                    return Ok(false);
                }
                let text = terms.text(term);
                let cost = text.len() * pattern.passes();
                if matches!(pattern, TermPattern::Wildcard(_)) {
                    check_limit(
                        "the length of a wildcard times that of a term",
                        cost,
                        TERM_WORK_MAX,
                    )?;
                }
                *work += (4 * VISIT_WORK + cost) / if seen == 0 { 1 } else { CATCH_UP_STEPS };
                if self.contains(term) != pattern.matches(text) {
                    self.bits[term as usize / PAGE_LEN] ^= 1 << (term as usize % PAGE_LEN);
                    self.count = if self.contains(term) { self.count + 1 } else { self.count - 1 };
                }
            }
            self.stamp = began;
        }
        Ok(true)
    }
}

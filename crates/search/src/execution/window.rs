//! Evaluates a plan for thousands of consecutive documents at once, from postings and columns.

use super::limits::{
    POSTINGS_PER_SEARCH, SHORT_FIELD_TERMS_MAX, SPARSE_CANDIDATES_MAX, VISIT_WORK, WINDOW_PAGES,
};
use super::plan::{Plan, TermSet, Word};
use super::view::View;
use crate::index::{Numbers, PAGE_LEN, Page, numbers};
use crate::vector::{SignQuery, Vectors};

/// A bitmap of the documents that may match.
#[derive(Clone)]
pub(super) struct Window {
    first_page: usize,
    /// The number of pages that it covers. The bits of later ones are clear.
    pages: usize,
    bits: [u64; WINDOW_PAGES],
    /// Whether all of them are known to match. Otherwise, each has to be tested.
    pub is_exact: bool,
}

impl Window {
    /// The candidates among the documents from `start` on.
    pub(super) fn select(view: &View<'_>, plan: &Plan<'_>, start: u32) -> Window {
        let first_page = start as usize / PAGE_LEN;
        let mut bits = std::array::from_fn(|at| view.index.documents().used(first_page + at));
        bits[0] &= u64::MAX << (start as usize % PAGE_LEN);
        let mut window = Window { first_page, pages: WINDOW_PAGES, bits, is_exact: true };
        window.narrow(view, plan);
        if let Some(knn) = view.request.knn {
            window.keep_vectors(view, knn.probe);
        }
        window
    }

    fn start(&self) -> u32 {
        (self.first_page * PAGE_LEN) as u32
    }

    pub(super) fn end(&self) -> u32 {
        self.start() + (self.pages * PAGE_LEN) as u32
    }

    /// Ends the window with the page in which it reaches this many candidates, unless that is 0.
    /// A window whose candidates may not match stays whole, or it would advance very slowly.
    pub(super) fn truncate(&mut self, candidates: usize) {
        let last = candidates.checked_sub(1).and_then(|before| self.candidates().nth(before));
        if let Some(last) = last.filter(|_| self.is_exact) {
            self.pages = last as usize / PAGE_LEN + 1 - self.first_page;
            self.bits[self.pages..].fill(0);
        }
    }

    /// Removes the candidates that are probably beyond a distance from a query's vector. Returns
    /// the work that took.
    pub(super) fn keep_near(&mut self, vectors: &Vectors, near: (&SignQuery, f64)) -> usize {
        vectors.keep_near(near, self.first_page, &mut self.bits) / 2
    }

    pub(super) fn candidates(&self) -> impl Iterator<Item = u32> {
        let pages = (self.first_page..).zip(&self.bits).filter(|(_, bits)| **bits != 0);
        pages.flat_map(|(page, bits)| numbers(page, *bits))
    }

    fn blank(&self) -> Window {
        Window { bits: [0; WINDOW_PAGES], is_exact: true, ..*self }
    }

    fn combine(&mut self, other: &Window, operator: impl Fn(u64, u64) -> u64) {
        self.bits.iter_mut().zip(&other.bits).for_each(|(a, b)| *a = operator(*a, *b));
        self.is_exact &= other.is_exact;
    }

    /// Adds ascending numbers, of which none is before the window. Returns how many were within it.
    fn add(&mut self, view: &View<'_>, documents: impl Iterator<Item = u32>) -> usize {
        let (start, mut count) = (self.start(), 0);
        for offset in documents.map(|it| (it - start) as usize) {
            let Some(bits) = self.bits.get_mut(offset / PAGE_LEN) else { break };
            *bits |= 1 << (offset % PAGE_LEN);
            count += 1;
        }
        view.spend(VISIT_WORK + count * size_of::<u32>());
        count
    }

    fn narrowed(&self, view: &View<'_>, plan: &Plan<'_>) -> Window {
        let mut window = Window { is_exact: true, ..*self };
        window.narrow(view, plan);
        window
    }

    fn narrow(&mut self, view: &View<'_>, plan: &Plan<'_>) {
        view.spend(size_of::<Window>());
        if self.bits == [0; WINDOW_PAGES] {
            return;
        }
        match plan {
            Plan::All | Plan::Optional(_) => {}
            Plan::Nothing => *self = self.blank(),
            Plan::And(all) => all.iter().for_each(|it| self.narrow(view, it)),
            Plan::Or(any) => {
                let mut union = self.blank();
                any.iter().for_each(|it| union.combine(&self.narrowed(view, it), |a, b| a | b));
                self.combine(&union, |a, b| a & b);
            }
            Plan::Not(inner) => {
                let inner = self.narrowed(view, inner);
                self.combine(&inner, |a, b| if inner.is_exact { a & !b } else { a });
            }
            Plan::Weight(_, inner) => self.narrow(view, inner),
            Plan::Tag(set) => self.keep_terms(view, [set]),
            Plan::Word(word) => self.keep_word(view, word),
            Plan::Phrase(words, _) => {
                words.iter().for_each(|word| self.keep_word(view, word));
                self.is_exact = false;
            }
            Plan::Numeric { numbers, min, max, .. } => self.keep_range(view, numbers, (*min, *max)),
            Plan::Geo { latitudes, circle, .. } => {
                self.keep_range(view, latitudes, circle.latitudes());
                self.is_exact = false;
            }
            Plan::Missing(_) => self.is_exact = false,
            Plan::VectorRange { probe, .. } => {
                self.keep_vectors(view, *probe);
                self.is_exact = false;
            }
            Plan::Documents(all) => {
                let (mut listed, at) = (self.blank(), all.partition_point(|it| *it < self.start()));
                listed.add(view, all[at..].iter().copied());
                self.combine(&listed, |a, b| a & b);
            }
        }
    }

    fn keep_word(&mut self, view: &View<'_>, word: &Word<'_>) {
        self.keep_terms(view, word.sets.iter().map(|(_, set)| set));
    }

    fn keep_terms<'a>(&mut self, view: &View<'_>, sets: impl IntoIterator<Item = &'a TermSet<'a>>) {
        let mut union = self.blank();
        let candidates = self.bits.iter().map(|bits| bits.count_ones() as usize).sum::<usize>();
        let windows = view.index.documents().page_count().div_ceil(WINDOW_PAGES);
        let are_few = |postings: usize| candidates * POSTINGS_PER_SEARCH * windows < postings;
        for set in sets {
            // A short record takes fewer cache misses than a search, and scoring reads it anyway.
            let is_short = set.terms.posting_count() <= SHORT_FIELD_TERMS_MAX * view.index.len();
            if !set.unlisted.is_empty() || is_short && are_few(set.postings) {
                self.is_exact = false;
                return;
            }
            for postings in set.listed.iter().map(|term| set.terms.postings(*term)) {
                if are_few(postings.len()) {
                    view.spend(candidates * POSTINGS_PER_SEARCH * size_of::<u32>());
                    let has_term = |number: &u32| postings.tail(*number).next() == Some(*number);
                    union.add(view, self.candidates().filter(has_term));
                } else {
                    union.add(view, postings.tail(self.start()));
                }
            }
        }
        self.combine(&union, |a, b| a & b);
    }

    fn keep_range(&mut self, view: &View<'_>, column: &Numbers, (min, max): (f64, f64)) {
        let mut found = self.blank();
        found.is_exact = found.add(view, column.several.tail(self.start())) == 0;
        let overlaps = |at: &usize| column.overlaps(self.first_page + at, (min, max));
        for at in (0..WINDOW_PAGES).filter(|at| self.bits[*at] != 0).filter(overlaps) {
            let Some(page) = column.first.page(self.first_page + at) else { continue };
            view.spend(size_of_val(&*page.entries) / 2);
            found.bits[at] |= in_range(page, self.bits[at] & page.used, (min, max));
        }
        self.combine(&found, |a, b| a & b);
    }

    fn keep_vectors(&mut self, view: &View<'_>, probe: usize) {
        let vectors = view.vectors(probe);
        for (page, bits) in (self.first_page..).zip(&mut self.bits) {
            *bits &= vectors.map_or(0, |it| it.present(page));
        }
    }
}

/// The bits of a page's values that are within a range. Those of other documents than the
/// candidates may be missing.
#[inline]
fn in_range(page: &Page<f64>, candidates: u64, (min, max): (f64, f64)) -> u64 {
    let (values, within) = (&*page.entries, |it: &f64| u64::from((min <= *it) & (*it <= max)));
    if candidates.count_ones() <= SPARSE_CANDIDATES_MAX {
        let test = |bit: u32| within(&values[page.position(bit as usize)]) << bit;
        return numbers(0, candidates).map(test).sum();
    }
    // The compiler vectorises this test, which rules out most pages for a narrow range.
    if values.iter().map(within).sum::<u64>() == 0 {
        return 0;
    }
    let bits = match page.is_direct() {
        true => values.iter().rfold(0, |bits, it| bits << 1 | within(it)),
        false => numbers(0, page.present).zip(values).map(|(bit, it)| within(it) << bit).sum(),
    };
    bits & page.used
}

//! The terms of a document's long field as bitmaps, so that a query with many patterns need not
//! read the field once for each of them.

use super::plan::TermSet;
use crate::index::PAGE_LEN;
use crate::index::record::{GAP, integers};

/// The terms of one page whose frequency has one binary digit set.
struct Plane {
    page: u32,
    digit: u32,
    terms: u64,
}

/// Its planes are ordered by page.
pub(super) struct LongField(Vec<Plane>);

impl LongField {
    pub(super) fn of(terms: &[u8]) -> LongField {
        let mut sorted = Vec::from_iter(integers(terms).filter(|it| *it != GAP));
        sorted.sort_unstable();
        let (page_of, mut planes) = (|term: &u32| term / PAGE_LEN as u32, Vec::<Plane>::new());
        for page in sorted.chunk_by(|a, b| page_of(a) == page_of(b)) {
            let first = planes.len();
            for equal in page.chunk_by(u32::eq) {
                for digit in 0..=equal.len().ilog2() {
                    if planes.len() == first + digit as usize {
                        planes.push(Plane { page: page_of(&equal[0]), digit, terms: 0 });
                    }
                    let is_set = equal.len() as u64 >> digit & 1;
                    planes[first + digit as usize].terms |=
                        is_set << (equal[0] as usize % PAGE_LEN);
                }
            }
        }
        LongField(planes)
    }

    /// About how many planes [`LongField::occurrences`] visits.
    pub(super) fn visits(&self, set: &TermSet<'_>) -> usize {
        self.0.len() * set.unlisted.len() + set.listed.len() * (self.0.len() + 1).ilog2() as usize
    }

    /// How often the terms of a set occur. One that several patterns match counts for each.
    pub(super) fn occurrences(&self, set: &TermSet<'_>) -> usize {
        let count = |plane: &Plane, terms: u64| match plane.terms & terms {
            0 => 0,
            common => (common.count_ones() as usize) << plane.digit,
        };
        let unlisted = set.unlisted.iter().flat_map(|pattern| {
            self.0.iter().map(|plane| count(plane, pattern.page(plane.page as usize)))
        });
        let listed = set.listed.iter().flat_map(|&term| {
            let (page, bit) = (term / PAGE_LEN as u32, 1 << (term as usize % PAGE_LEN));
            let planes = &self.0[self.0.partition_point(|it| it.page < page)..];
            planes.iter().take_while(move |it| it.page == page).map(move |it| count(it, bit))
        });
        unlisted.chain(listed).sum()
    }
}

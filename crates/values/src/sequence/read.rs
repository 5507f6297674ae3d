//! Finds elements in a sequence and visits them in order.

use std::slice;

use super::leaf::Leaf;
use super::{Below, Chunk, Entry, Order, Path, Sequence};
use crate::element::is_below;
use crate::limits::CHUNK_ENTRIES_MAX;
use crate::run::{Span, find, spans, take_bytes};

/// An element, or the place in a leaf where it would be inserted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spot<'a> {
    pub(super) at: Position,
    /// Its index in the leaf.
    index: usize,
    pub(super) element: Option<&'a [u8]>,
}

/// Where a search has ended. It is valid until the sequence changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(super) path: Path,
    /// The element's bytes in the leaf; none when it is not there.
    pub(super) from: usize,
    pub(super) to: usize,
    /// The size of all elements in the leaf.
    pub(super) leaf_bytes: usize,
}

impl Sequence {
    /// Goes down to a leaf; `choose` decides for an entry of each chunk.
    #[inline(always)]
    fn descend<'a>(
        &'a self,
        mut choose: impl FnMut(&'a [Entry]) -> usize,
    ) -> Option<(Path, &'a Leaf)> {
        let mut path = Path::default();
        let mut chunk: &Chunk = &self.root;
        loop {
            let step = choose(chunk);
            path.push(step);
            match &chunk.get(step)?.below {
                Below::Leaf(leaf) => return Some((path, leaf)),
                Below::Chunk(next) => chunk = next,
            }
        }
    }

    /// Number of elements before the leaf at the end of this path.
    fn count_before(&self, mut path: Path) -> usize {
        let (mut chunk, mut count): (&Chunk, _) = (&self.root, 0);
        while let Some(step) = path.take_step() {
            let (before, from) = chunk.split_at(step);
            count += before.iter().map(|entry| entry.len).sum::<u64>();
            match from.first().map(|entry| &entry.below) {
                Some(Below::Chunk(next)) => chunk = next,
                Some(Below::Leaf(_)) | None => break,
            }
        }
        count as usize
    }

    /// The element at a place, or the end of the last leaf.
    #[inline(always)]
    pub(super) fn spot_at(&self, place: usize) -> Option<Spot<'_>> {
        let (mut left, mut len) = (place as u64, self.len);
        let (path, leaf) = self.descend(|chunk| {
            let step = step_to(chunk, len, &mut left);
            len = chunk.get(step).map_or(0, |entry| entry.len);
            step
        })?;
        let bytes = leaf.elements();
        if left >= len {
            return Some(Spot::behind(path, left as usize, bytes));
        }
        Some(match spans(bytes).nth(left as usize) {
            Some(span) => Spot::of(path, left as usize, &span, bytes),
            None => Spot::behind(path, left as usize, bytes),
        })
    }

    /// The element with this name in a sequence that is ordered by hash, or where to insert it.
    #[inline(always)]
    pub(super) fn spot_of(&self, name: &[u8]) -> Option<Spot<'_>> {
        let Order::Hash(names) = &self.order else { return None };
        let (path, leaf) = self.descend_to_mark(names.hash(name))?;
        let bytes = leaf.fetched_elements();
        Some(match find(names.kind, bytes, name) {
            Some((index, span)) => Spot::of(path, index, &span, bytes),
            None => Spot::behind(path, 0, bytes),
        })
    }

    #[inline(always)]
    fn descend_to_mark(&self, mark: u64) -> Option<(Path, &Leaf)> {
        self.descend(|chunk| {
            let others = chunk.get(1..).unwrap_or_default();
            count_up_to(others, mark)
        })
    }

    /// The first element that is not below `bound` in a sequence that is ordered by bytes. It may
    /// be the end of a leaf.
    pub(super) fn spot_from(&self, bound: &[u8]) -> Option<Spot<'_>> {
        let mark = self.order.mark(bound);
        let (path, leaf) = self.descend(|chunk| {
            let others = chunk.get(1..).unwrap_or_default();
            // The marks alone need no branch. Elements are only read where scores are equal.
            let up_to = &others[..count_marks(others, mark)];
            match up_to.last().is_some_and(|last| last.mark == mark) {
                true => up_to.partition_point(|entry| entry.mark < mark || entry.first() <= bound),
                false => up_to.len(),
            }
        })?;
        let bytes = leaf.fetched_elements();
        let mut index = 0;
        for span in spans(bytes) {
            if !is_below(span.element, bound) {
                return Some(Spot::of(path, index, &span, bytes));
            }
            index += 1;
        }
        Some(Spot::behind(path, index, bytes))
    }

    /// The element with this name, in a sequence that is ordered by hash.
    pub(crate) fn find(&self, name: &[u8]) -> Option<&[u8]> {
        self.spot_of(name)?.element
    }

    /// The hash of a name, in a sequence that is ordered by hash.
    pub(crate) fn hash_of(&self, name: &[u8]) -> u64 {
        if let Order::Hash(names) = &self.order { names.hash(name) } else { 0 }
    }

    /// The elements of the leaf that has all with this hash, in a sequence that is ordered by hash.
    pub(crate) fn leaf_of(&self, hash: u64) -> impl Iterator<Item = &[u8]> {
        let elements = self.descend_to_mark(hash).map_or(&[][..], |(_, leaf)| leaf.elements());
        spans(elements).map(|span| span.element)
    }

    /// Like [`Sequence::find`], and returns where to change it. An empty sequence has no position.
    pub(crate) fn search(&self, name: &[u8]) -> (Option<&[u8]>, Option<Position>) {
        self.spot_of(name).map_or((None, None), |spot| (spot.element, Some(spot.at)))
    }

    /// The element that a search has found.
    pub(crate) fn element_at(&self, at: Position) -> Option<&[u8]> {
        let mut path = at.path;
        let (_, leaf) = self.descend(|_| path.take_step().unwrap_or_default())?;
        take_bytes(&mut &leaf.elements()[at.from..at.to])
    }

    /// The place of the element with this name, in a sequence that is ordered by hash.
    pub(crate) fn place_of(&self, name: &[u8]) -> Option<usize> {
        let spot = self.spot_of(name).filter(|spot| spot.element.is_some())?;
        Some(self.count_before(spot.at.path) + spot.index)
    }

    /// Number of elements below `bound`, in a sequence that is ordered by bytes.
    pub(crate) fn count_below(&self, bound: &[u8]) -> usize {
        self.spot_from(bound).map_or(0, |spot| self.count_before(spot.at.path) + spot.index)
    }

    /// Number of elements at the beginning for which `is_before` is true.
    pub(crate) fn count_while<'a>(&'a self, is_before: &mut dyn FnMut(&'a [u8]) -> bool) -> usize {
        let leaf = self.descend(|chunk| {
            let others = chunk.get(1..).unwrap_or_default();
            partition(others, &mut |entry| is_before(entry.first()))
        });
        let Some((path, leaf)) = leaf else { return 0 };
        let in_leaf = spans(leaf.elements()).take_while(|span| is_before(span.element)).count();
        self.count_before(path) + in_leaf
    }

    /// The leaves from the one with this place on, and the place's index in the first of them.
    pub(crate) fn leaves_from(&self, place: usize) -> (Leaves<'_>, usize) {
        let mut chunk: &Chunk = &self.root;
        let mut left = place as u64;
        if left >= self.len {
            return (Leaves { sequence: self, entries: [].iter(), place: self.len }, 0);
        }
        let mut len = self.len;
        loop {
            let step = step_to(chunk, len, &mut left);
            len = chunk.get(step).map_or(0, |entry| entry.len);
            match chunk.get(step).map(|entry| &entry.below) {
                Some(Below::Chunk(next)) => chunk = next,
                Some(Below::Leaf(_)) | None => {
                    let entries = chunk.get(step..).unwrap_or_default().iter();
                    let leaves = Leaves { sequence: self, entries, place: place as u64 - left };
                    return (leaves, left as usize);
                }
            }
        }
    }

    /// Visits the elements from the hash `cursor` on, at least `count`, and all with the same hash.
    /// Returns the next one's hash, or 0 at the end.
    pub(crate) fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        visit: &mut dyn FnMut(&'a [u8]),
    ) -> u64 {
        let Some((path, _)) = self.descend_to_mark(cursor) else { return 0 };
        let (leaves, _) = self.leaves_from(self.count_before(path));
        let (mut left, mut last) = (count.max(1), None);
        for leaf in leaves {
            for (mark, element) in self.by_mark(leaf) {
                if mark < cursor {
                    continue;
                }
                if left == 0 && last != Some(mark) {
                    return mark;
                }
                visit(element);
                (left, last) = (left.saturating_sub(1), Some(mark));
            }
        }
        0
    }

    /// The elements of a leaf in the order of the sequence.
    pub(crate) fn by_mark<'a>(&self, leaf: LeafElements<'a>) -> Vec<(u64, &'a [u8])> {
        let mark = |element| (self.order.mark(element), element);
        let mut elements = Vec::with_capacity(leaf.left);
        elements.extend(leaf.map(mark));
        if self.order.is_hash() {
            elements.sort_by_key(|(mark, _)| *mark);
        }
        elements
    }
}

/// Number of entries whose mark is at most this one. The reads of each of the two passes are
/// independent, so it waits for memory twice, where a binary search would wait at every step.
fn count_marks(entries: &[Entry], mark: u64) -> usize {
    const STRIDE: usize = CHUNK_ENTRIES_MAX.isqrt();
    let strides = entries.as_chunks::<STRIDE>().0.iter().filter(|it| it[STRIDE - 1].mark <= mark);
    let before = strides.count() * STRIDE;
    before + entries[before..].iter().take(STRIDE - 1).filter(|entry| entry.mark <= mark).count()
}

/// Number of entries whose mark is at most this hash. Hashes are spread evenly, so a guess is a few
/// entries off, and reads fewer cache lines than a binary search.
pub(super) fn count_up_to(entries: &[Entry], hash: u64) -> usize {
    let (before, from) = entries.split_at(estimate_up_to(entries, hash));
    before.len() + from.iter().take_while(|entry| entry.mark <= hash).count()
        - before.iter().rev().take_while(|entry| entry.mark > hash).count()
}

/// Estimates [`count_up_to`] by interpolation.
#[inline]
pub(super) fn estimate_up_to(entries: &[Entry], hash: u64) -> usize {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return 0 };
    // Hashes have 52 bits and chunks at most 256 entries, so this does not overflow.
    let part = (hash.clamp(first.mark, last.mark) - first.mark) * entries.len() as u64;
    (part / (last.mark - first.mark + 1)) as usize
}

/// The entry with a place in a chunk of `len` elements, or the last one, searched from the nearer
/// end. The place then counts from the start of this entry.
fn step_to(chunk: &[Entry], len: u64, place: &mut u64) -> usize {
    let (mut step, mut start) = (0, 0);
    if *place <= len / 2 {
        while step + 1 < chunk.len() && *place >= start + chunk[step].len {
            start += chunk[step].len;
            step += 1;
        }
    } else {
        start = len;
        for (i, entry) in chunk.iter().enumerate().rev() {
            (step, start) = (i, start - entry.len);
            if start <= *place {
                break;
            }
        }
    }
    *place -= start;
    step
}

/// As `partition_point`, for what needs the lifetime of the entries.
fn partition<'a>(entries: &'a [Entry], is_before: &mut dyn FnMut(&'a Entry) -> bool) -> usize {
    let (mut from, mut to) = (0, entries.len());
    while from < to {
        let middle = from.midpoint(to);
        if is_before(&entries[middle]) {
            from = middle + 1;
        } else {
            to = middle;
        }
    }
    from
}

impl<'a> Spot<'a> {
    fn of(path: Path, index: usize, span: &Span<'a>, leaf: &[u8]) -> Spot<'a> {
        let at = Position { path, from: span.from, to: span.to, leaf_bytes: leaf.len() };
        Spot { at, index, element: Some(span.element) }
    }

    fn behind(path: Path, index: usize, leaf: &[u8]) -> Spot<'a> {
        let at = Position { path, from: leaf.len(), to: leaf.len(), leaf_bytes: leaf.len() };
        Spot { at, index, element: None }
    }
}

/// Leaves in order.
#[derive(Clone, Debug)]
pub(crate) struct Leaves<'a> {
    sequence: &'a Sequence,
    /// What is left of a chunk.
    entries: slice::Iter<'a, Entry>,
    /// Place of the next leaf's first element.
    place: u64,
}

impl<'a> Iterator for Leaves<'a> {
    type Item = LeafElements<'a>;

    fn next(&mut self) -> Option<LeafElements<'a>> {
        if self.entries.as_slice().is_empty() {
            let (next, _) = self.sequence.leaves_from(self.place as usize);
            self.entries = next.entries;
        }
        let entry = self.entries.next()?;
        self.place += entry.len;
        match &entry.below {
            Below::Leaf(leaf) => {
                Some(LeafElements { rest: leaf.elements(), left: entry.len as usize })
            }
            Below::Chunk(_) => None,
        }
    }
}

/// Packed elements behind each other.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeafElements<'a> {
    rest: &'a [u8],
    left: usize,
}

impl<'a> LeafElements<'a> {
    pub(crate) fn new(rest: &'a [u8], left: usize) -> LeafElements<'a> {
        LeafElements { rest, left }
    }

    /// The size of the elements that are left, with their lengths.
    pub(crate) fn bytes(&self) -> usize {
        self.rest.len()
    }
}

impl<'a> Iterator for LeafElements<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.left = self.left.checked_sub(1)?;
        take_bytes(&mut self.rest)
    }
}

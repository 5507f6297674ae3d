//! Skips large arrays and objects, and finds their elements, from the marks of an [`Outline`].

use crate::document::{container_end, string_end};
use crate::limits::{MARKED_DEPTH_MAX, UNMARKED_BYTES};
use values::{Mark, Outline};

/// A whole stored document with its marks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Marked<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) outline: &'a Outline,
}

/// An element or member.
pub(crate) struct Child {
    pub(crate) index: usize,
    /// Where it begins, which for a member is at its name.
    pub(crate) from: usize,
    end: usize,
}

impl Marked<'_> {
    /// Whether this many bytes of a container at this depth are worth a search for a mark.
    #[inline]
    pub(crate) fn is_far(self, bytes: usize, depth: usize) -> bool {
        bytes > Outline::spacing(self.text.len()) && depth < MARKED_DEPTH_MAX
    }

    /// The offset after the array or object that begins at `start`, within `depth` others.
    #[inline]
    pub(crate) fn container_end(self, start: usize, depth: usize) -> usize {
        let bytes = if depth < MARKED_DEPTH_MAX { UNMARKED_BYTES } else { self.text.len() };
        self.end_within(start, bytes).unwrap_or_else(|| self.distant_end(start, depth))
    }

    #[inline]
    fn end_within(self, start: usize, bytes: usize) -> Option<usize> {
        container_end(&self.text[..self.text.len().min(start + bytes)], start)
    }

    fn distant_end(self, start: usize, depth: usize) -> usize {
        // Visiting each child takes longer than a plain scan, and only pays if it leaves a mark.
        let is_marked = self.outline.before(start as u32, u32::MAX).is_some();
        let near = || self.end_within(start, 2 * Outline::spacing(self.text.len()));
        match (!is_marked).then(near).flatten() {
            Some(end) => end,
            None if depth >= MARKED_DEPTH_MAX => self.text.len(),
            None => {
                self.text.len().min(self.seek((start, depth), (0, start + 1), usize::MAX).end + 1)
            }
        }
    }

    /// The child with this index in a container that is not empty, or else its last one. It begins
    /// at a mark or at the index and offset `passed`, whichever is nearer, and marks the way.
    pub(crate) fn seek(
        self,
        (start, depth): (usize, usize),
        passed: (usize, usize),
        goal: usize,
    ) -> Child {
        let (text, container) = (self.text, start as u32);
        let known = self.outline.before(container, goal.try_into().unwrap_or(u32::MAX));
        let known =
            known.map_or((0, start + 1), |mark| (mark.index as usize, mark.offset as usize));
        let (mut index, mut from) = known.max(passed);
        let (mut marked, spacing) = (known.1, Outline::spacing(text.len()));
        loop {
            let value = if text[start] == b'{' { string_end(text, from) + 1 } else { from };
            let end = match text.get(value..).unwrap_or_default() {
                [b'"', ..] => string_end(text, value),
                [b'[' | b'{', ..] => self.container_end(value, depth + 1),
                scalar => value + scalar.iter().take_while(|it| !b",]}".contains(it)).count(),
            };
            if index == goal || text.get(end) != Some(&b',') {
                return Child { index, from, end };
            }
            (index, from) = (index + 1, end + 1);
            if from - marked >= spacing {
                let mark = Mark { container, offset: from as u32, index: index as u32 };
                self.outline.add(mark, text.len());
                marked = from;
            }
        }
    }
}

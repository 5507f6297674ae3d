//! Remembers where some elements of a large JSON document begin, so that paths need not scan it.
//!
//! Readers add the marks that they pass, and edits move or remove them. Marks are derived data:
//! they are not stored, logged or cloned, and a reader that finds none scans the text.

use crate::Replacements;
use crate::limits::{
    MARK_SPACING_BYTES_MIN, MARKED_REPLACEMENTS_MAX, MARKS_MAX, OUTLINED_BYTES_MIN,
};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The start of an element or member that is not the first. Offsets are those of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// The offset of the opening bracket of its array or object.
    pub container: u32,
    /// The offset after the comma that precedes it.
    pub offset: u32,
    /// Its place in an array. In an object, this is arbitrary.
    pub index: u32,
}

/// The marks of one document, in order.
#[derive(Debug, Default)]
pub struct Outline(Mutex<Vec<Mark>>);

impl Clone for Outline {
    fn clone(&self) -> Outline {
        Outline::default()
    }
}

/// The most marks for a text of this length. Nested containers each have their own.
fn capacity(text_len: usize) -> usize {
    match text_len {
        ..OUTLINED_BYTES_MIN => 0,
        _ => (2 * text_len / MARK_SPACING_BYTES_MIN).min(MARKS_MAX),
    }
}

impl Outline {
    /// The memory that the marks of a text may take. It counts from the start, because reading a
    /// value must not change its size.
    pub(crate) fn bytes(text_len: usize) -> usize {
        capacity(text_len) * size_of::<Mark>()
    }

    /// The distance of the marks in a text of this length.
    pub fn spacing(text_len: usize) -> usize {
        (2 * text_len / MARKS_MAX).max(MARK_SPACING_BYTES_MIN)
    }

    fn marks(&self) -> MutexGuard<'_, Vec<Mark>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last mark of a container that is not after this index.
    pub fn before(&self, container: u32, index: u32) -> Option<Mark> {
        let marks = self.marks();
        let after = marks.partition_point(|it| (it.container, it.index) <= (container, index));
        marks[..after].last().copied().filter(|it| it.container == container)
    }

    /// Adds a mark, unless a text of this length has enough.
    pub fn add(&self, mark: Mark, text_len: usize) {
        let mut marks = self.marks();
        let (len, spare) = (marks.len(), capacity(text_len).saturating_sub(marks.len()));
        if let (Err(at), 1..) = (marks.binary_search(&mark), spare) {
            if len == marks.capacity() {
                marks.reserve_exact(len.max(4).min(spare));
            }
            marks.insert(at, mark);
        }
    }

    /// Adapts the marks to replacements, which have not been applied to `text` yet.
    pub(crate) fn adapt(&mut self, text: &[u8], replacements: Replacements<'_>, new_len: usize) {
        let marks = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        // A table that is full has no space for the marks of new text.
        if marks.is_empty()
            || marks.len() >= capacity(new_len)
            || replacements.iter().nth(MARKED_REPLACEMENTS_MAX).is_some()
        {
            *marks = Vec::new();
            return;
        }
        // A replacement moves only what follows it, so the last one comes first.
        for (old, new) in replacements.iter().collect::<Vec<_>>().into_iter().rev() {
            let growth = (new.len() as u32).wrapping_sub(old.len() as u32);
            let (start, end) = (old.start as u32, old.end as u32);
            // It is not known whether these are elements of a marked array, or of a nested one.
            let keeps_indices = commas(&text[old]) == commas(new);
            marks.retain_mut(|Mark { container, offset, .. }| {
                if *offset < start {
                    return true;
                }
                let is_valid = end <= *container
                    || *container < start
                        && end < *offset
                        && (keeps_indices || text[*container as usize] == b'{');
                if end <= *container {
                    *container = container.wrapping_add(growth);
                }
                *offset = offset.wrapping_add(growth);
                is_valid
            });
        }
        marks.shrink_to(capacity(new_len));
    }
}

/// The commas of some values that are outside of their strings, arrays and objects.
fn commas(text: &[u8]) -> usize {
    let (mut bytes, mut is_in_string, mut depth, mut count) = (text.iter(), false, 0_isize, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            b',' if depth == 0 => count += 1,
            _ => {}
        }
    }
    count
}

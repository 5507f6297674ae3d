//! The memory of documents and filters. They can have many megabytes, so they are built and changed
//! in their final buffer where possible, and callers can ask beforehand what a step will allocate.

use crate::edits::{Edit, each_edit};
use crate::limits::{SPARE_BYTES, TEXT_SPARE_PART};
use crate::run::{NUMBER_BYTES_MAX, Number, take_number};
use crate::{Kind, Outline, Replacements, View};
use std::iter::once;
use std::sync::Arc;

/// The unused bytes that a text needs behind it to become a collection without a copy.
pub const TEXT_HEAD_BYTES: usize = COUNT_BYTES + NUMBER_BYTES_MAX;
/// The size of the number of elements, which is 1.
const COUNT_BYTES: usize = 1;

/// The capacity for `len` bytes that may grow.
fn with_spare(len: usize) -> usize {
    len + len / TEXT_SPARE_PART
}

fn is_wasteful(len: usize, capacity: usize) -> bool {
    capacity >= len + 2 * (len / TEXT_SPARE_PART) + SPARE_BYTES
}

/// What turning a text of this length and capacity into a collection allocates.
pub fn adoption_bytes(len: usize, capacity: usize) -> usize {
    let needed = len + TEXT_HEAD_BYTES;
    if capacity < needed || is_wasteful(needed, capacity) { needed } else { 0 }
}

/// Puts `count` and the length of a text in front of it.
pub(crate) fn adopt(count: &[u8], mut text: Vec<u8>) -> Vec<u8> {
    let (len, head) = (text.len(), Number::new(text.len() as u64));
    if adoption_bytes(len, text.capacity()) > 0 {
        return [count, &head, &text].concat();
    }
    let start = count.len() + head.len();
    text.resize(start + len, 0);
    text.copy_within(..len, start);
    text[..count.len()].copy_from_slice(count);
    text[count.len()..start].copy_from_slice(&head);
    text
}

/// Replacements in a buffer that has a text behind its length. That length begins at `start`.
struct Rewrite<'a> {
    replacements: Replacements<'a>,
    start: usize,
    text_start: usize,
    new_head: Number,
    /// The size of the buffer's contents before, afterwards, and at most in between.
    before: usize,
    after: usize,
    peak: usize,
}

impl<'a> Rewrite<'a> {
    /// Returns `None` if a range is beyond the end of the text, which has `len` bytes.
    fn new(replacements: Replacements<'a>, start: usize, len: usize) -> Option<Rewrite<'a>> {
        let (new_len, peak_len) = replacements.lengths(len)?;
        let [head, new_head] = [len, new_len].map(|len| Number::new(len as u64));
        let (text_start, new_start) = (start + head.len(), start + new_head.len());
        let (before, after) = (text_start + len, new_start + new_len);
        let peak = before.max(new_start + peak_len);
        Some(Rewrite { replacements, start, text_start, new_head, before, after, peak })
    }

    fn of(replacements: Replacements<'a>, start: usize, bytes: &[u8]) -> Option<Rewrite<'a>> {
        let len = take_number(&mut bytes.get(start..)?)?;
        Rewrite::new(replacements, start, len as usize)
    }

    /// The replaced ranges of the buffer.
    fn ranges(&self) -> impl Iterator<Item = (usize, usize, &[u8])> {
        let offset = self.text_start;
        let ranges = self.replacements.iter();
        once((self.start, offset, &self.new_head[..]))
            .chain(ranges.map(move |(old, new)| (offset + old.start, offset + old.end, new)))
    }

    /// The capacity of a new buffer for the result. One that keeps its size needs no spare bytes.
    fn capacity(&self) -> usize {
        if self.after == self.before { self.after } else { with_spare(self.after) }
    }

    fn copy(&self, bytes: &[u8]) -> Vec<u8> {
        let (mut out, mut at) = (Vec::with_capacity(self.capacity()), 0);
        for (from, to, new) in self.ranges() {
            out.extend_from_slice(&bytes[at..from]);
            out.extend_from_slice(new);
            at = to;
        }
        out.extend_from_slice(&bytes[at..]);
        out
    }

    /// Moves each byte at most twice, however many ranges there are.
    fn apply(&self, bytes: &mut Vec<u8>) {
        if self.peak > bytes.capacity() {
            *bytes = self.copy(bytes);
            return;
        }
        bytes.resize(self.peak, 0);
        // The old bytes from offset `read` on are stored `shift` bytes later.
        let (mut read, mut write, mut shift) = (0, 0, 0);
        for (from, to, new) in self.ranges().chain([(self.before, self.before, &[][..])]) {
            if read + shift != write {
                bytes.copy_within(read + shift..from + shift, write);
            }
            (write, read) = (write + from - read, to);
            if write + new.len() > read + shift {
                shift = self.peak - self.before;
                bytes.copy_within(read..self.before, read + shift);
            }
            bytes[write..write + new.len()].copy_from_slice(new);
            write += new.len();
        }
        bytes.truncate(self.after);
    }
}

/// Changes the only one of some packed elements.
pub(crate) fn replace_text(elements: &mut Vec<u8>, replacements: Replacements<'_>) {
    Rewrite::of(replacements, 0, elements).into_iter().for_each(|it| it.apply(elements));
}

/// A large document or a filter, as a packed run. A change copies all of one that is shared. The
/// outline of a filter stays empty.
#[derive(Clone, Debug)]
pub(crate) struct Buffer(pub(crate) Arc<Vec<u8>>, pub(crate) Outline);

impl Buffer {
    pub(crate) fn of_text(text: Vec<u8>) -> Buffer {
        Buffer(Arc::new(adopt(&[1; COUNT_BYTES], text)), Outline::default())
    }

    /// Takes over packed elements, of which there is at most one.
    pub(crate) fn of_elements(len: usize, mut elements: Vec<u8>) -> Buffer {
        elements.reserve_exact(COUNT_BYTES);
        elements.insert(0, len as u8);
        Buffer(Arc::new(elements), Outline::default())
    }

    pub(crate) fn view(&self, kind: Kind) -> View<'_> {
        View::packed(kind, &self.0)
    }

    pub(crate) fn apply(&mut self, replacements: Replacements<'_>) {
        let Some(rewrite) = Rewrite::of(replacements, COUNT_BYTES, &self.0) else { return };
        let new_len = rewrite.after - COUNT_BYTES - rewrite.new_head.len();
        self.1.adapt(&self.0[rewrite.text_start..], replacements, new_len);
        match Arc::get_mut(&mut self.0) {
            Some(run) => rewrite.apply(run),
            None => self.0 = Arc::new(rewrite.copy(&self.0)),
        }
    }

    /// The largest buffer that applying checked edits allocates.
    pub(crate) fn copy_bytes(&self, kind: Kind, edits: &[u8]) -> usize {
        let (mut len, mut largest) = (self.view(kind).get(0).map_or(0, <[u8]>::len), 0);
        let mut own_capacity = if Arc::strong_count(&self.0) > 1 { 0 } else { self.0.capacity() };
        each_edit(kind, edits, |edit| {
            let Edit::Text(replacements) = *edit else { return };
            let Some(rewrite) = Rewrite::new(replacements, COUNT_BYTES, len) else { return };
            len = rewrite.after - COUNT_BYTES - rewrite.new_head.len();
            if rewrite.peak > own_capacity {
                own_capacity = rewrite.capacity();
                largest = largest.max(own_capacity);
            }
        });
        largest
    }

    /// What [`Buffer::trim`] allocates, if much of the memory is unused.
    pub(crate) fn trimmed_bytes(&self) -> Option<usize> {
        is_wasteful(self.0.len(), self.0.capacity()).then(|| with_spare(self.0.len()))
    }

    pub(crate) fn trim(&mut self) {
        if let Some(capacity) = self.trimmed_bytes() {
            let mut run = Vec::with_capacity(capacity);
            run.extend_from_slice(&self.0);
            self.0 = Arc::new(run);
        }
    }
}

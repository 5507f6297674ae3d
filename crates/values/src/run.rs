//! The packed form: the number of elements, then each element behind its length. Lengths and
//! numbers are LEB128.

use crate::buffer::{self, Buffer};
use crate::edits::{Edit, Hint};
use crate::limits::{
    PACKED_BYTES_MAX, PACKED_ELEMENTS_MAX, PACKED_FEW_BYTES_MAX, PACKED_FEW_ELEMENTS_MAX,
    SPARE_BYTES,
};
use crate::rewrite::Rewrite;
use crate::{Kind, View, element};
use std::ops::{Deref, Range};

/// Longest encoding of a number.
pub(crate) const NUMBER_BYTES_MAX: usize = 10;

/// An encoded number, without an allocation.
pub(crate) struct Number {
    bytes: [u8; NUMBER_BYTES_MAX],
    len: usize,
}

impl Number {
    /// No bytes at all.
    pub(crate) const NONE: Number = Number { bytes: [0; NUMBER_BYTES_MAX], len: 0 };

    #[inline]
    pub(crate) fn new(mut n: u64) -> Number {
        let (mut bytes, mut last) = ([0; NUMBER_BYTES_MAX], 0);
        while n >= 0x80 {
            bytes[last] = n as u8 | 0x80;
            n >>= 7;
            last += 1;
        }
        bytes[last] = n as u8;
        Number { bytes, len: last + 1 }
    }
}

impl Deref for Number {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Appends a number.
#[inline(always)]
pub(crate) fn put_number(out: &mut Vec<u8>, n: u64) {
    if n < 0x80 { out.push(n as u8) } else { out.extend_from_slice(&Number::new(n)) }
}

/// Reads a number; `None` if it is incomplete or has more bytes than it needs.
#[inline]
pub(crate) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    if let Some((&b, rest)) = bytes.split_first()
        && b < 0x80
    {
        *bytes = rest;
        return Some(b.into());
    }
    let (n, rest) = long_number(bytes)?;
    *bytes = rest;
    Some(n)
}

/// Takes the bytes by value, so that loops over short elements keep them in registers.
fn long_number(mut bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut n = 0u64;
    for shift in (0..63).step_by(7) {
        let (&b, rest) = bytes.split_first()?;
        bytes = rest;
        n |= u64::from(b & 0x7f) << shift;
        if b < 0x80 {
            return (b != 0 || shift == 0).then_some((n, rest));
        }
    }
    None
}

/// Reads bytes behind their length.
#[inline]
pub(crate) fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_number(bytes)?).ok()?;
    let (taken, rest) = bytes.split_at_checked(len)?;
    *bytes = rest;
    Some(taken)
}

/// Appends bytes behind their length.
#[inline]
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// An element and where it is stored among packed elements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span<'a> {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) element: &'a [u8],
}

/// Visits packed elements.
#[inline]
pub(crate) fn spans(bytes: &[u8]) -> impl Iterator<Item = Span<'_>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let from = bytes.len() - rest.len();
        let element = take_bytes(&mut rest)?;
        Some(Span { from, to: bytes.len() - rest.len(), element })
    })
}

/// The packed element with this name, and its index.
pub(crate) fn find<'a>(kind: Kind, bytes: &'a [u8], name: &[u8]) -> Option<(usize, Span<'a>)> {
    // Names often begin alike and end in a number, so their ends are compared first.
    let tail = |name: &[u8]| match name.last_chunk() {
        Some(tail) => u32::from_le_bytes(*tail),
        None => name.last().map_or(0, |last| u32::from(*last)),
    };
    let wanted = tail(name);
    let is_it = |other: &[u8]| tail(other) == wanted && other == name;
    let mut all = spans(bytes).enumerate();
    // One loop for each type, without a decision for each element.
    match kind {
        Kind::Hash => all.find(|(_, span)| is_it(element::field(span.element).name)),
        Kind::Sorted => all.find(|(_, span)| is_it(element::member(span.element).name)),
        Kind::List | Kind::Set | Kind::Stream | Kind::Json | Kind::Bloom => {
            all.find(|(_, span)| is_it(span.element))
        }
    }
}

/// Replaces a range of the first `used` bytes by two pieces. The result must fit into `bytes`.
#[inline]
pub(crate) fn splice(bytes: &mut [u8], used: usize, old: Range<usize>, new: [&[u8]; 2]) {
    let middle = old.start + new[0].len();
    let end = middle + new[1].len();
    if end != old.end {
        bytes.copy_within(old.end..used, end);
    }
    bytes[old.start..middle].copy_from_slice(new[0]);
    bytes[middle..end].copy_from_slice(new[1]);
}

/// Whether `len` elements that take `bytes` are a small collection. A part of one is always small.
#[inline]
pub(crate) fn fits_packed(kind: Kind, len: usize, bytes: usize) -> bool {
    let has_few = len <= PACKED_FEW_ELEMENTS_MAX && kind != Kind::List;
    let bytes_max = if has_few { PACKED_FEW_BYTES_MAX } else { PACKED_BYTES_MAX };
    len <= PACKED_ELEMENTS_MAX && bytes <= bytes_max
}

/// A small collection that is being changed: elements behind each other, without their number.
#[derive(Clone, Debug)]
pub struct Packed {
    kind: Kind,
    len: usize,
    elements: Vec<u8>,
}

impl Packed {
    /// An empty collection.
    pub fn new(kind: Kind) -> Packed {
        Packed { kind, len: 0, elements: Vec::new() }
    }

    /// A copy of a packed run, which was written by [`Packed::write`].
    pub fn from_run(kind: Kind, run: &[u8]) -> Packed {
        let mut elements = run;
        let len = take_number(&mut elements).unwrap_or(0) as usize;
        let mut copy = Vec::with_capacity(elements.len() + SPARE_BYTES);
        copy.extend_from_slice(elements);
        Packed { kind, len, elements: copy }
    }

    /// Elements in the order of their type.
    pub(crate) fn of_elements<'a>(kind: Kind, elements: impl Iterator<Item = &'a [u8]>) -> Packed {
        let mut packed = Packed::new(kind);
        for element in elements {
            put_bytes(&mut packed.elements, element);
            packed.len += 1;
        }
        packed
    }

    /// Reads it.
    pub fn view(&self) -> View<'_> {
        View::of_elements(self.kind, self.len, &self.elements)
    }

    /// Whether bytes from elsewhere are a run of this type.
    pub fn is_valid(kind: Kind, run: &[u8]) -> bool {
        let mut rest = run;
        let Some(len) = take_number(&mut rest) else { return false };
        for _ in 0..len {
            match take_bytes(&mut rest) {
                Some(element) if element::is_valid(kind, element) => {}
                _ => return false,
            }
        }
        rest.is_empty() && (!kind.is_buffer() || len == 1)
    }

    /// Whether it may stay packed.
    pub fn fits(&self) -> bool {
        self.kind != Kind::Bloom && fits_packed(self.kind, self.len, self.elements.len())
    }

    /// Its type.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Number of elements.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends the run to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        put_number(out, self.len as u64);
        out.extend_from_slice(&self.elements);
    }

    /// Applies one change. What it refers to and is not there is ignored.
    pub fn apply(&mut self, edit: &Edit<'_>) {
        self.apply_with(edit, Hint::default());
    }

    /// Applies one change, without a search if the hint has the position of its element.
    pub(crate) fn apply_with(&mut self, edit: &Edit<'_>, hint: Hint) {
        if let Edit::Text(replacements) = *edit {
            return buffer::replace_text(&mut self.elements, replacements);
        }
        if self.elements.capacity() == 0 {
            self.elements = Vec::with_capacity(4 * SPARE_BYTES);
        }
        let rewrite = Rewrite::new(self.kind, self.len, &self.elements, edit, hint);
        let used = self.elements.len();
        let after = rewrite.bytes_after(used);
        self.elements.resize(used.max(after), 0);
        rewrite.apply(&mut self.elements, used);
        self.elements.truncate(after);
        self.len = rewrite.len;
    }

    /// A document with this text.
    pub(crate) fn of_text(text: Vec<u8>) -> Packed {
        Packed { kind: Kind::Json, len: 1, elements: buffer::adopt(&[], text) }
    }

    /// Turns a document or filter into a large one.
    pub(crate) fn into_buffer(self) -> Buffer {
        Buffer::of_elements(self.len, self.elements)
    }
}

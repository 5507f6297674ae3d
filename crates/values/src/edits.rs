//! Changes of collections as bytes: what a command changes, what the log keeps, what replicas
//! repeat. The same edits on the same collection always have the same result.

use crate::element::{Field, put_field, score_bytes};
use crate::limits::{BULK_ELEMENTS_MIN, SPARE_BYTES};
use crate::run::{NUMBER_BYTES_MAX, put_bytes, put_number, take_bytes, take_number};
use crate::sequence::Position;
use crate::{Kind, Replacements, View, element, stream};
use std::ops::Range;

const PUT: u8 = 1;
const DROP: u8 = 2;
const SPLICE: u8 = 3;
const STREAM: u8 = 4;
const TEXT: u8 = 5;

/// One change of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit<'a> {
    /// Adds an element, or replaces the one with its name. Appends to a list.
    Put(&'a [u8]),
    /// Removes the element with this name.
    Drop(&'a [u8]),
    /// Replaces `remove` elements from place `at` on by others. Only lists may get new ones.
    Splice {
        /// Place of the first one.
        at: u64,
        /// How many are removed.
        remove: u64,
        /// What is inserted.
        elements: Elements<'a>,
    },
    /// A change of a stream, in the encoding of its module.
    Stream(&'a [u8]),
    /// Replaces ranges of a document or filter. If one is beyond its end, nothing changes.
    Text(Replacements<'a>),
}

/// Elements behind each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elements<'a> {
    len: usize,
    bytes: &'a [u8],
}

impl<'a> Elements<'a> {
    /// Number of elements.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Each element behind its length.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The elements in order.
    pub fn iter(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (mut rest, len) = (self.bytes, self.len);
        (0..len).map_while(move |_| take_bytes(&mut rest))
    }
}

/// Why bytes are not edits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EditsError;

/// Where the element of an edit is, if that is known from a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hint(pub(crate) Option<Found>);

/// Where a search for a name has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// In a large collection.
    Leaf(Position),
    /// At these bytes of packed elements: none at their end if the name is not there.
    Packed { from: usize, to: usize },
}

impl Hint {
    #[inline]
    pub(crate) fn leaf(self) -> Option<Position> {
        if let Some(Found::Leaf(position)) = self.0 { Some(position) } else { None }
    }

    #[inline]
    pub(crate) fn packed(self) -> Option<Range<usize>> {
        if let Some(Found::Packed { from, to }) = self.0 { Some(from..to) } else { None }
    }
}

/// Changes of one collection, in order.
#[derive(Clone, Debug, Default, Eq)]
pub struct Edits {
    bytes: Vec<u8>,
    /// For the first change only, since it moves the elements of the others.
    hint: Hint,
}

impl PartialEq for Edits {
    fn eq(&self, other: &Edits) -> bool {
        self.bytes == other.bytes
    }
}

impl Edits {
    /// No changes.
    pub fn new() -> Edits {
        Edits::default()
    }

    /// The encoded changes.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Removes all changes, but keeps the memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.hint = Hint::default();
    }

    /// Like [`View::find`], and saves the first change a second search. That change must be for the
    /// name that was searched last, and the collection must not change before it is applied.
    #[inline]
    pub fn find<'a>(&mut self, view: View<'a>, name: &[u8]) -> Option<&'a [u8]> {
        if !self.is_empty() {
            return view.find(name);
        }
        let (element, found) = view.search(name);
        self.hint = Hint(found);
        element
    }

    /// The hint for the first change.
    pub fn hint(&self) -> &Hint {
        &self.hint
    }

    /// Adds a member to a set, or a value to the end of a list.
    pub fn add(&mut self, element: &[u8]) {
        self.begin(PUT);
        put_bytes(&mut self.bytes, element);
    }

    /// Adds a member to a sorted set, or changes its score.
    pub fn score(&mut self, member: &[u8], score: f64) {
        self.begin(PUT);
        put_number(&mut self.bytes, (8 + member.len()) as u64);
        self.bytes.extend_from_slice(&score_bytes(score));
        self.bytes.extend_from_slice(member);
    }

    /// Sets a field of a hash, with its deadline.
    pub fn field(&mut self, field: &Field<'_>) {
        self.begin(PUT);
        put_field(&mut self.bytes, field);
    }

    /// Removes a member or field.
    pub fn remove(&mut self, name: &[u8]) {
        self.begin(DROP);
        put_bytes(&mut self.bytes, name);
    }

    /// Removes `count` elements of a list or sorted set from place `at` on.
    pub fn cut(&mut self, at: u64, count: u64) {
        self.splice(at, count, std::iter::empty());
    }

    /// Replaces `remove` values of a list from place `at` on.
    pub fn splice<'v>(
        &mut self,
        at: u64,
        remove: u64,
        values: impl ExactSizeIterator<Item = &'v [u8]>,
    ) {
        self.begin(SPLICE);
        put_number(&mut self.bytes, at);
        put_number(&mut self.bytes, remove);
        put_number(&mut self.bytes, values.len() as u64);
        values.for_each(|value| put_bytes(&mut self.bytes, value));
    }

    /// A change of a stream, already encoded.
    pub fn stream(&mut self, change: &[u8]) {
        self.begin(STREAM);
        put_bytes(&mut self.bytes, change);
    }

    /// Replaces ranges of a document or filter. They must be in order and must not overlap.
    /// `reserve` receives the size of a new buffer before that is allocated.
    ///
    /// # Errors
    /// When `reserve` fails.
    pub fn replace_text<'t, E>(
        &mut self,
        ranges: impl Iterator<Item = (Range<usize>, &'t [u8])> + Clone,
        reserve: impl FnOnce(usize) -> Result<(), E>,
    ) -> Result<(), E> {
        // The pass that measures the ranges also encodes them, unless they are long.
        let (mut short, mut len) = ([0; SPARE_BYTES], 0);
        Replacements::encode(ranges.clone(), |part| {
            if let Some(space) = short.get_mut(len..len + part.len()) {
                space.copy_from_slice(part);
            }
            len += part.len();
        });
        let needed = self.bytes.len() + size_of_val(&TEXT) + NUMBER_BYTES_MAX + len;
        if needed > self.bytes.capacity() {
            let capacity = needed.max(2 * self.bytes.capacity());
            reserve(capacity)?;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.begin(TEXT);
        put_number(&mut self.bytes, len as u64);
        match short.get(..len) {
            Some(encoded) => self.bytes.extend_from_slice(encoded),
            None => Replacements::encode(ranges, |part| self.bytes.extend_from_slice(part)),
        }
        Ok(())
    }

    /// The size of its buffer.
    pub fn allocated_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    #[inline]
    fn begin(&mut self, edit: u8) {
        // Allocating directly is faster than growing an empty vector.
        if self.bytes.capacity() == 0 {
            self.bytes = Vec::with_capacity(SPARE_BYTES);
        }
        self.bytes.push(edit);
    }
}

/// Reads the next of some encoded changes of a collection of this type; `None` at the end.
///
/// # Errors
/// When the bytes are no changes of such a collection.
#[inline(always)]
pub fn decode<'a>(kind: Kind, bytes: &mut &'a [u8]) -> Result<Option<Edit<'a>>, EditsError> {
    let Some((&op, rest)) = bytes.split_first() else { return Ok(None) };
    *bytes = rest;
    let edit = match (op, kind) {
        (STREAM, Kind::Stream) => {
            take_bytes(bytes).filter(|change| stream::is_valid(change)).map(Edit::Stream)
        }
        (TEXT, Kind::Json | Kind::Bloom) => {
            take_bytes(bytes).and_then(Replacements::decode).map(Edit::Text)
        }
        (_, Kind::Stream | Kind::Json | Kind::Bloom) => None,
        (PUT, _) => take_bytes(bytes).filter(|one| element::is_valid(kind, one)).map(Edit::Put),
        (DROP, Kind::Set | Kind::Sorted | Kind::Hash) => take_bytes(bytes).map(Edit::Drop),
        (SPLICE, Kind::List | Kind::Sorted) => take_splice(kind, bytes),
        _ => None,
    };
    edit.map(Some).ok_or(EditsError)
}

/// Calls `act` for each of some encoded changes, which were checked.
#[inline]
pub fn each_edit<'a>(kind: Kind, mut edits: &'a [u8], mut act: impl FnMut(&Edit<'a>)) {
    while let Ok(Some(edit)) = decode(kind, &mut edits) {
        act(&edit);
    }
}

/// The elements of checked changes, if all of them are [`Edit::Put`] and there are enough to be
/// added in bulk.
#[inline]
pub(crate) fn many_puts(kind: Kind, edits: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut rest, mut count) = (edits, 0);
    while let Some((&op, behind)) = rest.split_first() {
        rest = behind;
        take_bytes(&mut rest).filter(|_| op == PUT)?;
        count += 1;
    }
    (count >= BULK_ELEMENTS_MIN).then(|| {
        let mut elements = Vec::with_capacity(count);
        each_edit(kind, edits, |edit| {
            if let Edit::Put(element) = edit {
                elements.push(*element);
            }
        });
        elements
    })
}

#[inline]
fn take_splice<'a>(kind: Kind, bytes: &mut &'a [u8]) -> Option<Edit<'a>> {
    let (at, remove, len) = (take_number(bytes)?, take_number(bytes)?, take_number(bytes)?);
    if len > 0 && kind != Kind::List {
        return None;
    }
    let from = *bytes;
    for _ in 0..len {
        take_bytes(bytes)?;
    }
    let elements = Elements { len: len as usize, bytes: &from[..from.len() - bytes.len()] };
    Some(Edit::Splice { at, remove, elements })
}

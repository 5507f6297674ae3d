//! Applies an edit to packed elements. The change is planned first, so that the caller can decide
//! whether the result fits where the elements are.

use crate::edits::{Edit, Hint};
use crate::run::{Number, find, fits_packed, spans, splice, take_bytes, take_number};
use crate::{Kind, element};
use std::ops::{Range, RangeInclusive};

/// The bytes that an edit removes from packed elements, and those that it inserts.
pub(crate) struct Rewrite<'e> {
    removed: Range<usize>,
    /// Where the new bytes belong, as an offset before the removal. It is not inside `removed`.
    at: usize,
    head: Number,
    body: &'e [u8],
    /// The number of elements afterwards.
    pub(crate) len: usize,
}

impl<'e> Rewrite<'e> {
    /// Plans an edit of `len` packed elements. What it refers to and is not there is ignored.
    #[inline]
    pub(crate) fn new(
        kind: Kind,
        len: usize,
        elements: &[u8],
        edit: &Edit<'e>,
        hint: Hint,
    ) -> Self {
        let end = elements.len();
        let range_of = |name| {
            let search = || find(kind, elements, name).map_or(end..end, |(_, it)| it.from..it.to);
            debug_assert!(hint.packed().is_none_or(|it| it == search()), "an outdated hint");
            hint.packed().unwrap_or_else(search)
        };
        let nothing = Rewrite { removed: end..end, at: end, head: Number::NONE, body: &[], len };
        match *edit {
            Edit::Put(body) => {
                let removed = match kind {
                    Kind::List | Kind::Stream | Kind::Json | Kind::Bloom => end..end,
                    Kind::Set | Kind::Hash | Kind::Sorted => range_of(element::name(kind, body)),
                };
                let at = match kind {
                    Kind::Sorted => spans(elements)
                        .find(|span| !element::is_below(span.element, body))
                        .map_or(end, |next| next.from),
                    _ => removed.start,
                };
                let len = len + usize::from(removed.is_empty());
                Rewrite { removed, at, head: Number::new(body.len() as u64), body, len }
            }
            Edit::Drop(name) => {
                let removed = range_of(name);
                let len = len - usize::from(!removed.is_empty());
                Rewrite { at: removed.start, removed, len, ..nothing }
            }
            Edit::Splice { at, remove, elements: new } => {
                let place = usize::try_from(at).unwrap_or(usize::MAX).min(len);
                let remove = usize::try_from(remove).unwrap_or(usize::MAX).min(len - place);
                let at = if place == len { end } else { skip(elements, 0, place) };
                let to = if place + remove == len { end } else { skip(elements, at, remove) };
                let len = len - remove + new.len();
                Rewrite { removed: at..to, at, body: new.bytes(), len, ..nothing }
            }
            Edit::Stream(_) | Edit::Text(_) => nothing,
        }
    }

    /// The size that elements of `used` bytes have afterwards.
    #[inline]
    pub(crate) fn bytes_after(&self, used: usize) -> usize {
        used - self.removed.len() + self.head.len() + self.body.len()
    }

    /// Changes the elements in the first `used` bytes. The result must fit into `bytes`.
    #[inline]
    pub(crate) fn apply(&self, bytes: &mut [u8], used: usize) {
        let Rewrite { removed: Range { start, end }, at, .. } = *self;
        // Moving the elements between the two places brings the gap to where the new bytes belong.
        let gap = if at < start {
            bytes.copy_within(at..start, at + (end - start));
            at
        } else if at > end {
            bytes.copy_within(end..at, start);
            at - (end - start)
        } else {
            start
        };
        splice(bytes, used, gap..gap + (end - start), [&self.head, self.body]);
    }
}

/// The offset behind `count` elements from offset `from` on.
fn skip(elements: &[u8], from: usize, count: usize) -> usize {
    let mut rest = &elements[from..];
    for _ in 0..count {
        take_bytes(&mut rest);
    }
    elements.len() - rest.len()
}

/// Applies an edit to the run in the first `used` bytes of `buffer`, and returns its new size. It
/// changes nothing and returns `None` unless that size is one of `sizes`, which must fit into the
/// buffer, and the result is a small collection with elements. It never changes a document.
#[inline]
pub fn edit_run(
    kind: Kind,
    (buffer, used): (&mut [u8], usize),
    (edit, hint): (&Edit<'_>, Hint),
    sizes: RangeInclusive<usize>,
) -> Option<usize> {
    if kind.is_buffer() {
        return None;
    }
    let mut elements = &buffer[..used];
    let len = take_number(&mut elements)? as usize;
    let head_bytes = used - elements.len();
    let rewrite = Rewrite::new(kind, len, elements, edit, hint);
    let (head, after) = (Number::new(rewrite.len as u64), rewrite.bytes_after(elements.len()));
    let is_small = rewrite.len > 0 && fits_packed(kind, rewrite.len, after);
    if !is_small || head.len() != head_bytes || !sizes.contains(&(head_bytes + after)) {
        return None;
    }
    let (old_head, elements) = buffer.split_at_mut(head_bytes);
    old_head.iter_mut().zip(&*head).for_each(|(old, new)| *old = *new);
    rewrite.apply(elements, used - head_bytes);
    Some(head_bytes + after)
}

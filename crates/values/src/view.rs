//! Reads collections, small and large alike.

use crate::edits::Found;
use crate::element::{Field, Member, field, is_below, member, name};
use crate::run::{find, put_number, take_number};
use crate::sequence::{LeafElements, Leaves, Sequence};
use crate::{Kind, Large};

/// A collection to be read.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    kind: Kind,
    source: Source<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Source<'a> {
    Packed { len: usize, elements: &'a [u8] },
    Large(&'a Large),
}

impl<'a> View<'a> {
    /// A collection without elements.
    pub fn empty(kind: Kind) -> View<'a> {
        View::of_elements(kind, 0, &[])
    }

    /// Reads a packed run.
    pub fn packed(kind: Kind, run: &'a [u8]) -> View<'a> {
        let mut elements = run;
        let len = take_number(&mut elements).unwrap_or(0) as usize;
        View::of_elements(kind, len, elements)
    }

    /// Reads a large collection.
    pub fn large(large: &'a Large) -> View<'a> {
        View { kind: large.kind(), source: Source::Large(large) }
    }

    pub(crate) fn of_elements(kind: Kind, len: usize, elements: &'a [u8]) -> View<'a> {
        View { kind, source: Source::Packed { len, elements } }
    }

    /// The large collection that is read; `None` for a packed one.
    pub fn as_large(self) -> Option<&'a Large> {
        match self.source {
            Source::Large(large) => Some(large),
            Source::Packed { .. } => None,
        }
    }

    /// Appends the packed run of a small collection, or of any document.
    pub fn write_run(self, out: &mut Vec<u8>) {
        let view = self.as_large().and_then(Large::document).unwrap_or(self);
        if let Source::Packed { len, elements } = view.source {
            put_number(out, len as u64);
            out.extend_from_slice(elements);
        }
    }

    /// Its type.
    pub fn kind(self) -> Kind {
        self.kind
    }

    /// Number of elements.
    pub fn len(self) -> usize {
        match self.source {
            Source::Packed { len, .. } => len,
            Source::Large(large) => match large.elements() {
                Some(elements) => elements.len(),
                None => large.document().map_or(0, View::len),
            },
        }
    }

    /// Whether there are none.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// All elements in order.
    pub fn iter(self) -> Iter<'a> {
        self.iter_from(0)
    }

    /// The elements from this place on.
    pub fn iter_from(self, place: usize) -> Iter<'a> {
        let (leaves, leaf, skipped) = self.leaf_from(place);
        let mut iter = Iter { leaf, leaves };
        (0..skipped).for_each(|_| iter.skip_one());
        iter
    }

    /// The leaf with this place, the place's index in it, and the leaves behind it.
    fn leaf_from(self, place: usize) -> (Option<Leaves<'a>>, LeafElements<'a>, usize) {
        match self.source {
            Source::Packed { len, elements } => {
                (None, LeafElements::new(elements, len), place.min(len))
            }
            Source::Large(large) => match large.elements() {
                Some(elements) => {
                    let (mut leaves, skipped) = elements.leaves_from(place);
                    let leaf = leaves.next().unwrap_or_default();
                    (Some(leaves), leaf, skipped)
                }
                None => match large.document() {
                    Some(document) => document.leaf_from(place),
                    None => (None, LeafElements::default(), 0),
                },
            },
        }
    }

    /// The elements before this place, the last one first.
    pub fn iter_back_from(self, place: usize) -> Back<'a> {
        Back { view: self, place: place.min(self.len()), leaf: Vec::new() }
    }

    /// The last `count` elements, the last one first. A single one needs no allocation.
    pub fn last(self, count: usize) -> impl Iterator<Item = &'a [u8]> {
        let single = self.len().checked_sub(1).filter(|_| count == 1).and_then(|at| self.get(at));
        let several = self.iter_back_from(self.len()).take(if count == 1 { 0 } else { count });
        single.into_iter().chain(several)
    }

    /// The element at this place.
    pub fn get(self, place: usize) -> Option<&'a [u8]> {
        self.iter_from(place).next()
    }

    /// The element with this name: a member of a set or sorted set, or a field of a hash.
    pub fn find(self, wanted: &[u8]) -> Option<&'a [u8]> {
        match self.source {
            Source::Packed { elements, .. } => Some(find(self.kind, elements, wanted)?.1.element),
            Source::Large(large) => large.named()?.find(wanted),
        }
    }

    /// Like [`View::find`], and returns where to change the element.
    #[inline]
    pub(crate) fn search(self, wanted: &[u8]) -> (Option<&'a [u8]>, Option<Found>) {
        match self.source {
            Source::Packed { elements, .. } => {
                let span = find(self.kind, elements, wanted).map(|(_, span)| span);
                let (from, to) =
                    span.map_or((elements.len(), elements.len()), |it| (it.from, it.to));
                (span.map(|span| span.element), Some(Found::Packed { from, to }))
            }
            Source::Large(large) => {
                let (element, position) =
                    large.named().map_or((None, None), |it| it.search(wanted));
                (element, position.map(Found::Leaf))
            }
        }
    }

    /// The elements by the hash of their names, if they are large and have names.
    fn named(self) -> Option<&'a Sequence> {
        match self.source {
            Source::Packed { .. } => None,
            Source::Large(large) => large.named(),
        }
    }

    /// The place of the element with this name, by the order of [`View::iter`].
    pub fn place_of(self, wanted: &[u8]) -> Option<usize> {
        match (self.source, self.named()) {
            (Source::Packed { elements, .. }, _) => Some(find(self.kind, elements, wanted)?.0),
            (Source::Large(large), Some(named)) if self.kind == Kind::Sorted => {
                let element = named.find(wanted)?;
                large.elements().map(|ordered| ordered.count_below(element))
            }
            (_, Some(named)) => named.place_of(wanted),
            (_, None) => self.iter().position(|element| name(self.kind, element) == wanted),
        }
    }

    /// Number of elements of a sorted set at its beginning for which `is_before` is true. It must
    /// be true for none behind one for which it is false.
    pub fn count_while(self, mut is_before: impl FnMut(&'a [u8]) -> bool) -> usize {
        match self.source {
            Source::Packed { .. } => self.iter().take_while(|element| is_before(element)).count(),
            Source::Large(large) => {
                large.elements().map_or(0, |elements| elements.count_while(&mut is_before))
            }
        }
    }

    /// Number of elements of a sorted set whose bytes are below `bound`: a score by
    /// [`score_bytes`](crate::score_bytes), alone or with a member behind it. Reads less than
    /// [`View::count_while`].
    pub fn count_below(self, bound: &[u8]) -> usize {
        match self.source {
            Source::Packed { .. } => self.count_while(|element| is_below(element, bound)),
            Source::Large(large) => {
                large.elements().map_or(0, |elements| elements.count_below(bound))
            }
        }
    }

    /// Visits about `count` elements of a set, sorted set or hash from `cursor` on, 0 at the start,
    /// and returns the next cursor, 0 at the end. Elements that are there all the time are visited
    /// at least once, whatever else changes between the calls. Cursors are below 2^52.
    pub fn scan(self, cursor: u64, count: usize, visit: &mut dyn FnMut(&'a [u8])) -> u64 {
        if let Some(named) = self.named() {
            return named.scan(cursor, count, visit);
        }
        self.iter().for_each(visit);
        0
    }

    /// A field of a hash.
    pub fn field(self, wanted: &[u8]) -> Option<Field<'a>> {
        self.find(wanted).map(field)
    }

    /// When the first of a hash's fields expires.
    pub fn first_deadline(self) -> Option<u64> {
        match self.source {
            Source::Packed { .. } => self.fields().filter_map(|field| field.deadline).min(),
            Source::Large(large) => large.deadlines().first(),
        }
    }

    /// Number of a hash's fields that have expired by `now`.
    pub fn expired_len(self, now: u64) -> usize {
        match self.source {
            Source::Packed { .. } => self.fields().filter(|field| field.is_expired(now)).count(),
            Source::Large(large) => large.deadlines().expired_len(now),
        }
    }

    /// The names of at most `most` of these.
    pub fn expired(self, now: u64, most: usize) -> Vec<&'a [u8]> {
        match self.source {
            Source::Packed { .. } => {
                let expired = self.fields().filter(|field| field.is_expired(now));
                expired.map(|field| field.name).take(most).collect()
            }
            Source::Large(large) => large.named().map_or_else(Vec::new, |fields| {
                large.deadlines().expired(fields, now).take(most).collect()
            }),
        }
    }

    /// All fields of a hash.
    pub fn fields(self) -> impl Iterator<Item = Field<'a>> + use<'a> {
        self.iter().map(field)
    }

    /// The score of a member of a sorted set.
    pub fn score(self, wanted: &[u8]) -> Option<f64> {
        self.find(wanted).map(|element| member(element).score)
    }

    /// The members of a sorted set from this place on.
    pub fn members_from(self, place: usize) -> impl Iterator<Item = Member<'a>> + use<'a> {
        self.iter_from(place).map(member)
    }
}

/// Elements in order.
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    leaf: LeafElements<'a>,
    leaves: Option<Leaves<'a>>,
}

impl Iter<'_> {
    fn skip_one(&mut self) {
        self.leaf.next();
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        if let Some(element) = self.leaf.next() {
            return Some(element);
        }
        self.leaf = self.leaves.as_mut()?.next()?;
        self.leaf.next()
    }
}

/// Elements in reverse order.
#[derive(Clone, Debug)]
pub struct Back<'a> {
    view: View<'a>,
    /// Number of elements before those in `leaf`.
    place: usize,
    /// What is left of one leaf.
    leaf: Vec<&'a [u8]>,
}

impl<'a> Iterator for Back<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        if self.leaf.is_empty() && self.place > 0 {
            let (_, leaf, index) = self.view.leaf_from(self.place - 1);
            self.leaf.reserve(index + 1);
            self.leaf.extend(leaf.take(index + 1));
            self.place -= self.leaf.len();
        }
        self.leaf.pop()
    }
}

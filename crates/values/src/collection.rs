//! A collection of any size that is being built or changed.

use crate::buffer::Buffer;
use crate::edits::{Edit, Hint, each_edit, many_puts};
use crate::run::{Number, Packed, fits_packed};
use crate::{Kind, Large, View};

/// A small or large collection. It becomes large when it outgrows the packed form.
#[derive(Clone, Debug)]
pub enum Collection {
    /// Packed.
    Small(Packed),
    /// With memory of its own.
    Large(Large),
}

impl Collection {
    /// An empty collection. `seed` decides the order of large sets and hashes.
    pub fn new(kind: Kind, seed: u64) -> Collection {
        match kind {
            Kind::Stream => Collection::Large(Large::new(Packed::new(kind), kind, seed)),
            Kind::List | Kind::Set | Kind::Sorted | Kind::Hash | Kind::Json | Kind::Bloom => {
                Collection::Small(Packed::new(kind))
            }
        }
    }

    /// A JSON document with this text. It keeps the buffer if it can; see [`adoption_bytes`].
    ///
    /// [`adoption_bytes`]: crate::adoption_bytes
    pub fn document(text: Vec<u8>) -> Collection {
        match would_be_small(Kind::Json, std::iter::once(&text[..])) {
            true => Collection::Small(Packed::of_text(text)),
            false => Collection::Large(Large::of_buffer(Kind::Json, Buffer::of_text(text))),
        }
    }

    /// Like [`Collection::document`], for the bytes of a Bloom filter.
    pub fn filter(bytes: Vec<u8>) -> Collection {
        Collection::Large(Large::of_buffer(Kind::Bloom, Buffer::of_text(bytes)))
    }

    /// A copy of what is read. A large one shares its memory until one of them changes.
    pub fn of(view: View<'_>) -> Collection {
        match view.as_large() {
            Some(large) => Collection::Large(large.clone()),
            None => {
                let mut run = Vec::new();
                view.write_run(&mut run);
                Collection::Small(Packed::from_run(view.kind(), &run))
            }
        }
    }

    /// A collection with these elements, as if each had been added by an [`Edit::Put`].
    pub fn from_elements(kind: Kind, elements: &[&[u8]], seed: u64) -> Collection {
        let mut new = Collection::new(kind, seed);
        new.put_all(elements, seed);
        new
    }

    /// Applies one change.
    pub fn apply(&mut self, edit: &Edit<'_>, seed: u64) {
        self.apply_with(edit, Hint::default(), seed);
    }

    /// Applies encoded edits, which were checked. The hint is for the first one.
    pub fn apply_all(&mut self, edits: &[u8], mut hint: Hint, seed: u64) {
        let kind = self.view().kind();
        match many_puts(kind, edits) {
            Some(elements) => self.put_all(&elements, seed),
            None => each_edit(kind, edits, |edit| {
                self.apply_with(edit, std::mem::take(&mut hint), seed);
            }),
        }
    }

    fn apply_with(&mut self, edit: &Edit<'_>, hint: Hint, seed: u64) {
        match self {
            Collection::Small(packed) => {
                packed.apply_with(edit, hint);
                if !packed.fits() {
                    let kind = packed.kind();
                    let packed = std::mem::replace(packed, Packed::new(kind));
                    *self = Collection::Large(Large::new(packed, kind, seed));
                }
            }
            Collection::Large(large) => large.apply_with(edit, hint),
        }
    }

    fn put_all(&mut self, elements: &[&[u8]], seed: u64) {
        // Each element that is added to a packed collection costs a search of all others, so one
        // that will be large is built as such.
        if let Collection::Small(packed) = self
            && packed.len() < elements.len()
            && !would_be_small(packed.kind(), elements.iter().copied())
        {
            let (kind, old) = (packed.kind(), packed.view().iter());
            let mut large = Large::new(Packed::new(kind), kind, seed);
            match packed.is_empty() {
                true => large.put_all(elements),
                false => large.put_all(&old.chain(elements.iter().copied()).collect::<Vec<_>>()),
            }
            // With repeated names it may be small after all.
            if !would_be_small(kind, large.view().iter()) {
                *self = Collection::Large(large);
                return;
            }
        }
        for (done, element) in elements.iter().enumerate() {
            if let Collection::Large(large) = self {
                return large.put_all(&elements[done..]);
            }
            self.apply(&Edit::Put(element), seed);
        }
    }

    /// Whether there are no elements. A stream without entries is not empty.
    pub fn is_empty(&self) -> bool {
        match self {
            Collection::Small(packed) => packed.is_empty(),
            Collection::Large(large) => large.is_empty(),
        }
    }

    /// Reads it.
    pub fn view(&self) -> View<'_> {
        match self {
            Collection::Small(packed) => packed.view(),
            Collection::Large(large) => large.view(),
        }
    }
}

/// Whether these elements would be a small collection.
fn would_be_small<'e>(kind: Kind, elements: impl Iterator<Item = &'e [u8]>) -> bool {
    let mut bytes = 0;
    elements.zip(1..).all(|(element, len)| {
        bytes += Number::new(element.len() as u64).len() + element.len();
        fits_packed(kind, len, bytes)
    })
}

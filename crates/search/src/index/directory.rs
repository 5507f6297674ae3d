//! Finds numbered things by a name that they store themselves.

use super::sorted::Sorted;
use super::walk::{Flow, Walk};

/// A name with four bytes that decide most comparisons without reading it.
#[derive(Clone, Copy)]
pub(super) struct Name<'a> {
    head: u32,
    text: &'a [u8],
}

impl<'a> Name<'a> {
    /// Orders by hash. Collisions are ordered by text, so they cannot make a lookup linear.
    pub(super) fn hashed(text: &'a [u8]) -> Self {
        Name { head: xxhash_rust::xxh3::xxh3_64(text) as u32, text }
    }

    /// Orders by text.
    pub(super) fn lexical(text: &'a [u8]) -> Self {
        let head = std::array::from_fn(|at| text.get(at).copied().unwrap_or(0));
        Name { head: u32::from_be_bytes(head), text }
    }

    #[inline]
    fn follows<'t>(self, number: u32, entry: &Entry, text_of: impl TextOf<'t>) -> bool {
        if entry.head == self.head {
            return (text_of(entry.number), entry.number) < (self.text, number);
        }
        entry.head < self.head
    }
}

/// Returns the name of a number in the directory.
pub(super) trait TextOf<'t>: Fn(u32) -> &'t [u8] + Copy {}
impl<'t, F: Fn(u32) -> &'t [u8] + Copy> TextOf<'t> for F {}

#[derive(Clone, Copy, Default)]
struct Entry {
    head: u32,
    number: u32,
}

/// Several numbers may have the same name. All names must be of the same kind.
#[derive(Default)]
pub(super) struct Directory(Sorted<Entry>);

impl Directory {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub(super) fn insert<'t>(&mut self, name: Name<'_>, number: u32, text_of: impl TextOf<'t>) {
        self.0.insert(Entry { head: name.head, number }, |it| name.follows(number, it, text_of));
    }

    pub(super) fn remove<'t>(&mut self, name: Name<'_>, number: u32, text_of: impl TextOf<'t>) {
        self.0.remove(|it| name.follows(number, it, text_of));
    }

    pub(super) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        self.0.compact(walk)
    }

    /// The numbers with this hashed name.
    pub(super) fn find<'t>(
        &self,
        name: Name<'_>,
        text_of: impl TextOf<'t>,
    ) -> impl Iterator<Item = u32> {
        let tail = self.0.tail_by_hash(name.head, |it| it.head, |it| name.follows(0, it, text_of));
        tail.take_while(move |it| it.head == name.head && text_of(it.number) == name.text)
            .map(|it| it.number)
    }

    /// The numbers whose lexical names begin with a prefix.
    pub(super) fn with_prefix<'t>(
        &self,
        prefix: &[u8],
        text_of: impl TextOf<'t>,
    ) -> impl Iterator<Item = u32> {
        let name = Name::lexical(prefix);
        let tail = self.0.tail(|it| name.follows(0, it, text_of));
        tail.map(|it| it.number).take_while(move |it| text_of(*it).starts_with(prefix))
    }
}

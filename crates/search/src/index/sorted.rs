//! A sorted sequence in chunks, whose order is defined by the caller.
//!
//! Unlike a `BTreeSet`, it knows its memory exactly and can order numbers by data that is stored
//! elsewhere. Unlike a hash table, it never moves all of its items at once.

use super::heap;
use super::limits::{CHUNK_ITEMS_MAX, GUESS_ITEMS};
use super::walk::{Flow, Walk};

struct Chunk<T> {
    /// A copy of the last item, so that a search reads only one chunk.
    last: T,
    items: Vec<T>,
}

/// Each method takes a function that returns true for the items before the position in question.
#[derive(Default)]
pub(crate) struct Sorted<T> {
    chunks: Vec<Chunk<T>>,
    len: usize,
    item_bytes: usize,
}

impl<T: Copy> Sorted<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        heap::buffer(&self.chunks) + self.item_bytes
    }

    fn locate(&self, is_before: impl Fn(&T) -> bool) -> (usize, usize) {
        let chunk = self.chunks.partition_point(|chunk| is_before(&chunk.last));
        (chunk, self.chunks.get(chunk).map_or(0, |it| it.items.partition_point(is_before)))
    }

    /// The items from a position to the end.
    pub(super) fn tail(&self, is_before: impl Fn(&T) -> bool) -> Tail<'_, T> {
        self.tail_at(self.locate(is_before))
    }

    /// Like [`Sorted::tail`], for items that are ordered by a hash first. Hashes are spread evenly,
    /// so a search that begins where this one should be has fewer cache misses.
    pub(super) fn tail_by_hash(
        &self,
        hash: u32,
        hash_of: impl Fn(&T) -> u32,
        is_before: impl Fn(&T) -> bool,
    ) -> Tail<'_, T> {
        let chunk = self.chunks.partition_point(|chunk| is_before(&chunk.last));
        let Some(Chunk { last, items }) = self.chunks.get(chunk) else { return Tail::of(&[]) };
        let low = self.chunks[..chunk].last().map_or(0, |previous| hash_of(&previous.last));
        let fraction = f64::from(hash - low) / (f64::from(hash_of(last) - low) + 1.0);
        let guess = (fraction * items.len() as f64) as usize;
        let from = guess.saturating_sub(GUESS_ITEMS);
        let to = (guess + GUESS_ITEMS).min(items.len() - 1);
        let (from, to) = match (is_before(&items[from]), is_before(&items[to])) {
            (false, _) => (0, from),
            (true, false) => (from, to),
            (true, true) => (to, items.len()),
        };
        self.tail_at((chunk, from + items[from..to].partition_point(is_before)))
    }

    fn tail_at(&self, (chunk, at): (usize, usize)) -> Tail<'_, T> {
        match self.chunks[chunk..].split_first() {
            Some((first, chunks)) => Tail { items: &first.items[at..], chunks },
            None => Tail::of(&[]),
        }
    }

    pub(super) fn insert(&mut self, item: T, is_before: impl Fn(&T) -> bool) {
        self.len += 1;
        let (mut chunk, mut at) = self.locate(is_before);
        if chunk == self.chunks.len() {
            match self.chunks.last().map(|last| last.items.len()) {
                Some(len) if len < CHUNK_ITEMS_MAX => (chunk, at) = (chunk - 1, len),
                _ => return self.add_chunk(chunk, vec![item]),
            }
        }
        let upper_half = self.edit(chunk, |items| {
            heap::insert(items, at, item);
            (items.len() > CHUNK_ITEMS_MAX).then(|| {
                let upper_half = items.split_off(CHUNK_ITEMS_MAX / 2);
                *items = items.to_vec();
                upper_half
            })
        });
        if let Some(items) = upper_half {
            self.add_chunk(chunk + 1, items);
        }
    }

    /// Removes the item at a position, which must not be the end.
    pub(super) fn remove(&mut self, is_before: impl Fn(&T) -> bool) {
        self.len -= 1;
        let (chunk, at) = self.locate(is_before);
        self.edit(chunk, |items| items.remove(at));
        if let [left, right, ..] = &self.chunks[chunk..]
            && left.items.len() + right.items.len() <= CHUNK_ITEMS_MAX / 2
        {
            let moved = self.edit(chunk + 1, std::mem::take);
            self.edit(chunk, |items| *items = [&items[..], &moved].concat());
        }
    }

    pub(super) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        walk.table(&mut self.chunks, |walk, chunk| {
            self.item_bytes -= heap::buffer(&chunk.items);
            walk.vec(&mut chunk.items);
            self.item_bytes += heap::buffer(&chunk.items);
            Flow::Continue(())
        })
    }

    fn add_chunk(&mut self, at: usize, items: Vec<T>) {
        self.item_bytes += heap::buffer(&items);
        heap::insert(&mut self.chunks, at, Chunk { last: items[items.len() - 1], items });
    }

    /// Changes a chunk, and drops it if it becomes empty.
    fn edit<R>(&mut self, at: usize, change: impl FnOnce(&mut Vec<T>) -> R) -> R {
        let chunk = &mut self.chunks[at];
        self.item_bytes -= heap::buffer(&chunk.items);
        let result = change(&mut chunk.items);
        heap::trim(&mut chunk.items);
        self.item_bytes += heap::buffer(&chunk.items);
        if let Some(last) = chunk.items.last() {
            chunk.last = *last;
        } else {
            self.chunks.remove(at);
            heap::trim(&mut self.chunks);
        }
        result
    }
}

/// The remaining items of a sequence, in order.
pub(crate) struct Tail<'a, T> {
    items: &'a [T],
    chunks: &'a [Chunk<T>],
}

impl<'a, T> Tail<'a, T> {
    pub(super) fn of(items: &'a [T]) -> Self {
        Tail { items, chunks: &[] }
    }
}

impl<T: Copy> Iterator for Tail<'_, T> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        if self.items.is_empty() {
            self.items = &self.chunks.split_off_first()?.items;
        }
        self.items.split_off_first().copied()
    }
}

//! Divides elements among leaves and leaves among chunks.

use std::borrow::Cow;
use std::sync::Arc;

use super::leaf::Leaf;
use super::{Below, Chunk, Entry, Order, chunk_size};
use crate::limits::CHUNK_ENTRIES_MAX;
use crate::run::spans;

/// Where something grows, which decides which parts stay full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Growth {
    /// At the beginning of the sequence: the last parts stay full.
    Front,
    /// Anywhere: all parts get equally much.
    Inside,
    /// At the end of the sequence: the first parts stay full.
    Back,
}

impl Growth {
    /// Sizes of the first part and of the others, for more than `max`.
    fn sizes(self, total: usize, max: usize) -> (usize, usize) {
        let parts = total.div_ceil(max).max(1);
        match self {
            Growth::Front => (total - (parts - 1) * max, max),
            Growth::Inside => (total.div_ceil(parts), total.div_ceil(parts)),
            Growth::Back => (max, max),
        }
    }
}

/// An element on its way into a leaf.
struct Item<'a> {
    mark: u64,
    from: usize,
    packed: &'a [u8],
}

/// Puts packed elements into new leaves. The last change began at offset `changed`.
pub(super) fn into_leaves(
    order: &Order,
    bytes: &[u8],
    changed: usize,
    mut growth: Growth,
) -> Vec<Entry> {
    let mut items = Vec::with_capacity(spans(bytes).count());
    items.extend(spans(bytes).map(|span| Item {
        mark: order.mark(span.element),
        from: span.from,
        packed: &bytes[span.from..span.to],
    }));
    let mut bytes = Cow::Borrowed(bytes);
    if order.is_hash() && !items.is_sorted_by_key(|item| item.mark) {
        items.sort_by_key(|item| item.mark);
        let sorted = Vec::with_capacity(bytes.len());
        bytes = Cow::Owned(items.iter().fold(sorted, |mut sorted, item| {
            sorted.extend_from_slice(item.packed);
            sorted
        }));
    }
    if order.is_hash() && growth == Growth::Back && items.last().is_none_or(|it| it.from < changed)
    {
        growth = Growth::Inside;
    }
    let max = order.leaf_bytes_for(bytes.len(), items.len());
    let (mut aim, others) = growth.sizes(bytes.len(), max);
    let (mut rest, mut start) = (items.as_slice(), 0);
    let mut leaves = Vec::new();
    while let Some(first) = rest.first() {
        let count = count_for_leaf(order, rest, aim);
        let (taken, behind) = rest.split_at(count);
        let end = start + taken.iter().map(|item| item.packed.len()).sum::<usize>();
        let below = Below::Leaf(Leaf::new(&[&bytes[start..end]]));
        leaves.push(Entry { mark: first.mark, len: count as u64, below });
        (rest, start, aim) = (behind, end, others);
    }
    leaves
}

/// How many of these elements make a leaf of about `aim` bytes: at least one.
fn count_for_leaf(order: &Order, items: &[Item<'_>], aim: usize) -> usize {
    let mut size = 0;
    let mut before = None;
    for (i, item) in items.iter().enumerate() {
        let is_full = size >= aim || !order.fits_leaf(size + item.packed.len(), i + 1);
        let must_join = order.is_hash() && before == Some(item.mark);
        if i > 0 && is_full && !must_join {
            return i;
        }
        size += item.packed.len();
        before = Some(item.mark);
    }
    items.len()
}

/// Moves entries that are too many for a chunk into new ones, which belong behind it.
pub(super) fn divide(chunk: &mut Chunk, growth: Growth) -> Vec<Entry> {
    if chunk.len() <= CHUNK_ENTRIES_MAX {
        return Vec::new();
    }
    let (first, others) = growth.sizes(chunk.len(), CHUNK_ENTRIES_MAX);
    let mut rest = chunk.split_off(first).into_iter().peekable();
    let mut chunks = Vec::new();
    while rest.peek().is_some() {
        let entries: Chunk = rest.by_ref().take(others).collect();
        chunks.push(Entry {
            mark: entries.first().map_or(0, |entry| entry.mark),
            len: entries.iter().map(|entry| entry.len).sum(),
            below: Below::Chunk(Arc::new(entries)),
        });
    }
    chunks
}

/// Spare entries of a chunk that grows.
const SPARE_ENTRIES: usize = CHUNK_ENTRIES_MAX / 8;

/// Inserts entries into a chunk, with little more memory than they need.
pub(super) fn insert(chunk: &mut Chunk, at: usize, entries: Vec<Entry>) {
    if chunk.capacity() - chunk.len() < entries.len() {
        let room = (chunk.len() + entries.len() + SPARE_ENTRIES).min(CHUNK_ENTRIES_MAX + 1);
        chunk.reserve_exact(room.max(chunk.len() + entries.len()) - chunk.len());
    }
    chunk.splice(at..at, entries);
}

/// Frees spare memory of a chunk that has much of it.
pub(super) fn trim(chunk: &mut Chunk) {
    if chunk.capacity() > chunk.len() + 2 * SPARE_ENTRIES + 1 {
        chunk.shrink_to(chunk.len() + SPARE_ENTRIES);
    }
}

/// Memory of new subtrees, of which only the uppermost chunk is new.
pub(super) fn new_size(entry: &Entry) -> usize {
    match &entry.below {
        Below::Leaf(leaf) => leaf.size(),
        Below::Chunk(chunk) => chunk_size(chunk),
    }
}

//! Collects a command's changes to a filter, so that they are stored and logged as one edit.

use super::filter::{ItemHash, Layer, Layers, contains};
use crate::engine::types::{Done, Refusal};
use std::collections::BTreeMap;
use values::Edits;

/// Copying and comparing this many bytes costs about as much as tracking one changed byte.
const BYTES_PER_CHANGE: usize = 32;
/// A copy is compared with the stored filter in pieces of this size.
const COMPARED_BYTES: usize = 8;

/// The sizes up to which a filter may grow.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) value_bytes: usize,
    /// A layer with more [`Layer::peak_bytes`] is refused as [`Refusal::Full`] and not allocated.
    pub(super) memory_bytes: usize,
}

/// A filter with changes that are not stored yet.
pub(super) struct Draft<'a> {
    stored: &'a [u8],
    layers: Layers,
    bounds: Bounds,
    /// The changed bytes before `tail_start`, by their offsets.
    changed: BTreeMap<usize, u8>,
    /// All bytes from `tail_start` on: new layers, and the last stored one if it may change a lot.
    tail: Vec<u8>,
    tail_start: usize,
}

impl<'a> Draft<'a> {
    /// Prepares for adding this many items. A missing filter has no bytes and no layers.
    pub(super) fn new(stored: &'a [u8], layers: Layers, items: usize, bounds: Bounds) -> Draft<'a> {
        let copied = layers.last().filter(|last| {
            items.saturating_mul(last.hashes as usize * BYTES_PER_CHANGE) >= last.end() - last.start
        });
        let tail_start = copied.map_or(stored.len(), |last| last.start);
        let tail = stored[tail_start..].to_vec();
        Draft { stored, layers, bounds, changed: BTreeMap::new(), tail, tail_start }
    }

    /// Appends an empty layer.
    pub(super) fn push(&mut self, layer: Layer) -> Done {
        if layer.peak_bytes(self.stored.len()) > self.bounds.memory_bytes {
            return Err(Refusal::Full);
        }
        self.tail.reserve_exact(layer.end() - layer.start);
        self.tail.extend_from_slice(layer.header().as_flattened());
        self.tail.resize(layer.end() - self.tail_start, 0);
        self.layers.push(layer);
        Ok(())
    }

    /// Adds an item to a filter that has a layer, and returns whether the item is new.
    pub(super) fn add(&mut self, item: &[u8]) -> Result<bool, Refusal> {
        let hash = ItemHash::of(item);
        if contains(&self.layers, hash, |at| self.byte(at)) {
            return Ok(false);
        }
        if let Some(full) = self.layers.last().filter(|last| last.items >= last.capacity) {
            self.push(full.next(self.bounds.value_bytes).map_err(Refusal::Other)?)?;
        }
        let last = self.layers.last_mut().expect("the caller has added the first layer");
        let old_count = last.items.to_le_bytes();
        last.items += 1;
        let last = *last;
        for (i, byte) in last.items.to_le_bytes().into_iter().enumerate() {
            if byte != old_count[i] {
                *self.byte_mut(last.start + i) = byte;
            }
        }
        last.positions(hash).for_each(|(at, mask)| *self.byte_mut(at) |= mask);
        Ok(true)
    }

    fn byte(&self, at: usize) -> u8 {
        match at.checked_sub(self.tail_start) {
            Some(at) => self.tail[at],
            None => *self.changed.get(&at).unwrap_or(&self.stored[at]),
        }
    }

    fn byte_mut(&mut self, at: usize) -> &mut u8 {
        match at.checked_sub(self.tail_start) {
            Some(at) => &mut self.tail[at],
            None => self.changed.entry(at).or_insert(self.stored[at]),
        }
    }

    /// The bytes of a filter that was missing.
    pub(super) fn into_filter(self) -> Vec<u8> {
        self.tail
    }

    /// The changes of a stored filter.
    pub(super) fn into_edits(self) -> Edits {
        let len = self.stored.len();
        let (copied, appended) = self.tail.split_at(len - self.tail_start);
        let bytes = self.changed.iter().map(|(at, byte)| (*at, std::slice::from_ref(byte)));
        let pieces = (self.tail_start..).step_by(COMPARED_BYTES).zip(copied.chunks(COMPARED_BYTES));
        let mut ranges = bytes
            .chain(pieces)
            .map(|(at, new)| (at..at + new.len(), new))
            .chain([(len..len, appended)])
            .filter(|(old, new)| self.stored[old.clone()] != **new)
            .peekable();
        let mut edits = Edits::new();
        if ranges.peek().is_some() {
            edits.replace_text(ranges);
        }
        edits
    }
}

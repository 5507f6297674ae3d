//! Collects a command's changes to a filter, so that they are stored and logged at once.

use super::filter::{ItemHash, Layer, Layers, contains};
use crate::engine::types::lookup::NameHasher;
use crate::engine::types::{Done, Refusal};
use crate::engine::{Full, Working};
use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;
use std::collections::HashMap;
use values::{Collection, Edits, TEXT_HEAD_BYTES};

/// Copying and comparing this many bytes costs about as much time and memory as tracking one
/// changed byte.
const BYTES_PER_CHANGE: usize = 32;
/// A copy is compared with the stored filter in pieces of this size.
const COMPARED_BYTES: usize = 8;

const _: () = assert!(VALUE_BYTES_MAX_RELAXED <= u32::MAX as usize, "offsets have 32 bits");

/// The sizes up to which a filter may grow.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) value_bytes: usize,
    /// The node could not store more, so a layer that needs more is refused before it is allocated.
    pub(super) memory_bytes: usize,
    /// The same for all layers together.
    pub(super) total_bytes: usize,
}

/// What a command stores.
pub(super) enum Change {
    /// A new filter, or one that has at least doubled. It was built in its final buffer.
    Whole(Collection),
    /// The reservation for the changes of the stored filter, and those changes.
    Part(Working, Edits),
}

/// A filter with changes that are not stored yet.
pub(super) struct Draft<'a> {
    stored: &'a [u8],
    layers: Layers,
    bounds: Bounds,
    /// The changed bytes before `tail_start`, by their offsets.
    changed: HashMap<u32, u8, NameHasher>,
    /// All bytes from `tail_start` on: new layers, and the last stored one if it may change a lot.
    tail: Vec<u8>,
    tail_start: usize,
    working: Working,
}

impl<'a> Draft<'a> {
    /// Prepares for adding this many items. A missing filter has no bytes and no layers.
    pub(super) fn new(
        (stored, layers): (&'a [u8], Layers),
        items: usize,
        bounds: Bounds,
        mut working: Working,
    ) -> Result<Draft<'a>, Full> {
        let (start, hashes) = layers.last().map_or((0, 0), |last| (last.start, last.hashes));
        let tracked_bytes = items.saturating_mul(hashes as usize * BYTES_PER_CHANGE);
        working.add(tracked_bytes.min(stored.len() - start))?;
        let tail_start = if tracked_bytes >= stored.len() - start { start } else { stored.len() };
        let tracked = if tail_start > start { items * hashes as usize + 1 } else { 0 };
        let changed = HashMap::with_capacity_and_hasher(tracked, NameHasher::default());
        let tail = stored[tail_start..].to_vec();
        Ok(Draft { stored, layers, bounds, changed, tail, tail_start, working })
    }

    /// Appends an empty layer.
    pub(super) fn push(&mut self, layer: Layer) -> Done {
        let is_whole = layer.replaces(self.stored.len());
        let new_bytes = layer.end() - if is_whole { 0 } else { self.stored.len() };
        if new_bytes > self.bounds.memory_bytes || layer.end() > self.bounds.total_bytes {
            return Err(Refusal::Oversized);
        }
        let start = if is_whole { 0 } else { self.tail_start };
        let capacity = layer.end() - start + TEXT_HEAD_BYTES;
        self.working.add(capacity)?;
        let mut tail = Vec::with_capacity(capacity);
        tail.extend_from_slice(&self.stored[start..self.tail_start]);
        let moved = self.changed.extract_if(|at, _| *at as usize >= start);
        moved.for_each(|(at, byte)| tail[at as usize - start] = byte);
        tail.extend_from_slice(&self.tail);
        tail.extend_from_slice(layer.header().as_flattened());
        tail.resize(layer.end() - start, 0);
        self.working.remove(self.tail.capacity());
        (self.tail, self.tail_start) = (tail, start);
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
            None => *self.changed.get(&(at as u32)).unwrap_or(&self.stored[at]),
        }
    }

    fn byte_mut(&mut self, at: usize) -> &mut u8 {
        match at.checked_sub(self.tail_start) {
            Some(at) => &mut self.tail[at],
            None => self.changed.entry(at as u32).or_insert(self.stored[at]),
        }
    }

    /// Returns the result. A whole filter is no longer reserved, since it will count as data.
    pub(super) fn finish(mut self) -> Result<Change, Full> {
        let len = self.stored.len();
        if self.layers.last().is_some_and(|last| last.replaces(len)) {
            return Ok(Change::Whole(Collection::filter(self.tail)));
        }
        let (copied, appended) = self.tail.split_at(len - self.tail_start);
        let mut changed = Vec::from_iter(self.changed);
        changed.sort_unstable_by_key(|(at, _)| *at);
        let bytes = changed.iter().map(|(at, byte)| (*at as usize, std::slice::from_ref(byte)));
        let pieces = (self.tail_start..).step_by(COMPARED_BYTES).zip(copied.chunks(COMPARED_BYTES));
        let mut ranges = bytes
            .chain(pieces)
            .map(|(at, new)| (at..at + new.len(), new))
            .chain([(len..len, appended)])
            .filter(|(old, new)| self.stored[old.clone()] != **new)
            .peekable();
        let mut edits = Edits::new();
        if ranges.peek().is_some() {
            edits.replace_text(ranges, |bytes| self.working.add(bytes))?;
        }
        Ok(Change::Part(self.working, edits))
    }
}

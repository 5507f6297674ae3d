//! Entries of neighbouring IDs in one piece of memory. An entry refers to its field names, so that
//! entries with the same names share them.

use super::Id;
use super::wire::{Fields, take_wide};
use crate::compaction::Compactor;
use crate::run::{put_bytes, put_number, take_bytes, take_number};
use crate::sequence::allocated;

/// Most entries of a block.
pub const BLOCK_ENTRIES_MAX: usize = 100;
/// Size from which on a block gets no more entries.
const BLOCK_BYTES_MAX: usize = 4096;
/// What a block uses beside names and entries.
const BLOCK_OVERHEAD: usize = size_of::<Block>() + 3 * size_of::<usize>();

/// Entries in order. `entries` has for each of them its size, the distance of its ID from that of
/// the block, the offset of its names, and its values.
#[derive(Clone, Debug, Default)]
pub(super) struct Block {
    /// At most the first entry's ID.
    id: Id,
    len: usize,
    names: Vec<u8>,
    entries: Vec<u8>,
}

/// An entry of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Its ID.
    pub id: Id,
    /// Its fields.
    pub fields: Fields<'a>,
}

impl Block {
    /// A block with its first entry.
    pub(super) fn new(entry: &Entry<'_>) -> Block {
        let mut block = Block { id: entry.id, ..Block::default() };
        block.push(entry);
        block
    }

    /// Number of entries.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Memory that it uses.
    pub(super) fn bytes(&self) -> usize {
        BLOCK_OVERHEAD + allocated(self.names.capacity()) + allocated(self.entries.capacity())
    }

    /// Whether an entry with these fields may be added.
    pub(super) fn has_space(&self, fields: &Fields<'_>) -> bool {
        let bytes = self.names.len() + self.entries.len() + fields.values.len();
        self.len < BLOCK_ENTRIES_MAX && bytes < BLOCK_BYTES_MAX
    }

    /// Adds an entry behind the last one.
    pub(super) fn push(&mut self, entry: &Entry<'_>) {
        let names = self.names_at(&entry.fields);
        let mut head = Vec::with_capacity(24);
        put_number(&mut head, entry.id.ms - self.id.ms);
        put_number(&mut head, entry.id.seq - self.first_seq(entry.id.ms));
        put_number(&mut head, names as u64);
        let values = entry.fields.values;
        put_number(&mut self.entries, (head.len() + values.len()) as u64);
        self.entries.extend_from_slice(&head);
        self.entries.extend_from_slice(values);
        self.len += 1;
    }

    /// Offset of these names, which are added if no entry has them.
    fn names_at(&mut self, fields: &Fields<'_>) -> usize {
        let mut rest = self.names.as_slice();
        while !rest.is_empty() {
            let at = self.names.len() - rest.len();
            let (len, names) = (take_number(&mut rest), take_bytes(&mut rest));
            if len == Some(fields.len as u64) && names == Some(fields.names) {
                return at;
            }
        }
        let at = self.names.len();
        put_number(&mut self.names, fields.len as u64);
        put_bytes(&mut self.names, fields.names);
        at
    }

    /// What the number of an ID with these milliseconds is counted from.
    fn first_seq(&self, ms: u64) -> u64 {
        if ms == self.id.ms { self.id.seq } else { 0 }
    }

    /// Gives back memory that was reserved for more entries.
    pub(super) fn shrink(&mut self) {
        // The allocator keeps a buffer that `shrink_to_fit` makes less than half smaller.
        for buffer in [&mut self.names, &mut self.entries] {
            if allocated(buffer.len()) < allocated(buffer.capacity()) {
                *buffer = buffer.as_slice().to_vec();
            }
        }
    }

    pub(super) fn compact(&mut self, compactor: &mut Compactor) {
        compactor.visit_vec(&mut self.names);
        compactor.visit_vec(&mut self.entries);
    }

    /// The entries in order.
    pub(super) fn iter(&self) -> Entries<'_> {
        Entries { block: self, rest: &self.entries }
    }

    /// Removes the oldest entries.
    pub(super) fn trim(&mut self, count: usize) {
        let mut entries = self.iter();
        let skipped = entries.by_ref().take(count).count();
        let end = self.entries.len() - entries.rest.len();
        self.entries.drain(..end);
        self.removed(skipped);
    }

    /// Removes an entry, and returns whether it was there.
    pub(super) fn remove(&mut self, id: Id) -> bool {
        let mut entries = self.iter();
        loop {
            let at = self.entries.len() - entries.rest.len();
            match entries.next() {
                Some(entry) if entry.id == id => {
                    let end = self.entries.len() - entries.rest.len();
                    self.entries.drain(at..end);
                    self.removed(1);
                    return true;
                }
                Some(entry) if entry.id < id => {}
                _ => return false,
            }
        }
    }

    /// Packs the block again once most of its memory is unused.
    fn removed(&mut self, count: usize) {
        self.len -= count;
        if self.len > 0 && self.entries.len() < self.entries.capacity() / 4 {
            let mut packed = Block { id: self.id, ..Block::default() };
            self.iter().for_each(|entry| packed.push(&entry));
            packed.shrink();
            *self = packed;
        }
    }
}

/// The entries of a block in order.
#[derive(Clone, Debug)]
pub(super) struct Entries<'a> {
    block: &'a Block,
    rest: &'a [u8],
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        let mut entry = take_bytes(&mut self.rest)?;
        let ms = self.block.id.ms + take_wide(&mut entry)?;
        let seq = self.block.first_seq(ms) + take_wide(&mut entry)?;
        let names = take_number(&mut entry)? as usize;
        let mut names = self.block.names.get(names..)?;
        let (len, names) = (take_number(&mut names)? as usize, take_bytes(&mut names)?);
        Some(Entry { id: Id { ms, seq }, fields: Fields { len, names, values: entry } })
    }
}

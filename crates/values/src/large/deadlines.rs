//! The deadlines of a large hash's fields in order, so that nobody has to look at all its fields.

use crate::element::{FIELD_DEADLINE_MAX, Field, field};
use crate::sequence::{HASH_BITS, Order, Sequence};

/// An entry for each field that has a deadline. Most hashes have none. Fields with the same
/// deadline and the same hash have equal entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deadlines(Option<Box<Sequence>>);

/// A deadline and the hash of a field's name, as one big-endian number.
type Entry = [u8; ENTRY_BYTES];

const DEADLINE_BITS: u32 = FIELD_DEADLINE_MAX.count_ones();
const ENTRY_BYTES: usize = (DEADLINE_BITS + HASH_BITS).div_ceil(8) as usize;
/// The unused low bits of an entry that is extended to 128 bits.
const UNUSED_BITS: u32 = u128::BITS - DEADLINE_BITS - HASH_BITS;

fn entry(deadline: u64, hash: u64) -> Entry {
    let number = (u128::from(deadline) << HASH_BITS | u128::from(hash)) << UNUSED_BITS;
    let mut entry = [0; ENTRY_BYTES];
    entry.copy_from_slice(&number.to_be_bytes()[..ENTRY_BYTES]);
    entry
}

/// Returns the deadline and the hash.
fn parts(entry: &[u8]) -> (u64, u64) {
    let mut bytes = [0; size_of::<u128>()];
    bytes[..ENTRY_BYTES].copy_from_slice(entry);
    let number = u128::from_be_bytes(bytes) >> UNUSED_BITS;
    ((number >> HASH_BITS) as u64, number as u64 & ((1 << HASH_BITS) - 1))
}

impl Deadlines {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Changes the deadline of the field with this name among `fields`.
    pub(super) fn change(
        &mut self,
        fields: &Sequence,
        name: &[u8],
        old: Option<u64>,
        new: Option<u64>,
    ) {
        if old == new {
            return;
        }
        let hash = fields.hash_of(name);
        if let (Some(entries), Some(old)) = (&mut self.0, old) {
            entries.remove_sorted(&entry(old, hash));
        }
        if let Some(new) = new {
            self.entries_mut().insert_sorted(&entry(new, hash));
        }
        if self.0.as_ref().is_some_and(|entries| entries.len() == 0) {
            self.0 = None;
        }
    }

    /// Adds the deadlines of fields that are new among `fields`.
    pub(super) fn add_all<'f>(&mut self, fields: &Sequence, new: impl Iterator<Item = Field<'f>>) {
        let entry_of = |field: Field<'_>| Some(entry(field.deadline?, fields.hash_of(field.name)));
        let entries: Vec<Entry> = new.filter_map(entry_of).collect();
        if !entries.is_empty() {
            let mut entries: Vec<&[u8]> = entries.iter().map(Entry::as_slice).collect();
            self.entries_mut().insert_all_sorted(&mut entries);
        }
    }

    fn entries_mut(&mut self) -> &mut Sequence {
        self.0.get_or_insert_with(|| Box::new(Sequence::new(Order::Bytes)))
    }

    /// The earliest one.
    pub(crate) fn first(&self) -> Option<u64> {
        self.iter().next().map(|(deadline, _)| deadline)
    }

    /// Number of fields that have expired by `now`.
    pub(crate) fn expired_len(&self, now: u64) -> usize {
        self.0.as_ref().map_or(0, |entries| match now < FIELD_DEADLINE_MAX {
            true => entries.count_below(&entry(now + 1, 0)),
            false => entries.len(),
        })
    }

    /// The names of those among `fields`, the earliest first.
    pub(crate) fn expired<'a>(
        &'a self,
        fields: &'a Sequence,
        now: u64,
    ) -> impl Iterator<Item = &'a [u8]> {
        let mut previous = None;
        let expired = self.iter().take_while(move |(deadline, _)| *deadline <= now);
        let distinct = expired.filter(move |entry| previous.replace(*entry) != Some(*entry));
        distinct.flat_map(move |(deadline, hash)| {
            let is_it = move |field: &Field<'_>| {
                field.deadline == Some(deadline) && fields.hash_of(field.name) == hash
            };
            fields.leaf_of(hash).map(field).filter(is_it).map(|field| field.name)
        })
    }

    fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().flat_map(|entries| entries.leaves_from(0).0).flatten().map(parts)
    }

    pub(super) fn sequence_mut(&mut self) -> &mut Option<Box<Sequence>> {
        &mut self.0
    }

    /// Memory in use.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |entries| size_of::<Sequence>() + entries.bytes())
    }

    /// See [`Large::free_some`](super::Large::free_some).
    pub(super) fn free_some(&mut self, parts: &mut usize) -> bool {
        self.0.as_mut().is_some_and(|entries| entries.free_some(parts))
    }

    #[cfg(test)]
    pub(super) fn check(&self) {
        if let Some(entries) = &self.0 {
            entries.check();
        }
    }
}

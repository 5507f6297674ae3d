//! A compressed string in a segment: `dictionary | plain length | zstd frame`, and the table in
//! which a shard finds the dictionary by that number.

use crate::engine::compression::{Decoder, Encoder};
use std::sync::Arc;

/// The bytes before the frame.
pub(in crate::engine) const HEADER_BYTES: usize = 3;

/// A compressed string, valid only under the lock.
#[derive(Clone, Copy, Debug)]
pub struct Compressed<'a> {
    stored: &'a [u8],
    decoder: &'a Decoder,
}

impl Compressed<'_> {
    /// The length of the string.
    #[inline]
    pub(in crate::engine) fn len(self) -> usize {
        plain_len(self.stored)
    }

    /// The string. This is the only place that decompresses a value.
    #[cold]
    #[inline(never)]
    pub fn unpack(self) -> Vec<u8> {
        self.decoder.decompress(&self.stored[HEADER_BYTES..], self.len())
    }

    /// Identifies the value while its shard is locked.
    pub(super) fn address(self) -> usize {
        self.stored.as_ptr().addr()
    }

    pub(super) fn decoder(&self) -> &Decoder {
        self.decoder
    }
}

/// The length of the string that is stored as these bytes.
#[inline]
pub(super) fn plain_len(stored: &[u8]) -> usize {
    u16::from_le_bytes([stored[1], stored[2]]).into()
}

/// The dictionaries that a shard's values use, and the totals of those values.
#[derive(Debug, Default)]
pub(super) struct DictionaryTable {
    /// Each dictionary with the number of its values. It is dropped with the last one.
    slots: Vec<Option<(Arc<Decoder>, u64)>>,
    items: u64,
    plain_bytes: u64,
    stored_bytes: u64,
}

impl DictionaryTable {
    /// The value that is stored as these bytes.
    pub(super) fn view<'a>(&'a self, stored: &'a [u8]) -> Compressed<'a> {
        let slot = self.slots[usize::from(stored[0])].as_ref();
        Compressed { stored, decoder: &slot.expect("a value keeps its dictionary").0 }
    }

    /// Appends the stored form of a value to `out`. Returns false if the table has no place for the
    /// dictionary.
    pub(super) fn encode(&self, encoder: &Encoder, value: &[u8], out: &mut Vec<u8>) -> bool {
        let is_same = |slot: &Option<(Arc<Decoder>, u64)>| {
            slot.as_ref().is_some_and(|(decoder, _)| Arc::ptr_eq(decoder, encoder.decoder()))
        };
        let slot = self.slots.iter().position(is_same);
        let slot = slot.or_else(|| self.slots.iter().position(Option::is_none));
        let numbers = (u8::try_from(slot.unwrap_or(self.slots.len())), u16::try_from(value.len()));
        let (Ok(slot), Ok(len)) = numbers else { return false };
        out.push(slot);
        out.extend_from_slice(&len.to_le_bytes());
        encoder.compress(value, out)
    }

    /// Counts a value. `decoder` is its dictionary, unless the value is a copy of a counted one.
    pub(super) fn add(&mut self, stored: &[u8], decoder: Option<&Arc<Decoder>>) {
        let at = usize::from(stored[0]);
        self.slots.resize(self.slots.len().max(at + 1), None);
        let new = || (decoder.expect("a copy has a counted original").clone(), 0);
        self.slots[at].get_or_insert_with(new).1 += 1;
        self.items += 1;
        self.plain_bytes += plain_len(stored) as u64;
        self.stored_bytes += stored.len() as u64;
    }

    /// Stops counting the value that begins with `header` and has `len` bytes.
    #[cold]
    pub(super) fn remove(&mut self, header: [u8; HEADER_BYTES], len: usize) {
        self.slots[usize::from(header[0])].take_if(|(_, count)| {
            *count -= 1;
            *count == 0
        });
        self.items -= 1;
        self.plain_bytes -= plain_len(&header) as u64;
        self.stored_bytes -= len as u64;
    }

    /// The number of compressed values.
    #[inline]
    pub(super) fn items(&self) -> u64 {
        self.items
    }

    /// How much more memory they would take uncompressed.
    pub(super) fn saved_bytes(&self) -> u64 {
        self.plain_bytes.saturating_sub(self.stored_bytes)
    }

    pub(super) fn decoders(&self) -> impl Iterator<Item = &Decoder> {
        self.slots.iter().flatten().map(|(decoder, _)| &**decoder)
    }
}

//! The codes of one vector field, stored without gaps.

use super::code::{HEADER_BYTES, encode};
use super::kernel::prefetch;
use super::limits::{CHUNK_BYTES_MAX, PREFETCH_BYTES_MAX};
use crate::index::{Column, Flow, Walk, heap};

/// A row is the number of its document, followed by the code.
const OWNER_BYTES: usize = size_of::<u32>();

#[derive(Clone, Copy, Default)]
struct Place {
    chunk: u32,
    offset: u32,
}

/// The last row fills the place of a removed one. Queries go by document number, so such a move
/// hides nothing from them.
pub(crate) struct Vectors {
    row_bytes: usize,
    places: Column<Place>,
    /// All but the last are full, and none is empty.
    chunks: Vec<Vec<u8>>,
}

impl Vectors {
    pub(crate) fn new(dimensions: usize) -> Vectors {
        let row_bytes = OWNER_BYTES + HEADER_BYTES + dimensions;
        Vectors { row_bytes, places: Column::default(), chunks: Vec::new() }
    }

    fn chunk_bytes(&self) -> usize {
        (CHUNK_BYTES_MAX / self.row_bytes).max(1) * self.row_bytes
    }

    pub(crate) fn bytes(&self) -> usize {
        let rows = self.chunks.split_last().map_or(0, |(last, full)| {
            heap::buffer(last) + full.len() * heap::allocation(self.chunk_bytes())
        });
        rows + heap::buffer(&self.chunks) + self.places.bytes()
    }

    /// The bits of the documents in a page that have a vector.
    pub(crate) fn present(&self, page: usize) -> u64 {
        self.places.used(page)
    }

    #[inline]
    pub(crate) fn code(&self, document: u32) -> Option<&[u8]> {
        let Place { chunk, offset } = *self.places.get(document)?;
        Some(&self.chunks[chunk as usize][offset as usize..][OWNER_BYTES..self.row_bytes])
    }

    #[inline]
    pub(crate) fn prefetch(&self, document: u32) {
        if let Some(code) = self.code(document) {
            prefetch(&code[..code.len().min(PREFETCH_BYTES_MAX)]);
        }
    }

    fn row_mut(&mut self, place: Place) -> &mut [u8] {
        &mut self.chunks[place.chunk as usize][place.offset as usize..][..self.row_bytes]
    }

    /// Stores a document's vector. With an empty one, queries always read the document.
    pub(crate) fn set(&mut self, document: u32, vector: &[f64]) {
        let place = self.places.get(document).copied().unwrap_or_else(|| self.append());
        self.places.set(document, place);
        let (owner, code) = self.row_mut(place).split_at_mut(OWNER_BYTES);
        owner.copy_from_slice(&document.to_ne_bytes());
        encode(vector, code);
    }

    fn append(&mut self) -> Place {
        let full = self.chunk_bytes();
        if self.chunks.last().is_none_or(|last| last.len() == full) {
            self.chunks.push(Vec::new());
        }
        let chunk = self.chunks.len() - 1;
        let rows = &mut self.chunks[chunk];
        let offset = rows.len();
        if offset == rows.capacity() {
            rows.reserve_exact(offset.clamp(self.row_bytes, full - offset));
        }
        rows.resize(offset + self.row_bytes, 0);
        Place { chunk: chunk as u32, offset: offset as u32 }
    }

    pub(crate) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        walk.parts(2, |walk, part| match part {
            0 => self.places.compact(walk),
            _ => walk.table(&mut self.chunks, |walk, rows| {
                walk.vec(rows);
                Flow::Continue(())
            }),
        })
    }

    pub(crate) fn remove(&mut self, document: u32) {
        let (Some(hole), Some(rows)) = (self.places.take(document), self.chunks.last_mut()) else {
            return;
        };
        let last = rows.split_off(rows.len() - self.row_bytes);
        heap::trim(rows);
        self.chunks.pop_if(|rows| rows.is_empty());
        heap::trim(&mut self.chunks);
        let owner = u32::from_ne_bytes(last.as_chunks().0[0]);
        if owner != document {
            self.row_mut(hole).copy_from_slice(&last);
            self.places.set(owner, hole);
        }
    }
}

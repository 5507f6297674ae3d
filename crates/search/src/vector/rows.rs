//! Rows of one length, in chunks without gaps.

use crate::index::{Flow, Walk, heap};

/// Where a row is.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Place {
    chunk: u32,
    row: u32,
}

pub(super) struct Rows {
    row_bytes: usize,
    chunk_rows: usize,
    /// All but the last are full, and none is empty.
    chunks: Vec<Vec<u8>>,
}

impl Rows {
    pub(super) fn new(row_bytes: usize, chunk_rows: usize) -> Rows {
        Rows { row_bytes, chunk_rows, chunks: Vec::new() }
    }

    /// Empty rows of another length, which get the same places if they change in the same way.
    pub(super) fn parallel(&self, row_bytes: usize) -> Rows {
        Rows::new(row_bytes, self.chunk_rows)
    }

    pub(super) fn len(&self) -> usize {
        let last = self.chunks.split_last();
        last.map_or(0, |(last, full)| full.len() * self.chunk_rows + last.len() / self.row_bytes)
    }

    pub(super) fn bytes(&self) -> usize {
        let rows = self.chunks.split_last().map_or(0, |(last, full)| {
            heap::buffer(last) + full.len() * heap::allocation(self.chunk_rows * self.row_bytes)
        });
        rows + heap::buffer(&self.chunks)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.chunks.iter().flat_map(|rows| rows.chunks_exact(self.row_bytes))
    }

    #[inline(always)]
    pub(super) fn get(&self, Place { chunk, row }: Place) -> &[u8] {
        &self.chunks[chunk as usize][row as usize * self.row_bytes..][..self.row_bytes]
    }

    pub(super) fn get_mut(&mut self, Place { chunk, row }: Place) -> &mut [u8] {
        &mut self.chunks[chunk as usize][row as usize * self.row_bytes..][..self.row_bytes]
    }

    /// Appends a row of zeros.
    pub(super) fn push(&mut self) -> Place {
        let full = self.chunk_rows * self.row_bytes;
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
        Place { chunk: chunk as u32, row: (offset / self.row_bytes) as u32 }
    }

    /// Removes a row. The last one takes its place, and is returned unless it is the same.
    pub(super) fn swap_remove(&mut self, hole: Place) -> Option<&[u8]> {
        let rows = self.chunks.last_mut()?;
        let last = rows.split_off(rows.len() - self.row_bytes);
        let row = (rows.len() / self.row_bytes) as u32;
        heap::trim(rows);
        let is_last = hole == Place { chunk: self.chunks.len() as u32 - 1, row };
        self.chunks.pop_if(|rows| rows.is_empty());
        heap::trim(&mut self.chunks);
        if is_last {
            return None;
        }
        self.get_mut(hole).copy_from_slice(&last);
        Some(self.get(hole))
    }

    pub(super) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        walk.table(&mut self.chunks, |walk, rows| {
            walk.vec(rows);
            Flow::Continue(())
        })
    }
}

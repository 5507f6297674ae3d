//! A queue of rows that knows its size. It consists of chunks, so that neither growing nor
//! emptying it moves or frees much memory at once.

use std::collections::VecDeque;

use crate::limits::CHUNK_ROWS;
use crate::partial::Row;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rows {
    /// None of them is empty.
    chunks: VecDeque<VecDeque<Row>>,
    len: usize,
    bytes: usize,
}

impl Rows {
    pub(crate) fn push(&mut self, row: Row) {
        self.len += 1;
        self.bytes += row.bytes();
        match self.chunks.back_mut().filter(|chunk| chunk.len() < CHUNK_ROWS) {
            Some(chunk) => chunk.push_back(row),
            None => self.chunks.push_back([row].into()),
        }
    }

    pub(crate) fn append(&mut self, mut other: Rows) {
        self.chunks.append(&mut other.chunks);
        (self.len, self.bytes) = (self.len + other.len, self.bytes + other.bytes);
    }

    pub(crate) fn pop(&mut self) -> Option<Row> {
        let chunk = self.chunks.front_mut()?;
        let row = chunk.pop_front()?;
        if chunk.is_empty() {
            self.chunks.pop_front();
        }
        self.len -= 1;
        self.bytes -= row.bytes();
        Some(row)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Row> {
        self.chunks.iter().flatten()
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

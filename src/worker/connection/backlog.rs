//! Input that was read before it could be executed. Without it, a client that writes a whole
//! pipeline before it reads the first reply would block forever. Knows neither commands nor
//! sockets.

use crate::limits::READ_BYTES;
use std::collections::VecDeque;

/// Bytes in the order of their arrival. Memory is allocated and freed in pieces.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pieces: VecDeque<Vec<u8>>,
    /// Number of bytes of the first piece that were removed.
    taken: usize,
    len: usize,
}

impl Backlog {
    /// Number of bytes.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no bytes.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds bytes, at most [`READ_BYTES`], at the end.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        self.len += bytes.len();
        match self.pieces.back_mut() {
            Some(last) if last.len() + bytes.len() <= READ_BYTES => last.extend_from_slice(bytes),
            _ => self.pieces.push_back(bytes.to_vec()),
        }
    }

    /// Moves as many bytes from the front as fit into `into`, and returns their number.
    pub(crate) fn take(&mut self, into: &mut [u8]) -> usize {
        let mut filled = 0;
        while let Some(first) = self.pieces.front() {
            let left = &first[self.taken..];
            let n = left.len().min(into.len() - filled);
            into[filled..filled + n].copy_from_slice(&left[..n]);
            filled += n;
            if n < left.len() {
                self.taken += n;
                break;
            }
            self.taken = 0;
            self.pieces.pop_front();
        }
        self.len -= filled;
        filled
    }
}

#[cfg(test)]
mod tests {
    use super::Backlog;
    use crate::limits::READ_BYTES;

    #[test]
    fn bytes_come_out_as_they_went_in() {
        let mut backlog = Backlog::default();
        let all: Vec<u8> = (0..3 * READ_BYTES).map(|i| (i % 251) as u8).collect();
        let mut left = &all[..];
        for len in [1, 10, 5000, READ_BYTES, 0, 7].into_iter().cycle() {
            let (piece, rest) = left.split_at(len.min(left.len()));
            backlog.push(piece);
            left = rest;
            if left.is_empty() {
                break;
            }
        }
        assert_eq!(backlog.len(), all.len());
        let (mut got, mut into) = (Vec::new(), vec![0; READ_BYTES]);
        for len in [3, 0, 40_000, READ_BYTES].into_iter().cycle() {
            let n = backlog.take(&mut into[..len]);
            got.extend_from_slice(&into[..n]);
            if backlog.is_empty() {
                break;
            }
        }
        assert!(got == all && backlog.pieces.is_empty());
    }
}

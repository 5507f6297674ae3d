//! Parts of a long answer that are complete: full buffers, and large values by reference.

use bytes::Bytes;
use std::collections::VecDeque;
use std::io::IoSlice;

/// Pieces in the order in which they are sent.
#[derive(Debug, Default)]
pub(super) struct Full {
    pieces: VecDeque<Piece>,
    len: usize,
    own_len: usize,
}

#[derive(Debug)]
struct Piece {
    bytes: Bytes,
    origin: Origin,
}

#[derive(Clone, Copy, Debug)]
enum Origin {
    /// Small bytes of the output, the first of which is at `position`.
    Own { position: u64 },
    /// The large value with this number.
    Value { number: u64 },
}

impl Full {
    /// Number of bytes.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Number of those that are the output's own.
    #[inline]
    pub(super) fn own_len(&self) -> usize {
        self.own_len
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn push_own(&mut self, bytes: Bytes, position: u64) {
        self.own_len += bytes.len();
        self.push(bytes, Origin::Own { position });
    }

    pub(super) fn push_value(&mut self, bytes: Bytes, number: u64) {
        self.push(bytes, Origin::Value { number });
    }

    fn push(&mut self, bytes: Bytes, origin: Origin) {
        if !bytes.is_empty() {
            self.len += bytes.len();
            self.pieces.push_back(Piece { bytes, origin });
        }
    }

    /// The pieces in order, each with whether it is a large value.
    pub(super) fn pieces(&self) -> impl Iterator<Item = (&Bytes, bool)> {
        self.pieces.iter().map(|it| (&it.bytes, matches!(it.origin, Origin::Value { .. })))
    }

    /// Fills `into` with the next pieces and returns their number.
    pub(super) fn slices<'a>(&'a self, into: &mut [IoSlice<'a>]) -> usize {
        let pieces = self.pieces.iter().zip(into);
        pieces.map(|(piece, slot)| *slot = IoSlice::new(&piece.bytes)).count()
    }

    /// Drops up to `n` bytes that were sent, and returns how many there were.
    pub(super) fn advance(&mut self, n: usize) -> usize {
        let mut left = n.min(self.len);
        let sent = left;
        while left > 0
            && let Some(first) = self.pieces.front_mut()
        {
            let now = left.min(first.bytes.len());
            first.bytes = first.bytes.slice(now..);
            if let Origin::Own { position } = &mut first.origin {
                self.own_len -= now;
                *position += now as u64;
            }
            left -= now;
            if first.bytes.is_empty() {
                self.pieces.pop_front();
            }
        }
        self.len -= sent;
        sent
    }

    /// Removes small bytes from this position on, and large values from this number on.
    pub(super) fn rollback(&mut self, from: u64, values_from: u64) {
        while let Some(mut last) = self.pieces.pop_back() {
            let old = last.bytes.len();
            match last.origin {
                Origin::Own { position } => {
                    last.bytes.truncate(from.saturating_sub(position) as usize);
                    self.own_len -= old - last.bytes.len();
                }
                Origin::Value { number } if number >= values_from => last.bytes.clear(),
                Origin::Value { .. } => {}
            }
            self.len -= old - last.bytes.len();
            if !last.bytes.is_empty() {
                self.pieces.push_back(last);
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::limits::OUTPUT_PIECE_BYTES;
    use crate::resp::Output;
    use bytes::Bytes;

    /// Small and large pieces until several buffers were full, and what they come to.
    fn long(seed: usize, pieces: usize) -> (Output, Vec<u8>) {
        let (mut out, mut all) = (Output::new(), Vec::new());
        add(&mut out, &mut all, seed, pieces);
        (out, all)
    }

    fn add(out: &mut Output, all: &mut Vec<u8>, seed: usize, pieces: usize) {
        for i in seed..seed + pieces {
            let bytes = vec![(i % 251) as u8; 1 + i * 7919 % 20_000];
            all.extend_from_slice(&bytes);
            if i % 5 == 0 { out.splice(Bytes::from(bytes)) } else { out.raw(&bytes) }
        }
    }

    fn taken(mut out: Output) -> Vec<u8> {
        let mut all = Vec::new();
        out.move_to(&mut all);
        assert_eq!((out.len(), out.copied_bytes()), (0, 0));
        all
    }

    #[test]
    fn long_answers_come_out_as_they_went_in() {
        let (out, all) = long(1, 400);
        assert!(out.len() == all.len() && all.len() > 5 * OUTPUT_PIECE_BYTES);
        assert!(taken(out) == all);
        // Sent in steps while more is written.
        let (mut out, mut all) = long(7, 200);
        for (i, step) in [1, 100_000, 7, 1_000_000, 300_001].into_iter().enumerate() {
            out.advance(step);
            all.drain(..step);
            add(&mut out, &mut all, 1000 * i, 50);
        }
        assert!(taken(out) == all);
    }

    #[test]
    fn what_was_set_aside_is_rolled_back_too() {
        for before in [0, 1, 5, 40, 41, 90, 200] {
            let (mut out, mut all) = long(3, before);
            let mark = out.mark();
            let len = all.len();
            add(&mut out, &mut all, 11, 150);
            out.rollback(mark);
            all.truncate(len);
            assert_eq!(out.len(), len, "{before}");
            add(&mut out, &mut all, 5, 60);
            assert!(taken(out) == all, "{before}");
        }
    }
}

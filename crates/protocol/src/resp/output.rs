//! Bytes to be sent to a client: replies in order, large values by reference. Knows neither the
//! protocol nor the socket.

mod full;

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Bytes;
use full::Full;

use crate::limits;

/// One buffer for small replies, and large values that are sent from where they are. A buffer that
/// has grown large is set aside whole and a new one begun, so that a long answer is neither copied
/// nor held twice. Positions in the stream of small bytes count from the output's creation, so that
/// sent bytes can be dropped at any time.
#[derive(Debug, Default)]
pub struct Output {
    /// Full buffers and what was between them, to be sent before the rest.
    full: Full,
    /// Small bytes; those before `sent` have been sent.
    pub(super) buffer: Vec<u8>,
    sent: usize,
    /// Position of the first byte of `buffer`.
    base: u64,
    /// Large values in order.
    splices: VecDeque<Splice>,
    /// Bytes of the first splice that have been sent.
    splice_sent: usize,
    /// Bytes of all splices that have not been sent.
    splice_bytes: usize,
    /// Number of large values that were ever appended.
    spliced: u64,
    /// Consecutive uses that needed little of the buffer.
    small_uses: u32,
}

/// A large value, to be sent before the small byte at `position`.
#[derive(Debug)]
struct Splice {
    position: u64,
    /// Number of large values that were appended before.
    number: u64,
    bytes: Bytes,
}

/// A position in an [`Output`] to roll back to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    position: u64,
    spliced: u64,
}

impl Output {
    /// Creates an empty output, which allocates no memory.
    pub fn new() -> Output {
        Output::default()
    }

    /// Number of bytes to be sent.
    #[inline]
    pub fn len(&self) -> usize {
        self.buffer.len() - self.sent + self.splice_bytes + self.full.len()
    }

    /// How many pending bytes were copied, as opposed to values held by reference.
    #[inline]
    pub fn copied_bytes(&self) -> usize {
        self.buffer.len() - self.sent + self.full.own_len()
    }

    /// Whether there is nothing to send.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.buffer.len() == self.sent && self.splices.is_empty() && self.full.is_empty()
    }

    /// Memory held, values by reference included.
    pub fn held_bytes(&self) -> usize {
        self.buffer.capacity() + self.splice_bytes + self.full.len()
    }

    /// Memory held without values by reference.
    pub fn own_bytes(&self) -> usize {
        self.buffer.capacity() + self.full.own_len()
    }

    /// The pending bytes that exist only here: those that were copied, and values that were built
    /// for a reply.
    pub fn unshared_bytes(&self) -> usize {
        let earlier = self.full.pieces().filter_map(|(bytes, is_value)| is_value.then_some(bytes));
        let values = earlier.chain(self.splices.iter().map(|splice| &splice.bytes));
        self.copied_bytes() + values.filter(|it| it.is_unique()).map(Bytes::len).sum::<usize>()
    }

    /// Everything to be sent, if it is one piece: for write(2).
    #[inline]
    pub fn as_one(&self) -> Option<&[u8]> {
        let is_one = self.splices.is_empty() && self.full.is_empty();
        is_one.then(|| &self.buffer[self.sent..])
    }

    /// Fills `into` with the next pieces to be sent and returns their number, for writev(2).
    pub fn slices<'a>(&'a self, into: &mut [IoSlice<'a>]) -> usize {
        let mut count = self.full.slices(into);
        let mut from = self.sent;
        let mut skip = self.splice_sent;
        for splice in &self.splices {
            let to = (splice.position - self.base) as usize;
            for piece in [&self.buffer[from..to], &splice.bytes[skip..]] {
                if piece.is_empty() {
                    continue;
                }
                let Some(slot) = into.get_mut(count) else { return count };
                *slot = IoSlice::new(piece);
                count += 1;
            }
            (from, skip) = (to, 0);
        }
        if from < self.buffer.len()
            && let Some(slot) = into.get_mut(count)
        {
            *slot = IoSlice::new(&self.buffer[from..]);
            count += 1;
        }
        count
    }

    /// Moves all bytes to the end of `into`, for replies that are needed as plain bytes.
    pub fn move_to(&mut self, into: &mut Vec<u8>) {
        into.reserve(self.len());
        while !self.is_empty() {
            let mut slices = [IoSlice::new(&[]); limits::OUTPUT_SLICES_MAX];
            let count = self.slices(&mut slices);
            let pieces = &slices[..count];
            let moved = pieces.iter().map(|piece| piece.len()).sum();
            pieces.iter().for_each(|piece| into.extend_from_slice(piece));
            self.advance(moved);
        }
    }

    /// Like [`Output::move_to`], but returns the large values instead of copying them, each with
    /// the position in `into` where it belongs.
    pub fn split_off_values(&mut self, into: &mut Vec<u8>) -> Vec<(usize, Bytes)> {
        self.set_aside();
        let mut values = Vec::new();
        for (bytes, is_value) in self.full.pieces() {
            match is_value {
                true => values.push((into.len(), bytes.clone())),
                false => into.extend_from_slice(bytes),
            }
        }
        self.clear();
        values
    }

    /// Drops the first `n` bytes after they were sent.
    ///
    /// # Panics
    /// When there are fewer.
    pub fn advance(&mut self, mut n: usize) {
        assert!(n <= self.len(), "more bytes were sent than there are");
        n -= self.full.advance(n);
        while let Some(splice) = self.splices.front() {
            let small = (splice.position - self.base) as usize - self.sent;
            if n < small {
                break;
            }
            self.sent += small;
            n -= small;
            let large = splice.bytes.len() - self.splice_sent;
            if n < large {
                self.splice_sent += n;
                self.splice_bytes -= n;
                return;
            }
            n -= large;
            self.splice_bytes -= large;
            self.splice_sent = 0;
            self.splices.pop_front();
        }
        self.sent += n;
        if self.is_empty() {
            self.clear();
        } else if self.sent >= limits::OUTPUT_KEPT_BYTES_MAX && self.sent >= self.buffer.len() / 2 {
            self.drop_sent();
        }
    }

    /// Drops everything. A buffer that grew is kept while it is still needed now and then.
    pub fn clear(&mut self) {
        let capacity = self.buffer.capacity();
        if capacity > limits::OUTPUT_KEPT_BYTES_MAX {
            let small = self.buffer.len() < capacity / 4;
            self.small_uses = if small { self.small_uses + 1 } else { 0 };
        }
        self.full = Full::default();
        self.base += self.buffer.len() as u64;
        self.buffer.clear();
        self.sent = 0;
        self.splices.clear();
        self.splice_sent = 0;
        self.splice_bytes = 0;
        if self.small_uses > limits::OUTPUT_SMALL_USES_MAX {
            self.buffer.shrink_to(limits::OUTPUT_KEPT_BYTES_MAX);
            self.splices.shrink_to(0);
            self.small_uses = 0;
        }
    }

    /// Releases all memory if there is nothing to send, for idle connections.
    pub fn release(&mut self) {
        if self.is_empty() {
            self.clear();
            self.buffer = Vec::new();
            self.splices = VecDeque::new();
        }
    }

    /// Appends an already encoded reply.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.reserve(bytes.len());
        self.buffer.extend_from_slice(bytes);
    }

    /// Makes space for small bytes.
    #[inline]
    pub(super) fn reserve(&mut self, more: usize) {
        if self.buffer.capacity() - self.buffer.len() < more {
            self.grow(more);
        }
    }

    #[cold]
    fn grow(&mut self, more: usize) {
        if self.buffer.len() >= limits::OUTPUT_PIECE_BYTES {
            self.set_aside();
            self.buffer.reserve_exact(more.max(limits::OUTPUT_PIECE_BYTES));
        }
        self.buffer.reserve(more);
    }

    /// Begins a new buffer, and keeps the full one with the large values in it.
    fn set_aside(&mut self) {
        let small = Bytes::from(std::mem::take(&mut self.buffer));
        let mut from = self.sent;
        for splice in self.splices.drain(..) {
            let to = (splice.position - self.base) as usize;
            self.full.push_own(small.slice(from..to), self.base + from as u64);
            let unsent = splice.bytes.slice(std::mem::take(&mut self.splice_sent)..);
            self.full.push_value(unsent, splice.number);
            from = to;
        }
        self.full.push_own(small.slice(from..), self.base + from as u64);
        self.base += small.len() as u64;
        (self.sent, self.splice_bytes) = (0, 0);
    }

    /// Appends a large value by reference.
    pub fn splice(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.splice_bytes += bytes.len();
            let position = self.base + self.buffer.len() as u64;
            self.splices.push_back(Splice { position, number: self.spliced, bytes });
            self.spliced += 1;
        }
    }

    /// The current end of the output.
    pub fn mark(&self) -> Mark {
        Mark { position: self.base + self.buffer.len() as u64, spliced: self.spliced }
    }

    /// Removes everything appended since `mark`. Nothing may have been sent in between.
    pub fn rollback(&mut self, mark: Mark) {
        while let Some(splice) = self.splices.pop_back_if(|last| last.number >= mark.spliced) {
            self.splice_bytes -= splice.bytes.len();
        }
        self.spliced = mark.spliced;
        if mark.position < self.base {
            self.full.rollback(mark.position, mark.spliced);
            self.buffer.clear();
            self.base = mark.position;
        } else {
            self.buffer.truncate((mark.position - self.base) as usize);
        }
    }

    /// Moves unsent bytes to the front of the buffer. Called when at least half of it was sent, so
    /// that each byte moves once on average.
    fn drop_sent(&mut self) {
        self.buffer.drain(..self.sent);
        self.base += self.sent as u64;
        self.sent = 0;
        if self.buffer.capacity() / 4 >= self.buffer.len().max(limits::OUTPUT_KEPT_BYTES_MAX) {
            self.buffer.shrink_to(2 * self.buffer.len());
        }
    }
}

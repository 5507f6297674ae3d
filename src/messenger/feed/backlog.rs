//! The entries of a feed that its receiver has not acknowledged. Does no I/O.

use crate::limits::MESSAGES_QUEUE_BYTES_MAX;
use bytes::BufMut;
use std::collections::VecDeque;

/// Encoded entries. A position counts the bytes of all earlier entries, including dropped ones.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    entries: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The position of the first entry.
    start: u64,
    acknowledged: u64,
    /// Whether a task sends the entries.
    pub(super) is_sending: bool,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn end(&self) -> u64 {
        self.start + self.bytes as u64
    }

    /// Whether the receiver has all entries, or knows that it has missed some.
    pub(super) fn is_acknowledged(&self) -> bool {
        self.acknowledged == self.end()
    }

    /// Adds an entry. Returns false if there are too many, in which case all are dropped.
    pub(super) fn push(&mut self, entry: Vec<u8>) -> bool {
        self.bytes += entry.len();
        self.entries.push_back(entry);
        let fits = self.bytes <= MESSAGES_QUEUE_BYTES_MAX;
        if !fits {
            self.clear();
        }
        fits
    }

    /// Drops all entries. The next segment shows the receiver the gap.
    pub(super) fn clear(&mut self) {
        (self.start, self.bytes, self.entries) = (self.end(), 0, VecDeque::new());
    }

    /// Removes the entries before a position.
    pub(super) fn acknowledge(&mut self, position: u64) {
        self.acknowledged = position;
        while self.start < position
            && let Some(entry) = self.entries.pop_front()
        {
            self.start += entry.len() as u64;
            self.bytes -= entry.len();
        }
    }

    /// Appends a segment that ends with the entry that reaches `bytes`, and returns the position
    /// after it.
    pub(super) fn put_segment(&self, id: u64, bytes: usize, out: &mut Vec<u8>) -> u64 {
        out.put_u64_le(id);
        out.put_u64_le(self.start);
        let head = out.len();
        for entry in &self.entries {
            out.extend_from_slice(entry);
            if out.len() - head >= bytes {
                break;
            }
        }
        self.start + (out.len() - head) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::{Backlog, MESSAGES_QUEUE_BYTES_MAX};

    /// The start, entries and end of the next segment.
    fn segment(backlog: &Backlog, bytes: usize) -> (u8, Vec<u8>, u64) {
        let mut out = Vec::new();
        let end = backlog.put_segment(9, bytes, &mut out);
        (out[8], out[16..].to_vec(), end)
    }

    #[test]
    fn entries_are_repeated_until_they_are_acknowledged() {
        let mut backlog = Backlog::default();
        assert!(backlog.push(b"ab".into()) && backlog.push(b"cde".into()));
        assert_eq!(segment(&backlog, 1), (0, b"ab".into(), 2));
        assert_eq!(segment(&backlog, 100), (0, b"abcde".into(), 5));
        backlog.acknowledge(2);
        assert_eq!(segment(&backlog, 100), (2, b"cde".into(), 5));
        assert!(!backlog.is_acknowledged());
        backlog.acknowledge(5);
        assert!(backlog.is_acknowledged() && backlog.bytes() == 0);
    }

    #[test]
    fn dropped_entries_leave_a_gap_that_must_be_acknowledged() {
        let mut backlog = Backlog::default();
        assert!(backlog.push(b"ab".into()) && !backlog.push(vec![0; MESSAGES_QUEUE_BYTES_MAX]));
        // The call that was on its way.
        backlog.acknowledge(2);
        assert!(!backlog.is_acknowledged());
        let (_, entries, end) = segment(&backlog, 100);
        assert_eq!((entries.len(), end), (0, MESSAGES_QUEUE_BYTES_MAX as u64 + 2));
        backlog.acknowledge(end);
        assert!(backlog.is_acknowledged());
    }
}

//! Keeps the newest pieces of this node's log in memory so that they can be sent again. Pieces are
//! shared with their other users and indexed by group and sequence number. One backlog serves all
//! groups. Knows neither the receivers nor the contents of records.

use crate::record::Seq;
use crate::record::select::FrameParts;
use crate::slot::{GROUPS_WITH_PINNED, Group};
use std::collections::VecDeque;
use std::sync::Arc;

/// Number of a group's newest ranges that are searched linearly.
const RECENT_RANGES: usize = 8;

/// A piece of the log as the engine made it.
pub trait Piece {
    /// A large value: shared and cheap to clone.
    type Value: Clone + AsRef<[u8]>;

    /// Bytes of memory that the piece retains.
    fn bytes(&self) -> usize;

    /// The piece's range of records for each group in it.
    fn marks(&self) -> &[Mark];

    /// Its frames, in order.
    fn frames(&self) -> impl Iterator<Item = FrameParts<'_, Self::Value>>;
}

/// The records of one group in a piece: all from `first` to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The group.
    pub group: Group,
    /// The first record.
    pub first: Seq,
    /// The last record, inclusive.
    pub last: Seq,
}

/// The newest pieces of a log. Every piece has a number, one more than the one before it.
#[derive(Debug)]
pub struct Backlog<P> {
    pieces: VecDeque<Kept<P>>,
    /// The number of the first piece kept.
    start: u64,
    bytes_pushed: u64,
    bytes_dropped: u64,
    bytes_max: u64,
    places: Box<[VecDeque<RecordRange>]>,
}

#[derive(Debug)]
struct Kept<P> {
    piece: P,
    bytes_before: u64,
}

/// Where records of a group are.
#[derive(Clone, Copy, Debug)]
struct RecordRange {
    first: Seq,
    last: Seq,
    piece: u64,
}

impl<T: Piece> Piece for Arc<T> {
    type Value = T::Value;

    fn bytes(&self) -> usize {
        (**self).bytes()
    }

    fn marks(&self) -> &[Mark] {
        (**self).marks()
    }

    fn frames(&self) -> impl Iterator<Item = FrameParts<'_, T::Value>> {
        (**self).frames()
    }
}

impl<P: Piece> Backlog<P> {
    /// Creates an empty backlog that keeps up to `bytes_max`, or one piece if that is larger.
    pub fn new(bytes_max: u64) -> Backlog<P> {
        Backlog {
            pieces: VecDeque::new(),
            start: 0,
            bytes_pushed: 0,
            bytes_dropped: 0,
            bytes_max,
            places: (0..GROUPS_WITH_PINNED).map(|_| VecDeque::new()).collect(),
        }
    }

    /// Adds the newest piece, and returns those evicted to make space, oldest first.
    pub fn push(&mut self, piece: P) -> Vec<P> {
        let number = self.end();
        for mark in piece.marks() {
            let places = &mut self.places[usize::from(mark.group.number())];
            if places.back().is_some_and(|place| place.last.next() != mark.first) {
                places.clear();
            }
            places.push_back(RecordRange { first: mark.first, last: mark.last, piece: number });
        }
        let bytes_before = self.bytes_pushed;
        self.bytes_pushed += piece.bytes() as u64;
        self.pieces.push_back(Kept { piece, bytes_before });
        let mut dropped = Vec::new();
        while self.bytes() > self.bytes_max && self.pieces.len() > 1 {
            dropped.extend(self.drop_oldest());
        }
        dropped
    }

    /// Removes the oldest piece.
    pub fn drop_oldest(&mut self) -> Option<P> {
        let dropped = self.pieces.pop_front()?.piece;
        for mark in dropped.marks() {
            let places = &mut self.places[usize::from(mark.group.number())];
            while places.front().is_some_and(|place| place.piece <= self.start) {
                places.pop_front();
            }
        }
        self.start += 1;
        self.bytes_dropped += dropped.bytes() as u64;
        Some(dropped)
    }

    /// The number of the oldest piece there is; [`Backlog::end`] without one.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The number of the next piece to come.
    pub fn end(&self) -> u64 {
        self.start + self.pieces.len() as u64
    }

    /// The piece with this number.
    pub fn get(&self, number: u64) -> Option<&P> {
        let at = usize::try_from(number.checked_sub(self.start)?).ok()?;
        self.pieces.get(at).map(|kept| &kept.piece)
    }

    /// The piece that holds this record of the group, if it and all later records are available.
    pub fn find(&self, group: Group, seq: Seq) -> Option<u64> {
        let places = &self.places[usize::from(group.number())];
        // Most searches are for recent records. Each step of a binary search misses the cache.
        let recent = places.iter().rev().take(RECENT_RANGES).position(|place| place.last < seq);
        let at = match recent {
            Some(newer) => places.len() - newer,
            None => places.partition_point(|place| place.last < seq),
        };
        places.get(at).filter(|place| place.first <= seq).map(|place| place.piece)
    }

    /// Removes the group's records from the index, because its log restarts.
    pub fn forget(&mut self, group: Group) {
        self.places[usize::from(group.number())].clear();
    }

    /// Memory of the pieces.
    pub fn bytes(&self) -> u64 {
        self.bytes_pushed - self.bytes_dropped
    }

    /// Memory of the pieces from this one on.
    pub fn bytes_from(&self, number: u64) -> u64 {
        let at = usize::try_from(number.saturating_sub(self.start)).unwrap_or(usize::MAX);
        self.pieces.get(at).map_or(0, |kept| self.bytes_pushed - kept.bytes_before)
    }

    /// Most memory it keeps.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }
}

//! Keeps the newest pieces of this node's log in memory so that they can be sent again. Pieces are
//! shared with their other users and indexed by group and sequence number. One backlog serves all
//! groups. Knows neither the receivers nor the contents of records.
//!
//! The *window* holds the newest pieces without gaps. A piece that leaves it is *retained* until
//! each of its groups has released it, so a lagging group retains only the pieces that it is in.

use super::Flows;
use crate::group_set::GroupSet;
use crate::record::Seq;
use crate::record::select::FrameParts;
use crate::slot::{GROUPS_WITH_PINNED, Group};
use std::collections::{BTreeMap, VecDeque};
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

    /// Like [`Piece::frames`], but may leave out frames without records of these flows.
    fn frames_of(&self, _flows: Flows) -> impl Iterator<Item = FrameParts<'_, Self::Value>> {
        self.frames()
    }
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
    /// The number of the first piece of the window.
    start: u64,
    bytes_pushed: u64,
    bytes_dropped: u64,
    bytes_max: u64,
    places: Box<[VecDeque<RecordRange>]>,
    /// Pieces before the window, each with the number of entries in `places` that refer to it.
    retained: BTreeMap<u64, (P, usize)>,
    retained_bytes: u64,
    /// The groups with retained records. May include others.
    retained_groups: GroupSet,
    largest_retained: u64,
}

#[derive(Debug)]
struct Kept<P> {
    piece: P,
    bytes_before: u64,
    flows: Flows,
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

    fn frames_of(&self, flows: Flows) -> impl Iterator<Item = FrameParts<'_, T::Value>> {
        (**self).frames_of(flows)
    }
}

impl<P: Piece> Backlog<P> {
    /// Creates an empty backlog with a window of `bytes_max`.
    pub fn new(bytes_max: u64) -> Backlog<P> {
        Backlog {
            pieces: VecDeque::new(),
            start: 0,
            bytes_pushed: 0,
            bytes_dropped: 0,
            bytes_max,
            places: (0..GROUPS_WITH_PINNED).map(|_| VecDeque::new()).collect(),
            retained: BTreeMap::new(),
            retained_bytes: 0,
            retained_groups: GroupSet::default(),
            largest_retained: 0,
        }
    }

    /// Adds the newest piece. Call [`Backlog::trim`] afterwards.
    pub fn push(&mut self, piece: P) {
        self.push_needed(piece, |_| true);
    }

    /// Like [`Backlog::push`], but forgets the groups whose records will never be sent.
    pub(super) fn push_needed(&mut self, piece: P, is_needed: impl Fn(Group) -> bool) {
        let number = self.end();
        for mark in piece.marks() {
            if !is_needed(mark.group) {
                self.forget(mark.group);
                continue;
            }
            let index = usize::from(mark.group.number());
            if self.places[index].back().is_some_and(|place| place.last.next() != mark.first) {
                self.forget(mark.group);
            }
            let place = RecordRange { first: mark.first, last: mark.last, piece: number };
            self.places[index].push_back(place);
        }
        let bytes_before = self.bytes_pushed;
        self.bytes_pushed += piece.bytes() as u64;
        let flows = piece.marks().iter().map(|mark| mark.group).collect();
        self.pieces.push_back(Kept { piece, bytes_before, flows });
    }

    /// Retains the oldest pieces of the window until it is within its limit.
    pub fn trim(&mut self) {
        while self.bytes() > self.bytes_max
            && let Some((number, piece)) = self.pop_oldest()
        {
            let groups: GroupSet = piece.marks().iter().map(|mark| mark.group).collect();
            let references = groups.iter().map(|group| {
                let places = &self.places[usize::from(group.number())];
                let first = places.partition_point(|place| place.piece < number);
                places.range(first..).take_while(|place| place.piece == number).count()
            });
            let references: usize = references.sum();
            if references > 0 {
                self.retained_groups = self.retained_groups.union(&groups);
                self.retained_bytes += piece.bytes() as u64;
                self.largest_retained = self.largest_retained.max(piece.bytes() as u64);
                self.retained.insert(number, (piece, references));
            }
        }
    }

    /// Frees the window's oldest piece, and the earlier records of its groups.
    pub fn drop_oldest(&mut self) {
        let Some((number, piece)) = self.pop_oldest() else { return };
        for mark in piece.marks() {
            self.unindex(mark.group, |place| place.piece <= number);
        }
    }

    /// Frees the group's retained records up to `last`.
    pub fn release(&mut self, group: Group, last: Seq) {
        let start = self.start;
        self.unindex(group, |place| place.piece < start && place.last <= last);
        if self.places[usize::from(group.number())].front().is_none_or(|it| it.piece >= start) {
            self.retained_groups.remove(group);
        }
    }

    fn pop_oldest(&mut self) -> Option<(u64, P)> {
        let piece = self.pieces.pop_front()?.piece;
        self.start += 1;
        self.bytes_dropped += piece.bytes() as u64;
        Some((self.start - 1, piece))
    }

    /// Removes the group's oldest ranges, and the retained pieces to which no others refer.
    fn unindex(&mut self, group: Group, removes: impl Fn(&RecordRange) -> bool) {
        let places = &mut self.places[usize::from(group.number())];
        while let Some(place) = places.front().copied().filter(&removes) {
            places.pop_front();
            let Some((piece, references)) = self.retained.get_mut(&place.piece) else { continue };
            *references -= 1;
            if *references == 0 {
                self.retained_bytes -= piece.bytes() as u64;
                self.retained.remove(&place.piece);
                self.largest_retained = self.largest_retained.min(self.retained_bytes);
            }
        }
    }

    /// The groups with retained records. May include others.
    pub fn retained_groups(&self) -> &GroupSet {
        &self.retained_groups
    }

    /// Memory of the retained pieces.
    pub fn retained_bytes(&self) -> u64 {
        self.retained_bytes
    }

    /// Memory of the retained pieces that have a selected range of records.
    pub fn retained_bytes_of(&self, selects: impl Fn(&Mark) -> bool) -> u64 {
        let pieces = self.retained.values().map(|(piece, _)| piece);
        pieces.filter(|it| it.marks().iter().any(&selects)).map(|it| it.bytes() as u64).sum()
    }

    /// An upper bound for the memory of the largest retained piece.
    pub fn largest_retained(&self) -> u64 {
        self.largest_retained
    }

    /// The oldest retained piece, if all but the largest take more than `bytes_max`.
    pub fn oldest_beyond(&self, bytes_max: u64) -> Option<&P> {
        let (piece, _) = self.retained.values().next()?;
        (self.retained_bytes - self.largest_retained > bytes_max).then_some(piece)
    }

    /// The first piece with at least this number, retained or not, and its number.
    pub fn next_from(&self, number: u64) -> Option<(u64, &P)> {
        let retained = self.retained.range(number..).next().map(|(at, (piece, _))| (*at, piece));
        let number = number.max(self.start);
        retained.or_else(|| Some((number, self.get(number)?)))
    }

    /// Like [`Backlog::next_from`], but skips pieces without records of these flows.
    pub fn next_of(&self, flows: Flows, number: u64) -> Option<(u64, &P)> {
        let mut retained = self.retained.range(number..).map(|(at, (piece, _))| (*at, piece));
        let has_records = |piece: &P| piece.marks().iter().any(|mark| flows.contains(mark.group));
        retained.find(|(_, piece)| has_records(piece)).or_else(|| {
            let first = number.clamp(self.start, self.end());
            let mut window = (first..).zip(self.pieces.range((first - self.start) as usize..));
            window
                .find(|(_, kept)| kept.flows.intersects(flows))
                .map(|(at, kept)| (at, &kept.piece))
        })
    }

    /// The number of the window's oldest piece; [`Backlog::end`] without one.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The number of the next piece to come.
    pub fn end(&self) -> u64 {
        self.start + self.pieces.len() as u64
    }

    /// The window's piece with this number.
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
        self.unindex(group, |_| true);
    }

    /// Memory of the window.
    pub fn bytes(&self) -> u64 {
        self.bytes_pushed - self.bytes_dropped
    }

    /// Memory of the window from this piece on.
    pub fn bytes_from(&self, number: u64) -> u64 {
        let at = usize::try_from(number.saturating_sub(self.start)).unwrap_or(usize::MAX);
        self.pieces.get(at).map_or(0, |kept| self.bytes_pushed - kept.bytes_before)
    }

    /// Most memory of the window.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::{Backlog, FrameParts, Group, Mark, Piece, Seq};

    impl Piece for [Mark; 2] {
        type Value = Vec<u8>;

        fn bytes(&self) -> usize {
            1
        }

        fn marks(&self) -> &[Mark] {
            self
        }

        fn frames(&self) -> impl Iterator<Item = FrameParts<'_, Vec<u8>>> {
            std::iter::empty()
        }
    }

    #[test]
    fn a_skipped_group_also_loses_its_earlier_records() {
        let groups @ [led, deposed] = [1, 2].map(|number| Group::new(number).unwrap());
        let piece = |seq| groups.map(|group| Mark { group, first: Seq(seq), last: Seq(seq) });
        let mut backlog = Backlog::new(100);
        backlog.push(piece(1));
        // The new primary reuses sequence number 1 for another record.
        backlog.push_needed(piece(1), |group| group == led);
        backlog.push(piece(2));
        let found = |group| [1, 2].map(|seq| backlog.find(group, Seq(seq)));
        assert_eq!((found(led), found(deposed)), ([Some(1), Some(2)], [None, Some(2)]));
    }
}

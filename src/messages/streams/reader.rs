//! Decides what a stream receives next. A reader has only positions: the messages are the mirror's.

use super::log::Log;
use super::mirror::{Followed, Mirror};
use super::{Entry, GapReason, Position};
use crate::limits::streams::{READER_BYTES_MAX, READER_LAG_MS_MAX, UNAVAILABLE_MS_MAX};
use bytes::Bytes;

/// A message or a gap in one channel of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The channel.
    pub channel: Bytes,
    /// What has happened in it.
    pub entry: Entry,
}

/// The positions of a stream.
#[derive(Debug)]
pub(super) struct Reader {
    cursors: Box<[Cursor]>,
    /// The channel whose turn it is.
    turn: usize,
    /// The mirror's round when the stream was opened. Earlier polls may have returned less than
    /// its client has seen on another node.
    round: u64,
    opened: u64,
}

#[derive(Debug)]
struct Cursor {
    channel: Bytes,
    /// `None` for a stream that starts at the newest entry, until that is known.
    position: Option<Position>,
    /// The number of the newest entry when reading began. A replay up to it does not count as lag.
    live_from: Option<u64>,
}

impl Reader {
    /// Starts to read channels that were just attached to the mirror, after the ID `last` if any.
    pub(super) fn new(mirror: &Mirror, names: Vec<Bytes>, last: Option<&[u8]>, now: u64) -> Reader {
        let mut positions = last.into_iter().flat_map(|id| Position::parse_all(id, names.len()));
        let cursor = |channel: &Bytes| Cursor {
            channel: channel.clone(),
            position: positions.next(),
            live_from: None,
        };
        let cursors = names.iter().map(cursor).collect();
        Reader { cursors, turn: 0, round: mirror.round(), opened: now }
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = &Bytes> {
        self.cursors.iter().map(|cursor| &cursor.channel)
    }

    /// The positions after the last event.
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        self.cursors.iter().map(|cursor| cursor.position.unwrap_or(Position::UNKNOWN))
    }

    /// Whether the primaries of all channels have replied since the stream was opened.
    pub(super) fn is_ready(&self, mirror: &Mirror) -> bool {
        self.channels().all(|name| mirror.table.get(name).is_some_and(|it| it.2.round > self.round))
    }

    /// Fixes where the stream starts, before its client learns that it is open. A channel whose
    /// primary has not replied yet will begin with a gap.
    pub(super) fn start(&mut self, mirror: &Mirror) {
        for cursor in &mut self.cursors {
            let ready = mirror.table.get(&cursor.channel).filter(|it| it.2.round > self.round);
            let newest = ready.map_or(Position::UNKNOWN, |(_, log, state)| newest(log, state));
            cursor.position.get_or_insert(newest);
        }
    }

    /// The next event, if there is one. Channels take turns.
    pub(super) fn next(&mut self, mirror: &Mirror, now: u64) -> Option<Event> {
        for _ in 0..self.cursors.len() {
            self.turn %= self.cursors.len();
            let cursor = &mut self.cursors[self.turn];
            self.turn += 1;
            let Some((_, log, state)) = mirror.table.get(&cursor.channel) else { continue };
            let entry = (state.round > self.round).then(|| cursor.next(log, state, now)).flatten();
            let is_over = |since: u64| now >= since.max(self.opened) + UNAVAILABLE_MS_MAX;
            let end = state.unavailable_since.filter(|since| is_over(*since));
            if let Some(entry) = entry.or(end.map(|_| Entry::Gap(GapReason::Unavailable))) {
                return Some(Event { channel: cursor.channel.clone(), entry });
            }
        }
        None
    }
}

/// The position of the primary's newest entry.
fn newest(log: &Log, state: &Followed) -> Position {
    Position { epoch: log.head().epoch, number: state.head }
}

impl Cursor {
    fn next(&mut self, log: &Log, state: &Followed, now: u64) -> Option<Entry> {
        let (position, newest) = (self.position?, newest(log, state));
        let live_from = *self.live_from.get_or_insert(newest.number);
        if position.epoch != newest.epoch || position.number > newest.number {
            return self.skip_to(newest, GapReason::Reset);
        }
        if position.number < log.tail().number {
            return self.skip_to(newest, GapReason::Expired);
        }
        let next = log.entries_after(position.number).next()?;
        // The time spares a fast reader of a burst, which arrives all at once.
        let live = position.number.max(live_from);
        let is_late =
            log.entries_after(live).next().is_some_and(|it| now > it.at + READER_LAG_MS_MAX);
        if is_late && log.bytes_after(live) > READER_BYTES_MAX {
            return self.skip_to(Position { number: newest.number - 1, ..newest }, GapReason::Slow);
        }
        self.position = Some(Position { number: position.number + 1, ..position });
        Some(next.entry.clone())
    }

    fn skip_to(&mut self, position: Position, reason: GapReason) -> Option<Entry> {
        (self.position, self.live_from) = (Some(position), Some(position.number));
        Some(Entry::Gap(reason))
    }
}

//! The recent entries of one channel, numbered without holes.

use super::Position;
use crate::limits::streams::{
    BURST_MS, ENTRY_BYTES, READER_BYTES_MAX, REPLAY_MESSAGES, REPLAY_MS_MAX,
};
use bytes::Bytes;
use std::collections::VecDeque;

/// What a stream receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A published message.
    Message(Bytes),
    /// Messages may be missing.
    Gap(GapReason),
}

/// Why messages may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapReason {
    /// The messages after the reader's position are no longer stored.
    Expired,
    /// The reader's position is not in the channel's current log.
    Reset,
    /// A node has failed, or could not send its messages to the channel's primary.
    Lost,
    /// A message was too long.
    TooLarge,
    /// The reader was too far behind.
    Slow,
    /// The channel's primary cannot be reached. The stream ends.
    Unavailable,
}

impl GapReason {
    /// Its name for clients.
    pub fn name(self) -> &'static str {
        match self {
            GapReason::Expired => "expired",
            GapReason::Reset => "reset",
            GapReason::Lost => "lost",
            GapReason::TooLarge => "too_large",
            GapReason::Slow => "slow",
            GapReason::Unavailable => "unavailable",
        }
    }
}

impl Entry {
    /// Its approximate memory.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Entry::Message(payload) => payload.len() + ENTRY_BYTES,
            Entry::Gap(_) => ENTRY_BYTES,
        }
    }
}

/// An entry in a log.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) entry: Entry,
    /// When it was added.
    pub(super) at: u64,
    /// The digest of a message whose ID no publisher has claimed yet.
    pub(super) digest: Option<u64>,
    /// The bytes of all earlier entries.
    offset: u64,
}

/// The recent entries of a channel.
#[derive(Debug, Default)]
pub(super) struct Log {
    epoch: u64,
    /// The number of the last entry that is no longer stored.
    dropped: u64,
    entries: VecDeque<Stored>,
    /// The bytes of all entries ever added.
    total: u64,
}

impl Log {
    /// An empty log that continues after a position.
    pub(super) fn after(start: Position) -> Log {
        Log { epoch: start.epoch, dropped: start.number, ..Log::default() }
    }

    /// The position before the oldest stored entry.
    pub(super) fn tail(&self) -> Position {
        Position { epoch: self.epoch, number: self.dropped }
    }

    /// The position after the newest entry.
    pub(super) fn head(&self) -> Position {
        Position { epoch: self.epoch, number: self.dropped + self.entries.len() as u64 }
    }

    pub(super) fn push(&mut self, entry: Entry, digest: Option<u64>, now: u64) {
        let offset = self.total;
        self.total += entry.bytes() as u64;
        self.entries.push_back(Stored { entry, at: now, digest, offset });
    }

    /// The stored entries whose numbers are greater than `number`.
    pub(super) fn entries_after(&self, number: u64) -> impl Iterator<Item = &Stored> {
        self.entries.range(self.index_after(number)..)
    }

    /// The bytes of these entries.
    pub(super) fn bytes_after(&self, number: u64) -> u64 {
        self.entries_after(number).next().map_or(0, |first| self.total - first.offset)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes_after(0) as usize
    }

    /// Finds the oldest unclaimed message with this digest after `number`, and claims it.
    pub(super) fn claim(&mut self, number: u64, digest: u64) -> Option<Position> {
        let start = self.index_after(number);
        let index = start + self.entries.range(start..).position(|it| it.digest == Some(digest))?;
        self.entries[index].digest = None;
        Some(Position { epoch: self.epoch, number: self.dropped + index as u64 + 1 })
    }

    fn index_after(&self, number: u64) -> usize {
        number.saturating_sub(self.dropped).min(self.entries.len() as u64) as usize
    }

    /// Drops the entries that neither a replay nor a reader within its limit needs.
    pub(super) fn expire(&mut self, now: u64) {
        self.drop_while(now, |log, age| {
            let is_surplus =
                log.entries.len() > REPLAY_MESSAGES && log.bytes() as u64 > READER_BYTES_MAX;
            age >= REPLAY_MS_MAX || (age >= BURST_MS && is_surplus)
        });
    }

    /// Drops the entries beyond a size or an age.
    pub(super) fn cut(&mut self, bytes_max: usize, age_max: u64, now: u64) {
        self.drop_while(now, |log, age| age > age_max || log.bytes() > bytes_max);
    }

    fn drop_while(&mut self, now: u64, test: impl Fn(&Log, u64) -> bool) {
        while self.entries.front().is_some_and(|it| test(self, now.saturating_sub(it.at))) {
            self.entries.pop_front();
            self.dropped += 1;
        }
        if self.entries.capacity() > 4 * self.entries.len() {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }
}

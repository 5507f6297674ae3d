//! A node's recent records by group, for a standby cluster. Unlike the backlog for replicas, it
//! never slows writers: the oldest records are dropped, and the standby then copies their groups.
//!
//! Replicas keep their records too, so that a standby continues after a failover or a move.

use crate::control::Position;
use crate::record::select::Selection;
use crate::record::{Epoch, GroupTime, Header, Kind, Meaning, Seq};
use crate::slot::Group;
use crate::time::Millis;
use std::collections::VecDeque;

/// How long a record that takes more than half of the backlog is kept.
const OVERSIZED_MS: u64 = 60_000;
/// Memory of a record beside its payload, with the unused capacity of queues and allocations.
const RECORD_OVERHEAD_BYTES: u64 = 160;
/// For how many epochs of a group the last record is remembered.
const EPOCH_ENDS_MAX: usize = 8;

/// The newest records of all groups, within a limit on their memory.
#[derive(Debug)]
pub struct Backlog<V> {
    /// By the number of the group; it grows as needed.
    groups: Vec<GroupLog<V>>,
    /// All counted records in the order of their arrival. Some may have been dropped already.
    arrivals: VecDeque<Arrival>,
    bytes: u64,
    bytes_max: u64,
    /// One record may exceed the limit, so that a huge value does not displace all other records.
    oversized: Option<(Arrival, Millis)>,
}

#[derive(Clone, Copy, Debug)]
struct Arrival {
    group: Group,
    position: Position,
    bytes: u64,
}

/// Consecutive records of one group.
#[derive(Debug)]
struct GroupLog<V> {
    /// The record before the first one; `None` if nothing is known of the group.
    base: Option<Position>,
    records: VecDeque<Entry<V>>,
    /// Positions of earlier epochs cannot be continued.
    epoch_min: Epoch,
    /// Whether the group has lost keys before that epoch which its policy does not evict.
    has_lost_keys: bool,
    /// The last record of each of the latest epochs that have ended, oldest first.
    epoch_ends: VecDeque<Position>,
    /// The first write after the start of these records, and its time.
    first_write: Option<(Position, GroupTime)>,
}

#[derive(Debug)]
pub(super) struct Entry<V> {
    pub(super) position: Position,
    pub(super) time: GroupTime,
    pub(super) payload: Selection<V>,
}

impl<V> GroupLog<V> {
    fn new() -> GroupLog<V> {
        let (base, records, epoch_min, has_lost_keys, epoch_ends, first_write) = Default::default();
        GroupLog { base, records, epoch_min, has_lost_keys, epoch_ends, first_write }
    }

    fn newest(&self) -> Option<Position> {
        self.records.back().map(|entry| entry.position).or(self.base)
    }

    fn restart(&mut self, base: Option<Position>) {
        (self.base, self.records) = (base, VecDeque::new());
        (self.epoch_ends, self.first_write) = (VecDeque::new(), None);
    }

    fn end_epoch(&mut self, last: Position) {
        if self.epoch_ends.len() == EPOCH_ENDS_MAX {
            self.epoch_ends.pop_front();
        }
        self.epoch_ends.push_back(last);
    }

    /// The number of records up to and including this position, if it is known.
    fn count_up_to(&self, position: Position) -> Option<usize> {
        let base = self.base?;
        let count = usize::try_from(position.seq.0.checked_sub(base.seq.0)?).ok()?;
        let found = match count.checked_sub(1) {
            None => base,
            Some(index) => self.records.get(index)?.position,
        };
        (found == position).then_some(count)
    }

    fn drop_up_to(&mut self, position: Position) {
        let Some(count) = self.count_up_to(position) else { return };
        self.records.drain(..count);
        self.base = Some(position);
        if self.records.len() < self.records.capacity() / 4 {
            self.records.shrink_to(2 * self.records.len());
        }
    }
}

impl<V: Clone + AsRef<[u8]>> Backlog<V> {
    /// Creates an empty backlog of up to `bytes_max`.
    pub fn new(bytes_max: u64) -> Backlog<V> {
        let (groups, arrivals) = Default::default();
        Backlog { groups, arrivals, bytes: 0, bytes_max, oversized: None }
    }

    /// Adds the next record of a group's log.
    pub fn push(&mut self, header: &Header, payload: Selection<V>, now: Millis) {
        let (group, position) = (header.group, Position { epoch: header.epoch, seq: header.seq });
        let bytes = payload.len() as u64 + RECORD_OVERHEAD_BYTES;
        let log = self.log_mut(group);
        match (header.kind.meaning(), log.newest()) {
            (Meaning::Note, _) => return,
            (Meaning::Base, _) => return log.restart(Some(position)),
            (Meaning::Forget, _) => return log.restart(None),
            (Meaning::Data, Some(newest)) if newest.seq.next() == position.seq => {
                if newest.epoch != position.epoch {
                    log.end_epoch(newest);
                }
            }
            // The record was on its way here when the group was seeded.
            (Meaning::Data, Some(newest)) if position <= newest => return,
            // The epoch of the record before is unknown.
            _ if header.kind == Kind::EpochStart => return log.restart(Some(position)),
            (Meaning::Data, _) => {
                log.restart(Some(Position { seq: Seq(position.seq.0 - 1), ..position }));
            }
        }
        if header.kind != Kind::EpochStart {
            log.first_write.get_or_insert((position, header.time));
        }
        log.records.push_back(Entry { position, time: header.time, payload });
        let arrival = Arrival { group, position, bytes };
        if bytes > self.bytes_max / 2 {
            let earlier = self.oversized.replace((arrival, now));
            return earlier.into_iter().for_each(|(earlier, _)| self.drop_up_to(earlier));
        }
        self.arrivals.push_back(arrival);
        self.bytes += bytes;
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.arrivals.pop_front()
        {
            self.bytes -= oldest.bytes;
            self.drop_up_to(oldest);
        }
    }

    /// Sets where a group's log ends, unless one of its records has arrived already.
    pub fn seed(&mut self, group: Group, position: Position) {
        self.log_mut(group).base.get_or_insert(position);
    }

    /// Notes that the group has lost keys without a record before this epoch. A standby that may
    /// still have them needs a copy if they were evictable, and otherwise has the better copy.
    pub fn break_before(&mut self, group: Group, epoch: Epoch, are_evictable: bool) {
        let log = self.log_mut(group);
        (log.epoch_min, log.has_lost_keys) = (epoch, !are_evictable);
    }

    /// Frees an oversized record that has been kept long enough.
    pub fn expire(&mut self, now: Millis) {
        if let Some((old, _)) = self.oversized.take_if(|(_, at)| now.since(*at) >= OVERSIZED_MS) {
            self.drop_up_to(old);
        }
    }

    /// An upper bound for the memory of the records.
    pub fn bytes(&self) -> u64 {
        self.bytes + self.oversized.map_or(0, |(arrival, _)| arrival.bytes)
    }

    /// The time of the oldest record, once the backlog is so full that it drops records.
    pub fn reaches_back_to(&self) -> Option<GroupTime> {
        let oldest = self.arrivals.front().filter(|_| self.bytes > self.bytes_max / 10 * 9)?;
        Some(self.log(oldest.group)?.records.front()?.time)
    }

    /// The last record of the group that has arrived.
    pub(super) fn newest(&self, group: Group) -> Option<Position> {
        self.log(group)?.newest()
    }

    /// Whether the group has the writes up to a position of an earlier epoch; `None` if this node
    /// has not seen that epoch end.
    pub(super) fn contains(&self, group: Group, position: Position) -> Option<bool> {
        let log = self.log(group)?;
        if log.has_lost_keys && position.epoch < log.epoch_min {
            return Some(false);
        }
        let end = log.epoch_ends.iter().rfind(|end| end.epoch <= position.epoch)?;
        Some(position <= *end)
    }

    /// Whether the log had not reached this position at this time. A cluster that was restored from
    /// old files uses positions again, and only their times tell the two logs apart.
    pub(super) fn is_later(&self, group: Group, position: Position, time: GroupTime) -> bool {
        let first = self.log(group).and_then(|log| log.first_write);
        first.is_some_and(|(at, written)| at <= position && written > time)
    }

    /// The records after a position; `None` unless that is known to be part of the group's log.
    pub(super) fn after(
        &self,
        group: Group,
        position: Position,
    ) -> Option<impl Iterator<Item = &Entry<V>>> {
        let log = self.log(group).filter(|log| position.epoch >= log.epoch_min)?;
        Some(log.records.range(log.count_up_to(position)?..))
    }

    fn drop_up_to(&mut self, arrival: Arrival) {
        self.log_mut(arrival.group).drop_up_to(arrival.position);
    }

    fn log(&self, group: Group) -> Option<&GroupLog<V>> {
        self.groups.get(usize::from(group.number()))
    }

    fn log_mut(&mut self, group: Group) -> &mut GroupLog<V> {
        let index = usize::from(group.number());
        if self.groups.len() <= index {
            self.groups.resize_with(index + 1, GroupLog::new);
        }
        &mut self.groups[index]
    }
}

#[cfg(test)]
mod tests {
    use super::{Backlog, Epoch, Group, GroupTime, Header, Kind, Millis, Position, Selection, Seq};

    fn group(number: u16) -> Group {
        Group::new(number).unwrap()
    }

    fn push(backlog: &mut Backlog<Vec<u8>>, (number, epoch, seq): (u16, u64, u64), bytes: usize) {
        let kind = if bytes == 0 { Kind::EpochStart } else { Kind::Effects };
        let (epoch, seq, time) = (Epoch(epoch), Seq(seq), GroupTime(0));
        let header = Header { kind, group: group(number), epoch, seq, time };
        backlog.push(&header, Selection { bytes: vec![0; bytes], values: Vec::new() }, Millis(0));
    }

    fn after(backlog: &Backlog<Vec<u8>>, number: u16, epoch: u64, seq: u64) -> Option<usize> {
        let position = Position { epoch: Epoch(epoch), seq: Seq(seq) };
        backlog.after(group(number), position).map(Iterator::count)
    }

    #[test]
    fn only_positions_of_the_same_log_continue() {
        let mut backlog = Backlog::new(10_000);
        push(&mut backlog, (0, 1, 5), 1);
        push(&mut backlog, (0, 2, 6), 0);
        let found = [(1, 3), (1, 4), (1, 5), (1, 6), (2, 6), (2, 7)];
        let found = found.map(|(epoch, seq)| after(&backlog, 0, epoch, seq));
        assert_eq!(found, [None, Some(2), Some(1), None, Some(0), None]);
        backlog.break_before(group(0), Epoch(2), true);
        assert_eq!([after(&backlog, 0, 1, 5), after(&backlog, 0, 2, 6)], [None, Some(0)]);
    }

    #[test]
    fn the_ends_of_epochs_outlast_their_records() {
        let mut backlog = Backlog::new(1000);
        for (epoch, seq) in [(2, 5), (4, 6), (4, 7), (5, 8)] {
            push(&mut backlog, (0, epoch, seq), 1);
        }
        (9..99).for_each(|seq| push(&mut backlog, (0, 5, seq), 1));
        let contains = |(epoch, seq)| {
            backlog.contains(group(0), Position { epoch: Epoch(epoch), seq: Seq(seq) })
        };
        assert_eq!([(2, 1), (2, 5), (4, 7)].map(contains), [Some(true); 3]);
        assert_eq!([(2, 6), (3, 5), (4, 8)].map(contains), [Some(false); 3]);
        assert_eq!(contains((1, 1)), None);
        for are_evictable in [true, false] {
            backlog.break_before(group(0), Epoch(5), are_evictable);
            let last = Position { epoch: Epoch(4), seq: Seq(7) };
            assert_eq!(backlog.contains(group(0), last), Some(are_evictable));
        }
    }

    #[test]
    fn an_idle_group_continues_after_its_records_were_dropped() {
        let mut backlog = Backlog::new(10_000);
        push(&mut backlog, (0, 1, 1), 100);
        for seq in 1..1000 {
            push(&mut backlog, (1, 1, seq), 100);
            assert!(backlog.bytes() <= 10_000);
        }
        assert_eq!([after(&backlog, 0, 1, 0), after(&backlog, 0, 1, 1)], [None, Some(0)]);
        assert_eq!([after(&backlog, 1, 1, 900), after(&backlog, 1, 1, 990)], [None, Some(9)]);
    }

    #[test]
    fn one_oversized_record_displaces_no_others() {
        let mut backlog = Backlog::new(10_000);
        push(&mut backlog, (0, 1, 1), 100);
        push(&mut backlog, (1, 1, 1), 50_000);
        assert_eq!([after(&backlog, 0, 1, 0), after(&backlog, 1, 1, 0)], [Some(1), Some(1)]);
        push(&mut backlog, (2, 1, 1), 50_000);
        assert_eq!([after(&backlog, 1, 1, 0), after(&backlog, 2, 1, 0)], [None, Some(1)]);
        backlog.expire(Millis(super::OVERSIZED_MS));
        assert_eq!([after(&backlog, 2, 1, 0), after(&backlog, 2, 1, 1)], [None, Some(0)]);
        assert!(backlog.bytes() < 1000);
    }
}

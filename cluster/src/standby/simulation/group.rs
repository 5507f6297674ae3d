//! One group of one cluster: a primary, a replica, and the records on their way between them.

use crate::control::Position;
use crate::record::select::Selection;
use crate::record::{Epoch, GroupTime, Header, Kind};
use crate::slot::Group;
use crate::standby::{Backlog, Upstream};
use crate::time::Millis;
use std::collections::VecDeque;

/// Key 0 counts the writes of clients. It never expires and is never evicted.
pub(super) const KEYS: usize = 5;
const EFFECT_BYTES: usize = 18;

/// A value and its deadline.
pub(super) type Item = (u64, u64);
pub(super) type Items = [Option<Item>; KEYS];
pub(super) const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    Set(usize, Item),
    /// Applying this twice, or not at all, gives another value.
    Append(usize, u64),
    Persist(usize),
    Delete(usize),
    Flush,
}

/// What a node stores of the group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Data {
    pub(super) position: Position,
    pub(super) time: GroupTime,
    pub(super) items: Items,
    pub(super) upstream: Upstream,
    /// For the checks: the number of the loss after which this data began.
    pub(super) origin: u64,
    /// For the checks: when the source sent the position in `upstream`.
    pub(super) sent_at: u64,
}

pub(super) struct Record {
    header: Header,
    payload: Vec<u8>,
    upstream: Upstream,
    origin: u64,
    sent_at: u64,
    /// Whether the next record is in the same frame, so that a node has both or neither.
    is_joined: bool,
}

pub(super) struct Node {
    pub(super) data: Data,
    pub(super) backlog: Backlog<Vec<u8>>,
}

pub(super) struct SimulatedGroup {
    pub(super) group: Group,
    pub(super) primary: Node,
    pub(super) replica: Node,
    uncollected: VecDeque<Record>,
    unreplicated: VecDeque<Record>,
    /// The entry of the cluster's Raft log that the primary has applied.
    pub(super) applied: usize,
    pub(super) emptied: Epoch,
    /// See `GroupConfig`.
    pub(super) continuous_since: Epoch,
    /// The last snapshot on disk.
    pub(super) saved: Data,
    backlog_bytes: u64,
}

pub(super) fn encode(effects: &[Effect]) -> Vec<u8> {
    let encode = |effect: &Effect| {
        let (kind, key, (value, deadline)) = match *effect {
            Effect::Set(key, item) => (0, key, item),
            Effect::Append(key, value) => (1, key, (value, 0)),
            Effect::Persist(key) => (2, key, (0, 0)),
            Effect::Delete(key) => (3, key, (0, 0)),
            Effect::Flush => (4, 0, (0, 0)),
        };
        [&[kind, key as u8][..], &value.to_le_bytes(), &deadline.to_le_bytes()].concat()
    };
    effects.iter().flat_map(encode).collect()
}

impl Data {
    fn apply(&mut self, record: &Record) {
        for effect in record.payload.chunks(EFFECT_BYTES) {
            let number = |at: usize| u64::from_le_bytes(effect[at..at + 8].try_into().unwrap());
            let item = &mut self.items[usize::from(effect[1])];
            match effect[0] {
                0 => *item = Some((number(2), number(10))),
                1 => *item = item.map(|(value, at)| (value.wrapping_mul(31) ^ number(2), at)),
                2 => *item = item.map(|(value, _)| (value, NEVER)),
                3 => *item = None,
                _ => self.items = Items::default(),
            }
        }
        let Header { epoch, seq, time, .. } = record.header;
        (self.position, self.time) = (Position { epoch, seq }, time);
        (self.upstream, self.origin, self.sent_at) =
            (record.upstream, record.origin, record.sent_at);
    }

    pub(super) fn expire(&mut self, up_to: u64) {
        self.items = live(self.items, up_to);
    }

    pub(super) fn has_keys(&self) -> bool {
        self.items != Items::default()
    }

    pub(super) fn writes(&self) -> u64 {
        self.items[0].map_or(0, |(count, _)| count)
    }

    pub(super) fn next_position(&self) -> Position {
        Position { seq: self.position.seq.next(), ..self.position }
    }
}

pub(super) fn live(items: Items, now: u64) -> Items {
    items.map(|item| item.filter(|(_, deadline)| *deadline > now))
}

impl Node {
    fn new(group: Group, data: Data, backlog_bytes: u64) -> Node {
        let mut backlog = Backlog::new(backlog_bytes);
        backlog.seed(group, data.position);
        Node { data, backlog }
    }

    fn keep(&mut self, record: &Record) {
        let payload = Selection { bytes: record.payload.clone(), values: Vec::new() };
        self.backlog.push(&record.header, payload, Millis(0));
    }
}

impl SimulatedGroup {
    pub(super) fn new(group: Group, origin: u64, backlog_bytes: u64) -> SimulatedGroup {
        let saved = Data { origin, ..Data::default() };
        let node = || Node::new(group, saved, backlog_bytes);
        let (primary, replica, (uncollected, unreplicated)) = (node(), node(), Default::default());
        let (applied, emptied) = (0, Epoch(1));
        SimulatedGroup {
            group,
            primary,
            replica,
            uncollected,
            unreplicated,
            applied,
            emptied,
            continuous_since: emptied,
            saved,
            backlog_bytes,
        }
    }

    /// Logs a record on the primary.
    pub(super) fn log(&mut self, payload: Vec<u8>, upstream: Upstream, time: GroupTime) {
        self.log_as(Kind::Effects, self.primary.data.position.epoch, payload, upstream, time);
    }

    pub(super) fn begin_epoch(&mut self, epoch: Epoch) {
        let upstream = self.primary.data.upstream;
        self.log_as(Kind::EpochStart, epoch, Vec::new(), upstream, GroupTime(0));
    }

    fn log_as(
        &mut self,
        kind: Kind,
        epoch: Epoch,
        payload: Vec<u8>,
        upstream: Upstream,
        time: GroupTime,
    ) {
        let data = &mut self.primary.data;
        let (seq, time) = (data.position.seq.next(), data.time.max(time));
        let header = Header { kind, group: self.group, epoch, seq, time };
        let Data { origin, sent_at, .. } = *data;
        let record = Record { header, payload, upstream, origin, sent_at, is_joined: false };
        data.apply(&record);
        self.uncollected.push_back(record);
    }

    /// Puts the records that have not been collected into one frame.
    pub(super) fn join_records(&mut self) {
        self.uncollected.iter_mut().rev().skip(1).for_each(|record| record.is_joined = true);
    }

    /// Passes the next frame to the primary's backlog, and returns whether there was one.
    pub(super) fn collect(&mut self) -> bool {
        let Some(record) = self.uncollected.pop_front() else { return false };
        let is_joined = record.is_joined;
        self.primary.keep(&record);
        self.unreplicated.push_back(record);
        !is_joined || self.collect()
    }

    /// Passes the next frame to the replica, and returns whether there was one.
    pub(super) fn replicate(&mut self) -> bool {
        let Some(record) = self.unreplicated.pop_front() else { return false };
        self.replica.data.apply(&record);
        self.replica.keep(&record);
        !record.is_joined || self.replicate()
    }

    /// Both nodes crash, and start from the last snapshot.
    pub(super) fn roll_back(&mut self) {
        self.replica.data = self.saved;
        self.lose_primary(true);
    }

    /// The primary is lost with its unreplicated records. The replica takes over, perhaps after a
    /// restart, and the new replica is a copy of it.
    pub(super) fn lose_primary(&mut self, restarts: bool) {
        let fresh = || Node::new(self.group, self.replica.data, self.backlog_bytes);
        let (restarted, copy) = (fresh(), fresh());
        let survivor = std::mem::replace(&mut self.replica, copy);
        self.primary = if restarts { restarted } else { survivor };
        (self.uncollected, self.unreplicated) = Default::default();
    }
}

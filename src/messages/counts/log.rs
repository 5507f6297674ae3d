//! This node's subscriber counts, ordered by their last change. It has one entry for each name, so
//! a node that is behind costs only a cursor, and a new node reads the same log from its start.

use super::{Count, cost};
use crate::messages::Kind;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The latest count of each name, by the version of its last change.
#[derive(Debug, Default)]
pub struct CountLog {
    counts: BTreeMap<u64, Count>,
    versions: HashMap<(Kind, Bytes), u64>,
    /// The versions of the counts that are 0, which stay until all nodes have them.
    tombstones: BTreeSet<u64>,
    tombstone_bytes: usize,
    tombstone_bytes_max: usize,
    /// The version of the latest change.
    last: u64,
    /// The version of the latest tombstone that was removed.
    pruned: u64,
    /// Changes up to this version are sent at once. Later ones wait for a timer.
    due: u64,
}

/// How much of the log another node has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The node has all counts up to this version.
    pub position: u64,
    /// It needs no tombstone up to this version, even if `position` is lower.
    base: u64,
}

impl Cursor {
    /// Makes the node receive all counts again, in addition to those that it has.
    pub fn rewind(&mut self) {
        *self = Cursor { position: 0, base: self.horizon() };
    }

    /// The node needs the tombstones after this version.
    pub fn horizon(self) -> u64 {
        self.position.max(self.base)
    }
}

impl CountLog {
    /// Creates an empty log. Beyond `tombstone_bytes_max`, the oldest tombstones are removed.
    pub fn new(tombstone_bytes_max: usize) -> CountLog {
        CountLog { tombstone_bytes_max, ..CountLog::default() }
    }

    /// Records the number of subscribers to a name.
    pub fn set(&mut self, kind: Kind, name: &Bytes, subscribers: usize) {
        if kind == Kind::Monitor {
            return;
        }
        self.last += 1;
        if let Some(previous) = self.versions.insert((kind, name.clone()), self.last) {
            self.remove(previous);
        }
        let subscribers = u32::try_from(subscribers).unwrap_or(u32::MAX);
        self.counts.insert(self.last, Count { kind, name: name.clone(), subscribers });
        if subscribers == 0 {
            self.tombstones.insert(self.last);
            self.tombstone_bytes += cost(name);
            self.prune(0);
        }
    }

    /// Removes the tombstones up to a version, and further ones while there are too many.
    pub fn prune(&mut self, until: u64) {
        while let Some(&oldest) = self.tombstones.first()
            && (oldest <= until || self.tombstone_bytes > self.tombstone_bytes_max)
        {
            if let Some(Count { kind, name, .. }) = self.remove(oldest) {
                self.versions.remove(&(kind, name));
            }
            self.pruned = oldest;
        }
    }

    fn remove(&mut self, version: u64) -> Option<Count> {
        let count = self.counts.remove(&version)?;
        if self.tombstones.remove(&version) {
            self.tombstone_bytes -= cost(&count.name);
        }
        Some(count)
    }

    /// Makes all changes so far due, and returns the version of the last one.
    pub fn flush(&mut self) -> u64 {
        self.due = self.last;
        self.due
    }

    /// The version up to which changes are to be sent now.
    pub fn due(&self) -> u64 {
        self.due
    }

    /// The cursor of a node that has no counts.
    pub fn start(&self) -> Cursor {
        Cursor { position: 0, base: self.last }
    }

    /// Whether a node has missed a tombstone, so that it needs a new round.
    pub fn has_lost(&self, cursor: Cursor) -> bool {
        cursor.horizon() < self.pruned
    }

    /// The next counts for a node, of about `bytes_max`, and its position once it has them.
    pub fn read(&self, cursor: Cursor, bytes_max: usize) -> (Vec<Count>, u64) {
        let (mut counts, mut bytes) = (Vec::new(), 0);
        for (version, count) in self.counts.range(cursor.position + 1..) {
            if bytes >= bytes_max {
                return (counts, version - 1);
            }
            bytes += cost(&count.name);
            counts.push(count.clone());
        }
        (counts, self.last)
    }
}

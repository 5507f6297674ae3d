//! Tracks the keys whose value on the target does not match the stream's position. Pure.
//!
//! Not every command can be replayed: its keys may be in different slots, or may have expired on
//! the target while it was in transit. Such keys are *stale*, and are read from the source together
//! with its offset. They are then *ahead* until the stream reaches that offset, and commands on
//! them are skipped meanwhile.

use crate::limits::operators::FOLLOW_DEADLINES_MAX;
use std::collections::{BTreeSet, HashMap};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The source's database and name of a key.
pub(super) type Key = (u64, Vec<u8>);

/// The deadline of a hash whose fields expire, so that it may differ at any time.
pub(super) const ANY_TIME: u64 = 0;

#[derive(Default)]
pub(super) struct Ledger {
    stale: BTreeSet<Key>,
    /// The offset at which each key was read.
    ahead: HashMap<Key, u64>,
    /// Expiry times by the hash of their key. The source's DEL removes that of an expired key.
    deadlines: HashMap<u64, u64>,
    /// Their number after they were last pruned.
    pruned_len: usize,
    /// Whether there were too many expiry times to remember.
    pub(super) has_overflowed: bool,
}

impl Ledger {
    /// Whether the target has the value that the command ending at `offset` found on the source.
    pub(super) fn is_current(&self, key: &Key, offset: u64) -> bool {
        !self.stale.contains(key) && !self.includes(key, offset)
    }

    /// Notes that the command ending at `offset` has changed a key on the source only.
    pub(super) fn miss(&mut self, key: &Key, offset: u64) {
        if !self.includes(key, offset) {
            self.stale.insert(key.clone());
        }
    }

    fn includes(&self, key: &Key, offset: u64) -> bool {
        self.ahead.get(key).is_some_and(|read_at| *read_at >= offset)
    }

    /// The stale keys, ordered by database.
    pub(super) fn stale(&self) -> &BTreeSet<Key> {
        &self.stale
    }

    /// Notes that the target has the value of a key at this offset.
    pub(super) fn repaired(&mut self, key: Key, offset: u64) {
        self.stale.remove(&key);
        self.ahead.insert(key, offset);
    }

    /// Notes that the stream has been applied up to `offset`.
    pub(super) fn reached(&mut self, offset: u64) {
        self.ahead.retain(|_, read_at| *read_at > offset);
    }

    /// Makes the keys that are ahead stale again, after a flush or a possible failover.
    pub(super) fn rewind(&mut self) {
        self.stale.extend(self.ahead.drain().map(|(key, _)| key));
    }

    /// The number of keys that are stale or ahead.
    pub(super) fn len(&self) -> usize {
        self.stale.len() + self.ahead.len()
    }

    /// Drops earlier deadlines, in amortised constant time. No DEL follows for a key that was
    /// flushed, renamed or emptied.
    pub(super) fn prune(&mut self, before_ms: u64) {
        if self.deadlines.len() > 2 * self.pruned_len {
            self.deadlines.retain(|_, deadline| *deadline == ANY_TIME || *deadline >= before_ms);
            self.pruned_len = self.deadlines.len();
        }
    }

    pub(super) fn deadline(&self, (database, name): &Key) -> Option<u64> {
        self.deadlines.get(&xxh3_64_with_seed(name, *database)).copied()
    }

    pub(super) fn set_deadline(&mut self, database: u64, name: &[u8], deadline_ms: Option<u64>) {
        let hash = xxh3_64_with_seed(name, database);
        match deadline_ms {
            Some(_) if self.deadlines.len() >= FOLLOW_DEADLINES_MAX => self.has_overflowed = true,
            Some(deadline) => drop(self.deadlines.insert(hash, deadline)),
            None => drop(self.deadlines.remove(&hash)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ANY_TIME, Ledger};

    #[test]
    fn pruning_drops_only_past_deadlines() {
        let mut ledger = Ledger::default();
        let deadlines = [(b"past", 99), (b"next", 100), (b"hash", ANY_TIME)];
        deadlines.iter().for_each(|(name, ms)| ledger.set_deadline(0, *name, Some(*ms)));
        ledger.prune(100);
        let kept = deadlines.map(|(name, _)| ledger.deadline(&(0, name.to_vec())));
        assert_eq!(kept, [None, Some(100), Some(ANY_TIME)]);
    }

    #[test]
    fn commands_that_a_repair_includes_are_skipped() {
        let (mut ledger, key) = (Ledger::default(), (0, b"a".to_vec()));
        ledger.miss(&key, 10);
        assert!(!ledger.is_current(&key, 20));
        ledger.repaired(key.clone(), 50);
        ledger.miss(&key, 50);
        assert!(ledger.stale().is_empty());
        assert!(!ledger.is_current(&key, 50) && ledger.is_current(&key, 51));
        ledger.reached(49);
        ledger.rewind();
        assert!(ledger.stale().contains(&key));
    }
}

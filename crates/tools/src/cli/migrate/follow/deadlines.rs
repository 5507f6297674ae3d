//! Remembers when keys and hash fields expire, in a temporary file if they are many.
//!
//! The target expires them by its own clock, so a command that arrives late may not find what it
//! found on the source. These times show which commands that can be.

use super::ledger::{Key, hash_of};
use crabcache_engine::limits::RESTORE_MEMORY_MAX;
use crabcache_wal::wal::backup::SpillMap;
use std::cell::OnceCell;
use std::io;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Marks a hash of which any field may expire at any time.
const UNKNOWN: u64 = u64::MAX;

#[derive(Default)]
pub(super) struct Deadlines {
    /// By the hash of a key or field. The complement of a key's hash has the latest time of its
    /// fields. The source's DEL or HDEL removes the entry of what has expired.
    times: SpillMap,
    /// Their number after they were last pruned.
    pruned_len: u64,
    /// The first error of the file, after which times may be missing.
    pub(super) failure: OnceCell<io::Error>,
}

impl Deadlines {
    pub(super) fn of_key(&self, key: &Key) -> Option<u64> {
        self.get(hash_of(key))
    }

    pub(super) fn key_expires_by(&self, key: &Key, time_ms: u64) -> bool {
        self.of_key(key).is_some_and(|deadline| deadline <= time_ms)
    }

    pub(super) fn has_fields(&self, key: &Key) -> bool {
        self.get(!hash_of(key)).is_some()
    }

    pub(super) fn field_expires_by(&self, key: &Key, field: &[u8], time_ms: u64) -> bool {
        self.get(!hash_of(key)).is_some_and(|latest| {
            let deadline = self.get(xxh3_64_with_seed(field, hash_of(key)));
            latest == UNKNOWN || deadline.is_some_and(|deadline| deadline <= time_ms)
        })
    }

    pub(super) fn set_key(&mut self, key: &Key, deadline_ms: Option<u64>) {
        self.set(hash_of(key), deadline_ms);
    }

    pub(super) fn set_field(&mut self, key: &Key, field: &[u8], deadline_ms: Option<u64>) {
        let hash = hash_of(key);
        self.set(xxh3_64_with_seed(field, hash), deadline_ms);
        self.set(!hash, deadline_ms.max(self.get(!hash)));
    }

    /// Notes a new value of a key whose fields, if it has any with TTLs, are not known one by one.
    pub(super) fn replace(&mut self, key: &Key, deadline_ms: Option<u64>, has_field_ttls: bool) {
        self.set_key(key, deadline_ms);
        self.set(!hash_of(key), has_field_ttls.then_some(UNKNOWN));
    }

    /// Notes a new value of a key by its DUMP payload.
    pub(super) fn load(&mut self, key: &Key, deadline_ms: Option<u64>, payload: &[u8]) {
        self.replace(key, deadline_ms, false);
        if rdb::has_field_deadlines(payload) {
            // An invalid payload is reported when it is written.
            let _ = rdb::load_parts(payload, RESTORE_MEMORY_MAX, &mut |part| {
                if let rdb::Part::Field { name, deadline_ms: at @ Some(_), .. } = part {
                    self.set_field(key, name, at);
                }
                Ok(())
            });
        }
    }

    /// Drops earlier times, in amortised constant time. No DEL follows for a key that was flushed
    /// or emptied.
    pub(super) fn prune(&mut self, before_ms: u64) {
        if self.times.entries() > 2 * self.pruned_len {
            let result = self.times.remove_below(before_ms);
            self.check(result);
            self.pruned_len = self.times.entries();
        }
    }

    fn get(&self, hash: u64) -> Option<u64> {
        self.check(self.times.get(hash))?
    }

    fn set(&mut self, hash: u64, deadline_ms: Option<u64>) {
        let result = self.times.set(hash, deadline_ms);
        self.check(result);
    }

    fn check<T>(&self, result: io::Result<T>) -> Option<T> {
        result.map_err(|error| self.failure.set(error)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::Deadlines;

    #[test]
    fn pruning_drops_only_past_deadlines() {
        let mut deadlines = Deadlines::default();
        let [past, next, hash] = [b"past", b"next", b"hash"].map(|name| (0, name.to_vec()));
        deadlines.set_key(&past, Some(99));
        deadlines.set_key(&next, Some(100));
        deadlines.replace(&hash, None, true);
        deadlines.prune(100);
        assert_eq!([deadlines.of_key(&past), deadlines.of_key(&next)], [None, Some(100)]);
        assert!(deadlines.field_expires_by(&hash, b"any", 0));
    }
}

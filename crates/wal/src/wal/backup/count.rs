//! Counts the keys of a group in bounded memory, although a backup may write a key several times.

use crate::limits::BACKUP_COUNTED_KEYS_MAX;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// Counts all writes, and subtracts the keys that were overwritten or removed. In a group with more
/// than [`BACKUP_COUNTED_KEYS_MAX`] keys the latter are estimated from a sample, so the count of a
/// large group is exact only if it did not change while it was saved.
#[derive(Default)]
pub(super) struct KeyCount {
    written: u64,
    removed: u64,
    /// The deadlines of the keys whose hashes end in `sample_bits` zeros.
    sample: HashMap<u64, Option<Time>>,
    sample_bits: u32,
    hasher: RandomState,
}

impl KeyCount {
    pub(super) fn keys(&self) -> u64 {
        self.written.saturating_sub(self.removed).max(self.sample.len() as u64)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys() == 0
    }

    pub(super) fn clear(&mut self) {
        self.sample.clear();
        (self.written, self.removed, self.sample_bits) = (0, 0, 0);
    }

    pub(super) fn apply(&mut self, effect: &Effect<'_>) {
        let hash = effect.key().map_or(0, |key| self.hasher.hash_one(key));
        let mut expected = self.sample.len();
        match *effect {
            Effect::Set { deadline, .. }
            | Effect::SetWith { deadline, .. }
            | Effect::Put { deadline, .. } => {
                self.written += 1;
                if hash.trailing_zeros() >= self.sample_bits {
                    self.sample.insert(hash, deadline);
                    expected += 1;
                }
            }
            Effect::Delete { .. } => {
                self.sample.remove(&hash);
            }
            Effect::Deadline { deadline, .. } => {
                self.sample.entry(hash).and_modify(|old| *old = deadline);
            }
            Effect::ExpireUpTo { up_to } => {
                self.sample.retain(|_, deadline| deadline.is_none_or(|time| time > up_to));
            }
            Effect::Change { .. }
            | Effect::Patch { .. }
            | Effect::Copy { .. }
            | Effect::CopyString { .. }
            | Effect::Splice { .. }
            | Effect::FieldDeadline { .. }
            | Effect::Upstream { .. } => {}
            Effect::Flush => return self.clear(),
        }
        self.removed += ((expected - self.sample.len()) as u64) << self.sample_bits;
        if self.sample.len() > BACKUP_COUNTED_KEYS_MAX {
            self.sample_bits += 1;
            self.sample.retain(|hash, _| hash.trailing_zeros() >= self.sample_bits);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BACKUP_COUNTED_KEYS_MAX, Effect, KeyCount};

    #[test]
    fn large_group_is_counted_in_bounded_memory() {
        let (mut count, keys) = (KeyCount::default(), 3 * BACKUP_COUNTED_KEYS_MAX as u64);
        for key in 0..keys {
            count.apply(&Effect::Set { key: &key.to_le_bytes(), value: b"", deadline: None });
            assert!(count.sample.len() <= BACKUP_COUNTED_KEYS_MAX);
        }
        assert_eq!(count.keys(), keys);
        (0..keys / 2).for_each(|key| count.apply(&Effect::Delete { key: &key.to_le_bytes() }));
        assert!(count.keys().abs_diff(keys / 2) < keys / 20, "{}", count.keys());
    }
}

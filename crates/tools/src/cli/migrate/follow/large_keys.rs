//! Remembers which keys are expensive to read from the source again, and how often they were read.
//!
//! This only affects what following costs, so a key may be missed, and file errors are ignored.

use super::command::Write;
use super::ledger::{Key, hash_of};
use crate::limits::operators::{FOLLOW_GROWING_KEYS_MAX, FOLLOW_LARGE_KEY_BYTES};
use crabcache_wal::wal::backup::SpillMap;
use std::collections::HashMap;

#[derive(Default)]
pub(super) struct LargeKeys {
    /// How often each large key was read again, by its hash.
    rereads: SpillMap,
    /// The bytes that the stream has recently written to other keys, by their hashes.
    growing: HashMap<u64, u64>,
}

impl LargeKeys {
    pub(super) fn contains(&self, key: &Key) -> bool {
        self.get(key).is_some()
    }

    pub(super) fn rereads(&self, key: &Key) -> u64 {
        self.get(key).unwrap_or(0)
    }

    pub(super) fn note_reread(&mut self, key: &Key) {
        self.set(key, Some(self.rereads(key) + 1));
    }

    /// Notes the size of a whole value.
    pub(super) fn note_size(&mut self, key: &Key, bytes: u64) {
        if bytes > FOLLOW_LARGE_KEY_BYTES {
            self.insert(key);
        }
    }

    /// Notes a command of this size on these keys.
    pub(super) fn note_write(&mut self, write: &Write, keys: &[Key], bytes: u64) {
        match keys {
            // A key that was read again keeps its count, since it is often created again.
            [key] if write.name == "UNLINK" => {
                self.growing.remove(&hash_of(key));
                if self.get(key) == Some(0) {
                    self.set(key, None);
                }
            }
            [key] if write.overwrites() => self.note_size(key, bytes),
            [key] => self.grow(key, bytes),
            _ if keys.iter().any(|key| self.contains(key)) => {
                let all = write.keys.iter().zip(keys);
                all.filter(|(at, _)| write.written().contains(at)).for_each(|it| self.insert(it.1));
            }
            _ => {}
        }
    }

    fn grow(&mut self, key: &Key, bytes: u64) {
        if self.growing.len() >= FOLLOW_GROWING_KEYS_MAX {
            self.growing.clear();
        }
        let total = self.growing.entry(hash_of(key)).or_default();
        *total += bytes;
        if *total > FOLLOW_LARGE_KEY_BYTES {
            *total = 0;
            self.insert(key);
        }
    }

    fn insert(&mut self, key: &Key) {
        if !self.contains(key) {
            self.set(key, Some(0));
        }
    }

    fn get(&self, key: &Key) -> Option<u64> {
        self.rereads.get(hash_of(key)).ok()?
    }

    fn set(&mut self, key: &Key, rereads: Option<u64>) {
        let _ = self.rereads.set(hash_of(key), rereads);
    }
}

#[cfg(test)]
mod tests {
    use super::{FOLLOW_LARGE_KEY_BYTES, LargeKeys, Write};

    #[test]
    fn key_is_large_from_when_its_writes_add_up_until_it_is_deleted() {
        let (mut large, keys) = (LargeKeys::default(), [(0, b"a".to_vec())]);
        for (name, is_large) in [("RPUSH", false), ("RPUSH", true), ("UNLINK", false)] {
            large.note_write(&Write::new(name, &["a".into()]), &keys, FOLLOW_LARGE_KEY_BYTES);
            assert_eq!(large.contains(&keys[0]), is_large);
        }
    }
}

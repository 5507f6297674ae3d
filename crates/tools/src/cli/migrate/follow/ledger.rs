//! Tracks the keys and hash fields whose value on the target does not match the stream's position.
//!
//! A key is *stale* if a command on it could not be replayed, or arrived after it had expired on
//! the target. It is read from the source together with the source's offset. It is then *ahead*
//! until the stream reaches that offset, and commands on it are skipped meanwhile.
//!
//! A stale field does not hold up the other commands on its hash. Its value is read in the same
//! way, and waits as a [`Patch`] until the stream reaches its offset.

use super::command::{Expiry, Write};
use super::deadlines::Deadlines;
use crate::cli::client::Reply;
use crate::cli::migrate::key_hash;
use crate::limits::operators::{FOLLOW_REREAD_PAUSE_MS_MAX, FOLLOW_REREAD_PAUSE_MS_MIN};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::RangeInclusive;

/// The source's database and name of a key.
pub(super) type Key = (u64, Vec<u8>);

pub(super) fn hash_of((database, name): &Key) -> u64 {
    key_hash(*database, name)
}

/// A field of a hash as the source had it at an offset.
pub(super) struct Patch {
    pub(super) key: Key,
    pub(super) field: Vec<u8>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) field_deadline_ms: Option<u64>,
    pub(super) key_deadline_ms: Option<u64>,
    pub(super) offset: u64,
}

#[derive(Default)]
pub(super) struct Ledger {
    stale: BTreeSet<Key>,
    /// The offsets between which each key was read.
    ahead: HashMap<Key, RangeInclusive<u64>>,
    /// For large keys, when they may be read again, and how often they were postponed.
    postponed: HashMap<Key, (u64, u32)>,
    pub(super) stale_fields: BTreeSet<(Key, Vec<u8>)>,
    /// In the order of their offsets.
    pub(super) patches: VecDeque<Patch>,
    pub(super) deadlines: Deadlines,
}

impl Ledger {
    /// Whether the target has the value that the command ending at `offset` found on the source.
    pub(super) fn is_current(&self, key: &Key, offset: u64) -> bool {
        !self.stale.contains(key) && self.ahead.get(key).is_none_or(|read| *read.end() < offset)
    }

    pub(super) fn has_stale_fields(&self, key: &Key) -> bool {
        self.stale_fields.range((key.clone(), Vec::new())..).next().is_some_and(|it| it.0 == *key)
    }

    /// Notes that the command ending at `offset` has changed a key on the source only.
    pub(super) fn miss(&mut self, key: &Key, offset: u64) {
        if self.ahead.get(key).is_none_or(|read| *read.start() < offset) {
            self.stale.insert(key.clone());
        }
    }

    /// Notes a command that the target ran before `now_ms`. Returns whether it had the same effect
    /// as on the source, apart from fields that are stale now.
    pub(super) fn replayed(
        &mut self,
        (write, keys): (&Write, &[Key]),
        offset: u64,
        reply: &Reply,
        now_ms: u64,
    ) -> bool {
        let (name, expiry) = (write.name.as_str(), write.expiry());
        let has_found_key = matches!(name, "PEXPIREAT" | "PERSIST") && *reply == Reply::Integer(1);
        let may_differ = |key| {
            !self.is_current(key, offset)
                || !has_found_key && self.deadlines.key_expires_by(key, now_ms)
        };
        if matches!(reply, Reply::Error(_))
            || !write.overwrites() && keys.iter().any(may_differ)
            || expiry == Expiry::Passed
                && (*reply == Reply::Integer(0) || self.has_stale_fields(&keys[0]))
        {
            return false;
        }
        let deadlines = &mut self.deadlines;
        match (expiry, keys) {
            (Expiry::Set(at), [key]) if name == "RESTORE" => {
                deadlines.load(key, at, &write.words[3])
            }
            (Expiry::Set(at), [key]) if write.overwrites() => deadlines.replace(key, at, false),
            (Expiry::Set(at), _) => keys.iter().for_each(|key| deadlines.set_key(key, at)),
            (Expiry::Passed, [from, to]) => {
                let (at, has_fields) = (deadlines.of_key(from), deadlines.has_fields(from));
                if name != "COPY" {
                    deadlines.replace(from, None, false);
                }
                deadlines.replace(to, at, has_fields);
            }
            _ => self.replayed_on_fields(write, &keys[0], reply, now_ms),
        }
        true
    }

    fn replayed_on_fields(&mut self, write: &Write, key: &Key, reply: &Reply, now_ms: u64) {
        let Some(change) = write.field_change() else { return };
        for (at, field) in change.fields.iter().enumerate() {
            let may_differ = change.reads && self.deadlines.field_expires_by(key, field, now_ms);
            let is_unchanged =
                matches!(reply, Reply::Array(codes) if codes.get(at) == Some(&Reply::Integer(0)));
            if may_differ || change.expiry.is_none() {
                self.stale_fields.insert((key.clone(), field.to_vec()));
            } else if let Some(Expiry::Set(deadline)) = change.expiry.filter(|_| !is_unchanged) {
                self.deadlines.set_field(key, field, deadline);
            }
        }
    }

    /// The stale keys that may be read now, ordered by database.
    pub(super) fn due(&self, now_ms: u64) -> impl Iterator<Item = &Key> {
        let is_due = move |key: &&Key| self.postponed.get(*key).is_none_or(|it| it.0 <= now_ms);
        self.stale.iter().filter(is_due)
    }

    /// Whether there are stale fields to read now.
    pub(super) fn has_due_fields(&self) -> bool {
        self.patches.is_empty() && !self.stale_fields.is_empty()
    }

    /// How often a key was postponed recently.
    pub(super) fn postponements(&self, key: &Key) -> u32 {
        self.postponed.get(key).map_or(0, |(_, count)| *count)
    }

    /// Keeps a large key from being read for a while, twice as long as the last time.
    pub(super) fn postpone(&mut self, key: &Key, now_ms: u64) {
        let count = self.postponements(key);
        let pause_ms = FOLLOW_REREAD_PAUSE_MS_MIN.saturating_mul(2u64.saturating_pow(count));
        let due_ms = now_ms + pause_ms.min(FOLLOW_REREAD_PAUSE_MS_MAX);
        self.postponed.insert(key.clone(), (due_ms, count + 1));
    }

    /// Ends all of these pauses.
    pub(super) fn hurry(&mut self, now_ms: u64) {
        self.postponed.values_mut().for_each(|(due_ms, _)| *due_ms = now_ms);
    }

    /// Notes that the target has a value of a key that was read between these offsets.
    pub(super) fn repaired(&mut self, key: Key, offsets: RangeInclusive<u64>) {
        self.stale.remove(&key);
        self.ahead.insert(key, offsets);
    }

    /// Notes that the stream has been applied up to `offset`.
    pub(super) fn reached(&mut self, offset: u64, now_ms: u64) {
        self.ahead.retain(|_, read| *read.end() > offset);
        self.postponed.retain(|key, (due_ms, _)| {
            *due_ms + FOLLOW_REREAD_PAUSE_MS_MAX > now_ms || self.stale.contains(key)
        });
    }

    /// Forgets what was read ahead of the stream, after a flush or a possible failover.
    pub(super) fn rewind(&mut self) {
        self.stale.extend(self.ahead.drain().map(|(key, _)| key));
        self.patches.clear();
    }

    /// The number of keys and fields that are stale or ahead.
    pub(super) fn len(&self) -> usize {
        self.stale.len() + self.ahead.len() + self.stale_fields.len()
    }
}

#[cfg(test)]
mod tests {
    use super::Ledger;

    #[test]
    fn commands_that_a_repair_includes_are_skipped() {
        let (mut ledger, key) = (Ledger::default(), (0, b"a".to_vec()));
        ledger.miss(&key, 10);
        assert!(!ledger.is_current(&key, 20));
        ledger.repaired(key.clone(), 50..=50);
        ledger.miss(&key, 50);
        assert!(ledger.stale.is_empty());
        assert!(!ledger.is_current(&key, 50) && ledger.is_current(&key, 51));
        ledger.reached(49, 0);
        ledger.rewind();
        assert!(ledger.stale.contains(&key));
    }

    #[test]
    fn write_during_a_copy_in_pieces_needs_another_copy_after_a_longer_pause() {
        let (mut ledger, key) = (Ledger::default(), (0, b"a".to_vec()));
        ledger.repaired(key.clone(), 50..=60);
        assert!(!ledger.is_current(&key, 55));
        ledger.miss(&key, 55);
        (0..3).for_each(|_| ledger.postpone(&key, 0));
        assert_eq!([3999, 4000].map(|now_ms| ledger.due(now_ms).count()), [0, 1]);
    }
}

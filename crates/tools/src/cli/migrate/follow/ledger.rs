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
use super::holds::Holds;
use super::large_keys::LargeKeys;
use crate::cli::client::Reply;
use crate::cli::migrate::key_hash;
use crate::limits::operators::{
    FOLLOW_FIRST_REREAD_MS_MAX, FOLLOW_REREAD_PAUSE_MS_MAX, FOLLOW_REREAD_PAUSE_MS_MIN,
};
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

/// The wait of a large stale key for a pause in its writes, in milliseconds since boot. Reading it
/// sooner would repeat the copy for each write that cannot be replayed.
struct Postponement {
    /// `None` if it was written since the stream's position was last noted.
    written_ms: Option<u64>,
    pause_ms: u64,
    /// When it is read even without a pause.
    latest_ms: u64,
}

#[derive(Default)]
pub(super) struct Ledger {
    stale: BTreeSet<Key>,
    /// The offsets between which each key was read.
    ahead: HashMap<Key, RangeInclusive<u64>>,
    postponed: HashMap<Key, Postponement>,
    /// Set once the writers have stopped for the cutover.
    is_hurried: bool,
    pub(super) stale_fields: BTreeSet<(Key, Vec<u8>)>,
    /// In the order of their offsets.
    pub(super) patches: VecDeque<Patch>,
    /// The expiry times on the target, which are later than the source's for held keys.
    pub(super) deadlines: Deadlines,
    pub(super) holds: Holds,
    pub(super) large_keys: LargeKeys,
}

impl Ledger {
    /// Whether the target has the value that the command ending at `offset` found on the source.
    pub(super) fn is_current(&self, key: &Key, offset: u64) -> bool {
        !self.stale.contains(key) && self.ahead.get(key).is_none_or(|read| *read.end() < offset)
    }

    pub(super) fn is_stale(&self, key: &Key) -> bool {
        self.stale.contains(key)
    }

    /// Returns the expiry time to give a key on the target, whose clock shows `now_ms`.
    pub(super) fn plan_expiry(&mut self, key: &Key, at: Option<u64>, now_ms: u64) -> Option<u64> {
        match at {
            Some(at) if self.large_keys.contains(key) => Some(self.holds.hold(key, at, now_ms)),
            _ => {
                self.holds.forget(key);
                at
            }
        }
    }

    /// Notes that the command ending at `offset` will give `to` the TTL of `from`.
    pub(super) fn pass_expiry(&mut self, from: &Key, to: &Key, offset: u64) {
        if !self.holds.pass(from, to) {
            self.miss(to, offset);
        }
    }

    /// Notes a command that is about to be sent, and adjusts the expiry time in it.
    pub(super) fn prepare(&mut self, write: &mut Write, keys: &[Key], offset: u64, now_ms: u64) {
        self.large_keys.note_write(write, keys, write.bytes() as u64);
        match (write.expiry(), keys) {
            (Expiry::Set(at), [key]) if matches!(&*write.name, "PEXPIREAT" | "RESTORE") => {
                if let Some(later) = self.plan_expiry(key, at, now_ms).filter(|it| Some(*it) != at)
                {
                    write.words[2] = later.to_string().into();
                }
            }
            (Expiry::Set(_), _) => keys.iter().for_each(|key| self.holds.forget(key)),
            (Expiry::Passed, [from, to]) => self.pass_expiry(from, to, offset),
            _ => {}
        }
    }

    pub(super) fn has_stale_fields(&self, key: &Key) -> bool {
        self.stale_fields.range((key.clone(), Vec::new())..).next().is_some_and(|it| it.0 == *key)
    }

    /// Notes that the command ending at `offset` has changed a key on the source only.
    pub(super) fn miss(&mut self, key: &Key, offset: u64) {
        if self.ahead.get(key).is_none_or(|read| *read.start() < offset) {
            self.stale.insert(key.clone());
        }
        if let Some(postponement) = self.postponed.get_mut(key) {
            postponement.written_ms = None;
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
        let is_replaced = |at: &usize| expiry == Expiry::Stored && write.written() == [*at];
        let may_differ = |(at, key)| {
            !self.is_current(key, offset)
                || !has_found_key && !is_replaced(at) && self.deadlines.key_expires_by(key, now_ms)
        };
        if matches!(reply, Reply::Error(_))
            || !write.overwrites() && write.keys.iter().zip(keys).any(may_differ)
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
            (Expiry::Stored, _) => {
                for (_, key) in write.keys.iter().zip(keys).filter(|(at, _)| is_replaced(at)) {
                    deadlines.replace(key, None, false);
                }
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
        let is_over = move |it: &Postponement| {
            it.latest_ms <= now_ms || it.written_ms.is_some_and(|at| at + it.pause_ms <= now_ms)
        };
        self.stale.iter().filter(move |key| self.postponed.get(*key).is_none_or(is_over))
    }

    /// Whether there are stale fields to read now.
    pub(super) fn has_due_fields(&self) -> bool {
        self.patches.is_empty() && !self.stale_fields.is_empty()
    }

    pub(super) fn was_postponed(&self, key: &Key) -> bool {
        self.postponed.contains_key(key)
    }

    /// Keeps a large key from being read until its writes pause, for four times as long as before
    /// its last read.
    pub(super) fn postpone(&mut self, key: &Key, now_ms: u64) {
        let rereads = if self.is_hurried { 0 } else { self.large_keys.rereads(key) };
        let factor = 4u64.saturating_pow(rereads.try_into().unwrap_or(u32::MAX));
        let pause_ms =
            FOLLOW_REREAD_PAUSE_MS_MIN.saturating_mul(factor).min(FOLLOW_REREAD_PAUSE_MS_MAX);
        let latest_ms = if rereads == 0 { now_ms + FOLLOW_FIRST_REREAD_MS_MAX } else { u64::MAX };
        self.postponed
            .insert(key.clone(), Postponement { written_ms: Some(now_ms), pause_ms, latest_ms });
    }

    /// Ends all of these waits, and keeps later ones short.
    pub(super) fn hurry(&mut self) {
        if !std::mem::replace(&mut self.is_hurried, true) {
            self.postponed.values_mut().for_each(|postponement| postponement.latest_ms = 0);
        }
    }

    /// Notes that the target has a value of a key that was read between these offsets.
    pub(super) fn repaired(&mut self, key: Key, offsets: RangeInclusive<u64>) {
        self.stale.remove(&key);
        self.postponed.remove(&key);
        self.ahead.insert(key, offsets);
    }

    /// Notes that the command ending at `offset` replaces a key, which then needs no repair.
    pub(super) fn overwritten(&mut self, key: &Key, offset: u64) {
        if self.ahead.get(key).is_none_or(|read| *read.end() < offset) {
            self.stale.remove(key);
            self.postponed.remove(key);
        }
    }

    /// Notes that the stream has been applied up to `offset`.
    pub(super) fn reached(&mut self, offset: u64, now_ms: u64) {
        self.ahead.retain(|_, read| *read.end() > offset);
        for postponement in self.postponed.values_mut() {
            postponement.written_ms.get_or_insert(now_ms);
        }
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
        ledger.large_keys.note_reread(&key);
        ledger.postpone(&key, 0);
        assert_eq!([3999, 4000].map(|now_ms| ledger.due(now_ms).count()), [0, 1]);
    }

    #[test]
    fn steady_writes_that_cannot_be_replayed_cost_one_copy_before_the_cutover() {
        for (interval_ms, expected) in [(100, 1), (10_000, 2)] {
            let (mut ledger, key) = (Ledger::default(), (0, b"a".to_vec()));
            for now_ms in (0..=3_600_000).step_by(100) {
                if now_ms % interval_ms == 0 {
                    ledger.miss(&key, now_ms + 1);
                }
                ledger.reached(now_ms + 1, now_ms);
                let is_due = ledger.due(now_ms).next().is_some();
                if is_due && ledger.was_postponed(&key) {
                    ledger.large_keys.note_reread(&key);
                    ledger.repaired(key.clone(), now_ms..=now_ms);
                } else if is_due {
                    ledger.postpone(&key, now_ms);
                }
            }
            assert_eq!(ledger.large_keys.rereads(&key), expected);
            ledger.hurry();
            assert_eq!(ledger.due(3_600_000).count(), 1);
        }
    }
}

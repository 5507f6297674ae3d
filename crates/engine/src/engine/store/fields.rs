//! Timers of collections: when a field of a hash expires, and when a blocked client can claim an
//! entry of a stream. Knows no command.

use super::{Key, Store};
use crate::engine::Change;
use crate::limits::{REPLICA_EXPIRY_MS, UPKEEP_ITEMS_MAX};
use crabcache_protocol::command::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use values::{Edit, Edits, Kind, View, each_edit, field};

/// When hashes have to be looked at, because a field expires then.
#[derive(Debug, Default)]
pub(super) struct FieldDeadlines {
    by_key: ByKey,
    by_time: ByTime,
    name_bytes: u64,
    /// Entries that no longer count, whose memory is freed in steps.
    leaving: Vec<(ByKey, ByTime)>,
}

type ByKey = BTreeMap<Arc<[u8]>, Time>;
type ByTime = BTreeSet<(Time, Arc<[u8]>)>;

/// Memory that an entry takes beside its name: two places in trees that are two thirds full, the
/// counts of references, and the allocator's rounding.
const ENTRY_BYTES: u64 = 112;

impl FieldDeadlines {
    /// Memory in use.
    pub(super) fn bytes(&self) -> u64 {
        self.by_key.len() as u64 * ENTRY_BYTES + self.name_bytes
    }

    /// A hash has to be looked at by then.
    pub(super) fn add(&mut self, key: &[u8], at: Time) {
        let name: Arc<[u8]> = match self.by_key.get_key_value(key) {
            Some((_, known)) if *known <= at => return,
            Some((name, known)) => {
                let name = name.clone();
                self.by_time.remove(&(*known, name.clone()));
                name
            }
            None => {
                self.name_bytes += key.len() as u64;
                key.into()
            }
        };
        self.by_key.insert(name.clone(), at);
        self.by_time.insert((at, name));
    }

    /// The key no longer exists.
    #[inline]
    pub(super) fn forget(&mut self, key: &[u8]) {
        if !self.by_key.is_empty()
            && let Some((name, at)) = self.by_key.remove_entry(key)
        {
            self.name_bytes -= name.len() as u64;
            self.by_time.remove(&(at, name));
        }
    }

    /// No key exists any more.
    pub(super) fn forget_all(&mut self) {
        self.leaving.push((std::mem::take(&mut self.by_key), std::mem::take(&mut self.by_time)));
        self.name_bytes = 0;
    }

    /// Frees the memory of some entries that were forgotten together, and returns whether there
    /// were any.
    fn free_step(&mut self) -> bool {
        let Some((by_key, by_time)) = self.leaving.last_mut() else { return false };
        for _ in 0..UPKEEP_ITEMS_MAX {
            if by_key.pop_first().is_none() && by_time.pop_first().is_none() {
                self.leaving.pop();
                break;
            }
        }
        true
    }

    /// Whether any timer has run out.
    pub(super) fn has_due(&self, now: Time) -> bool {
        self.by_time.first().is_some_and(|(at, _)| *at <= now)
    }

    /// Whether a key is to be looked at now.
    fn is_due(&self, key: &[u8], now: Time) -> bool {
        self.has_due(now) && self.by_key.get(key).is_some_and(|at| *at <= now)
    }

    /// A key to be looked at now.
    fn take_due(&mut self, now: Time) -> Option<Arc<[u8]>> {
        let (_, name) = self.by_time.first().filter(|(at, _)| *at <= now)?;
        let name = name.clone();
        self.forget(&name);
        Some(name)
    }
}

impl Store {
    /// Whether some fields of the hash may have expired, and are still stored.
    pub(in crate::engine) fn may_have_expired_fields(&self, key: &Key<'_>) -> bool {
        self.fields.by_key.contains_key(key.bytes)
    }

    /// Removes a hash whose fields have all expired, without waiting for the sweep.
    pub(in crate::engine) fn expire_hash(&mut self, key: &Key<'_>, now: Time) {
        let local = self.local(key.group());
        if self.fields.is_due(key.bytes, now)
            && !self.roles.follows_log(local)
            && let Some(len) = self
                .hash(key, now)
                .filter(|view| view.expired_len(now.0) == view.len())
                .map(View::len)
            && let Some((at, word)) = self.find_live(key, now)
        {
            // `Change::Deleted` would be published as an event of the current command.
            for change in [Change::Named("hexpired"), Change::Named("del"), Change::Dropped] {
                self.tell(key.bytes, change);
            }
            self.sample(key, super::Operation::Delete, now);
            self.log_delete(local, word.offset());
            self.drop_item(local, &at);
            self.count_expired_fields(len);
        }
    }

    /// Reports [`Change::CLAIMABLE`] for a stream at this time, or earlier.
    pub(in crate::engine) fn report_claimable_at(&mut self, key: &Key<'_>, at: Time) {
        self.fields.add(key.bytes, at);
    }

    /// Remembers when fields that were just set expire.
    pub(super) fn note_fields(&mut self, key: &Key<'_>, kind: Kind, edits: &[u8]) {
        if kind != Kind::Hash {
            return;
        }
        let mut first = None;
        each_edit(kind, edits, |edit| {
            if let Edit::Put(element) = edit
                && let Some(deadline) = field(element).deadline
            {
                first = Some(first.map_or(deadline, |first: u64| first.min(deadline)));
            }
        });
        if let Some(first) = first {
            self.fields.add(key.bytes, Time(first));
        }
    }

    /// Removes expired fields of some hashes, and returns whether there were any.
    pub(super) fn fields_step(&mut self, now: Time) -> bool {
        let mut more = self.fields.free_step();
        let mut examined = 0;
        while examined < UPKEEP_ITEMS_MAX
            && let Some(name) = self.fields.take_due(now)
        {
            examined += 1 + self.remove_expired_fields(&name, now);
            more = true;
        }
        more
    }

    /// Removes some expired fields of a hash, and returns their number.
    fn remove_expired_fields(&mut self, name: &[u8], now: Time) -> usize {
        let key = self.key(name);
        if self.follows_log(key.group()) {
            // Its primary removes them, but a standby answers queries in the meantime.
            self.index_live_fields(&key, now);
            self.fields.add(name, Time(now.0 + REPLICA_EXPIRY_MS));
            return 0;
        }
        let Some(view) = self.hash(&key, now) else {
            self.tell(name, Change::CLAIMABLE);
            return 0;
        };
        let (expired, mut edits) = (view.expired(now.0, UPKEEP_ITEMS_MAX), Edits::new());
        expired.iter().for_each(|name| edits.remove(name));
        let removed = expired.len();
        // Removing needs no room.
        let is_done =
            self.named(&["hexpired"], |store| store.change(&key, Kind::Hash, &edits, now)).is_ok();
        if is_done {
            self.count_expired_fields(removed);
        }
        if is_done && removed > 0 && self.find(&key).is_none() {
            // No command is there to which listeners could put down the deletion.
            self.tell(name, Change::Named("del"));
        }
        // What has expired and is still there is removed by the next step.
        let soonest = if is_done && removed > 0 { now.0 } else { now.0 + 1 };
        if let Some(next) = self.hash(&key, now).and_then(View::first_deadline) {
            self.fields.add(name, Time(next.max(soonest)));
        }
        removed
    }

    fn hash(&self, key: &Key<'_>, now: Time) -> Option<View<'_>> {
        let view = self.peek(key, now).and_then(|item| item.value.elements());
        view.filter(|view| view.kind() == Kind::Hash)
    }
}

#[cfg(test)]
mod tests {
    use super::FieldDeadlines;
    use crabcache_protocol::command::Time;

    #[test]
    fn the_earliest_comes_first_and_what_is_gone_does_not() {
        let mut fields = FieldDeadlines::default();
        for (name, at) in [("a", 30), ("b", 20), ("c", 10), ("a", 15), ("a", 40), ("d", 12)] {
            fields.add(name.as_bytes(), Time(at));
        }
        fields.forget(b"d");
        fields.forget(b"never there");
        let due = |fields: &mut FieldDeadlines, now| {
            fields.take_due(Time(now)).map(|name| String::from_utf8_lossy(&name).into_owned())
        };
        assert_eq!(due(&mut fields, 9), None);
        assert_eq!(due(&mut fields, 15).as_deref(), Some("c"));
        assert_eq!(due(&mut fields, 15).as_deref(), Some("a"));
        assert_eq!(due(&mut fields, 15), None);
        assert!(fields.bytes() > 0);
        fields.forget_all();
        assert_eq!((due(&mut fields, 99), fields.bytes()), (None, 0));
        while fields.free_step() {}
        assert!(fields.leaving.is_empty());
    }
}

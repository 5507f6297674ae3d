//! The table of registered keys, with the trackers that have read each one.

use super::Who;
use crate::limits::{TRACKED_KEY_BYTES, TRACKED_READER_BYTES, TRACKED_READERS_BYTES};
use cluster::slot::Group;
use crabcache_engine::engine::{Charges, MemoryClass};
use parking_lot::Mutex;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// The registered keys of a node.
pub(super) struct KeyTable {
    /// By group; allocated by the first registration.
    groups: OnceLock<Box<[Mutex<Keys>]>>,
    hasher: RandomState,
    keys: AtomicUsize,
    /// Registrations of these keys.
    items: AtomicUsize,
    memory: Arc<Charges>,
}

/// By the hash of the name. Unlike a hash table, a tree grows and shrinks in small steps, and a
/// walk can continue at any position.
type Keys = BTreeMap<u64, TrackedKey>;

/// A key and the trackers that have registered it.
pub(super) struct TrackedKey {
    pub(super) name: Box<[u8]>,
    readers: Readers,
}

enum Readers {
    One(Who),
    Several(BTreeSet<Who>),
}

/// What the table counts of some keys.
#[derive(Clone, Copy, Default)]
struct Size {
    keys: usize,
    items: usize,
    bytes: usize,
}

/// The result of a registration.
pub(super) enum Added {
    /// The tracker had registered the key already.
    Nothing,
    /// The registration is new.
    Reader,
    /// It is new, and has displaced this key with the same hash, whose readers must be told.
    InsteadOf(TrackedKey),
}

impl TrackedKey {
    pub(super) fn readers(&self) -> impl Iterator<Item = Who> {
        let (one, several) = match &self.readers {
            Readers::One(who) => (Some(who), None),
            Readers::Several(all) => (None, Some(all)),
        };
        one.into_iter().chain(several.into_iter().flatten()).copied()
    }

    fn has_reader(&self, who: Who) -> bool {
        match &self.readers {
            Readers::One(one) => *one == who,
            Readers::Several(all) => all.contains(&who),
        }
    }

    fn add_reader(&mut self, who: Who) {
        match &mut self.readers {
            Readers::One(one) => self.readers = Readers::Several([*one, who].into()),
            Readers::Several(all) => drop(all.insert(who)),
        }
    }

    fn retain_readers(&mut self, mut keeps: impl FnMut(&[u8], Who) -> bool) {
        match &mut self.readers {
            Readers::One(one) if keeps(&self.name, *one) => {}
            Readers::One(_) => self.readers = Readers::Several(BTreeSet::new()),
            Readers::Several(all) => all.retain(|who| keeps(&self.name, *who)),
        }
    }

    /// Nothing once it has no readers.
    fn size(&self) -> Size {
        let (items, readers_bytes) = match &self.readers {
            Readers::One(_) => (1, 0),
            Readers::Several(all) if all.is_empty() => return Size::default(),
            Readers::Several(all) => {
                (all.len(), TRACKED_READERS_BYTES + all.len() * TRACKED_READER_BYTES)
            }
        };
        let name_bytes = self.name.len() + self.name.len() / 8;
        Size { keys: 1, items, bytes: TRACKED_KEY_BYTES + name_bytes + readers_bytes }
    }
}

impl KeyTable {
    pub(super) fn new(memory: Arc<Charges>) -> KeyTable {
        let (groups, hasher, keys, items) = Default::default();
        KeyTable { groups, hasher, keys, items, memory }
    }

    /// Number of keys.
    pub(super) fn keys(&self) -> usize {
        self.keys.load(Ordering::Relaxed)
    }

    /// Number of registrations.
    pub(super) fn items(&self) -> usize {
        self.items.load(Ordering::Relaxed)
    }

    fn of(&self, group: Group) -> &Mutex<Keys> {
        let new = || Group::with_pinned().map(|_| Mutex::default()).collect();
        &self.groups.get_or_init(new)[usize::from(group.number())]
    }

    fn count(&self, old: Size, new: Size) {
        for (sum, old, new) in
            [(&self.keys, old.keys, new.keys), (&self.items, old.items, new.items)]
        {
            if old != new {
                sum.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
            }
        }
        self.memory.change(MemoryClass::Tracking, old.bytes, new.bytes);
    }

    /// Whether a tracker has registered a key.
    pub(super) fn contains(&self, group: Group, name: &[u8], who: Who) -> bool {
        let keys = self.of(group).lock();
        let key = keys.get(&self.hasher.hash_one(name));
        key.is_some_and(|key| *key.name == *name && key.has_reader(who))
    }

    /// Registers a key for a tracker.
    pub(super) fn add(&self, group: Group, name: &[u8], who: Who) -> Added {
        let new = || TrackedKey { name: name.into(), readers: Readers::One(who) };
        let hash = self.hasher.hash_one(name);
        let mut keys = self.of(group).lock();
        let (key, old, added) = match keys.entry(hash) {
            Entry::Vacant(entry) => (entry.insert(new()), Size::default(), Added::Reader),
            Entry::Occupied(entry) => {
                let key = entry.into_mut();
                let (old, mut added) = (key.size(), Added::Reader);
                if *key.name != *name {
                    added = Added::InsteadOf(std::mem::replace(key, new()));
                } else if key.has_reader(who) {
                    return Added::Nothing;
                } else {
                    key.add_reader(who);
                }
                (key, old, added)
            }
        };
        self.count(old, key.size());
        added
    }

    /// Removes the registrations of a key that `keeps` rejects.
    pub(super) fn retain_of(&self, group: Group, name: &[u8], mut keeps: impl FnMut(Who) -> bool) {
        let hash = self.hasher.hash_one(name);
        if let Entry::Occupied(mut entry) = self.of(group).lock().entry(hash)
            && *entry.get().name == *name
            && !self.retain_readers(entry.get_mut(), |_, who| keeps(who))
        {
            entry.remove();
        }
    }

    /// Returns whether the key has readers left.
    fn retain_readers(&self, key: &mut TrackedKey, keeps: impl FnMut(&[u8], Who) -> bool) -> bool {
        let old = key.size();
        key.retain_readers(keeps);
        self.count(old, key.size());
        key.size().items > 0
    }

    /// Removes the registrations of a group that `keeps` rejects.
    pub(super) fn retain(&self, group: Group, mut keeps: impl FnMut(&[u8], Who) -> bool) {
        if self.keys() > 0 {
            self.of(group).lock().retain(|_, key| self.retain_readers(key, &mut keeps));
        }
    }

    /// Like [`KeyTable::retain`], for about `count` registrations from a position on. Returns the
    /// position of the next one.
    pub(super) fn retain_some(
        &self,
        group: Group,
        (mut from, mut count): (u64, usize),
        mut keeps: impl FnMut(Who) -> bool,
    ) -> Option<u64> {
        let mut keys = self.of(group).lock();
        while count > 0 {
            let (&hash, key) = keys.range_mut(from..).next()?;
            count = count.saturating_sub(key.size().items);
            if !self.retain_readers(key, |_, who| keeps(who)) {
                keys.remove(&hash);
            }
            from = hash.checked_add(1)?;
        }
        Some(from)
    }

    /// Removes a random key other than `spared`, if possible one of this group.
    pub(super) fn take_any(&self, first: Group, spared: &[u8]) -> Option<(Group, TrackedKey)> {
        let spared = self.hasher.hash_one(spared);
        let later = (first.number()..).map_while(Group::from_number);
        later.chain(Group::with_pinned()).find_map(|group| {
            let mut keys = self.of(group).lock();
            let others = keys.range((Excluded(spared), Unbounded)).chain(keys.range(..spared));
            let hash = others.map(|(hash, _)| *hash).next()?;
            let key = keys.remove(&hash)?;
            self.count(key.size(), Size::default());
            Some((group, key))
        })
    }
}

//! The table of sampled keys. All miniatures share it, since they mostly hold the same keys.

use crate::engine::sampling::Event;
use crate::engine::store::segments::Region;
use crate::limits::insight::{MINIATURE_KEYS, SIMULATED_KEYS_FACTOR, SIZES};
use cluster::slot::Group;
use crabcache_protocol::command::Time;
use std::ops::{Index, IndexMut};

/// The position of an entry.
pub(super) type Id = u16;
/// The end of a list.
pub(super) const NONE: Id = Id::MAX;
const _: () = assert!(MINIATURE_KEYS as usize * SIMULATED_KEYS_FACTOR < NONE as usize);

/// A key that at least one miniature holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) hash: u64,
    /// The deadline of the real key.
    pub(super) deadline: Time,
    /// For each miniature, how much later the key expires there, because it was loaded at another
    /// time.
    pub(super) delays_ms: [i32; SIZES],
    pub(super) places: [Place; SIZES],
    /// The TTL that the application gives the key; 0 if it is not known.
    pub(super) ttl_ms: u32,
    /// Its share of the capacity: bytes, or 1 under a limit on items.
    pub(super) size: u32,
    pub(super) group: Group,
    pub(super) is_collection: bool,
    /// Whether the last real read missed, so that the next write only loads the key again.
    pub(super) awaits_refill: bool,
    /// The next entry of the same bucket, or the next free one.
    chain: Id,
}

/// The state of a key in one miniature.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Place {
    /// `None` if the miniature does not hold the key.
    pub(super) region: Option<Region>,
    pub(super) references: u8,
    pub(super) previous: Id,
    pub(super) next: Id,
}

impl Entry {
    pub(super) fn is_held(&self) -> bool {
        self.places.iter().any(|place| place.region.is_some())
    }

    /// When the key expires in a miniature.
    pub(super) fn deadline_in(&self, miniature: usize) -> Time {
        Time(self.deadline.0.saturating_add_signed(self.delays_ms[miniature].into()))
    }

    pub(super) fn set_deadline_in(&mut self, miniature: usize, deadline: Time) {
        let delay = i128::from(deadline.0) - i128::from(self.deadline.0);
        self.delays_ms[miniature] = i32::try_from(delay).unwrap_or(0);
    }
}

/// A hash table whose entries keep their positions.
#[derive(Debug)]
pub(super) struct Entries {
    entries: Vec<Entry>,
    /// As many as there can be entries.
    buckets: Box<[Id]>,
    free: Id,
}

impl Entries {
    pub(super) fn new(len_max: usize) -> Entries {
        Entries {
            entries: Vec::with_capacity(len_max),
            buckets: vec![NONE; len_max].into(),
            free: NONE,
        }
    }

    /// All positions are below this.
    pub(super) fn end(&self) -> Id {
        self.entries.len() as Id
    }

    pub(super) fn is_full(&self) -> bool {
        self.free == NONE && self.entries.len() == self.buckets.len()
    }

    pub(super) fn capacity(&self) -> usize {
        self.buckets.len()
    }

    fn bucket(&self, hash: u64) -> usize {
        (((hash >> 32) * self.buckets.len() as u64) >> 32) as usize
    }

    pub(super) fn find(&self, hash: u64) -> Option<Id> {
        let mut id = self.buckets[self.bucket(hash)];
        while id != NONE && self[id].hash != hash {
            id = self[id].chain;
        }
        (id != NONE).then_some(id)
    }

    /// Adds the key of an event to a table that is not full.
    pub(super) fn insert(&mut self, event: &Event) -> Id {
        let bucket = self.bucket(event.hash);
        let entry = Entry {
            hash: event.hash,
            deadline: Event::NEVER,
            delays_ms: [0; SIZES],
            places: Default::default(),
            ttl_ms: 0,
            size: 0,
            group: event.group,
            is_collection: event.is_collection,
            awaits_refill: false,
            chain: self.buckets[bucket],
        };
        let id = if self.free == NONE { self.end() } else { self.free };
        if id == self.end() {
            self.entries.push(entry);
        } else {
            self.free = std::mem::replace(&mut self[id], entry).chain;
        }
        self.buckets[bucket] = id;
        id
    }

    /// Frees an entry that the last miniature has just removed.
    pub(super) fn remove(&mut self, id: Id) {
        let (bucket, next) = (self.bucket(self[id].hash), self[id].chain);
        let mut link = &mut self.buckets[bucket];
        while *link != id {
            let at = usize::from(*link);
            link = &mut self.entries[at].chain;
        }
        *link = next;
        self[id].chain = std::mem::replace(&mut self.free, id);
    }
}

impl Index<Id> for Entries {
    type Output = Entry;

    #[inline]
    fn index(&self, id: Id) -> &Entry {
        &self.entries[usize::from(id)]
    }
}

impl IndexMut<Id> for Entries {
    #[inline]
    fn index_mut(&mut self, id: Id) -> &mut Entry {
        &mut self.entries[usize::from(id)]
    }
}

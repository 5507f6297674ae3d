//! One simulated cache: a FIFO window and a CLOCK, which evict by the rules of `evict`.

use super::entries::{Entries, Id, NONE, Place};
use crate::engine::Policy;
use crate::engine::store::admission::{Admission, Contender};
use crate::engine::store::evict::{LARGE_FACTOR, TRACKING_FROM};
use crate::engine::store::index::REFERENCES_MAX;
use crate::engine::store::segments::Region;
use crate::engine::store::sketch::COUNT_MAX;
use crate::limits::SECOND_CHANCES_MAX;

/// A miniature has stopped growing if it gains at most this part between two checks.
const GROWTH_PART: u64 = 32;

/// A doubly linked list of entries, oldest first.
#[derive(Clone, Copy, Debug)]
struct Queue {
    first: Id,
    last: Id,
    len: u64,
    size: u64,
}

#[derive(Debug)]
pub(super) struct Miniature {
    /// Its position in the arrays of an entry.
    index: usize,
    policy: Policy,
    pub(super) capacity: u64,
    /// The window and the main region.
    queues: [Queue; 2],
    /// Like a shard, it counts accesses only once it is nearly full.
    is_tracking: bool,
    admission: Option<Admission>,
    pub(super) has_evicted: bool,
    is_growing: bool,
    checked_size: u64,
}

impl Miniature {
    pub(super) fn new(index: usize, policy: Policy) -> Miniature {
        Miniature {
            index,
            policy,
            capacity: 0,
            queues: [Queue { first: NONE, last: NONE, len: 0, size: 0 }; 2],
            is_tracking: false,
            admission: None,
            has_evicted: false,
            is_growing: true,
            checked_size: 0,
        }
    }

    fn size(&self) -> u64 {
        self.queues[0].size + self.queues[1].size
    }

    fn len(&self) -> u64 {
        self.queues[0].len + self.queues[1].len
    }

    pub(super) fn is_warming_up(&self) -> bool {
        self.is_growing && !self.has_evicted
    }

    pub(super) fn check_growth(&mut self) {
        self.is_growing = self.size() > self.checked_size + self.checked_size / GROWTH_PART;
        self.checked_size = self.size();
    }

    pub(super) fn holds(&self, entries: &Entries, id: Id) -> bool {
        entries[id].places[self.index].region.is_some()
    }

    /// Counts reads or writes of a key that it holds.
    #[inline]
    pub(super) fn touch(&mut self, entries: &mut Entries, id: Id, count: u32, is_read: bool) {
        if !self.is_tracking || count == 0 {
            return;
        }
        let (hash, place) = (entries[id].hash, &mut entries[id].places[self.index]);
        let counted = count.min(COUNT_MAX.into()) as u8;
        place.references = (place.references + counted).min(REFERENCES_MAX);
        if let Some(admission) = &mut self.admission {
            (0..counted).for_each(|_| admission.accessed(hash, place.region.filter(|_| is_read)));
        }
    }

    pub(super) fn missed(&mut self) {
        if let Some(admission) = &mut self.admission {
            admission.missed();
        }
    }

    /// Notes that the size of an entry is about to change.
    pub(super) fn resize(&mut self, entries: &Entries, id: Id, size: u32) {
        if let Some(region) = entries[id].places[self.index].region {
            let queue = &mut self.queues[region as usize];
            queue.size = queue.size - u64::from(entries[id].size) + u64::from(size);
        }
    }

    /// Adds a key that it does not hold, and evicts others for it.
    pub(super) fn insert(&mut self, entries: &mut Entries, id: Id) {
        let (hash, size) = (entries[id].hash, u64::from(entries[id].size));
        self.make_room(entries, size);
        self.start_tracking();
        let is_full = self.size() + size + self.capacity / GROWTH_PART >= self.capacity;
        if !is_full && self.queues[0].size > self.window_target() {
            self.move_to_main(entries, self.queues[0].first, 0);
        }
        let region = self.admission.as_mut().map_or(Region::Main, |admission| {
            admission.accessed(hash, None);
            if admission.was_rejected(hash) { Region::Main } else { Region::Window }
        });
        self.push(entries, id, region, 0);
    }

    /// Removes a key if it holds it. The entry is freed unless another miniature holds it.
    pub(super) fn remove(&mut self, entries: &mut Entries, id: Id) {
        if self.holds(entries, id) {
            self.unlink(entries, id);
            if !entries[id].is_held() {
                entries.remove(id);
            }
        }
    }

    /// Evicts until `size` more fit.
    pub(super) fn make_room(&mut self, entries: &mut Entries, size: u64) {
        while self.size() + size > self.capacity && self.len() > 0 {
            self.has_evicted = true;
            let loser = self.choose_loser(entries);
            self.remove(entries, loser);
        }
    }

    fn start_tracking(&mut self) {
        self.is_tracking |= self.size() >= self.capacity / 100 * TRACKING_FROM;
        let is_outgrown = |admission: &Admission| self.len() > 2 * admission.capacity() as u64;
        if self.is_tracking && self.admission.as_ref().is_none_or(is_outgrown) {
            let at_limit = self.len().saturating_mul(self.capacity) / self.size().max(1);
            self.admission = Admission::of(self.policy, at_limit.min(2 * self.len()) as usize);
        }
    }

    fn window_target(&self) -> u64 {
        self.admission.as_ref().map_or(0, |it| (it.window() * self.size() as f64) as u64)
    }

    /// The key to evict. If it is not the oldest of an overfull window, that one is admitted.
    fn choose_loser(&mut self, entries: &mut Entries) -> Id {
        let [window, main] = self.queues;
        if let Some(admission) = &mut self.admission {
            admission.adapt(window.len + main.len, window.size, main.size);
        }
        if main.len == 0 {
            return window.first;
        }
        let victim = self.next_victim(entries);
        if window.size <= self.window_target() {
            return victim;
        }
        let [candidate, challenged] = [window.first, victim].map(|id| Contender {
            hash: entries[id].hash,
            size: entries[id].size.into(),
            references: entries[id].places[self.index].references,
            is_collection: entries[id].is_collection,
        });
        let Some(admission) = &mut self.admission else { return victim };
        if !admission.admit(candidate, challenged) {
            return window.first;
        }
        let mean = main.size / main.len;
        let earned = if candidate.size > LARGE_FACTOR * mean { candidate.references } else { 0 };
        let chances = admission.chances(candidate.size, mean).max(earned);
        self.move_to_main(entries, window.first, chances);
        victim
    }

    /// Advances the CLOCK to a key that was not used since the hand last passed it.
    fn next_victim(&mut self, entries: &mut Entries) -> Id {
        for _ in 0..SECOND_CHANCES_MAX {
            let first = self.queues[1].first;
            match entries[first].places[self.index].references {
                0 => break,
                references => self.move_to_main(entries, first, references - 1),
            }
        }
        self.queues[1].first
    }

    fn move_to_main(&mut self, entries: &mut Entries, id: Id, references: u8) {
        self.unlink(entries, id);
        self.push(entries, id, Region::Main, references);
    }

    fn push(&mut self, entries: &mut Entries, id: Id, region: Region, references: u8) {
        let queue = &mut self.queues[region as usize];
        let previous = std::mem::replace(&mut queue.last, id);
        match previous {
            NONE => queue.first = id,
            _ => entries[previous].places[self.index].next = id,
        }
        let region = Some(region);
        entries[id].places[self.index] = Place { region, references, previous, next: NONE };
        queue.len += 1;
        queue.size += u64::from(entries[id].size);
    }

    fn unlink(&mut self, entries: &mut Entries, id: Id) {
        let place = std::mem::take(&mut entries[id].places[self.index]);
        let Place { region: Some(region), previous, next, .. } = place else { return };
        let queue = &mut self.queues[region as usize];
        match previous {
            NONE => queue.first = next,
            _ => entries[previous].places[self.index].next = next,
        }
        match next {
            NONE => queue.last = previous,
            _ => entries[next].places[self.index].previous = previous,
        }
        queue.len -= 1;
        queue.size -= u64::from(entries[id].size);
    }
}

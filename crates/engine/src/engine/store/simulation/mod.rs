//! Estimates the misses of a database at other sizes, by running its eviction policy on a hash
//! sample of the keys (Waldspurger, Saemundsson, Ahmad, Park: Cache Modeling and Optimization using
//! Miniature Simulations, USENIX ATC 2017). See `docs/internals/observability.md`.

mod entries;
mod miniature;

use crate::engine::Policy;
use crate::engine::sampling::{Batch, Event, Operation, Plan, rank};
use crate::limits::insight::{EVENTS_MAX, MINIATURE_KEYS, SIMULATED_KEYS_FACTOR, SIZES};
use crabcache_protocol::command::Time;
use entries::{Entries, Entry, Id};
use miniature::Miniature;

/// A key counts as at most this part of the smallest miniature. A value that a real cache holds
/// easily would otherwise displace all others.
const KEY_SIZE_PART: u64 = 16;
/// Entries that are checked for expiry with each write.
const SWEEP_ENTRIES: usize = 32;
/// Operations before growth is first checked. Each later check comes after half as many again.
const FIRST_CHECK_OPERATIONS: u64 = 512;
/// Approximate memory of the sketches and ghosts of all miniatures, for each entry.
const ADMISSION_BYTES_PER_ENTRY: usize = 10;
/// Buffered events for each key of the miniature of the current size.
const EVENTS_PER_KEY: usize = 4;

/// What a batch has shown. Misses are scaled up from the sample to all keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcome {
    /// Operations on sampled keys.
    pub operations: u64,
    /// The reads among them.
    pub reads: u64,
    /// Misses at each size.
    pub misses: [f64; SIZES],
    /// Real misses of evicted keys that each size still held.
    pub avoidable_misses: [f64; SIZES],
}

/// The miniature caches of one database.
#[derive(Debug)]
pub struct Simulation {
    plan: Plan,
    /// Whether capacities are numbers of keys instead of bytes.
    counts_keys: bool,
    capacities: [f64; SIZES],
    entries: Entries,
    miniatures: [Miniature; SIZES],
    /// The last entry that was checked for expiry; `None` until a key has a TTL.
    sweep: Option<Id>,
    operations: u64,
    next_check: u64,
}

impl Simulation {
    /// Whether a policy can be simulated.
    pub fn supports(policy: Policy) -> bool {
        use Policy::{AllKeysLfu, AllKeysLru, CacheEntries, TinyLfu};
        matches!(policy, CacheEntries | TinyLfu | AllKeysLfu | AllKeysLru)
    }

    /// Simulates the share `rate` of all keys, of which the current size holds about `keys`.
    pub fn new(policy: Policy, rate: f64, keys: u64, counts_keys: bool) -> Simulation {
        let keys = keys.clamp(1, MINIATURE_KEYS) as usize;
        let threshold = ((rate * f64::from(u32::MAX)) as u32).max(1);
        Simulation {
            plan: Plan { threshold, events: (keys * EVENTS_PER_KEY).min(EVENTS_MAX) },
            counts_keys,
            capacities: [0.0; SIZES],
            entries: Entries::new(keys * SIMULATED_KEYS_FACTOR),
            miniatures: std::array::from_fn(|index| Miniature::new(index, policy)),
            sweep: None,
            operations: 0,
            next_check: FIRST_CHECK_OPERATIONS,
        }
    }

    /// What the shards must sample.
    pub fn plan(&self) -> Plan {
        self.plan
    }

    fn rate(&self) -> f64 {
        f64::from(self.plan.threshold) / f64::from(u32::MAX)
    }

    /// Its memory when it is full, including the buffers in the shards. A figure that grew with the
    /// miniatures would make a full node evict while clients only read.
    pub fn bytes(&self) -> u64 {
        let per_entry = size_of::<Entry>() + size_of::<Id>() + ADMISSION_BYTES_PER_ENTRY;
        (self.entries.capacity() * per_entry + self.plan.events * size_of::<Event>()) as u64
    }

    /// For each size, whether its miniature is neither full nor has stopped growing.
    pub fn warming_up(&self) -> [bool; SIZES] {
        self.miniatures.each_ref().map(Miniature::is_warming_up)
    }

    /// Sets what a real cache of each size would hold.
    pub fn set_capacities(&mut self, capacities: [f64; SIZES]) {
        self.capacities = capacities;
        let rate = self.rate();
        for (miniature, capacity) in self.miniatures.iter_mut().zip(capacities) {
            miniature.capacity = (capacity * rate).round() as u64;
            miniature.make_room(&mut self.entries, 0);
        }
    }

    /// Applies the events of a batch.
    pub fn run(&mut self, batch: &Batch) -> Outcome {
        if !batch.emptied.is_empty() {
            let mut emptied = batch.emptied.clone();
            emptied.sort_unstable();
            self.remove_all(|entry| emptied.binary_search(&entry.group).is_ok());
        }
        let mut outcome = Outcome::default();
        for event in &batch.events {
            while self.entries.is_full() {
                self.thin_sample();
            }
            if rank(event.hash) < self.plan.threshold {
                self.apply(event, &mut outcome);
            }
        }
        outcome
    }

    /// Drops a quarter of the sample. Unlike a restart, this keeps the miniatures warm.
    fn thin_sample(&mut self) {
        let threshold = self.plan.threshold / 4 * 3;
        self.plan.threshold = threshold;
        self.remove_all(|entry| rank(entry.hash) >= threshold);
        self.set_capacities(self.capacities);
    }

    fn apply(&mut self, event: &Event, outcome: &mut Outcome) {
        let found = self.entries.find(event.hash).filter(|id| self.expire(*id, event.now));
        match (event.operation, found) {
            (Operation::Hit, _) => self.hit(found, event, outcome),
            (Operation::Miss, _) => self.miss(found, event, outcome),
            (Operation::Write, _) => self.write(found, event),
            (Operation::SetTtl, Some(id)) => self.set_deadline(id, event),
            (Operation::Delete, Some(id)) => self.remove(id),
            (Operation::SetTtl | Operation::Delete, None)
            | (Operation::Evict | Operation::Expire, _) => {}
        }
        let operations = u64::from(event.count) + u64::from(event.later_hits);
        outcome.reads += u64::from(event.later_hits);
        outcome.operations += operations;
        self.operations += operations;
        if self.operations >= self.next_check {
            self.next_check = self.operations + self.operations / 2;
            self.miniatures.iter_mut().for_each(Miniature::check_growth);
        }
    }

    /// A miniature that lacks the key loads it, as the application would have done.
    fn hit(&mut self, found: Option<Id>, event: &Event, outcome: &mut Outcome) {
        outcome.reads += u64::from(event.count);
        let (id, weight) = (self.update(found, event), 1.0 / self.rate());
        if found.is_none() {
            self.entries[id].ttl_ms = 0;
        }
        for (index, miniature) in self.miniatures.iter_mut().enumerate() {
            let is_held = miniature.holds(&self.entries, id);
            if !is_held {
                // An unknown key that it cannot have evicted is older than the simulation.
                if found.is_some() || miniature.has_evicted {
                    outcome.misses[index] += weight;
                    miniature.missed();
                }
                miniature.insert(&mut self.entries, id);
                let entry = &mut self.entries[id];
                let reloaded = Time(event.now.0 + u64::from(entry.ttl_ms));
                entry.set_deadline_in(index, reloaded.max(entry.deadline));
            }
            miniature.touch(&mut self.entries, id, event.count - u32::from(!is_held), true);
        }
    }

    fn miss(&mut self, found: Option<Id>, event: &Event, outcome: &mut Outcome) {
        outcome.reads += u64::from(event.count);
        let weight = f64::from(event.count) / self.rate();
        for (index, miniature) in self.miniatures.iter_mut().enumerate() {
            let Some(id) = found.filter(|id| miniature.holds(&self.entries, *id)) else {
                outcome.misses[index] += weight;
                miniature.missed();
                continue;
            };
            miniature.touch(&mut self.entries, id, event.count, true);
            self.entries[id].awaits_refill = true;
            if self.entries[id].deadline > event.now {
                outcome.avoidable_misses[index] += weight;
            }
        }
    }

    /// A miniature that holds the key ignores a refill, which the application would not have sent.
    fn write(&mut self, found: Option<Id>, event: &Event) {
        let refilled = found.map(|id| self.entries[id]).filter(|entry| entry.awaits_refill);
        let id = self.update(found, event);
        for (index, miniature) in self.miniatures.iter_mut().enumerate() {
            let mut writes = event.count - 1;
            if !miniature.holds(&self.entries, id) {
                miniature.insert(&mut self.entries, id);
                self.entries[id].delays_ms[index] = 0;
            } else if let Some(before) = &refilled {
                self.entries[id].set_deadline_in(index, before.deadline_in(index));
            } else {
                writes += 1;
            }
            miniature.touch(&mut self.entries, id, writes, false);
            miniature.touch(&mut self.entries, id, event.later_hits, true);
        }
        self.sweep_expired(event.now);
    }

    /// Creates or updates the entry of a key that really exists.
    fn update(&mut self, found: Option<Id>, event: &Event) -> Id {
        let id = found.unwrap_or_else(|| self.entries.insert(event));
        let size_max =
            if self.counts_keys { 1 } else { self.miniatures[0].capacity / KEY_SIZE_PART };
        let size = u64::from(event.bytes).min(size_max).max(1) as u32;
        if size != self.entries[id].size {
            self.miniatures.iter_mut().for_each(|it| it.resize(&self.entries, id, size));
            self.entries[id].size = size;
        }
        self.entries[id].awaits_refill = false;
        self.set_deadline(id, event);
        id
    }

    fn set_deadline(&mut self, id: Id, event: &Event) {
        let entry = &mut self.entries[id];
        if entry.deadline != event.deadline {
            (entry.deadline, entry.delays_ms) = (event.deadline, [0; SIZES]);
            entry.ttl_ms = u32::try_from(event.deadline.0.saturating_sub(event.now.0)).unwrap_or(0);
            self.sweep.get_or_insert(0);
        }
    }

    /// Removes a key from the miniatures in which it has expired, and returns whether any is left.
    fn expire(&mut self, id: Id, now: Time) -> bool {
        if self.entries[id].deadline != Event::NEVER {
            for (index, miniature) in self.miniatures.iter_mut().enumerate() {
                if self.entries[id].deadline_in(index) <= now {
                    miniature.remove(&mut self.entries, id);
                }
            }
        }
        self.entries[id].is_held()
    }

    fn sweep_expired(&mut self, now: Time) {
        let Some(mut id) = self.sweep else { return };
        for _ in 0..SWEEP_ENTRIES {
            id = if id + 1 < self.entries.end() { id + 1 } else { 0 };
            self.expire(id, now);
        }
        self.sweep = Some(id);
    }

    fn remove(&mut self, id: Id) {
        self.miniatures.iter_mut().for_each(|miniature| miniature.remove(&mut self.entries, id));
    }

    fn remove_all(&mut self, is_removed: impl Fn(&Entry) -> bool) {
        for id in 0..self.entries.end() {
            if is_removed(&self.entries[id]) {
                self.remove(id);
            }
        }
    }
}

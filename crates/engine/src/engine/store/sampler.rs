//! Samples a shard's operations into bounded buffers: random ones for the traffic by prefix, and
//! all operations on a hash sample of the keys for the miniature caches.

use super::index::Word;
use super::segments::Region;
use super::{Key, Role, Store};
use crate::engine::sampling::{Batch, Event, Operation, Plan, TrafficSample, Usage, rank};
use crate::limits::insight::{
    SHARD_BUFFER_MIN, SHARD_SAMPLES_MAX, TRAFFIC_INTERVAL, TRAFFIC_SAMPLES_MAX,
};
use cluster::slot::Group;
use crabcache_protocol::command::Time;

/// A new event can be merged with one of this many previous ones, so that hot keys need no space.
const MERGE_DISTANCE: usize = 8;

/// The part of the sampler that every operation uses.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Trigger {
    /// Operations until the next traffic sample; at least 1 between operations.
    countdown: u32,
    /// Keys of a lower [`rank`] are simulated.
    threshold: u32,
}

impl Trigger {
    pub(super) const OFF: Trigger = Trigger { countdown: u32::MAX, threshold: 0 };
}

/// What a shard has sampled since it was last collected.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    random: u64,
    /// The mean distance between traffic samples, and so the weight of each.
    interval: u32,
    traffic: Vec<TrafficSample>,
    traffic_max: usize,
    events: Vec<Event>,
    dropped_events: u64,
    emptied: Vec<Group>,
    /// The shard's counters at the last collection.
    collected: super::Counters,
}

impl Sampler {
    /// A random distance, because a fixed one could stay in step with a client's pattern.
    fn next_countdown(&mut self) -> u32 {
        self.random = self.random.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(1);
        let range = u64::from(self.interval.saturating_mul(2) - 1);
        1 + (((self.random >> 32) * range) >> 32) as u32
    }

    fn add_traffic(&mut self, sample: TrafficSample) {
        if self.traffic.capacity() == 0 {
            self.traffic.reserve_exact(self.traffic_max);
        }
        self.traffic.push(sample);
        if self.traffic.len() == self.traffic_max {
            let mut keeps = [false, true].into_iter().cycle();
            self.traffic.retain(|_| keeps.next() == Some(true));
            self.interval = self.interval.saturating_mul(2);
        }
    }

    fn add_event(&mut self, mut event: Event) {
        // Each worker has its own reading of the clock, and events are sorted by time later.
        event.now = self.events.last().map_or(event.now, |last| last.now.max(event.now));
        let mut recent = self.events.iter_mut().rev().take(MERGE_DISTANCE);
        if recent.find(|last| last.hash == event.hash).is_some_and(|last| last.absorb(&event)) {
            return;
        }
        if self.events.len() < self.events.capacity() {
            self.events.push(event);
        } else {
            self.dropped_events += 1;
        }
    }
}

impl Store {
    /// Offers a read, write or deletion for sampling. A write must already be stored.
    #[inline(always)]
    pub(in crate::engine) fn sample(&mut self, key: &Key<'_>, operation: Operation, now: Time) {
        self.trigger.countdown -= 1;
        if self.trigger.countdown == 0 || rank(key.hash) < self.trigger.threshold {
            self.take_sample(key, operation, None, now);
        }
    }

    /// Offers a change of TTL for sampling, also of an absent key: a larger cache might have it.
    pub(in crate::engine) fn sample_ttl(&mut self, key: &Key<'_>, to: Option<Time>, now: Time) {
        self.trigger.countdown -= 1;
        self.take_sample(key, Operation::SetTtl, to, now);
    }

    #[inline(never)]
    #[cold]
    fn take_sample(&mut self, key: &Key<'_>, operation: Operation, to: Option<Time>, now: Time) {
        let is_replica = self.roles.is_replica(self.local(key.group()));
        if self.trigger.countdown == 0 {
            self.add_traffic(TrafficSample::new(key.bytes, operation, is_replica));
        }
        if rank(key.hash) >= self.trigger.threshold || is_replica || self.replaying {
            return;
        }
        let mut event = Event::new(key, operation, to, now);
        if matches!(operation, Operation::Hit | Operation::Write) {
            let Some(at) = self.find(key) else { return };
            let offset = self.index.get(&at).offset();
            let item = self.segments.item(offset);
            event.deadline = item.deadline.unwrap_or(Event::NEVER);
            event.is_collection = item.kind().is_some();
            event.bytes = u32::try_from(self.bytes_at(offset)).unwrap_or(u32::MAX);
        }
        if let Some(sampler) = &mut self.sampler {
            sampler.add_event(event);
        }
    }

    /// Offers the eviction or expiry of an item for sampling. The miniatures decide on their own.
    #[inline]
    pub(super) fn sample_removal(&mut self, local: usize, offset: u64, operation: Operation) {
        self.trigger.countdown -= 1;
        if self.trigger.countdown == 0 {
            let is_replica = self.roles.is_replica(local);
            self.add_traffic(TrafficSample::new(self.name_at(offset), operation, is_replica));
        }
    }

    fn add_traffic(&mut self, sample: TrafficSample) {
        let Some(sampler) = &mut self.sampler else {
            self.trigger = Trigger::OFF;
            return;
        };
        // Changes count on primaries only. A replayed record can evict keys that this node leads.
        let counts = match sample.operation {
            Operation::Hit | Operation::Miss => true,
            Operation::Evict | Operation::Expire => !sample.is_replica,
            Operation::Write | Operation::SetTtl | Operation::Delete => {
                !sample.is_replica && !self.replaying
            }
        };
        if counts {
            sampler.add_traffic(sample);
        }
        self.trigger.countdown = sampler.next_countdown();
    }

    /// Notes that a group, or all of them, was flushed or has another primary now.
    pub(super) fn sample_emptied(&mut self, group: Option<Group>) {
        let Some(sampler) = self.sampler.as_mut().filter(|_| self.trigger.threshold > 0) else {
            return;
        };
        // The simulation empties groups before it applies the events of a batch.
        sampler.events.retain(|event| group.is_some_and(|group| event.group != group));
        match group {
            None => sampler.emptied = self.groups.iter().collect(),
            Some(group) if sampler.emptied.contains(&group) => {}
            Some(group) => sampler.emptied.push(group),
        }
    }

    /// Moves the samples to `batch`, and continues by `plan` as one of `shards` shards.
    pub(in crate::engine) fn collect(&mut self, plan: Plan, shards: usize, batch: &mut Batch) {
        let sampler = self.sampler.get_or_insert_with(|| {
            Box::new(Sampler {
                random: crate::engine::key::hash(&self.account.shard.to_le_bytes(), &self.seed),
                traffic_max: (TRAFFIC_SAMPLES_MAX / shards)
                    .clamp(SHARD_BUFFER_MIN, SHARD_SAMPLES_MAX),
                collected: self.counters,
                ..Sampler::default()
            })
        });
        let weight = std::mem::replace(&mut sampler.interval, TRAFFIC_INTERVAL);
        batch.traffic.extend(sampler.traffic.drain(..).map(|sample| (sample, weight)));
        if weight != TRAFFIC_INTERVAL {
            self.trigger.countdown = sampler.next_countdown();
        }

        let fill = sampler.events.len() as f64 / sampler.events.capacity().max(1) as f64;
        batch.fill = batch.fill.max(fill);
        batch.events.append(&mut sampler.events);
        batch.emptied.append(&mut sampler.emptied);
        batch.dropped_events += std::mem::take(&mut sampler.dropped_events);
        let events =
            if plan.events == 0 { 0 } else { (plan.events / shards).max(SHARD_BUFFER_MIN) };
        if sampler.events.capacity() != events {
            sampler.events = Vec::with_capacity(events);
        }
        self.trigger.threshold = plan.threshold;

        let before = std::mem::replace(&mut sampler.collected, self.counters);
        batch.hits += self.counters.hits - before.hits;
        batch.misses += self.counters.misses - before.misses;
        batch.evictions += self.counters.evictions - before.evictions;
    }

    /// Stops sampling and frees the buffers.
    pub(in crate::engine) fn stop_sampling(&mut self) {
        (self.trigger, self.sampler) = (Trigger::OFF, None);
    }

    /// Adds what this shard holds.
    pub(in crate::engine) fn add_usage(&self, usage: &mut Usage) {
        let (stats, replicas) = (self.stats(), self.segments.sums(Region::Replica));
        let mut primary_keys = 0;
        for group in self.groups.iter().filter(|group| self.role(*group) == Role::Primary) {
            primary_keys += self.count(group);
            usage.primary_groups += 1;
            usage.leadership ^= u64::from(rank(u64::from(group.number()) + 1)).pow(2);
        }
        // After a change of roles, items stay in the region of their old role for a while.
        let (bytes, keys) = match stats.items.saturating_sub(replicas.items) {
            keys if keys < primary_keys => (stats.live_bytes, stats.items),
            keys => (stats.live_bytes.saturating_sub(replicas.bytes + replicas.big_bytes), keys),
        };
        let primary_bytes = u128::from(bytes) * u128::from(primary_keys) / u128::from(keys.max(1));
        // The miniature caches weigh keys as MEMORY USAGE does, without compression.
        let plain_bytes = stats.live_bytes + stats.saved_bytes;
        let primary_bytes =
            primary_bytes * u128::from(plain_bytes) / u128::from(stats.live_bytes.max(1));
        let slot_bytes = size_of::<Word>() as u64;
        usage.policy = Some(self.policy);
        usage.keys += stats.items;
        usage.primary_keys += primary_keys;
        usage.primary_bytes += primary_bytes as u64 + primary_keys * slot_bytes;
        usage.key_bytes += plain_bytes + stats.items * slot_bytes;
        usage.saved_bytes += stats.saved_bytes;
        usage.occupied_bytes += stats.live_bytes + stats.dead_bytes + stats.index_bytes;
        usage.used_bytes += stats.used_bytes;
        if self.limit_items != u64::MAX {
            usage.max_keys = Some(usage.max_keys.unwrap_or(0).saturating_add(self.limit_items));
        }
    }
}

//! Statistics of a store.

use super::admission::Admission;
use super::segments::Region;
use super::{Policy, Store};
use crate::engine::ByCause;
use crate::engine::division::Demand;
use crate::engine::item_shares::Use;
use crate::engine::quotas::Demands;
use crate::limits::compression::REPORTED_STEP_BYTES;
use crate::limits::scale::LOAD_SAMPLE_ITEMS;
use cluster::slot::Group;
use crabcache_protocol::command::Time;

/// Statistics of a store. Totals count since its creation.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreStats {
    /// Current number of items, including expired ones that were not removed.
    pub items: u64,
    /// Of these, items with a deadline.
    pub items_with_deadline: u64,
    /// The sum of their deadlines, in milliseconds since the Unix epoch.
    pub deadline_sum_ms: u128,
    /// Reads that found a live item.
    pub hits: u64,
    /// Reads that found none.
    pub misses: u64,
    /// Items evicted, …
    pub evictions: u64,
    /// … and their causes.
    pub evicted_for: ByCause,
    /// Candidates accepted into the main region.
    pub admissions: u64,
    /// Candidates rejected.
    pub rejections: u64,
    /// Items removed after their deadline.
    pub expiries: u64,
    /// Current memory use: items, index, sketch, large values, and an even share of what else
    /// counts against the node's limit, other than loose values.
    pub used_bytes: u64,
    /// Current size of live items: keys, values and headers, with large values in whole pages.
    pub live_bytes: u64,
    /// Current size of the index.
    pub index_bytes: u64,
    /// Current size of large values in whole pages.
    pub big_bytes: u64,
    /// Bytes in segments that hold nothing any more now.
    pub dead_bytes: u64,
    /// Current number of compressed strings, …
    pub compressed_items: u64,
    /// … and how much more memory they would take uncompressed.
    pub saved_bytes: u64,
    /// Current number of the items that the policy `auto` keeps as state, …
    pub state_items: u64,
    /// … and their part of `live_bytes`.
    pub state_bytes: u64,
}

impl StoreStats {
    /// How long the items of these stores that have a deadline still live on average, in
    /// milliseconds; 0 without any.
    pub fn mean_ttl_ms(stores: &[StoreStats], now_ms: u64) -> u64 {
        let items: u64 = stores.iter().map(|store| store.items_with_deadline).sum();
        let deadlines: u128 = stores.iter().map(|store| store.deadline_sum_ms).sum();
        let mean = deadlines.checked_div(items.into()).unwrap_or(0);
        u64::try_from(mean).unwrap_or(u64::MAX).saturating_sub(now_ms)
    }
}

/// Counters that commands and upkeep move.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counters {
    pub(super) hits: u64,
    pub(super) misses: u64,
    pub(super) evictions: u64,
    pub(super) evicted_for: ByCause,
    pub(super) expiries: u64,
    pub(super) long_writes: u64,
}

impl Store {
    /// Number of items, including expired ones that were not removed.
    pub fn len(&self) -> u64 {
        self.segments.live_items() - self.index.detached_items()
    }

    /// Whether there are no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of items in a group, including expired ones that were not removed.
    pub fn group_len(&self, group: Group) -> u64 {
        self.index.count(self.local(group)).into()
    }

    /// Estimates a group's memory from its first items in hash order. The largest of them counts
    /// only once, since it may be an outlier.
    pub(in crate::engine) fn estimate_bytes(&self, group: Group, now: Time) -> u64 {
        let (mut seen, mut sum, mut largest) = (0_u64, 0, 0);
        self.walk(group, 0, LOAD_SAMPLE_ITEMS, now, |name, _| {
            let bytes = self.item_bytes(&self.key(name), now).unwrap_or(0);
            (seen, sum, largest) = (seen + 1, sum + bytes, largest.max(bytes));
        });
        let mean = (sum - largest) / seen.saturating_sub(1).max(1);
        let plain = sum + mean * self.group_len(group).saturating_sub(seen);
        let live = u128::from(self.segments.live_bytes() + self.bigs.bytes() + self.larges.bytes());
        let saved = u128::from(self.saved_bytes());
        plain - (u128::from(plain) * saved / (live + saved).max(1)) as u64
    }

    /// Use of the limit on items.
    pub(in crate::engine) fn item_use(&self) -> Use {
        Use { held: self.len(), limit: self.limit_items }
    }

    /// Like [`Store::item_use`], without the items that a policy which keeps some may evict.
    pub(in crate::engine) fn unevictable_item_use(&self) -> Use {
        if self.policy == Policy::CacheEntries {
            return Use { held: self.segments.sums(Region::State).items, limit: self.limit_items };
        }
        let volatile =
            if self.policy.only_volatile() { self.volatile_size_for_writes().1 } else { 0 };
        Use { held: self.len().saturating_sub(volatile), limit: self.limit_items }
    }

    /// What the shard holds of the node's limits. Replicas count as evictable if they are on their
    /// primaries; the size of those with a TTL is estimated from their number.
    pub(in crate::engine) fn demands(&self) -> Demands {
        let (items, bytes) = (self.len(), if self.is_empty() { 0 } else { self.used_bytes() });
        let [led, followed] = self.segments.with_deadline;
        let (evictable_bytes, evictable_items) = if self.policy.only_volatile() {
            let mean = bytes.saturating_sub(self.larges.bytes()) / items.max(1);
            (self.segments.volatile_bytes[0] + followed * mean, led + followed)
        } else if self.policy.is_for_cache() {
            let (state_bytes, state_items) = self.state_size();
            (bytes.saturating_sub(state_bytes), items.saturating_sub(state_items))
        } else {
            (0, 0)
        };
        let is_cache = self.policy.is_for_cache() || evictable_items > 0;
        let demand = |all: u64, evictable: u64| Demand {
            firm: all.saturating_sub(evictable),
            evictable: evictable.min(all),
            is_cache,
        };
        Demands { bytes: demand(bytes, evictable_bytes), items: demand(items, evictable_items) }
    }

    /// Memory use in bytes.
    pub fn used_bytes(&self) -> u64 {
        let blocks = self.segments.blocks() + self.index.blocks() + self.graveyard.len();
        let admission = self.admission.as_ref().map_or(0, Admission::bytes);
        let heap = self.index.heap_bytes() + admission;
        let outside = self.bigs.bytes() + self.larges.bytes() + self.fields.bytes();
        (blocks * self.arena.block_bytes() + heap) as u64 + outside + self.search.bytes()
    }

    /// Memory of the large collections.
    pub(in crate::engine) fn large_collection_bytes(&self) -> u64 {
        self.larges.bytes()
    }

    /// Number of writes that needed more than one bounded step to make space: those that could
    /// not overdraw.
    pub fn long_writes(&self) -> u64 {
        self.counters.long_writes
    }

    /// The current statistics.
    pub fn stats(&self) -> StoreStats {
        let admission = self.admission.as_ref().map(Admission::counts).unwrap_or_default();
        let index_bytes = self.index.blocks() * self.arena.block_bytes() + self.index.heap_bytes();
        let pool = &self.account.pool;
        // The segments count the items of flushed groups until they are freed.
        let in_segments: u64 = self.segments.with_deadline.iter().sum();
        let items_with_deadline = in_segments.min(self.len());
        let deadline_sum_ms = match items_with_deadline < in_segments {
            true => {
                self.segments.deadline_sum_ms / u128::from(in_segments)
                    * u128::from(items_with_deadline)
            }
            false => self.segments.deadline_sum_ms,
        };
        // This belongs to no database, and is shown with database 0.
        let beside = if self.database().is_pinned() { 0 } else { pool.budget().used_beside_data() };
        // These bytes count as not saved, so that no figure changes by one compressed size.
        let hidden = self.saved_bytes() % REPORTED_STEP_BYTES;
        let dead_bytes =
            self.segments.len_sum().saturating_sub(self.segments.live_bytes() + hidden);
        let step = if self.segments.dictionaries.items() > 0 { REPORTED_STEP_BYTES } else { 1 };
        StoreStats {
            items: self.len(),
            items_with_deadline,
            deadline_sum_ms,
            hits: self.counters.hits,
            misses: self.counters.misses,
            evictions: self.counters.evictions,
            evicted_for: self.counters.evicted_for,
            admissions: admission.0,
            rejections: admission.1,
            expiries: self.counters.expiries,
            used_bytes: self.used_bytes() + beside / pool.shard_count() as u64,
            live_bytes: self.segments.live_bytes()
                + hidden
                + self.bigs.bytes()
                + self.larges.bytes(),
            index_bytes: index_bytes as u64,
            big_bytes: self.bigs.bytes(),
            dead_bytes: dead_bytes - dead_bytes % step,
            compressed_items: self.segments.dictionaries.items(),
            saved_bytes: self.saved_bytes() - hidden,
            state_items: self.segments.sums(Region::State).items,
            state_bytes: self.segments.sums(Region::State).total_bytes(),
        }
    }
}

//! Measures how much of the node's limits is taken by data that its policy cannot evict.

use super::quotas::Demands;
use super::{Engine, Store};
use cluster::replication::Capacity;
use std::sync::atomic::Ordering;

/// Data of a shard that its policy cannot evict.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unevictable {
    /// Whether the shard is a cache without state.
    is_evicting: bool,
    bytes: u64,
    items: u64,
}

impl Store {
    /// Replicas of database 0 count even with a deadline: only their primaries evict them. Those of
    /// a pinned cache do not, or one that fills its node could never be copied to an equal one. Nor
    /// do dead bytes, since cleaning frees them when space is short.
    fn unevictable(&self) -> Unevictable {
        let (policy, stats) = (self.policy(), self.stats());
        if policy.is_for_cache() {
            let (bytes, items) = self.state_size();
            return Unevictable { is_evicting: items == 0, bytes, items };
        }
        let (bytes, items) = match policy.only_volatile() {
            true if self.database().is_pinned() => {
                let Demands { bytes, items } = self.demands();
                (bytes.evictable, items.evictable)
            }
            true => self.volatile_size(),
            false => (0, 0),
        };
        Unevictable {
            is_evicting: false,
            bytes: stats.used_bytes.saturating_sub(stats.dead_bytes + bytes),
            items: stats.items.saturating_sub(items),
        }
    }
}

impl Engine {
    /// The memory limit and the data that cannot be evicted; `None` if the node can always make
    /// space, because all databases in use are caches without state. A limit on items counts as the
    /// memory of that many average items. Never blocks: a shard that a long command holds counts as
    /// it was last measured.
    pub fn capacity(&self) -> Option<Capacity> {
        let max_items =
            Some(self.limits.max_items.load(Ordering::Relaxed)).filter(|n| *n != u64::MAX);
        if self.max_memory().is_none() && max_items.is_none() {
            return None;
        }
        let (used_bytes, items) = self.unevictable()?;
        let by_items = max_items.and_then(|max| {
            let bytes = (u128::from(used_bytes) * u128::from(max)).checked_div(items.into())?;
            u64::try_from(bytes).ok()
        });
        let limit_bytes = self.max_memory().into_iter().chain(by_items).min().unwrap_or(u64::MAX);
        Some(Capacity { limit_bytes, used_bytes })
    }

    /// The memory of the data that cannot be evicted, also if there is no limit.
    pub fn unevictable_bytes(&self) -> u64 {
        self.unevictable().map_or(0, |(bytes, _)| bytes)
    }

    /// The memory and the number of those items.
    fn unevictable(&self) -> Option<(u64, u64)> {
        self.refresh(|store| *store.published.unevictable.lock() = store.unevictable());
        let shards = self.published.iter().map(|shard| *shard.unevictable.lock()).enumerate();
        shards
            .filter(|(index, shard)| *index < self.shard_count() || shard.items > 0)
            .filter(|(_, shard)| !shard.is_evicting)
            .map(|(_, shard)| (shard.bytes, shard.items))
            .reduce(|sum, shard| (sum.0 + shard.0, sum.1 + shard.1))
    }
}

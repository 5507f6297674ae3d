//! Limits the memory of database 0 to what the nodes with replicas of this node's groups can hold.

use super::Engine;
use super::pool::NO_LIMIT;
use super::store::Led;
use crate::limits::CEILING_LOOSE_PART;
use cluster::database::Database;
use std::sync::atomic::Ordering;

impl Engine {
    /// Limits the average size of the slot groups that this node leads, within its memory limit,
    /// from the next [`Engine::rebalance`] on, because other nodes have no space for larger
    /// replicas. It applies to the groups and replicas that are here by then.
    pub fn set_ceiling(&self, bytes_each: Option<u64>) {
        self.limits.ceiling.store(bytes_each.unwrap_or(NO_LIMIT), Ordering::Relaxed);
    }

    /// The memory of database 0 that no primary can free by evicting cache entries, as of the last
    /// [`Engine::rebalance`]. It does not count against a ceiling.
    pub fn state_bytes(&self) -> u64 {
        self.pool.share(Database::SPREAD).state_bytes()
    }

    /// Computes the effect of the ceiling again, since groups and replicas may have come or gone.
    pub(super) fn update_ceiling(&self) {
        let spread = self.pool.share(Database::SPREAD);
        let was_limited = spread.bound() != NO_LIMIT;
        spread.update_ceiling(|| match self.limits.ceiling.load(Ordering::Relaxed) {
            NO_LIMIT => NO_LIMIT,
            bytes_each => self.limit_under_ceiling(bytes_each),
        });
        if was_limited != (spread.bound() != NO_LIMIT) {
            (0..self.shard_count()).for_each(|shard| self.lock(shard).store().follow_pool_limit());
        }
    }

    /// The memory of database 0 if its led groups average `bytes_each`. They count with their share
    /// of the memory in use, as they do on nodes with replicas of them, but without what moved
    /// items or dropped replicas leave behind.
    fn limit_under_ceiling(&self, bytes_each: u64) -> u64 {
        let (mut all, mut used) = (Led::default(), 0);
        for shard in 0..self.shard_count() {
            let mut shard = self.lock(shard);
            let led = shard.store().led();
            all.groups += led.groups;
            // State has to wait only if the other nodes have no memory left beside theirs.
            all.bytes += if bytes_each == 0 { led.bytes } else { led.cache_bytes };
            all.of += led.of;
            used += shard.store().used_bytes();
        }
        let part = u128::from(used) * u128::from(all.bytes) / u128::from(all.of.max(1));
        let most = all.bytes + all.bytes / CEILING_LOOSE_PART;
        let led_used = u64::try_from(part).unwrap_or(most).min(most);
        let led_most = bytes_each.saturating_mul(all.groups).max(self.max_memory_min());
        let taken = used.max(self.pool.share(Database::SPREAD).charged());
        taken.saturating_sub(led_used).saturating_add(led_most)
    }
}

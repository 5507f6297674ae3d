//! Applies the policies and quotas of databases, and divides the node's limit on items among them.
//! Memory needs no division; see `share`.

use super::budget::{Occupancy, counted_overhead};
use super::division::{Demand, Division};
use super::item_shares;
use super::pool::NO_LIMIT;
use super::{Budget, Engine, Policy, QUOTA_BYTES_MIN, Store};
use crate::limits::{OVERHEAD_PART, SHARE_STEP_PART, SPREAD_MIN_PART};
use cluster::database::{DATABASES, Database};
use std::sync::atomic::{AtomicU64, Ordering};

/// What a shard holds of the node's two limits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demands {
    pub(super) bytes: Demand,
    pub(super) items: Demand,
}

/// The two limits of a pinned database, each of which may be [`NO_LIMIT`].
pub(super) struct Caps {
    quota: AtomicU64,
    ceiling: AtomicU64,
}

impl Default for Caps {
    fn default() -> Caps {
        Caps { quota: AtomicU64::new(NO_LIMIT), ceiling: AtomicU64::new(NO_LIMIT) }
    }
}

impl Engine {
    /// Changes the eviction policy of all databases.
    pub fn set_policy(&self, policy: Policy) {
        Database::all().for_each(|database| self.set_database_policy(database, policy));
    }

    /// Changes the eviction policy of one database.
    pub fn set_database_policy(&self, database: Database, policy: Policy) {
        self.pool.share(database).set_policy(policy);
        self.shards_of(database).for_each(|shard| self.lock(shard).store().set_policy(policy));
    }

    /// Changes the prefixes of the keys that [`Policy::CacheEntries`] never evicts in database 0.
    pub fn set_keep_prefixes(&self, prefixes: &[String]) {
        for shard in self.shards_of(Database::SPREAD) {
            self.lock(shard).store().set_keep_prefixes(prefixes);
        }
    }

    /// Limits the memory of a pinned database, to at least [`QUOTA_BYTES_MIN`], while this node is
    /// its primary. Maintenance evicts what exceeds the quota, if the policy allows that. Database
    /// 0 has no quota.
    pub fn set_quota(&self, database: Database, bytes: Option<u64>) {
        let bytes = bytes.map_or(NO_LIMIT, |bytes| bytes.max(QUOTA_BYTES_MIN));
        let Some(group) = database.group() else { return };
        let mut shard = self.lock(self.shard_of_group(group));
        self.limits.caps[database.index()].quota.store(bytes, Ordering::Relaxed);
        self.apply_cap(database, shard.store());
    }

    /// Limits a pinned database like a quota, from the next [`Engine::rebalance`] on, because a
    /// node with a replica has no space for more. It has no effect if this node is just as limited.
    pub fn set_database_ceiling(&self, database: Database, bytes: Option<u64>) {
        let bytes = bytes.map_or(NO_LIMIT, |bytes| bytes.max(QUOTA_BYTES_MIN));
        self.limits.caps[database.index()].ceiling.store(bytes, Ordering::Relaxed);
    }

    /// Applies changed ceilings, except to a database that a long command holds.
    pub(super) fn update_database_ceilings(&self) {
        for database in Database::pinned() {
            if self.wanted_cap(database) != self.pool.share(database).cap()
                && let Some(mut shard) = self.try_lock(self.shards_of(database).start)
            {
                self.apply_cap(database, shard.store());
            }
        }
    }

    fn apply_cap(&self, database: Database, store: &mut Store) {
        let bytes = self.wanted_cap(database);
        let is_quota = bytes == self.limits.caps[database.index()].quota.load(Ordering::Relaxed);
        if self.pool.share(database).set_cap(bytes, is_quota) != bytes {
            store.follow_quota();
        }
    }

    /// The lower of a pinned database's quota and ceiling.
    fn wanted_cap(&self, database: Database) -> u64 {
        let Caps { quota, ceiling } = &self.limits.caps[database.index()];
        let (quota, ceiling) = (quota.load(Ordering::Relaxed), ceiling.load(Ordering::Relaxed));
        // Between equal nodes the own limit is enough, and unlike a report it is never out of date.
        let tolerance = self.max_memory().map_or(0, |max| 2 * (max / SHARE_STEP_PART));
        let is_lower = |own: u64| ceiling < own.saturating_sub(tolerance);
        let applies = ceiling < quota && self.uncapped_share(database).is_none_or(is_lower);
        if applies { ceiling } else { quota }
    }

    /// Whether the policy of this handle's database may evict some keys.
    pub fn evicts(&self) -> bool {
        self.pool.share(self.database).evicts()
    }

    /// Whether the policy of this handle's database may evict any key.
    pub fn evicts_all(&self) -> bool {
        self.pool.share(self.database).evicts_all()
    }

    /// Whether the policy of this handle's database [is for a cache](Policy::is_for_cache).
    pub fn has_cache_policy(&self) -> bool {
        self.pool.share(self.database).has_cache_policy()
    }

    /// Whether this handle's database has such a policy, and no more state than cache entries.
    pub fn is_cache(&self) -> bool {
        self.pool.share(self.database).is_cache()
    }

    /// How many bytes the data may use now, and why. Takes no lock.
    pub fn budget(&self) -> Budget {
        self.pool.budget()
    }

    /// Like [`Engine::set_limits`], with a memory limit of `bytes` in place of the `configured`
    /// one, because the control group is nearly full.
    pub fn set_lowered_limits(&self, bytes: u64, configured: u64, max_items: Option<u64>) {
        self.set_limits(Some(bytes), max_items);
        self.pool.set_lowered(configured.saturating_sub(bytes));
    }

    /// Reports the memory outside the engine that was measured. How much of it counts against the
    /// limit depends on how full the node is, so call this regularly.
    pub fn set_overhead_bytes(&self, measured: u64) {
        let Budget { limit, overhead: counted, .. } = self.budget();
        let taken = self.accounted_bytes() + self.pool.fragmented() + self.reserved_bytes();
        let node = Occupancy {
            limit,
            unused: limit.saturating_sub(taken),
            counted,
            evicts: self.can_evict_for_overhead(),
            holds_only_caches: self.pool.holds_only_caches(),
        };
        self.pool.set_overhead(counted_overhead(measured, node));
    }

    /// Whether eviction could make up for the largest overhead that counts against the limit, so
    /// that counting it refuses no write.
    fn can_evict_for_overhead(&self) -> bool {
        if !self.pool.is_shared() {
            return self.pool.share(Database::SPREAD).is_cache();
        }
        let caches = self.pool.lenders(None).filter(|share| share.has_cache_policy());
        caches.map(|share| share.weight()).sum::<u64>() >= self.pool.limit() / OVERHEAD_PART
    }

    /// The free memory that is kept for database 0 while other databases hold data.
    pub fn reserved_bytes(&self) -> u64 {
        match self.pool.is_shared() {
            true => self.pool.spread_shortfall().max(0).unsigned_abs(),
            false => 0,
        }
    }

    /// How much memory a database could get on this node, replicas included, by the sizes at the
    /// last [`Engine::rebalance`]; `None` without a memory limit. Takes no lock of a shard.
    pub fn share_bytes(&self, database: Database) -> Option<u64> {
        let share = self.uncapped_share(database)?;
        Some(if database.is_pinned() { share.min(self.pool.share(database).cap()) } else { share })
    }

    /// The bytes and the number of a database's keys that its policy cannot evict, as of the last
    /// [`Engine::rebalance`]. Takes no lock of a shard.
    pub fn unevictable_size(&self, database: Database) -> (u64, u64) {
        let shards = self.published[self.shards_of(database)].iter();
        let demands = shards.map(|shard| *shard.demands.lock());
        demands.fold((0, 0), |sum, it| (sum.0 + it.bytes.firm, sum.1 + it.items.firm))
    }

    fn uncapped_share(&self, database: Database) -> Option<u64> {
        let (limit, demands) = (self.max_memory()?, self.demands(|demands| demands.bytes));
        // Beside other databases, its replicas must also leave space for the overhead. On its own,
        // database 0 evicts the keys that this node leads for that.
        let has_rivals = !database.is_pinned() && self.pool.is_shared();
        let limit = if has_rivals { limit.saturating_sub(self.budget().lasting()) } else { limit };
        Some(Division { limit, spread_min: self.pool.spread_min(), demands }.share(database))
    }

    /// The last published demand of each database.
    fn demands(&self, part: impl Fn(&Demands) -> Demand) -> [Demand; DATABASES] {
        let mut sums = [Demand::default(); DATABASES];
        for (sum, database) in sums.iter_mut().zip(Database::all()) {
            for shard in &self.published[self.shards_of(database)] {
                let demand = part(&shard.demands.lock());
                sum.firm += demand.firm;
                sum.evictable += demand.evictable;
                sum.is_cache |= demand.is_cache;
            }
        }
        sums
    }

    /// Each shard's part of the limit on items, by the last published sizes, if there is a limit. A
    /// pinned database gets all that it could claim, so that it can grow at once; the others then
    /// shrink after the next division.
    pub(super) fn divide_items(&self) -> Option<Vec<u64>> {
        let limit =
            Some(self.limits.max_items.load(Ordering::Relaxed)).filter(|max| *max != u64::MAX)?;
        let spread_min = (limit / SPREAD_MIN_PART).max(self.shard_count() as u64).min(limit);
        let division = Division { limit, spread_min, demands: self.demands(|all| all.items) };
        let spread = &self.published[self.shards_of(Database::SPREAD)];
        let uses = spread.iter().map(|shard| *shard.item_use.lock());
        let mut limits = item_shares::divide(division.share(Database::SPREAD), uses);
        limits.extend(Database::pinned().map(|database| division.share(database)));
        Some(limits)
    }
}

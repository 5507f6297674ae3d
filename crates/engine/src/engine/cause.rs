//! Determines which limit a node evicts a key or refuses a command for, and counts the causes.

use super::item_shares::Use;
use super::pool::{NO_LIMIT, Pool, signed};
use super::share::Share;
use super::{Engine, Store};
use crate::limits::{CAUSE_ITEMS_PART, CAUSE_REQUESTS_PART, HUGE_REPLICAS_PART};
use std::ops::{Index, IndexMut};

/// Why a key was evicted, or a command was refused for lack of memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// The memory limit leaves no space.
    #[default]
    Limit,
    /// That limit is lowered, because the node's control group is nearly full.
    Container,
    /// Requests in flight take a part of that limit.
    Requests,
    /// Replicas fill a node. Their primaries evict huge keys for it, and it refuses large writes.
    Replicas,
    /// A node with replicas of the database has less memory than this one.
    UnequalNode,
    /// The database has reached its quota.
    Quota,
    /// The limit on the number of items is reached.
    ItemLimit,
    /// A shard has reached the largest size that its index can address.
    ShardSize,
}

/// A count for each [`Cause`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByCause([u64; Cause::ShardSize as usize + 1]);

impl ByCause {
    /// Counts of zero.
    pub const NONE: ByCause = ByCause([0; _]);

    /// What was counted after `earlier`.
    pub fn since(&self, earlier: &ByCause) -> ByCause {
        ByCause(std::array::from_fn(|cause| self.0[cause].saturating_sub(earlier.0[cause])))
    }
}

impl Index<Cause> for ByCause {
    type Output = u64;

    fn index(&self, cause: Cause) -> &u64 {
        &self.0[cause as usize]
    }
}

impl IndexMut<Cause> for ByCause {
    #[inline]
    fn index_mut(&mut self, cause: Cause) -> &mut u64 {
        &mut self.0[cause as usize]
    }
}

impl Share<'_> {
    /// The cause of an eviction that frees memory in this database now.
    #[inline]
    pub(super) fn eviction_cause(self) -> Cause {
        match self.cap() == NO_LIMIT && self.pool.has_plain_limit() {
            true => Cause::Limit,
            false => self.unusual_eviction_cause(),
        }
    }

    #[cold]
    fn unusual_eviction_cause(self) -> Cause {
        let budget = self.pool.budget();
        if self.is_at_cap() || self.free_below_cap() < self.free_in_node() {
            self.cap_cause()
        } else if budget.requests() > budget.lowered {
            Cause::Requests
        } else if budget.lowered > 0 {
            Cause::Container
        } else {
            Cause::Limit
        }
    }

    /// The cause of a refusal in this database now, if it lacks memory and not items.
    fn refusal_cause(self) -> Cause {
        let (pool, budget) = (self.pool, self.pool.budget());
        let in_flight = budget.requests() + pool.incoming_bytes();
        // Requests are not to blame if the data alone would fill the node.
        let freed = signed(in_flight) + pool.obtainable().min(0);
        if self.cap() != NO_LIMIT && self.free_below_cap() < self.obtainable_in_node() {
            self.cap_cause()
        } else if freed > signed(budget.limit / CAUSE_REQUESTS_PART) {
            Cause::Requests
        } else if budget.lowered > 0 {
            Cause::Container
        } else if pool.replica_bytes() > budget.limit / HUGE_REPLICAS_PART {
            Cause::Replicas
        } else {
            Cause::Limit
        }
    }

    fn cap_cause(self) -> Cause {
        if self.is_cap_a_quota() { Cause::Quota } else { Cause::UnequalNode }
    }

    /// Counts a refusal in this database, whose shards use the limit on items as in `uses`.
    fn count_refusal(self, mut uses: impl Iterator<Item = Use>) {
        let is_full = |Use { held, limit }| held + held / CAUSE_ITEMS_PART >= limit;
        let lacks_items = !self.evicts_all() && uses.any(is_full);
        self.pool.count_refusal(if lacks_items { Cause::ItemLimit } else { self.refusal_cause() });
    }
}

impl Pool {
    fn count_refusal(&self, cause: Cause) {
        self.refusals.lock()[cause] += 1;
    }
}

impl Engine {
    /// Counts a command in this handle's database that gets an error for lack of memory. The caller
    /// may hold shards. [`Engine::out_of_memory`] calls this.
    #[cold]
    pub fn count_refusal(&self) {
        let item_use = |shard: usize| match self.shards[shard].0.try_lock() {
            Some(shard) => shard.store.item_use(),
            None => *self.published[shard].item_use.lock(),
        };
        let shards = self.own_shards().filter(|_| self.has_item_limit());
        self.pool.share(self.database).count_refusal(shards.map(item_use));
    }

    /// The commands that were refused for lack of memory.
    pub fn refusals(&self) -> ByCause {
        *self.pool.refusals.lock()
    }
}

impl Store {
    /// Like [`Engine::count_refusal`], for a command that has locked this shard.
    #[cold]
    pub(super) fn count_refusal(&self) {
        if self.unit.is_measured() {
            return;
        }
        match self.is_short_of_addresses() {
            true => self.share().pool.count_refusal(Cause::ShardSize),
            false => self.share().count_refusal(std::iter::once(self.item_use())),
        }
    }
}

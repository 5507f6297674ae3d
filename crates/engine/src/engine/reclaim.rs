//! Repays the node's debt: chooses the shards that free memory, and locks one at a time for a
//! bounded step. The thread that has overdrawn does this, so writers cannot outrun eviction.

use super::guards::Guards;
use super::layout::ALL_SHARDS_MAX;
use super::pool::{Offer, signed};
use super::share::{Share, is_due};
use super::store::{Debt, Source};
use super::{Engine, Store};
use crate::limits::compression::DEBT_BLOCKS_MAX;
use crate::limits::{OVERDRAFT_PART, ROOM_STEPS_MAX};
use cluster::database::Database;
use crabcache_protocol::command::Time;
use std::cmp::Reverse;

/// The sources of memory, in the order in which they are used.
const ALL_SOURCES: [Source; 3] = [Source::Unused, Source::Eviction, Source::Remains];
/// Those that are worth trying for every overdraft. Maintenance tries the last one.
const CHEAP_SOURCES: [Source; 2] = [Source::Unused, Source::Eviction];
/// Those for a small overdraft, and for any while a log is loaded.
const SOURCES_WITH_COMPRESSION: [Source; 3] =
    [Source::Unused, Source::Compression, Source::Eviction];

/// Memory that is to be freed.
#[derive(Clone, Copy)]
struct Need<'a> {
    /// The database that needs it; `None` for values outside of the shards.
    borrower: Option<Database>,
    /// Most bytes to free.
    bytes_max: u64,
    /// Free bytes that are enough.
    goal: u64,
    sources: &'a [Source],
}

/// A shard that frees memory, with the index of its source.
type Payer = (usize, usize);

/// Calls its second argument on the shard with this index, unless that shard is not available.
pub(super) type WithShard<'a> = dyn FnMut(usize, &mut dyn FnMut(&mut Store)) + 'a;

impl Engine {
    /// Frees as much as was overdrawn, or less if that ends the debt. Shards that a long command
    /// holds are left out, so the caller may hold shards itself.
    #[cold]
    pub(super) fn repay(&self, Debt { database, bytes, now }: Debt) {
        let need = self.need_for(database, bytes);
        self.reclaim(&mut Guards::default(), need, now);
    }

    /// Like [`Engine::repay`], for a value that is refused otherwise. It has no `borrower` while it
    /// is outside of the shards.
    pub(super) fn repay_by_all_means(&self, borrower: Option<Database>, bytes: u64, now: Time) {
        let need = Need { borrower, bytes_max: bytes, goal: 0, sources: &ALL_SOURCES };
        self.reclaim(&mut Guards::default(), need, now);
    }

    /// Like [`Engine::repay_by_all_means`], for requests in flight.
    pub(super) fn repay_transient(&self, bytes: u64, now: Time, with_shard: &mut WithShard<'_>) {
        let need = Need { borrower: None, bytes_max: bytes, goal: 0, sources: &ALL_SOURCES };
        self.reclaim_with(need, now, with_shard);
    }

    /// Repays what the shards of a long transaction have overdrawn, without unlocking them.
    #[cold]
    pub(super) fn repay_within(&self, held: &mut Guards<'_>, now: Time) {
        let debts = held.iter_mut().filter_map(|guard| guard.store().settle());
        let Some(Debt { database, bytes, .. }) = debts.reduce(Debt::join) else { return };
        let need = self.need_for(database, bytes);
        self.reclaim(held, need, now);
    }

    fn need_for(&self, database: Database, overdrawn: u64) -> Need<'static> {
        let is_small = overdrawn <= DEBT_BLOCKS_MAX * self.pool.block_bytes();
        let sources: &[Source] = match is_small || self.pool.is_loading() {
            true => &SOURCES_WITH_COMPRESSION,
            false => &CHEAP_SOURCES,
        };
        Need { borrower: Some(database), bytes_max: overdrawn, goal: 0, sources }
    }

    /// Frees memory without evicting, until the node is within its limit or nothing is left to
    /// free. Call it after loading a log, whose overwritten items still take memory.
    pub fn compact(&self, now: Time) {
        self.compact_for(None, 0, now);
    }

    /// Like [`Engine::compact`], until `goal` bytes are free for `borrower`.
    pub(super) fn compact_for(&self, borrower: Option<Database>, goal: u64, now: Time) {
        let sources = &[Source::Unused, Source::Compression, Source::Remains];
        let need = Need { borrower, bytes_max: u64::MAX, goal, sources };
        self.reclaim(&mut Guards::default(), need, now);
    }

    /// Frees memory until the need is met. The caller has locked `held`.
    fn reclaim(&self, held: &mut Guards<'_>, need: Need<'_>, now: Time) {
        self.reclaim_with(need, now, &mut |shard, step| {
            if let Some(guard) = held.get_mut(shard) {
                step(guard.store());
            } else if let Some(mut guard) = self.try_lock(shard) {
                step(guard.store());
            }
        });
    }

    /// Like [`Engine::reclaim`], with the caller's way to reach a shard.
    fn reclaim_with(&self, mut need: Need<'_>, now: Time, with_shard: &mut WithShard<'_>) {
        // For each shard, the number of sources that it has exhausted.
        let mut exhausted = [0; ALL_SHARDS_MAX];
        for _ in 0..ROOM_STEPS_MAX {
            let Some(((shard, rank), wanted)) = self.next_step(need, &exhausted) else { return };
            let (source, mut done) = (need.sources[rank], None);
            with_shard(shard, &mut |store| done = Some(store.repay_step(wanted, source, now)));
            match done {
                None => exhausted[shard] = need.sources.len(),
                Some(Some(returned)) => need.bytes_max = need.bytes_max.saturating_sub(returned),
                Some(None) => exhausted[shard] = rank + 1,
            }
        }
    }

    /// The next payer, and how much it should free. A database above its cap pays for that itself.
    fn next_step(&self, need: Need<'_>, exhausted: &[usize]) -> Option<(Payer, u64)> {
        let Need { borrower, bytes_max, goal, sources } = need;
        let missing = |free: i64| {
            Some(goal.saturating_add_signed(-free).min(bytes_max)).filter(|bytes| *bytes > 0)
        };
        let share = borrower.map(|database| self.pool.share(database));
        if let Some(share) = share
            && let Some(wanted) = missing(share.free_below_cap())
            && let Some(payer) = next_payer(share.offers(), exhausted, sources)
        {
            return Some((payer, wanted));
        }
        let free = share.map_or_else(|| self.pool.free(), Share::free_in_node);
        let wanted = missing(free)?;
        let lenders = self.pool.lenders(borrower);
        let largest = lenders.clone().map(Share::weight).max().unwrap_or(0);
        // If a script holds the largest database, or only its replicas are left, the others wait
        // for it within the overdraft.
        let is_urgent = -free > signed(bytes_max) + signed(self.pool.limit() / OVERDRAFT_PART);
        let payers = lenders.filter_map(|lender| {
            let weight = lender.weight();
            let may_evict = is_urgent || is_due(weight, largest);
            let offers = lender.offers().map(|(shard, offer)| match may_evict {
                true => (shard, offer),
                false => (shard, Offer { evictable_bytes: 0, ..offer }),
            });
            let (shard, rank) = next_payer(offers, exhausted, sources)?;
            Some((rank, Reverse(weight), shard))
        });
        payers.min().map(|(rank, _, shard)| ((shard, rank), wanted))
    }
}

/// The shard of a database that frees memory next: the cheapest source first, and for eviction the
/// shard whose hand is furthest behind.
fn next_payer(
    offers: impl Iterator<Item = (usize, Offer)>,
    exhausted: &[usize],
    sources: &[Source],
) -> Option<Payer> {
    let candidates = offers.filter_map(|(shard, offer)| {
        let rank = (exhausted[shard]..sources.len()).find(|rank| match sources[*rank] {
            Source::Unused => offer.unused_bytes > 0,
            Source::Compression => offer.compressible_bytes > 0,
            Source::Eviction => offer.evictable_bytes > 0,
            Source::Remains => true,
        })?;
        Some((rank, offer.next_turn, shard))
    });
    candidates.min().map(|(rank, _, shard)| (shard, rank))
}

#[cfg(test)]
mod tests {
    use super::{ALL_SOURCES, Offer, next_payer};

    #[test]
    fn unused_memory_is_freed_first_and_then_the_slowest_hand_evicts() {
        let offer = |unused_bytes, evictable_bytes, next_turn| Offer {
            unused_bytes,
            evictable_bytes,
            next_turn,
            ..Offer::default()
        };
        let offers = [offer(0, 0, 1), offer(0, 9, 5), offer(9, 9, 7), offer(0, 9, 3)];
        let next = |exhausted: [usize; 4]| {
            next_payer(offers.into_iter().enumerate(), &exhausted, &ALL_SOURCES)
        };
        assert_eq!(next([0, 0, 0, 0]), Some((2, 0)));
        assert_eq!(next([0, 0, 1, 0]), Some((3, 1)));
        assert_eq!(next([0, 0, 1, 2]), Some((1, 1)));
        assert_eq!(next([0, 2, 2, 2]), Some((0, 2)));
        assert_eq!(next([3, 3, 3, 3]), None);
    }
}

//! Repays the node's debt: chooses the shards that free memory, and locks one at a time for a
//! bounded step. The thread that has overdrawn does this, so writers cannot outrun eviction.

use super::guards::Guards;
use super::layout::ALL_SHARDS_MAX;
use super::pool::Offer;
use super::store::{Debt, Source};
use super::{Engine, ShardGuard};
use crate::command::Time;
use crate::limits::ROOM_STEPS_MAX;

/// The sources of memory, in the order in which they are used.
const ALL_SOURCES: [Source; 3] = [Source::Unused, Source::Eviction, Source::Remains];
/// Those that are worth trying for every overdraft. Maintenance tries the last one.
const CHEAP_SOURCES: [Source; 2] = [Source::Unused, Source::Eviction];

impl Engine {
    /// Frees as much as was overdrawn, or less if that ends the node's debt. Shards that a long
    /// command holds are left out, so the caller may hold shards itself.
    #[cold]
    pub(super) fn repay(&self, Debt { bytes, now }: Debt) {
        self.reclaim(&mut Guards::default(), (bytes, 0), &CHEAP_SOURCES, now);
    }

    /// Like [`Engine::repay`], for a value that is refused otherwise.
    pub(super) fn repay_by_all_means(&self, Debt { bytes, now }: Debt) {
        self.reclaim(&mut Guards::default(), (bytes, 0), &ALL_SOURCES, now);
    }

    /// Repays what the shards of a long transaction have overdrawn, without unlocking them.
    #[cold]
    pub(super) fn repay_within(&self, held: &mut Guards<'_>, now: Time) {
        let debts = held.iter_mut().filter_map(|guard| guard.store().settle());
        let bytes = debts.map(|debt| debt.bytes).sum();
        self.reclaim(held, (bytes, 0), &CHEAP_SOURCES, now);
    }

    /// Frees memory without evicting, until the node is within its limit or nothing is left to
    /// free. Call it after loading a log, whose overwritten items still take memory.
    pub fn compact(&self, now: Time) {
        self.compact_for(0, now);
    }

    /// Like [`Engine::compact`], until `bytes` are free.
    pub(super) fn compact_for(&self, bytes: u64, now: Time) {
        let sources = [Source::Unused, Source::Remains];
        self.reclaim(&mut Guards::default(), (u64::MAX, bytes), &sources, now);
    }

    /// Frees up to `bytes_max`, until `goal` bytes are free. The caller has locked `held`.
    fn reclaim(
        &self,
        held: &mut Guards<'_>,
        (mut bytes_max, goal): (u64, u64),
        sources: &[Source],
        now: Time,
    ) {
        // For each shard, the number of sources that it has exhausted.
        let mut exhausted = [0; ALL_SHARDS_MAX];
        for _ in 0..ROOM_STEPS_MAX {
            let wanted = goal.saturating_add_signed(-self.pool.free()).min(bytes_max);
            if wanted == 0 {
                return;
            }
            let Some((shard, rank)) = next_payer(self.pool.offers(), &exhausted, sources) else {
                return;
            };
            let step =
                |guard: &mut ShardGuard<'_>| guard.store().repay_step(wanted, sources[rank], now);
            let done = match held.get_mut(shard) {
                Some(guard) => Some(step(guard)),
                None => self.try_lock(shard).map(|mut guard| step(&mut guard)),
            };
            match done {
                None => exhausted[shard] = sources.len(),
                Some(Some(returned)) => bytes_max = bytes_max.saturating_sub(returned),
                Some(None) => exhausted[shard] = rank + 1,
            }
        }
    }
}

/// The shard that frees memory next, and the index of its source: the cheapest source first, and
/// for eviction the shard whose hand is furthest behind.
fn next_payer(
    offers: impl Iterator<Item = (usize, Offer)>,
    exhausted: &[usize],
    sources: &[Source],
) -> Option<(usize, usize)> {
    let candidates = offers.filter_map(|(shard, offer)| {
        let rank = (exhausted[shard]..sources.len()).find(|rank| match sources[*rank] {
            Source::Unused => offer.unused_bytes > 0,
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
            turns: 0,
            next_turn,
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

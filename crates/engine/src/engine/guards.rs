//! The locks of several shards, taken in ascending order. Knows no command.

use super::layout::ALL_SHARDS_MAX;
use super::store::Debt;
use super::{Duty, Engine, ShardGuard, Unserved};
use cluster::slot::Group;
use smallvec::SmallVec;
use std::ops::Range;

/// So many shards are locked without an allocation.
const INLINE: usize = 4;

/// Locked shards with their indexes, in ascending order.
#[derive(Default)]
pub(super) struct Guards<'e>(SmallVec<(usize, ShardGuard<'e>), INLINE>);

impl<'e> Guards<'e> {
    /// Locks all shards of the engine's database.
    pub(super) fn all(engine: &'e Engine) -> Guards<'e> {
        Guards(engine.own_shards().map(|shard| (shard, engine.lock(shard))).collect())
    }

    /// Locks the shards of these groups, each of them once.
    #[inline]
    pub(super) fn of(engine: &'e Engine, groups: impl Iterator<Item = Group>) -> Guards<'e> {
        let mut wanted = [0u64; ALL_SHARDS_MAX.div_ceil(64)];
        for shard in groups.map(|group| engine.shard_of_group(group)) {
            wanted[shard / 64] |= 1 << (shard % 64);
        }
        let mut guards = SmallVec::new();
        for (word, mut bits) in wanted.into_iter().enumerate() {
            while bits != 0 {
                let shard = word * 64 + bits.trailing_zeros() as usize;
                guards.push((shard, engine.lock(shard)));
                bits &= bits - 1;
            }
        }
        Guards(guards)
    }

    /// Whether the node has the required role for those of the groups whose shards are locked.
    #[inline]
    pub(super) fn check(
        &self,
        engine: &Engine,
        mut groups: impl Iterator<Item = Group>,
        duty: Duty,
    ) -> Result<(), Unserved> {
        if duty == Duty::Any {
            return Ok(());
        }
        groups.try_for_each(|group| {
            self.get(engine.shard_of_group(group)).map_or(Ok(()), |shard| duty.check(shard, group))
        })
    }

    /// Number of locked shards.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// A shard, if it is locked.
    #[inline]
    pub(super) fn get(&self, shard: usize) -> Option<&ShardGuard<'e>> {
        Some(&self.0[self.position(shard)?].1)
    }

    /// A shard, if it is locked.
    #[inline]
    pub(super) fn get_mut(&mut self, shard: usize) -> Option<&mut ShardGuard<'e>> {
        let position = self.position(shard)?;
        Some(&mut self.0[position].1)
    }

    /// Any of the shards.
    pub(super) fn first(&self) -> Option<&ShardGuard<'e>> {
        self.0.first().map(|(_, guard)| guard)
    }

    /// The shards in ascending order.
    #[inline]
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut ShardGuard<'e>> {
        self.0.iter_mut().map(|(_, guard)| guard)
    }

    /// The locked shards among these, in ascending order.
    pub(super) fn within(&mut self, shards: Range<usize>) -> Vec<&mut ShardGuard<'e>> {
        let inside = self.0.iter_mut().filter(|(shard, _)| shards.contains(shard));
        inside.map(|(_, guard)| guard).collect()
    }

    #[inline]
    fn position(&self, shard: usize) -> Option<usize> {
        self.0.binary_search_by_key(&shard, |(shard, _)| *shard).ok()
    }
}

impl Drop for Guards<'_> {
    /// Unlocks all shards before any debt is repaid, since any of them may have to pay.
    #[inline]
    fn drop(&mut self) {
        let debts = self.0.iter_mut().filter_map(|(_, guard)| guard.release());
        let total = debts.reduce(Debt::join);
        if let (Some(debt), Some(guard)) = (total, self.first()) {
            guard.engine.repay(debt);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Guards;
    use crate::engine::{Engine, EngineOptions, SHARDS_MAX};
    use cluster::slot::Group;

    #[test]
    fn the_shards_of_groups_are_locked_once_and_no_others() {
        let engine = Engine::new(&EngineOptions { shards: SHARDS_MAX, ..EngineOptions::default() });
        let groups = [1023, 64, 3, 259, 200, 0, 63].into_iter().filter_map(Group::new);
        let guards = Guards::of(&engine, groups);
        for shard in 0..SHARDS_MAX {
            let is_wanted = [0, 3, 63, 64, 200, 255].contains(&shard);
            assert_eq!(guards.get(shard).is_some(), is_wanted, "{shard}");
            assert_eq!(engine.peek(shard).is_none(), is_wanted, "{shard}");
        }
    }
}

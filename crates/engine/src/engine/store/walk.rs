//! Reads many items: walks a group in hash order, or selects random items.

use super::index::Word;
use super::{Item, ItemValue, Key, Store, item, prefetch};
use crate::engine::key;
use crate::limits::compression::WALK_BYTES_PER_ITEM;
use cluster::slot::Group;
use crabcache_protocol::command::{Metadata, Time};
use smallvec::SmallVec;
use std::ops::Range;

/// Buckets that `random` tries before it examines all of them.
const RANDOM_TRIES: u64 = 64;
/// How many items ahead the rest of an item is prefetched, beyond its first cache line.
const WALK_AHEAD: usize = 8;

impl Store {
    /// Visits live items of a group in hash order from position `from` on, until `want` items were
    /// examined, including dead ones, or half as many at the end of a leaf. Items with the same
    /// position are never separated. Returns where to continue, or `None` at the end of the group.
    /// A walk that starts at 0 and continues accordingly visits every item that stays exactly once,
    /// whatever else changes.
    pub fn walk(
        &self,
        group: Group,
        from: u32,
        want: usize,
        now: Time,
        mut visit: impl FnMut(&[u8], Item<'_>),
    ) -> Option<u32> {
        self.walk_with_metadata(group, from, want, now, |key, item, _| visit(key, item))
    }

    /// Like [`Store::walk`], with the metadata of each item.
    pub(in crate::engine) fn walk_with_metadata(
        &self,
        group: Group,
        from: u32,
        want: usize,
        now: Time,
        mut visit: impl FnMut(&[u8], Item<'_>, Metadata),
    ) -> Option<u32> {
        self.walk_within(group, from, want, now, |key, item, offset| {
            visit(key, item, self.metadata_at(offset));
        })
    }

    /// Like [`Store::walk`], with the memory of each item.
    pub(in crate::engine) fn walk_with_bytes(
        &self,
        group: Group,
        from: u32,
        want: usize,
        now: Time,
        mut visit: impl FnMut(&[u8], Item<'_>, u64),
    ) -> Option<u32> {
        self.walk_within(group, from, want, now, |key, item, offset| {
            visit(key, item, self.bytes_at(offset));
        })
    }

    /// Like [`Store::walk`], for the items of one leaf whose names begin with `prefix`, in any
    /// order. Examines up to about `want` items, including dead ones, and adds that to `seen`.
    pub(in crate::engine) fn walk_leaf(
        &self,
        (group, from): (Group, u32),
        (prefix, want): (&[u8], usize),
        now: Time,
        seen: &mut usize,
        mut visit: impl FnMut(&[u8], &Item<'_>),
    ) -> Option<u32> {
        let (local, mut words) = (self.local(group), Vec::new());
        let mut next = self.index.leaf_at(local, from, &mut words)?;
        words.iter().for_each(|word| prefetch(self.segments.address(word.offset())));
        let name = |word: &Word| item::key(self.segments.bytes(word.offset()));
        // Only a part of a leaf needs the positions of its items.
        if words.len() > want || !self.index.is_leaf_start(local, from) {
            let all = words.drain(..).map(|word| (Key::position_of(name(&word), &self.seed), word));
            let mut left = Vec::with_capacity(all.len());
            left.extend(all.filter(|(at, _)| *at >= from));
            if left.len() > want {
                let (_, last, _) = left.select_nth_unstable_by_key(want.max(1) - 1, |(at, _)| *at);
                next = u64::from(last.0) + 1;
            }
            words.extend(left.iter().filter(|(at, _)| u64::from(*at) < next).map(|(_, word)| word));
        }
        *seen += words.len();
        for word in words.iter().filter(|word| name(word).starts_with(prefix)) {
            if self.is_live(*word, now) {
                visit(name(word), &self.view(word.offset()));
            }
        }
        u32::try_from(next).ok()
    }

    #[inline]
    fn is_live(&self, word: Word, now: Time) -> bool {
        !word.has_deadline() || self.segments.item(word.offset()).deadline > Some(now)
    }

    /// `visit` also receives the offset of each item.
    fn walk_within(
        &self,
        group: Group,
        from: u32,
        want: usize,
        now: Time,
        mut visit: impl FnMut(&[u8], Item<'_>, u64),
    ) -> Option<u32> {
        let (mut position, mut seen) = (from, 0);
        let (mut words, mut order) = (Vec::new(), Vec::new());
        loop {
            words.clear();
            let next = self.index.leaf_at(self.local(group), position, &mut words)?;
            // The items of a leaf are scattered in memory, so fetch them in advance instead of
            // waiting for each.
            words.iter().for_each(|w| prefetch(self.segments.address(w.offset())));
            order.clear();
            order.extend(words.iter().filter_map(|w| {
                let at = Key::position_of(self.segments.item(w.offset()).key, &self.seed);
                (at >= position).then_some((at, w.offset()))
            }));
            order.sort_unstable();
            let mut last = None;
            for (i, &(at, offset)) in order.iter().enumerate() {
                if let Some(&(_, ahead)) = order.get(i + WALK_AHEAD) {
                    let item = self.segments.address(ahead);
                    prefetch(item.wrapping_add(64));
                    prefetch(item.wrapping_add(128));
                }
                if seen >= want && last != Some(at) {
                    return Some(at);
                }
                last = Some(at);
                seen += 1;
                let item = self.view(offset);
                if let ItemValue::Compressed(value) = item.value {
                    seen += value.len() / WALK_BYTES_PER_ITEM;
                }
                if item.deadline.is_none_or(|d| d > now) {
                    visit(self.segments.item(offset).key, item, offset);
                }
            }
            position = u32::try_from(next).ok()?;
            // Prefer the end of a leaf: to begin in its middle, all of its items must be examined.
            if seen >= want.div_ceil(2) {
                return Some(position);
            }
        }
    }

    /// Number of items in a group, including expired ones that were not removed.
    pub(in crate::engine) fn count(&self, group: Group) -> u64 {
        u64::from(self.index.count(self.local(group)))
    }

    /// Selects a live item of a group by `chance` and passes its key to `visit`. Returns `false` if
    /// there is none.
    pub(in crate::engine) fn random_in(
        &self,
        group: Group,
        chance: u64,
        now: Time,
        visit: impl FnOnce(&[u8]),
    ) -> bool {
        let local = self.local(group);
        self.random_among(local..local + 1, chance, now).map(visit).is_some()
    }

    /// Selects a live item by `chance`, approximately evenly, and passes its key to `visit`.
    /// Returns `false` if there is none.
    pub fn random(&self, chance: u64, now: Time, visit: impl FnMut(&[u8])) -> bool {
        self.random_among(0..self.groups.len(), chance, now).map(visit).is_some()
    }

    fn random_among(&self, mut groups: Range<usize>, chance: u64, now: Time) -> Option<&[u8]> {
        let roll = |i: u64| key::hash(&chance.wrapping_add(i).to_le_bytes(), &self.seed);
        let choose = |dice: u64, words: &[Word]| {
            let word = words.get((dice >> 40) as usize % words.len().max(1))?;
            Some(item::key(self.segments.bytes(word.offset())))
        };
        let sampled = (0..RANDOM_TRIES).map(roll).find_map(|dice| {
            let group = groups.start + (dice % groups.len() as u64) as usize;
            let words = self.index.some_bucket(group, dice.rotate_left(17));
            let live = SmallVec::<Word, 8>::from_iter(words.filter(|it| self.is_live(*it, now)));
            choose(dice, &live)
        });
        sampled.or_else(|| {
            groups.find_map(|group| {
                let (mut words, mut position) = (Vec::new(), Some(0));
                while let Some(at) = position {
                    let next = self.index.leaf_at(group, at, &mut words);
                    position = next.and_then(|n| u32::try_from(n).ok());
                }
                words.retain(|word| self.is_live(*word, now));
                choose(roll(RANDOM_TRIES), &words)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::{Engine, EngineOptions};
    use crabcache_protocol::command::{Time, Value};

    #[test]
    fn steps_of_any_size_visit_each_live_name_with_the_prefix_once() {
        let engine = Engine::new(&EngineOptions { shards: 1, ..Default::default() });
        let names = Vec::from_iter((0..3000).map(|i| format!("{{a}}{i}").into_bytes()));
        let (group, mut shard) = (engine.key(b"a").group(), engine.lock(0));
        let store = shard.store();
        for name in &names {
            let deadline = name.ends_with(b"7").then_some(Time(5));
            store.set(&engine.key(name), Value::Slice(b"v"), deadline, Time(1)).expect("memory");
        }
        let mut expected = names.clone();
        expected.retain(|name| name.starts_with(b"{a}1") && !name.ends_with(b"7"));
        expected.sort();
        for wants in [[1, 1], [10, 300], [3, usize::MAX], [usize::MAX; 2]] {
            let (mut from, mut seen, mut found) = (Some(0), 0, Vec::new());
            for want in wants.into_iter().cycle() {
                let (Some(at), before) = (from, seen) else { break };
                let visit = |name: &[u8], _: &super::Item<'_>| found.push(name.to_vec());
                from = store.walk_leaf((group, at), (b"{a}1", want), Time(5), &mut seen, visit);
                assert!(seen - before <= want);
            }
            found.sort();
            assert!(found == expected && seen == names.len(), "{wants:?}");
        }
    }
}

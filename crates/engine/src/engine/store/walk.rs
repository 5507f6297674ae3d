//! Reads many items: walks a group in hash order, or selects random items.

use super::{Item, Key, Store, index, prefetch};
use crate::command::{Metadata, Time};
use cluster::slot::Group;

/// Groups that `random` tries before it examines all of them.
const RANDOM_TRIES: u64 = 64;
/// How many items ahead the rest of an item is prefetched, beyond its first cache line.
const WALK_AHEAD: usize = 8;

/// How many items a step of a walk examines.
#[derive(Clone, Copy)]
struct Bounds {
    /// Enough if the end of a leaf is reached.
    enough: usize,
    /// Ends the step in any case.
    most: usize,
}

impl Bounds {
    /// Prefers the end of a leaf: to begin in its middle, all of its items must be examined.
    fn about(want: usize) -> Bounds {
        Bounds { enough: want.div_ceil(2), most: want }
    }
}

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
        self.walk_within(group, from, Bounds::about(want), now, &mut 0, |key, item, offset| {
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
        self.walk_within(group, from, Bounds::about(want), now, &mut 0, |key, item, offset| {
            visit(key, item, self.bytes_at(offset));
        })
    }

    /// Like [`Store::walk`], but continues until `want` items were examined. Adds their number to
    /// `seen`, including dead ones.
    pub(in crate::engine) fn walk_counted(
        &self,
        group: Group,
        from: u32,
        want: usize,
        now: Time,
        seen: &mut usize,
        mut visit: impl FnMut(&[u8], Item<'_>),
    ) -> Option<u32> {
        let bounds = Bounds { enough: want, most: want };
        self.walk_within(group, from, bounds, now, seen, |key, item, _| visit(key, item))
    }

    /// `visit` also receives the offset of each item.
    fn walk_within(
        &self,
        group: Group,
        from: u32,
        Bounds { enough, most }: Bounds,
        now: Time,
        seen: &mut usize,
        mut visit: impl FnMut(&[u8], Item<'_>, u64),
    ) -> Option<u32> {
        let mut position = from;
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
                if *seen >= most && last != Some(at) {
                    return Some(at);
                }
                last = Some(at);
                *seen += 1;
                let item = self.view(offset);
                if item.deadline.is_none_or(|d| d > now) {
                    visit(self.segments.item(offset).key, item, offset);
                }
            }
            position = u32::try_from(next).ok()?;
            if *seen >= enough {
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
        let (local, mut words) = (self.local(group), Vec::new());
        let is_live = |word: &index::Word| {
            self.view(word.offset()).deadline.is_none_or(|deadline| deadline > now)
        };
        for i in 0..RANDOM_TRIES {
            let dice = Key::new(&chance.wrapping_add(i).to_le_bytes(), &self.seed).hash;
            words.clear();
            if i + 1 < RANDOM_TRIES {
                self.index.some_bucket(local, dice.rotate_left(17), &mut words);
            } else {
                let mut position = Some(0);
                while let Some(at) = position {
                    let next = self.index.leaf_at(local, at, &mut words);
                    position = next.and_then(|n| u32::try_from(n).ok());
                }
            }
            words.retain(is_live);
            if !words.is_empty() {
                let word = words[(dice >> 40) as usize % words.len()];
                visit(self.segments.item(word.offset()).key);
                return true;
            }
        }
        false
    }

    /// Selects a live item by `chance`, approximately evenly, and passes its key to `visit`.
    /// Returns `false` if there is none.
    pub fn random(&self, chance: u64, now: Time, mut visit: impl FnMut(&[u8])) -> bool {
        let groups = self.groups.len();
        let mut words = Vec::new();
        for i in 0..RANDOM_TRIES + groups as u64 {
            let dice = Key::new(&(chance.wrapping_add(i)).to_le_bytes(), &self.seed).hash;
            let all = i >= RANDOM_TRIES;
            let group = if all { i - RANDOM_TRIES } else { dice % groups as u64 } as usize;
            words.clear();
            if all {
                let mut position = Some(0);
                while let Some(at) = position {
                    let next = self.index.leaf_at(group, at, &mut words);
                    position = next.and_then(|n| u32::try_from(n).ok());
                }
            } else {
                self.index.some_bucket(group, dice.rotate_left(17), &mut words);
            }
            words.retain(|w| self.view(w.offset()).deadline.is_none_or(|d| d > now));
            if !words.is_empty() {
                let word = words[(dice >> 40) as usize % words.len()];
                visit(self.segments.item(word.offset()).key);
                return true;
            }
        }
        false
    }
}

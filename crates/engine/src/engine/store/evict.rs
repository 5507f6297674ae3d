//! Chooses the items to evict at a limit. `room` decides when, and how many.
//!
//! Segments contain items in the order in which they were written, so each region is a FIFO queue
//! without additional cost: its hand moves through the oldest segment. The main region is a CLOCK:
//! items that were requested since the hand's last visit are written again at the end.

use super::admission::{Admission, Contender};
use super::index::SlotRef;
use super::room::SPARE_BLOCKS;
use super::segments::{Region, SegmentRef};
use super::{Change, Key, Operation, Policy, Store};
use crate::engine::Cause;
use crate::limits::{PINNED_PASSES_MAX, SECOND_CHANCES_MAX};
use crabcache_protocol::command::Time;

/// Percentage of the limit on items above which requests are counted.
pub(super) const TRACKING_FROM: u64 = 80;
/// The statistics allow for this many times the present number of items …
const EXPECTED_GROWTH: u64 = 4;
/// … and at least for this many.
const EXPECTED_ITEMS_MIN: u64 = 4096;
/// An item counts as large from this many times the mean size.
pub(super) const LARGE_FACTOR: u64 = 4;
/// Large collections keep the hand moving from this part of the main region's bytes.
const COLLECTIONS_PART: u64 = 16;
/// The window's share of the items may exceed its share of the bytes by this much, …
const WINDOW_ITEMS_EXCESS_MAX: f64 = 0.4;
/// … up to this share.
const WINDOW_ITEMS_SHARE_MAX: f64 = 0.85;

/// A position in a segment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hand {
    pub(super) segment: SegmentRef,
    pub(super) at: u32,
}

/// Positions of the policy's hands.
#[derive(Debug, Default)]
pub(super) struct Hands {
    queues: [Hand; 2],
    pub(super) volatile: Hand,
    /// Hand in the segment that will be completely expired first.
    pub(super) first: Hand,
    pub(super) debt: i64,
    /// Why the current step evicts.
    cause: Cause,
    pinned: Vec<Pinned>,
}

/// An item that must not be evicted, because a command is preparing a new value from it without a
/// lock.
#[derive(Debug)]
struct Pinned {
    hash: u64,
    /// Number of times that a hand still skips it.
    passes: u32,
}

/// An item at a hand's position.
pub(super) struct Found {
    offset: u64,
    pub(super) group: usize,
    hash: u64,
    pub(super) at: SlotRef,
    pub(super) bytes: usize,
}

/// The result of a search for a victim.
enum Search {
    Found(Found),
    /// The region has no item, or none within this step.
    Empty,
    /// The hand has only passed items that stay.
    Unfinished,
}

impl Store {
    /// Protects the item with this hash from eviction.
    pub(in crate::engine) fn pin(&mut self, hash: u64) {
        self.evicting.pinned.push(Pinned { hash, passes: PINNED_PASSES_MAX });
    }

    /// Ends the latest protection of the item with this hash.
    pub(in crate::engine) fn unpin(&mut self, hash: u64) {
        let pinned = &mut self.evicting.pinned;
        if let Some(at) = pinned.iter().rposition(|pinned| pinned.hash == hash) {
            pinned.swap_remove(at);
        }
        if pinned.is_empty() {
            self.evicting.first = Hand::default();
        }
    }

    /// Evicts a certain key for a node with its replica, if this one serves it and it is a cache
    /// entry.
    pub(in crate::engine) fn evict_key(&mut self, key: &Key<'_>, now: Time) {
        let may_evict = self.policy.is_for_cache() && self.serves(key.group());
        let Some(at) = self.find(key).filter(|_| may_evict && !self.keeps_key(key)) else { return };
        if let Some(journal) = self.journal() {
            journal.begin(now);
        }
        self.segments.begin_step();
        let (offset, group) = (self.index.get(&at).offset(), self.local(key.group()));
        self.evicting.cause = Cause::Replicas;
        self.evict(&Found { offset, group, hash: key.hash, at, bytes: 0 }, now);
        self.note_freed(now);
    }

    /// Adds the sizes and names of the replicas' values that take more than `bytes`.
    pub(in crate::engine) fn find_replicas_above(&self, bytes: u64, out: &mut Vec<(u64, Vec<u8>)>) {
        if self.segments.sums(Region::Replica).big_bytes <= bytes {
            return;
        }
        let segments = self.segments.ids_from(0, usize::MAX);
        for id in segments.filter(|id| self.segments.get(*id).big_bytes > bytes) {
            let mut at = 0;
            while let Some((offset, raw)) = self.segments.item_at(id, at) {
                at += raw.len as u32;
                if raw.is_dead() || raw.big_bytes() <= bytes || self.keeps_item(&raw) {
                    continue;
                }
                // The items of a flushed group stay in their segments for a while.
                let key = self.key(raw.key);
                let is_live =
                    self.find(&key).is_some_and(|at| self.index.get(&at).offset() == offset);
                if is_live && self.roles.is_replica(self.local(key.group())) {
                    out.push((raw.big_bytes(), raw.key.to_vec()));
                }
            }
        }
        self.segments.begin_step();
    }

    /// Evicts an item, or moves one that may stay. Returns whether there was one.
    pub(super) fn evict_one(&mut self, cause: Cause, now: Time) -> bool {
        if self.has_flushed() {
            return self.free_flushed_step();
        }
        self.evicting.cause = cause;
        let moved_before = self.segments.work().bytes;
        let has_found = match self.policy {
            Policy::NoEviction => false,
            Policy::CacheEntries | Policy::TinyLfu | Policy::AllKeysLfu => self.evict_by_duel(now),
            Policy::AllKeysLru => self.evict_main(now, true),
            Policy::AllKeysRandom => self.evict_main(now, false),
            Policy::VolatileTtl => self.evict_first_to_expire(now),
            Policy::VolatileLru | Policy::VolatileLfu => self.evict_volatile(true, now),
            Policy::VolatileRandom => self.evict_volatile(false, now),
        };
        // A search that has only set items aside continues in the next step.
        has_found || self.segments.work().bytes > moved_before
    }

    /// The size that the policy divides between its regions.
    fn size(&self, region: Region) -> u64 {
        let sums = self.segments.sums(region);
        if self.limit_items == u64::MAX { sums.bytes + sums.big_bytes } else { sums.items }
    }

    pub(super) fn default_region(&self) -> Region {
        if self.admission.is_some() { Region::Window } else { Region::Main }
    }

    /// The region for a new key.
    pub(super) fn arrival_region(&mut self, hash: u64) -> Region {
        let Some(admission) = &mut self.admission else { return Region::Main };
        if admission.was_rejected(hash) { Region::Main } else { Region::Window }
    }

    /// Starts to count requests when a limit is near.
    pub(super) fn start_tracking(&mut self) {
        self.tracking = self.tracking || self.is_near_item_limit();
        let learns = match self.policy {
            // Until then, the reference counts in the index serve OBJECT FREQ.
            Policy::AllKeysLfu => {
                self.admission.is_some()
                    || self.is_near_item_limit()
                    || self.has_memory_limit() && self.is_near_memory_limit()
            }
            policy => matches!(policy, Policy::CacheEntries | Policy::TinyLfu),
        };
        if !self.tracking || !learns {
            return;
        }
        let items = self.expected_items();
        if self.admission.as_ref().is_some_and(|a| items <= a.capacity() * 2) {
            return;
        }
        self.set_admission(Admission::of(self.policy, items));
        self.is_unsettled = true;
    }

    fn is_near_item_limit(&self) -> bool {
        self.limit_items != u64::MAX
            && self.len().saturating_mul(100) >= self.limit_items.saturating_mul(TRACKING_FROM)
    }

    /// Expected number of items at the limit, or somewhat more than now if the limit is far away.
    fn expected_items(&self) -> usize {
        let by_bytes = if self.has_memory_limit() {
            let (pool, share) = (&self.account.pool, self.share());
            let at = |limit: u64, used: u64| {
                let items = u128::from(self.len()) * u128::from(limit) / u128::from(used.max(1));
                u64::try_from(items).unwrap_or(u64::MAX)
            };
            at(pool.limit(), pool.charged()).min(at(share.cap(), share.charged()))
        } else {
            u64::MAX
        };
        let soon = self.len().saturating_mul(EXPECTED_GROWTH).max(EXPECTED_ITEMS_MIN);
        by_bytes.min(self.limit_items).min(soon).min(u64::from(u32::MAX)) as usize
    }

    /// Keeps the window at its size while there is free space. Items leaving it join the main
    /// region without competition.
    pub(super) fn balance(&mut self, now: Time) {
        let Some(admission) = &self.admission else { return };
        let total = self.size(Region::Window) + self.size(Region::Main);
        let target = (admission.window() * total as f64) as u64;
        if self.size(Region::Window) <= target.max(1) {
            return;
        }
        let full = self.limit_items != u64::MAX && self.len() + 1 >= self.limit_items
            || self.has_memory_limit() && !self.room_left(SPARE_BLOCKS);
        if full {
            return;
        }
        let Some(head) = self.segments.head(Region::Window) else { return };
        if self.segments.is_open(head) {
            if let Some(found) = self.under_hand(Region::Window, now) {
                self.move_to_main(&found, 0, now);
            }
            return;
        }
        let segment = self.segments.get(head);
        let head_size = match self.limit_items {
            u64::MAX => u64::from(segment.live_bytes) + segment.big_bytes,
            _ => u64::from(segment.live_items),
        };
        if self.size(Region::Window) >= target + head_size {
            self.segments.promote_head(Region::Window);
        }
    }

    /// W-TinyLFU: compares the oldest item of the window with the next one of the main region.
    fn evict_by_duel(&mut self, now: Time) -> bool {
        let (window, main) = (self.size(Region::Window), self.size(Region::Main));
        let items = self.len();
        let Some(admission) = &mut self.admission else { return self.evict_main(now, true) };
        admission.adapt(items, window, main);
        let share = admission.window();
        let target = (share * (window + main) as f64) as u64;
        if self.is_main_too_short(share)
            && let Some(found) = self.under_hand(Region::Window, now)
        {
            let references = self.index.get(&found.at).references();
            return self.move_to_main(&found, references, now) || self.evict(&found, now);
        }
        if window == 0 || (window <= target && main > 0) {
            return self.evict_main(now, true);
        }
        let Some(candidate) = self.under_hand(Region::Window, now) else {
            return self.evict_main(now, true);
        };
        let (candidate, is_large) = (self.contender(&candidate), self.is_large(&candidate));
        let fills_window = is_large && candidate.size > target / 2;
        if fills_window && main > 0 && window.saturating_sub(candidate.size) < target {
            // It has had much less time than others to be requested.
            return self.evict_main(now, true);
        }
        let victim = match self.main_victim(true, now) {
            Search::Found(victim) => Some(victim),
            Search::Empty => None,
            Search::Unfinished => return true,
        };
        let challenged = victim.as_ref().map(|victim| self.contender(victim));
        let admit = match (challenged, &mut self.admission) {
            (Some(victim), Some(admission)) => admission.admit(candidate, victim),
            _ => true,
        };
        match &victim {
            Some(victim) if admit => _ = self.evict(victim, now),
            Some(victim) if self.skips_kept_victims() => _ = self.pass_over(victim, now),
            _ => {}
        }
        // Look up the item again, because the search for a victim removes expired items, and every
        // removal can move index slots.
        let Some(candidate) = self.under_hand(Region::Window, now) else { return true };
        if !admit {
            return self.evict(&candidate, now);
        }
        let earned = if is_large { self.index.get(&candidate.at).references() } else { 0 };
        let chances = self.chances(&candidate).max(earned);
        self.move_to_main(&candidate, chances, now)
            || victim.is_some()
            || self.evict(&candidate, now)
    }

    /// Whether the main region has far fewer items than its share of the bytes suggests, because a
    /// few are very large. Its hand would then come back to them before they can be used again.
    fn is_main_too_short(&self, window_share: f64) -> bool {
        let [window, main] =
            [Region::Window, Region::Main].map(|region| self.segments.sums(region));
        let most = (window_share + WINDOW_ITEMS_EXCESS_MAX).min(WINDOW_ITEMS_SHARE_MAX);
        self.limit_items == u64::MAX
            && main.big_bytes > window.bytes + window.big_bytes
            && window.items as f64 > most * (window.items + main.items) as f64
    }

    /// Whether the hand skips a victim that admission has kept. A small one would be kept against
    /// every new key of its size, so the hand would never reach the unused collections behind it.
    fn skips_kept_victims(&self) -> bool {
        self.limit_items == u64::MAX
            && self.larges.bytes() > self.segments.sums(Region::Main).bytes / COLLECTIONS_PART
    }

    /// Whether an item is several times as large as the mean of the main region, or of the window
    /// while that has all items.
    fn is_large(&self, found: &Found) -> bool {
        let main = self.segments.sums(Region::Main);
        let sums = if main.items > 0 { main } else { self.segments.sums(Region::Window) };
        self.limit_items == u64::MAX
            && (found.bytes as u64).saturating_mul(sums.items)
                > LARGE_FACTOR * (sums.bytes + sums.big_bytes)
    }

    /// Number of rounds an item may stay; see [`Admission::chances`].
    fn chances(&self, found: &Found) -> u8 {
        let main = self.segments.sums(Region::Main);
        let mean = (main.bytes + main.big_bytes) / main.items.max(1);
        let by_size = self.admission.as_ref().filter(|_| self.limit_items == u64::MAX);
        by_size.map_or(0, |admission| admission.chances(found.bytes as u64, mean))
    }

    /// Properties of an item that the policy compares. Sizes count only for the memory limit.
    fn contender(&self, found: &Found) -> Contender {
        let raw = self.segments.item(found.offset);
        // New values are not compressed yet, which must not count against them.
        let size = raw.plain_len() as u64 + raw.big_bytes();
        let size = if self.limit_items == u64::MAX { size } else { 1 };
        let references = self.index.get(&found.at).references();
        let is_collection = raw.kind().is_some();
        Contender { hash: found.hash, size, references, is_collection }
    }

    fn evict_main(&mut self, now: Time, second_chance: bool) -> bool {
        // The window contains only items left by another policy.
        if self.admission.is_none()
            && let Some(found) = self.under_hand(Region::Window, now)
        {
            return self.evict(&found, now);
        }
        match self.main_victim(second_chance, now) {
            Search::Found(victim) if !self.is_stuck(&victim) => self.evict(&victim, now),
            Search::Unfinished => true,
            Search::Found(_) | Search::Empty => match self.under_hand(Region::Window, now) {
                Some(found) => self.evict(&found, now),
                None => false,
            },
        }
    }

    /// Whether any item is protected.
    pub(super) fn has_pinned(&self) -> bool {
        !self.evicting.pinned.is_empty()
    }

    /// Whether an item was skipped so often that it is ignored now.
    pub(super) fn is_stuck(&self, found: &Found) -> bool {
        self.evicting.pinned.iter().any(|pinned| pinned.hash == found.hash && pinned.passes == 0)
    }

    /// Number of items that are ignored.
    pub(super) fn stuck_items(&self) -> u64 {
        self.evicting.pinned.iter().filter(|pinned| pinned.passes == 0).count() as u64
    }

    pub(super) fn evict(&mut self, found: &Found, now: Time) -> bool {
        if self.is_fenced(found.group) {
            // The group's log has ended, and its next primary still has the item.
            return self.pass_over(found, now);
        }
        if let Some(pinned) = self.evicting.pinned.iter_mut().find(|s| s.hash == found.hash) {
            // After so many rounds, only protected items are left, so there is nothing to evict.
            let Some(left) = pinned.passes.checked_sub(1) else { return false };
            pinned.passes = left;
            return self.pass_over(found, now);
        }
        // There are other items than the protected ones.
        self.evicting.pinned.iter_mut().for_each(|pinned| pinned.passes = PINNED_PASSES_MAX);
        self.advance_hand();
        self.evicting.debt -= found.bytes as i64;
        self.tell_at(found.offset, Change::Evicted);
        self.sample_removal(found.group, found.offset, Operation::Evict);
        self.log_given_up(found.group);
        self.log_delete(found.group, found.offset);
        self.drop_item(found.group, &found.at);
        self.counters.evictions += 1;
        self.counters.evicted_for[self.evicting.cause] += 1;
        true
    }

    /// Moves an item that stays out of the way: out of the window, where the hand would see nothing
    /// but a large value, and to the end of the main region, not of the segment being examined.
    fn pass_over(&mut self, found: &Found, now: Time) -> bool {
        self.advance_hand();
        self.segments.close(self.segments.segment_of(found.offset));
        self.move_to_main(found, 0, now)
    }

    /// Finds the next item of the main region that was not requested since the hand's last visit.
    /// Requested ones are written again at the end. If that takes too long, the next one is chosen
    /// all the same, unless it is large: most items are not, so the search soon continues and ends.
    fn main_victim(&mut self, second_chance: bool, now: Time) -> Search {
        for passed in 0..=SECOND_CHANCES_MAX {
            let Some(found) = self.under_hand(Region::Main, now) else { return Search::Empty };
            let references = self.index.get(&found.at).references();
            let is_last = passed == SECOND_CHANCES_MAX || self.segments.work().is_enough();
            if references == 0 || !second_chance || is_last && !self.is_large(&found) {
                return Search::Found(found);
            }
            let segment = self.segments.segment_of(found.offset);
            if self.segments.is_open_before_end(segment) {
                // Written there again, it would meet the hand at once and lose all its chances.
                self.segments.close(segment);
            }
            if !self.move_to_main(&found, references - 1, now) {
                return Search::Found(found);
            }
            self.advance_hand();
            if is_last || self.is_ahead() && self.limit_items == u64::MAX {
                break;
            }
        }
        Search::Unfinished
    }

    /// Moves an item to the end of the main region, and returns whether there was a block for it.
    fn move_to_main(&mut self, found: &Found, references: u8, now: Time) -> bool {
        self.relocate(found.offset, &found.at, Region::Main, Some(references), now)
    }

    /// The oldest live item of a region. Skips dead items and removes expired ones. Also returns
    /// `None` when this was enough work for one step.
    fn under_hand(&mut self, region: Region, now: Time) -> Option<Found> {
        if self.has_flushed() {
            return None;
        }
        loop {
            let head = self.segments.head(region)?;
            let segment = self.segments.remember(head);
            let hand = &mut self.evicting.queues[region as usize];
            if hand.segment != segment {
                *hand = Hand { segment, at: 0 };
            }
            let at = hand.at;
            let Some((offset, raw)) = self.segments.item_at(head, at) else {
                // The whole segment was examined. If it contained a live item, that would have been
                // returned.
                self.segments.close(head);
                if self.segments.head(region) == Some(head) {
                    self.set_hand(region, 0);
                    return None;
                }
                continue;
            };
            let (len, dead) = (raw.len as u32, raw.is_dead());
            if dead {
                self.set_hand(region, at + len);
                continue;
            }
            let (deadline, found) = (raw.deadline, self.locate(offset));
            if self.roles.is_replica(found.group) || self.keeps_item(&raw) {
                // The item arrived here when this node was primary of its group, or under other
                // settings.
                if !self.set_aside(&found, now) {
                    return None;
                }
                continue;
            }
            if self.roles.is_due(found.group, deadline, now) {
                self.expire_item(found.group, &found.at);
                if self.segments.work().is_enough() {
                    return None;
                }
                continue;
            }
            return Some(found);
        }
    }

    /// The segment of the main region from which the hand has begun to evict.
    pub(super) fn segment_being_evicted(&self) -> Option<u32> {
        let Hand { segment, at } = self.evicting.queues[Region::Main as usize];
        (at > 0 && self.segments.is_used(segment)).then_some(segment.id)
    }

    fn set_hand(&mut self, region: Region, at: u32) {
        self.evicting.queues[region as usize].at = at;
    }

    /// Moves state, or an item of a group that this node no longer leads, out of the way. Returns
    /// whether the search for a victim may continue in this step.
    pub(super) fn set_aside(&mut self, found: &Found, now: Time) -> bool {
        self.relocate(found.offset, &found.at, Region::Replica, None, now)
            && !self.segments.work().is_enough()
    }

    /// The index slot of a live item in a segment.
    pub(super) fn locate(&self, offset: u64) -> Found {
        let raw = self.segments.item(offset);
        let key = self.key(raw.key);
        let (group, hash) = (self.local(key.group()), key.hash);
        let big = raw.big_bytes();
        let bytes = raw.len + big as usize;
        match self.index.find(group, hash, |w| w.offset() == offset) {
            Some(at) => Found { offset, group, hash, at, bytes },
            None => unreachable!("a live item that the index does not know"),
        }
    }
}

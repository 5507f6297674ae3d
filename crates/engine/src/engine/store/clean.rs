//! Maintenance in bounded steps: removes expired items, moves live items out of nearly empty
//! segments, and returns memory.

use super::Store;
use super::index::SlotRef;
use super::item::Draft;
use super::segments::{Region, SegmentRef};
use crate::limits::{REPLICA_EXPIRY_MS, UPKEEP_BLOCKS_MAX, UPKEEP_ITEMS_MAX, WEIGH_SEGMENTS_MAX};
use crabcache_protocol::command::Time;

/// Percentage of dead and expired bytes in all segments above which cleaning starts.
const CLEAN_ABOVE: u64 = 8;
/// That percentage while small collections change, which leaves whole items dead. At 8 % each dead
/// byte would cost about five moved ones.
const CLEAN_ABOVE_REWRITING: u64 = 20;
/// The node is short of memory when less than this part of its limit is free.
const SHORT_FREE_PART: u64 = 16;
/// The index is compacted when less than this part of the node's limit is free.
const COMPACT_FREE_PART: u64 = 4;
/// Milliseconds after the last such change for which this holds.
const REWRITING_MS: u64 = 1000;
/// Percentage of dead and expired bytes above which cleaning a segment is worthwhile.
const WORTH_CLEANING: u64 = 8;
/// Shortest interval in milliseconds between two searches that found nothing to clean.
const WEIGH_EVERY_MS: u64 = 50;

/// The segment being cleaned.
#[derive(Debug, Default)]
pub(super) struct Cleaning {
    segment: Option<SegmentRef>,
    at: u32,
    expiring: Option<SegmentRef>,
    expiring_at: u32,
    /// The latest deadline of what stays in it.
    expiring_latest: Time,
    /// When the last step was, by the clock that deadlines go by.
    last: Time,
    weighing: Weighing,
    weighed: Time,
    /// When a small collection changed last.
    rewritten: Option<Time>,
}

impl Cleaning {
    pub(super) fn note_rewrite(&mut self, now: Time) {
        self.rewritten = Some(now);
    }

    /// Makes a segment the next one to be emptied.
    pub(super) fn begin(&mut self, segment: SegmentRef) {
        (self.segment, self.at) = (Some(segment), 0);
    }

    /// Whether a segment is being emptied.
    pub(super) fn is_at_work(&self) -> bool {
        self.segment.is_some()
    }

    /// The time of the last maintenance step.
    pub(super) fn last_step(&self) -> Time {
        self.last
    }

    /// Percentage of unused bytes above which maintenance cleans. Dead bytes in one shard must not
    /// make another one evict, so `is_short` means that the node has little free memory.
    fn threshold(&self, is_short: bool, now: Time) -> u64 {
        let is_recent = self.rewritten.is_some_and(|time| time.0.abs_diff(now.0) < REWRITING_MS);
        if is_recent && !is_short { CLEAN_ABOVE_REWRITING } else { CLEAN_ABOVE }
    }
}

/// A search of all segments, a part of them in each step.
#[derive(Debug, Default)]
struct Weighing {
    /// The next segment to examine.
    at: u32,
    /// Bytes that cleaning could free in the examined segments.
    reclaimable: u64,
    /// The closed segment with the most such bytes.
    best: Option<(u32, SegmentRef)>,
}

impl Store {
    /// Performs one bounded maintenance step, and returns whether more should follow at once.
    pub fn upkeep(&mut self, now: Time) -> bool {
        self.publish_stats();
        if let Some(journal) = &mut self.journal {
            journal.upkeep(now);
        }
        self.segments.begin_step();
        if now.0 + REPLICA_EXPIRY_MS < std::mem::replace(&mut self.cleaning.last, now).0 {
            // The clock stepped back.
            self.segments.look_again(now);
        }
        self.release_if_empty(now);
        self.free_graveyard_step();
        let mut more = !self.graveyard.is_empty();
        more |= self.larges.free_step() || self.larges.free_returned_step();
        more |= self.fields_step(now);
        more |= self.expire_step(now);
        let is_short = self.share().has_less_than(SHORT_FREE_PART);
        more |= self.clean_step(now, self.cleaning.threshold(is_short, now));
        more |= self.shrink_step(now);
        more |= self.segments.is_short_of_addresses() && self.free_addresses_step(now);
        more |= self.maintain_compression(now);
        self.update_account(now);
        // Shards that only serve reads must know their hot keys before others make them evict.
        if self.has_memory_limit() && self.len() > self.segments.sums(Region::Replica).items {
            self.note_memory_pressure();
            self.start_tracking();
        }
        more |= self.repay_debt_step(now);
        if self.segments.work().leaves == 0 && self.share().has_less_than(COMPACT_FREE_PART) {
            more |= self.compact_step();
        }
        more |= self.promote_step(now);
        more |= self.sweep_indexes_step() || self.build_indexes_step(now);
        self.segments.work().assert_bounded();
        more
    }

    /// Removes some items of a segment in which all items are past their deadline, and returns
    /// whether there was one. Items of flushed groups come first.
    pub(super) fn expire_step(&mut self, now: Time) -> bool {
        if self.free_flushed_step() {
            return true;
        }
        let Some(id) = self.segments.expired(now) else { return false };
        let segment = self.segments.remember(id);
        if self.cleaning.expiring != Some(segment) {
            self.cleaning.expiring = Some(segment);
            self.cleaning.expiring_at = 0;
            self.cleaning.expiring_latest = Time(0);
        }
        for _ in 0..UPKEEP_ITEMS_MAX {
            let at = self.cleaning.expiring_at;
            let Some((offset, raw)) = self.segments.item_at(id, at) else {
                self.cleaning.expiring = None;
                self.segments.close(id);
                if self.segments.is_used(segment) {
                    // Items of groups whose primary has not said yet that they are dead.
                    let soon = Time(now.0 + REPLICA_EXPIRY_MS);
                    self.segments.postpone(id, soon.max(self.cleaning.expiring_latest));
                }
                break;
            };
            self.cleaning.expiring_at += raw.len as u32;
            let (live, deadline) = (!raw.is_dead(), raw.deadline);
            if live {
                let latest = &mut self.cleaning.expiring_latest;
                *latest = deadline.map_or(*latest, |deadline| deadline.max(*latest));
            }
            if live && deadline.is_some_and(|d| d <= now) {
                self.expire_at(offset, now);
                if !self.segments.is_used(segment) {
                    self.cleaning.expiring = None;
                    break;
                }
            }
        }
        true
    }

    /// Removes an item past its deadline; whether its primary agrees that it is dead.
    fn expire_at(&mut self, offset: u64, now: Time) -> bool {
        let found = self.locate(offset);
        let due = self.roles.is_due(found.group, self.segments.item(offset).deadline, now);
        if due {
            self.expire_item(found.group, &found.at);
        }
        due
    }

    /// Moves some live items out of the emptiest segment, if more than `above` percent of the bytes
    /// in all segments are unused. Returns whether anything was done.
    pub(super) fn clean_step(&mut self, now: Time, above: u64) -> bool {
        if self.has_flushed() {
            return false;
        }
        let Some(segment) = self.cleaning.segment.filter(|&s| self.segments.is_used(s)) else {
            return self.choose_segment(now, above);
        };
        for _ in 0..UPKEEP_ITEMS_MAX {
            let Some((offset, raw)) = self.segments.item_at(segment.id, self.cleaning.at) else {
                self.cleaning.segment = None;
                self.segments.close(segment.id);
                return true;
            };
            self.cleaning.at += raw.len as u32;
            if raw.is_dead() {
                continue;
            }
            let expired = raw.deadline.is_some_and(|d| d <= now) && self.expire_at(offset, now);
            if !expired && !self.move_within_region(offset, now) {
                self.cleaning.segment = None;
                return false;
            }
            if !self.segments.is_used(segment) {
                self.cleaning.segment = None;
                return true;
            }
        }
        true
    }

    /// Searches for the emptiest segment in steps. Returns whether it was found or the search
    /// continues.
    fn choose_segment(&mut self, now: Time, above: u64) -> bool {
        self.cleaning.segment = None;
        let urgent = above < CLEAN_ABOVE;
        let begins = self.cleaning.weighing.at == 0;
        if !urgent && begins && now.0.abs_diff(self.cleaning.weighed.0) < WEIGH_EVERY_MS {
            return false;
        }
        self.weigh_step(now);
        if self.cleaning.weighing.at < self.segments.ids_end() {
            return true;
        }
        let Weighing { reclaimable, best, .. } = std::mem::take(&mut self.cleaning.weighing);
        let found = best.filter(|(_, segment)| self.segments.is_used(*segment));
        let worth = |&(bytes, segment): &(u32, SegmentRef)| {
            let len = u64::from(self.segments.get(segment.id).len);
            u64::from(bytes) * 100 > len * if urgent { 1 } else { WORTH_CLEANING }
        };
        let enough = reclaimable * 100 > self.segments.len_sum() * above;
        let Some((_, segment)) = found.filter(|found| enough && worth(found)) else {
            self.cleaning.weighed = now;
            return false;
        };
        self.cleaning.begin(segment);
        true
    }

    /// Examines the next segments, as many as one step may.
    fn weigh_step(&mut self, now: Time) {
        // Cleaning it would move the oldest large values behind all newer items, for little gain.
        let spared = self.segment_being_evicted().filter(|id| self.segments.get(*id).big_bytes > 0);
        let weighing = &mut self.cleaning.weighing;
        let left = self.segments.ids_end().saturating_sub(weighing.at) as usize;
        let count = WEIGH_SEGMENTS_MAX.saturating_sub(self.segments.work().segments).min(left);
        self.segments.count(|work| work.segments += count);
        for id in self.segments.ids_from(weighing.at, count) {
            // The primary decides which items of a replica have expired, not the time here.
            let region = self.segments.get(id).region;
            let replica =
                region == Region::Replica || region == Region::State && self.roles.has_replicas();
            let at = if replica { Time(0) } else { now };
            let bytes = self.segments.get(id).reclaimable(at);
            weighing.reclaimable += u64::from(bytes);
            let is_more = weighing.best.is_none_or(|(most, _)| bytes > most);
            if is_more && !self.segments.is_open(id) && Some(id) != spared {
                weighing.best = Some((bytes, self.segments.remember(id)));
            }
        }
        weighing.at = weighing.at.saturating_add(count as u32);
    }

    /// Moves an item to the end of the region that its role calls for.
    pub(super) fn move_within_region(&mut self, offset: u64, now: Time) -> bool {
        let found = self.locate(offset);
        let region = self.region_of(found.group, offset);
        self.relocate(offset, &found.at, region, None, now)
    }

    /// Moves an item to the end of a region, unless it is state and belongs to that one. Returns
    /// whether there was a block for it.
    pub(super) fn relocate(
        &mut self,
        offset: u64,
        at: &SlotRef,
        region: Region,
        references: Option<u8>,
        now: Time,
    ) -> bool {
        let mut bytes = std::mem::take(&mut self.scratch);
        bytes.clear();
        let raw = self.segments.item(offset);
        bytes.extend_from_slice(raw.key);
        bytes.extend_from_slice(raw.unpadded());
        let (key, value) = bytes.split_at(raw.key.len());
        let (kind, big) = (raw.kind(), raw.outside().is_some());
        let (edited, deadline) = (raw.is_edited(), raw.deadline);
        let metadata = self.metadata_at(offset);
        let metadata = metadata.stored();
        let draft = Draft { key, value, kind, big, edited, deadline, metadata };
        let is_compressed = raw.is_compressed();
        let is_swept = self.segments.get(self.segments.segment_of(offset)).is_swept;
        let moved =
            self.segments.append_to((self.region_for(&draft, region), is_swept), &draft, now);
        if let Some(to) = moved {
            if is_compressed {
                self.segments.mark_compressed(to, value, None);
            }
            let word = self.index.get(at).at(to);
            let references = references.unwrap_or(word.references());
            self.index.set(at, word.with_references(references));
            self.segments.kill(offset);
        }
        self.scratch = bytes;
        moved.is_some()
    }

    /// Removes all items. Memory is returned in later maintenance steps.
    pub fn clear(&mut self) {
        self.log_flush();
        self.sample_emptied(None);
        self.drop_all();
    }

    /// Returns some blocks that [`Store::clear`] has left, and whether there were any.
    pub(super) fn free_graveyard_step(&mut self) -> bool {
        let kept = self.graveyard.len().saturating_sub(UPKEEP_BLOCKS_MAX);
        let has_blocks = kept < self.graveyard.len();
        self.graveyard.drain(kept..).for_each(|block| self.arena.give(block));
        self.is_unsettled |= has_blocks;
        has_blocks
    }

    /// Like [`Store::clear`], without recording it.
    pub(super) fn drop_all(&mut self) {
        let groups = self.groups.len();
        let arena = self.arena.clone();
        let mut segments =
            std::mem::replace(&mut self.segments, super::Segments::new(arena.clone()));
        let mut index =
            std::mem::replace(&mut self.index, super::Index::new(arena.clone(), groups));
        // Forget the current segment, so that a later one with the same number is not mistaken for
        // it.
        self.forget_moving();
        segments.take_blocks(&mut self.graveyard);
        index.take_blocks(&mut self.graveyard);
        self.garbage.extend(self.bigs.take_all());
        self.larges.remove_all();
        self.fields.forget_all();
        self.groups.iter().enumerate().for_each(|(i, group)| self.search.clear_group(group, i));
        self.cleaning = Cleaning::default();
        self.reset_compression();
        self.evicting = super::evict::Hands::default();
        self.limit_open_segments();
        if self.database().is_pinned() {
            self.set_admission(None);
            self.tracking = self.policy.is_lfu();
        }
        self.is_unsettled = true;
    }
}

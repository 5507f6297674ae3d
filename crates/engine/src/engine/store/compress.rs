//! The hand that compresses cold strings before anything is evicted, and the reads that make hot
//! ones plain again.
//!
//! Every write is plain, and goes to a *fresh* segment. When memory is short and the fresh segments
//! exceed their share, the hand empties the oldest one into *swept* segments, which it does not
//! visit again. A *review* visits all segments once, after the dictionaries have changed.

use super::evict::Hand;
use super::index::{REFERENCES_MAX, SlotRef};
use super::item::{Draft, Raw};
use super::room::SPARE_BLOCKS;
use super::segments::Region;
use super::{ItemValue, Key, Store};
use crate::engine::compression::{Compression, Dictionaries, Encoder};
use crate::limits::compression::{
    BYTES_PER_WRITTEN_BYTE, COST_FACTOR, FREE_PART, FRESH_PART, FRESH_SEGMENTS_MIN, PICK_ITEMS_MAX,
    READS_PER_UNPACKING, RETIRING_MS_MIN, SAVING_PART_MIN, SKIPPED_PART, STANDBY_FRESH_PART,
    STEP_BYTES, STEP_ITEMS, SURVEY_SEGMENTS_MAX, TRAINING_FREE_PART, VALUE_BYTES_MIN,
};
use crabcache_protocol::command::{Metadata, Time};
use std::sync::Arc;

/// Percentage of dead bytes above which cleaning makes space for hot values before compressing.
const DEAD_SHARE_FOR_READS: u64 = 2;

/// The progress of a shard's compression.
#[derive(Debug)]
pub(super) struct Compressor {
    shared: Arc<Compression>,
    /// The segment that is being examined, …
    hand: Option<Hand>,
    /// … and whether any item has left it.
    has_moved: bool,
    /// Whether the cleaner is moving the rest of that segment.
    is_emptying: bool,
    /// The number of the next segment of a review.
    review: Option<u32>,
    /// Since when some values use a retired dictionary.
    retiring_since: Option<Time>,
    /// The bytes of strings that have stayed plain since the last review, …
    skipped_bytes: u64,
    /// … and the version of the dictionaries that it has used.
    version: u64,
    /// The number of fresh segments that had been opened at the last request for a survey.
    surveyed: u64,
    reads: u32,
    /// The shard's number of evictions when a hot value last stayed compressed for lack of space.
    lacks_space: Option<u64>,
    /// The savings that the node knows of.
    published_bytes: u64,
}

/// Which values [`Store::sample_values`] visits.
pub(in crate::engine) struct Pick<'a> {
    /// Chooses the segment.
    pub(in crate::engine) chance: u64,
    /// The size at which it stops.
    pub(in crate::engine) bytes: usize,
    /// Whether swept segments can be chosen too.
    pub(in crate::engine) is_any_segment: bool,
    pub(in crate::engine) is_wanted: &'a dyn Fn(&[u8]) -> bool,
}

impl Compressor {
    pub(super) fn new(shared: Arc<Compression>) -> Compressor {
        Compressor {
            shared,
            hand: None,
            has_moved: false,
            is_emptying: false,
            review: None,
            retiring_since: None,
            skipped_bytes: 0,
            version: 0,
            surveyed: 0,
            reads: 0,
            lacks_space: None,
            published_bytes: 0,
        }
    }
}

impl Store {
    /// Performs a step of compression as maintenance, and returns whether there is more to do.
    pub(super) fn maintain_compression(&mut self, now: Time) -> bool {
        self.publish_savings();
        self.request_survey();
        let has_compressed = self.segments.dictionaries.items() > 0;
        if !has_compressed && !self.has_dictionary() {
            self.compressor.retiring_since = None;
            return false;
        }
        // Only counted reads find the hot values.
        self.tracking |= has_compressed;
        if self.share().has_less_than(FREE_PART) && self.compress_step(now) {
            return true;
        }
        self.make_space_for_hot_values(now) || self.retire_step(now)
    }

    /// Asks for a survey of the values if memory is getting short and there are enough new ones.
    /// Returns whether it has.
    pub(in crate::engine) fn request_survey(&mut self) -> bool {
        let opened = self.segments.fresh_opened();
        let due = self.compressor.surveyed + (self.fresh_max() as u64 / 2).min(SURVEY_SEGMENTS_MAX);
        let is_due = opened >= due
            && self.compressor.shared.is_enabled()
            && (self.policy != super::Policy::NoEviction || self.share().is_loading())
            && self.share().has_less_than(TRAINING_FREE_PART);
        if is_due {
            self.compressor.surveyed = opened;
            self.compressor.shared.request_survey(self.database());
        }
        is_due
    }

    /// Performs a step towards freeing memory by compression, and returns whether there was one.
    #[inline]
    pub(super) fn compress_step(&mut self, now: Time) -> bool {
        self.has_dictionary() && self.move_compressing_hand(self.fresh_max(), now)
    }

    /// The memory that compression is overdue for, so that other shards should not evict.
    pub(super) fn compressible_bytes(&self) -> u64 {
        if !self.has_dictionary() {
            return 0;
        }
        // An offer that the hand would not act on could keep all shards from evicting.
        let overdue = match self.segments.fresh_count().saturating_sub(2 * self.fresh_max()) {
            count @ 1.. if self.segments.oldest_fresh().is_some() => count as u64,
            _ => 0,
        };
        let is_reviewing =
            (self.compressor.review.is_some() || self.is_review_due()) && !self.has_retired();
        (overdue + u64::from(is_reviewing)) * self.block_bytes()
    }

    /// Stores a frequently read value plain again, now and then, and returns its offset. A read
    /// never evicts for that.
    #[cold]
    pub(super) fn warm(&mut self, at: &SlotRef, key: &Key<'_>, now: Time) -> u64 {
        let offset = self.index.get(at).offset();
        self.compressor.reads = (self.compressor.reads + 1) % READS_PER_UNPACKING;
        if self.compressor.reads > 0 {
            return offset;
        }
        // Making more space needs a block first, so one stays free for that.
        if self.has_memory_limit() && !self.acquire(SPARE_BLOCKS * self.block_bytes()) {
            self.compressor.lacks_space = Some(self.counters.evictions);
            return offset;
        }
        self.evicting.debt = 0;
        let region = self.region_of(self.local(key.group()), offset);
        self.store_again(at, (region, false), None, now);
        self.index.get(at).offset()
    }

    /// Compresses the string that was just written, if a test wants that of all strings.
    pub(super) fn compress_for_test(&mut self, key: &Key<'_>, now: Time) {
        let shared = &self.compressor.shared;
        let Some(shared) = shared.for_everything().map(|_| shared.clone()) else { return };
        let (Some(encoder), Some(at)) = (shared.for_everything(), self.find(key)) else { return };
        let offset = self.index.get(&at).offset();
        let is_marked = self.segments.item(offset).is_edited() || self.is_state_at(offset);
        if !is_marked {
            let region = self.region_of(self.local(key.group()), offset);
            self.store_again(&at, (region, false), Some((encoder, usize::MAX)), now);
        }
    }

    /// Visits the keys and values of some strings that could be compressed. Returns whether the
    /// shard had a segment to choose.
    pub(in crate::engine) fn sample_values(
        &self,
        pick: &Pick<'_>,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> bool {
        let Some(id) = self.segments.choose(pick.chance, pick.is_any_segment) else { return false };
        let (mut at, mut bytes) = (0, 0);
        for _ in 0..PICK_ITEMS_MAX {
            let Some((offset, raw)) = self.segments.item_at(id, at) else { break };
            at += raw.len as u32;
            let is_usable = !raw.is_dead() && (raw.is_compressed() || self.may_compress(offset));
            if is_usable && (pick.is_wanted)(raw.key) {
                let value = self.view(offset).value.bytes();
                visit(raw.key, &value);
                bytes += value.len();
            }
            if bytes >= pick.bytes {
                break;
            }
        }
        self.segments.begin_step();
        true
    }

    /// Starts over, because all items are gone.
    pub(super) fn reset_compression(&mut self) {
        self.publish_savings();
        self.renew_dictionaries();
        self.compressor = Compressor::new(self.compressor.shared.clone());
    }

    /// Has the database's dictionaries replaced, since they contain fragments of flushed values.
    pub(super) fn renew_dictionaries(&self) {
        self.compressor.shared.request_renewal(self.database());
    }

    /// The memory that compression saves.
    pub(super) fn saved_bytes(&self) -> u64 {
        self.segments.dictionaries.saved_bytes()
    }

    #[inline]
    fn has_dictionary(&self) -> bool {
        self.compressor.shared.is_useful(self.database())
    }

    fn has_retired(&self) -> bool {
        let is_retired = |decoder| self.compressor.shared.is_retired(self.database(), decoder);
        self.segments.dictionaries.decoders().any(is_retired)
    }

    fn fresh_max(&self) -> usize {
        let part = if self.account.pool.is_standby() { STANDBY_FRESH_PART } else { FRESH_PART };
        (self.segments.blocks() / part).max(FRESH_SEGMENTS_MIN)
    }

    fn publish_savings(&mut self) {
        let saved = self.saved_bytes();
        let old = std::mem::replace(&mut self.compressor.published_bytes, saved);
        if old != saved {
            self.compressor.shared.change_savings(self.database(), old, saved);
        }
    }

    /// Whether a new dictionary may suit the strings that earlier ones have left plain.
    fn is_review_due(&self) -> bool {
        let Compressor { shared, skipped_bytes, version, .. } = &self.compressor;
        *version != shared.version(self.database())
            && *skipped_bytes > self.segments.len_sum() / SKIPPED_PART
    }

    /// Frees a block for the hot values that reads have found compressed, without evicting. While
    /// writes evict, they free enough.
    fn make_space_for_hot_values(&mut self, now: Time) -> bool {
        let has_worked = self.compressor.lacks_space == Some(self.counters.evictions)
            && self.has_memory_limit()
            && !self.acquire((SPARE_BLOCKS + 1) * self.block_bytes())
            && !self.segments.work().is_enough()
            && (self.clean_step(now, DEAD_SHARE_FOR_READS) || self.move_compressing_hand(0, now));
        self.compressor.lacks_space.take_if(|_| !has_worked);
        has_worked
    }

    /// Performs a step of replacing retired dictionaries. Values may grow, so it waits while the
    /// node exceeds its limit.
    fn retire_step(&mut self, now: Time) -> bool {
        if !self.has_retired() {
            self.compressor.retiring_since = None;
            return false;
        }
        if self.compressor.retiring_since.is_none() {
            (self.compressor.retiring_since, self.compressor.review) = (Some(now), None);
        }
        let elapsed_ms = self.compressor.retiring_since.map_or(0, |since| since.0.abs_diff(now.0));
        let due = u64::from(self.segments.ids_end()).saturating_mul(elapsed_ms) / RETIRING_MS_MIN;
        u64::from(*self.compressor.review.get_or_insert(0)) <= due
            && self.share().debt() == 0
            && self.move_compressing_hand(usize::MAX, now)
    }

    /// Moves the hand, until at most `fresh_max` fresh segments are left and no review is due.
    /// Returns whether it had anything to do.
    #[inline(never)]
    fn move_compressing_hand(&mut self, fresh_max: usize, now: Time) -> bool {
        if self.has_flushed() || self.segments.work().is_enough() {
            return false;
        }
        self.compressor.is_emptying &= self.cleaning.is_at_work();
        if self.compressor.is_emptying {
            return self.clean_step(now, 0);
        }
        let hand = self.compressor.hand.filter(|hand| self.segments.is_used(hand.segment));
        let Some(mut hand) = hand.or_else(|| self.next_segment(fresh_max)) else { return false };
        let shared = self.compressor.shared.clone();
        let dictionaries = shared.dictionaries(self.database());
        // The node that has written a log, or the active cluster, has kept to the bounds.
        let may_save = shared.may_save_more(self.account.pool.limit())
            || self.share().is_loading()
            || self.account.pool.is_standby();
        let mut bytes = 0;
        for _ in 0..STEP_ITEMS {
            let Some((offset, raw)) = self.segments.item_at(hand.segment.id, hand.at) else {
                self.finish_segment(hand);
                return true;
            };
            hand.at += raw.len as u32;
            if !raw.is_dead() {
                bytes += self.examine(offset, &dictionaries, may_save, now);
            }
            if bytes >= STEP_BYTES || !self.segments.is_used(hand.segment) {
                break;
            }
        }
        self.segments.count(|work| work.bytes += bytes * COST_FACTOR);
        // Later writes get credit for this step only, not for all that maintenance has done.
        let repaid = bytes as i64 * self.debt_factor() / BYTES_PER_WRITTEN_BYTE;
        self.evicting.debt = self.evicting.debt.max(0) - repaid;
        self.compressor.hand = Some(hand);
        self.publish_savings();
        true
    }

    fn next_segment(&mut self, fresh_max: usize) -> Option<Hand> {
        (self.compressor.hand, self.compressor.has_moved) = (None, false);
        let is_overdue = self.segments.fresh_count() > fresh_max;
        let id = is_overdue.then(|| self.segments.oldest_fresh()).flatten();
        let id = id.or_else(|| self.next_to_review(fresh_max == usize::MAX))?;
        Some(Hand { segment: self.segments.remember(id), at: 0 })
    }

    /// The next segment of a review. One that replaces dictionaries frees no memory, so only
    /// maintenance continues it.
    fn next_to_review(&mut self, is_for_retiring: bool) -> Option<u32> {
        if !is_for_retiring && self.has_retired() {
            return None;
        }
        if self.is_review_due() {
            self.compressor.version = self.compressor.shared.version(self.database());
            (self.compressor.review, self.compressor.skipped_bytes) = (Some(0), 0);
        }
        let is_wanted = |id: &u32| is_for_retiring || self.segments.get(*id).is_swept;
        let id = self.segments.ids_from(self.compressor.review?, usize::MAX).find(is_wanted);
        self.compressor.review = id.map(|id| id + 1);
        id
    }

    /// Ends the visit of a segment. If much has left it, the cleaner moves the rest.
    fn finish_segment(&mut self, hand: Hand) {
        let id = hand.segment.id;
        self.compressor.hand = None;
        if self.segments.is_open(id) {
            return;
        }
        self.segments.mark_swept(id);
        let segment = self.segments.get(id);
        if self.compressor.has_moved && segment.live_bytes < segment.len - segment.len / 8 {
            self.cleaning.begin(hand.segment);
            self.compressor.is_emptying = true;
        }
    }

    /// Compresses a live item if it should be, and returns the bytes that zstd has processed.
    fn examine(&mut self, offset: u64, with: &Dictionaries, may_save: bool, now: Time) -> usize {
        let raw = self.segments.item(offset);
        let (len, is_retired) = match self.view(offset).value {
            ItemValue::Compressed(value) => {
                if !self.compressor.shared.is_retired(self.database(), value.decoder()) {
                    return 0;
                }
                (value.len(), true)
            }
            ItemValue::Inline(value) if self.may_compress(offset) => (value.len(), false),
            ItemValue::Inline(_) | ItemValue::Shared(_) | ItemValue::Elements(_) => return 0,
        };
        let encoder =
            with.encoder_of(raw.key).or_else(|| with.any_encoder().filter(|_| is_retired));
        if !is_retired && (encoder.is_none() || !may_save) {
            self.compressor.skipped_bytes += len as u64;
            return 0;
        }
        let found = self.locate(offset);
        let (word, region) = (self.index.get(&found.at), self.region_of(found.group, offset));
        let has_moved = if word.references() == REFERENCES_MAX && !is_retired {
            // One more read keeps it plain at the next visit.
            self.index.set(&found.at, word.with_references(REFERENCES_MAX - 1));
            self.store_again(&found.at, (region, false), None, now)
        } else {
            let encoder = encoder.map(|encoder| (encoder, len - len / SAVING_PART_MIN));
            self.store_again(&found.at, (region, true), encoder, now)
        };
        self.compressor.has_moved |= has_moved;
        self.compressor.skipped_bytes += if has_moved { 0 } else { len as u64 };
        len
    }

    /// Whether an item is a plain string that is long enough, and that the policy may evict. Others
    /// must fit wherever they are copied. They are compressed only if they alone fill the node as
    /// they are loaded, as after a change of the policy.
    fn may_compress(&self, offset: u64) -> bool {
        let raw = self.segments.item(offset);
        let is_evictable = |raw: &Raw<'_>| match self.policy.only_volatile() {
            true => raw.deadline.is_some(),
            false => self.policy.is_for_cache() && !self.keeps_item(raw),
        };
        let share = self.share();
        let is_last_resort =
            || share.is_loading() && share.firm_bytes() > share.bound() - share.bound() / FREE_PART;
        raw.value.len() >= VALUE_BYTES_MIN
            && raw.kind().is_none()
            && (is_evictable(&raw) || is_last_resort())
            && !self.is_state_at(offset)
    }

    /// A short value with this metadata would be stored as a lock or counter.
    fn is_state_at(&self, offset: u64) -> bool {
        self.metadata_at(offset) == Metadata::STATE
    }

    /// Moves a string to a fresh or swept segment of a region, and returns whether it has. With an
    /// encoder, the string is compressed if it then has at most the given length; if not, only a
    /// compressed one moves, and becomes plain.
    fn store_again(
        &mut self,
        at: &SlotRef,
        (region, is_swept): (Region, bool),
        encoder: Option<(&Encoder, usize)>,
        now: Time,
    ) -> bool {
        let (word, mut bytes) = (self.index.get(at), std::mem::take(&mut self.scratch));
        let (raw, metadata) = (self.segments.item(word.offset()), self.metadata_at(word.offset()));
        let (plain, key_len) = (self.view(word.offset()).value.bytes(), raw.key.len());
        bytes.clear();
        bytes.extend_from_slice(raw.key);
        let used = encoder.filter(|(encoder, len_max)| {
            self.segments.dictionaries.encode(encoder, &plain, &mut bytes)
                && bytes.len() - key_len <= *len_max
        });
        let stays = used.is_none() && encoder.is_some() && !raw.is_compressed();
        if used.is_none() {
            bytes.truncate(key_len);
            bytes.extend_from_slice(&plain);
        }
        let ((key, value), deadline) = (bytes.split_at(key_len), raw.deadline);
        let (kind, big, edited, metadata) = (None, false, false, metadata.stored());
        let draft = Draft { key, value, kind, big, edited, deadline, metadata };
        let lane = (self.region_for(&draft, region), is_swept);
        let moved = if stays { None } else { self.segments.append_to(lane, &draft, now) };
        if let Some(to) = moved {
            if let Some((encoder, _)) = used {
                self.segments.mark_compressed(to, value, Some(encoder.decoder()));
            }
            self.index.set(at, word.at(to));
            self.segments.kill(word.offset());
            self.settle_later(now);
        }
        self.scratch = bytes;
        moved.is_some()
    }
}

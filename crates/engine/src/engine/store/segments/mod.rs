//! Segments: blocks of the arena to which items are appended, in FIFO lists by region, with counts
//! of their live items. Knows no index.

mod class;
mod fresh;
mod regions;
mod segment;
mod work;

pub(super) use regions::Region;
pub(super) use segment::SegmentRef;
pub(super) use work::Work;

use super::arena::{Arena, Block};
use super::compressed::DictionaryTable;
use super::index::OFFSET_MAX;
use super::item::{self, Draft, Raw};
use crate::limits::ADDRESSES_FREE_PART;
use class::{CLASSES, Class, class_from_ms, class_ms, class_of};
use crabcache_protocol::command::Time;
use fresh::{Lane, index_of};
use regions::{List, NONE, REGIONS, Sums};
use segment::{BINS, Segment, bin_ms};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ptr::NonNull;
use std::sync::Arc;

/// Most bytes read of a dead item.
const CACHE_LINE_BYTES: usize = 64;

/// All segments of a shard.
#[derive(Debug)]
pub(super) struct Segments {
    arena: Arc<Arena>,
    shift: u32,
    list: Vec<Segment>,
    free: Vec<u32>,
    lists: [List; REGIONS],
    open: [[u32; CLASSES]; 2 * REGIONS],
    open_count: usize,
    open_max: usize,
    sums: [Sums; REGIONS],
    len_sum: u64,
    blocks: usize,
    /// Most segments that offsets can address, …
    blocks_max: usize,
    /// … and their number from which the shard evicts.
    blocks_high: usize,
    serial: u64,
    /// Work done by the current step.
    work: Cell<Work>,
    /// Sealed segments with deadlines, ordered by when they are completely expired.
    deadlines: BTreeSet<(Time, u32)>,
    /// Segments with deadlines, except those of replicas.
    mortal: BTreeSet<u32>,
    /// The fresh segments by their serial numbers.
    fresh: BTreeMap<u64, u32>,
    fresh_opened: u64,
    pub(super) dictionaries: DictionaryTable,
    /// Items with a deadline that this node decides about, and those of copies.
    pub(super) with_deadline: [u64; 2],
    /// Their sizes, with their large values.
    pub(super) volatile_bytes: [u64; 2],
    /// The sum of all these deadlines, in milliseconds since the Unix epoch.
    pub(super) deadline_sum_ms: u128,
}

impl Segments {
    pub(super) fn new(arena: Arc<Arena>) -> Segments {
        let shift = arena.block_bytes().trailing_zeros();
        let mut segments = Segments {
            arena,
            shift,
            list: Vec::new(),
            free: Vec::new(),
            lists: [List { head: NONE, tail: NONE }; REGIONS],
            open: [[NONE; CLASSES]; 2 * REGIONS],
            open_count: 0,
            open_max: usize::MAX,
            sums: [Sums::default(); REGIONS],
            len_sum: 0,
            blocks: 0,
            blocks_max: 0,
            blocks_high: 0,
            serial: 0,
            work: Cell::default(),
            deadlines: BTreeSet::new(),
            mortal: BTreeSet::new(),
            fresh: BTreeMap::new(),
            fresh_opened: 0,
            dictionaries: DictionaryTable::default(),
            with_deadline: [0; 2],
            volatile_bytes: [0; 2],
            deadline_sum_ms: 0,
        };
        segments.set_addressable_bytes(OFFSET_MAX);
        segments
    }

    /// Sets the end of the offsets. Tests lower it.
    pub(super) fn set_addressable_bytes(&mut self, bytes: u64) {
        // No segment has offset 0.
        self.blocks_max = (bytes >> self.shift) as usize - 1;
        self.blocks_high = self.blocks_max - self.blocks_max / ADDRESSES_FREE_PART;
    }

    /// Whether items must be evicted because few further segments can be addressed.
    #[inline]
    pub(super) fn is_short_of_addresses(&self) -> bool {
        self.blocks > self.blocks_high
    }

    /// Whether less than one in `part` of the addressable segments is free.
    pub(super) fn has_fewer_addresses_than(&self, part: u64) -> bool {
        self.blocks_max - self.blocks < self.blocks_max / part as usize
    }

    /// Limits the number of open segments. Items of other classes join the most similar open one.
    pub(super) fn set_open_max(&mut self, max: usize) {
        self.open_max = max.max(4);
    }

    /// Number of open segments.
    pub(super) fn open_count(&self) -> usize {
        self.open_count
    }

    /// Number of blocks.
    pub(super) fn blocks(&self) -> usize {
        self.blocks
    }

    /// Bytes appended and not freed, including dead items.
    pub(super) fn len_sum(&self) -> u64 {
        self.len_sum
    }

    /// Number of the segment that contains an offset.
    #[inline]
    pub(super) fn segment_of(&self, offset: u64) -> u32 {
        (offset >> self.shift) as u32 - 1
    }

    /// Properties of a segment.
    #[inline]
    pub(super) fn get(&self, segment: u32) -> &Segment {
        &self.list[segment as usize]
    }

    /// The existing segments among `count` numbers from `first` on.
    pub(super) fn ids_from(&self, first: u32, count: usize) -> impl Iterator<Item = u32> {
        let end = (first as usize).saturating_add(count).min(self.list.len()) as u32;
        (first..end).filter(|&s| self.list[s as usize].block.is_some())
    }

    /// One more than the highest segment number.
    pub(super) fn ids_end(&self) -> u32 {
        self.list.len() as u32
    }

    /// Address of an item, and the number of bytes from there to the end of its segment.
    #[inline]
    fn place(&self, offset: u64) -> (NonNull<u8>, usize) {
        let segment = &self.list[self.segment_of(offset) as usize];
        let at = (offset as u32) & ((1 << self.shift) - 1);
        // The length below would wrap, which must never happen for a slice, in any build.
        assert!(at < segment.len, "an offset behind the end of its segment");
        let Some(block) = &segment.block else { unreachable!("an item in a freed segment") };
        // SAFETY: the offset of an item lies in its segment's block.
        (unsafe { block.ptr().add(at as usize) }, (segment.len - at) as usize)
    }

    /// The bytes from the start of an item on.
    #[inline]
    pub(super) fn bytes(&self, offset: u64) -> &[u8] {
        let (start, len) = self.place(offset);
        // SAFETY: `len` bytes from the block's start are initialised by `append`, and nobody
        // writes them while `self` is borrowed.
        unsafe { std::slice::from_raw_parts(start.as_ptr(), len) }
    }

    /// Like [`Segments::bytes`], for changes in place.
    #[inline]
    pub(super) fn bytes_mut(&mut self, offset: u64) -> &mut [u8] {
        let (start, len) = self.place(offset);
        // SAFETY: as in `bytes`; `&mut self` makes us the only user.
        unsafe { std::slice::from_raw_parts_mut(start.as_ptr(), len) }
    }

    /// Address of an item, to be prefetched.
    #[inline]
    pub(super) fn address(&self, offset: u64) -> *const u8 {
        self.place(offset).0.as_ptr()
    }

    /// The item at an offset.
    #[inline(always)]
    pub(super) fn item(&self, offset: u64) -> Raw<'_> {
        item::parse(self.bytes(offset))
    }

    /// Starts to count the work of a step.
    pub(super) fn begin_step(&self) {
        self.work.set(Work::default());
    }

    /// Counts additional work of the current step.
    pub(super) fn count(&self, done: impl FnOnce(&mut Work)) {
        let mut work = self.work.get();
        done(&mut work);
        self.work.set(work);
    }

    /// Work done since the step began.
    #[inline]
    pub(super) fn work(&self) -> Work {
        self.work.get()
    }

    /// The first item at or after position `at` of a segment, and its offset.
    pub(super) fn item_at(&self, segment: u32, at: u32) -> Option<(u64, Raw<'_>)> {
        if at >= self.get(segment).len {
            return None;
        }
        let offset = (u64::from(segment) + 1) << self.shift | u64::from(at);
        let raw = self.item(offset);
        let mut work = self.work.get();
        if raw.is_dead() {
            // Skipped items are not read.
            work.dead += raw.len.min(CACHE_LINE_BYTES);
        } else {
            work.items += 1;
        }
        self.work.set(work);
        Some((offset, raw))
    }

    /// The open segment for an item of this size and class, if it fits.
    #[inline]
    fn target(&self, lane: Lane, class: Class, len: usize, deadline: Option<Time>) -> Option<u32> {
        let id = self.open[index_of(lane)][class as usize];
        if id == NONE {
            return None;
        }
        let segment = &self.list[id as usize];
        if deadline.is_some_and(|d| !segment.fits(d) && !segment.is_past(d)) {
            return None;
        }
        (segment.len as usize + len <= self.arena.block_bytes()).then_some(id)
    }

    /// Whether appending this item needs another block.
    #[inline]
    pub(super) fn needs_block(&self, region: Region, draft: &Draft<'_>, now: Time) -> bool {
        let class = class_of(draft.deadline, now);
        self.target((region, false), class, draft.len(), draft.deadline).is_none()
    }

    /// Appends an item, allocating another block if necessary. `None` if there is none.
    #[inline]
    pub(super) fn append(&mut self, region: Region, draft: &Draft<'_>, now: Time) -> Option<u64> {
        self.append_to((region, false), draft, now)
    }

    /// Like [`Segments::append`], for fresh or swept segments.
    #[inline]
    pub(super) fn append_to(&mut self, lane: Lane, draft: &Draft<'_>, now: Time) -> Option<u64> {
        let len = draft.len();
        let class = class_of(draft.deadline, now);
        let id = match self.target(lane, class, len, draft.deadline) {
            Some(id) => id,
            None => self.open(lane, class, len, now)?,
        };
        let at = self.list[id as usize].len;
        let segment = &mut self.list[id as usize];
        let work = self.work.get_mut();
        work.bytes += len;
        segment.len += len as u32;
        segment.live_bytes += len as u32;
        segment.big_bytes += draft.big_bytes();
        segment.live_items += 1;
        self.len_sum += len as u64;
        let sums = &mut self.sums[segment.region as usize];
        sums.bytes += len as u64;
        sums.big_bytes += draft.big_bytes();
        sums.items += 1;
        if let Some(deadline) = draft.deadline {
            let side = usize::from(segment.region == Region::Replica);
            self.with_deadline[side] += 1;
            self.volatile_bytes[side] += len as u64 + draft.big_bytes();
            self.deadline_sum_ms += u128::from(deadline.0);
            self.note_deadline(id, deadline, len as u32);
        }
        let offset = (u64::from(id) + 1) << self.shift | u64::from(at);
        draft.write(self.bytes_mut(offset));
        Some(offset)
    }

    fn note_deadline(&mut self, id: u32, deadline: Time, len: u32) {
        let segment = &mut self.list[id as usize];
        segment.count(deadline, len);
        if deadline <= segment.deadline_max {
            return;
        }
        if segment.open {
            segment.deadline_max = deadline;
            return;
        }
        // Rounded up, so that a sealed segment changes its place in the queue only a few times.
        let latest = Time(deadline.0.next_multiple_of(segment.bin_ms));
        let old = std::mem::replace(&mut segment.deadline_max, latest);
        self.deadlines.remove(&(old, id));
        self.deadlines.insert((latest, id));
    }

    #[cold]
    fn open(&mut self, lane: Lane, class: Class, len: usize, now: Time) -> Option<u32> {
        let r = index_of(lane);
        if self.open[r][class as usize] == NONE && self.open_count >= self.open_max && class > 0 {
            let near = (1..CLASSES)
                .filter(|&c| self.open[r][c] != NONE)
                .min_by_key(|&c| c.abs_diff(class.into()));
            if let Some(near) = near {
                return match self.target(lane, near as Class, len, None) {
                    Some(id) => Some(id),
                    None => self.open_new(lane, near as Class, now),
                };
            }
        }
        self.open_new(lane, class, now)
    }

    fn open_new(&mut self, lane: Lane, class: Class, now: Time) -> Option<u32> {
        let (region, is_swept) = lane;
        // A shard with more segments than offsets can address is full, whatever its limit is.
        if self.free.is_empty() && self.list.len() >= self.blocks_max {
            return None;
        }
        let block = self.arena.take()?;
        self.blocks += 1;
        self.seal(lane, class);
        self.serial += 1;
        let segment = Segment {
            block: Some(block),
            serial: self.serial,
            len: 0,
            live_bytes: 0,
            big_bytes: 0,
            live_items: 0,
            region,
            class,
            open: true,
            is_swept,
            previous: NONE,
            next: NONE,
            opened: now,
            deadline_min: Time(u64::MAX),
            deadline_max: Time(0),
            postponed: false,
            bins_from: now.0 + class_from_ms(class),
            bin_ms: bin_ms(class_ms(class)),
            bins: [0; BINS],
        };
        let id = match self.free.pop() {
            Some(id) => {
                self.list[id as usize] = segment;
                id
            }
            None => {
                self.list.push(segment);
                self.list.len() as u32 - 1
            }
        };
        if class > 0 && region != Region::Replica {
            self.mortal.insert(id);
        }
        if !is_swept {
            self.fresh.insert(self.serial, id);
            self.fresh_opened += 1;
        }
        self.open[index_of(lane)][class as usize] = id;
        self.open_count += 1;
        let tail = self.lists[region as usize].tail;
        self.link(id, region, tail);
        Some(id)
    }

    /// Seals the open segment of a lane and class.
    fn seal(&mut self, lane: Lane, class: Class) {
        let id = std::mem::replace(&mut self.open[index_of(lane)][class as usize], NONE);
        if id == NONE {
            return;
        }
        self.open_count -= 1;
        let segment = &mut self.list[id as usize];
        segment.open = false;
        if segment.live_items == 0 {
            self.give(id);
        } else if class > 0 {
            self.deadlines.insert((segment.deadline_max, id));
        }
    }

    /// Whether items can still be appended.
    pub(super) fn is_open(&self, id: u32) -> bool {
        self.get(id).open
    }

    /// Marks an item as dead. If it was the last one of a sealed segment, the segment is freed.
    /// Returns whether it was.
    #[inline]
    pub(super) fn kill(&mut self, offset: u64) -> bool {
        let id = self.segment_of(offset);
        let raw = self.item(offset);
        let (len, deadline, big_bytes) = (raw.len as u32, raw.deadline, raw.big_bytes());
        debug_assert!(!raw.is_dead());
        if let Some(header) = raw.value.first_chunk().filter(|_| raw.is_compressed()) {
            let (header, stored) = (*header, raw.value.len());
            self.dictionaries.remove(header, stored);
        }
        item::kill(self.bytes_mut(offset));
        let segment = &mut self.list[id as usize];
        segment.live_bytes -= len;
        segment.big_bytes -= big_bytes;
        segment.live_items -= 1;
        if let Some(deadline) = deadline {
            let side = usize::from(segment.region == Region::Replica);
            self.with_deadline[side] -= 1;
            self.volatile_bytes[side] -= u64::from(len) + big_bytes;
            self.deadline_sum_ms -= u128::from(deadline.0);
            segment.discount(deadline, len);
        }
        let sums = &mut self.sums[segment.region as usize];
        sums.bytes -= u64::from(len);
        sums.big_bytes -= big_bytes;
        sums.items -= 1;
        if segment.live_items == 0 && !segment.open {
            self.give(id);
            return true;
        }
        false
    }

    /// Replaces value and deadline in place if their sizes and the segment's class allow it, and
    /// returns whether they do. Not for large values, which are counted elsewhere.
    #[inline]
    pub(super) fn overwrite(&mut self, offset: u64, draft: &Draft<'_>) -> bool {
        if draft.big {
            return false;
        }
        match draft.deadline {
            Some(new) => self.change_deadline(offset, new, |bytes| item::overwrite(bytes, draft)),
            None => item::overwrite(self.bytes_mut(offset), draft),
        }
    }

    /// Like [`Segments::overwrite`], for the deadline alone, and for any value.
    pub(super) fn overwrite_deadline(&mut self, offset: u64, new: Time) -> bool {
        self.change_deadline(offset, new, |bytes| item::overwrite_deadline(bytes, new))
    }

    /// Lets `write` replace an item's deadline if the segment's class allows it.
    #[inline]
    fn change_deadline(
        &mut self,
        offset: u64,
        new: Time,
        write: impl FnOnce(&mut [u8]) -> bool,
    ) -> bool {
        let (id, raw) = (self.segment_of(offset), self.item(offset));
        let (Some(old), len) = (raw.deadline, raw.len as u32) else { return false };
        if !self.get(id).fits(new) || !write(self.bytes_mut(offset)) {
            return false;
        }
        self.list[id as usize].discount(old, len);
        self.note_deadline(id, new, len);
        self.deadline_sum_ms = self.deadline_sum_ms - u128::from(old.0) + u128::from(new.0);
        true
    }

    /// Frees a segment without live items.
    fn give(&mut self, id: u32) {
        debug_assert_eq!(self.get(id).live_items, 0);
        self.unlink(id);
        let segment = &mut self.list[id as usize];
        self.len_sum -= u64::from(segment.len);
        let latest = segment.deadline_max;
        if segment.class > 0 {
            self.deadlines.remove(&(latest, id));
            self.mortal.remove(&id);
        }
        segment.len = 0;
        self.fresh.remove(&segment.serial);
        if let Some(block) = segment.block.take() {
            self.arena.give(block);
            self.blocks -= 1;
        }
        self.free.push(id);
    }

    /// Frees all blocks, because the whole structure will be dropped.
    pub(super) fn take_blocks(&mut self, out: &mut Vec<Block>) {
        out.extend(self.list.iter_mut().filter_map(|s| s.block.take()));
    }

    /// Seals empty open segments, which frees them, and returns whether there were any.
    pub(super) fn close_empty(&mut self) -> bool {
        let mut any = false;
        for region in 0..self.open.len() {
            for class in 0..CLASSES {
                let id = self.open[region][class];
                if id != NONE && self.get(id).live_items == 0 {
                    self.close(id);
                    any = true;
                }
            }
        }
        any
    }

    /// Seals a segment even if it is not full, and frees it if it has no live items.
    pub(super) fn close(&mut self, id: u32) {
        if self.get(id).open {
            let Segment { region, is_swept, class, .. } = *self.get(id);
            self.seal((region, is_swept), class);
        }
        if self.get(id).block.is_some() && self.get(id).live_items == 0 {
            self.give(id);
        }
    }

    /// Finds a segment in which all items are past their deadline.
    pub(super) fn expired(&self, now: Time) -> Option<u32> {
        let sealed = self.deadlines.first().filter(|(latest, _)| *latest <= now);
        sealed.map(|&(_, id)| id).or_else(|| {
            let is_expired =
                |s: u32| s != NONE && self.get(s).live_items > 0 && self.get(s).deadline_max <= now;
            // Most regions have no open segment with a TTL, which a branch-free pass finds out.
            let has_any = |ids: &&[u32]| ids.iter().fold(false, |any, &s| any | (s != NONE));
            let lanes = if self.fresh.len() == self.blocks { REGIONS } else { 2 * REGIONS };
            let mut regions = self.open[..lanes].iter().map(|ids| &ids[1..]).filter(has_any);
            regions.find_map(|ids| ids.iter().copied().find(|&s| is_expired(s)))
        })
    }

    /// Treats a segment as not completely expired before `until`.
    pub(super) fn postpone(&mut self, id: u32, until: Time) {
        let segment = &mut self.list[id as usize];
        segment.postponed = true;
        let old = std::mem::replace(&mut segment.deadline_max, until);
        if !segment.open && self.deadlines.remove(&(old, id)) {
            self.deadlines.insert((until, id));
        }
    }

    /// The clock that segments were postponed by was ahead: they are looked at again from `now` on.
    pub(super) fn look_again(&mut self, now: Time) {
        for id in 0..self.ids_end() {
            let segment = &self.list[id as usize];
            if segment.block.is_some() && segment.postponed && segment.deadline_max > now {
                self.postpone(id, now);
            }
        }
    }

    /// The segment whose last deadline comes first.
    pub(super) fn first_to_expire(&self) -> Option<u32> {
        self.deadlines.first().map(|&(_, id)| id)
    }

    /// A reference to the segment in its present use.
    pub(super) fn remember(&self, id: u32) -> SegmentRef {
        SegmentRef { id, serial: self.get(id).serial }
    }

    /// Whether the segment is still in the same use.
    pub(super) fn is_used(&self, segment: SegmentRef) -> bool {
        self.list
            .get(segment.id as usize)
            .is_some_and(|s| s.block.is_some() && s.serial == segment.serial)
    }
}

impl Drop for Segments {
    fn drop(&mut self) {
        for segment in &mut self.list {
            if let Some(block) = segment.block.take() {
                self.arena.give(block);
            }
        }
    }
}

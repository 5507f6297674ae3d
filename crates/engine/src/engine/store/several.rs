//! Makes space for several items that are stored together, all or none. Their needs are computed as
//! if they were stored one after the other.

use super::item::Draft;
use super::room::Eviction;
use super::segments::Region;
use super::{Full, Key, Store};
use crate::engine::Cause;
use crate::engine::pool::signed;
use crate::limits::ROOM_STEPS_MAX;
use crabcache_protocol::command::{Time, Value};
use std::collections::{HashMap, HashSet};

/// Result of making space for several items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum SeveralRoom {
    /// There is enough space.
    Enough,
    /// Items were moved or evicted, so the needs must be computed again.
    Changed,
}

/// Needs of several items in a shard, in the order in which they are stored. Replaced items still
/// count, because they are removed only at the end.
#[derive(Debug)]
pub(in crate::engine) struct Needs {
    /// Number of new items.
    items: u64,
    /// Size of all items.
    bytes: u64,
    /// Largest temporary need while they are stored, which may be more.
    bytes_most: u64,
    /// Whether there are large items.
    any_big: bool,
    /// Free space in the open segments of window and main region.
    left: [usize; 2],
    /// Free chunks of the index.
    chunks: usize,
    /// Number of items for each leaf, or for the group if it has no leaf yet.
    added: HashMap<Result<u32, usize>, usize>,
    /// Hashes of the items so far.
    seen: HashSet<u64>,
}

impl Needs {
    /// Largest overhead of an item beyond key and value.
    pub(in crate::engine) const ITEM_BYTES: u64 = 32;

    /// Requires `room` bytes, of which `taken` remain in use.
    fn take(&mut self, room: u64, taken: u64) {
        self.bytes_most = self.bytes_most.max(self.bytes + room);
        self.bytes += taken;
    }
}

impl Store {
    /// Whether items of about this size certainly fit, however they are arranged. Up to half of a
    /// block may stay empty if the next item does not fit, and some blocks are partly used.
    pub(in crate::engine) fn has_plenty(&self, bytes: u64, items: u64) -> bool {
        const BEGUN_BLOCKS: u64 = 3;
        let blocks = (2 * bytes).div_ceil(self.block_bytes()) + BEGUN_BLOCKS;
        let in_all_shards = blocks + BEGUN_BLOCKS * self.account.pool.shard_count() as u64;
        (!self.has_memory_limit()
            || self.room_left(blocks)
            || self.share().free() >= signed(in_all_shards * self.block_bytes()))
            && (self.limit_items == u64::MAX || self.len() + items <= self.limit_items)
    }

    /// Ignores the limits until [`Store::end_all`], so that nothing unforeseen, such as writes in
    /// other shards, interrupts the operation.
    pub(in crate::engine) fn begin_all(&mut self) {
        self.unlimited = true;
    }

    /// Creates the needs of no items.
    pub(in crate::engine) fn no_needs(&self) -> Needs {
        Needs {
            items: 0,
            bytes: 0,
            bytes_most: 0,
            any_big: false,
            left: [Region::Window, Region::Main].map(|region| self.segments.left(region)),
            chunks: self.index.free_chunks(),
            added: HashMap::new(),
            seen: HashSet::new(),
        }
    }

    /// Adds the needs of an item without a deadline that is stored after the others.
    pub(in crate::engine) fn add_up(&self, needs: &mut Needs, key: &Key<'_>, value: Value<'_>) {
        let (len, stub, block) = (value.bytes().len(), [0; 8], self.arena.block_bytes());
        let big = len > self.inline_max();
        // The pool already counts a value that was received into a buffer.
        if big && !matches!(value, Value::Shared(bytes) if self.extents.owns(bytes)) {
            let bytes = self.bigs.bytes_of(len);
            needs.any_big = true;
            needs.take(bytes, bytes);
        }
        let value = if big { &stub } else { value.bytes() };
        let (kind, edited, deadline, metadata) = (None, false, None, None);
        let draft = Draft { key: key.bytes, value, kind, big, edited, deadline, metadata };
        let again = !needs.seen.insert(key.hash);
        let found = self.find(key).map(|at| self.index.get(&at).offset());
        if found.is_some_and(|at| !again && self.segments.item(at).has_place_for(&draft)) {
            return;
        }
        let local = self.local(key.group());
        let mut blocks = 0;
        let (window, main) = match found.map(|at| self.region_of(local, at)) {
            Some(region) => (region == Region::Window, region != Region::Window),
            None => (self.admission.is_some(), true),
        };
        for (left, goes) in needs.left.iter_mut().zip([window, main]) {
            if goes && *left < draft.len() {
                *left = block;
                blocks += 1;
            }
            *left = left.saturating_sub(if goes { draft.len() } else { 0 });
        }
        if !self.index.is_enough(needs.chunks) {
            blocks += 1;
            needs.chunks += self.index.chunks_per_block();
        }
        if found.is_none() && !again {
            needs.items += 1;
            let leaf = self.index.leaf_number(local, key.hash);
            let added = needs.added.entry(leaf.ok_or(local)).or_default();
            let chunks = self.index.chunks_for(leaf, *added);
            *added += 1;
            needs.chunks = needs.chunks.saturating_sub(chunks);
        }
        needs.take(blocks * block as u64, blocks * block as u64);
    }

    /// Makes space for several items in at most `steps` steps.
    ///
    /// # Errors
    /// [`Full`] when there is none for all of them.
    pub(in crate::engine) fn make_room_for_all(
        &mut self,
        needs: &Needs,
        steps: &mut u32,
        now: Time,
    ) -> Result<SeveralRoom, Full> {
        if self.policy.evicts_all() && !needs.any_big {
            // Each item can make space itself.
            return Ok(SeveralRoom::Enough);
        }
        let mut changed = false;
        while !self.has_room_for_all(needs, now) {
            self.segments.begin_step();
            let lacks_items = !self.has_room_for_items(needs);
            let eviction =
                if lacks_items { Eviction::Forced(Cause::ItemLimit) } else { Eviction::Never };
            if *steps >= ROOM_STEPS_MAX || !self.relieve(eviction, now) {
                return if changed { Ok(SeveralRoom::Changed) } else { Err(Full) };
            }
            self.segments.work().assert_bounded();
            (changed, *steps) = (true, *steps + 1);
        }
        if changed {
            return Ok(SeveralRoom::Changed);
        }
        self.begin_all();
        Ok(SeveralRoom::Enough)
    }

    /// Ends the operation after the items were stored.
    pub(in crate::engine) fn end_all(&mut self) {
        self.unlimited = false;
    }

    fn has_room_for_all(&mut self, needs: &Needs, now: Time) -> bool {
        self.settle_later(now);
        self.has_room_for_items(needs)
            && (needs.bytes_most == 0
                || self.acquire(needs.bytes_most)
                || self.overdraw(needs.bytes_most).is_ok())
    }

    fn has_room_for_items(&self, needs: &Needs) -> bool {
        needs.items == 0
            || self.len() + needs.items <= self.limit_items
            || self.unit.is_admitted()
            || self.is_reserve_only(needs.items)
    }
}

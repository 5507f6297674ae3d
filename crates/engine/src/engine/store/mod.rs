//! The items of one shard. Segments contain them, the index finds them, and the policy chooses
//! which to evict. Pure: time is an argument; knows no command, lock, socket or file.

mod addresses;
mod admission;
mod arena;
mod big;
mod clean;
mod compress;
mod compressed;
mod counts;
mod deadline;
mod elements;
mod evict;
mod fields;
mod flushed;
mod garbage;
mod grant;
mod hand;
mod index;
mod item;
mod larges;
mod logged;
mod metadata;
mod padding;
mod patch;
mod quota;
mod repay;
mod replica_reads;
mod roles;
mod room;
mod sampler;
mod searchable;
mod segments;
mod several;
mod short;
mod simulation;
mod sketch;
mod state;
mod stats;
mod strings;
mod view;
mod volatile;
mod walk;

#[cfg(test)]
mod steps_tests;
#[cfg(test)]
mod tests;

pub use compressed::Compressed;
pub use garbage::Garbage;
pub use roles::Role;
pub use simulation::{Outcome, Simulation};
pub use stats::StoreStats;
pub use view::{Item, ItemValue};

pub(super) use arena::Arena;
pub(super) use compress::Pick;
pub(super) use compressed::HEADER_BYTES;
pub(super) use elements::{Origin, added_bytes};
pub(super) use grant::{Debt, Unit};
pub(super) use larges::{CompactionCursor, LentLarge};
pub(super) use repay::Source;
pub(super) use roles::Led;
pub(super) use several::{Needs, SeveralRoom};

use super::compaction::TurnoverMeter;
use super::compression::Compression;
use super::extents::Extents;
use super::journal::Journal;
use super::layout::{Layout, ShardGroups};
use super::listen::{Listeners, Names};
use super::pool::{NO_LIMIT, Pool};
use super::published::Published;
use super::sampling::Operation;
use super::working::EngineRef;
use super::{Change, EngineOptions, HashSeed, Key, Policy, Rows};
use admission::Admission;
use big::Bigs;
use bytes::Bytes;
use clean::Cleaning;
use cluster::slot::Group;
use crabcache_protocol::command::Time;
use crabcache_protocol::limits::VALUE_BYTES_MAX;
use fields::FieldDeadlines;
use index::{Index, SlotRef, Word};
use item::{Draft, Outside};
use larges::Larges;
use replica_reads::ReplicaReads;
use roles::Roles;
use sampler::{Sampler, Trigger};
use searchable::SearchIndexes;
use segments::{Region, Segments};
use state::KeepPrefixes;
use stats::Counters;
use std::collections::HashMap;
use std::sync::Arc;
use values::stream::BLOCK_ENTRIES_MAX;
pub use view::prefetch;
pub(in crate::engine) use view::prefetch_to_write;

/// There is no space, and nothing may be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

/// What all shards of a node share.
#[derive(Clone)]
pub(super) struct SharedParts {
    pub(super) arena: Arc<Arena>,
    pub(super) compression: Arc<Compression>,
    pub(super) extents: Arc<Extents>,
    pub(super) listeners: Arc<Listeners>,
    pub(super) pool: Arc<Pool>,
}

impl SharedParts {
    pub(super) fn new(shards: usize, block_bytes: usize) -> SharedParts {
        let (arena, extents) = (Arc::new(Arena::new(block_bytes)), Extents::new());
        let pool = Arc::new(Pool::new(shards, block_bytes, extents.clone()));
        SharedParts { arena, compression: Arc::default(), extents, listeners: Arc::default(), pool }
    }
}

/// The items of one shard.
// The order matters: fields that every request writes are next to the lock, so that only one cache
// line moves between cores.
#[derive(Debug)]
#[repr(C)]
pub struct Store {
    counters: Counters,
    pub(in crate::engine) groups: ShardGroups,
    /// Whether accesses are counted, because a limit is near or the policy is an LFU one.
    tracking: bool,
    /// The bound is not asked now: room was made for all that is written, or what is written goes
    /// away elsewhere.
    unlimited: bool,
    /// Records of a log are carried out: they change what is there, dead or not.
    replaying: bool,
    /// Whether a value that was read before is being changed, so that nothing may be evicted.
    is_editing: bool,
    /// Whether the edits in progress change only the deadlines of a hash's fields.
    keeps_field_values: bool,
    /// Whether the account must be settled when the shard is unlocked.
    is_unsettled: bool,
    /// Whether any item may have memcached's metadata. If not, commands need not look for it.
    has_metadata: bool,
    pub(in crate::engine) unit: Unit,
    trigger: Trigger,
    index: Index,
    segments: Segments,
    bigs: Bigs,
    larges: Larges,
    arena: Arc<Arena>,
    extents: Arc<Extents>,
    seed: HashSeed,
    policy: Policy,
    keep_prefixes: KeepPrefixes,
    /// Memory that the shard has taken from the pool, or [`NO_LIMIT`].
    granted_bytes: u64,
    limit_items: u64,
    value_bytes_max: usize,
    admission: Option<Admission>,
    /// `None` unless the primaries of its replicas need reports of reads.
    replica_reads: Option<Box<ReplicaReads>>,
    evicting: evict::Hands,
    roles: Roles,
    cleaning: Cleaning,
    compressor: compress::Compressor,
    /// Large values and tables to be dropped without the lock.
    garbage: Vec<Bytes>,
    /// Blocks left by `clear`, which are freed in steps.
    graveyard: Vec<arena::Block>,
    scratch: Vec<u8>,
    /// A packed collection on its way into an item.
    run: Vec<u8>,
    /// Results of PFCOUNT by the offset of the item. They are valid only for marked items.
    counts: HashMap<u64, u64>,
    fields: FieldDeadlines,
    search: SearchIndexes,
    account: grant::Account,
    rotation: hand::Rotation,
    /// Most entries of a new block of a stream.
    pub(in crate::engine) stream_block_entries: usize,
    /// What is left of a reply that was too long to be written at once.
    pub(in crate::engine) rest: Option<Box<Rows>>,
    journal: Option<Box<Journal>>,
    sampler: Option<Box<Sampler>>,
    pub(in crate::engine) listeners: Arc<Listeners>,
    /// Names of the events of the change in progress; see [`Store::named`].
    pub(in crate::engine) naming: Names,
    pub(in crate::engine) published: Arc<Published>,
    pub(in crate::engine) engine: EngineRef,
}

impl Store {
    /// Creates an empty store without limits: the shard with this index.
    pub(super) fn new(options: &EngineOptions, shard: usize, shared: SharedParts) -> Store {
        let SharedParts { arena, compression, extents, listeners, pool } = shared;
        let groups = Layout::new(options.shards).groups(shard);
        let collections_meter = TurnoverMeter::new(pool.turnover.clone());
        let indexes_meter = TurnoverMeter::new(pool.turnover.clone());
        Store {
            index: Index::new(arena.clone(), groups.len()),
            segments: Segments::new(arena.clone()),
            bigs: Bigs::new(extents.clone()),
            larges: Larges::new(options.hash_seed, collections_meter),
            arena,
            extents,
            groups,
            seed: HashSeed::new(options.hash_seed),
            policy: options.policy,
            keep_prefixes: KeepPrefixes::default(),
            granted_bytes: NO_LIMIT,
            limit_items: u64::MAX,
            is_editing: false,
            keeps_field_values: false,
            is_unsettled: false,
            has_metadata: false,
            unit: Unit::None,
            unlimited: false,
            replaying: false,
            value_bytes_max: VALUE_BYTES_MAX,
            tracking: options.policy.is_lfu(),
            admission: None,
            replica_reads: None,
            evicting: evict::Hands::default(),
            roles: Roles::new(groups.len()),
            cleaning: Cleaning::default(),
            compressor: compress::Compressor::new(compression),
            counters: Counters::default(),
            garbage: Vec::new(),
            graveyard: Vec::new(),
            scratch: Vec::new(),
            run: Vec::new(),
            counts: HashMap::new(),
            fields: FieldDeadlines::default(),
            search: SearchIndexes::new(indexes_meter),
            account: grant::Account::new(pool, shard, groups.database()),
            rotation: hand::Rotation::default(),
            stream_block_entries: BLOCK_ENTRIES_MAX,
            rest: None,
            journal: None,
            trigger: Trigger::OFF,
            sampler: None,
            listeners,
            naming: &[],
            published: Arc::default(),
            engine: EngineRef::default(),
        }
    }

    /// Changes the shard's limit on items slightly and keeps the statistics.
    pub(super) fn move_item_limit(&mut self, items: u64) {
        self.limit_items = items;
    }

    /// Restarts or stops the statistics. Old ones are dropped without the lock.
    fn set_admission(&mut self, admission: Option<Admission>) {
        let old = std::mem::replace(&mut self.admission, admission);
        self.garbage.extend(old.map(Admission::into_garbage));
    }

    /// Sets the limit on the node's memory, and the limit on this shard's number of items.
    pub fn set_limits(&mut self, bytes: Option<u64>, items: Option<u64>) {
        let old_bytes = self.account.pool.set_limit(bytes.unwrap_or(NO_LIMIT));
        self.follow_limits(old_bytes, items);
    }

    /// Adapts to the pool's limit, which was `old_bytes` before, and sets the limit on items.
    pub(super) fn follow_limits(&mut self, old_bytes: u64, items: Option<u64>) {
        let (bytes, items) = (self.account.pool.limit(), items.unwrap_or(u64::MAX));
        let is_halved = |old: u64, new: u64| old != u64::MAX && new < old / 2;
        let is_unneeded = bytes == NO_LIMIT && items == u64::MAX && !self.policy.is_lfu();
        if is_unneeded || is_halved(old_bytes, bytes) || is_halved(self.limit_items, items) {
            // The statistics are not needed, or made for many more items than there will be.
            self.set_admission(None);
        }
        self.tracking &= !is_unneeded;
        self.limit_items = items;
        self.follow_pool_limit();
        self.limit_open_segments();
    }

    /// Changes the policy, and keeps the statistics if the new one uses them.
    pub fn set_policy(&mut self, policy: Policy) {
        if self.policy != policy {
            self.policy = policy;
            self.set_admission(None);
            self.tracking = policy.is_lfu();
            self.release_state();
        }
    }

    /// The current policy.
    pub fn policy(&self) -> Policy {
        self.policy
    }

    /// Changes the longest value that may result from growing.
    pub(super) fn set_value_bytes_max(&mut self, bytes: usize) {
        self.value_bytes_max = bytes;
    }

    /// The longest value that may result from growing.
    pub(super) fn value_bytes_max(&self) -> usize {
        self.value_bytes_max
    }

    #[inline]
    fn local(&self, group: Group) -> usize {
        self.groups.local(group)
    }

    #[inline]
    fn find(&self, key: &Key<'_>) -> Option<SlotRef> {
        let segments = &self.segments;
        self.index.find(self.local(key.group()), key.hash, |word| {
            let bytes = segments.bytes(word.offset());
            // The value follows the key, so fetch its cache lines while the key is compared.
            prefetch(bytes.as_ptr().wrapping_add(64));
            prefetch(bytes.as_ptr().wrapping_add(128));
            item::has_key(bytes, key.bytes)
        })
    }

    /// Reads an item, counting a hit or a miss, and an access.
    #[inline(always)]
    pub fn get(&mut self, key: &Key<'_>, now: Time) -> Option<Item<'_>> {
        let offset = self.find_counted(key, now)?;
        Some(self.view(offset))
    }

    #[inline(always)]
    fn find_counted(&mut self, key: &Key<'_>, now: Time) -> Option<u64> {
        let Some((at, word)) = self.find_live(key, now) else {
            self.counters.misses += 1;
            self.sample(key, Operation::Miss, now);
            self.tell(key.bytes, Change::Missed);
            if let Some(admission) = &mut self.admission {
                admission.missed();
            }
            return None;
        };
        self.counters.hits += 1;
        self.sample(key, Operation::Hit, now);
        if self.tracking {
            self.touch(&at, word, key.hash, true);
            self.note_replica_read(key);
            if word.references() == index::REFERENCES_MAX
                && item::is_compressed(self.segments.bytes(word.offset())[0])
            {
                return Some(self.warm(&at, key, now));
            }
        }
        Some(word.offset())
    }

    /// Reads an item, counting a hit or a miss but no access.
    #[cold]
    pub(super) fn get_untouched(&mut self, key: &Key<'_>, now: Time) -> Option<Item<'_>> {
        if self.unit.is_measured() {
            return self.peek(key, now);
        }
        let Some((_, word)) = self.find_live(key, now) else {
            self.counters.misses += 1;
            self.sample(key, Operation::Miss, now);
            self.tell(key.bytes, Change::Missed);
            return None;
        };
        self.counters.hits += 1;
        self.sample(key, Operation::Hit, now);
        Some(self.view(word.offset()))
    }

    /// Calls `act` without counting replaced items as accessed. New items count as usual, because
    /// they need an initial value.
    #[cold]
    pub(in crate::engine) fn untouched<T>(&mut self, act: impl FnOnce(&mut Store) -> T) -> T {
        let tracking = std::mem::replace(&mut self.tracking, false);
        let done = act(self);
        self.tracking |= tracking;
        done
    }

    /// Finds the slot of a live item. An expired one is removed.
    #[inline(always)]
    fn find_live(&mut self, key: &Key<'_>, now: Time) -> Option<(SlotRef, Word)> {
        let at = self.find(key)?;
        let word = self.index.get(&at);
        if word.has_deadline() && self.segments.item(word.offset()).deadline <= Some(now) {
            return self.found_dead(self.local(key.group()), at, word, now);
        }
        Some((at, word))
    }

    /// Removes an item that was found dead, unless a record of the log is about to change it.
    fn found_dead(
        &mut self,
        local: usize,
        at: SlotRef,
        word: Word,
        now: Time,
    ) -> Option<(SlotRef, Word)> {
        if self.replaying {
            return Some((at, word));
        }
        if self.roles.is_due(local, self.segments.item(word.offset()).deadline, now) {
            self.expire_item(local, &at);
        }
        None
    }

    /// Counts an access for the policy.
    fn touch(&mut self, at: &SlotRef, word: Word, hash: u64, read: bool) {
        if word.references() < index::REFERENCES_MAX {
            self.index.set(at, word.with_references(word.references() + 1));
        }
        let region = self.segments.get(self.segments.segment_of(word.offset())).region;
        if let Some(admission) = &mut self.admission {
            admission.accessed(hash, read.then_some(region));
        }
    }

    /// Counts a write that changes a value in place as an access.
    #[inline]
    pub(in crate::engine) fn touch_key(&mut self, key: &Key<'_>) {
        if self.tracking
            && let Some(at) = self.find(key)
        {
            self.touch(&at, self.index.get(&at), key.hash, false);
            self.note_replica_read(key);
        }
    }

    /// Writes an item in place, or at the end of an open segment.
    #[inline(always)]
    fn write(&mut self, key: &Key<'_>, draft: &Draft<'_>, now: Time) -> Result<(), Full> {
        let mut found = self.find(key);
        if let Some(at) = found {
            let word = self.index.get(&at);
            if self.segments.overwrite(word.offset(), draft) {
                if self.tracking {
                    self.touch(&at, self.index.get(&at), key.hash, false);
                }
                return Ok(());
            }
        }
        if self.make_room(self.local(key.group()), draft, found.is_none(), now)? {
            found = self.find(key);
        }
        self.append(key, draft, found, now)
    }

    /// Appends an item for which there is space.
    fn append(
        &mut self,
        key: &Key<'_>,
        draft: &Draft<'_>,
        found: Option<SlotRef>,
        now: Time,
    ) -> Result<(), Full> {
        let local = self.local(key.group());
        let region = match found {
            Some(at) => self.region_of(local, self.index.get(&at).offset()),
            None if self.roles.is_replica(local) => Region::Replica,
            None => self.arrival_region(key.hash),
        };
        let region = self.region_for(draft, region);
        let offset = self.segments.append(region, draft, now).ok_or(Full)?;
        match found {
            Some(at) => self.replace(&at, offset, draft, key.hash),
            None => return self.add(key, offset, draft, now),
        }
        Ok(())
    }

    fn replace(&mut self, at: &SlotRef, offset: u64, draft: &Draft<'_>, hash: u64) {
        let word = self.index.get(at);
        let old = word.offset();
        if self.search.any() {
            self.unindex(old, draft.kind);
        }
        let outside = self.segments.item(old).outside();
        self.index.set(at, word.at(offset).with_deadline(draft.deadline.is_some()));
        self.segments.kill(old);
        self.drop_outside(outside);
        if self.tracking {
            self.touch(at, self.index.get(at), hash, false);
        }
    }

    fn add(
        &mut self,
        key: &Key<'_>,
        offset: u64,
        draft: &Draft<'_>,
        now: Time,
    ) -> Result<(), Full> {
        let word = Word::new(offset, key.hash, draft.deadline.is_some());
        let (segments, seed) = (&self.segments, &self.seed);
        let mut expired = Vec::new();
        let group = self.local(key.group());
        let (roles, replaying) = (&self.roles, self.replaying);
        let added = self.index.insert(group, key.hash, word, |w| {
            let raw = segments.item(w.offset());
            if w.has_deadline() && !replaying && roles.is_due(group, raw.deadline, now) {
                expired.push(w.offset());
                return None;
            }
            Some(Key::position_of(raw.key, seed))
        });
        if !expired.is_empty() {
            self.log_expired(group);
        }
        for offset in expired {
            self.tell_at(offset, Change::Expired);
            self.sample_removal(group, offset, Operation::Expire);
            self.bury(offset);
            self.counters.expiries += 1;
        }
        if !added {
            self.segments.kill(offset);
            return Err(Full);
        }
        self.tell(key.bytes, Change::Added);
        if let Some(admission) = self.admission.as_mut().filter(|_| !self.roles.is_replica(group)) {
            admission.accessed(key.hash, None);
        }
        Ok(())
    }

    /// Removes an item and returns whether it existed.
    pub fn remove(&mut self, key: &Key<'_>, now: Time) -> bool {
        self.sample(key, Operation::Delete, now);
        let Some((at, word)) = self.find_live(key, now) else { return false };
        self.tell(key.bytes, Change::Deleted);
        self.log_delete(self.local(key.group()), word.offset());
        self.drop_item(self.local(key.group()), &at);
        self.note_freed(now);
        true
    }

    /// Removes an item from index and segments.
    fn drop_item(&mut self, group: usize, at: &SlotRef) {
        let offset = self.index.get(at).offset();
        if self.index.remove(group, at) {
            let position = Key::position_of(self.segments.item(offset).key, &self.seed);
            self.index.merge(group, position);
        }
        self.bury(offset);
    }

    fn expire_item(&mut self, group: usize, at: &SlotRef) {
        let offset = self.index.get(at).offset();
        self.tell_at(offset, Change::Expired);
        self.sample_removal(group, offset, Operation::Expire);
        self.log_expired(group);
        self.drop_item(group, at);
        self.counters.expiries += 1;
    }

    /// Removes a value that has memory outside of its segment.
    #[inline]
    fn drop_outside(&mut self, outside: Option<Outside>) {
        match outside {
            None => {}
            Some(Outside::String(id)) => self.garbage.extend(self.bigs.remove(id)),
            Some(Outside::Large(id)) => {
                self.larges.remove(id);
                self.is_unsettled = true;
            }
        }
    }

    /// Marks an item as dead that is no longer in the index.
    fn bury(&mut self, offset: u64) {
        if self.search.any() {
            self.unindex(offset, None);
        }
        self.fields.forget(self.segments.item(offset).key);
        self.drop_outside(self.segments.item(offset).outside());
        self.segments.kill(offset);
    }
}

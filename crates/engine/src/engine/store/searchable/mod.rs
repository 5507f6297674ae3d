//! Keeps a shard's search indexes in step with its items. Commands, replicas and moves all change
//! items through the same few functions of the store, which call the hooks in this file.

mod build;
mod content;
mod failures;
mod query;

use super::{Full, Key, Store};
use crate::engine::compaction::TurnoverMeter;
use crate::limits::STEP_ITEMS_MAX;
use build::Build;
use cluster::slot::Group;
use content::{source_of, with_content};
use crabcache_protocol::command::Time;
use failures::IndexFailure;
use search::{Definition, Index, IndexCursor};
use std::fmt;
use std::sync::Arc;
use values::{Compactor, Kind};

/// The search indexes of a shard.
#[derive(Default)]
pub(super) struct SearchIndexes {
    entries: Vec<Entry>,
    /// The memory of all of them.
    bytes: u64,
    turnover: TurnoverMeter,
    /// How many indexes the shard has ever had.
    created: u64,
    /// How often each group of the shard was emptied while there were indexes.
    clears: Vec<u32>,
}

struct Entry {
    index: Index,
    /// Tells this index from an earlier one with the same definition.
    serial: u64,
    /// `None` once all keys are indexed.
    build: Option<Build>,
    /// During a build after FT.ALTER, the number of older fields, which queries can still use.
    complete_fields: Option<usize>,
    failure: Option<IndexFailure>,
}

impl Entry {
    /// Keeps the documents, and starts a build that adds their new fields.
    fn extended(mut self, definition: &Arc<Definition>) -> Entry {
        if self.build.replace(Build::default()).is_none() {
            self.complete_fields = Some(self.index.definition().field_count());
        }
        self.index.extend(definition.clone());
        self
    }

    fn applies_to(&self, key: &[u8], kind: Kind) -> bool {
        let definition = self.index.definition();
        source_of(kind) == Some(definition.source()) && definition.matches_key(key)
    }
}

impl SearchIndexes {
    pub(super) fn new(turnover: TurnoverMeter) -> SearchIndexes {
        SearchIndexes { turnover, ..SearchIndexes::default() }
    }

    #[inline]
    pub(super) fn any(&self) -> bool {
        !self.entries.is_empty()
    }

    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Changes the selected indexes, and keeps count of their memory.
    fn change(&mut self, selects: impl Fn(&Entry) -> bool, mut change: impl FnMut(&mut Index)) {
        let mut bytes = self.bytes;
        for entry in self.entries.iter_mut().filter(|entry| selects(entry)) {
            bytes -= entry.index.bytes() as u64;
            change(&mut entry.index);
            bytes += entry.index.bytes() as u64;
        }
        self.set_bytes(bytes);
    }

    fn set_bytes(&mut self, bytes: u64) {
        self.turnover.note(self.bytes.abs_diff(bytes), bytes);
        self.bytes = bytes;
    }

    /// Hides the documents of a group at once. [`Store::sweep_indexes_step`] frees them.
    pub(super) fn clear_group(&mut self, group: Group, local: usize) {
        self.change(|_| true, |index| index.clear_group(group.number()));
        if let Some(count) = self.clears.get_mut(local) {
            *count = count.wrapping_add(1);
        }
    }
}

impl fmt::Debug for SearchIndexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SearchIndexes").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl Store {
    /// Replaces the definitions. Returns the obsolete indexes, to be dropped without the lock.
    pub(in crate::engine) fn set_indexes(&mut self, wanted: &[&Arc<Definition>]) -> Vec<Index> {
        let indexes = &mut self.search;
        let mut old = std::mem::take(&mut indexes.entries);
        for &definition in wanted {
            let is_same = |it: &Entry| it.index.definition() == definition;
            let is_earlier = |it: &Entry| definition.extends(it.index.definition());
            let entry = if let Some(at) = old.iter().position(is_same) {
                old.swap_remove(at)
            } else if let Some(at) = old.iter().position(is_earlier) {
                old.swap_remove(at).extended(definition)
            } else {
                indexes.created += 1;
                let (index, build) = (Index::new(definition.clone()), Some(Build::default()));
                Entry {
                    index,
                    serial: indexes.created,
                    build,
                    complete_fields: None,
                    failure: None,
                }
            };
            indexes.entries.push(entry);
        }
        indexes.set_bytes(indexes.entries.iter().map(|it| it.index.bytes() as u64).sum());
        indexes.clears.resize(if wanted.is_empty() { 0 } else { self.groups.len() }, 0);
        self.is_unsettled = true;
        self.publish_stats();
        old.into_iter().map(|entry| entry.index).collect()
    }

    /// Memory of the search indexes.
    pub(in crate::engine) fn search_bytes(&self) -> u64 {
        self.search.bytes
    }

    /// About what an index needs for `bytes` that are written to keys not known yet.
    #[inline]
    pub(in crate::engine) fn index_growth(&self, bytes: u64) -> u64 {
        let bytes = bytes.min(u32::MAX.into()) as usize;
        self.search.entries.iter().map(|it| it.index.estimate(0, bytes) as u64).max().unwrap_or(0)
    }

    /// Makes space for what the indexes will need when `bytes` are added to a collection. The hooks
    /// cannot fail, so they overdraw if this estimate is too low.
    #[inline(never)]
    pub(super) fn make_room_in_indexes(
        &mut self,
        key: &Key<'_>,
        (kind, bytes): (Kind, u64),
        now: Time,
    ) -> Result<(), Full> {
        // A record or an admitted transaction must not fail because of an estimate.
        if bytes == 0 || self.replaying || self.keeps_field_values || self.unit.is_admitted() {
            return Ok(());
        }
        let (mut growth, mut excess) = (0, 0);
        for entry in self.search.entries.iter().filter(|it| it.applies_to(key.bytes, kind)) {
            growth += entry.index.estimate(key.bytes.len(), bytes as usize) as u64;
            excess += entry.index.excess_estimate(bytes as usize);
        }
        // The excess is rarely needed, so it may use the allowance beside the limit. What the hook
        // really takes counts as data before the shard is unlocked.
        let reserves = excess > 0 && !self.unlimited;
        let _excess = reserves.then(|| self.working(excess, now)).transpose()?;
        if growth == 0 { Ok(()) } else { self.make_room_to_grow(key, growth, now) }
    }

    /// Indexes a collection that was stored or changed. Timers take care of its expired fields.
    #[inline(never)]
    pub(super) fn index_changed(&mut self, key: &Key<'_>) {
        self.index_live_fields(key, Time(0));
    }

    /// Indexes a collection without the fields that have expired by `now`.
    pub(super) fn index_live_fields(&mut self, key: &Key<'_>, now: Time) {
        let local = self.local(key.group());
        let is_building = self.search.entries.iter().any(|entry| entry.build.is_some());
        let is_early = is_building && self.may_index_ahead_of_builds();
        self.index_key(key, now, |entry| {
            is_early
                || entry.build.as_ref().is_none_or(|it| it.has_passed(local, key))
                || entry.index.contains(key.bytes)
        });
    }

    /// Puts a key into those of the selected indexes that apply to it.
    fn index_key(&mut self, key: &Key<'_>, now: Time, selects: impl Fn(&Entry) -> bool) {
        if !self.search.entries.iter().any(|it| it.index.definition().matches_key(key.bytes)) {
            return;
        }
        let mut indexes = std::mem::take(&mut self.search);
        // Expired items are indexed too, since a later record may extend their TTL.
        if let Some(item) = self.peek(key, Time(0))
            && let Some(view) = item.value.elements()
        {
            let (group, deadline) = (key.group().number(), item.deadline.map(|time| time.0));
            let mut failures = Vec::new();
            with_content(view, now, |content| {
                indexes.change(
                    |entry| entry.applies_to(key.bytes, view.kind()) && selects(entry),
                    |index| {
                        let failure = index.put(key.bytes, group, deadline, content);
                        failures.extend(failure.map(|it| (index.definition().fingerprint(), it)));
                    },
                );
            });
            failures.into_iter().for_each(|failure| indexes.note_failure(key.bytes, failure));
        }
        self.search = indexes;
        self.is_unsettled = true;
    }

    #[inline(never)]
    pub(super) fn index_deadline(&mut self, key: &Key<'_>, deadline: Option<Time>) {
        self.search.change(
            |entry| entry.index.definition().matches_key(key.bytes),
            |index| index.set_deadline(key.bytes, deadline.map(|time| time.0)),
        );
    }

    /// Removes the item at an offset from the indexes, unless one of the same kind replaces it.
    #[inline(never)]
    pub(super) fn unindex(&mut self, offset: u64, successor: Option<Kind>) {
        let item = self.segments.item(offset);
        if let Some(kind) = item.kind().filter(|kind| Some(*kind) != successor) {
            self.search.change(|it| it.applies_to(item.key, kind), |index| index.remove(item.key));
        }
    }

    /// Continues a step of compaction, and returns whether the pass has visited all indexes.
    pub(in crate::engine) fn compact_indexes(
        &mut self,
        (at, within): &mut (usize, IndexCursor),
        compactor: &mut Compactor,
    ) -> bool {
        let mut bytes = self.search.bytes;
        while let Some(Entry { index, .. }) = self.search.entries.get_mut(*at) {
            bytes -= index.bytes() as u64;
            let flow = index.compact(within, compactor);
            bytes += index.bytes() as u64;
            if flow.is_break() {
                break;
            }
            *at += 1;
        }
        if bytes != self.search.bytes {
            self.search.set_bytes(bytes);
            self.is_unsettled = true;
            self.publish_stats();
        }
        *at >= self.search.entries.len()
    }

    /// Frees some documents of emptied groups, and returns whether more are left.
    pub(super) fn sweep_indexes_step(&mut self) -> bool {
        let mut has_more = false;
        self.search.change(|_| true, |index| has_more = has_more || index.sweep());
        if has_more {
            // This is all the work that one step may do.
            self.segments.count(|work| work.items = work.items.max(STEP_ITEMS_MAX));
        }
        has_more
    }
}

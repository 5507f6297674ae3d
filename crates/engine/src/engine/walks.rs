//! Walks of groups that change meanwhile, for snapshots, resyncs and moves. A cursor advances in
//! hash order. Changes before it are forwarded; later ones need not be, because the walk will reach
//! them. The output, applied in order, is the group at the end of the walk: an exact state without
//! copying anything.

use super::export::{Export, export_small};
use super::journal::Scope;
use super::{Engine, Item, ItemValue, Key};
use crate::limits::{
    WALK_ADDED_FEW, WALK_ADDED_MAX, WALK_FORWARD_BYTES_MAX, WALK_HELD_PART, WALK_ITEMS_PER_LOCK,
    WALK_SHARED_BYTES_MIN,
};
use bytes::Bytes;
use cluster::record::{Epoch, GroupTime, Seq};
use cluster::slot::Group;
use crabcache_protocol::command::effect::Effect;
use crabcache_protocol::command::{Metadata, Time};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use values::Large;

/// Position of a walk, and changes before it since its last step.
#[derive(Debug)]
pub(super) struct Walk {
    pub(super) id: WalkId,
    /// Everything before this position was visited.
    next: u32,
    behind: WalkChunk,
    overrun: bool,
    /// Large collections behind the cursor, which are copied one after the other.
    inner: VecDeque<Inner>,
    /// How many of them appeared after the cursor had passed their keys.
    added: usize,
    /// Size of the changes that wait, behind the cursor or for a collection.
    waiting_bytes: usize,
    /// With more waiting changes, the walk is overrun.
    waiting_bytes_max: usize,
    /// The waiting bytes beyond [`Walk::held_bytes_max`], which can be read without the lock.
    meter: Option<Arc<AtomicUsize>>,
    /// Whether all items were visited.
    is_through: bool,
    /// Whether the output leaves out the group's position in another cluster's log.
    is_items_only: bool,
}

/// A large collection that is being copied.
#[derive(Debug)]
struct Inner {
    position: u32,
    /// `None` if its key was deleted or replaced, so that the rest is not needed.
    export: Option<Export>,
    /// Later changes of its key, which wait until it is complete.
    held: WalkChunk,
    /// Whether changes of all keys wait here, because one was of the whole group.
    holds_all: bool,
}

impl Inner {
    fn new(position: u32, export: Export) -> Inner {
        Inner { position, export: Some(export), held: WalkChunk::default(), holds_all: false }
    }
}

/// One of the walks of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalkId {
    /// The group.
    pub group: Group,
    /// Number of the walk.
    pub(super) number: u64,
}

/// Effects returned by a step of a walk: a payload in parts.
#[derive(Debug, Default)]
pub struct WalkChunk {
    /// Everything except large values.
    pub bytes: Vec<u8>,
    /// Large values with their positions in `bytes`, in order.
    pub values: Vec<(usize, Bytes)>,
}

/// Result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalkStep {
    /// There is more.
    More,
    /// The walk is complete: the output equals the group at this record of its log.
    End {
        /// Epoch of the record.
        epoch: Epoch,
        /// Sequence number of the record.
        seq: Seq,
        /// Latest time in the log.
        time: GroupTime,
    },
    /// Too much changed before the cursor, or the group is no longer complete here. The walk can
    /// only be started again.
    Overrun,
}

impl WalkChunk {
    /// Removes all content, but keeps the memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.values.clear();
    }

    /// Size of the whole payload.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.values.iter().map(|(_, v)| v.len()).sum::<usize>()
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The parts in order.
    pub fn parts(&self) -> Vec<&[u8]> {
        let mut parts = Vec::with_capacity(2 * self.values.len() + 1);
        let mut from = 0;
        for (at, value) in &self.values {
            parts.push(&self.bytes[from..*at]);
            parts.push(value);
            from = *at;
        }
        parts.push(&self.bytes[from..]);
        parts
    }

    fn push(&mut self, effect: &Effect<'_>, shared: Option<&Bytes>) {
        match shared {
            Some(value) => {
                let at = effect.encode_around(&mut self.bytes);
                self.values.push((at, value.clone()));
            }
            None => effect.encode(&mut self.bytes),
        }
    }

    fn append(&mut self, other: &mut WalkChunk) {
        let offset = self.bytes.len();
        self.bytes.append(&mut other.bytes);
        self.values.extend(other.values.drain(..).map(|(at, value)| (offset + at, value)));
    }
}

impl Walk {
    pub(super) fn new(id: WalkId) -> Walk {
        Walk {
            id,
            next: 0,
            behind: WalkChunk::default(),
            overrun: false,
            inner: VecDeque::new(),
            added: 0,
            waiting_bytes: 0,
            waiting_bytes_max: WALK_FORWARD_BYTES_MAX,
            meter: None,
            is_through: false,
            is_items_only: false,
        }
    }

    /// The size of the changes that may wait for the large collections which are being copied.
    fn held_bytes_max(&self) -> usize {
        let copied = self.inner.iter().filter_map(|inner| inner.export.as_ref());
        copied.map(Export::bytes).sum::<usize>() / WALK_HELD_PART
    }

    fn update_meter(&self) {
        if let Some(meter) = &self.meter {
            meter
                .store(self.waiting_bytes.saturating_sub(self.held_bytes_max()), Ordering::Relaxed);
        }
    }

    /// Appends the changes behind the cursor and the next part of a large collection to `out`.
    /// Returns whether there was such a collection.
    fn catch_up(&mut self, out: &mut WalkChunk) -> bool {
        self.waiting_bytes -= self.behind.len();
        out.append(&mut self.behind);
        let Some(inner) = self.inner.front_mut() else { return false };
        let step = |export: &mut Export| match export.shared_run() {
            Some(run) if run.len() >= WALK_SHARED_BYTES_MIN => {
                out.push(&export.put(&run), Some(&run));
                false
            }
            _ => export.step(|effect| out.push(effect, None)),
        };
        if !inner.export.as_mut().is_some_and(step) {
            self.waiting_bytes -= inner.held.len();
            out.append(&mut inner.held);
            self.inner.pop_front();
        }
        true
    }

    /// Receives a change of the group.
    pub(super) fn forward(&mut self, effect: &Effect<'_>, scope: Scope<'_>) {
        let (position, shared) = match scope {
            Scope::Item(position) => (Some(position), None),
            Scope::Shared(position, value) => (Some(position), Some(value)),
            Scope::Group => (None, None),
            Scope::Log => return,
        };
        if self.overrun || position.is_some_and(|position| self.is_ahead(position)) {
            return;
        }
        if let Effect::Delete { .. }
        | Effect::Set { .. }
        | Effect::SetWith { .. }
        | Effect::Put { .. }
        | Effect::Flush = effect
        {
            self.cancel(effect.key());
        }
        self.waiting_bytes += effect.encoded_bytes();
        self.update_meter();
        if self.waiting_bytes > self.waiting_bytes_max && self.waiting_bytes > self.held_bytes_max()
        {
            return self.abandon();
        }
        // The change comes after the last collection that it depends on.
        let depends =
            |inner: &&mut Inner| inner.holds_all || position.is_none_or(|p| p == inner.position);
        match self.inner.iter_mut().rfind(depends) {
            Some(inner) => {
                inner.holds_all |= position.is_none();
                inner.held.push(effect, shared);
            }
            None => self.behind.push(effect, shared),
        }
    }

    /// Receives a large collection that the key at `position` has now.
    pub(super) fn forward_large(&mut self, position: u32, export: &Export) {
        if self.overrun || self.is_ahead(position) {
            return;
        }
        let fits = |bytes| self.waiting_bytes + bytes <= WALK_FORWARD_BYTES_MAX / 2;
        if self.added >= WALK_ADDED_FEW && export.encoded_bytes_max().is_some_and(fits) {
            // The walk would never end if collections were replaced faster than it copies them.
            let mut export = export.clone();
            while export.step(|effect| self.forward(effect, Scope::Item(position))) {}
            return;
        }
        self.added += 1;
        if self.added > WALK_ADDED_MAX {
            return self.abandon();
        }
        self.cancel(Some(&export.key));
        self.inner.push_back(Inner::new(position, export.clone()));
    }

    /// Whether the walk has yet to visit this position.
    fn is_ahead(&self, position: u32) -> bool {
        position >= self.next && !self.is_through
    }

    /// Stops copying the collection that a key no longer has, or without a key all of them.
    fn cancel(&mut self, key: Option<&[u8]>) {
        for inner in &mut self.inner {
            inner.export.take_if(|export| key.is_none_or(|key| *export.key == *key));
        }
    }

    fn abandon(&mut self) {
        *self = Walk { overrun: true, ..Walk::new(self.id) };
    }
}

/// Writes an item, unless it is a large collection, which is returned.
fn visit(key: &[u8], item: &Item<'_>, metadata: Metadata, out: &mut WalkChunk) -> Option<Large> {
    let deadline = item.deadline;
    let bytes = item.value.bytes();
    let set = || Effect::of_string(key, &bytes, deadline, metadata.stored());
    match item.value {
        ItemValue::Inline(_) | ItemValue::Compressed(_) => out.push(&set(), None),
        ItemValue::Shared(value) => out.push(&set(), Some(value)),
        ItemValue::Elements(view) => match view.as_large() {
            Some(large) => return Some(large.clone()),
            None => export_small(view, key, deadline, |effect| out.push(effect, None)),
        },
    }
    None
}

impl Engine {
    /// Starts a walk of a group; there may be several. The log must be open, or no changes are
    /// forwarded.
    pub fn begin_walk(&self, group: Group) -> WalkId {
        let mut id = WalkId { group, number: 0 };
        self.with_journal(group, |journal| id = journal.begin_walk(group));
        id
    }

    /// Like [`Engine::begin_walk`], for output that leaves this cluster.
    pub fn begin_walk_of_items(&self, group: Group) -> WalkId {
        let id = self.begin_walk(group);
        self.with_journal(group, |journal| {
            journal.walk(id).into_iter().for_each(|walk| walk.is_items_only = true);
        });
        id
    }

    /// Lets up to `bytes_max` of changes wait for a walk, and keeps their size in `meter`. This is
    /// for callers that slow the writers down.
    pub fn meter_walk(&self, id: WalkId, bytes_max: u64, meter: Arc<AtomicUsize>) {
        self.with_journal(id.group, |journal| {
            if let Some(walk) = journal.walk(id) {
                walk.waiting_bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
                walk.meter = Some(meter);
            }
        });
    }

    /// Number of walks.
    pub fn walks(&self) -> usize {
        let of = |shard| self.lock(shard).store().journal().map_or(0, |j| j.walks());
        self.all_shards().map(of).sum()
    }

    /// Cancels a walk.
    pub fn end_walk(&self, id: WalkId) {
        self.with_journal(id.group, |journal| journal.end_walk(id));
    }

    /// Continues a walk for a limited number of items under the lock, and appends the result to
    /// `out`.
    pub fn walk_step(&self, id: WalkId, now: Time, out: &mut WalkChunk) -> WalkStep {
        let group = id.group;
        let mut guard = self.lock(self.shard_of_group(group));
        let store = guard.store();
        let now = store.time_of(group, now);
        let is_whole = store.is_whole(group);
        let Some(walk) = store.journal().and_then(|j| j.walk(id)) else {
            return WalkStep::Overrun;
        };
        if walk.overrun || !is_whole {
            return WalkStep::Overrun;
        }
        let has_collection = walk.catch_up(out);
        walk.update_meter();
        if has_collection {
            return WalkStep::More;
        }
        let (from, is_through, is_items_only) = (walk.next, walk.is_through, walk.is_items_only);
        let mut larges = Vec::new();
        let each = |key: &[u8], item: Item<'_>, metadata| {
            let large = visit(key, &item, metadata, out);
            larges.extend(large.map(|large| (key.to_vec(), large, item.deadline)));
        };
        let next = match is_through {
            true => None,
            false => store.walk_with_metadata(group, from, WALK_ITEMS_PER_LOCK, now, each),
        };
        let inner = larges.into_iter().map(|(key, large, deadline)| {
            let export = Export::new(&key, store.lend_large(large), deadline);
            Inner::new(Key::position_of(&key, &self.seed), export)
        });
        let inner: VecDeque<Inner> = inner.collect();
        let Some(journal) = store.journal() else { return WalkStep::Overrun };
        match (next, journal.walk(id)) {
            (Some(next), Some(walk)) => {
                (walk.next, walk.inner) = (next, inner);
                WalkStep::More
            }
            (None, Some(walk)) if !inner.is_empty() => {
                (walk.is_through, walk.inner) = (true, inner);
                WalkStep::More
            }
            (None, _) => {
                journal.end_walk(id);
                if !is_items_only {
                    journal.describe_upstream(group, &mut out.bytes);
                }
                let (epoch, seq, time) = journal.position(group);
                WalkStep::End { epoch, seq, time }
            }
            (Some(_), None) => WalkStep::Overrun,
        }
    }
}

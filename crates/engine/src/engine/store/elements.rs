//! Stores collections: small ones as packed bytes in their item, large ones with memory of their
//! own. Every change is a list of edits, which is also what is recorded.

use super::item::{self, Draft, Outside};
use super::padding::{pad, resize_run, run_of};
use super::{Full, Key, LentLarge, Operation, SlotRef, Store};
use crate::engine::export::{Export, export_small};
use crate::engine::journal::Scope;
use crate::engine::{Change, Working};
use crate::limits::{LARGE_AT_ONCE_BYTES_MAX, WORKING_STEP_BYTES};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;
use values::{
    Collection, Edit, Edits, Hint, Kind, Large, Packed, decode, each_edit, edit_run, stream,
};

/// What is known of a key before its collection is changed.
struct Found {
    at: SlotRef,
    deadline: Option<Time>,
    edited: bool,
    large: Option<u32>,
    /// The size that the item of a large collection states.
    stated_bytes: u64,
}

/// The key from which RENAME or COPY takes a value.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Origin<'a> {
    pub(in crate::engine) key: Key<'a>,
    /// Whether the caller deletes that key next.
    pub(in crate::engine) is_move: bool,
}

impl Store {
    /// What decides the order of large sets and hashes; the same on all nodes of a cluster.
    pub(in crate::engine) fn elements_seed(&self) -> u64 {
        self.larges.seed
    }

    /// Prepares a clone of a large collection for a reader that takes several steps.
    pub(in crate::engine) fn lend_large(&self, large: Large) -> LentLarge {
        self.larges.lend(large)
    }

    /// Applies edits to a collection. A missing key is created, one without elements left deleted.
    /// The caller has checked the type.
    ///
    /// # Errors
    /// [`Full`] when there is no room; nothing has changed then.
    pub(in crate::engine) fn change(
        &mut self,
        key: &Key<'_>,
        kind: Kind,
        edits: &Edits,
        now: Time,
    ) -> Result<(), Full> {
        self.change_with(key, kind, (edits.bytes(), edits.hint()), now)
    }

    /// Like [`Store::change`], with encoded edits, which were checked, and a hint for the first.
    fn change_with(
        &mut self,
        key: &Key<'_>,
        kind: Kind,
        (edits, hint): (&[u8], &Hint),
        now: Time,
    ) -> Result<(), Full> {
        if edits.is_empty() {
            return Ok(());
        }
        if self.search.any() {
            self.make_room_in_indexes(key, (kind, added_bytes(kind, edits)), now)?;
        }
        // The command relies on what it has read, of this key and others, so nothing is evicted.
        self.editing(|store| store.apply_edits(key, kind, (edits, hint), now))
    }

    fn apply_edits(
        &mut self,
        key: &Key<'_>,
        kind: Kind,
        (edits, hint): (&[u8], &Hint),
        now: Time,
    ) -> Result<(), Full> {
        let Some(found) = self.found(key, now) else {
            let mut new = Collection::new(kind, self.larges.seed);
            new.apply_all(edits, Hint::default(), self.larges.seed);
            return match new.is_empty() {
                true => Ok(()),
                false => self.put_collection(key, new, None, now),
            };
        };
        let _copies = match kind.is_buffer() && self.has_memory_limit() {
            true => self.reserve_for_edits(key, found.large, edits, now)?,
            false => None,
        };
        match found.large {
            None => self.change_small(key, kind, (edits, hint), &found, now),
            Some(id) => self.change_large(key, kind, (edits, hint), (&found, id), now),
        }
    }

    /// Reserves what edits of a document or filter allocate: its new buffer, and their record.
    fn reserve_for_edits(
        &mut self,
        key: &Key<'_>,
        large: Option<u32>,
        edits: &[u8],
        now: Time,
    ) -> Result<Option<Working>, Full> {
        let large = large.map(|id| self.larges.get(id));
        let stored_bytes = large.map_or(0, Large::bytes);
        if stored_bytes + 2 * edits.len() <= WORKING_STEP_BYTES {
            return Ok(None);
        }
        let buffer_bytes = large.map_or(edits.len(), |large| large.copy_bytes(edits));
        let record_bytes = if self.is_recording() { edits.len() } else { 0 };
        if let growth @ 1.. = added_bytes(Kind::Json, edits) as usize {
            self.check_buffer(key, stored_bytes + growth)?;
        }
        match self.reserve_copy(buffer_bytes + record_bytes, now) {
            Err(Full) if self.cannot_fail(key) => Ok(None),
            reserved => reserved,
        }
    }

    /// Whether a write has been decided already, here or on another node.
    fn cannot_fail(&self, key: &Key<'_>) -> bool {
        self.unlimited || self.replaying || self.roles.is_replica(self.local(key.group()))
    }

    /// Refuses a document or filter of this size if replicas could not receive it.
    fn check_buffer(&mut self, key: &Key<'_>, bytes: usize) -> Result<(), Full> {
        let is_allowed = bytes <= WORKING_STEP_BYTES
            || bytes <= self.buffer_bytes_max()
            || self.cannot_fail(key)
            || self.is_loading();
        if is_allowed { Ok(()) } else { Err(Full) }
    }

    /// Reserves memory for a copy of a document or filter. Loading has an allowance for that, since
    /// a key that it evicted would be missing from its group.
    fn reserve_copy(&mut self, bytes: usize, now: Time) -> Result<Option<Working>, Full> {
        if self.is_loading() { Ok(None) } else { self.working(bytes, now).map(Some) }
    }

    fn change_large(
        &mut self,
        key: &Key<'_>,
        kind: Kind,
        (edits, hint): (&[u8], &Hint),
        (found, id): (&Found, u32),
        now: Time,
    ) -> Result<(), Full> {
        let grown = if self.has_memory_limit() { added_bytes(kind, edits) } else { 0 };
        if grown > 0 {
            self.account.pool.note_replayed(self.larges.get(id).bytes() as u64);
            self.make_room_to_grow(key, grown, now)?;
            if !self.larges.contains(id) {
                // A log is replayed, and making room has removed the item, which had expired.
                return Ok(());
            }
        }
        let old = if kind == Kind::Stream { self.lend_before_reset(id, edits) } else { None };
        let shrunk = self.larges.change(id, |large| {
            large.apply_all(edits, *hint);
            (large.is_empty(), large.shrunk(), large.trimmed_bytes())
        });
        drop(old);
        if shrunk.0 {
            self.remove(key, now);
            return Ok(());
        }
        // Without memory for the copy, a document keeps its buffer until its next change.
        if let (None, Some(bytes)) = (&shrunk.1, shrunk.2)
            && let Ok(_copy) = self.reserve_copy(bytes, now)
        {
            self.larges.change(id, Large::trim);
        }
        self.note_fields(key, kind, edits);
        self.log_change(key, kind, edits);
        self.sample(key, Operation::Write, now);
        if grown == 0 {
            self.note_freed(now);
        }
        match shrunk.1 {
            Some(packed) => self.moving_in(|store| store.write_small(key, &packed, found, now)),
            None => {
                self.touch_key(key);
                self.weigh(key, id, found.stated_bytes, now);
                Ok(())
            }
        }
    }

    /// A clone of a stream whose first edit frees all messages of its producers, as that of XCFGSET
    /// does. The clone is then their last owner, so the shard frees them in steps.
    fn lend_before_reset(&self, id: u32, mut edits: &[u8]) -> Option<LentLarge> {
        let large = self.larges.get(id);
        let stream = large.as_stream().filter(|stream| stream.producers().is_some())?;
        let Ok(Some(Edit::Stream(change))) = decode(Kind::Stream, &mut edits) else { return None };
        stream.forgets_all(change).then(|| self.lend_large(large.clone()))
    }

    fn change_small(
        &mut self,
        key: &Key<'_>,
        kind: Kind,
        (edits, hint): (&[u8], &Hint),
        found: &Found,
        now: Time,
    ) -> Result<(), Full> {
        self.cleaning.note_rewrite(now);
        if !self.change_in_place(key, kind, (edits, hint), &found.at) {
            let run = run_of(self.segments.item(self.index.get(&found.at).offset()).value);
            let mut new = Collection::Small(Packed::from_run(kind, run));
            new.apply_all(edits, *hint, self.larges.seed);
            match new {
                _ if new.is_empty() => {
                    self.remove(key, now);
                    return Ok(());
                }
                Collection::Small(packed) if added_bytes(kind, edits) > 0 => {
                    self.write_small(key, &packed, found, now)?;
                }
                Collection::Small(packed) => {
                    self.moving_in(|store| store.write_small(key, &packed, found, now))?;
                }
                Collection::Large(large) => self.write_large(key, large, found.deadline, now)?,
            }
        }
        self.note_fields(key, kind, edits);
        self.log_change(key, kind, edits);
        self.sample(key, Operation::Write, now);
        Ok(())
    }

    /// Applies a single edit within the item of a small collection, and returns whether it could.
    fn change_in_place(
        &mut self,
        key: &Key<'_>,
        kind: Kind,
        (mut edits, hint): (&[u8], &Hint),
        at: &SlotRef,
    ) -> bool {
        let (Ok(Some(edit)), []) = (decode(kind, &mut edits), edits) else { return false };
        let word = self.index.get(at);
        let value = item::value_mut(self.segments.bytes_mut(word.offset()));
        let is_done = resize_run(value, |run, sizes| edit_run(kind, run, (&edit, *hint), sizes));
        if is_done && self.tracking {
            self.touch(at, word, key.hash, false);
        }
        is_done
    }

    /// Stores a collection, replacing whatever the key has.
    ///
    /// # Errors
    /// [`Full`] when there is no room; an old value is still there then.
    pub(in crate::engine) fn put_collection(
        &mut self,
        key: &Key<'_>,
        new: Collection,
        deadline: Option<Time>,
        now: Time,
    ) -> Result<(), Full> {
        self.put_collection_from(None, key, new, deadline, now)
    }

    /// Like [`Store::put_collection`]. With an origin, the log may refer to that key.
    pub(in crate::engine) fn put_collection_from(
        &mut self,
        origin: Option<Origin<'_>>,
        key: &Key<'_>,
        new: Collection,
        deadline: Option<Time>,
        now: Time,
    ) -> Result<(), Full> {
        let view = new.view();
        self.check_buffer(key, view.as_large().and_then(Large::run).map_or(0, <[u8]>::len))?;
        if self.search.any() {
            let packed_bytes = || view.iter().map(<[u8]>::len).sum();
            let bytes = view.as_large().map_or_else(packed_bytes, Large::element_bytes);
            self.make_room_in_indexes(key, (view.kind(), bytes as u64), now)?;
        }
        let first = if view.kind() == Kind::Hash { view.first_deadline() } else { None };
        match new {
            Collection::Small(packed) => {
                self.write_packed(key, &packed, deadline, None, now)?;
            }
            Collection::Large(large) => self.write_large(key, large, deadline, now)?,
        }
        if let Some(first) = first {
            self.fields.add(key.bytes, Time(first));
        }
        self.log_collection(key, deadline, origin);
        self.sample(key, Operation::Write, now);
        Ok(())
    }

    /// Stores a packed collection, which was checked.
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn put_run(
        &mut self,
        key: &Key<'_>,
        kind: Kind,
        run: &[u8],
        deadline: Option<Time>,
        now: Time,
    ) -> Result<(), Full> {
        // This evicts before the copy is made. Storing it then decides whether it fits.
        if kind.is_buffer()
            && self.reserve_copy(run.len(), now).is_err()
            && !self.account.pool.survives_copy(run.len() as u64)
        {
            return Err(Full);
        }
        let packed = Packed::from_run(kind, run);
        let new = match kind {
            Kind::Stream => Collection::new(kind, self.larges.seed),
            _ if packed.fits() => Collection::Small(packed),
            _ => Collection::Large(Large::new(packed, kind, self.larges.seed)),
        };
        self.put_collection(key, new, deadline, now)
    }

    /// Repeats a change that a log recorded: nothing, if the key no longer has such a collection.
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn repeat_change(
        &mut self,
        key: &Key<'_>,
        kind: Kind,
        edits: &[u8],
        now: Time,
    ) -> Result<(), Full> {
        let Some((_, word)) = self.find_live(key, now) else { return Ok(()) };
        match self.segments.item(word.offset()).kind() {
            Some(found) if found == kind => {
                self.change_with(key, kind, (edits, &Hint::default()), now)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Repeats a RENAME or COPY of a collection that a log recorded.
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn repeat_copy(
        &mut self,
        key: &Key<'_>,
        from: &[u8],
        is_move: bool,
        now: Time,
    ) -> Result<(), Full> {
        let from = self.key(from);
        let item = self.find_live(&from, now).map(|(_, word)| self.view(word.offset()));
        let found =
            item.and_then(|item| Some((Collection::of(item.value.elements()?), item.deadline)));
        let Some((collection, deadline)) = found else {
            self.remove(key, now);
            return Ok(());
        };
        if is_move {
            self.remove_moved(&from, now);
        }
        // Both share their memory until one of them changes.
        self.moving_in(|store| store.put_collection(key, collection, deadline, now))
    }

    /// Removes an item whose value another key receives, so that it does not count twice.
    pub(in crate::engine) fn remove_moved(&mut self, key: &Key<'_>, now: Time) {
        self.remove(key, now);
        self.larges.free_step();
    }

    /// Frees removed collections at once, while a log is loaded and no maintenance runs.
    pub(in crate::engine) fn free_removed(&mut self) {
        while self.larges.free_step() || self.larges.free_returned_step() {}
    }

    fn found(&mut self, key: &Key<'_>, now: Time) -> Option<Found> {
        let (at, word) = self.find_live(key, now)?;
        let raw = self.segments.item(word.offset());
        let large = match raw.outside() {
            Some(Outside::Large(id)) => Some(id),
            Some(Outside::String(_)) | None => None,
        };
        Some(Found {
            at,
            deadline: raw.deadline,
            edited: raw.is_edited(),
            large,
            stated_bytes: raw.big_bytes(),
        })
    }

    fn write_small(
        &mut self,
        key: &Key<'_>,
        packed: &Packed,
        found: &Found,
        now: Time,
    ) -> Result<(), Full> {
        self.write_packed(key, packed, found.deadline, Some(found), now)
    }

    fn write_packed(
        &mut self,
        key: &Key<'_>,
        packed: &Packed,
        deadline: Option<Time>,
        found: Option<&Found>,
        now: Time,
    ) -> Result<(), Full> {
        let mut run = std::mem::take(&mut self.run);
        run.clear();
        packed.write(&mut run);
        if let Some(Found { at, large: None, .. }) = found {
            pad(&mut run, self.segments.item(self.index.get(at).offset()).value);
        }
        let (kind, edited) = (Some(packed.kind()), found.is_some_and(|found| found.edited));
        let draft = Draft {
            key: key.bytes,
            value: &run,
            kind,
            big: false,
            edited,
            deadline,
            metadata: None,
        };
        let done = self.write(key, &draft, now);
        self.run = run;
        done
    }

    fn write_large(
        &mut self,
        key: &Key<'_>,
        large: Large,
        deadline: Option<Time>,
        now: Time,
    ) -> Result<(), Full> {
        let (kind, bytes) = (Some(large.kind()), large.bytes() as u64);
        self.make_room_to_grow(key, bytes, now)?;
        let id = self.larges.insert(large);
        let stub = item::stub(id, bytes);
        let draft = Draft {
            key: key.bytes,
            value: &stub,
            kind,
            big: true,
            edited: true,
            deadline,
            metadata: None,
        };
        let done = self.write(key, &draft, now);
        if done.is_err() {
            self.larges.remove(id);
        }
        done
    }

    /// Makes space for a value to grow. Nothing is evicted before the shard is unlocked.
    pub(in crate::engine) fn make_room_to_grow(
        &mut self,
        key: &Key<'_>,
        bytes: u64,
        now: Time,
    ) -> Result<(), Full> {
        let local = self.local(key.group());
        self.editing(|store| store.make_room_outside(local, bytes, now))
    }

    /// Corrects the size that the item of a large collection states, if it is off by an eighth.
    fn weigh(&mut self, key: &Key<'_>, id: u32, stated_bytes: u64, now: Time) {
        let bytes = (self.larges.get(id).bytes() as u64).min(u32::MAX.into());
        if stated_bytes.abs_diff(bytes) <= bytes / 8 {
            return;
        }
        let Some(at) = self.find(key) else { return };
        let raw = self.segments.item(self.index.get(&at).offset());
        let (kind, edited, deadline) = (raw.kind(), raw.is_edited(), raw.deadline);
        let stub = item::stub(id, bytes);
        let draft = Draft {
            key: key.bytes,
            value: &stub,
            kind,
            big: true,
            edited,
            deadline,
            metadata: None,
        };
        // Without room for a new item, the old size stays until the next change.
        let _ = self.moving_in(|store| store.rewrite(key, &draft, now));
    }

    /// Reports a whole collection to the log.
    pub(super) fn log_collection(
        &mut self,
        key: &Key<'_>,
        deadline: Option<Time>,
        origin: Option<Origin<'_>>,
    ) {
        self.tell(key.bytes, Change::Value);
        if self.search.any() {
            self.index_changed(key);
        }
        // Groups are recovered and replicated apart, and making room may have evicted the origin.
        let origin = origin.filter(|origin| origin.key.group() == key.group());
        let origin = origin.filter(|origin| self.find(&origin.key).is_some());
        let origin = origin.filter(|_| !self.may_lack_elsewhere(key, deadline));
        let Some(mut journal) = self.journal.take() else { return };
        let (local, position) = (self.local(key.group()), key.position());
        if let Some(item) = self.find(key).map(|at| self.view(self.index.get(&at).offset()))
            && let Some(view) = item.value.elements()
        {
            // Replicas make no space for a Copy, so only a large collection is copied that way.
            let moved = origin.filter(|origin| origin.is_move).map(|origin| Effect::Copy {
                key: key.bytes,
                from: origin.key.bytes,
                is_move: true,
            });
            let scope = Scope::Item(position);
            match view.as_large() {
                None => export_small(view, key.bytes, deadline, |effect| match &moved {
                    Some(moved) => journal.record_shorter(local, moved, effect, scope),
                    None => journal.record(local, effect, scope),
                }),
                Some(large) => {
                    let export = Export::new(key.bytes, self.lend_large(large.clone()), deadline);
                    match large.bytes() <= LARGE_AT_ONCE_BYTES_MAX {
                        true => journal.record_parts_or(local, moved, export, scope),
                        false => journal.record_large(local, position, export, origin),
                    }
                }
            }
        }
        self.journal = Some(journal);
    }

    fn log_change(&mut self, key: &Key<'_>, kind: Kind, edits: &[u8]) {
        if self.listeners.any() {
            self.tell(key.bytes, change_of(kind, edits));
        }
        if self.search.any() {
            self.index_changed(key);
        }
        if self.keeps_field_values {
            return self.log_field_deadline(key, edits);
        }
        let local = self.local(key.group());
        if let Some(journal) = &mut self.journal {
            let effect = Effect::Change { kind, key: key.bytes, edits };
            journal.record(local, &effect, Scope::Item(key.position()));
        }
    }
}

/// What listeners are told of edits.
fn change_of(kind: Kind, edits: &[u8]) -> Change {
    let mut change = if kind == Kind::Stream { Change::Groups } else { Change::Value };
    each_edit(kind, edits, |edit| match edit {
        Edit::Stream(edit) if stream::is_about_groups(edit) => {}
        _ => change = Change::Value,
    });
    change
}

/// Approximate memory that edits need. The account is corrected afterwards.
pub(in crate::engine) fn added_bytes(kind: Kind, edits: &[u8]) -> u64 {
    let mut bytes = 0;
    each_edit(kind, edits, |edit| {
        bytes += match edit {
            Edit::Put(element) => element.len() + 1,
            Edit::Splice { elements, .. } => elements.bytes().len(),
            Edit::Stream(change) => change.len(),
            Edit::Text(replacements) => replacements.growth(),
            Edit::Drop(_) => 0,
        };
    });
    // A large sorted set stores each element twice: by score and by name.
    bytes as u64 * if kind == Kind::Sorted { 2 } else { 1 }
}

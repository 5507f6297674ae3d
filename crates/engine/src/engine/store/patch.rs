//! Changes some bytes of a string, and records only these.

use super::item::{self, Draft};
use super::{Full, Key, Operation, Store};
use crate::engine::extents::Editable;
use crate::engine::journal::Scope;
use crate::engine::{Change, ItemValue};
use crate::limits::commands::STRING_SPARE_PART;
use crabcache_protocol::command::effect::{Effect, Patches};
use crabcache_protocol::command::{Metadata, Time, Value};

impl Store {
    /// Patches the string of a key, if it has one. The deadline and the client flags stay.
    ///
    /// # Errors
    /// [`Full`] when the string would grow and there is no room; nothing has changed then.
    pub(in crate::engine) fn patch(
        &mut self,
        key: &Key<'_>,
        patches: Patches<'_>,
        now: Time,
    ) -> Result<(), Full> {
        self.patch_with(key, patches, None, now)
    }

    /// Like [`Store::patch`]. `patched` is the result for a large string, if the caller has it.
    pub(in crate::engine) fn patch_with(
        &mut self,
        key: &Key<'_>,
        patches: Patches<'_>,
        patched: Option<Editable>,
        now: Time,
    ) -> Result<(), Full> {
        let Some((_, word)) = self.find_live(key, now) else { return Ok(()) };
        let raw = self.segments.item(word.offset());
        let kept = (raw.deadline, self.metadata_at(word.offset()).after_change());
        let end = patches.end();
        match raw.big() {
            Some(id) => self.patch_big(key, id, (patches, patched), kept, now)?,
            None if raw.kind().is_some() => return Ok(()),
            None if raw.is_compressed() => {
                let old = self.view(word.offset()).value.bytes().into_owned();
                return self.set_patched(key, old, patches, kept, now);
            }
            None if end <= raw.capacity() => {
                patches.write(item::edit(self.segments.bytes_mut(word.offset()), end));
            }
            None if end <= self.inline_max() => {
                return self.grow_small(key, word.offset(), patches, kept, now);
            }
            None => return self.set_patched(key, raw.unpadded().to_vec(), patches, kept, now),
        }
        if self.has_metadata
            && let Some(at) = self.find(key)
        {
            item::outdate_metadata(self.segments.bytes_mut(self.index.get(&at).offset()));
        }
        self.touch_key(key);
        self.log_patch(key, patches);
        self.sample(key, Operation::Write, now);
        Ok(())
    }

    /// Whether the large string of a key can be patched and grow to `len` bytes without a copy.
    pub(in crate::engine) fn can_patch_in_place(&mut self, key: &Key<'_>, len: usize) -> bool {
        let id =
            self.find(key).and_then(|at| self.segments.item(self.index.get(&at).offset()).big());
        id.is_some_and(|id| self.bigs.can_patch_in_place(id, len))
    }

    /// Moves a string that patches make longer to a new item, with space for further such changes.
    fn grow_small(
        &mut self,
        key: &Key<'_>,
        offset: u64,
        patches: Patches<'_>,
        (deadline, metadata): (Option<Time>, Metadata),
        now: Time,
    ) -> Result<(), Full> {
        let (old, len) = (self.segments.item(offset).unpadded(), patches.end());
        let spare_max = (self.inline_max() - len).saturating_sub(item::TRAILER_BYTES);
        let growth = len - old.len();
        let spare = (len / STRING_SPARE_PART).min(spare_max) / growth * growth;
        let padded_len = if spare > 0 { len + spare + item::TRAILER_BYTES } else { len };
        // Making room may move or evict the old item.
        let mut value = Vec::with_capacity(padded_len);
        value.extend_from_slice(old);
        value.resize(padded_len, 0);
        patches.write(&mut value);
        let (kind, big, edited, metadata) = (None, false, true, metadata.stored());
        let draft = Draft { key: key.bytes, value: &value, kind, big, edited, deadline, metadata };
        self.make_room(self.local(key.group()), &draft, false, now)?;
        let found = self.find(key);
        self.append(key, &draft, found, now)?;
        if spare > 0
            && let Some(at) = self.find(key)
        {
            item::set_padded_len(self.segments.bytes_mut(self.index.get(&at).offset()), len);
        }
        match found {
            Some(_) => self.log_patch(key, patches),
            // Making room has evicted the old item, so the log has nothing left to patch.
            None => self.log_set(key, &value[..len], deadline, metadata),
        }
        self.sample(key, Operation::Write, now);
        Ok(())
    }

    /// Stores what patches make of a string, as a new value.
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn set_patched(
        &mut self,
        key: &Key<'_>,
        mut old: Vec<u8>,
        patches: Patches<'_>,
        (deadline, metadata): (Option<Time>, Metadata),
        now: Time,
    ) -> Result<(), Full> {
        let len = patches.end().max(old.len());
        if len <= self.inline_max() {
            old.resize(len, 0);
            patches.write(&mut old);
            return self.set_with(key, Value::Slice(&old), (deadline, true), &metadata, now);
        }
        self.make_room_to_grow(key, self.bigs.bytes_of(len), now)?;
        let mut buffer = self.buffer(len)?;
        buffer[..old.len()].copy_from_slice(&old);
        patches.write(&mut buffer);
        self.set_with(key, Value::Shared(&buffer.freeze()), (deadline, false), &metadata, now)
    }

    fn patch_big(
        &mut self,
        key: &Key<'_>,
        id: u32,
        (patches, patched): (Patches<'_>, Option<Editable>),
        (deadline, metadata): (Option<Time>, Metadata),
        now: Time,
    ) -> Result<(), Full> {
        let before = self.bigs.bytes_of(self.bigs.get(id).len());
        let after = self.bigs.bytes_of(patches.end());
        if after > before {
            let is_following = self.replaying || self.roles.is_replica(self.local(key.group()));
            if after > self.share().bound() && !is_following && !self.unit.is_admitted() {
                return Err(Full);
            }
            self.account.pool.note_replayed(after);
            self.make_room_to_grow(key, after - before, now)?;
            let stub = item::stub(id, after);
            let draft = Draft {
                key: key.bytes,
                value: &stub,
                kind: None,
                big: true,
                edited: false,
                deadline,
                metadata: metadata.stored(),
            };
            self.moving_in(|store| store.rewrite(key, &draft, now))?;
            if self.find(key).is_none() {
                // A log is replayed, and making room has removed the item, which had expired.
                return Ok(());
            }
        }
        self.bigs.patch(id, (patches, patched), &mut self.garbage).ok_or(Full)
    }

    /// Reports patches to the log, or the whole value if a replica could not apply them.
    fn log_patch(&mut self, key: &Key<'_>, patches: Patches<'_>) {
        let Some(at) = self.find(key) else { return };
        self.tell(key.bytes, Change::Value);
        let deadline = self.segments.item(self.index.get(&at).offset()).deadline;
        let may_be_missing = self.may_lack_elsewhere(key, deadline);
        let Some(mut journal) = self.journal.take() else { return };
        let (item, position) = (self.view(self.index.get(&at).offset()), key.position());
        let metadata = self.metadata_at(self.index.get(&at).offset());
        let bytes = item.value.bytes();
        let whole = Effect::of_string(key.bytes, &bytes, deadline, metadata.stored());
        let (effect, scope) = match (may_be_missing, item.value) {
            (false, _) => (Effect::Patch { key: key.bytes, patches }, Scope::Item(position)),
            (true, ItemValue::Shared(value)) => (whole, Scope::Shared(position, value)),
            (true, _) => (whole, Scope::Item(position)),
        };
        journal.record(self.local(key.group()), &effect, scope);
        self.journal = Some(journal);
    }
}

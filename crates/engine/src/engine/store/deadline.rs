//! Changes deadlines without changing values.

use super::item::Draft;
use super::{Full, Key, Policy, Store};
use crabcache_protocol::command::Time;

impl Store {
    /// Changes the deadline of an item, and returns whether it exists.
    ///
    /// # Errors
    /// [`Full`] when the item had to move and there was no room; nothing has changed then.
    pub fn set_deadline(
        &mut self,
        key: &Key<'_>,
        deadline: Option<Time>,
        now: Time,
    ) -> Result<bool, Full> {
        let Some((_, word)) = self.find_live(key, now) else { return Ok(false) };
        let raw = self.segments.item(word.offset());
        if raw.deadline == deadline {
            return Ok(true);
        }
        if let Some(new) = deadline
            && !self.may_lack_elsewhere(key, raw.deadline)
            && self.segments.overwrite_deadline(word.offset(), new)
        {
            self.sample_ttl(key, deadline, now);
            self.log_deadline(key, deadline);
            return Ok(true);
        }
        let raw = self.segments.item(word.offset());
        let (kind, big, outside) = (raw.kind(), raw.big(), raw.outside().is_some());
        let (edited, old) = (raw.is_edited(), raw.deadline);
        // Replaying the log may have evicted a cache entry that now becomes state.
        let becomes_state = self.policy == Policy::CacheEntries
            && kind.is_some()
            && deadline.is_none()
            && !self.keeps_item(&raw);
        let is_command = !self.replaying && !self.roles.is_replica(self.local(key.group()));
        if becomes_state && outside && is_command {
            self.make_room_for_record(key, now)?;
        }
        let metadata = self.metadata_at(word.offset());
        let metadata = metadata.stored();
        let mut value = std::mem::take(&mut self.scratch);
        value.clear();
        match raw.is_compressed() {
            true => value.extend_from_slice(&self.view(word.offset()).value.bytes()),
            false => value.extend_from_slice(raw.unpadded()),
        }
        let draft =
            Draft { key: key.bytes, value: &value, kind, big: outside, edited, deadline, metadata };
        let result = self.rewrite(key, &draft, now);
        if result == Ok(true) {
            self.sample_ttl(key, deadline, now);
            // Making room may have evicted it.
            let may_lack = becomes_state || self.may_lack_elsewhere(key, old);
            let whole = may_lack && self.find(key).is_some();
            match (big, kind) {
                (_, Some(_)) if whole => self.log_collection(key, deadline, None),
                (Some(id), _) if whole => self.log_set_big(key, id, deadline, metadata),
                (None, _) if whole => self.log_set(key, &value, deadline, metadata),
                (Some(_) | None, _) => self.log_deadline(key, deadline),
            }
        }
        self.scratch = value;
        result
    }

    /// Has `apply` carry out a record of a log: items whose time has come are there for it.
    pub(in crate::engine) fn replaying<T>(&mut self, apply: impl FnOnce(&mut Store) -> T) -> T {
        let replaying = std::mem::replace(&mut self.replaying, true);
        let done = apply(self);
        self.replaying = replaying;
        done
    }

    /// As `write`, keeping the big value that old and new refer to; whether the item was there.
    pub(super) fn rewrite(
        &mut self,
        key: &Key<'_>,
        draft: &Draft<'_>,
        now: Time,
    ) -> Result<bool, Full> {
        let Some(at) = self.find(key) else { return Ok(false) };
        if self.segments.overwrite(self.index.get(&at).offset(), draft) {
            return Ok(true);
        }
        let local = self.local(key.group());
        // Under `noeviction`, TTLs are what frees memory later.
        if let Err(Full) = self.make_room(local, draft, false, now)
            && !self.is_within_overdraft(self.block_bytes())
        {
            return Err(Full);
        }
        // Making space may have evicted the item itself.
        let Some(at) = self.find(key) else { return Ok(true) };
        let word = self.index.get(&at);
        let region = self.region_for(draft, self.region_of(local, word.offset()));
        let offset = self.segments.append(region, draft, now).ok_or(Full)?;
        self.index.set(&at, word.at(offset).with_deadline(draft.deadline.is_some()));
        self.segments.kill(word.offset());
        Ok(true)
    }
}

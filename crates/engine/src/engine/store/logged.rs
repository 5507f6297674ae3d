//! Reports changes of the store to the log. Does not know how they are encoded.

use super::Store;
use crate::engine::journal::{Journal, Scope};
use crate::engine::{Change, Full, Key};
use crate::limits::{COPIED_VALUE_PART, TRANSIENT_BYTES_MIN};
use cluster::slot::Group;
use cluster::standby::Upstream;
use crabcache_protocol::command::effect::Effect;
use crabcache_protocol::command::{Metadata, Time};
use values::{Kind, View};

impl Store {
    /// Sets or removes the log.
    pub(in crate::engine) fn set_journal(&mut self, journal: Option<Box<Journal>>) {
        self.journal = journal;
    }

    /// The log, if there is one.
    #[inline]
    pub(in crate::engine) fn journal(&mut self) -> Option<&mut Journal> {
        self.journal.as_deref_mut()
    }

    /// Whether changes are kept for a log or for replicas.
    pub(in crate::engine) fn is_recording(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.is_recording())
    }

    /// How many copies of its elements it takes to record a whole collection.
    #[inline]
    pub(in crate::engine) fn record_copies(&self) -> usize {
        let journal = self.journal.as_ref().filter(|journal| journal.is_recording());
        // A cluster assembles the record before it copies that into the log.
        journal.map_or(0, |journal| 1 + usize::from(journal.keeps_groups_apart()))
    }

    /// The memory for recording the whole value of a key. Only collections of many elements are
    /// copied for that.
    pub(in crate::engine) fn record_bytes(&self, key: &Key<'_>, now: Time) -> usize {
        let view = self.peek(key, now).and_then(|item| item.value.elements());
        let large = view.and_then(View::as_large).filter(|large| !large.kind().is_buffer());
        large.map_or(0, |large| {
            // A stream stores the names of fields once, and its record repeats them.
            let factor = if large.kind() == Kind::Stream { 3 } else { 1 };
            self.record_copies() * factor * (large.element_bytes() + large.view().len())
        })
    }

    /// Makes space for recording the whole value of a key, unless the machine has that to spare.
    ///
    /// # Errors
    /// [`Full`] if there is not enough.
    pub(in crate::engine) fn make_room_for_record(
        &self,
        key: &Key<'_>,
        now: Time,
    ) -> Result<(), Full> {
        let (bytes, mut working) = (self.record_bytes(key, now), self.working(0, now)?);
        working.check_machine(bytes)?;
        working.add(bytes.saturating_sub(self.headroom_bytes()))
    }

    /// The size to which a command may let a document or filter grow. A replica must have memory
    /// for the message and for its copy, or it could never get in sync.
    pub(in crate::engine) fn buffer_bytes_max(&self) -> usize {
        let is_replicated = self.journal.as_ref().is_some_and(|it| it.keeps_groups_apart());
        if !is_replicated || !self.has_memory_limit() {
            return usize::MAX;
        }
        ((self.account.pool.limit() / COPIED_VALUE_PART) as usize + self.headroom_bytes())
            .max(TRANSIENT_BYTES_MIN as usize / 2)
    }

    /// Memory that only the waiting records of a transaction keep in use: their own, and that of
    /// large values which were deleted or evicted since.
    #[inline]
    pub(in crate::engine) fn deferred_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| {
            let stored = usize::try_from(self.bigs.bytes()).unwrap_or(usize::MAX);
            let size = journal.deferred_size();
            size.own + size.large.saturating_sub(stored)
        })
    }

    /// Prefetches the memory for the next `bytes` of records.
    #[inline]
    pub(in crate::engine) fn prefetch_log(&self, bytes: usize) {
        if let Some(journal) = &self.journal {
            journal.prefetch(bytes);
        }
    }

    /// An item was stored.
    #[inline(always)]
    pub(super) fn log_set(
        &mut self,
        key: &Key<'_>,
        value: &[u8],
        deadline: Option<Time>,
        metadata: Option<&Metadata>,
    ) {
        self.tell(key.bytes, Change::Value);
        let local = self.local(key.group());
        if let Some(journal) = &mut self.journal {
            let effect = Effect::of_string(key.bytes, value, deadline, metadata);
            journal.record(local, &effect, Scope::Item(key.position()));
        }
    }

    /// An item was stored whose value has a buffer of its own.
    pub(super) fn log_set_big(
        &mut self,
        key: &Key<'_>,
        id: u32,
        deadline: Option<Time>,
        metadata: Option<&Metadata>,
    ) {
        self.tell(key.bytes, Change::Value);
        let local = self.local(key.group());
        if let Some(journal) = &mut self.journal {
            let value = self.bigs.get(id);
            let effect = Effect::of_string(key.bytes, value, deadline, metadata);
            journal.record(local, &effect, Scope::Shared(key.position(), value));
        }
    }

    /// An item is about to be removed for another reason than expiry.
    #[inline]
    pub(super) fn log_delete(&mut self, group: usize, offset: u64) {
        if let Some(journal) = &mut self.journal {
            let key = self.segments.item(offset).key;
            let position = Key::position_of(key, &self.seed);
            journal.record(group, &Effect::Delete { key }, Scope::Item(position));
        }
    }

    /// An item is about to be evicted.
    #[inline]
    pub(super) fn log_given_up(&mut self, group: usize) {
        if let Some(journal) = &mut self.journal {
            journal.gives_up(group);
        }
    }

    /// An item of a group did not fit.
    pub(in crate::engine) fn log_given_up_of(&mut self, group: Group) {
        self.log_given_up(self.local(group));
    }

    /// An item's deadline was changed.
    pub(super) fn log_deadline(&mut self, key: &Key<'_>, deadline: Option<Time>) {
        self.tell(key.bytes, Change::Deadline);
        if self.search.any() {
            self.index_deadline(key, deadline);
        }
        let local = self.local(key.group());
        if let Some(journal) = &mut self.journal {
            let effect = Effect::Deadline { key: key.bytes, deadline };
            journal.record(local, &effect, Scope::Item(key.position()));
        }
    }

    /// Whether others who have the log up to here may have removed an item with this deadline: a
    /// record that changes it then has to bring its value too.
    pub(super) fn may_lack_elsewhere(&self, key: &Key<'_>, deadline: Option<Time>) -> bool {
        let local = self.local(key.group());
        let journal = self.journal.as_ref().zip(deadline);
        journal.is_some_and(|(journal, deadline)| deadline <= journal.time_of(local))
    }

    /// An item of the group has gone because its time had come.
    #[inline]
    pub(super) fn log_expired(&mut self, group: usize) {
        if let Some(journal) = &mut self.journal {
            journal.expired(group);
        }
    }

    /// All groups are about to be emptied.
    pub(super) fn log_flush(&mut self) {
        if self.listeners.any() {
            let groups =
                self.groups.iter().filter(|&group| self.index.count(self.local(group)) > 0);
            groups.for_each(|group| self.tell_emptied(group));
        }
        let Some(journal) = &mut self.journal else { return };
        for group in (0..self.groups.len()).filter(|&group| self.index.count(group) > 0) {
            journal.record(group, &Effect::Flush, Scope::Group);
        }
    }

    /// Empties a group because of a command, and records it.
    pub(in crate::engine) fn flush_group(&mut self, group: Group) {
        self.renew_dictionaries();
        self.sample_emptied(Some(group));
        if self.index.count(self.local(group)) > 0 {
            self.tell_emptied(group);
            self.repeat_flush(group);
        }
    }

    /// Applies [`Effect::Upstream`].
    pub(in crate::engine) fn repeat_upstream(&mut self, group: Group, state: &[u8]) {
        if let Some((journal, upstream)) = self.journal().zip(Upstream::decode(state)) {
            journal.set_upstream(group, upstream);
        }
    }

    /// Empties a group, and tells listeners only if it is a replica. Walks receive this too.
    pub(in crate::engine) fn repeat_flush(&mut self, group: Group) {
        self.tell_replica_flushed(group);
        let local = self.local(group);
        if let Some(journal) = &mut self.journal {
            journal.record(local, &Effect::Flush, Scope::Group);
        }
        self.clear_group(group);
    }
}

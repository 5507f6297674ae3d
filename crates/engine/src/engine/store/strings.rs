//! Stores strings: in a segment, or in a buffer of their own if they are large.

use super::item::{self, Draft};
use super::{Full, Key, Operation, Store};
use crate::engine::extents::BigBuffer;
use crabcache_protocol::command::{Metadata, Time, Value};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

impl Store {
    /// Stores an item, replacing one of that name. A command whose deadline has passed removes the
    /// item instead; a record of a log is carried out as it is.
    ///
    /// # Errors
    /// [`Full`] when there is no room; an old item of that name is still there then.
    #[inline]
    pub fn set(
        &mut self,
        key: &Key<'_>,
        value: Value<'_>,
        deadline: Option<Time>,
        now: Time,
    ) -> Result<(), Full> {
        self.set_as(key, value, deadline, false, now)
    }

    /// Like [`Store::set`]; `edited` means that the value results from changing a part of another
    /// one.
    #[inline]
    pub(in crate::engine) fn set_as(
        &mut self,
        key: &Key<'_>,
        value: Value<'_>,
        deadline: Option<Time>,
        edited: bool,
        now: Time,
    ) -> Result<(), Full> {
        self.set_string(key, value, (deadline, edited), None, now)
    }

    #[inline(always)]
    pub(in crate::engine) fn set_string(
        &mut self,
        key: &Key<'_>,
        value: Value<'_>,
        (deadline, edited): (Option<Time>, bool),
        metadata: Option<&Metadata>,
        now: Time,
    ) -> Result<(), Full> {
        let bytes = value.bytes();
        if bytes.len() > self.inline_max() {
            return self.set_big(key, value, deadline, metadata, now);
        }
        let (kind, big) = (None, false);
        let draft = Draft { key: key.bytes, value: bytes, kind, big, edited, deadline, metadata };
        self.write(key, &draft, now)?;
        self.log_set(key, bytes, deadline, metadata);
        self.sample(key, Operation::Write, now);
        if cfg!(debug_assertions) {
            self.compress_for_test(key, now);
        }
        Ok(())
    }

    /// Allocates a buffer for a large value.
    pub(in crate::engine) fn buffer(&self, len: usize) -> Result<BigBuffer, Full> {
        self.extents.buffer(len).ok_or(Full)
    }

    /// Longest value that is stored in a segment.
    pub(super) fn inline_max(&self) -> usize {
        (SHARED_VALUE_BYTES_MIN - 1).min(self.arena.block_bytes() / 4)
    }

    #[cold]
    fn set_big(
        &mut self,
        key: &Key<'_>,
        value: Value<'_>,
        deadline: Option<Time>,
        metadata: Option<&Metadata>,
        now: Time,
    ) -> Result<(), Full> {
        let id = self.write_big(key, value, deadline, metadata, now)?;
        self.log_set_big(key, id, deadline, metadata);
        self.sample(key, Operation::Write, now);
        Ok(())
    }

    /// Stores a large string without recording it, and returns its ID.
    pub(super) fn write_big(
        &mut self,
        key: &Key<'_>,
        value: Value<'_>,
        deadline: Option<Time>,
        metadata: Option<&Metadata>,
        now: Time,
    ) -> Result<u32, Full> {
        let bytes = self.bigs.bytes_of(value.bytes().len());
        let owned = match value {
            Value::Shared(owned) if self.extents.owns(owned) => Some(owned.clone()),
            Value::Shared(_) | Value::Slice(_) => None,
        };
        // The pool counts a value that was received into a buffer, unless another key has it too.
        let counted = if owned.is_some() { bytes.min(self.extents.loose_bytes()) } else { 0 };
        if counted < bytes {
            self.make_room_outside(self.local(key.group()), bytes - counted, now)?;
        }
        let shared = owned.or_else(|| self.extents.copy(value.bytes())).ok_or(Full)?;
        let id = self.bigs.insert(shared);
        let stub = item::stub(id, self.bigs.bytes_of(self.bigs.get(id).len()));
        let (kind, big, edited) = (None, true, false);
        let draft = Draft { key: key.bytes, value: &stub, kind, big, edited, deadline, metadata };
        let result = self.adopt_value(self.local(key.group()), counted, now);
        let result = result.and_then(|()| self.write(key, &draft, now));
        if result.is_err() {
            self.garbage.extend(self.bigs.remove(id));
        }
        result.map(|()| id)
    }
}

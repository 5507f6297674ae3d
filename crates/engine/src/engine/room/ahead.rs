//! Prepares a command before its shard is locked: makes space for a large value, and assembles
//! values that APPEND or SETRANGE cannot change in place.

use super::Reservation;
use crate::engine::execute::{Change, Held, prepared};
use crate::engine::extents::Editable;
use crate::engine::{Engine, Full, ItemValue, Key, ShardGuard};
use crate::limits::CHANGE_AHEAD_BYTES_MIN;
use crabcache_protocol::command::{KeyOp, Stores, Time, Value};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

/// Space for the value of a command, reserved until this is dropped.
#[must_use = "to be dropped when the command is done"]
pub struct Room<'a> {
    _reservation: Option<Reservation<'a>>,
    _pinned: Option<Pinned<'a>>,
}

impl Drop for Room<'_> {
    fn drop(&mut self) {
        prepared::forget();
    }
}

/// Protects an item from eviction while a new value is made from it.
struct Pinned<'a> {
    engine: &'a Engine,
    shard: usize,
    hash: u64,
}

impl Drop for Pinned<'_> {
    fn drop(&mut self) {
        self.engine.lock(self.shard).store().unpin(self.hash);
    }
}

/// A command on a key that is about to be executed.
#[derive(Clone, Copy)]
struct Coming<'a> {
    shard: usize,
    key: &'a Key<'a>,
    now: Time,
}

impl Engine {
    /// Prepares an `op` for which [`KeyOp::may_need_room`] is true. Call it without holding a lock.
    #[cold]
    pub fn make_room_for(
        &self,
        shard: usize,
        key: &Key<'_>,
        op: &KeyOp<'_>,
        now: Time,
    ) -> Option<Room<'_>> {
        let coming = Coming { shard, key, now };
        match op.stores() {
            Stores::Nothing => None,
            Stores::Value(value) => self.make_room_for_value(coming, value),
            Stores::Part => self.change_ahead(coming, op),
        }
    }

    fn make_room_for_value(&self, coming: Coming<'_>, value: Value<'_>) -> Option<Room<'_>> {
        let bytes = self.extents.value_bytes_of(value.bytes().len());
        let here = if self.is_ours(value) { bytes } else { 0 };
        let reservation = self.reserve(coming.shard, bytes, here, coming.now)?;
        Some(Room { _reservation: Some(reservation), _pinned: None })
    }

    /// Makes space for a value that a key will receive from another one, before their shards are
    /// locked. Without `replace`, an existing key receives nothing.
    pub(in crate::engine) fn make_room_for_copy(
        &self,
        [from, to]: [Key<'_>; 2],
        replace: bool,
        now: Time,
    ) -> Option<Room<'_>> {
        self.max_memory().filter(|_| (from.bytes, from.slot) != (to.bytes, to.slot))?;
        let shard = self.shard_of(&from);
        let mut locked = self.lock(shard);
        let ItemValue::Shared(value) = locked.store().peek(&from, now)?.value else { return None };
        let bytes = self.value_bytes_of(value.len());
        if !self.may_copy(value.len()) {
            return None;
        }
        let pinned = self.pin(shard, &mut locked, &from);
        drop(locked);
        let target = self.shard_of(&to);
        if !replace && self.lock(target).store().peek(&to, now).is_some() {
            return None;
        }
        let reservation = self.reserve(target, bytes, 0, now);
        Some(Room { _reservation: reservation, _pinned: Some(pinned) })
    }

    /// Makes space for the result of APPEND or SETRANGE, and assembles it if it is long and needs a
    /// copy. Until then the key keeps its old value: if that were evicted to make space, only the
    /// new part would be written.
    fn change_ahead(&self, coming: Coming<'_>, op: &KeyOp<'_>) -> Option<Room<'_>> {
        let Coming { shard, key, now } = coming;
        let change = Change::of(op)?;
        let mut locked = self.lock(shard);
        let store = locked.store();
        let old = store.peek(key, now).map(|item| item.value);
        let len = change.len(old.map_or(0, ItemValue::string_len));
        if change.is_nothing() || len < SHARED_VALUE_BYTES_MIN || len > store.value_bytes_max() {
            return None;
        }
        if let (None, KeyOp::Append(value)) = (old, op) {
            drop(locked);
            return self.make_room_for_value(coming, *value);
        }
        if let (None, KeyOp::Memcached(_)) = (old, op) {
            return None;
        }
        if let Some(old) = old.filter(|old| change.is_patch_of(*old)) {
            let old_len = old.string_len();
            return self.patch_ahead(coming, locked, change, old_len);
        }
        let bytes = self.extents.value_bytes_of(len);
        if len < CHANGE_AHEAD_BYTES_MIN {
            return None;
        }
        let old = old.map(Held::of);
        let pinned = self.pin(shard, &mut locked, key);
        drop(locked);
        let new = self.put_together(len, old.as_ref(), change, now);
        let reservation = match new {
            Ok(_) => self.reserve(shard, bytes, bytes, now),
            Err(Full) => None,
        };
        prepared::keep(old, change, new);
        Some(Room { _reservation: reservation, _pinned: Some(pinned) })
    }

    /// Makes space for what a patch adds to a large string. A copy is needed only if the string has
    /// outgrown its buffer, which then doubles, or if something else refers to it.
    fn patch_ahead(
        &self,
        Coming { shard, key, now }: Coming<'_>,
        mut locked: ShardGuard<'_>,
        change: Change<'_>,
        old_len: usize,
    ) -> Option<Room<'_>> {
        let (store, len) = (locked.store(), change.len(old_len));
        let bytes = self.value_bytes_of(len);
        let growth = bytes - self.value_bytes_of(old_len);
        let needs_copy = len >= CHANGE_AHEAD_BYTES_MIN && !store.can_patch_in_place(key, len);
        if !needs_copy && (growth == 0 || self.max_memory().is_none()) {
            return None;
        }
        let old = store.peek(key, now).filter(|_| needs_copy).map(|item| Held::of(item.value));
        let pinned = self.pin(shard, &mut locked, key);
        drop(locked);
        let new = old.as_ref().map(|old| self.put_together(len, Some(old), change, now));
        let reservation = match new {
            Some(Err(Full)) => None,
            Some(Ok(_)) | None => self.reserve(shard, growth, 0, now),
        };
        if let Some(new) = new {
            prepared::keep(old, change, new);
        }
        Some(Room { _reservation: reservation, _pinned: Some(pinned) })
    }

    fn put_together(
        &self,
        len: usize,
        old: Option<&Held>,
        change: Change<'_>,
        now: Time,
    ) -> Result<Editable, Full> {
        let mut buffer = Editable::buffer(&self.extents, len).ok_or(Full)?;
        // The bytes to write arrived with the same command.
        if !self.claim(&mut buffer, len, change.bytes().len() as u64, now) {
            return Err(Full);
        }
        change.write(old.map_or(&[], Held::bytes), &mut buffer);
        Ok(Editable::of(buffer))
    }

    fn pin(&self, shard: usize, locked: &mut ShardGuard<'_>, key: &Key<'_>) -> Pinned<'_> {
        locked.store().pin(key.hash);
        Pinned { engine: self, shard, hash: key.hash }
    }
}

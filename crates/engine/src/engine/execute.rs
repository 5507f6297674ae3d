//! Executes commands on one key, using the operations of the store. Each arm calls a function in
//! the file for its family of commands.

mod change;
mod counter;
mod held;
mod memcached;
mod number;
mod object;
pub(super) mod prepared;
mod set;
mod text;
mod ttl;

pub(super) use change::Change;
pub(super) use held::Held;
pub(super) use number::parse_integer;
pub(super) use object::type_name;
pub(super) use ttl::wanted;

use super::extents::Editable;
use super::store::Origin;
use super::{Full, Item, ItemValue, Key, Store, types};
use crate::limits::STATE_STRING_BYTES_MAX;
use crabcache_protocol::command::effect::Patches;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{KeyOp, Metadata, SetCondition, Time, Value};

/// Executes `op` on `key` and writes exactly one reply.
#[inline]
pub(super) fn execute<W: ReplyWriter>(
    store: &mut Store,
    key: &Key<'_>,
    op: &KeyOp<'_>,
    now: Time,
    access: Access,
    out: &mut W,
) {
    let mut at = Target { store, key, now, access };
    match *op {
        KeyOp::Get => get(&mut at, out),
        KeyOp::Set(ref op) => set::set(&mut at, op, out),
        KeyOp::GetEx(change) => ttl::get_ex(&mut at, change, out),
        KeyOp::GetDel => set::get_del(&mut at, out),
        KeyOp::GetSet(value) => set::get_set(&mut at, value, out),
        KeyOp::SetNx(value) => set::set_nx(&mut at, value, out),
        KeyOp::Append(more) => text::append(&mut at, more, out),
        KeyOp::StrLen => text::len(&mut at, out),
        KeyOp::GetRange { start, end } => text::get_range(&mut at, start, end, out),
        KeyOp::SetRange { offset, value } => text::set_range(&mut at, offset, value, out),
        KeyOp::IncrBy(by) => counter::incr_by(&mut at, by, out),
        KeyOp::IncrByFloat(by) => counter::incr_by_float(&mut at, by, out),
        KeyOp::Delete => out.integer(at.remove().into()),
        KeyOp::Exists => out.integer(at.peek().is_some().into()),
        KeyOp::Touch => out.integer(at.touch().into()),
        KeyOp::Type => object::kind(&at, out),
        KeyOp::Expire { at: time, condition } => ttl::expire(&mut at, time, condition, out),
        KeyOp::Ttl { absolute, millis } => ttl::ttl(&at, absolute, millis, out),
        KeyOp::Persist => ttl::persist(&mut at, out),
        KeyOp::ObjectEncoding => object::encoding(&at, out),
        KeyOp::ObjectFreq => object::freq(&at, out),
        KeyOp::ObjectIdleTime => object::idle_time(&at, out),
        KeyOp::ObjectRefCount => object::ref_count(&at, out),
        KeyOp::MemoryUsage => object::memory_usage(&at, out),
        KeyOp::Typed(ref op) => types::execute(&mut at, op, out),
        KeyOp::Memcached(ref op) => memcached::execute(&mut at, op, out),
    }
}

/// Like [`execute`], for the loop over a batch. GET and SET are always inlined here. Otherwise that
/// depends on which modules share a codegen unit, and they can take 8 % more instructions.
#[inline(always)]
pub(super) fn execute_in_batch<W: ReplyWriter>(
    store: &mut Store,
    key: &Key<'_>,
    op: &KeyOp<'_>,
    now: Time,
    out: &mut W,
) {
    let access = Access::Counted;
    match op {
        KeyOp::Get => get(&mut Target { store, key, now, access }, out),
        KeyOp::Set(op) => set::set(&mut Target { store, key, now, access }, op, out),
        _ => execute(store, key, op, now, access, out),
    }
}

/// Whether a command counts as an access to its items for the eviction policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Accesses are counted.
    Counted,
    /// Accesses are not counted, because the client used CLIENT NO-TOUCH.
    Untouched,
}

/// A key in its store at a point in time, on which commands operate.
pub(super) struct Target<'a> {
    pub(super) store: &'a mut Store,
    pub(super) key: &'a Key<'a>,
    pub(super) now: Time,
    pub(super) access: Access,
}

impl Target<'_> {
    /// Reads the item, counting a hit or a miss, and an access.
    #[inline(always)]
    pub(super) fn get(&mut self) -> Option<Item<'_>> {
        match self.access {
            Access::Counted => self.store.get(self.key, self.now),
            Access::Untouched => self.store.get_untouched(self.key, self.now),
        }
    }

    /// Whether the item exists. Always counts an access, which is the purpose of TOUCH.
    pub(super) fn touch(&mut self) -> bool {
        self.store.get(self.key, self.now).is_some()
    }

    /// Counts an access but no hit, for a write that leaves the value as it is. A key that is kept
    /// alive by EXPIRE, or held as a lock, is in use.
    pub(super) fn count_access(&mut self) {
        if self.access == Access::Counted {
            self.store.touch_key(self.key);
        }
    }

    /// Reads the item without counting anything: for writers, whose write is the access, and for
    /// EXISTS, TTL, TYPE and OBJECT, which must not count as one.
    #[inline]
    pub(super) fn peek(&self) -> Option<Item<'_>> {
        self.store.peek(self.key, self.now)
    }

    /// Stores a value, or deletes the key if the deadline has passed.
    #[inline(always)]
    pub(super) fn put(&mut self, value: Value<'_>, deadline: Option<Time>) -> Result<(), Full> {
        if self.access == Access::Counted && deadline.is_none_or(|d| d > self.now) {
            return self.store.set_string(self.key, value, (deadline, false), None, self.now);
        }
        self.put_as(value, deadline, false)
    }

    /// Like [`Target::put`]; `edited` means that the value results from changing a part of another
    /// one.
    #[inline]
    pub(super) fn put_as(
        &mut self,
        value: Value<'_>,
        deadline: Option<Time>,
        edited: bool,
    ) -> Result<(), Full> {
        let (key, now) = (self.key, self.now);
        if deadline.is_some_and(|d| d <= self.now) {
            self.store.remove(self.key, self.now);
            return Ok(());
        }
        match self.access {
            Access::Counted => self.store.set_as(key, value, deadline, edited, now),
            Access::Untouched => {
                self.store.untouched(|store| store.set_as(key, value, deadline, edited, now))
            }
        }
    }

    /// Like [`Target::put_as`], with metadata.
    #[inline]
    pub(super) fn put_with(
        &mut self,
        value: Value<'_>,
        deadline: Option<Time>,
        edited: bool,
        metadata: &Metadata,
    ) -> Result<(), Full> {
        let Target { key, now, .. } = *self;
        if metadata.stored().is_none() || deadline.is_some_and(|d| d <= now) {
            return self.put_as(value, deadline, edited);
        }
        self.write(|store| store.set_with(key, value, (deadline, edited), metadata, now))
    }

    /// Like [`Target::put`], for a lock or counter. A short one gets [`Metadata::STATE`].
    #[inline]
    pub(super) fn put_state(
        &mut self,
        value: Value<'_>,
        deadline: Option<Time>,
    ) -> Result<(), Full> {
        match value.bytes().len() <= STATE_STRING_BYTES_MAX {
            true => self.put_with(value, deadline, false, &Metadata::STATE),
            false => self.put(value, deadline),
        }
    }

    /// Like [`Target::put`], for a write whose condition holds or that reads the old value. NX
    /// takes a lock, and the others renew one if the key is a lock or counter.
    pub(super) fn put_after_look(
        &mut self,
        value: Value<'_>,
        deadline: Option<Time>,
        condition: SetCondition,
    ) -> Result<(), Full> {
        let is_state = condition == SetCondition::IfAbsent
            || self.store.find_metadata(self.key) == Metadata::STATE && self.peek().is_some();
        if is_state { self.put_state(value, deadline) } else { self.put(value, deadline) }
    }

    /// The metadata of an item that was just found.
    #[inline]
    pub(super) fn metadata(&self) -> Metadata {
        self.store.metadata(self.key)
    }

    /// Stores the value of another key, of any type.
    pub(super) fn put_held(
        &mut self,
        held: &Held,
        origin: Origin<'_>,
        deadline: Option<Time>,
        (edited, metadata): (bool, Metadata),
    ) -> Result<(), Full> {
        let Target { key, now, .. } = *self;
        match held {
            // Groups are recovered and replicated apart, so no record refers to another group.
            Held::Small(_) | Held::Shared(_)
                if self.store.may_shorten(held.bytes().len())
                    && origin.key.group() == key.group() =>
            {
                let marks = (deadline, edited, metadata);
                self.write(|store| store.set_from(origin, key, held.value(), marks, now))
            }
            Held::Small(_) | Held::Shared(_) => {
                self.put_with(held.value(), deadline, edited, &metadata)
            }
            Held::Elements(all) => {
                self.store.put_collection_from(Some(origin), key, all.clone(), deadline, now)
            }
        }
    }

    /// Replaces the key's string by one that differs in a few places, and keeps the deadline.
    pub(super) fn put_similar(&mut self, value: &[u8]) -> Result<(), Full> {
        let Target { key, now, .. } = *self;
        self.write(|store| store.set_similar(key, value, now))
    }

    /// Calls `write`, which counts as an access unless the client has turned that off.
    fn write<T>(&mut self, write: impl FnOnce(&mut Store) -> T) -> T {
        match self.access {
            Access::Counted => write(self.store),
            Access::Untouched => self.store.untouched(write),
        }
    }

    /// Stores a value that is removed from another key, and therefore needs no additional space.
    pub(super) fn move_in(
        &mut self,
        value: &Held,
        origin: Origin<'_>,
        deadline: Option<Time>,
        marks: (bool, Metadata),
    ) -> Result<(), Full> {
        let Target { key, now, access, .. } = *self;
        self.store.moving_in(|store| {
            Target { store, key, now, access }.put_held(value, origin, deadline, marks)
        })
    }

    /// Writes bytes at offsets of the key's string, whose type was checked, or of a new one.
    pub(super) fn patch<'b>(
        &mut self,
        patches: impl IntoIterator<Item = (usize, &'b [u8])>,
    ) -> Result<(), Full> {
        self.patch_with(patches, None)
    }

    /// Like [`Target::patch`]. `patched` is the result for a large string, if the caller has it.
    fn patch_with<'b>(
        &mut self,
        patches: impl IntoIterator<Item = (usize, &'b [u8])>,
        patched: Option<Editable>,
    ) -> Result<(), Full> {
        let mut buffer = Vec::new();
        let patches = Patches::new(patches, &mut buffer);
        let Target { key, now, .. } = *self;
        match self.peek() {
            None => self.store.set_patched(key, Vec::new(), patches, (None, Metadata::NONE), now),
            Some(_) => self.write(|store| store.patch_with(key, patches, patched, now)),
        }
    }

    /// Whether the value results from changing a part of another one.
    pub(super) fn is_edited(&self) -> bool {
        self.store.is_edited(self.key)
    }

    /// What goes along with the value to another key: whether it is edited, and some metadata.
    pub(super) fn marks(&self) -> (bool, Metadata) {
        (self.is_edited(), self.store.find_metadata(self.key).after_move())
    }

    /// Removes the item and returns whether it existed.
    #[inline]
    pub(super) fn remove(&mut self) -> bool {
        self.store.remove(self.key, self.now)
    }

    /// Changes the deadline of an existing item, or deletes the item if the deadline has passed.
    pub(super) fn set_deadline(&mut self, deadline: Option<Time>) -> Result<(), Full> {
        if deadline.is_some_and(|d| d <= self.now) {
            self.store.remove(self.key, self.now);
            return Ok(());
        }
        self.store.set_deadline(self.key, deadline, self.now).map(|_| ())
    }
}

#[inline(always)]
fn get<W: ReplyWriter>(at: &mut Target<'_>, out: &mut W) {
    match at.get() {
        Some(item) => write_value(item.value, out),
        None => out.null(),
    }
}

/// Writes a value as a reply: small ones are copied, large ones sent by reference.
#[inline]
pub(super) fn write_value<W: ReplyWriter>(value: ItemValue<'_>, out: &mut W) {
    match value {
        ItemValue::Inline(bytes) => out.bulk(bytes),
        ItemValue::Shared(bytes) => out.bulk_shared(bytes),
        ItemValue::Compressed(value) => write_compressed(value, out),
        ItemValue::Elements(_) => out.error(errors::WRONG_TYPE),
    }
}

#[cold]
#[inline(never)]
fn write_compressed<W: ReplyWriter>(value: super::Compressed<'_>, out: &mut W) {
    out.bulk(&value.unpack());
}

/// Replies OK, or an error if memory is full.
#[inline]
fn write_done<W: ReplyWriter>(done: Result<(), Full>, at: &Target<'_>, out: &mut W) {
    match done {
        Ok(()) => out.simple("OK"),
        Err(Full) => out.error(at.store.out_of_memory()),
    }
}

/// Replies a number, or an error if memory is full.
#[inline]
fn write_count<W: ReplyWriter>(done: Result<(), Full>, count: i64, at: &Target<'_>, out: &mut W) {
    match done {
        Ok(()) => out.integer(count),
        Err(Full) => out.error(at.store.out_of_memory()),
    }
}

//! Values outside of the store: old ones that are kept during a write, and new ones being
//! assembled. Small ones use a buffer of the thread, so that they need no allocation.

use super::super::{Engine, Full, ItemValue, Store};
use super::change::Change;
use super::write_value;
use crate::limits::SCRATCH_BYTES_MAX;
use bytes::Bytes;
use crabcache_protocol::command::Value;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
use std::cell::Cell;
use values::Collection;

/// A value outside of the store.
pub(in crate::engine) enum Held {
    /// A value in the thread's buffer.
    Small(Scratch),
    /// A value with a buffer of its own.
    Shared(Bytes),
    /// A collection.
    Elements(Collection),
}

impl Held {
    /// Keeps a value while its store is changed: small ones are copied, large ones referenced.
    pub(in crate::engine) fn of(value: ItemValue<'_>) -> Held {
        match value {
            ItemValue::Inline(bytes) => Held::small(|buffer| buffer.extend_from_slice(bytes)),
            ItemValue::Compressed(value) => Held::Small(Scratch(value.unpack())),
            ItemValue::Shared(bytes) => Held::Shared(bytes.clone()),
            ItemValue::Elements(view) => Held::Elements(Collection::of(view)),
        }
    }

    /// Assembles the value that a change creates.
    ///
    /// # Errors
    /// [`Full`] when the system has no memory for it.
    pub(super) fn changed(store: &Store, old: &[u8], change: Change<'_>) -> Result<Held, Full> {
        let len = change.len(old.len());
        if len < SHARED_VALUE_BYTES_MIN {
            return Ok(Held::small(|buffer| {
                buffer.resize(len, 0);
                change.write(old, buffer);
            }));
        }
        let mut buffer = store.buffer(len)?;
        change.write(old, &mut buffer);
        Ok(Held::Shared(buffer.freeze()))
    }

    /// Assembles a string of `len` bytes, all of which `fill` must overwrite. A large one is stored
    /// without another copy.
    ///
    /// # Errors
    /// [`Full`] when the system has no memory for it.
    pub(in crate::engine) fn filled(
        engine: &Engine,
        len: usize,
        fill: impl FnOnce(&mut [u8]),
    ) -> Result<Held, Full> {
        if len >= SHARED_VALUE_BYTES_MIN {
            return engine.extents.filled(len, fill).map(Held::Shared).ok_or(Full);
        }
        Ok(Held::small(|buffer| {
            buffer.resize(len, 0);
            fill(buffer);
        }))
    }

    /// Assembles a small value; `fill` appends it to an empty buffer.
    pub(in crate::engine) fn small(fill: impl FnOnce(&mut Vec<u8>)) -> Held {
        let mut scratch = Scratch::take();
        fill(&mut scratch.0);
        Held::Small(scratch)
    }

    /// Its bytes.
    pub(in crate::engine) fn bytes(&self) -> &[u8] {
        match self {
            Held::Small(scratch) => &scratch.0,
            Held::Shared(bytes) => bytes,
            Held::Elements(_) => &[],
        }
    }

    /// Whether it is a large string or a large collection.
    pub(in crate::engine) fn is_large(&self) -> bool {
        matches!(self, Held::Shared(_) | Held::Elements(Collection::Large(_)))
    }

    /// The value in the form that the store accepts.
    pub(in crate::engine) fn value(&self) -> Value<'_> {
        match self {
            Held::Small(scratch) => Value::Slice(&scratch.0),
            Held::Shared(bytes) => Value::Shared(bytes),
            Held::Elements(_) => Value::Slice(&[]),
        }
    }

    /// Writes the value as a reply.
    pub(in crate::engine) fn write<W: ReplyWriter>(&self, out: &mut W) {
        match self {
            Held::Small(scratch) => write_value(ItemValue::Inline(&scratch.0), out),
            Held::Shared(bytes) => write_value(ItemValue::Shared(bytes), out),
            Held::Elements(all) => write_value(ItemValue::Elements(all.view()), out),
        }
    }
}

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The thread's buffer, which is returned on drop. If it is already in use, a new one is allocated.
pub(in crate::engine) struct Scratch(Vec<u8>);

impl Scratch {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    fn take() -> Scratch {
        Scratch(SCRATCH.try_with(Cell::take).unwrap_or_default())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.0.capacity() > SCRATCH_BYTES_MAX {
            return;
        }
        self.0.clear();
        let buffer = std::mem::take(&mut self.0);
        // An ending thread no longer has a buffer.
        let _ = SCRATCH.try_with(|cell| cell.set(buffer));
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, Held};
    use crate::engine::{Engine, EngineOptions};
    use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

    #[test]
    fn two_at_once_do_not_disturb_each_other() {
        let a = Held::small(|b| b.push(b'a'));
        let b = Held::small(|b| b.push(b'b'));
        assert_eq!((a.bytes(), b.bytes()), (&b"a"[..], &b"b"[..]));
        drop(a);
        let c = Held::small(|_| ());
        assert_eq!((b.bytes(), c.bytes()), (&b"b"[..], &b""[..]));
    }

    #[test]
    fn large_ones_are_shared() {
        let engine = Engine::new(&EngineOptions::default());
        let mut shard = engine.lock(0);
        for (len, shared) in [(SHARED_VALUE_BYTES_MIN - 1, false), (SHARED_VALUE_BYTES_MIN, true)] {
            let change = Change::set_range(len as u64 - 1, b"c");
            let held = Held::changed(shard.store(), b"ab", change).expect("memory");
            assert_eq!(matches!(held, Held::Shared(_)), shared);
            assert_eq!((held.bytes().len(), &held.bytes()[..3]), (len, &b"ab\0"[..]));
            assert_eq!(held.bytes()[len - 2..], *b"\0c");
        }
    }
}

//! Large values: reference-counted buffers outside of the segments. Knows no keys.

use crate::engine::extents::{Editable, Extents};
use bytes::Bytes;
use crabcache_protocol::command::effect::Patches;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The large values of a shard by ID.
#[derive(Debug)]
pub(super) struct Bigs {
    list: Vec<Option<Bytes>>,
    free: Vec<u32>,
    /// Size of all values in whole pages.
    bytes: u64,
    /// The buffers of values that were patched.
    editable: BTreeMap<u32, Editable>,
    /// Size of removed values that were not collected for dropping yet.
    leaving: u64,
    extents: Arc<Extents>,
}

impl Bigs {
    pub(super) fn new(extents: Arc<Extents>) -> Bigs {
        let (list, free, editable) = Default::default();
        Bigs { list, free, bytes: 0, editable, leaving: 0, extents }
    }

    /// Memory used by the values, in whole pages.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Memory needed by a value of this length.
    pub(super) fn bytes_of(&self, len: usize) -> u64 {
        self.extents.value_bytes_of(len)
    }

    /// Stores a value from the node's extents and returns its ID.
    pub(super) fn insert(&mut self, value: Bytes) -> u32 {
        let bytes = self.bytes_of(value.len());
        self.extents.keep(bytes);
        self.bytes += bytes;
        match self.free.pop() {
            Some(id) => {
                self.list[id as usize] = Some(value);
                id
            }
            None => {
                self.list.push(Some(value));
                self.list.len() as u32 - 1
            }
        }
    }

    /// The value with this ID.
    pub(super) fn get(&self, id: u32) -> &Bytes {
        match &self.list[id as usize] {
            Some(bytes) => bytes,
            None => unreachable!("a big value that is not there"),
        }
    }

    /// Whether a value can be patched and grow to `len` bytes without being copied.
    pub(super) fn can_patch_in_place(&mut self, id: u32, len: usize) -> bool {
        let both = self.editable.get_mut(&id).zip(self.list[id as usize].as_mut());
        both.is_some_and(|(buffer, value)| buffer.can_edit(value, len))
    }

    /// Patches a value in place. It is copied the first time, and if anything else refers to it;
    /// the old value is then added to `garbage`. `patched` is that copy, if the caller has made it.
    /// `None` if the system has no address space left.
    pub(super) fn patch(
        &mut self,
        id: u32,
        (patches, patched): (Patches<'_>, Option<Editable>),
        garbage: &mut Vec<Bytes>,
    ) -> Option<()> {
        let value = self.list[id as usize].as_mut()?;
        let before = self.extents.value_bytes_of(value.len());
        let len = value.len().max(patches.end());
        let write = |bytes: &mut [u8]| patches.write(bytes);
        let own = self.editable.get_mut(&id).filter(|_| patched.is_none());
        if !own.is_some_and(|buffer| buffer.edit(value, len, write)) {
            let buffer = patched.or_else(|| Editable::new(&self.extents, value, len, write))?;
            garbage.push(std::mem::replace(value, buffer.value()));
            self.editable.insert(id, buffer);
        }
        let after = self.bytes_of(len);
        if after > before {
            self.extents.keep(after - before);
            self.bytes += after - before;
        }
        Some(())
    }

    /// Size of the values removed since the last call, in whole pages.
    pub(super) fn take_leaving(&mut self) -> u64 {
        std::mem::take(&mut self.leaving)
    }

    /// Removes and returns all values.
    pub(super) fn take_all(&mut self) -> Vec<Bytes> {
        self.extents.let_go(self.bytes);
        self.leaving += self.bytes;
        self.bytes = 0;
        self.editable.clear();
        self.free.clear();
        std::mem::take(&mut self.list).into_iter().flatten().collect()
    }

    /// Removes a value, to be dropped without a lock.
    pub(super) fn remove(&mut self, id: u32) -> Option<Bytes> {
        let value = self.list[id as usize].take()?;
        let bytes = self.bytes_of(value.len());
        self.extents.let_go(bytes);
        self.leaving += bytes;
        self.bytes -= bytes;
        self.editable.remove(&id);
        self.free.push(id);
        Some(value)
    }
}

impl Drop for Bigs {
    fn drop(&mut self) {
        self.extents.let_go(self.bytes);
        self.extents.freed(self.bytes + self.leaving);
    }
}

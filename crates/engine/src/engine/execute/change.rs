//! Computes the values that APPEND and SETRANGE create. Pure.

use crate::engine::ItemValue;
use crate::limits::commands::PATCH_PART;
use crabcache_protocol::command::KeyOp;
use crabcache_protocol::command::memcached::{MemcachedOp, Verb};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

/// A change of a part of a value.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Change<'a> {
    /// Offset of the change; `None`: at the end.
    at: Option<u64>,
    bytes: &'a [u8],
}

impl<'a> Change<'a> {
    /// The change that a command makes, if it is one of these.
    pub(in crate::engine) fn of(op: &KeyOp<'a>) -> Option<Change<'a>> {
        if let KeyOp::Append(more)
        | KeyOp::Memcached(MemcachedOp { verb: Verb::Append, value: more, .. }) = *op
        {
            Some(Change::append(more.bytes()))
        } else if let KeyOp::SetRange { offset, value } = *op {
            Some(Change::set_range(offset, value))
        } else {
            None
        }
    }

    pub(super) fn append(bytes: &'a [u8]) -> Change<'a> {
        Change { at: None, bytes }
    }

    pub(super) fn set_range(at: u64, bytes: &'a [u8]) -> Change<'a> {
        Change { at: Some(at), bytes }
    }

    /// The bytes to write.
    pub(in crate::engine) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Whether the change has no effect.
    pub(in crate::engine) fn is_nothing(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Length of the new value for an old one of `len` bytes.
    pub(in crate::engine) fn len(&self, len: usize) -> usize {
        let end = self.offset(len).saturating_add(self.bytes.len() as u64);
        len.max(usize::try_from(end).unwrap_or(usize::MAX))
    }

    /// Whether the change is applied and logged as a patch of `old`, instead of as a new value.
    pub(in crate::engine) fn is_patch_of(&self, old: ItemValue<'_>) -> bool {
        let len = old.string_len();
        let is_large = matches!(old, ItemValue::Shared(_));
        self.bytes.len() <= len / PATCH_PART && (is_large || self.len(len) < SHARED_VALUE_BYTES_MIN)
    }

    /// Where the change begins in a value of `len` bytes.
    pub(super) fn offset(&self, len: usize) -> u64 {
        self.at.unwrap_or(len as u64)
    }

    /// Writes the new value to a zeroed buffer of [`Change::len`] bytes.
    pub(in crate::engine) fn write(&self, old: &[u8], new: &mut [u8]) {
        let at = usize::try_from(self.offset(old.len())).unwrap_or(usize::MAX);
        let end = at.saturating_add(self.bytes.len());
        let head = &old[..at.min(old.len())];
        new[..head.len()].copy_from_slice(head);
        new[at..end].copy_from_slice(self.bytes);
        if let Some(tail) = old.get(end..) {
            new[end..].copy_from_slice(tail);
        }
    }

    /// Distinguishes this change from those of other commands.
    pub(super) fn identity(&self) -> (Option<u64>, *const [u8]) {
        (self.at, self.bytes)
    }
}

//! Bounds the replies that can contain one stored value any number of times.
//!
//! A command that cannot write such a reply in steps passes its values to [`Repeats`] before it
//! writes or changes anything. The first occurrence of a value is free, so that only a reply which
//! is much larger than its data is refused.

use crate::limits::commands::{
    REPEATED_BYTES_PER_ITEM, REPEATED_UNCHECKED_BYTES, REPEATED_VALUE_OVERHEAD_BYTES,
};
use crabcache_protocol::command::reply::ReplyWriter;
use std::collections::HashSet;

/// A reply repeats more bytes than there is memory for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TooManyRepeats;

/// The budget of one reply for repeated values.
pub(super) struct Repeats {
    unchecked_bytes: usize,
    left_bytes: usize,
    /// Addresses of the values so far. They identify a value while its shard is locked.
    seen: Option<HashSet<usize>>,
}

impl Repeats {
    /// The memory that it takes for each value.
    pub(super) const VALUE_BYTES: usize = 24;

    /// The budget of a reply to `out`, for a command that processes `items` arguments or elements.
    pub(super) fn of_reply(out: &dyn ReplyWriter, items: usize) -> Repeats {
        Repeats::new(out.repeated_bytes_max(), items)
    }

    /// Like [`Repeats::of_reply`], with a limit of `bytes`.
    pub(super) fn new(bytes: usize, items: usize) -> Repeats {
        let left_bytes = bytes.saturating_add(items.saturating_mul(REPEATED_BYTES_PER_ITEM));
        Repeats { unchecked_bytes: REPEATED_UNCHECKED_BYTES, left_bytes, seen: None }
    }

    /// Counts a value, which must be borrowed from the store. A null counts as an empty value.
    pub(super) fn add(&mut self, value: &[u8]) -> Result<(), TooManyRepeats> {
        self.add_at(value.as_ptr().addr(), value.len())
    }

    /// Like [`Repeats::add`], for the value of this length at an address in the store.
    pub(super) fn add_at(&mut self, address: usize, len: usize) -> Result<(), TooManyRepeats> {
        let bytes = len + REPEATED_VALUE_OVERHEAD_BYTES;
        if let Some(left) = self.unchecked_bytes.checked_sub(bytes) {
            self.unchecked_bytes = left;
        } else if !self.seen.get_or_insert_default().insert(address) {
            self.left_bytes = self.left_bytes.checked_sub(bytes).ok_or(TooManyRepeats)?;
        }
        Ok(())
    }

    /// Counts all values of a reply, and stops at the first one that exceeds the budget.
    pub(super) fn check<'v>(
        mut self,
        mut values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<(), TooManyRepeats> {
        values.try_for_each(|value| self.add(value))
    }
}

//! Assembles the new value of a large item before its shard is locked, since copying takes long. If
//! the old value has changed by the time the command is executed, the work is repeated under the
//! lock.

use super::Held;
use super::change::Change;
use crate::engine::extents::Editable;
use crate::engine::{Full, ItemValue};
use std::cell::Cell;

/// The value that a thread has assembled for its next command.
struct Prepared {
    /// The old value. Holding it ensures that no other value can get the same address.
    old: Option<Held>,
    at: Option<u64>,
    bytes: *const [u8],
    new: Result<Editable, Full>,
}

thread_local! {
    static PREPARED: Cell<Option<Prepared>> = const { Cell::new(None) };
}

/// Keeps `new`, the result of applying `change` to `old`.
pub(in crate::engine) fn keep(old: Option<Held>, change: Change<'_>, new: Result<Editable, Full>) {
    let (at, bytes) = change.identity();
    // An ending thread prepares nothing.
    let _ = PREPARED.try_with(|cell| cell.set(Some(Prepared { old, at, bytes, new })));
}

/// Returns the prepared result of applying `change` to `old`, if this is what was kept.
pub(super) fn take(
    old: Option<ItemValue<'_>>,
    change: Change<'_>,
) -> Option<Result<Editable, Full>> {
    let prepared = PREPARED.try_with(Cell::take).ok()??;
    let same = match (&prepared.old, old) {
        (None, None) => true,
        (Some(Held::Shared(old)), Some(ItemValue::Shared(now))) => std::ptr::eq(&**old, &**now),
        (Some(Held::Small(old)), Some(now @ (ItemValue::Inline(_) | ItemValue::Compressed(_)))) => {
            *old.bytes() == *now.bytes()
        }
        (None | Some(Held::Small(_) | Held::Shared(_) | Held::Elements(_)), _) => false,
    };
    let (at, bytes) = change.identity();
    let same = same && prepared.at == at && std::ptr::eq(prepared.bytes, bytes);
    same.then_some(prepared.new)
}

/// Drops the prepared value.
pub(in crate::engine) fn forget() {
    let _ = PREPARED.try_with(Cell::take);
}

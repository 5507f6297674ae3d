//! Classes of items by their time to live. Contains numbers only.

use crabcache_protocol::command::Time;

/// A class of items with similar time to live. Class 0 has no deadline, class 1 up to 1.024
/// seconds, and each further class doubles the range.
pub(super) type Class = u8;
/// Number of classes; the last one has no upper bound.
pub(super) const CLASSES: usize = 40;

/// The class of an item with this deadline.
#[inline]
pub(super) fn class_of(deadline: Option<Time>, now: Time) -> Class {
    match deadline {
        None => 0,
        Some(d) => {
            let left = d.0.saturating_sub(now.0) >> 10;
            (65 - left.leading_zeros()).min(CLASSES as u32 - 1) as Class
        }
    }
}

/// Width of a class in milliseconds, which is half of what its bins span.
#[inline]
pub(super) fn class_ms(class: Class) -> u64 {
    1 << (u32::from(class.max(1)) + 8)
}

/// Shortest time to live in a class, in milliseconds.
pub(super) fn class_from_ms(class: Class) -> u64 {
    if class <= 1 { 0 } else { class_ms(class) }
}

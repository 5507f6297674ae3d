//! The memory of replies with elements: what a reply that is written at once must reserve, and how
//! a huge element is sent without a copy.

use super::Done;
use super::selection::Extent;
use crate::engine::execute::Target;
use crate::limits::commands::LENT_ELEMENT_BYTES_MIN;
use bytes::Bytes;
use crabcache_protocol::command::reply::{Buffering, ReplyWriter};
use values::{Large, View};

/// What these values take in a reply, each with `more` bytes of numbers beside it.
#[inline]
pub(super) fn reply_bytes<'v>(values: impl Iterator<Item = &'v [u8]>, more: usize) -> usize {
    Extent::of(values).reply_bytes(more)
}

/// Whether a value is too long to be copied without a reservation.
#[inline]
pub(super) fn is_huge(value: &[u8]) -> bool {
    value.len() >= LENT_ELEMENT_BYTES_MIN
}

/// Whether a value is sent by reference. A reply that cannot pause is not, because it could keep
/// any number of versions of a collection.
#[inline]
pub(super) fn is_lent(value: &[u8], out: &dyn ReplyWriter) -> bool {
    is_huge(value) && out.buffering() == Buffering::Steps
}

/// A part of a clone of a collection, which it keeps.
pub(super) fn lend<T: Send + 'static>(
    owner: T,
    part: impl Fn(&T) -> &[u8] + Send + 'static,
) -> Bytes {
    struct Part<T, F>(T, F);
    impl<T, F: Fn(&T) -> &[u8]> AsRef<[u8]> for Part<T, F> {
        fn as_ref(&self) -> &[u8] {
            self.1(&self.0)
        }
    }
    Bytes::from_owner(Part(owner, part))
}

/// Writes a huge value of the key's collection as the whole reply.
#[cold]
pub(super) fn write_huge(
    at: &Target<'_>,
    find: impl Fn(&Large) -> &[u8] + Send + 'static,
    out: &mut dyn ReplyWriter,
) -> Done {
    let large = at.peek().and_then(|item| item.value.elements()).and_then(View::as_large);
    let large = large.expect("a huge value is in a large collection");
    let value = find(large);
    if is_lent(value, out) {
        out.bulk_shared(&lend(large.clone(), find));
    } else {
        let _working = at.reserve(value.len())?;
        out.bulk(value);
    }
    Ok(())
}

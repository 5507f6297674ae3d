//! Large values that change in place while no reply, log or other key refers to them.

use super::{BigBuffer, Extents, Frozen};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A value may become this many times longer before it is copied again.
const GROWTH_FACTOR: usize = 2;

/// The buffer of such a value. `Bytes` alone cannot tell whether it is the only reference.
#[derive(Debug)]
pub(in crate::engine) struct Editable(Arc<Frozen>);

impl Editable {
    /// A copy of `old`, filled with zeros up to `len` bytes and changed by `write`; `None` if the
    /// system has no address space left.
    pub(in crate::engine) fn new(
        extents: &Arc<Extents>,
        old: &[u8],
        len: usize,
        write: impl FnOnce(&mut [u8]),
    ) -> Option<Editable> {
        let mut buffer = Editable::buffer(extents, len)?;
        buffer[..old.len()].copy_from_slice(old);
        write(&mut buffer);
        Some(Editable::of(buffer))
    }

    /// Allocates a buffer of `len` bytes, with address space to grow into.
    pub(in crate::engine) fn buffer(extents: &Arc<Extents>, len: usize) -> Option<BigBuffer> {
        let mut buffer = extents.allocate(0, len.checked_mul(GROWTH_FACTOR)?)?;
        buffer.extend_with_zeros(len);
        Some(buffer)
    }

    /// Converts a filled buffer into a value.
    pub(in crate::engine) fn of(buffer: BigBuffer) -> Editable {
        Editable(Arc::new(buffer.frozen()))
    }

    /// Whether [`Editable::edit`] would succeed now.
    pub(in crate::engine) fn can_edit(&mut self, value: &mut Bytes, len: usize) -> bool {
        len <= self.0.0.capacity && self.edit(value, 0, |_| ())
    }

    /// A reference to the value.
    pub(in crate::engine) fn value(&self) -> Bytes {
        Bytes::from_owner(Editable(self.0.clone()))
    }

    /// Extends the value to `len` bytes and lets `write` change it. Returns false without a change
    /// if it does not fit, or if `value` is not the only reference.
    pub(in crate::engine) fn edit(
        &mut self,
        value: &mut Bytes,
        len: usize,
        write: impl FnOnce(&mut [u8]),
    ) -> bool {
        *value = Bytes::new();
        let frozen = Arc::get_mut(&mut self.0).filter(|frozen| len <= frozen.0.capacity);
        let is_edited = frozen.is_some();
        if let Some(Frozen(buffer)) = frozen {
            if len > buffer.len {
                let extents = &buffer.extents;
                let more = extents.value_bytes_of(len) - extents.value_bytes_of(buffer.len);
                if more > 0 {
                    extents.value_bytes.fetch_add(more, Ordering::Relaxed);
                }
                buffer.extend_with_zeros(len);
            }
            write(buffer);
        }
        *value = self.value();
        is_edited
    }
}

impl AsRef<[u8]> for Editable {
    fn as_ref(&self) -> &[u8] {
        &self.0.0
    }
}

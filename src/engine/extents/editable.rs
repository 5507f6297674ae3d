//! Large values that change in place while no reply, log or other key refers to them.

use super::{Extents, Frozen};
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
        let mut buffer = extents.buffer(len.checked_mul(GROWTH_FACTOR)?)?;
        buffer.len = len;
        buffer[..old.len()].copy_from_slice(old);
        write(&mut buffer);
        Some(Editable(Arc::new(buffer.frozen())))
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
                extents.value_bytes.fetch_add(more, Ordering::Relaxed);
                buffer.len = len;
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

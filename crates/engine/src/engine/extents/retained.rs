//! Pages that stay resident after their buffer is dropped, so that the next large value needs no
//! page faults. They contain old bytes, and can be returned to the system at any time.

use super::free::FreeExtents;
use super::{BigBuffer, Extents, Inner, discard};
use crate::limits::RETAINED_BYTES_MAX;
use std::collections::BTreeMap;
use std::ptr::NonNull;
use std::sync::atomic::Ordering::Relaxed;

/// The addresses of the retained pages.
#[derive(Debug, Default)]
pub(super) struct Retained {
    free: FreeExtents,
    /// For each reused buffer, its end address and the address at which its unused pages begin.
    /// Those pages count as retained until the value is received or grows into them.
    tails: BTreeMap<usize, usize>,
}

impl Extents {
    /// Size of the retained pages.
    #[inline]
    pub(in crate::engine) fn retained_bytes(&self) -> u64 {
        self.retained_bytes.load(Relaxed)
    }

    /// Returns all retained pages to the system.
    #[cold]
    pub(in crate::engine) fn release_retained(&self) {
        let mut inner = self.inner.lock();
        let Retained { free, tails } = std::mem::take(&mut inner.retained);
        self.retained_bytes.store(0, Relaxed);
        for (end, at) in tails.into_iter().filter(|(end, at)| at < end) {
            // SAFETY: the buffer uses these pages only after `occupy`, which needs the lock.
            unsafe { discard(inner.pointer(at), end - at) };
        }
        let ranges = Vec::from_iter(free.ranges().map(|(at, bytes)| (inner.pointer(at), bytes)));
        drop(inner);
        ranges.into_iter().for_each(|(start, bytes)| self.release(start, bytes));
    }

    /// Takes `bytes` of addresses whose pages stay retained until they are occupied.
    pub(super) fn reuse(&self, bytes: usize) -> Option<NonNull<u8>> {
        let mut inner = self.inner.lock();
        let at = inner.retained.free.take(bytes)?;
        inner.retained.tails.insert(at + bytes, at);
        Some(inner.pointer(at))
    }

    /// Retains the pages of a dropped buffer, unless there would be too many.
    pub(super) fn retain(&self, at: usize, bytes: usize) -> bool {
        let Inner { mappings, retained, .. } = &mut *self.inner.lock();
        let tail = retained.tails.remove(&(at + bytes)).map_or(0, |from| at + bytes - from);
        let others = self.retained_bytes() - tail as u64;
        let fits = others + bytes as u64 <= RETAINED_BYTES_MAX as u64;
        if fits {
            retained.free.give(at, bytes, |seam| mappings.contains_key(&seam));
        }
        self.retained_bytes.store(if fits { others + bytes as u64 } else { others }, Relaxed);
        fits
    }
}

impl BigBuffer {
    /// Makes the pages of the first `len` bytes the buffer's own. It must precede their first use.
    pub(super) fn occupy(&self, len: usize) {
        if !self.is_reused {
            return;
        }
        let (extents, start) = (&self.extents, self.start.addr().get());
        let end_of = |len: usize| start + extents.value_bytes_of(len.min(self.capacity)) as usize;
        let mut inner = extents.inner.lock();
        if let Some(from) = inner.retained.tails.get_mut(&end_of(self.capacity)) {
            let bytes = end_of(len).saturating_sub(*from);
            *from += bytes;
            extents.retained_bytes.fetch_sub(bytes as u64, Relaxed);
        }
    }
}

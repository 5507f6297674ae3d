//! Makes the general allocator, mimalloc, return unused memory to the system.

use crate::limits::{DISCARDED_BLOCK_BYTES_MIN, DISCARDED_BLOCK_PART};
use libmimalloc_sys::{mi_malloc, mi_option_set_default, mi_option_t};
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

// The numbers of mimalloc's options.
const PURGE_DELAY: mi_option_t = 15;
const PAGE_MAX_RECLAIM: mi_option_t = 41;

/// The blocks that mimalloc keeps in pages of 4 MiB. Each of their eleven sizes has partly empty
/// pages, which compaction cannot merge.
const LARGE_BLOCK_BYTES: RangeInclusive<usize> = 80 * 1024 + 1..=512 * 1024;

static DISCARDS_LARGE_BLOCKS: AtomicBool = AtomicBool::new(false);
/// Blocks of this size are always discarded. mimalloc purges only when it frees a later page, so a
/// few of them could fill what a small container has beside the limit.
static HUGE_BLOCK_BYTES: AtomicUsize = AtomicUsize::new(usize::MAX);

/// The server's global allocator. It extends mimalloc so that large blocks need not be resident
/// before their first use or after they are freed.
#[derive(Debug)]
pub struct Allocator;

// SAFETY: every call is passed to mimalloc, and only the contents of new or freed blocks change.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= size_of::<usize>() {
            // SAFETY: every block is aligned to a word. This call is faster than the aligned one.
            return unsafe { mi_malloc(layout.size()) }.cast();
        }
        // SAFETY: the caller has the same obligations.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.size() >= DISCARDED_BLOCK_BYTES_MIN {
            // SAFETY: the caller has the same obligations.
            return unsafe { alloc_discarded(layout) };
        }
        // SAFETY: the caller has the same obligations.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller has the same obligations.
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.size() >= *LARGE_BLOCK_BYTES.start() && is_discarded(layout.size()) {
            // SAFETY: the caller has the same obligations.
            return unsafe { discard_and_free(block, layout) };
        }
        // SAFETY: the caller has the same obligations.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

#[cold]
#[inline(never)]
fn is_discarded(bytes: usize) -> bool {
    LARGE_BLOCK_BYTES.contains(&bytes) && DISCARDS_LARGE_BLOCKS.load(Relaxed)
        || bytes >= HUGE_BLOCK_BYTES.load(Relaxed)
}

/// Returns the whole pages within a block to the system, and the range that now reads as zeroes.
///
/// # Safety
/// The caller owns the block, and does not need its contents.
unsafe fn discard(block: *mut u8, block_bytes: usize) -> Range<usize> {
    // SAFETY: this reads a constant of the system.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    let skipped = block.align_offset(page_bytes).min(block_bytes);
    let bytes = (block_bytes - skipped) / page_bytes * page_bytes;
    // SAFETY: the range is inside the block, which is private anonymous memory.
    match unsafe { libc::madvise(block.add(skipped).cast(), bytes, libc::MADV_DONTNEED) } {
        0 => skipped..skipped + bytes,
        _ => 0..0,
    }
}

/// Allocates a zeroed block that is not resident yet. mimalloc writes all of the zeroes if any part
/// was used before, although QUIC, for example, touches little of its receive buffer of 12 MB.
///
/// # Safety
/// As for [`GlobalAlloc::alloc_zeroed`].
#[cold]
#[inline(never)]
unsafe fn alloc_discarded(layout: Layout) -> *mut u8 {
    // SAFETY: the caller has the same obligations.
    let block = unsafe { Allocator.alloc(layout) };
    if !block.is_null() {
        // SAFETY: the block is new, and the discarded range lies within it.
        unsafe {
            let zeroed = discard(block, layout.size());
            block.write_bytes(0, zeroed.start);
            block.add(zeroed.end).write_bytes(0, layout.size() - zeroed.end);
        }
    }
    block
}

/// # Safety
/// As for [`GlobalAlloc::dealloc`].
#[cold]
#[inline(never)]
unsafe fn discard_and_free(block: *mut u8, layout: Layout) {
    // SAFETY: the caller owns the block until it is freed.
    unsafe { discard(block, layout.size()) };
    // SAFETY: the caller has the same obligations.
    unsafe { MiMalloc.dealloc(block, layout) }
}

/// Sets whether large blocks are returned to the system as they are freed. Their next user then
/// pays for page faults.
pub(crate) fn discard_large_blocks(discards: bool) {
    DISCARDS_LARGE_BLOCKS.store(discards, Relaxed);
}

/// Sets the size from which blocks are returned as they are freed, for this memory limit.
pub(super) fn follow_limit(max_memory: Option<u64>) {
    let part = max_memory.map_or(usize::MAX, |bytes| (bytes / DISCARDED_BLOCK_PART) as usize);
    HUGE_BLOCK_BYTES.store(part.max(DISCARDED_BLOCK_BYTES_MIN), Relaxed);
}

/// Sets the allocator's options, except those that its environment variables have set.
pub(crate) fn configure() {
    let options = [
        // Buffers of replies come and go so fast that they would otherwise far exceed their bound.
        (PURGE_DELAY, 1),
        // Only its owner can free a page, and an idle thread never does. So a thread owns few pages
        // of each size, and the others are freed by whichever thread empties them.
        (PAGE_MAX_RECLAIM, 4),
    ];
    for (option, value) in options {
        // SAFETY: this changes a number that the allocator reads.
        unsafe { mi_option_set_default(option, value) };
    }
}

#[cfg(test)]
mod tests {
    use super::{Allocator, GlobalAlloc, Layout};

    /// The share of a block's pages that are resident.
    fn resident_share(block: *mut u8, bytes: usize) -> f64 {
        // SAFETY: this reads a constant of the system.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let mut pages = vec![0; bytes / page_bytes - 1];
        let start = block.wrapping_add(block.align_offset(page_bytes)).cast();
        // SAFETY: the range is inside the block, and there is a byte for each of its pages.
        let result = unsafe { libc::mincore(start, pages.len() * page_bytes, pages.as_mut_ptr()) };
        assert_eq!(result, 0);
        pages.iter().filter(|page| **page & 1 == 1).count() as f64 / pages.len() as f64
    }

    #[test]
    fn a_large_zeroed_block_is_not_resident_even_in_reused_memory() {
        for (bytes, alignment) in [(12_288_000, 1), (3_014_657, 8), (20 << 20, 4096)] {
            let layout = Layout::from_size_align(bytes, alignment).unwrap();
            // SAFETY: each block is used within its size, and freed once with its layout.
            unsafe {
                let used = Allocator.alloc(layout);
                used.write_bytes(0xff, bytes);
                Allocator.dealloc(std::hint::black_box(used), layout);
                let block = Allocator.alloc_zeroed(layout);
                assert!(resident_share(block, bytes) < 0.5, "{bytes} bytes");
                assert!(std::slice::from_raw_parts(block, bytes) == vec![0; bytes]);
                Allocator.dealloc(block, layout);
            }
        }
    }
}

//! Makes the general allocator, mimalloc, return unused memory to the system.

use crate::limits::{DISCARDED_BLOCK_BYTES_MIN, DISCARDED_BLOCK_PART};
use libmimalloc_sys::{mi_malloc, mi_option_set_default, mi_option_t};
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::ops::RangeInclusive;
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

/// The server's global allocator. It extends mimalloc so that freed large blocks need not stay
/// resident.
#[derive(Debug)]
pub struct Allocator;

// SAFETY: every call is passed to mimalloc, and only the contents of freed blocks are changed.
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

/// Returns the system's pages that lie within a block, and frees the block.
///
/// # Safety
/// As for [`GlobalAlloc::dealloc`].
#[cold]
#[inline(never)]
unsafe fn discard_and_free(block: *mut u8, layout: Layout) {
    // SAFETY: this reads a constant of the system.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    let skipped = block.align_offset(page_bytes);
    let bytes = layout.size().saturating_sub(skipped) / page_bytes * page_bytes;
    // SAFETY: the range is inside the block, which the caller owns until it is freed.
    unsafe { libc::madvise(block.wrapping_add(skipped).cast(), bytes, libc::MADV_DONTNEED) };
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

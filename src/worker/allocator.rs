//! Makes the general allocator, mimalloc, return unused memory to the system.

use libmimalloc_sys::{mi_collect, mi_is_in_heap_region, mi_option_set_default, mi_option_t};

// The numbers of mimalloc's options.
const PURGE_DELAY: mi_option_t = 15;
const PAGE_MAX_RECLAIM: mi_option_t = 41;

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

/// Returns unused memory to the system. By itself the allocator does so only during allocations,
/// which an idle thread does not make.
pub(crate) fn return_free_memory() {
    // SAFETY: this accesses free memory only.
    unsafe { mi_collect(true) };
}

/// Whether the process uses this allocator. A program that embeds a node may have another one.
pub(crate) fn is_in_use() -> bool {
    let probe = Box::new(0_u64);
    // SAFETY: this only looks the address up.
    unsafe { mi_is_in_heap_region(std::ptr::from_ref(&*probe).cast()) }
}

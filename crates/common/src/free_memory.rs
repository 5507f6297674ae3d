//! Makes the general allocator return its unused memory to the system. By itself it does so only
//! during allocations, and each thread only for its own pages.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static REQUESTS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The number of requests when this thread last looked.
    static SEEN_REQUESTS: Cell<u64> = const { Cell::new(0) };
}

/// Returns this thread's unused memory now. An idle thread would keep it, and a busy one would
/// later wait for all that has piled up.
pub fn return_now() {
    // SAFETY: this accesses free memory only.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Makes each thread return its unused memory in its next call of [`return_if_requested`].
pub fn request_return() {
    REQUESTS.fetch_add(1, Relaxed);
}

/// Threads that allocate buffers in proportion to the load call this before they wait.
#[inline]
pub fn return_if_requested() {
    let requests = REQUESTS.load(Relaxed);
    if SEEN_REQUESTS.replace(requests) != requests {
        return_now();
    }
}

//! Makes the general allocator return its unused memory to the system at once.

/// Returns unused memory to the system. By itself the allocator does so only
/// during allocations, which an idle thread does not make and a busy one should not wait for.
pub(crate) fn return_free_memory() {
    // SAFETY: this accesses free memory only.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

//! Makes the general allocator return its unused memory to the system at once.

/// Returns unused memory to the system. By itself the allocator does so only during allocations.
/// An idle thread makes none, and a busy one then waits for all that has piled up.
pub(crate) fn return_free_memory() {
    // SAFETY: this accesses free memory only.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

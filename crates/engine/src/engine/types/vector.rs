//! Runs a loop with the vector and bit instructions that the processor turns out to have. The
//! compiler vectorises it twice from the same source, so both versions give the same result.

/// Calls `work`. Only what is inlined into it gets the wider instructions, so mark the closure and
/// the functions that it calls `#[inline(always)]`.
#[inline(always)]
pub(super) fn vectorised<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("popcnt") {
        /// # Safety
        /// The processor must have these features.
        #[target_feature(enable = "avx2,popcnt")]
        fn with_avx2<T>(work: impl FnOnce() -> T) -> T {
            work()
        }
        // SAFETY: the processor has both features.
        return unsafe { with_avx2(work) };
    }
    work()
}

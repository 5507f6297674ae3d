//! The integer dot product of a stored code and a query, with instructions chosen at run time.

use super::limits::BLOCK_DIMENSIONS;

/// An implementation that this processor can run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kernel(fn(&[u8], &[i16]) -> i32);

impl Kernel {
    /// All of them, from the plain loop to the fastest.
    fn available() -> impl Iterator<Item = Kernel> {
        let kernels = [
            Some(Kernel(plain)),
            #[cfg(target_arch = "x86_64")]
            is_x86_feature_detected!("avx2").then_some(Kernel(|code, query| {
                // SAFETY: this function is only handed out if the processor has AVX2.
                unsafe { avx2(code, query) }
            })),
        ];
        kernels.into_iter().flatten()
    }

    pub(super) fn fastest() -> Kernel {
        Kernel::available().last().unwrap_or(Kernel(plain))
    }

    /// The bytes of `code` are signed, and there are as many as `query` has elements.
    #[inline]
    pub(super) fn dot(self, code: &[u8], query: &[i16]) -> i64 {
        if code.len() <= BLOCK_DIMENSIONS {
            return i64::from(self.0(code, query));
        }
        let blocks = code.chunks(BLOCK_DIMENSIONS).zip(query.chunks(BLOCK_DIMENSIONS));
        blocks.map(|(code, query)| i64::from(self.0(code, query))).sum()
    }
}

/// The compiler vectorises this loop with the target's baseline instructions.
#[inline]
fn plain(code: &[u8], query: &[i16]) -> i32 {
    code.iter().zip(query).map(|(a, b)| i32::from(a.cast_signed()) * i32::from(*b)).sum()
}

/// # Safety
/// The processor must have AVX2.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn avx2(code: &[u8], query: &[i16]) -> i32 {
    use std::arch::x86_64 as x86;

    let ((code, code_rest), (query, query_rest)) =
        (code.as_chunks::<16>(), query.as_chunks::<16>());
    let mut sums = x86::_mm256_setzero_si256();
    for (a, b) in code.iter().zip(query) {
        // SAFETY: the arrays have 16 and 32 bytes, and these loads need no alignment.
        let (a, b) = unsafe {
            (x86::_mm_loadu_si128(a.as_ptr().cast()), x86::_mm256_loadu_si256(b.as_ptr().cast()))
        };
        sums = x86::_mm256_add_epi32(sums, x86::_mm256_madd_epi16(x86::_mm256_cvtepi8_epi16(a), b));
    }
    // SAFETY: both types have 32 bytes, and allow every bit pattern.
    let sums: [i32; 8] = unsafe { std::mem::transmute(sums) };
    sums.iter().sum::<i32>() + plain(code_rest, query_rest)
}

/// Starts to load memory into the cache, on processors where stable Rust can request that.
#[inline]
pub(crate) fn prefetch<T>(items: &[T]) {
    #[cfg(target_arch = "x86_64")]
    for line in items.chunks(64_usize.div_ceil(size_of::<T>())) {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: every x86-64 processor has SSE, and a prefetch has no visible effect.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(line.as_ptr().cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = items;
}

/// Starts to load the memory at a distance after some bytes, whatever it holds.
#[inline]
pub(super) fn prefetch_after(bytes: &[u8], distance: usize) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: every x86-64 processor has SSE, and a prefetch of any address has no effect.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(bytes.as_ptr().wrapping_add(distance).cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (bytes, distance);
}

#[cfg(test)]
mod tests {
    use super::super::limits::{CODE_MAX, QUERY_MAX};
    use super::Kernel;

    #[test]
    fn every_kernel_equals_a_sum_in_64_bits() {
        let mut rng = fastrand::Rng::with_seed(1);
        for len in (0..100).chain([384, 4095, 4096, 4097, 32_768]) {
            let random = (0..len)
                .map(|_| (rng.i16(-CODE_MAX..=CODE_MAX), rng.i16(-QUERY_MAX..=QUERY_MAX)))
                .collect();
            let extreme = |code| vec![(code, QUERY_MAX); len];
            for pairs in [random, extreme(CODE_MAX), extreme(-CODE_MAX)] {
                let sum: i64 = pairs.iter().map(|(a, b)| i64::from(*a) * i64::from(*b)).sum();
                let (code, query): (Vec<_>, Vec<_>) =
                    pairs.iter().map(|(a, b)| (*a as u8, *b)).unzip();
                for (number, kernel) in Kernel::available().enumerate() {
                    assert_eq!(kernel.dot(&code, &query), sum, "kernel {number}, length {len}");
                }
            }
        }
    }
}

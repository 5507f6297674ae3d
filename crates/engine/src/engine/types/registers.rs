//! Loops over all registers of a HyperLogLog: unpacks, packs and sums them. Pure.

use super::vector::vectorised;

pub(super) const REGISTERS: usize = 1 << 14;
/// Size of the registers with six bits each.
pub(super) const PACKED_BYTES: usize = REGISTERS * 6 / 8;
/// Up to this value of a register, every partial sum of [`sum_of_powers`] is exact in an `f64`.
const EXACT_MAX: u8 = 38;

/// Raises registers to the packed ones.
pub(super) fn merge(registers: &mut [u8; REGISTERS], packed: &[u8]) {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        // SAFETY: the processor has this feature.
        return unsafe { avx2::merge(registers, packed) };
    }
    merge_plain(registers, packed);
}

/// Packs registers into [`PACKED_BYTES`].
pub(super) fn pack(registers: &[u8; REGISTERS], packed: &mut [u8]) {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        // SAFETY: the processor has this feature.
        return unsafe { avx2::pack(registers, packed) };
    }
    pack_plain(registers, packed);
}

/// The number of empty registers, and the sum of 2 to the power of minus each other one. `None` if
/// a register is so large that the sum would depend on the order of rounding.
pub(super) fn sum_of_powers(registers: &[u8; REGISTERS]) -> Option<(u32, f64)> {
    vectorised(
        #[inline(always)]
        || sum_of_powers_plain(registers),
    )
}

#[inline(always)]
fn sum_of_powers_plain(registers: &[u8; REGISTERS]) -> Option<(u32, f64)> {
    const ONE: u64 = 1 << EXACT_MAX;
    let (mut largest, mut empty, mut sum) = (0, 0, 0);
    for register in registers {
        largest = largest.max(*register);
    }
    for row in registers.as_chunks::<128>().0 {
        let mut in_row = 0_u8;
        for register in row {
            in_row = in_row.wrapping_add(u8::from(*register == 0));
        }
        empty += u32::from(in_row);
    }
    for register in registers {
        sum = ONE.wrapping_shr(u32::from(*register)).wrapping_add(sum);
    }
    (largest <= EXACT_MAX).then(|| (empty, (sum - u64::from(empty) * ONE) as f64 / ONE as f64))
}

/// In this form the compiler uses the interleaving loads and stores of ARM.
fn merge_plain(registers: &mut [u8; REGISTERS], packed: &[u8]) {
    for (four, &[a, b, c]) in registers.as_chunks_mut::<4>().0.iter_mut().zip(packed.as_chunks().0)
    {
        let others = [a & 0x3f, (a >> 6 | b << 2) & 0x3f, (b >> 4 | c << 4) & 0x3f, c >> 2];
        *four = std::array::from_fn(|i| four[i].max(others[i]));
    }
}

fn pack_plain(registers: &[u8; REGISTERS], packed: &mut [u8]) {
    for (three, &[a, b, c, d]) in packed.as_chunks_mut().0.iter_mut().zip(registers.as_chunks().0) {
        *three = [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
    }
}

/// Each step converts 32 registers, four in each 32-bit lane. The compiler finds no good shuffles
/// for this on its own.
#[cfg(target_arch = "x86_64")]
mod avx2 {
    use super::REGISTERS;
    use std::arch::x86_64::{
        __m256i, _mm256_and_si256, _mm256_madd_epi16, _mm256_maddubs_epi16, _mm256_max_epu8,
        _mm256_or_si256, _mm256_permutevar8x32_epi32, _mm256_set1_epi16, _mm256_set1_epi32,
        _mm256_setr_epi32, _mm256_shuffle_epi8, _mm256_slli_epi16, _mm256_slli_epi32,
    };

    /// Raises registers to the packed ones.
    ///
    /// # Safety
    /// The processor must support AVX2.
    #[target_feature(enable = "avx2")]
    pub(super) fn merge(registers: &mut [u8; REGISTERS], packed: &[u8]) {
        // The halves of the vector are the first and the last 16 of 24 bytes.
        let spread = vector(std::array::from_fn(|i| (i % 16 / 4 * 3 + i % 4 + i / 16 * 4) as u8));
        let keep = |bits, mask| _mm256_and_si256(bits, _mm256_set1_epi32(mask));
        for (row, bits) in registers.as_chunks_mut().0.iter_mut().zip(packed.as_chunks::<24>().0) {
            let mut halves = [0; 32];
            halves[..16].copy_from_slice(&bits[..16]);
            halves[16..].copy_from_slice(&bits[8..]);
            let fours = _mm256_shuffle_epi8(vector(halves), spread);
            let high = keep(_mm256_slli_epi32::<4>(fours), 0x0fff_0000);
            let twos = _mm256_or_si256(keep(fours, 0x0fff), high);
            let high = keep(_mm256_slli_epi16::<2>(twos), 0x3f00_3f00);
            let ones = _mm256_or_si256(keep(twos, 0x003f_003f), high);
            *row = bytes(_mm256_max_epu8(vector(*row), ones));
        }
    }

    /// Packs registers into six bits each.
    ///
    /// # Safety
    /// The processor must support AVX2.
    #[target_feature(enable = "avx2")]
    pub(super) fn pack(registers: &[u8; REGISTERS], packed: &mut [u8]) {
        let close_gaps = vector(std::array::from_fn(|i| (i % 16 / 3 * 4 + i % 16 % 3) as u8));
        let join_halves = _mm256_setr_epi32(0, 1, 2, 4, 5, 6, 0, 0);
        for (bits, row) in packed.as_chunks_mut::<24>().0.iter_mut().zip(registers.as_chunks().0) {
            let twos = _mm256_maddubs_epi16(vector(*row), _mm256_set1_epi16(64 << 8 | 1));
            let fours = _mm256_madd_epi16(twos, _mm256_set1_epi32(4096 << 16 | 1));
            let halves = _mm256_shuffle_epi8(fours, close_gaps);
            bits.copy_from_slice(&bytes(_mm256_permutevar8x32_epi32(halves, join_halves))[..24]);
        }
    }

    #[inline(always)]
    fn vector(bytes: [u8; 32]) -> __m256i {
        // SAFETY: both types have the same size, and any bits are valid for them.
        unsafe { std::mem::transmute(bytes) }
    }

    #[inline(always)]
    fn bytes(vector: __m256i) -> [u8; 32] {
        // SAFETY: as above.
        unsafe { std::mem::transmute(vector) }
    }
}

#[cfg(test)]
mod tests {
    use super::{EXACT_MAX, PACKED_BYTES, REGISTERS};
    use super::{merge, merge_plain, pack, pack_plain, sum_of_powers, sum_of_powers_plain};

    fn registers(step: usize, values: u8) -> [u8; REGISTERS] {
        std::array::from_fn(|i| ((i * i / step + i) % usize::from(values)) as u8)
    }

    #[test]
    fn registers_of_every_value_are_packed_and_merged_on_both_paths() {
        let (own, other) = (registers(7, 64), registers(11, 64));
        let (mut packed, mut plain) = ([0xff; PACKED_BYTES], [0xff; PACKED_BYTES]);
        pack(&other, &mut packed);
        pack_plain(&other, &mut plain);
        assert!(packed == plain);
        let bit = |at: usize| packed[at / 8] >> (at % 8) & 1;
        for (i, register) in other.iter().enumerate() {
            assert_eq!((0..6).map(|j| bit(6 * i + j) << j).sum::<u8>(), *register);
        }
        let (mut merged, mut plain) = (own, own);
        merge(&mut merged, &packed);
        merge_plain(&mut plain, &packed);
        assert!(merged == plain && merged == std::array::from_fn(|i| own[i].max(other[i])));
    }

    #[test]
    fn sums_are_exact_or_refused_on_both_paths() {
        for values in 1..=64 {
            let registers = registers(13, values);
            let empty = registers.iter().filter(|it| **it == 0).count() as u32;
            let powers =
                registers.iter().filter(|it| **it > 0).map(|it| 1.0 / (1_u64 << it) as f64);
            let expected = (values <= EXACT_MAX + 1).then_some((empty, powers.sum()));
            assert_eq!([sum_of_powers(&registers), sum_of_powers_plain(&registers)], [expected; 2]);
        }
    }
}

//! A fixed rotation that behaves like a random one, and takes O(n log n) time.
//!
//! After it, each coordinate of any vector depends on all original ones, so its sign is as
//! informative as that of a random projection. Each round negates a fixed random half of the
//! coordinates and mixes them with Hadamard transforms.

use super::limits::ROTATION_ROUNDS;
use xxhash_rust::xxh3::xxh3_64;

/// The length of a rotated vector is a multiple of this.
pub(super) const WORD_BITS: usize = u64::BITS as usize;

/// Pads a vector with zeros, and rotates it.
pub(super) fn rotated(elements: impl Iterator<Item = f32>) -> Vec<f32> {
    let mut vector = Vec::with_capacity(elements.size_hint().0.next_multiple_of(WORD_BITS));
    vector.extend(elements);
    vector.resize(vector.len().next_multiple_of(WORD_BITS), 0.0);
    // The transform needs a power of two, so it covers the start and the end in turn.
    let (len, covered) = (vector.len(), 1 << vector.len().ilog2());
    for round in 0..ROTATION_ROUNDS {
        negate_half(&mut vector, round);
        let start = if round % 2 == 0 { 0 } else { len - covered };
        hadamard(&mut vector[start..][..covered]);
        if covered < len {
            let (left, right) = vector.split_at_mut(len / 2);
            butterflies(left, right);
            scale(&mut vector, std::f32::consts::FRAC_1_SQRT_2);
        }
    }
    vector
}

fn negate_half(vector: &mut [f32], round: usize) {
    for (at, block) in vector.as_chunks_mut::<32>().0.iter_mut().enumerate() {
        let random = xxh3_64(&(at * ROTATION_ROUNDS + round).to_le_bytes()) as u32;
        for (bit, element) in block.iter_mut().enumerate() {
            let sign = if random & 1 << bit == 0 { 0 } else { 1 << 31 };
            *element = f32::from_bits(element.to_bits() ^ sign);
        }
    }
}

/// The normalised transform of a vector whose length is a power of two, and at least 8.
fn hadamard(vector: &mut [f32]) {
    // The compiler unrolls and vectorises the first steps only for blocks of a known length.
    for block in vector.as_chunks_mut::<8>().0 {
        for half in [1, 2, 4] {
            let old = *block;
            *block = std::array::from_fn(|at| match at & half {
                0 => old[at] + old[at ^ half],
                _ => old[at ^ half] - old[at],
            });
        }
    }
    for half in (3..vector.len().ilog2()).map(|shift| 1 << shift) {
        for block in vector.chunks_exact_mut(2 * half) {
            let (left, right) = block.split_at_mut(half);
            butterflies(left, right);
        }
    }
    scale(vector, (vector.len() as f32).sqrt().recip());
}

#[inline]
fn butterflies(left: &mut [f32], right: &mut [f32]) {
    left.iter_mut().zip(right).for_each(|(a, b)| (*a, *b) = (*a + *b, *a - *b));
}

fn scale(vector: &mut [f32], factor: f32) {
    vector.iter_mut().for_each(|element| *element *= factor);
}

#[cfg(test)]
mod tests {
    use super::rotated;

    fn dot(a: &[f32], b: &[f32]) -> f32 {
        a.iter().zip(b).map(|(a, b)| a * b).sum()
    }

    #[test]
    fn it_keeps_products_and_spreads_a_single_coordinate() {
        let mut rng = fastrand::Rng::with_seed(1);
        for len in [64, 100, 192, 384, 960, 1024, 1536] {
            let [a, b] = [(); 2].map(|()| Vec::from_iter((0..len).map(|_| rng.f32() - 0.4)));
            let [x, y] = [&a, &b].map(|it| rotated(it.iter().copied()));
            assert!((dot(&a, &b) - dot(&x, &y)).abs() < 1e-3, "{len}");
            for only in [0, len / 2, len - 1] {
                let spread = rotated((0..len).map(|at| f32::from(at == only)));
                // It is 0.8 for normally distributed coordinates, and less for uneven ones.
                let sum: f32 = spread.iter().map(|it| it.abs()).sum();
                assert!(sum / (spread.len() as f32).sqrt() > 0.7, "{only} of {len}: {sum}");
            }
        }
    }
}

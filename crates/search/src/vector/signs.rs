//! Rules out most vectors from one bit per dimension, with a small chance of losing a near one.
//!
//! A direction is the shard's centre plus a residual, of which a row has the signs after a
//! rotation. Each sign of two residuals differs with the probability of their angle over π. The
//! number of different signs therefore gives a confidence interval for the angle, and with it a
//! probable lower bound of the distance. The confidence is the same for any data: where the signs
//! say little, as for uniformly random vectors, few are ruled out and a query is merely slower.

use super::code::{Header, decode};
use super::kernel::prefetch_after;
use super::limits::{DEVIATIONS, EFFORT_MIN, SIGN_MARGIN, SIGN_NORMS, SIGN_PREFETCH_BYTES};
use super::rotation::{WORD_BITS, rotated};
use super::rows::{Place, Rows};
use crate::index::{Flow, PAGE_LEN, Page, Walk, heap, numbers};
use crate::schema::Metric;

/// A row begins with three `f32`: the vector's norm, the length of its residual, and the product of
/// that with the centre, to which the errors of rounding are added.
const HEADER_BYTES: usize = 3 * size_of::<f32>();

/// The length of a row for a vector of these dimensions.
pub(crate) fn sign_row_bytes(dimensions: usize) -> usize {
    HEADER_BYTES + dimensions.next_multiple_of(WORD_BITS) / 8
}

/// The signs of the vectors of one shard.
pub(super) struct Signs {
    /// The rotated mean direction of the first vectors. Embeddings share much of their direction,
    /// which would make most signs equal. A centre that no longer fits only costs time.
    centre: Vec<f32>,
    pub(super) rows: Rows,
}

impl Signs {
    /// The signs of these codes, at the places that they have in `like`.
    pub(super) fn of<'c>(codes: impl Iterator<Item = &'c [u8]> + Clone, like: &Rows) -> Signs {
        let (mut sum, count) = (Vec::new(), codes.clone().count() as f32);
        for (_, direction) in codes.clone().map(decode) {
            sum.resize(direction.len(), 0.0);
            sum.iter_mut().zip(direction).for_each(|(sum, element)| *sum += element);
        }
        let centre = rotated(sum.iter().map(|sum| sum / count));
        let mut signs = Signs { rows: like.parallel(sign_row_bytes(centre.len())), centre };
        for code in codes {
            let place = signs.rows.push();
            signs.set(place, code);
        }
        signs
    }

    pub(super) fn row_bytes(&self) -> usize {
        sign_row_bytes(self.centre.len())
    }

    pub(super) fn bytes(&self) -> usize {
        heap::buffer(&self.centre) + self.rows.bytes()
    }

    pub(super) fn set(&mut self, place: Place, code: &[u8]) {
        let (Header { norm, error, .. }, direction) = decode(code);
        let residual = self.residual(rotated(direction));
        // With an infinite error, no query rules the vector out.
        let error = if SIGN_NORMS.contains(&norm) { error as f32 } else { f32::INFINITY };
        let offset = dot(&residual, &self.centre) + error + SIGN_MARGIN;
        let header = [norm as f32, dot(&residual, &residual).sqrt(), offset];
        let (head, words) = self.rows.get_mut(place).split_at_mut(HEADER_BYTES);
        head.copy_from_slice(header.map(f32::to_ne_bytes).as_flattened());
        let words = words.as_chunks_mut().0.iter_mut();
        words.zip(sign_words(&residual)).for_each(|(out, word)| *out = word.to_ne_bytes());
    }

    fn residual(&self, mut direction: Vec<f32>) -> Vec<f32> {
        direction.iter_mut().zip(&self.centre).for_each(|(element, centre)| *element -= centre);
        direction
    }

    /// A filter for the vectors that may be within `cutoff` of a query.
    pub(super) fn filter<'a>(&'a self, query: &'a SignQuery, cutoff: f64) -> Filter<'a> {
        let residual = self.residual(query.direction.clone());
        Filter {
            rows: &self.rows,
            query,
            words: sign_words(&residual).collect(),
            length: dot(&residual, &residual).sqrt(),
            offset: dot(&query.direction, &self.centre),
            cutoff: (cutoff as f32).next_up(),
        }
    }

    pub(super) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        walk.vec(&mut self.centre);
        self.rows.compact(walk)
    }
}

/// For rotated vectors, whose length is a multiple of the lanes.
fn dot(a: &[f32], b: &[f32]) -> f32 {
    let mut lanes = [0.0; 16];
    for (a, b) in a.as_chunks::<16>().0.iter().zip(b.as_chunks::<16>().0) {
        lanes = std::array::from_fn(|at| lanes[at] + a[at] * b[at]);
    }
    lanes.iter().sum()
}

fn sign_words(vector: &[f32]) -> impl Iterator<Item = u64> {
    let word = |block: &[f32; WORD_BITS]| {
        block.iter().fold(0, |word, element| word << 1 | u64::from(element.is_sign_negative()))
    };
    vector.as_chunks().0.iter().map(word)
}

/// A query's vector, prepared for comparisons with the signs of any shard.
pub(crate) struct SignQuery {
    /// It is rotated.
    direction: Vec<f32>,
    /// For each number of different signs, the highest cosine that is still likely.
    cosines: Vec<f32>,
    /// The distance of a vector of norm n is `base + square * n² - (factor + linear * n) * cosine`.
    base: f32,
    square: f32,
    factor: f32,
    linear: f32,
}

impl SignQuery {
    /// `effort` is the query's EF_RUNTIME. Returns `None` if the vector's norm is too extreme.
    pub(crate) fn new(metric: Metric, vector: &[f64], effort: usize) -> Option<SignQuery> {
        let norm = super::exact::dot(vector, vector).sqrt();
        if !SIGN_NORMS.contains(&norm) {
            return None;
        }
        let direction = rotated(vector.iter().map(|element| (element / norm) as f32));
        let deviations = DEVIATIONS + (effort.max(EFFORT_MIN) as f32 / EFFORT_MIN as f32).log10();
        let bits = direction.len();
        let cosines = (0..=bits).map(|count| highest_cosine(count, bits, deviations)).collect();
        let (norm, less) = (norm as f32, 1.0 - SIGN_MARGIN);
        let [base, square, factor, linear] = match metric {
            Metric::Cosine => [less, 0.0, 1.0, 0.0],
            Metric::InnerProduct => [less, 0.0, 0.0, norm],
            Metric::L2 => [less * norm * norm, less, 0.0, 2.0 * norm],
        };
        Some(SignQuery { direction, cosines, base, square, factor, linear })
    }

    pub(crate) fn bytes(&self) -> usize {
        heap::buffer(&self.direction) + heap::buffer(&self.cosines)
    }
}

/// The cosine at the lower end of Wilson's interval for the share of signs that differ.
fn highest_cosine(different: usize, bits: usize, deviations: f32) -> f32 {
    let (different, bits, square) = (different as f32, bits as f32, deviations * deviations);
    let radius = deviations * (different * (bits - different) / bits + square / 4.0).sqrt();
    let share = (different + square / 2.0 - radius) / (bits + square);
    (share * std::f32::consts::PI).cos()
}

/// Compares the rows of one shard with a query.
pub(super) struct Filter<'a> {
    rows: &'a Rows,
    query: &'a SignQuery,
    /// The signs and the length of the query's residual.
    words: Vec<u64>,
    length: f32,
    /// The product of the query's direction with the centre.
    offset: f32,
    cutoff: f32,
}

impl Filter<'_> {
    /// Returns those of the `bits` of a page whose vectors may be within the cutoff.
    pub(super) fn keep(&self, page: &Page<Place>, bits: u64) -> u64 {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("popcnt") {
            // SAFETY: the processor has these instructions.
            return unsafe { self.keep_with_avx2(page, bits) };
        }
        self.keep_plain(page, bits)
    }

    /// # Safety
    /// The processor must have AVX2 and POPCNT.
    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx2,popcnt")]
    fn keep_with_avx2(&self, page: &Page<Place>, bits: u64) -> u64 {
        self.keep_plain(page, bits)
    }

    /// The first loop only gathers, so that the compiler can vectorise the second.
    #[inline(always)]
    fn keep_plain(&self, page: &Page<Place>, bits: u64) -> u64 {
        let [mut norms, mut lengths, mut offsets, mut cosines] = [[0.0; PAGE_LEN]; 4];
        for bit in numbers(0, bits).map(|bit| bit as usize % PAGE_LEN) {
            let row = self.rows.get(page.entries[page.position(bit)]);
            prefetch_after(row, SIGN_PREFETCH_BYTES);
            let (head, words) = row.split_at(HEADER_BYTES);
            let number = |at: usize| f32::from_ne_bytes(head.as_chunks().0[at]);
            (norms[bit], lengths[bit], offsets[bit]) = (number(0), number(1), number(2));
            cosines[bit] = self.query.cosines[self.different_signs(words)];
        }
        let SignQuery { base, square, factor, linear, .. } = *self.query;
        let is_far: [u8; PAGE_LEN] = std::array::from_fn(|at| {
            let (norm, length) = (norms[at], self.length * lengths[at]);
            let cosine = self.offset + offsets[at] + length * cosines[at];
            // An infinite error makes this negative or NaN, neither of which is far.
            u8::from(base + square * norm * norm - (factor + linear * norm) * cosine > self.cutoff)
        });
        // The product moves the lowest bit of each byte into the highest byte.
        let pack = |bytes: &[u8; 8]| u64::from_le_bytes(*bytes).wrapping_mul(0x0102_0408_1020_4080);
        bits & !is_far.as_chunks().0.iter().rfold(0, |far, bytes| far << 8 | pack(bytes) >> 56)
    }

    /// The lengths of common embeddings get unrolled loops.
    #[inline(always)]
    fn different_signs(&self, words: &[u8]) -> usize {
        let count = |len: usize| {
            let pairs = words.as_chunks().0[..len].iter().zip(&self.words[..len]);
            pairs.map(|(a, b)| (u64::from_ne_bytes(*a) ^ b).count_ones()).sum::<u32>() as usize
        };
        match self.words.len() {
            6 => count(6),
            12 => count(12),
            len => count(len),
        }
    }
}

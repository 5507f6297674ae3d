//! Rounds vectors to integer codes, and bounds their distances from the codes alone.
//!
//! A code approximates the direction of a vector. If the unit vectors `x` and `q` are approximated
//! with errors of the lengths `e` and `f`, then by Cauchy-Schwarz the product of the approximations
//! differs from their cosine by at most `e + f * (1 + e)`. With the norms, that bounds each metric.

use super::exact::{dot, round, sum};
use super::kernel::Kernel;
use super::limits::{CODE_MAX, MARGIN, NORMS, QUERY_MAX};
use crate::schema::{Metric, VectorField};

/// The size of the [`Header`] with which a stored code begins.
pub(super) const HEADER_BYTES: usize = 24;

#[derive(Clone, Copy)]
pub(super) struct Header {
    pub(super) norm: f64,
    /// The factor from the code to the unit vector.
    scale: f64,
    /// The length of the rounding error, or infinity if the code says nothing.
    pub(super) error: f64,
}

const UNKNOWN: Header = Header { norm: 0.0, scale: 0.0, error: f64::INFINITY };

/// Returns whole numbers of at most the given magnitude, or none with [`UNKNOWN`].
fn quantise(vector: &[f64], magnitude: i16) -> (Header, Vec<f64>) {
    // Adding and subtracting this rounds to a whole number. `f64::round` is a call on x86-64.
    const ROUNDER: f64 = (3_u64 << 51) as f64;
    let norm = dot(vector, vector).sqrt();
    if !NORMS.contains(&norm) {
        return (UNKNOWN, Vec::new());
    }
    let largest = vector.iter().map(|it| it.abs().to_bits()).max().map_or(0.0, f64::from_bits);
    let step = largest / f64::from(magnitude);
    let factor = step.recip();
    let code: Vec<f64> = vector.iter().map(|it| (it * factor + ROUNDER) - ROUNDER).collect();
    let error = sum(vector, &code, |exact, code| (exact - code * step).powi(2)).sqrt();
    (Header { norm, scale: step / norm, error: error / norm }, code)
}

/// Writes the code of a vector. That of an empty slice has infinite bounds.
pub(super) fn encode(vector: &[f64], out: &mut [u8]) {
    let (Header { norm, scale, error }, code) = quantise(vector, CODE_MAX);
    let (header, elements) = out.split_at_mut(HEADER_BYTES);
    header.copy_from_slice([norm, scale, error].map(f64::to_ne_bytes).as_flattened());
    elements.iter_mut().zip(code).for_each(|(out, it)| *out = (it as i8).cast_unsigned());
}

#[inline]
fn split(code: &[u8]) -> (Header, &[u8]) {
    let (header, elements) = code.split_at(HEADER_BYTES);
    let number = |at: usize| f64::from_ne_bytes(header.as_chunks().0[at]);
    (Header { norm: number(0), scale: number(1), error: number(2) }, elements)
}

/// The header of a stored code, and the unit vector that it approximates.
pub(super) fn decode(code: &[u8]) -> (Header, impl ExactSizeIterator<Item = f32>) {
    let (header, elements) = split(code);
    (header, elements.iter().map(move |it| f32::from(it.cast_signed()) * header.scale as f32))
}

/// A range that contains a distance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub lower: f64,
    pub upper: f64,
}

/// A query's vector, prepared for comparisons with codes.
pub(crate) struct Estimator {
    field: VectorField,
    header: Header,
    code: Vec<i16>,
    kernel: Kernel,
}

impl Estimator {
    pub(crate) fn new(field: VectorField, vector: &[f64]) -> Estimator {
        let (header, code) = quantise(vector, QUERY_MAX);
        let code = code.iter().map(|it| *it as i16).collect();
        Estimator { field, header, code, kernel: Kernel::fastest() }
    }

    pub(crate) fn field(&self) -> &VectorField {
        &self.field
    }

    #[inline]
    pub(crate) fn bounds(&self, code: &[u8]) -> Bounds {
        let (Header { norm, scale, error }, elements) = split(code);
        let query = self.header;
        let error = error + query.error * (1.0 + error) + MARGIN;
        if !error.is_finite() {
            return Bounds { lower: f64::NEG_INFINITY, upper: f64::INFINITY };
        }
        let cosine = self.kernel.dot(elements, &self.code) as f64 * scale * query.scale;
        let (base, factor) = match self.field.metric {
            Metric::Cosine => (1.0, 1.0),
            Metric::InnerProduct => (1.0, norm * query.norm),
            Metric::L2 => (norm * norm + query.norm * query.norm, 2.0 * norm * query.norm),
        };
        let (middle, radius) = (base - factor * cosine, factor * error + base * MARGIN);
        let element = self.field.element;
        Bounds { lower: round(element, middle - radius), upper: round(element, middle + radius) }
    }
}

#[cfg(test)]
mod tests {
    use super::{Bounds, Estimator, HEADER_BYTES, encode};
    use crate::schema::{Element, Metric, VectorField};
    use crate::vector::distance;

    fn check(metric: Metric, element: Element, stored: &[f64], query: &[f64]) -> Bounds {
        let field = VectorField { element, dimensions: stored.len(), metric, graph: None };
        let mut code = vec![0; HEADER_BYTES + stored.len()];
        encode(stored, &mut code);
        let bounds = Estimator::new(field, query).bounds(&code);
        let exact = distance(&field, stored, query);
        assert!((bounds.lower..=bounds.upper).contains(&exact), "{field:?}: {exact} {bounds:?}");
        bounds
    }

    #[test]
    fn bounds_contain_the_distance_at_every_magnitude() {
        let scales = [0.0, 1e-320, 1e-59, 1e-20, 1.0, 1.0, 1.0, 300.0, 1e25, 1e58, 1e308];
        let mut rng = fastrand::Rng::with_seed(1);
        for round in 0..2000 {
            let [a, b]: [Vec<f64>; 2] = std::array::from_fn(|_| {
                let (scale, skew) = (scales[rng.usize(..scales.len())], rng.i32(0..8));
                (0..=round % 40).map(|_| (rng.f64() * 2.0 - 1.0).powi(skew) * scale).collect()
            });
            for metric in [Metric::Cosine, Metric::InnerProduct, Metric::L2] {
                for element in [Element::Float32, Element::Float64] {
                    check(metric, element, &a, &b);
                    check(metric, element, &a, &a);
                }
            }
        }
    }

    #[test]
    fn bounds_of_ordinary_vectors_are_narrow() {
        let mut rng = fastrand::Rng::with_seed(1);
        let [a, b] = [(); 2].map(|()| [(); 384].map(|()| rng.f64() - 0.5));
        let bounds = check(Metric::Cosine, Element::Float32, &a, &b);
        assert!(bounds.upper - bounds.lower < 0.01, "{bounds:?}");
    }
}

//! Reads stored vectors, and calculates their distances.

use half::{bf16, f16};

use crate::schema::{Element, Metric, Source, VectorField};

/// Reads the bytes of a hash's field, or the text of a JSON array. Returns `None` unless it has the
/// field's dimensions, and all elements are finite values of the field's type.
pub(crate) fn decode(field: &VectorField, source: Source, value: &[u8]) -> Option<Vec<f64>> {
    let vector = match source {
        Source::Hash if value.len() != field.dimensions * field.element.bytes() => return None,
        Source::Hash => from_binary(field.element, value),
        Source::Json => from_json(field, value)?,
    };
    (vector.len() == field.dimensions && vector.iter().all(|it| it.is_finite())).then_some(vector)
}

fn from_binary(element: Element, bytes: &[u8]) -> Vec<f64> {
    fn read<const N: usize, T: Into<f64>>(bytes: &[u8], one: impl Fn([u8; N]) -> T) -> Vec<f64> {
        bytes.as_chunks().0.iter().map(|it| one(*it).into()).collect()
    }
    match element {
        Element::Float16 => read(bytes, f16::from_le_bytes),
        Element::BFloat16 => read(bytes, bf16::from_le_bytes),
        Element::Float32 => read(bytes, f32::from_le_bytes),
        Element::Float64 => read(bytes, f64::from_le_bytes),
        Element::Int8 => read(bytes, i8::from_le_bytes),
        Element::Uint8 => read(bytes, u8::from_le_bytes),
    }
}

fn from_json(field: &VectorField, text: &[u8]) -> Option<Vec<f64>> {
    let elements = str::from_utf8(text).ok()?.strip_prefix('[')?.strip_suffix(']')?;
    let mut vector = Vec::with_capacity(field.dimensions);
    for element in elements.splitn(field.dimensions, ',') {
        let number: f64 = element.parse().ok()?;
        vector.push(match field.element {
            Element::Float16 => f16::from_f64(number).into(),
            Element::BFloat16 => bf16::from_f64(number).into(),
            Element::Float32 => f64::from(number as f32),
            Element::Float64 => number,
            Element::Int8 => (f64::from(number as i8) == number).then_some(number)?,
            Element::Uint8 => (f64::from(number as u8) == number).then_some(number)?,
        });
    }
    Some(vector)
}

/// Adds a term for each pair of elements. The order is fixed, so all processors get the same sum.
pub(super) fn sum(a: &[f64], b: &[f64], term: impl Fn(f64, f64) -> f64) -> f64 {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<8>(), b.as_chunks::<8>());
    let mut lanes = [0.0; 8];
    for (a, b) in a.iter().zip(b) {
        for (at, lane) in lanes.iter_mut().enumerate() {
            *lane += term(a[at], b[at]);
        }
    }
    lanes.into_iter().chain(a_rest.iter().zip(b_rest).map(|(a, b)| term(*a, *b))).sum()
}

pub(super) fn dot(a: &[f64], b: &[f64]) -> f64 {
    sum(a, b, |a, b| a * b)
}

/// The distance that results report, which is never NaN. A zero vector has a cosine of 0.
pub(crate) fn distance(field: &VectorField, a: &[f64], b: &[f64]) -> f64 {
    let distance = match field.metric {
        Metric::L2 => sum(a, b, |a, b| (a - b) * (a - b)),
        Metric::InnerProduct => 1.0 - dot(a, b),
        Metric::Cosine => match (dot(a, a) * dot(b, b)).sqrt() {
            0.0 => 1.0,
            norms => 1.0 - (dot(a, b) / norms).clamp(-1.0, 1.0),
        },
    };
    if distance.is_nan() { f64::INFINITY } else { round(field.element, distance) }
}

/// Distances have single precision unless the elements have more. Rounding preserves bounds.
pub(super) fn round(element: Element, distance: f64) -> f64 {
    if element == Element::Float64 { distance } else { f64::from(distance as f32) }
}

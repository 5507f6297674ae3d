//! Sizes and precision of vector codes.

/// Largest magnitude in the code of a stored vector.
pub(super) const CODE_MAX: i16 = 127;
/// Largest magnitude in the code of a query.
pub(super) const QUERY_MAX: i16 = 4095;
/// Most products that are added in 32 bits.
pub(super) const BLOCK_DIMENSIONS: usize = 4096;
const _: () = assert!(BLOCK_DIMENSIONS * CODE_MAX as usize * (QUERY_MAX as usize) < 1 << 31);

/// Largest allocation for codes, unless a single one is larger.
pub(super) const CHUNK_BYTES_MAX: usize = 64 << 10;
/// Bytes of a code that are prefetched. The processor follows longer ones by itself.
pub(super) const PREFETCH_BYTES_MAX: usize = 1024;

/// The relative margin of bounds, which covers all floating-point rounding.
pub(super) const MARGIN: f64 = 1e-6;
/// Outside these norms, products may overflow or underflow, so a code gives no bounds.
pub(super) const NORMS: std::ops::Range<f64> = 1e-60..1e60;

/// The dimensions for which a field has signs. With fewer, they rule out little. With more, the
/// write that creates the signs of a shard would take too long.
pub(crate) const SIGN_DIMENSIONS: std::ops::RangeInclusive<usize> = 64..=4096;
/// A shard has signs from this many vectors on, whose mean is its centre.
pub(super) const CENTRE_VECTORS: usize = 32;
/// How far ahead a scan of signs prefetches. Neighbouring documents usually have neighbouring rows.
pub(super) const SIGN_PREFETCH_BYTES: usize = 1024;
/// The rounds of a rotation.
pub(super) const ROTATION_ROUNDS: usize = 4;
/// A vector is ruled out if it is this many standard deviations too far away. Each tenfold
/// EF_RUNTIME beyond [`EFFORT_MIN`] adds one.
pub(super) const DEVIATIONS: f32 = 1.5;
/// A lower EF_RUNTIME counts as this.
pub(super) const EFFORT_MIN: usize = 100;
/// The margin for rounding in single precision, relative to a unit vector.
pub(super) const SIGN_MARGIN: f32 = 1e-4;
/// Outside these norms, products may overflow or underflow in single precision.
pub(super) const SIGN_NORMS: std::ops::Range<f64> = 1e-15..1e15;

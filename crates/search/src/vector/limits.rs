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

//! Vector search. The index keeps one byte per dimension, from which a query calculates bounds of
//! each distance. Only vectors that these cannot rule out are read from their documents.
//!
//! That search is exact. A field that is declared as HNSW also has one bit per dimension, with
//! which a query skips most of those bytes.

mod code;
mod exact;
mod kernel;
mod limits;
mod rotation;
mod rows;
mod signs;
mod store;

pub(crate) use code::{Bounds, Estimator};
pub(crate) use exact::{decode, distance};
pub(crate) use kernel::prefetch;
pub(crate) use limits::SIGN_DIMENSIONS;
pub(crate) use signs::{SignQuery, sign_row_bytes};
pub(crate) use store::Vectors;

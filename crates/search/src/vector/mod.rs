//! Exact vector search. The index keeps one byte per dimension, from which a query calculates
//! bounds of each distance. Only vectors that these cannot rule out are read from their documents.

mod code;
mod exact;
mod kernel;
mod limits;
mod store;

pub(crate) use code::{Bounds, Estimator};
pub(crate) use exact::{decode, distance};
pub(crate) use kernel::prefetch;
pub(crate) use store::Vectors;

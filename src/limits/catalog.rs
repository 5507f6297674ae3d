//! Limits of changes to index definitions. Their number and size are limited in `cluster::control`.

/// Most changes that wait on a node; further ones are refused.
pub const INDEX_EDITS_MAX: usize = 128;

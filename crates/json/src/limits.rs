//! Limits of documents and paths.

/// Most levels of arrays and objects. `serde_json` has the same limit.
pub(crate) const DEPTH_MAX: usize = 127;
/// Longest path.
pub(crate) const PATH_BYTES_MAX: usize = 4096;
/// Most levels of filters and parentheses in a path.
pub(crate) const FILTER_DEPTH_MAX: usize = 32;
/// Most values that a path, or a beginning of it, matches.
pub(crate) const MATCHES_MAX: usize = 1_000_000;

/// The work that any command may do, in bytes that it skips over.
pub(crate) const WORK_BYTES: usize = 32 << 20;
/// A command may also skip over each of its documents this many times.
pub(crate) const WORK_PASSES: usize = 64;
/// Copying this many bytes costs as much as skipping over one.
pub(crate) const COPIED_PER_SKIPPED: usize = 8;
/// Visiting a value or testing a condition counts as this many bytes.
pub(crate) const VISIT_BYTES: usize = 8;

/// Up to this many members of an object are compared with each other, and more are sorted.
pub(crate) const FEW_MEMBERS: usize = 16;

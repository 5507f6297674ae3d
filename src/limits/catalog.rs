//! Limits of changes to index definitions. Their number and size are limited in `cluster::control`.

/// Most changes that wait on a node; further ones are refused.
pub const INDEX_EDITS_MAX: usize = 128;
/// Most attempts to change the definitions of a cluster while other nodes change them.
pub const INDEX_ATTEMPTS_MAX: usize = 64;
/// Wait before a node tries again to store the cluster's definitions, or to propose a change.
pub const INDEX_RETRY_MS: u64 = 1000;
/// Longest wait until all nodes have a change, before the client that made it gets its reply.
pub const INDEX_SPREAD_MS_MAX: u64 = 2000;
/// Longest further wait until the client's own node has the change, which takes several disk syncs.
pub const INDEX_CONFIRM_MS_MAX: u64 = 30_000;

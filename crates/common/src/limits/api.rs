//! Limits of the REST API.

/// Default of `api.max_connections`.
pub const CONNECTIONS_DEFAULT: usize = 12_000;

//! Limits of everything before a connection's first command: address lists, the PROXY protocol and
//! TLS.

/// Most networks in one list of section `guard`.
pub const NETWORKS_MAX: usize = 16 * 1024;

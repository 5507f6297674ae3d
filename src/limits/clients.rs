//! Bounds of commands about the clients of other nodes.

/// Most bytes of CLIENT LIST that come from other nodes, about 100,000 clients. Each node has an
/// equal share, and the command fails if one needs more.
pub const CLIENT_LIST_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The smallest share of a node in a large cluster.
pub const CLIENT_LIST_NODE_BYTES_MIN: usize = 1024 * 1024;
/// Most CLIENT LIST commands of a node that ask other nodes at a time. Further ones wait.
pub const CLIENT_LISTS_MAX: usize = 4;
/// Longest such wait, after which the command fails.
pub const CLIENT_LIST_WAIT_MS_MAX: u64 = 10_000;
/// Most bytes of the filters of CLIENT LIST and KILL that are sent to other nodes.
pub const CLIENT_FILTER_BYTES_MAX: usize = 1024 * 1024;
/// How long CLIENT KILL and UNBLOCK wait for a node that has not replied to count as down.
pub const CLIENTS_DOWN_WAIT_MS_MAX: u64 = 2000;
/// Interval at which a node checks the receivers of its redirected invalidations on other nodes.
pub const REDIRECT_CHECK_MS: u64 = 500;
/// A node notes a blocking pop in database 0 at most this often.
pub const CACHE_QUEUE_NOTE_MS: u64 = 1000;
/// The finding `queue_in_cache` lasts this long after such a pop.
pub const CACHE_QUEUE_SHOWN_MS: u64 = 60_000;

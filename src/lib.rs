//! CrabCache as a library. These modules are offered to other programs:
//!
//! - [`node`] starts and runs a node.
//! - [`config`] loads its settings.
//! - [`engine`] stores items and executes commands, without a network.
//! - [`command`] parses commands and builds replies.
//! - [`resp`] decodes and encodes the Redis protocol.
//!
//! The enums of [`command`] gain variants when commands or options are added, so match them with a
//! wildcard arm.
//!
//! Slots and the ring are in `slot` and `ring` of the crate `crabcache-cluster`. `tests/api.rs` has
//! an example of each, which keeps compiling in later releases. All other modules are public only
//! for the project's own tests and benchmarks, and may change in any release.

pub mod node;

#[doc(inline)]
pub use crabcache_common::config;
#[doc(inline)]
pub use crabcache_engine::engine;
#[doc(inline)]
pub use crabcache_protocol::{command, resp};

#[doc(hidden)]
pub use crabcache_common::{acl, clock, folder, metrics, security, vitals};
#[doc(hidden)]
pub use crabcache_control::{control, peer};
use crabcache_engine::nonblocking;
#[doc(hidden)]
pub use crabcache_protocol::memcached;
#[doc(hidden)]
pub use crabcache_wal::wal;

#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod dispatch;
#[doc(hidden)]
pub mod forward;
#[doc(hidden)]
pub mod guard;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod limits;
#[doc(hidden)]
pub mod messages;
#[doc(hidden)]
pub mod replication;
#[doc(hidden)]
pub mod script;
#[doc(hidden)]
pub mod server;
mod spare;
#[doc(hidden)]
pub mod trace;
#[doc(hidden)]
pub mod worker;

//! CrabCache as a library. These modules are offered to other programs:
//!
//! - [`node`] starts and runs a node.
//! - [`config`] loads its settings.
//! - [`engine`] stores items and executes commands, without a network.
//! - [`command`] parses commands and builds replies.
//! - [`resp`] decodes and encodes the Redis protocol.
//!
//! Slots and the ring are in `slot` and `ring` of the crate `crabcache-cluster`.
//! `tests/api/main.rs` has an example of each. All other modules are public only for the project's
//! own tests and benchmarks, and may change in any release.
//!
//! # Compatibility
//!
//! Documented items may be deprecated, but are not removed. A program keeps compiling with later
//! releases if it follows two rules:
//!
//! - End the literals of [`config::Config`], the other structs of [`config`] that implement
//!   `Default`, and [`engine::EngineOptions`] with `..Default::default()`, and their patterns with
//!   `..`. New settings are new public fields.
//! - Match the enums of [`command`] with a wildcard arm, and do not rely on the length of their
//!   `ALL` arrays. New commands and options are new variants.
//!
//! Errors and all other enums gain variants only if they are `#[non_exhaustive]`. A new kind of
//! failure is reported in an existing variant, such as [`node::NodeError::System`].

pub mod node;

#[doc(inline)]
pub use crabcache_common::config;
use crabcache_common::free_memory;
#[doc(inline)]
pub use crabcache_engine::engine;
#[doc(inline)]
pub use crabcache_protocol::{command, resp};

#[doc(hidden)]
pub use crabcache_common::{acl, clock, folder, insight, metrics, security, vitals};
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
mod catalog;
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
pub mod standby;
#[doc(hidden)]
pub mod trace;
#[doc(hidden)]
pub mod worker;

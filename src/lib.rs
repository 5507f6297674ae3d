//! The CrabCache server. [`node`] builds a node from the other modules and runs it.
//!
//! The modules are public only for the project's own binary, tests and benchmarks, and may change
//! in any release. Applications use the crate `crabcache-client`.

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

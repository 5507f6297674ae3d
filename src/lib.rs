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

pub mod command;
pub mod config;
pub mod engine;
pub mod node;
pub mod resp;

#[doc(hidden)]
pub mod acl;
#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod clock;
#[doc(hidden)]
pub mod control;
#[doc(hidden)]
pub mod dispatch;
#[doc(hidden)]
pub mod folder;
#[doc(hidden)]
pub mod forward;
#[doc(hidden)]
pub mod guard;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod limits;
#[doc(hidden)]
pub mod memcached;
#[doc(hidden)]
pub mod messages;
#[doc(hidden)]
pub mod metrics;
mod nonblocking;
#[doc(hidden)]
pub mod peer;
#[doc(hidden)]
pub mod replication;
#[doc(hidden)]
pub mod script;
#[doc(hidden)]
pub mod security;
#[doc(hidden)]
pub mod server;
mod spare;
#[doc(hidden)]
pub mod trace;
#[doc(hidden)]
pub mod vitals;
#[doc(hidden)]
pub mod wal;
#[doc(hidden)]
pub mod worker;

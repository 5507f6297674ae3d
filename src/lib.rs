//! The CrabCache server. [`node`] builds a node from the other modules and runs it.
//!
//! The modules are public only for the project's own binary, tests and benchmarks, and may change
//! in any release. Applications use the crate `crabcache-client`.

pub mod node;

pub mod api;
pub mod audit;
mod catalog;
pub mod cli;
pub mod dispatch;
pub mod forward;
pub mod guard;
pub mod http;
pub mod limits;
pub mod messages;
mod messenger;
mod replicated;
pub mod replication;
pub mod script;
pub mod server;
mod spare;
pub mod standby;
pub mod trace;
pub mod worker;

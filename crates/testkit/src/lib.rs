//! Servers, clients and fixtures that the tests of CrabCache's crates share.
//!
//! The kit runs the `crabcache` binary but does not link the server, so any crate can use it.
//!
//! | Variable | Meaning |
//! |---|---|
//! | `CRABCACHE_REQUIRE_ALL` | With `1`, a missing prerequisite fails the test |
//! | `CRABCACHE_REFERENCE` | Path of a current `redis-server` |
//! | `CRABCACHE_VALKEY` | Path of `valkey-server` |
//! | `CRABCACHE_PREVIOUS` | Binary of the previous release |
//! | `CRABCACHE_PYTHON` | The Python interpreter to try first |
//! | `CRABCACHE_SEARCH_PYTHON` | The one that has RedisVL, LangGraph, LangChain and redis-om |
//! | `CRABCACHE_ARQ_PYTHON` | The one that has arq, which needs an older redis-py |
//! | `CRABCACHE_CLUSTER_SLOTS` | How many real clusters run at once; 3 by default |
//! | `CRABCACHE_PATIENCE` | Seconds until a wait for a condition fails; 180 by default |
//! | `CRABCACHE_SEED` | Seed of random commands and of placements; 1 by default |
//! | `CRABCACHE_TEST_PERCENT` | Length of simulations and other long tests; 10 by default |

pub mod acl;
#[cfg(feature = "clients")]
pub mod certificates;
pub mod cgroup;
mod client;
pub mod dashboard;
pub mod database_scenarios;
pub mod dataset;
pub mod demo;
pub mod disk;
pub mod event_streams;
pub mod folders;
mod follow;
#[cfg(feature = "clients")]
pub mod import;
pub mod insight;
mod length;
pub mod logs;
pub mod memcached;
pub mod mount;
mod node;
pub mod nodes;
pub mod ports;
mod prerequisites;
mod process;
mod redis_server;
pub mod replicated;
pub mod replies;
pub mod resident;
pub mod rest;
pub mod samples;
mod slots;
pub mod state;
mod wait;

pub use client::{Client, resp};
pub use fastrand::Rng;
pub use follow::Follow;
pub use length::{number, scaled, seed, shortened};
pub use node::Node;
pub use prerequisites::{python, require, require_program, require_some, variable};
pub use process::{
    Running, binary, build_directory, compile_library, crabcache, raise_descriptor_limit,
    with_timeout,
};
pub use redis_server::Redis;
pub use slots::Slots;
pub use wait::{PATIENCE, eventually, within_patience};

//! The replication driver, which applies the decisions of `cluster::replication` to the engine.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod limits;
mod logging;
pub mod replication;

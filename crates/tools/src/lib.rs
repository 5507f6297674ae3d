//! The command-line tools: cluster administration, backups, migration, demo and benchmark.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod cli;
pub mod limits;

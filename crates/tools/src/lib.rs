//! The command-line tools: cluster administration, backups, migration, demo and benchmark.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod cli;
pub mod limits;

use crabcache_common::{clock, config, folder, insight, security, vitals};
use crabcache_engine::engine;
use crabcache_protocol::{command, resp};
use crabcache_wal::wal;

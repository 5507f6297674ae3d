//! The write-ahead log, snapshots, recovery and backups.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod limits;
pub mod wal;

use crabcache_common::{clock, config, folder, free_memory, logging, metrics};
use crabcache_engine::engine;
use crabcache_protocol::command;

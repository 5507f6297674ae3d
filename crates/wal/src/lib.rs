//! The write-ahead log, snapshots, recovery and backups.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod limits;
pub mod wal;

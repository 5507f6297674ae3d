//! The write-ahead log, snapshots and recovery, also on failing disks.

#[path = "../../../engine/tests/engine/engine_ops/mod.rs"]
mod engine_ops;
mod wal_lane;
mod wal_log;
mod wal_recovery;
mod wal_snapshot;
mod wal_world;

//! The log on disk: files, segments, the lane that writes them, and recovery. Knows what a frame
//! is, but not what its records mean; knows neither connections nor commands.
//!
//! The folder holds segments, `00000000000000000042.wal`, and spare files, `….spare`. To turn a
//! spare file into a segment, its header is written and synced, then it is renamed. A segment
//! therefore always has a valid header, and a broken one means damage. A segment begins only when
//! all earlier ones are on disk; what was abandoned after an error is truncated first. A second
//! folder holds the snapshots, `00000000000000000007.snap`, of which the newest counts.

pub mod backup;
pub mod bell;
mod budget;
pub mod collect;
pub mod commits;
pub mod files;
mod gather;
pub mod history;
pub mod indexes;
pub mod intact;
pub mod lane;
pub mod lock;
pub mod log;
pub mod recovery;
pub mod segment;
pub mod snapshot;
pub mod snapshotter;

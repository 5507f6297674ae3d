//! Backups: all items of a node in one file, created while the node serves clients, verified as a
//! whole, and restored to a data directory. This module does no network I/O.
//!
//! The format is that of a snapshot with another header: "CRABBAK1" in the first block, then the
//! frames of all groups. The last frame contains its own offset, and only the [`Appendix`] follows.

mod appendix;
mod assemble;
mod count;
mod database_map;
mod import;
mod omissions;
mod read;
mod restore;
mod write;

pub use appendix::Appendix;
pub use assemble::BackupWriter;
pub use database_map::{DatabaseMap, MapError, Renumbering, describe_size, describe_sources};
pub use import::{
    Contents, DirectoryWriter, Evaluator, KeyFile, RedisIndex, RedisIndexes, SpillMap, StoredKey,
    has_long_producer_id, idempotence_of, key_positions, library_name, loses_producers,
    raw_library_name, replayable, unnamed_file,
};
pub use omissions::{Omissions, quoted};
pub use read::{BackupFacts, verify};
pub use restore::restore;
pub use write::{BackupStream, Interruption, end_marker};

use std::io;
use std::path::{Path, PathBuf};

/// File that exists while a data directory is being restored. The directory must not be used before
/// it is gone.
pub const RESTORING: &str = "RESTORING";

/// Why a backup could not be created or used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A file or directory could not be read or written.
    #[error("{}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
    /// The file is damaged or not a backup.
    #[error("{} at byte {offset}: {reason}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Offset of the damage.
        offset: u64,
        /// Description of the damage.
        reason: String,
    },
    /// This file or directory cannot be used, for this reason.
    #[error("{}: {}", .0.display(), .1)]
    Place(PathBuf, String),
    /// The databases of an import cannot be numbered as requested.
    #[error(transparent)]
    Map(#[from] MapError),
}

impl BackupError {
    /// Wraps a system error with the file's path.
    pub fn io(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
        let path = path.to_owned();
        move |error| BackupError::Io(path, error)
    }
}

//! The file of a control store: made whole or not at all, opened only when all of it is as it was
//! written, replaced when it is not. Knows no rows.

use super::full::Fillable;
use super::inspect::{inspect, is_unfinished};
use super::{BadDisk, DiskError};
use crate::limits::{CONTROL_DISK_CACHE_BYTES, CONTROL_REOPEN_FREE_BYTES};
use crabcache_common::folder;
use crabcache_common::logging;
use redb::backends::FileBackend;
use redb::{Database, StorageBackend};
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::ops::Bound::Unbounded;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Its name in its folder.
const NAME: &str = "raft.redb";
/// Its name while it is made.
const NAME_NEW: &str = "raft.redb.new";
/// The name of one that was damaged, for people: nothing reads it.
const NAME_DAMAGED: &str = "raft.redb.damaged";
/// The name of the temporary file that tests for free space.
const NAME_PROBE: &str = "raft.redb.probe";

/// Where a store's file is.
pub(super) struct Location {
    pub(super) folder: PathBuf,
    /// Simulates a full or slow disk in tests.
    pub(super) disk: Option<BadDisk>,
}

impl Location {
    /// Opens the file. Where there is none, or one that was never finished, it is made, and `fill`
    /// writes what it holds from its first moment on.
    ///
    /// # Errors
    /// When it is in use or damaged, or the system refuses.
    pub(super) fn open(
        &self,
        fill: impl Fn(&Database) -> Result<(), DiskError>,
    ) -> Result<Database, DiskError> {
        fs::create_dir_all(&self.folder).map_err(DiskError::Io)?;
        let path = self.folder.join(NAME);
        if !path.try_exists().map_err(DiskError::Io)? {
            self.make(&fill)?;
        }
        let (mut file, mut bytes) = read_locked(&path)?;
        if is_unfinished(&bytes) {
            self.make(&fill)?;
            (file, bytes) = read_locked(&path)?;
        }
        // redb is to open exactly what was inspected.
        file.write_all_at(&inspect(bytes)?, 0).map_err(DiskError::Io)?;
        // A name that a crash could take back would be a lost store.
        folder::sync(&self.folder).map_err(DiskError::Io)?;
        self.database(file)
    }

    /// Puts a new file in place of one that is damaged, which stays under another name.
    ///
    /// # Errors
    /// The system's; the damaged one is then where it was.
    pub(super) fn replace(
        &self,
        fill: impl Fn(&Database) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let (damaged, kept) = (self.folder.join(NAME), self.folder.join(NAME_DAMAGED));
        let _ = fs::remove_file(&kept);
        let linked = fs::hard_link(&damaged, &kept);
        if let Err(error) = linked.or_else(|_| fs::copy(&damaged, &kept).map(drop)) {
            logging::warn!(%error, "cannot keep a backup of the damaged control store");
        }
        self.make(&fill)
    }

    /// Checks that the file can grow. Writing a probe also detects quotas and read-only mounts.
    ///
    /// # Errors
    /// If the probe cannot be written.
    pub(super) fn check_space(&self) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        let path = self.folder.join(NAME_PROBE);
        let probe = folder::private_file().open(&path)?;
        fs::remove_file(&path)?;
        probe.write_all_at(&vec![0xff; CONTROL_REOPEN_FREE_BYTES], 0)?;
        probe.sync_data()
    }

    /// Makes the file under another name first: a start that is cut short leaves nothing that the
    /// next one would take for a store.
    fn make(&self, fill: &impl Fn(&Database) -> Result<(), DiskError>) -> Result<(), DiskError> {
        let new = self.folder.join(NAME_NEW);
        let mut options = folder::private_file();
        options.read(true);
        let database = self.database(options.open(&new).map_err(DiskError::Io)?)?;
        fill(&database)?;
        drop(database);
        fs::rename(&new, self.folder.join(NAME))
            .and_then(|()| folder::sync(&self.folder))
            .map_err(DiskError::Io)
    }

    fn database(&self, file: File) -> Result<Database, DiskError> {
        let file = FileBackend::new(file);
        let mut builder = Database::builder();
        builder.set_cache_size(CONTROL_DISK_CACHE_BYTES);
        Ok(match &self.disk {
            None => builder.create_with_backend(file)?,
            Some(disk) => builder.create_with_backend(Fillable::new(file, disk.clone()))?,
        })
    }
}

/// The file and what is in it, which no other process writes from now on.
fn read_locked(path: &Path) -> Result<(File, Vec<u8>), DiskError> {
    let mut file = File::options().read(true).write(true).open(path).map_err(DiskError::Io)?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => return Err(DiskError::Busy),
        // On a file system without locks the node's lock on the folder above has to do.
        Ok(()) | Err(TryLockError::Error(_)) => {}
    }
    // Once redb has opened the file, it replaces that lock with locks on ranges.
    let ranges = FileBackend::new(file.try_clone().map_err(DiskError::Io)?);
    if ranges.query_lock_range(Unbounded, Unbounded).is_ok_and(|is_locked| is_locked) {
        return Err(DiskError::Busy);
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(DiskError::Io)?;
    Ok((file, bytes))
}

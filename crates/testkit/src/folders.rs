//! Folders for tests that write and sync often and ask nothing of the disk: in memory, where syncs
//! cost nothing, however slow the disk of the machine is.

use tempfile::TempDir;

/// An empty folder, on disk where the system has none in memory.
pub fn in_memory() -> TempDir {
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    folder.expect("a folder")
}

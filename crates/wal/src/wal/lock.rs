//! Ensures that only one process uses a data folder.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

const NAME: &str = "LOCK";

/// The lock on a data folder, which is released when this is dropped.
#[derive(Debug)]
pub struct FolderLock(File);

impl FolderLock {
    fn acquire(file: File) -> Option<FolderLock> {
        file.try_lock().ok().map(|()| FolderLock(file))
    }
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is being started has a copy of the descriptor
        // until it executes its program.
        let _ = self.0.unlock();
    }
}

/// Locks a data folder; `None` if a node is using it.
///
/// # Errors
/// When the lock cannot be made there.
pub fn take(folder: &Path) -> io::Result<Option<FolderLock>> {
    let path = folder.join(NAME);
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    Ok(FolderLock::acquire(file))
}

/// Whether a node is using the data folder.
pub fn is_owned(folder: &Path) -> bool {
    File::open(folder.join(NAME)).is_ok_and(|file| FolderLock::acquire(file).is_none())
}

#[cfg(test)]
mod tests {
    use super::{is_owned, take};

    #[test]
    fn an_inherited_descriptor_does_not_keep_the_lock() {
        let folder = tempfile::tempdir().expect("a folder");
        let lock = take(folder.path()).expect("a file").expect("a free folder");
        let _inherited = lock.0.try_clone().expect("a descriptor");
        assert!(is_owned(folder.path()));
        drop(lock);
        assert!(!is_owned(folder.path()));
    }
}

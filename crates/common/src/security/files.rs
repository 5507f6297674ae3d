//! Files that only their owner may read, and that are replaced only on request: what a write that
//! was cut short has left is put aside. Knows nothing of what is in them.

use super::SecurityError;
use crate::config::text::{self, TextError};
use crate::folder;
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// Permissions of files.
const OWNER_FILE: u32 = 0o600;
const OWNER_FOLDER: u32 = 0o700;

/// Writes the files into a folder, which is created if necessary. If any of them exists, none is
/// written. Each has its permissions from the moment it exists.
///
/// # Errors
/// Which file it is and what the system says.
pub(super) fn create(dir: &Path, files: &[(&str, &str)]) -> Result<Vec<PathBuf>, SecurityError> {
    let paths: Vec<PathBuf> = files.iter().map(|(name, _)| dir.join(name)).collect();
    if let Some(there) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(SecurityError::Exists(there.clone()));
    }
    DirBuilder::new()
        .recursive(true)
        .mode(OWNER_FOLDER)
        .create(dir)
        .map_err(|error| failed(dir, &error))?;
    for (done, (path, (_, text))) in paths.iter().zip(files).enumerate() {
        if let Err(error) = write(path, text) {
            // Remove only what this call created.
            let ours = if error.kind() == ErrorKind::AlreadyExists { done } else { done + 1 };
            for made in &paths[..ours] {
                let _ = std::fs::remove_file(made);
            }
            return Err(failed(path, &error));
        }
    }
    folder::sync(dir).map_err(|error| failed(dir, &error))?;
    Ok(paths)
}

/// Replaces a file in one step, so that a running node reads either the old or the new one. The new
/// one gets the owner and permissions of the old one.
///
/// # Errors
/// Which file it is and what the system says.
pub fn replace(dir: &Path, name: &str, text: &str) -> Result<(), SecurityError> {
    let path = dir.join(name);
    let replaced = path.metadata().and_then(|old| {
        folder::replace_with(&path, text.as_bytes(), |new| {
            fchown(new, Some(old.uid()), Some(old.gid()))
        })
    });
    replaced.map_err(|error| failed(&path, &error))
}

/// Whether a file exists and is not empty. An empty file is left from an interrupted write.
pub fn is_written(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.len() > 0)
}

/// Renames an incomplete set of files. They are kept, because one of them may be somebody's only
/// key.
///
/// # Errors
/// Which file it is and what the system says.
pub(super) fn put_aside(dir: &Path, names: &[&str]) -> Result<(), SecurityError> {
    for name in names {
        let path = dir.join(name);
        match std::fs::rename(&path, dir.join(format!("{name}.unfinished"))) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(&path, &error)),
            _ => {}
        }
    }
    Ok(())
}

/// Renames a file durably, and replaces the target if that exists.
///
/// # Errors
/// Which file it is and what the system says.
pub(super) fn rename(dir: &Path, from: &str, to: &str) -> Result<(), SecurityError> {
    let path = dir.join(from);
    let renamed = std::fs::rename(&path, dir.join(to)).and_then(|()| folder::sync(dir));
    renamed.map_err(|error| failed(&path, &error))
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(OWNER_FILE).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// The text of a file, as an editor may have saved it.
///
/// # Errors
/// Which file it is and what the system says.
pub(super) fn read(path: &Path) -> Result<String, SecurityError> {
    let failed =
        |error: TextError| SecurityError::File { path: path.to_owned(), reason: error.to_string() };
    text::read(path).map_err(failed)
}

pub(super) fn failed(path: &Path, error: &io::Error) -> SecurityError {
    if error.kind() == ErrorKind::AlreadyExists {
        return SecurityError::Exists(path.to_owned());
    }
    SecurityError::File { path: path.to_owned(), reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::create;
    use crate::security::SecurityError;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn only_the_owner_reads_and_nothing_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("a/b");
        let paths = create(&inner, &[("one", "1"), ("two", "2")]).unwrap();
        let mode = |path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert!(paths.iter().all(|path| mode(path) == 0o600));
        assert_eq!(mode(&inner), 0o700);
        let again = create(&inner, &[("three", "3"), ("two", "other")]);
        assert_eq!(again, Err(SecurityError::Exists(inner.join("two"))));
        assert!(!inner.join("three").exists());
        assert_eq!(std::fs::read_to_string(&paths[1]).unwrap(), "2");
    }
}

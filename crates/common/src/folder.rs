//! Creates private files, replaces files in one step, and makes the entries of a directory durable.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Where a node of a cluster keeps what the cluster agreed on, below its data folder.
pub const CONTROL_FOLDER: &str = "control";
/// The function libraries in a data directory, in the format of FUNCTION DUMP.
pub const FUNCTIONS_FILE: &str = "functions";
/// The version of the cluster's libraries that [`FUNCTIONS_FILE`] has.
pub const FUNCTIONS_VERSION_FILE: &str = "functions.version";

/// Options that create or empty a file for users' data. Only its owner can read a new one.
pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options
}

/// Replaces or creates a file durably and in one step, so that no reader and no crash sees a part
/// of it. The file keeps its permissions, and only its owner can read a new one.
///
/// # Errors
/// When the directory is not writable, or its disk fails.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, bytes, |_| Ok(()))
}

/// Like [`replace`], and calls `prepare` with the new file while that is still private.
pub(crate) fn replace_with(
    path: &Path,
    bytes: &[u8],
    prepare: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let (folder, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
    // In a container the number repeats, so crashes leave no growing pile of these files.
    let suffix = format!(".{}.new", std::process::id());
    let _ = std::fs::remove_file(path.with_added_extension(&suffix[1..]));
    let mut new =
        tempfile::Builder::new().prefix(name).rand_bytes(0).suffix(&suffix).tempfile_in(folder)?;
    let file = new.as_file_mut();
    file.write_all(bytes)?;
    prepare(file)?;
    if let Ok(old) = path.metadata() {
        file.set_permissions(old.permissions())?;
    }
    file.sync_all()?;
    new.persist(path)?;
    sync(folder)
}

/// Returns once the names in this folder survive a power cut: of files that were made, renamed or
/// removed in it. Some file systems (shared folders of VirtualBox, older CIFS) cannot do that for
/// a folder and say so with `EINVAL` or `EBADF`; as in Redis and PostgreSQL, that is no failure.
///
/// # Errors
/// When the folder cannot be opened, or its disk fails.
pub fn sync(folder: &Path) -> io::Result<()> {
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    passable(File::open(folder)?.sync_all())
}

fn passable(synced: io::Result<()>) -> io::Result<()> {
    synced.or_else(|error| match error.raw_os_error() {
        Some(libc::EINVAL | libc::EBADF) => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::{passable, replace, sync};
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;
    use std::{fs, io};

    #[test]
    fn new_file_is_private_and_failed_replacement_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (file, directory) = (dir.path().join("file"), dir.path().join("directory"));
        replace(&file, b"secret").unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        fs::create_dir(&directory).unwrap();
        assert!(replace(&directory, b"secret").is_err());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
    }

    #[test]
    fn a_file_system_that_cannot_sync_folders_is_no_failure() {
        let with = |code| passable(Err(io::Error::from_raw_os_error(code)));
        assert!(with(libc::EINVAL).is_ok() && with(libc::EBADF).is_ok());
        assert!(with(libc::EIO).is_err() && with(libc::ENOSPC).is_err());
        assert!(sync(Path::new("")).is_ok(), "the working folder");
        assert!(sync(Path::new("/no such folder")).is_err());
    }
}

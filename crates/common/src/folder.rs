//! Creates private files, and makes the entries of a directory durable.

use std::fs::{File, OpenOptions};
use std::io;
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
    use super::{passable, sync};
    use std::io;
    use std::path::Path;

    #[test]
    fn a_file_system_that_cannot_sync_folders_is_no_failure() {
        let with = |code| passable(Err(io::Error::from_raw_os_error(code)));
        assert!(with(libc::EINVAL).is_ok() && with(libc::EBADF).is_ok());
        assert!(with(libc::EIO).is_err() && with(libc::ENOSPC).is_err());
        assert!(sync(Path::new("")).is_ok(), "the working folder");
        assert!(sync(Path::new("/no such folder")).is_err());
    }
}

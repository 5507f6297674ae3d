//! The file `INTACT` in the log's directory. It names a run of the node, and states that the
//! directory has every record which that run acknowledged. Only then does the node keep its place
//! in synchronous groups after a restart.

use crabcache_common::folder;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

const FILE: &str = "INTACT";
const FILE_NEW: &str = "INTACT.new";

/// The run that the file names; `None` if it is missing or unreadable.
pub fn read(dir: &Path) -> Option<u64> {
    fs::read_to_string(dir.join(FILE)).ok()?.trim().parse().ok()
}

/// Names a run, durably.
///
/// # Errors
/// The system's.
pub fn write(dir: &Path, start: u64) -> io::Result<()> {
    let mut file = File::create(dir.join(FILE_NEW))?;
    writeln!(file, "{start}")?;
    file.sync_all()?;
    fs::rename(dir.join(FILE_NEW), dir.join(FILE))?;
    folder::sync(dir)
}

/// Withdraws the statement, durably.
///
/// # Errors
/// The system's.
pub fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| folder::sync(dir)),
    }
}

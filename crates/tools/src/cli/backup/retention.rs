//! `backup --keep`: names the backups in a directory, and deletes the oldest.

use crate::cli::files::Output;
use crabcache_common::clock;
use crabcache_wal::wal::backup::{BackupError, BackupFacts, verify};
use crabcache_wal::wal::segment::{FileKind, Header};
use std::cmp::Reverse;
use std::fs::{self, DirBuilder, DirEntry, File};
use std::num::NonZeroUsize;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Creates the directory if necessary, and the file for its next backup. All attempts use the same
/// temporary name, so that they exclude each other, and failed ones do not fill the disk.
pub(super) fn begin(directory: &Path) -> Result<Output, BackupError> {
    if directory.exists() && !directory.is_dir() {
        return Err(BackupError::Place(directory.to_owned(), "--keep needs a directory".into()));
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(BackupError::io(directory))?;
    Output::create(&directory.join("crabcache-next"), true)
}

/// The name repeats the header's time and random salt, which marks the file as written by `--keep`.
pub(super) fn file_name(header: &Header) -> String {
    let time = clock::rfc3339(header.created_ms).replace(['-', ':'], "");
    format!("crabcache-{time}-{:08x}.crab", header.salt.number())
}

/// Deletes all but `keep` backups of the same cluster as `new`, which stays whatever its time is.
pub(super) fn prune(
    directory: &Path,
    new: &BackupFacts,
    keep: NonZeroUsize,
    report: &dyn Fn(&str),
) -> Result<(), BackupError> {
    let entries = fs::read_dir(directory).map_err(BackupError::io(directory))?;
    let others = entries.flatten().filter_map(recognise).filter(|(it, _)| *it != new.header);
    let (mut own, foreign): (Vec<_>, Vec<_>) =
        others.partition(|(header, _)| header.number == new.header.number);
    if !foreign.is_empty() {
        report(&format!("kept {} backups of another or an earlier cluster", foreign.len()));
    }
    own.sort_by_key(|(header, _)| Reverse(header.created_ms));
    let (mut kept, mut has_keys) = (1, new.items > 0);
    for (_, path) in &own {
        if kept < keep.get() {
            match count_keys(path)? {
                Some(keys) => (kept, has_keys) = (kept + 1, has_keys || keys > 0),
                None => eprintln!("crabcache: {} is damaged and does not count", path.display()),
            }
        } else if !has_keys && count_keys(path)?.is_some_and(|keys| keys > 0) {
            has_keys = true;
            report(&format!("kept {}, the last backup with keys", path.display()));
        } else {
            fs::remove_file(path).map_err(BackupError::io(path))?;
            report(&format!("deleted {}", path.display()));
        }
    }
    Ok(())
}

/// `None` if the backup is damaged. Fails if it cannot be read, since it may be the last with keys.
fn count_keys(path: &Path) -> Result<Option<u64>, BackupError> {
    match verify(path, &mut |_| {}) {
        Err(BackupError::Damaged { .. }) => Ok(None),
        result => result.map(|facts| Some(facts.items)),
    }
}

/// The header and path of a file that `--keep` has written.
fn recognise(entry: DirEntry) -> Option<(Header, PathBuf)> {
    let path = entry.file_type().ok()?.is_file().then(|| entry.path())?;
    let header = Header::read(&File::open(&path).ok()?, FileKind::Backup).ok()?.ok()?;
    (entry.file_name() == *file_name(&header)).then_some((header, path))
}

#[cfg(test)]
mod tests {
    use super::{BackupError, Path, count_keys};

    #[test]
    fn read_error_is_not_taken_for_damage() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert!(matches!(count_keys(directory), Err(BackupError::Io(..))));
        assert!(matches!(count_keys(&directory.join("Cargo.toml")), Ok(None)));
    }
}

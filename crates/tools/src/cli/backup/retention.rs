//! `backup --keep`: names the backups in a directory, and deletes the oldest.

use crate::cli::files::Output;
use crate::clock;
use crate::wal::backup::{BackupError, BackupFacts, verify};
use crate::wal::segment::{FileKind, Header};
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
    let mut has_keys = new.items > 0;
    for (place, (_, path)) in (1..).zip(&own) {
        if !has_keys && is_intact_with_keys(path)? {
            has_keys = true;
            report(&format!("kept {}, the last backup with keys", path.display()));
        } else if place >= keep.get() {
            fs::remove_file(path).map_err(BackupError::io(path))?;
            report(&format!("deleted {}", path.display()));
        }
    }
    Ok(())
}

/// Fails if the file cannot be read, since it may then be the last backup with keys.
fn is_intact_with_keys(path: &Path) -> Result<bool, BackupError> {
    match verify(path, &mut |_| {}) {
        Err(BackupError::Damaged { .. }) => Ok(false),
        result => result.map(|facts| facts.items > 0),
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
    use super::{BackupError, Path, is_intact_with_keys};

    #[test]
    fn read_error_is_not_taken_for_damage() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert!(matches!(is_intact_with_keys(directory), Err(BackupError::Io(..))));
        assert!(matches!(is_intact_with_keys(&directory.join("Cargo.toml")), Ok(false)));
    }
}

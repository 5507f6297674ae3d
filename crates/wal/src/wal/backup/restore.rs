//! Makes a data directory out of a backup: a snapshot that a node begins with. Checks all of the
//! backup before it makes anything, and all of the snapshot before that gets its name.

use super::{BackupError, BackupFacts, RESTORING, verify};
use crate::wal::history::Record;
use crate::wal::indexes;
use crate::wal::lock;
use crate::wal::segment::{self, FileKind, HEADER_BYTES};
use crate::wal::snapshot;
use cluster::control::{HistoryId, fingerprint};
use crabcache_common::folder;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// Restores the backup `from` to the folder `to`, which must be empty or missing. Returns the
/// backup's content.
///
/// # Errors
/// When the backup is not whole: then nothing was made. When there is no place for it: then
/// nothing was changed. Otherwise what was made says of itself that it is not finished, and no
/// node starts from it.
pub fn restore(
    from: &Path,
    to: &Path,
    seen: &mut dyn FnMut(u64),
) -> Result<BackupFacts, BackupError> {
    let facts = verify(from, seen)?;
    check_place(to)?;
    let segment::Header { salt, number, created_ms } = facts.header;
    let cluster = HistoryId::new(number);
    let restored = cluster.is_none().then(|| fingerprint([salt.number().into(), created_ms]));
    fill(to, Record { cluster, restored, detached: None }, |unfinished| {
        copy(from, &facts, unfinished, NUMBER).map_err(BackupError::io(unfinished))?;
        write_functions(&facts, to).map_err(BackupError::io(to))?;
        if let Some(saved) = &facts.appendix.indexes {
            let path = to.join(indexes::FILE);
            indexes::write(&path, saved).map_err(|reason| BackupError::Place(path, reason))?;
        }
        compare(from, unfinished)
    })?;
    Ok(facts)
}

/// Stores the backup's function libraries where a node looks for them.
fn write_functions(facts: &BackupFacts, to: &Path) -> io::Result<()> {
    let write = |name, bytes: &[u8]| {
        let mut file = folder::private_file().open(to.join(name))?;
        file.write_all(bytes).and_then(|()| file.sync_all())
    };
    let has_any = facts.appendix.functions.as_ref().is_some_and(|all| !all.is_empty());
    let Some(dump) = facts.appendix.function_dump().filter(|_| has_any) else { return Ok(()) };
    if HistoryId::new(facts.header.number).is_some() {
        // With the lowest version, they count for a new cluster, but a node that rejoins its old
        // one does not bring back libraries that were deleted since.
        write(folder::FUNCTIONS_VERSION_FILE, b"1\n")?;
    }
    write(folder::FUNCTIONS_FILE, &dump)
}

/// Number of the only snapshot.
pub(super) const NUMBER: u64 = 1;

/// Makes a data folder with a snapshot, which `write` creates and checks.
pub(super) fn fill<T>(
    to: &Path,
    history: Record,
    write: impl FnOnce(&PathBuf) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    let folder = to.join(snapshot::FOLDER);
    fs::create_dir_all(to).map_err(BackupError::io(to))?;
    let mark = to.join(RESTORING);
    let made = File::create(&mark).and_then(|file| file.sync_all());
    made.and_then(|()| folder::sync(to)).map_err(BackupError::io(&mark))?;
    for folder in [&folder, &to.join(segment::FOLDER)] {
        fs::create_dir(folder).map_err(BackupError::io(folder))?;
    }
    let (unfinished, named) =
        (folder.join(snapshot::unfinished_name(NUMBER)), folder.join(snapshot::file_name(NUMBER)));
    let written = write(&unfinished)?;
    fs::rename(&unfinished, &named)
        .and_then(|()| folder::sync(&folder))
        .and_then(|()| history.write(to))
        .and_then(|()| fs::remove_file(&mark))
        .and_then(|()| folder::sync(to))
        .map_err(BackupError::io(&named))?;
    Ok(written)
}

/// Checks that a folder is empty or can be created.
pub(super) fn check_place(to: &Path) -> Result<(), BackupError> {
    let place = |reason: &str| BackupError::Place(to.to_owned(), reason.to_owned());
    let entries = match fs::read_dir(to) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(BackupError::Io(to.to_owned(), error)),
    };
    let names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
    // A file system of its own contains this folder from the start.
    if names.iter().all(|name| name == "lost+found") {
        return Ok(());
    }
    if lock::is_owned(to) {
        return Err(place("a node is running on it: restore to another directory"));
    }
    if names.iter().any(|name| name == RESTORING) {
        return Err(place(
            "an earlier restore to it was not finished: empty the directory, then try again",
        ));
    }
    Err(place("is not empty: restore to a new or empty directory"))
}

/// Copies a backup as a snapshot, with another header and without the appendix.
fn copy(from: &Path, facts: &BackupFacts, to: &PathBuf, number: u64) -> io::Result<()> {
    let mut block = vec![0; HEADER_BYTES];
    segment::Header { number, ..facts.header }.encode_as(FileKind::Snapshot, &mut block);
    let (mut source, mut file) = (File::open(from)?, folder::private_file().open(to)?);
    source.seek(SeekFrom::Start(HEADER_BYTES as u64))?;
    file.write_all(&block)?;
    let copied = io::copy(&mut source.take(facts.keys_end - HEADER_BYTES as u64), &mut file)?;
    if copied + HEADER_BYTES as u64 != facts.keys_end {
        return Err(io::Error::other("the backup changed while it was read"));
    }
    file.sync_all()
}

/// Compares the frames of the snapshot `to` with those of the backup.
fn compare(from: &Path, to: &Path) -> Result<(), BackupError> {
    let open = |path: &Path| {
        let file = File::open(path).and_then(|mut file| {
            file.seek(SeekFrom::Start(HEADER_BYTES as u64))?;
            Ok(file)
        });
        file.map_err(BackupError::io(path))
    };
    let (mut left, mut right) = (open(to)?, open(from)?);
    let (mut a, mut b) = (vec![0; 1 << 20], vec![0; 1 << 20]);
    let mut offset = HEADER_BYTES as u64;
    loop {
        let read = left.read(&mut a).map_err(BackupError::io(to))?;
        if read == 0 {
            return Ok(());
        }
        right.read_exact(&mut b[..read]).map_err(BackupError::io(from))?;
        if a[..read] != b[..read] {
            let (path, reason) = (to.to_owned(), "the copy differs from the backup".to_owned());
            return Err(BackupError::Damaged { path, offset, reason });
        }
        offset += read as u64;
    }
}

//! Reads RDB files and append-only files into a dataset.

use super::dataset::Dataset;
use super::files::{self, Files, Format, GZIP_TRUNCATED, Progress, TRUNCATED_KIND};
use crate::wal::backup::{BackupError, quoted};
use bytes::Bytes;
use crabcache_engine::limits::RESTORE_MEMORY_MAX;
use crabcache_protocol::command::Time;
use rdb::{Item, Reader, VERSION_VALKEY};
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

/// The RDB version of Redis 8.8. A later one may give the same bytes another meaning.
const REDIS_VERSION_MAX: u16 = 14;

/// Why loading ended before the end of the last file.
enum Stop {
    /// Nothing can be restored.
    Failed(BackupError),
    /// The data so far can be restored; the text says what is lost.
    Incomplete(String),
}

impl From<BackupError> for Stop {
    fn from(error: BackupError) -> Stop {
        Stop::Failed(error)
    }
}

/// Loads all files. Also returns what is lost if the commands are truncated or corrupt.
pub(super) fn load(
    files: &Files,
    now: Time,
    progress: &mut Progress<'_>,
) -> Result<(Dataset, Option<String>), BackupError> {
    let mut dataset = Dataset::new(now);
    let load_one = |path| load_file(path, files.has_manifest, &mut dataset, progress);
    match files.paths.iter().map(Path::new).try_for_each(load_one) {
        Ok(()) => Ok((dataset, None)),
        Err(Stop::Incomplete(loss)) => Ok((dataset, Some(loss))),
        Err(Stop::Failed(error)) => Err(error),
    }
}

fn failed(path: &Path, reason: impl ToString) -> Stop {
    Stop::Failed(BackupError::Place(path.to_owned(), reason.to_string()))
}

fn load_file(
    path: &Path,
    may_be_empty: bool,
    dataset: &mut Dataset,
    progress: &mut Progress<'_>,
) -> Result<(), Stop> {
    let (format, file) = files::open(path, progress)?;
    let mut commands = match format {
        Format::Empty if may_be_empty => return Ok(()),
        Format::Empty => return Err(failed(path, "the file is empty")),
        Format::Rdb => load_rdb(path, file, dataset)?,
        Format::Other => BufReader::new(file),
    };
    let mut replayed = 0;
    match replay(path, &mut commands, dataset, &mut replayed)? {
        None => Ok(()),
        Some(defect) if replayed == 0 && format == Format::Rdb => Err(Stop::Incomplete(format!(
            "any commands that follow the RDB data of {}: {defect}",
            path.display()
        ))),
        Some(defect) if replayed == 0 && !may_be_empty && defect == GZIP_TRUNCATED => {
            Err(failed(path, defect))
        }
        Some(defect) if replayed == 0 && !may_be_empty => {
            Err(failed(path, format!("neither an RDB file nor an append-only file: {defect}")))
        }
        Some(defect) => Err(Stop::Incomplete(format!(
            "everything after the first {replayed} commands of {}: {defect}",
            path.display()
        ))),
    }
}

/// Passes the keys of an RDB file to `visit`, and returns the reader at their end.
pub(super) fn read_rdb<R: Read, E: From<BackupError>>(
    path: &Path,
    file: R,
    mut visit: impl FnMut(Item<Vec<u8>>) -> Result<(), E>,
) -> Result<Reader<R>, E> {
    let unusable = |reason: String| BackupError::Place(path.to_owned(), reason);
    let reader = Reader::new(file, RESTORE_MEMORY_MAX).map_err(|error| unusable(error.to_string()));
    let mut reader = reader?.with_libraries();
    let version = reader.version();
    if version > REDIS_VERSION_MAX && version != VERSION_VALKEY {
        return Err(E::from(unusable(format!(
            "has RDB version {version}, which is newer than those of Redis 8.8 and Valkey 9.1: \
             copy from the running server with `crabcache migrate`"
        ))));
    }
    while let Some(item) = reader.next_payload().map_err(|error| match reader.failed_key() {
        Some(key) => unusable(format!("cannot read key {}: {error}", quoted(key))),
        None => unusable(error.to_string()),
    })? {
        visit(item)?;
    }
    Ok(reader)
}

/// Loads the keys of an RDB file, and returns what follows them.
fn load_rdb<R: Read>(path: &Path, file: R, dataset: &mut Dataset) -> Result<BufReader<R>, Stop> {
    let reader = read_rdb(path, file, |item| dataset.add_item(item).map_err(|e| failed(path, e)))?;
    reader.libraries().iter().for_each(|code| dataset.add_library(code));
    dataset.indexes.has_undecoded |= reader.has_search_indexes();
    Ok(reader.into_rest())
}

/// Replays commands up to the end of the file, or up to a defect, which is returned. A transaction
/// is replayed only if it is complete.
fn replay(
    path: &Path,
    commands: &mut impl BufRead,
    dataset: &mut Dataset,
    replayed: &mut u64,
) -> Result<Option<String>, Stop> {
    dataset.selected = 0;
    let (mut queued, mut in_transaction) = (Vec::new(), false);
    loop {
        let words: Vec<Bytes> = match rdb::read_command(commands) {
            Ok(Some(words)) => words.into_iter().map(Bytes::from).collect(),
            Ok(None) if in_transaction => {
                return Ok(Some("the file ends in the middle of a transaction".to_owned()));
            }
            Ok(None) => return Ok(None),
            Err(rdb::Error::Io(error)) if error.kind() != TRUNCATED_KIND => {
                return Err(failed(path, error));
            }
            Err(error) => return Ok(Some(error.to_string())),
        };
        match &words[0] {
            name if name.eq_ignore_ascii_case(b"MULTI") => in_transaction = true,
            name if name.eq_ignore_ascii_case(b"EXEC") => in_transaction = false,
            _ => queued.push(words),
        }
        if !in_transaction {
            *replayed += queued.len() as u64;
            let done = queued.drain(..).try_for_each(|words| dataset.replay(&words));
            done.map_err(|error| failed(path, error))?;
        }
    }
}

//! Reads RDB files and append-only files into a dataset.

use super::dataset::{Dataset, Scope, TooManyDatabases};
use super::files::{self, Files, Format, GZIP_TRUNCATED, Progress, TRUNCATED_KIND};
use crate::command::Time;
use crate::limits::RESTORE_MEMORY_MAX;
use crate::wal::backup::{BackupError, DatabaseMap, quoted};
use bytes::Bytes;
use rdb::Reader;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

/// Why loading ended before the end of the last file.
enum Stop {
    /// Nothing can be restored.
    Failed(BackupError),
    /// The data so far can be restored; the text says what is lost.
    Incomplete(String),
    /// Commands follow, and they may need keys that were skipped.
    NeedsAllKeys,
}

/// Loads all files. Also returns what is lost if the commands are truncated or corrupt.
pub(super) fn load(
    files: &Files,
    map: &DatabaseMap,
    now: Time,
    progress: &mut Progress<'_>,
) -> Result<(Dataset, Option<String>), BackupError> {
    // Skipping keys saves memory, but the file must be read again if it has commands after all.
    let may_skip = |path: &Path| {
        path.is_file() && !path.file_name().unwrap_or_default().to_string_lossy().contains(".aof")
    };
    let is_dump = !files.has_manifest && files.paths.iter().all(|path| may_skip(path));
    let mut scope = if is_dump { Scope::Live(map.clone()) } else { Scope::All };
    loop {
        let mut dataset = Dataset::new(scope, now);
        let load_one = |path| load_file(path, files.has_manifest, &mut dataset, progress);
        match files.paths.iter().map(Path::new).try_for_each(load_one) {
            Ok(()) => return Ok((dataset, None)),
            Err(Stop::Incomplete(loss)) => return Ok((dataset, Some(loss))),
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::NeedsAllKeys) => scope = Scope::All,
        }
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
    let (format, file) = files::open(path, progress).map_err(Stop::Failed)?;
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

/// Loads the keys of an RDB file, and returns what follows them.
fn load_rdb<R: Read>(path: &Path, file: R, dataset: &mut Dataset) -> Result<BufReader<R>, Stop> {
    let mut reader = Reader::new(file, RESTORE_MEMORY_MAX).map_err(|error| failed(path, error))?;
    loop {
        match (reader.next_payload(), reader.failed_key()) {
            (Ok(Some(item)), _) => dataset.add_item(item).map_err(|error| failed(path, error))?,
            (Ok(None), _) => break,
            (Err(error), None) => return Err(failed(path, error)),
            (Err(error), Some(key)) => {
                return Err(failed(path, format!("cannot read key {}: {error}", quoted(key))));
            }
        }
    }
    reader.libraries().iter().for_each(|code| dataset.add_library(code));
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
        if !dataset.can_replay() {
            return Err(Stop::NeedsAllKeys);
        }
        match &words[0] {
            name if name.eq_ignore_ascii_case(b"MULTI") => in_transaction = true,
            name if name.eq_ignore_ascii_case(b"EXEC") => in_transaction = false,
            _ => queued.push(words),
        }
        if !in_transaction {
            *replayed += queued.len() as u64;
            let done = queued.drain(..).try_for_each(|words| dataset.replay(&words));
            done.map_err(|error: TooManyDatabases| failed(path, error))?;
        }
    }
}

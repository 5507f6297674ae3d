//! Creates a data directory from the files of Redis or Valkey. An engine takes in their keys and
//! commands, and writes a snapshot as it does for a backup. All data is in memory meanwhile.

mod database;
mod dataset;
mod files;
mod load;

use super::restore::{NUMBER, check_place, fill};
use super::{BackupError, BackupFacts, BackupStream, verify};
use crate::clock;
use crate::command::Time;
use crate::engine::Engine;
use crate::wal::segment::{FileKind, HEADER_BYTES, Header};
use cluster::record::Salt;
use database::Database;
use dataset::Dataset;
use files::Progress;
use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Seek, Write};
use std::path::Path;
use std::sync::Arc;

/// The result of an import into a data directory.
#[derive(Debug)]
pub struct Imported {
    /// The directory's contents after the import.
    pub facts: BackupFacts,
    /// Keys that had expired.
    pub expired: u64,
    /// What the source has and the directory lacks, one line each.
    pub left_behind: Vec<String>,
}

/// Restores an RDB file, an append-only file or an append-only directory to the directory `to`,
/// which must be empty or missing. Without `database`, it restores database 0, and the others count
/// as left behind. `seen` receives the number of bytes read from time to time.
///
/// # Errors
/// When RDB data cannot be read to its end, or only other databases have keys: then nothing was
/// created. Otherwise as for a backup.
pub fn import(
    from: &Path,
    database: Option<u64>,
    to: &Path,
    seen: &mut dyn FnMut(u64),
) -> Result<Imported, BackupError> {
    check_place(to)?;
    let (files, number, now) = (files::find(from)?, database.unwrap_or(0), clock::now());
    let (mut dataset, loss) = load::load(&files, number, now, &mut Progress::new(seen))?;
    let chosen = dataset.databases.remove(&number).unwrap_or_else(Database::new);
    let loaded = chosen.len();
    chosen.clean_up(now);
    let mut left_behind: Vec<_> = chosen.omissions.lines().chain(loss).collect();
    if let Some(others) = databases_with_keys(&dataset) {
        if chosen.len() + chosen.omissions.count() == 0 {
            let reason = format!(
                "database {number} is empty, but there are keys in {others}: choose one with --db N"
            );
            return Err(BackupError::Place(from.to_owned(), reason));
        }
        if database.is_none() {
            left_behind
                .push(format!("{others}: CrabCache has one database; choose one with --db N"));
        }
    }
    if !dataset.libraries.is_empty() {
        let names = Vec::from_iter(dataset.libraries).join(", ");
        left_behind.push(format!("function libraries {names}: load them with FUNCTION LOAD"));
    }
    if !files.unread.is_empty() {
        let names = files.unread.join(", ");
        left_behind.push(format!("{names}: name the directory to restore all of its files"));
    }
    let facts = fill(to, |unfinished| write(&chosen.engine, now, unfinished, seen))?;
    let expired = dataset.expired + loaded.saturating_sub(facts.items);
    Ok(Imported { facts, expired, left_behind })
}

/// Lists the databases that have keys: `database 1 (5 keys), database 3 (2 keys)`.
fn databases_with_keys(dataset: &Dataset) -> Option<String> {
    let mut counts = dataset.unloaded.clone();
    for (number, database) in &dataset.databases {
        database.clean_up(dataset.clocks.now);
        counts.insert(*number, database.len() + database.omissions.count());
    }
    counts.retain(|_, keys| *keys > 0);
    let names = counts.iter().map(|(number, keys)| format!("database {number} ({keys} keys)"));
    (!counts.is_empty()).then(|| names.collect::<Vec<_>>().join(", "))
}

/// Writes a backup, checks it, and makes it a snapshot.
fn write(
    engine: &Arc<Engine>,
    now: Time,
    to: &Path,
    seen: &mut dyn FnMut(u64),
) -> Result<BackupFacts, BackupError> {
    let salt = Salt::new((clock::random_u64() as u32).max(1));
    let Some(salt) = salt else { unreachable!("the number is not 0") };
    let file = File::create_new(to).map_err(BackupError::io(to))?;
    let mut file = BufWriter::new(file);
    let mut stream = BackupStream::begin(engine.clone(), salt, now);
    while !stream.is_finished() {
        let parts = stream.read(now).map_err(|_| {
            BackupError::Place(to.to_owned(), "the data changed while it was written".to_owned())
        });
        for part in parts? {
            file.write_all(&part).map_err(BackupError::io(to))?;
        }
    }
    file.flush().map_err(BackupError::io(to))?;
    let facts = verify(to, seen)?;
    let mut block = vec![0; HEADER_BYTES];
    Header { number: NUMBER, ..facts.header }.encode_as(FileKind::Snapshot, &mut block);
    let finish = |mut file: File| {
        file.rewind()?;
        file.write_all(&block)?;
        file.sync_all()
    };
    let opened = OpenOptions::new().write(true).open(to);
    opened.and_then(finish).map_err(BackupError::io(to))?;
    Ok(facts)
}

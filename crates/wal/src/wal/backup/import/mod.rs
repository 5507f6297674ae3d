//! Creates a data directory from the files of Redis or Valkey. An engine for each database takes in
//! their keys and commands, and a snapshot is written like a backup.
//! All data is in memory meanwhile.

mod database;
mod dataset;
mod files;
mod key_file;
mod load;

pub use dataset::without_unused_options;
pub use key_file::{Contents, KeyFile, StoredKey};

use super::restore::{NUMBER, check_place, fill};
use super::{BackupError, BackupFacts, BackupStream, DatabaseMap, verify};
use crate::clock;
use crate::command::Time;
use crate::engine::Engine;
use crate::wal::history::Record;
use crate::wal::segment::{FileKind, HEADER_BYTES, Header};
use cluster::control::fingerprint;
use cluster::database::Database;
use cluster::record::Salt;
use dataset::Dataset;
use files::Progress;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Seek, Write};
use std::path::Path;
use std::sync::Arc;

/// The result of an import into a data directory.
#[derive(Debug)]
pub struct Imported {
    /// The directory's contents after the import.
    pub facts: BackupFacts,
    /// For each database with keys, its number in the source.
    pub databases: BTreeMap<Database, u64>,
    /// Keys that had expired.
    pub expired: u64,
    /// What the source has and the directory lacks, one line each.
    pub left_behind: Vec<String>,
}

/// Restores an RDB file, an append-only file or an append-only directory to the directory `to`,
/// which must be empty or missing. `seen` receives the number of bytes read from time to time.
///
/// # Errors
/// When RDB data cannot be read to its end, or `map` merges databases or copies none of those with
/// keys: then nothing was created. Otherwise as for a backup.
pub fn import(
    from: &Path,
    map: &DatabaseMap,
    to: &Path,
    seen: &mut dyn FnMut(u64),
) -> Result<Imported, BackupError> {
    check_place(to)?;
    let (files, now) = (files::find(from)?, clock::now());
    let mut progress = Progress::new(seen);
    let (dataset, loss) = load::load(&files, map, now, &mut progress)?;
    let source = progress.checksum();
    let copied = || dataset.databases.iter().filter(|(number, _)| map.target(**number).is_some());
    let loaded: u64 = copied().map(|(_, database)| database.len()).sum();
    let counts = key_counts(&dataset);
    let databases = map.sources(counts.keys().copied(), Database::SPREAD)?;
    let omitted = copied().flat_map(|(number, database)| database.omissions.lines(*number));
    let mut left_behind: Vec<_> = omitted.chain(loss).collect();
    match map.omission(&counts) {
        Some(reason) if databases.is_empty() => {
            return Err(BackupError::Place(from.to_owned(), format!("not restored: {reason}")));
        }
        Some(reason) => left_behind.push(format!("{reason}; restore again to an empty directory")),
        None => {}
    }
    if !dataset.libraries.is_empty() {
        let names = Vec::from_iter(dataset.libraries.iter().map(String::as_str)).join(", ");
        left_behind.push(format!("function libraries {names}: load them with FUNCTION LOAD"));
    }
    if !files.unread.is_empty() {
        let names = files.unread.join(", ");
        left_behind.push(format!("{names}: name the directory to restore all of its files"));
    }
    let engines = databases.iter().filter_map(|(database, number)| {
        Some((*database, dataset.databases.get(number)?.engine.clone()))
    });
    let numbers = databases.iter().flat_map(|(to, from)| [u64::from(to.number()), *from]);
    let history =
        Record { restored: Some(fingerprint(numbers.chain(source))), ..Record::default() };
    let facts = fill(to, history, |unfinished| write(engines.collect(), now, unfinished, seen))?;
    let expired = dataset.expired + loaded.saturating_sub(facts.items);
    Ok(Imported { facts, databases, expired, left_behind })
}

/// Removes expired keys, and counts the others for each database that has any.
fn key_counts(dataset: &Dataset) -> BTreeMap<u64, u64> {
    let mut counts = dataset.unloaded.clone();
    for (number, database) in &dataset.databases {
        database.clean_up(dataset.clocks.now);
        counts.insert(*number, database.len() + database.omissions.count());
    }
    counts.retain(|_, keys| *keys > 0);
    counts
}

/// Writes a backup, checks it, and makes it a snapshot.
fn write(
    engines: BTreeMap<Database, Arc<Engine>>,
    now: Time,
    to: &Path,
    seen: &mut dyn FnMut(u64),
) -> Result<BackupFacts, BackupError> {
    let salt = Salt::new((clock::random_u64() as u32).max(1));
    let Some(salt) = salt else { unreachable!("the number is not 0") };
    let file = File::create_new(to).map_err(BackupError::io(to))?;
    let mut file = BufWriter::new(file);
    let mut stream = BackupStream::of_import(engines, salt, now);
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

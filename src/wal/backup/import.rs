//! Makes a data folder out of an RDB file: an engine takes its items in, and writes a snapshot as
//! it does for a backup. All of them are in memory meanwhile.

use super::restore::{NUMBER, check_place, fill};
use super::{BackupError, BackupFacts, BackupStream, verify};
use crate::clock;
use crate::command::reply::{Reply, ReplyBuilder};
use crate::command::types::{RestoreOp, SerialisedOp, TypedOp};
use crate::command::{Command, KeyOp, Time};
use crate::engine::{Engine, EngineOptions, Policy};
use crate::limits::{IMPORT_REASONS_MAX, RECOVERY_PROGRESS_BYTES, RESTORE_MEMORY_MAX};
use crate::wal::segment::{FileKind, HEADER_BYTES, Header};
use cluster::record::Salt;
use rdb::{Item, Reader};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;

/// The result of an import into a data folder.
#[derive(Debug)]
pub struct Imported {
    /// The folder's contents after the import.
    pub facts: BackupFacts,
    /// Keys that had expired.
    pub expired: u64,
    /// Libraries of functions, which are left out.
    pub functions: u64,
    /// Keys that were left out: by reason their number, and the first of them.
    pub refused: BTreeMap<String, (u64, String)>,
}

/// Restores the RDB file `from` to the folder `to`, which must be empty or missing. Without
/// `database` the file may hold keys of database 0 only. `seen` receives the number of bytes read
/// from time to time.
///
/// # Errors
/// When the file cannot be read to its end, or has keys of another database: then nothing was made.
/// Otherwise as for a backup.
pub fn import(
    from: &Path,
    database: Option<u64>,
    to: &Path,
    seen: &mut dyn FnMut(u64),
) -> Result<Imported, BackupError> {
    check_place(to)?;
    let now = clock::now();
    let mut taken = Taken { engine: engine(), now, expired: 0, refused: BTreeMap::new() };
    let functions = read(from, database, &mut taken, seen)?;
    let facts = fill(to, |unfinished| write(&taken.engine, now, unfinished, seen))?;
    let Taken { expired, refused, .. } = taken;
    Ok(Imported { facts, expired, functions, refused })
}

fn engine() -> Arc<Engine> {
    let (hash_seed, policy) = (clock::random_u64(), Policy::NoEviction);
    Arc::new(Engine::new(&EngineOptions { hash_seed, policy, ..EngineOptions::default() }))
}

/// A file that knows how much of it was read.
struct Counted<'a> {
    file: File,
    bytes: u64,
    told: u64,
    seen: &'a mut dyn FnMut(u64),
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.bytes += read as u64;
        if self.bytes - self.told >= RECOVERY_PROGRESS_BYTES {
            self.told = self.bytes;
            (self.seen)(self.bytes);
        }
        Ok(read)
    }
}

/// Reads all items; returns how many libraries of functions there were.
fn read(
    from: &Path,
    database: Option<u64>,
    taken: &mut Taken,
    seen: &mut dyn FnMut(u64),
) -> Result<u64, BackupError> {
    let failed = |error: rdb::Error| match error {
        rdb::Error::Io(error) => BackupError::Io(from.to_owned(), error),
        error => BackupError::Place(from.to_owned(), error.to_string()),
    };
    let file = File::open(from).map_err(BackupError::io(from))?;
    let counted = Counted { file, bytes: 0, told: 0, seen };
    let mut reader = Reader::new(counted, RESTORE_MEMORY_MAX).map_err(failed)?;
    while let Some(item) = reader.next_item().map_err(failed)? {
        if item.database == database.unwrap_or(0) {
            taken.take(item);
        } else if database.is_none() {
            let reason = format!("has keys in database {}: choose one with --db N", item.database);
            return Err(BackupError::Place(from.to_owned(), reason));
        }
    }
    Ok(reader.functions())
}

/// The data read so far.
struct Taken {
    engine: Arc<Engine>,
    now: Time,
    expired: u64,
    refused: BTreeMap<String, (u64, String)>,
}

impl Taken {
    fn take(&mut self, item: Item) {
        let deadline = item.deadline_ms.map(Time);
        if deadline.is_some_and(|deadline| deadline <= self.now) {
            self.expired += 1;
            return;
        }
        let payload = match item.value {
            Ok(value) => rdb::dump(&value),
            Err(error) => return self.refuse(&item.key, error.to_string()),
        };
        let op = RestoreOp { payload: &payload, deadline, replace: true };
        let op = KeyOp::Typed(TypedOp::Serialised(SerialisedOp::Restore(op)));
        let mut reply = ReplyBuilder::default();
        self.engine.execute(&Command::Key(&item.key, op), self.now, &mut reply);
        if let Some(Reply::Error(text)) = reply.finish().pop() {
            self.refuse(&item.key, text);
        }
    }

    fn refuse(&mut self, key: &[u8], reason: String) {
        let is_known = self.refused.contains_key(&reason);
        let reason = match self.refused.len() {
            IMPORT_REASONS_MAX.. if !is_known => "various reasons".to_owned(),
            _ => reason,
        };
        let first = || (0, key.escape_ascii().to_string());
        self.refused.entry(reason).or_insert_with(first).0 += 1;
    }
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

//! Reads a backup, a snapshot or an RDB file key by key, as payloads for RESTORE. Only one group,
//! or one key of an RDB file, is in memory at a time.

use super::database::{Clocks, Database};
use super::files::{self, Format, Progress};
use crate::command::Time;
use crate::command::effect::Effect;
use crate::command::reply::Reply;
use crate::engine::Payload;
use crate::limits::RESTORE_MEMORY_MAX;
use crate::wal::backup::read::scan;
use crate::wal::backup::{BackupError, quoted};
use crate::wal::segment::FileKind;
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::record::{Meaning, Record};
use cluster::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Before any real expiry time, so that the caller decides what has expired.
const CLOCKS: Clocks = Clocks { now: Time(1_000_000_000), replay: Time(1_000_000_000) };

/// A key as a file has it.
#[derive(Debug)]
pub struct StoredKey {
    /// The number of its database in the file.
    pub database: u64,
    /// Its name.
    pub name: Vec<u8>,
    /// When it expires, in milliseconds since the Unix epoch. That may have passed.
    pub deadline_ms: Option<u64>,
    /// Its value as DUMP returns it, or why that cannot be used.
    pub payload: Result<Vec<u8>, String>,
    /// The flags that a memcached client has stored with it.
    pub flags: u32,
}

impl From<rdb::Item<Vec<u8>>> for StoredKey {
    fn from(item: rdb::Item<Vec<u8>>) -> StoredKey {
        let rdb::Item { database, key: name, deadline_ms, value, .. } = item;
        let payload = value.map_err(|error| error.to_string());
        StoredKey { database, name, deadline_ms, payload, flags: 0 }
    }
}

/// What a file contains.
#[derive(Debug, Default)]
pub struct Contents {
    /// The number of keys, including expired ones.
    pub keys: u64,
    /// The databases that have keys.
    pub databases: BTreeSet<u64>,
    /// The groups that only other nodes of a cluster stored.
    pub absent: GroupSet,
    /// The code of each function library.
    pub libraries: Vec<Vec<u8>>,
}

/// A file that was verified to its end.
#[derive(Debug)]
pub struct KeyFile {
    path: PathBuf,
    /// `None` for an RDB file.
    kind: Option<FileKind>,
    /// What it contains.
    pub contents: Contents,
}

impl KeyFile {
    /// Reads and verifies a file. `seen` receives the number of bytes read from time to time.
    ///
    /// # Errors
    /// When it is unreadable, truncated, corrupt or of another kind.
    pub fn verify(path: &Path, seen: &mut dyn FnMut(u64)) -> Result<KeyFile, BackupError> {
        if !path.metadata().map_err(BackupError::io(path))?.is_file() {
            return Err(unusable(
                path,
                "is not a regular file: name a backup, a snapshot or an RDB file",
            ));
        }
        let mut magic = Vec::new();
        let read = File::open(path).and_then(|file| file.take(7).read_to_end(&mut magic));
        read.map_err(BackupError::io(path))?;
        let kind = match &magic[..] {
            b"CRABBAK" => Some(FileKind::Backup),
            b"CRABSNP" => Some(FileKind::Snapshot),
            _ => None,
        };
        let mut contents = Contents::default();
        if let Some(kind) = kind {
            let facts = scan::<BackupError>(path, kind, seen, &mut |record, _| {
                if record.header.kind.meaning() == Meaning::Data {
                    contents.databases.insert(record.header.group.database().number().into());
                }
                Ok(())
            })?;
            (contents.keys, contents.absent) = (facts.items, facts.absent);
        } else {
            contents.libraries = read_rdb::<BackupError>(path, seen, &mut |key| {
                contents.keys += 1;
                contents.databases.insert(key.database);
                Ok(())
            })?;
        }
        Ok(KeyFile { path: path.to_owned(), kind, contents })
    }

    /// Whether Redis or Valkey wrote it.
    pub fn is_rdb(&self) -> bool {
        self.kind.is_none()
    }

    /// Passes each key to `visit`.
    ///
    /// # Errors
    /// That of `visit`, or when the file can no longer be read.
    pub fn read<E: From<BackupError>>(
        &self,
        visit: &mut dyn FnMut(StoredKey) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(kind) = self.kind else {
            return read_rdb(&self.path, &mut |_| {}, visit).map(drop);
        };
        let mut group = GroupBuffer { values: Database::new(), flags: BTreeMap::new() };
        let mut take = |record: &Record<'_>, offset| -> Result<(), E> {
            match record.header.kind.meaning() {
                Meaning::Data => group.apply(record.payload).ok_or_else(|| {
                    let (path, reason) = (self.path.clone(), "a key cannot be loaded".to_owned());
                    BackupError::Damaged { path, offset, reason }
                })?,
                Meaning::Forget => group.clear(),
                Meaning::Base => {
                    let database = record.header.group.database().number().into();
                    group.drain(database).try_for_each(&mut *visit)?;
                }
                Meaning::Note => {}
            }
            Ok(())
        };
        scan(&self.path, kind, &mut |_| {}, &mut take).map(drop)
    }
}

/// The keys of one group. A file also has the changes made while the group was saved, so a value
/// is final only at the group's end.
struct GroupBuffer {
    values: Database,
    /// All names, each with its memcached flags.
    flags: BTreeMap<Bytes, u32>,
}

impl GroupBuffer {
    fn apply(&mut self, mut effects: &[u8]) -> Option<()> {
        let mut refused = Vec::new();
        while !effects.is_empty() {
            let before = effects;
            let effect = Effect::decode(&mut effects).ok()?;
            let flags = match effect {
                Effect::SetWith { metadata, .. } => Some(metadata.flags),
                Effect::Set { .. } | Effect::Put { .. } => Some(0),
                Effect::Flush => {
                    self.clear();
                    None
                }
                _ => None,
            };
            let Some(key) = effect.key() else { continue };
            self.flags.extend(flags.map(|flags| (Bytes::copy_from_slice(key), flags)));
            let (group, bytes) = (Slot::of(key).group(), &before[..before.len() - effects.len()]);
            let payload = Payload { group, bytes, now: CLOCKS.replay };
            self.values.engine.apply(&[payload], &mut refused).ok()?;
        }
        refused.is_empty().then_some(())
    }

    fn clear(&mut self) {
        (self.values, self.flags) = (Database::new(), BTreeMap::new());
    }

    fn drain(&mut self, database: u64) -> impl Iterator<Item = StoredKey> {
        self.values.clean_up(CLOCKS.replay);
        std::mem::take(&mut self.flags).into_iter().filter_map(move |(name, flags)| {
            let [dump, deadline, _] = ["DUMP", "PEXPIRETIME", "DEL"]
                .map(|command| self.values.run(&[command.into(), name.clone()], CLOCKS));
            let payload = match dump {
                Ok(Reply::Bulk(payload)) => Ok(payload.into()),
                Ok(_) => return None,
                Err(reason) => Err(reason),
            };
            let deadline_ms = match deadline {
                Ok(Reply::Integer(time)) => u64::try_from(time).ok(),
                _ => None,
            };
            Some(StoredKey { database, name: name.into(), deadline_ms, payload, flags })
        })
    }
}

/// Passes the keys of an RDB file to `visit`, and returns its function libraries.
fn read_rdb<E: From<BackupError>>(
    path: &Path,
    seen: &mut dyn FnMut(u64),
    visit: &mut dyn FnMut(StoredKey) -> Result<(), E>,
) -> Result<Vec<Vec<u8>>, E> {
    const AOF: &str = "for an append-only file, use `crabcache restore --rdb` and import the \
        snapshot that it writes";
    let mut progress = Progress::new(seen);
    let (Format::Rdb, file) = files::open(path, &mut progress)? else {
        let reason = format!("is not a CrabCache backup, a snapshot or an RDB file; {AOF}");
        return Err(unusable(path, reason).into());
    };
    let reader = rdb::Reader::new(file, RESTORE_MEMORY_MAX);
    let mut reader = reader.map_err(|error| unusable(path, error))?.with_libraries();
    while let Some(item) = reader.next_payload().map_err(|error| match reader.failed_key() {
        Some(key) => unusable(path, format!("cannot read key {}: {error}", quoted(key))),
        None => unusable(path, error),
    })? {
        visit(item.into())?;
    }
    let libraries = reader.libraries().to_vec();
    match rdb::read_command(&mut reader.into_rest()) {
        Ok(None) => Ok(libraries),
        Ok(Some(_)) => Err(unusable(path, format!("has commands after its keys; {AOF}")).into()),
        Err(error) => Err(unusable(path, format!("after the last key: {error}")).into()),
    }
}

fn unusable(path: &Path, reason: impl ToString) -> BackupError {
    BackupError::Place(path.to_owned(), reason.to_string())
}

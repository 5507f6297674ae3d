//! Reads a backup, a snapshot, an RDB file or an append-only file key by key, as payloads for
//! RESTORE.

use super::database::{Clocks, Database};
use super::dataset::{Dataset, ReplayError};
use super::files::{self, Files, Format, Progress};
use super::indexes::RedisIndexes;
use super::load::{load, read_rdb};
use super::sorter::Sorter;
use crate::wal::backup::read::scan;
use crate::wal::backup::{Appendix, BackupError};
use crate::wal::segment::FileKind;
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::record::{Meaning, Record};
use cluster::slot::Slot;
use crabcache_common::clock;
use crabcache_engine::engine::Payload;
use crabcache_protocol::command::Metadata;
use crabcache_protocol::command::effect::Effect;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, Read};
use std::path::{Path, PathBuf};

/// A key with its whole value, on its way from a source to a target.
#[derive(Debug)]
pub struct StoredKey {
    /// The number of its database in the source.
    pub database: u64,
    /// Its name.
    pub name: Vec<u8>,
    /// When it expires, in milliseconds since the Unix epoch. That may have passed.
    pub deadline_ms: Option<u64>,
    /// Its value as DUMP returns it, or why that cannot be used.
    pub payload: Result<Vec<u8>, String>,
    /// What a memcached client has stored with it.
    pub metadata: Metadata,
}

impl From<rdb::Item<Vec<u8>>> for StoredKey {
    fn from(item: rdb::Item<Vec<u8>>) -> StoredKey {
        let rdb::Item { database, key: name, deadline_ms, value, .. } = item;
        let payload = value.map_err(|error| error.to_string());
        StoredKey { database, name, deadline_ms, payload, metadata: Metadata::NONE }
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
    /// Whether it is the backup of a standby that may have lacked data.
    pub has_incomplete_source: bool,
    /// The code of each function library.
    pub libraries: Vec<Vec<u8>>,
    /// What a backup holds besides keys.
    pub appendix: Appendix,
    /// For the files of Redis, the number of unexpired keys in each database that has any.
    pub live_keys: BTreeMap<u64, u64>,
    /// For the files of Redis, their search indexes.
    pub redis_indexes: RedisIndexes,
    /// For the files of Redis, their size and CRC.
    pub checksum: [u64; 2],
    /// Data that [`KeyFile::read`] will not return: its database if known, and a description.
    pub left_behind: Vec<(Option<u64>, String)>,
}

/// A file that was verified to its end.
pub struct KeyFile {
    path: PathBuf,
    form: Form,
    /// What it contains.
    pub contents: Contents,
}

enum Form {
    /// A backup or a snapshot.
    Own(FileKind),
    Rdb,
    /// The result of append-only files, or of a pipe, which cannot be read twice.
    Loaded(Dataset),
}

impl KeyFile {
    /// Reads and verifies a file of any kind, or an append-only directory. `seen` receives the
    /// number of bytes read from time to time.
    ///
    /// # Errors
    /// When it is unreadable, truncated, corrupt, too new or of another kind.
    pub fn verify(path: &Path, seen: &mut dyn FnMut(u64)) -> Result<KeyFile, BackupError> {
        match own_kind(path)? {
            Some(_) => KeyFile::verify_own(path, seen),
            None => KeyFile::verify_redis(path, false, seen),
        }
    }

    /// Like [`KeyFile::verify`], for backups and snapshots only.
    ///
    /// # Errors
    /// As for [`KeyFile::verify`].
    pub fn verify_own(path: &Path, seen: &mut dyn FnMut(u64)) -> Result<KeyFile, BackupError> {
        let kind = own_kind(path)?.ok_or_else(|| files::not_a_backup(path))?;
        let mut contents = Contents::default();
        let facts = scan::<BackupError>(path, kind, seen, &mut |record, _| {
            if record.header.kind.meaning() == Meaning::Data {
                contents.databases.insert(record.header.group.database().number().into());
            }
            Ok(())
        })?;
        (contents.keys, contents.absent) = (facts.items, facts.absent);
        contents.has_incomplete_source = facts.has_incomplete_source;
        contents.libraries = facts.appendix.functions.clone().unwrap_or_default();
        contents.appendix = facts.appendix;
        Ok(KeyFile { path: path.to_owned(), form: Form::Own(kind), contents })
    }

    /// Like [`KeyFile::verify`], for the files of Redis and Valkey only. With `allow_truncated`,
    /// the commands of an append-only file are used up to the first damage.
    ///
    /// # Errors
    /// As for [`KeyFile::verify`].
    pub fn verify_redis(
        path: &Path,
        allow_truncated: bool,
        seen: &mut dyn FnMut(u64),
    ) -> Result<KeyFile, BackupError> {
        let files = files::find(path)?;
        let is_single = path.is_file() && !files.has_manifest;
        let (form, mut contents) = match if is_single { verify_rdb(path, seen)? } else { None } {
            Some(contents) => (Form::Rdb, contents),
            None => replay(path, &files, allow_truncated, seen)?,
        };
        if !files.unread.is_empty() {
            let names = files.unread.join(", ");
            let line = format!("{names}: name the directory to read all of its files");
            contents.left_behind.push((None, line));
        }
        Ok(KeyFile { path: path.to_owned(), form, contents })
    }

    /// Checks that a file begins like a backup.
    ///
    /// # Errors
    /// What it is instead, and which command reads that.
    pub fn check_backup(path: &Path) -> Result<(), BackupError> {
        match own_kind(path)? {
            Some(FileKind::Backup) => Ok(()),
            _ => Err(files::not_a_backup(path)),
        }
    }

    /// Whether Redis or Valkey wrote it.
    pub fn is_rdb(&self) -> bool {
        !matches!(self.form, Form::Own(_))
    }

    /// Passes each key to `visit`.
    ///
    /// # Errors
    /// That of `visit`, or when the file can no longer be read.
    pub fn read<E: From<BackupError>>(
        &self,
        visit: &mut dyn FnMut(StoredKey) -> Result<(), E>,
    ) -> Result<(), E> {
        let (path, mut unobserved) = (&self.path, |_| {});
        match &self.form {
            Form::Own(kind) => {
                let effects = Sorter::new(std::env::temp_dir());
                let mut group = GroupBuffer { path, effects, values: Database::new() };
                let mut take = |record: &Record<'_>, _| group.take(record, visit);
                scan(path, *kind, &mut unobserved, &mut take).map(drop)
            }
            Form::Rdb => {
                let mut progress = Progress::new(&mut unobserved);
                let (_, file) = files::open(path, &mut progress)?;
                read_rdb(path, file, |item| visit(item.into())).map(drop)
            }
            Form::Loaded(dataset) => dataset.databases.iter().try_for_each(|(number, database)| {
                let mut cursor = 0;
                let mut next = || database.next_key(*number, &mut cursor, dataset.clocks);
                while let Some(key) = next().map_err(|e| unusable(path, ReplayError::from(e)))? {
                    visit(key)?;
                }
                Ok(())
            }),
        }
    }
}

/// The kind of a file that CrabCache has written.
fn own_kind(path: &Path) -> Result<Option<FileKind>, BackupError> {
    let mut magic = Vec::new();
    if path.metadata().map_err(BackupError::io(path))?.is_file() {
        let read = File::open(path).and_then(|file| file.take(7).read_to_end(&mut magic));
        read.map_err(BackupError::io(path))?;
    }
    Ok(match &magic[..] {
        b"CRABBAK" => Some(FileKind::Backup),
        b"CRABSNP" => Some(FileKind::Snapshot),
        _ => None,
    })
}

/// The contents of an RDB file; `None` if the file has anything else, such as commands.
fn verify_rdb(path: &Path, seen: &mut dyn FnMut(u64)) -> Result<Option<Contents>, BackupError> {
    let (mut progress, mut contents) = (Progress::new(seen), Contents::default());
    let (Format::Rdb, file) = files::open(path, &mut progress)? else { return Ok(None) };
    let now_ms = clock::now().0;
    let reader = read_rdb::<_, BackupError>(path, file, |item| {
        contents.keys += 1;
        contents.databases.insert(item.database);
        if item.deadline_ms.is_none_or(|deadline| deadline > now_ms) {
            *contents.live_keys.entry(item.database).or_default() += 1;
        }
        Ok(())
    })?;
    contents.libraries = reader.libraries().to_vec();
    contents.redis_indexes.has_undecoded = reader.has_search_indexes();
    let has_ended = reader.into_rest().fill_buf().is_ok_and(<[u8]>::is_empty);
    Ok(has_ended.then_some(Contents { checksum: progress.checksum(), ..contents }))
}

fn replay(
    path: &Path,
    files: &Files,
    allow_truncated: bool,
    seen: &mut dyn FnMut(u64),
) -> Result<(Form, Contents), BackupError> {
    let (mut progress, now) = (Progress::new(seen), clock::now());
    let (mut dataset, loss) = load(files, now, &mut progress)?;
    if let Some(loss) = loss.as_ref().filter(|_| !allow_truncated) {
        let advice =
            "`crabcache restore --rdb --allow-truncated` restores what precedes the damage";
        return Err(unusable(path, format!("cannot read {loss}. {advice}")));
    }
    let libraries = dataset.libraries.values().cloned().collect();
    let mut contents = Contents { libraries, checksum: progress.checksum(), ..Contents::default() };
    contents.redis_indexes = std::mem::take(&mut dataset.indexes);
    for (&number, database) in &mut dataset.databases {
        let counts = database.finish(dataset.clocks);
        let (keys, live_keys) = counts.map_err(|error| unusable(path, ReplayError::from(error)))?;
        contents.keys += keys;
        if let keys @ 1.. = live_keys + database.omissions.count() {
            contents.databases.insert(number);
            contents.live_keys.insert(number, keys);
        }
        let omitted = database.omissions.lines(number);
        contents.left_behind.extend(omitted.map(|line| (Some(number), line)));
    }
    contents.left_behind.extend(loss.map(|line| (None, line)));
    Ok((Form::Loaded(dataset), contents))
}

/// The keys of one group. A file also has the changes made while the group was saved, so a value
/// is final only at the group's end. A pinned database is one group of any size, so the effects are
/// sorted by slot and applied a few slots at a time.
struct GroupBuffer<'a> {
    path: &'a Path,
    effects: Sorter,
    values: Database,
}

impl GroupBuffer<'_> {
    fn take<E: From<BackupError>>(
        &mut self,
        record: &Record<'_>,
        visit: &mut dyn FnMut(StoredKey) -> Result<(), E>,
    ) -> Result<(), E> {
        match record.header.kind.meaning() {
            Meaning::Data => self.sort(record.payload)?,
            Meaning::Forget => self.effects.clear(),
            Meaning::Base => {
                let database = record.header.group.database().number().into();
                while let Some(bucket) = self.effects.first() {
                    for (name, metadata) in self.apply(bucket)? {
                        let key = self.values.read(database, &name, Clocks::EARLY);
                        let _ = self.values.run(&["DEL".into(), name], Clocks::EARLY);
                        key.map_or(Ok(()), |key| visit(StoredKey { metadata, ..key }))?;
                    }
                    self.values.clean_up(Clocks::EARLY.replay);
                }
                self.effects.clear();
            }
            Meaning::Note => {}
        }
        Ok(())
    }

    fn sort(&mut self, mut effects: &[u8]) -> Result<(), BackupError> {
        while !effects.is_empty() {
            let (effect, bytes) = next_effect(self.path, &mut effects)?;
            if let Some(key) = effect.key() {
                let added = self.effects.add(Slot::of(key).group().number().into(), &[bytes]);
                added.map_err(|error| BackupError::Io(self.effects.directory.clone(), error))?;
            } else if effect == Effect::Flush {
                self.effects.clear();
            }
        }
        Ok(())
    }

    /// Applies the effects of a bucket, and returns the names of its keys with their metadata.
    fn apply(&mut self, bucket: u32) -> Result<BTreeMap<Bytes, Metadata>, BackupError> {
        let (mut names, mut refused) = (BTreeMap::new(), Vec::new());
        let directory = self.effects.directory.clone();
        for part in self.effects.take(bucket) {
            let part = part.map_err(BackupError::io(&directory))?;
            let mut effects = part.as_slice();
            while !effects.is_empty() {
                let (effect, bytes) = next_effect(self.path, &mut effects)?;
                let key = effect.key().unwrap_or_default();
                let stored = names.entry(Bytes::copy_from_slice(key)).or_insert(Metadata::NONE);
                *stored = match effect {
                    Effect::SetWith { metadata, .. } => metadata,
                    Effect::Deadline { .. } => *stored,
                    Effect::Patch { .. } => stored.after_change(),
                    _ => Metadata::NONE,
                };
                let (group, now) = (Slot::of(key).group(), Clocks::EARLY.replay);
                let payload = Payload { group, bytes, now };
                if self.values.engine.apply(&[payload], &mut refused).is_err()
                    || !refused.is_empty()
                {
                    return Err(unusable(self.path, "a key cannot be loaded"));
                }
            }
        }
        Ok(names)
    }
}

/// Decodes the first of `effects`, and returns it with its bytes.
fn next_effect<'e>(
    path: &Path,
    effects: &mut &'e [u8],
) -> Result<(Effect<'e>, &'e [u8]), BackupError> {
    let before = *effects;
    let effect = Effect::decode(effects).map_err(|_| unusable(path, "a key cannot be decoded"))?;
    Ok((effect, &before[..before.len() - effects.len()]))
}

fn unusable(path: &Path, reason: impl ToString) -> BackupError {
    BackupError::Place(path.to_owned(), reason.to_string())
}

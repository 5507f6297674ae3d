//! All data of the source while it is imported: applies the keys of RDB files and the commands of
//! append-only files to its databases.

use super::database::Clocks;
use super::indexes::RedisIndexes;
use super::journal::Change;
use super::keyspace::Keyspace;
use super::stream_commands::replayable;
use crate::limits::IMPORT_DATABASES_MAX;
use crate::wal::backup::quoted;
use bytes::Bytes;
use crabcache_engine::limits::RESTORE_MEMORY_MIN;
use crabcache_protocol::command::Time;
use rdb::Item;
use std::collections::BTreeMap;

/// Why a replay cannot continue.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayError {
    #[error("uses more than {IMPORT_DATABASES_MAX} databases")]
    TooManyDatabases,
    #[error("cannot use a temporary file in TMPDIR: {0}")]
    Journal(#[from] std::io::Error),
}

pub(super) struct Dataset {
    pub(super) clocks: Clocks,
    pub(super) databases: BTreeMap<u64, Keyspace>,
    /// The code of the function libraries, by their quoted names.
    pub(super) libraries: BTreeMap<String, Vec<u8>>,
    pub(super) indexes: RedisIndexes,
    /// The database that commands apply to.
    pub(super) selected: u64,
}

impl Dataset {
    pub(super) fn new(now: Time) -> Dataset {
        let clocks = Clocks { now, ..Clocks::EARLY };
        let (databases, libraries, indexes) = Default::default();
        Dataset { clocks, databases, libraries, indexes, selected: 0 }
    }

    fn database(&mut self, number: u64) -> Result<&mut Keyspace, ReplayError> {
        if self.databases.len() >= IMPORT_DATABASES_MAX && !self.databases.contains_key(&number) {
            return Err(ReplayError::TooManyDatabases);
        }
        Ok(self.databases.entry(number).or_insert_with(Keyspace::new))
    }

    /// Adds a key of an RDB file.
    pub(super) fn add_item(&mut self, item: Item<Vec<u8>>) -> Result<(), ReplayError> {
        let (deadline, clocks) = (item.deadline_ms.map(Time), self.clocks);
        let database = self.database(item.database)?;
        match item.value {
            Ok(payload) => {
                database.add(&item.key.into(), &Change::Value(payload.into(), deadline), clocks)?
            }
            Err(error) => database.omissions.add(&item.key, "key", &error.to_string()),
        }
        Ok(())
    }

    pub(super) fn add_library(&mut self, code: &[u8]) {
        self.libraries.insert(library_name(code), code.to_vec());
    }

    /// Replays a command of an append-only file, or notes why that failed.
    pub(super) fn replay(&mut self, words: &[Bytes]) -> Result<(), ReplayError> {
        let Some((name, args)) = words.split_first() else { return Ok(()) };
        let name = name.to_ascii_uppercase();
        if name == b"FLUSHALL" || name == b"FLUSHDB" && self.selected == 0 {
            self.indexes = RedisIndexes::default();
        } else if name.contains(&b'.') && self.indexes.replay(&name, args) {
            return Ok(());
        }
        let numbers = || [0, 1].map(|at| args.get(at).and_then(number));
        match (name.as_slice(), args) {
            (b"SELECT", [_]) if let [Some(database), _] = numbers() => self.selected = database,
            (b"FLUSHALL", _) => self.databases.clear(),
            (b"FLUSHDB", _) => drop(self.databases.remove(&self.selected)),
            (b"SWAPDB", [_, _]) if let [Some(a), Some(b)] = numbers() => {
                let swapped = [(b, self.databases.remove(&a)), (a, self.databases.remove(&b))];
                self.databases.extend(swapped.into_iter().filter_map(|(n, db)| Some((n, db?))));
            }
            (b"MOVE", [key, _]) if let [_, Some(to)] = numbers() => {
                self.copy(key, to, key)?;
                self.run(&[Bytes::from_static(b"DEL"), key.clone()])?;
            }
            (b"COPY", [from, to, options @ ..]) if let Some(db) = option(options, b"DB") => {
                self.copy(from, db, to)?;
            }
            (b"FUNCTION", [action, args @ ..]) => self.change_libraries(action, args),
            (b"SCRIPT" | b"PING" | b"PUBLISH" | b"SPUBLISH", _) => {}
            (b"XADD" | b"XTRIM", _) => {
                replayable(words).iter().try_for_each(|words| self.run(words))?;
            }
            (b"XCLAIM", [_key, _group, _consumer, options @ ..]) => {
                // A delivery time in the future would be replaced by the time of the command.
                let delivered = Time(option(options, b"TIME").unwrap_or(0)).min(self.clocks.now);
                self.clocks.replay = self.clocks.replay.max(delivered);
                self.run(words)?;
            }
            _ => self.run(words)?,
        }
        Ok(())
    }

    fn run(&mut self, words: &[Bytes]) -> Result<(), ReplayError> {
        let clocks = self.clocks;
        Ok(self.database(self.selected)?.run(words, clocks)?)
    }

    /// Copies a key of the selected database. Redis logs MOVE and COPY only if they succeeded.
    fn copy(&mut self, key: &Bytes, database: u64, name: &Bytes) -> Result<(), ReplayError> {
        let clocks = self.clocks;
        let original = self.database(self.selected)?.get(key, clocks)?;
        let target = self.database(database)?;
        match original {
            Some(value) => target.add(name, &value, clocks)?,
            None => {
                target.omissions.add(name, "key", "it is a copy of a key that was not restored")
            }
        }
        Ok(())
    }

    fn change_libraries(&mut self, action: &[u8], args: &[Bytes]) {
        match (action.to_ascii_uppercase().as_slice(), args) {
            (b"LOAD", [.., code]) => self.add_library(code),
            (b"DELETE", [name]) => drop(self.libraries.remove(&quoted(name))),
            (b"FLUSH", _) => self.libraries.clear(),
            (b"RESTORE", [payload, policy @ ..]) => {
                if policy.iter().any(|policy| policy.eq_ignore_ascii_case(b"FLUSH")) {
                    self.libraries.clear();
                }
                let codes = rdb::load_functions(payload, RESTORE_MEMORY_MIN);
                let codes = codes.unwrap_or_else(|_| vec![b"(unreadable)".to_vec()]);
                codes.iter().for_each(|code| self.add_library(code));
            }
            _ => {}
        }
    }
}

/// The name of a function library in quotes, for messages.
pub fn library_name(code: &[u8]) -> String {
    quoted(raw_library_name(code))
}

/// The name of a function library, from the first line of its code.
pub fn raw_library_name(code: &[u8]) -> &[u8] {
    let first_line = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let mut words = first_line.split(u8::is_ascii_whitespace);
    words.find_map(|word| word.strip_prefix(b"name=")).unwrap_or(first_line)
}

fn number(word: &Bytes) -> Option<u64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// The number that follows the option `name`.
fn option(options: &[Bytes], name: &[u8]) -> Option<u64> {
    options.windows(2).find(|pair| pair[0].eq_ignore_ascii_case(name)).and_then(|p| number(&p[1]))
}

//! Writes keys from a file or a replication stream to the target, in pipelines, with their absolute
//! expiry times.

use super::MigrateError;
use super::large::write_in_pieces;
use super::outcome::{KeyError, Outcome};
use super::report::Report;
use super::server::Side;
use super::target::Target;
use crate::cli::client::Reply;
use crate::cli::cluster::wait::pause;
use crate::command::memcached::{IMPORT_PREFIX, Status};
use crate::limits::operators::{
    LOAD_BATCH_BYTES_MAX, LOAD_BATCH_COMMANDS_MAX, MIGRATE_PAUSE_MS, MIGRATE_TRIES_MAX,
};
use crate::wal::backup::{StoredKey, quoted};

pub(super) struct Loader {
    pub(super) target: Target,
    pub(super) report: Report,
    pub(super) replace: bool,
    /// Only counts what would be written.
    pub(super) is_dry_run: bool,
    /// Keys for the selected database that were not sent yet, and their size.
    batch: Vec<StoredKey>,
    batch_bytes: usize,
}

impl Loader {
    pub(super) fn new(target: Target, replace: bool) -> Loader {
        let (report, batch) = Default::default();
        Loader { target, report, replace, is_dry_run: false, batch, batch_bytes: 0 }
    }

    /// Queues a key for this database of the target.
    pub(super) fn add(&mut self, database: u64, key: StoredKey) -> Result<(), MigrateError> {
        self.select(database)?;
        self.batch_bytes += key.name.len() + key.payload.as_ref().map_or(0, Vec::len);
        self.batch.push(key);
        if self.batch.len() >= LOAD_BATCH_COMMANDS_MAX || self.batch_bytes >= LOAD_BATCH_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    /// Selects a database of the target, after writing the keys for the previous one.
    pub(super) fn select(&mut self, database: u64) -> Result<(), MigrateError> {
        if self.target.server.endpoint.database.unwrap_or(0) != database {
            self.flush()?;
            self.target.server.select(database)?;
        }
        Ok(())
    }

    /// Writes the queued keys, again if the target is unavailable for a moment.
    pub(super) fn flush(&mut self) -> Result<(), MigrateError> {
        let mut keys = std::mem::take(&mut self.batch);
        self.report.bytes += std::mem::take(&mut self.batch_bytes) as u64;
        let mut tries = 1;
        while !keys.is_empty() {
            let (outcomes, mut stopped) = (self.write(&keys)?, Ok(()));
            for (key, outcome) in std::mem::take(&mut keys).into_iter().zip(outcomes) {
                match outcome {
                    Outcome::Retry(_) if tries < MIGRATE_TRIES_MAX => keys.push(key),
                    outcome => stopped = stopped.and(self.record(&key, outcome)),
                }
            }
            stopped?;
            if !keys.is_empty() {
                tries += 1;
                pause(MIGRATE_PAUSE_MS);
            }
        }
        Ok(())
    }

    /// Loads a function library.
    pub(super) fn add_library(&mut self, code: &[u8], replace: bool) -> Result<(), MigrateError> {
        let mut words = vec![b"FUNCTION".as_slice(), b"LOAD"];
        words.extend(replace.then_some(b"REPLACE".as_slice()));
        words.push(code);
        let name = quoted(code.split(|byte| *byte == b'\n').next().unwrap_or_default());
        match self.target.server.read(&[words])?.pop() {
            Some(Reply::Error(text)) if !replace && text.contains("already exists") => {
                self.report.note(format!("already present: function library {name}"));
            }
            Some(Reply::Error(text)) => {
                self.report.problem(format!("not copied: function library {name}: {text}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn write(&mut self, keys: &[StoredKey]) -> Result<Vec<Outcome>, MigrateError> {
        let mut planned = Vec::new();
        for key in keys {
            planned.push(match self.command(key) {
                Ok(words) => Ok(words),
                Err(KeyError::Decided(outcome)) => Err(outcome),
                Err(KeyError::Inconsistent(reason)) => Err(Outcome::Failed(reason.to_owned())),
                Err(KeyError::Migrate(error)) => return Err(error),
            });
        }
        let commands = planned.iter().flatten();
        let commands = commands.map(|words| words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let mut replies = self.target.server.pipeline(commands)?.into_iter();
        let mut next = || match replies.next() {
            Some(Reply::Error(text)) => Outcome::of_error(Side::Target, &text),
            Some(Reply::Integer(1)) if self.is_dry_run && !self.replace => Outcome::Existed,
            Some(Reply::Integer(status)) if status == Status::NotStored as i64 => Outcome::Existed,
            Some(Reply::Null) => Outcome::Existed,
            _ => Outcome::Copied,
        };
        Ok(planned.into_iter().map(|plan| plan.err().unwrap_or_else(&mut next)).collect())
    }

    /// The command that writes a key. A large collection is written here instead.
    fn command(&mut self, key: &StoredKey) -> Result<Vec<Vec<u8>>, KeyError> {
        if key.deadline_ms.is_some_and(|deadline| deadline <= self.target.now_ms()) {
            return Err(Outcome::Gone.into());
        }
        let payload = key.payload.as_ref().map_err(|reason| Outcome::Failed(reason.clone()))?;
        self.target.check_length(key.name.len())?;
        let (name, deadline) = (key.name.clone(), key.deadline_ms.unwrap_or(0));
        if self.is_dry_run {
            return Ok(vec!["EXISTS".into(), name]);
        }
        if payload.len() <= LOAD_BATCH_BYTES_MAX && key.flags == 0 {
            let deadline = deadline.to_string().into();
            let mut words =
                vec!["RESTORE".into(), name, deadline, payload.clone(), "ABSTTL".into()];
            words.extend(self.replace.then(|| "REPLACE".into()));
            return Ok(words);
        }
        if rdb::kind_of(payload) != "string" {
            write_in_pieces(&mut self.target, (&name, payload), key.deadline_ms, self.replace)?;
            return Err(Outcome::Copied.into());
        }
        let Ok(rdb::Value::String(value)) = rdb::load(payload) else {
            return Err(Outcome::Failed("the string is invalid".into()).into());
        };
        self.target.check_length(value.len())?;
        if key.flags != 0 {
            let (verb, seconds) =
                (if self.replace { "set" } else { "add" }, deadline.div_ceil(1000));
            let command = format!("{IMPORT_PREFIX}{verb} F{} T{seconds}", key.flags);
            return Ok(vec![command.into(), name, value]);
        }
        let mut words = vec!["SET".into(), name, value];
        words.extend(key.deadline_ms.iter().flat_map(|at| ["PXAT".into(), at.to_string().into()]));
        words.extend((!self.replace).then(|| "NX".into()));
        Ok(words)
    }

    /// Counts what became of a key. Fails if nothing more can be written.
    fn record(&mut self, key: &StoredKey, outcome: Outcome) -> Result<(), MigrateError> {
        match outcome {
            Outcome::Copied => self.report.copied += 1,
            Outcome::Existed => self.report.existed += 1,
            Outcome::Gone => self.report.gone += 1,
            Outcome::Failed(reason) => {
                self.report.database = key.database;
                if !self.report.has_failed(&key.name) {
                    let kind = key.payload.as_deref().map_or("key".to_owned(), rdb::kind_of);
                    self.report.fail(&key.name, &kind, &reason);
                }
            }
            Outcome::Retry(reason) => return Err(MigrateError::Interrupted(Side::Target, reason)),
            Outcome::Full(text) => {
                let advice = "raise its memory.max_memory or add nodes, and run the command again";
                return Err(MigrateError::Fatal(format!("the target is full: {advice} ({text})")));
            }
            Outcome::Stop(side, text) => {
                return Err(MigrateError::Fatal(format!(
                    "{side} refuses: {}",
                    side.explain(&text)
                )));
            }
        }
        Ok(())
    }
}

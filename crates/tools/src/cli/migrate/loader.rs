//! A running server as a target: writes whole keys and function libraries, for every source.

use super::inventory::Libraries;
use super::large::{Kind, UNSUPPORTED_TYPE, write_in_pieces};
use super::outcome::{KeyError, Outcome};
use super::report::Report;
use super::server::Side;
use super::target::Target;
use super::{MigrateError, key_hash, metadata, producers, recheck};
use crate::cli::SharedCheck;
use crate::cli::client::{Reply, throttled_ms};
use crate::cli::cluster::wait::pause;
use crate::limits::operators::{
    LOAD_BATCH_BYTES_MAX, LOAD_BATCH_COMMANDS_MAX, MIGRATE_PAUSE_MS, MIGRATE_TRIES_MAX,
};
use crabcache_protocol::command::Metadata;
use crabcache_protocol::command::memcached::Status;
use crabcache_wal::wal::backup::{SpillMap, StoredKey, library_name};
use std::borrow::Cow;

const NO_METADATA: &str = "the target has its value, but cannot store its memcached flags";

const OUTDATED: &str = "the target cannot mark a memcached item as stale or as being refreshed";

const OTHER_CODE: &str = "the target has other code under that name, which --replace overwrites";

const UNKNOWN_CODE: &str = "the target has one of that name, and comparing them needs \
    +function|list; --replace overwrites it";

/// The words of a command.
type Words<'a> = Vec<Cow<'a, [u8]>>;

/// How keys are written.
#[derive(Clone, Default)]
pub(super) struct WriteOptions {
    /// Precedes every name on the target.
    pub(super) prefix: String,
    pub(super) replace: bool,
    /// Only counts what would be written.
    pub(super) is_dry_run: bool,
    /// Sends the remaining time instead of the expiry time, which needs no common clock.
    pub(super) has_relative_ttls: bool,
    /// Accepts streams that arrive without their idempotent producers, and keys that the target
    /// already has with other values.
    pub(super) allow_partial: bool,
}

impl WriteOptions {
    /// Whether a key that the target already has must equal the source's.
    pub(super) fn compares_existing(&self) -> bool {
        !self.replace && !self.allow_partial
    }
}

/// Writes keys to the selected database, and returns what became of them.
pub(super) struct Writer {
    pub(super) target: Target,
    pub(super) options: WriteOptions,
    /// The reason and advice for a key that the target already has with another value.
    pub(super) other_value: &'static str,
    /// Keys that the target already had and that could not be compared.
    uncompared: u64,
}

/// Collects keys for a [`Writer`], and counts the results.
pub(super) struct Loader {
    pub(super) writer: Writer,
    pub(super) report: Report,
    /// Set while an earlier copy is replaced, whose other keys the caller deletes afterwards.
    pub(super) written: Option<WrittenKeys>,
    /// Keys for the selected database that were not sent yet, and their size.
    batch: Vec<StoredKey>,
    batch_bytes: usize,
}

/// A set of keys, by their databases and names on the source.
#[derive(Default)]
pub(super) struct WrittenKeys(SpillMap);

impl WrittenKeys {
    fn insert(&mut self, database: u64, name: &[u8]) -> Result<(), MigrateError> {
        self.0.set(key_hash(database, name), Some(0)).map_err(MigrateError::Temporary)
    }

    pub(super) fn contains(&self, database: u64, name: &[u8]) -> Result<bool, MigrateError> {
        let found = self.0.get(key_hash(database, name));
        Ok(found.map_err(MigrateError::Temporary)?.is_some())
    }
}

impl Loader {
    /// Adds a key for this database of the target to the batch.
    pub(super) fn add(&mut self, database: u64, key: StoredKey) -> Result<(), MigrateError> {
        self.select(database)?;
        self.batch_bytes += key.name.len() + key.payload.as_ref().map_or(0, Vec::len);
        self.batch.push(key);
        if self.batch.len() >= LOAD_BATCH_COMMANDS_MAX || self.batch_bytes >= LOAD_BATCH_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    pub(super) fn new(target: Target, options: WriteOptions) -> Loader {
        let (report, batch) = Default::default();
        Loader {
            writer: Writer::new(target, options),
            report,
            written: None,
            batch,
            batch_bytes: 0,
        }
    }

    /// Selects a database of the target, after writing the keys for the previous one.
    pub(super) fn select(&mut self, database: u64) -> Result<(), MigrateError> {
        if self.writer.target.server.endpoint.database.unwrap_or(0) != database {
            self.flush()?;
            self.writer.target.server.select(database)?;
        }
        Ok(())
    }

    /// Writes the queued keys.
    pub(super) fn flush(&mut self) -> Result<(), MigrateError> {
        self.batch_bytes = 0;
        let keys = std::mem::take(&mut self.batch);
        self.write(&keys).map(drop)
    }

    /// Writes keys at once, and returns the names of those that it did not write.
    pub(super) fn write(&mut self, keys: &[StoredKey]) -> Result<Vec<Vec<u8>>, MigrateError> {
        let (mut unwritten, mut stopped) = (Vec::new(), Ok(()));
        let mut outcomes = self.writer.write(keys)?;
        if self.written.is_some() {
            self.writer.retry_without_old_values(keys, &mut outcomes)?;
        }
        for (key, outcome) in keys.iter().zip(outcomes) {
            if outcome != Outcome::Copied {
                unwritten.push(key.name.clone());
            } else if let Some(written) = &mut self.written {
                written.insert(key.database, &key.name)?;
            }
            stopped = stopped.and(self.report.record_key(key, outcome));
        }
        producers::report_loss(&self.writer, &mut self.report);
        stopped.map(|()| unwritten)
    }
}

impl Writer {
    pub(super) fn new(target: Target, options: WriteOptions) -> Writer {
        Writer { target, options, other_value: recheck::OTHER_VALUE, uncompared: 0 }
    }

    /// The outcome of a key that the target keeps, given whether it is equal, if that is known.
    pub(super) fn keep(&mut self, is_equal: Option<bool>) -> Outcome {
        self.uncompared += u64::from(is_equal.is_none());
        match is_equal {
            Some(false) => Outcome::Failed(self.other_value.into()),
            Some(true) | None => Outcome::Existed,
        }
    }

    pub(super) fn report_uncompared(&self, report: &mut Report) {
        if let count @ 1.. = self.uncompared {
            report.not_checked(&format!(
                "whether {count} keys that the target already had equal the source's, since they \
                 could not be read; its user needs +@read, or --replace overwrites them"
            ));
        }
    }

    /// The name that a key of the source has on the target.
    pub(super) fn name(&self, key: &[u8]) -> Vec<u8> {
        [self.options.prefix.as_bytes(), key].concat()
    }

    /// Writes keys, again if the target is unavailable for a moment.
    pub(super) fn write(&mut self, keys: &[StoredKey]) -> Result<Vec<Outcome>, MigrateError> {
        let mut outcomes = self.write_once(&Vec::from_iter(keys))?;
        for tries in 1.. {
            let open =
                keys.iter().zip(&mut outcomes).filter(|it| matches!(it.1, Outcome::Retry(_)));
            let (keys, places): (Vec<_>, Vec<_>) = open.unzip();
            let Some(Outcome::Retry(reason)) = places.first() else { break };
            if tries == MIGRATE_TRIES_MAX {
                return Err(MigrateError::Interrupted(Side::Target, reason.clone()));
            }
            pause(MIGRATE_PAUSE_MS);
            places.into_iter().zip(self.write_once(&keys)?).for_each(|(old, new)| *old = new);
        }
        producers::check(self, keys, &outcomes)?;
        recheck::compare_existing(self, keys, &mut outcomes)?;
        Ok(outcomes)
    }

    /// Deletes the keys for which the target had no memory, and writes them once more. A value that
    /// does not fit beside its old one may still fit in its place.
    fn retry_without_old_values(
        &mut self,
        keys: &[StoredKey],
        outcomes: &mut [Outcome],
    ) -> Result<(), MigrateError> {
        let refused: Vec<usize> =
            (0..keys.len()).filter(|at| matches!(outcomes[*at], Outcome::Full(_))).collect();
        let names: Vec<_> = refused.iter().map(|at| self.name(&keys[*at].name)).collect();
        let commands: Vec<_> = names.iter().map(|name| [b"UNLINK".as_slice(), name]).collect();
        if refused.is_empty() || !self.target.server.read(&commands)?.contains(&Reply::Integer(1)) {
            return Ok(());
        }
        // The target frees large values in the background.
        pause(MIGRATE_PAUSE_MS);
        for at in refused {
            outcomes[at] = self.write(&keys[at..=at])?.remove(0);
        }
        Ok(())
    }

    /// Sends one pipeline. A key that a rate limit refuses is then sent alone, with a fresh TTL.
    fn write_once(&mut self, keys: &[&StoredKey]) -> Result<Vec<Outcome>, MigrateError> {
        let mut planned = Vec::new();
        for key in keys {
            planned.push(match self.command(key) {
                Ok(words) => Ok(words),
                Err(error) => Err(error.into_outcome()?),
            });
        }
        let commands = planned.iter().flatten();
        let commands = commands.map(|words| words.iter().map(|it| &it[..]).collect::<Vec<_>>());
        let replies = match keys.len() {
            1 => self.target.server.pipeline(commands)?,
            _ => self.target.server.send_once(commands)?,
        };
        let (mut replies, mut outcomes) = (replies.into_iter(), Vec::new());
        for (key, plan) in keys.iter().zip(planned) {
            outcomes.push(match plan.map(|_| replies.next().unwrap_or(Reply::Null)) {
                Err(outcome) => outcome,
                Ok(reply) if throttled_ms(&reply).is_some() && keys.len() > 1 => {
                    self.write_once(&[key])?.remove(0)
                }
                Ok(reply) => match self.outcome(reply, key.metadata) {
                    Outcome::Failed(_) if self.target.server.is_crabcache && !is_supported(key) => {
                        Outcome::Failed(UNSUPPORTED_TYPE.into())
                    }
                    outcome => outcome,
                },
            });
        }
        Ok(outcomes)
    }

    /// Writes a string with one command.
    pub(super) fn write_string(
        &mut self,
        (name, value): (Vec<u8>, Vec<u8>),
        deadline_ms: Option<u64>,
        metadata: Metadata,
    ) -> Result<Outcome, KeyError> {
        let words = self.set_command((name, value), deadline_ms, metadata)?;
        let reply = self.target.server.call(&words.iter().map(|it| &it[..]).collect::<Vec<_>>())?;
        Ok(self.outcome(reply, metadata))
    }

    fn outcome(&self, reply: Reply, metadata: Metadata) -> Outcome {
        let WriteOptions { is_dry_run, replace, .. } = self.options;
        let has_flags = metadata.flags != 0;
        match reply {
            Reply::Error(text) => Outcome::of_error(Side::Target, &text),
            Reply::Integer(1) if is_dry_run && !replace => Outcome::Existed,
            Reply::Integer(status) if status == Status::NotStored as i64 => Outcome::Existed,
            Reply::Null => Outcome::Existed,
            _ if has_flags && !self.target.server.is_crabcache => {
                Outcome::Failed(NO_METADATA.into())
            }
            _ => Outcome::Copied,
        }
    }

    /// The command that writes a key. A large collection is written here instead.
    fn command<'k>(&mut self, key: &'k StoredKey) -> Result<Words<'k>, KeyError> {
        if key.deadline_ms.is_some_and(|deadline| deadline <= self.target.now_ms()) {
            return Err(Outcome::Gone.into());
        }
        let payload = key.payload.as_ref().map_err(|reason| Outcome::Failed(reason.clone()))?;
        let WriteOptions { replace, is_dry_run, has_relative_ttls, .. } = self.options;
        let (name, has_metadata) = (self.name(&key.name), key.metadata != Metadata::NONE);
        self.target.check_length(name.len())?;
        if is_dry_run {
            return Ok(vec![b"EXISTS".into(), name.into()]);
        }
        match (payload.len() > LOAD_BATCH_BYTES_MAX || has_metadata).then(|| kind_of(key)) {
            Some(Some(Kind::String)) => {
                let Ok(rdb::Value::String(value)) = rdb::load(payload) else {
                    return Err(Outcome::Failed("the string is invalid".into()).into());
                };
                match self.target.check_length(value.len()) {
                    Ok(()) => {
                        return self.set_command((name, value), key.deadline_ms, key.metadata);
                    }
                    Err(outcome) if has_metadata => return Err(outcome.into()),
                    // The compressed payload may still fit.
                    Err(_) => {}
                }
            }
            Some(Some(_)) => {
                write_in_pieces(&mut self.target, (&name, payload), key.deadline_ms, replace)?;
                return Err(Outcome::Copied.into());
            }
            Some(None) | None => {}
        }
        let payload = self.target.convert(payload)?;
        self.target.check_length(payload.len())?;
        let ttl = key.deadline_ms.map_or(b"0".into(), |deadline| self.ttl(deadline));
        let mut words = vec![b"RESTORE".into(), name.into(), ttl, payload];
        words.extend((!has_relative_ttls).then(|| b"ABSTTL".into()));
        words.extend(replace.then(|| b"REPLACE".into()));
        Ok(words)
    }

    fn set_command(
        &mut self,
        (name, value): (Vec<u8>, Vec<u8>),
        deadline_ms: Option<u64>,
        metadata: Metadata,
    ) -> Result<Words<'static>, KeyError> {
        let WriteOptions { mut replace, has_relative_ttls, .. } = self.options;
        if metadata == Metadata::STATE {
            // Only SET with NX marks a new string as state.
            if self.target.server.is_crabcache && std::mem::take(&mut replace) {
                self.target.server.call(&[b"DEL", &name])?;
            }
        } else if metadata != Metadata::NONE && self.target.server.is_crabcache {
            let command = metadata::store_command(metadata, deadline_ms, replace);
            return Ok(vec![command.into_bytes().into(), name.into(), value.into()]);
        } else if metadata.is_stale || metadata.is_claimed {
            return Err(Outcome::Failed(OUTDATED.into()).into());
        }
        let mut words: Words<'_> = vec![b"SET".into(), name.into(), value.into()];
        let option: &[u8] = if has_relative_ttls { b"PX" } else { b"PXAT" };
        words.extend(deadline_ms.into_iter().flat_map(|at| [option.into(), self.ttl(at)]));
        words.extend((!replace).then(|| b"NX".into()));
        Ok(words)
    }

    fn ttl(&self, deadline_ms: u64) -> Cow<'static, [u8]> {
        let start_ms = if self.options.has_relative_ttls { self.target.now_ms() } else { 0 };
        deadline_ms.saturating_sub(start_ms).max(1).to_string().into_bytes().into()
    }

    /// Loads a function library. Returns whether the whole target then has this code.
    pub(super) fn load_library(
        &mut self,
        code: &[u8],
        replace: bool,
        load: SharedCheck<'_>,
        report: &mut Report,
    ) -> Result<bool, MigrateError> {
        if !report.check_library(code, self.target.library_rules.as_slice(), load) {
            return Ok(false);
        }
        let mut words = vec![b"FUNCTION".as_slice(), b"LOAD"];
        words.extend(replace.then_some(b"REPLACE".as_slice()));
        words.push(code);
        let (name, mut is_loaded) = (library_name(code), self.options.is_dry_run);
        let mut failures = Vec::new();
        for server in self.target.server.primaries().iter_mut().filter(|_| !self.options.is_dry_run)
        {
            let Some(Reply::Error(text)) = server.read(&[&words])?.pop() else {
                is_loaded = true;
                continue;
            };
            // "Function … already exists" is a conflict with another library.
            let exists = text.starts_with("ERR Library") && text.contains("already exists");
            match Libraries::of(server)? {
                // This also serves a user who may not load libraries.
                Libraries::Listed(present) if present.iter().any(|it| it == code) => {
                    report.note(format!("already present: function library {name}"));
                }
                Libraries::Listed(_) if exists => failures.push(OTHER_CODE.to_owned()),
                _ if exists => failures.push(UNKNOWN_CODE.to_owned()),
                _ => failures.push(text),
            }
        }
        failures.iter().for_each(|text| report.omit(&format!("function library {name}: {text}")));
        report.libraries += u64::from(is_loaded);
        Ok(failures.is_empty())
    }
}

fn kind_of(key: &StoredKey) -> Option<Kind> {
    Kind::named(&rdb::kind_of(key.payload.as_ref().ok()?))
}

/// Whether CrabCache has the type of a key's value.
fn is_supported(key: &StoredKey) -> bool {
    kind_of(key).is_some()
        || key.payload.as_ref().is_ok_and(|it| rdb::MODULE_TYPES.contains(&&*rdb::kind_of(it)))
}

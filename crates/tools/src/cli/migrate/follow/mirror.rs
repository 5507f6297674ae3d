//! Applies one primary's keys and commands to the target, and repairs the keys of commands that
//! cannot be replayed.

use super::command::{Expiry, Replicated, Write, has_field_ttls};
use super::ledger::{ANY_TIME, Key, Ledger};
use super::scope::{Scope, delete};
use super::topology::offset_in_role;
use crate::cli::client::{ClientError, Reply};
use crate::cli::migrate::MigrateError;
use crate::cli::migrate::budget::Budget;
use crate::cli::migrate::loader::Loader;
use crate::cli::migrate::outcome::Outcome;
use crate::cli::migrate::server::{Server, Side};
use crate::command::error_codes::ErrorClass;
use crate::limits::IMPORT_REASONS_MAX;
use crate::limits::operators::{
    FOLLOW_STALE_KEYS_MAX, FOLLOW_THROTTLED_REPAIR_KEYS, MIGRATE_CLOCK_TOLERANCE_MS,
    MIGRATE_SCAN_KEYS,
};
use crate::wal::backup::{StoredKey, quoted};
use bytes::Bytes;

pub(super) struct Mirror<'a> {
    pub(super) loader: Loader,
    pub(super) scope: Scope<'a>,
    pub(super) ledger: Ledger,
    /// The number of writes that the stream has had.
    pub(super) writes: u64,
    /// The source's database that the stream has selected.
    selected: u64,
    /// Commands on that database that were not sent yet, each with the offset of its end.
    batch: Vec<(Write, u64)>,
}

/// An error after which the target needs a full copy.
pub(super) fn start_over(reason: impl Into<String>) -> MigrateError {
    MigrateError::Interrupted(Side::Target, reason.into())
}

impl<'a> Mirror<'a> {
    pub(super) fn new(loader: Loader, scope: Scope<'a>) -> Mirror<'a> {
        Mirror {
            loader,
            scope,
            ledger: Ledger::default(),
            writes: 0,
            selected: 0,
            batch: Vec::new(),
        }
    }

    /// Queues a key with its whole value.
    pub(super) fn load(&mut self, mut key: StoredKey) -> Result<(), MigrateError> {
        if !self.scope.contains(key.database, &key.name) {
            return Ok(());
        }
        let to = self.scope.route(key.database, &mut self.loader)?;
        let fields_expire = key.payload.as_ref().is_ok_and(|payload| has_field_ttls(payload));
        let deadline = if fields_expire { Some(ANY_TIME) } else { key.deadline_ms };
        self.ledger.set_deadline(key.database, &key.name, deadline);
        key.name = self.scope.selection.options.target_name(&key.name);
        self.loader.add(to, key)
    }

    /// Applies or queues the command that ends at `offset`.
    pub(super) fn apply(&mut self, words: Vec<Bytes>, offset: u64) -> Result<(), MigrateError> {
        let command = Replicated::of(words);
        if !matches!(command, Replicated::Write(_) | Replicated::Ignored) {
            self.flush()?;
        }
        self.writes += u64::from(!matches!(command, Replicated::Select(_) | Replicated::Ignored));
        match command {
            Replicated::Ignored => {}
            Replicated::Select(database) => self.selected = database,
            Replicated::Flush { all } => {
                self.scope.clear((!all).then_some(self.selected), &mut self.loader)?;
                self.ledger.rewind();
            }
            Replicated::Function(words) => self.change_libraries(&words)?,
            Replicated::NeedsFullCopy(reason) => return Err(start_over(reason)),
            Replicated::Transfer { from, database, to } => {
                self.miss(&(self.selected, from.into()), offset);
                self.miss(&(database, to.into()), offset);
            }
            Replicated::Write(write) if write.keys.is_empty() => {
                let name = quoted(write.name.as_bytes());
                return Err(start_over(format!("the command {name} cannot be replayed")));
            }
            Replicated::Write(write) => {
                for write in write.split() {
                    match self.can_replay(&write, offset) {
                        true => self.batch.push((write, offset)),
                        false => self.miss_all(&write, offset),
                    }
                }
            }
        }
        match self.ledger.len() > FOLLOW_STALE_KEYS_MAX {
            true => Err(start_over("too many commands could not be replayed")),
            false => Ok(()),
        }
    }

    /// Sends the queued commands.
    pub(super) fn flush(&mut self) -> Result<(), MigrateError> {
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() {
            return Ok(());
        }
        let to = self.scope.route(self.selected, &mut self.loader)?;
        self.loader.select(to)?;
        let options = self.scope.selection.options;
        let renamed = batch.iter().map(|(write, _)| {
            let mut words = write.words.clone();
            write
                .keys
                .iter()
                .for_each(|at| words[*at] = options.target_name(&write.words[*at]).into());
            words
        });
        let renamed: Vec<_> = renamed.collect();
        let commands =
            renamed.iter().map(|words| words.iter().map(|it| &it[..]).collect::<Vec<_>>());
        // A throttled write cannot be repeated after later ones, so its keys are repaired instead.
        let replies = self.loader.target.server.send_once(commands)?;
        let now_ms = self.loader.target.now_ms() + MIGRATE_CLOCK_TOLERANCE_MS;
        for ((write, offset), reply) in batch.iter().zip(replies) {
            self.judge(write, *offset, &reply, now_ms);
        }
        Ok(())
    }

    fn keys(&self, write: &Write, positions: &[usize]) -> Vec<Key> {
        positions.iter().map(|at| (self.selected, write.words[*at].to_vec())).collect()
    }

    fn can_replay(&self, write: &Write, offset: u64) -> bool {
        let is_current =
            |key: &Key| self.scope.contains(key.0, &key.1) && self.ledger.is_current(key, offset);
        !write.has_hidden_keys()
            && !write.sets_field_ttls()
            && self.loader.target.check_length(write.words.iter().map(Bytes::len).sum()).is_ok()
            && self.keys(write, &write.keys).iter().all(is_current)
    }

    fn miss(&mut self, key: &Key, offset: u64) {
        if self.scope.contains(key.0, &key.1) {
            self.ledger.miss(key, offset);
        }
    }

    fn miss_all(&mut self, write: &Write, offset: u64) {
        self.keys(write, write.written()).iter().for_each(|key| self.miss(key, offset));
    }

    /// Decides whether a command that ran before `now_ms` had the same effect as on the source.
    fn judge(&mut self, write: &Write, offset: u64, reply: &Reply, now_ms: u64) {
        let keys = self.keys(write, &write.keys);
        let may_differ = |key| {
            !self.ledger.is_current(key, offset)
                || self.ledger.deadline(key).is_some_and(|deadline| deadline <= now_ms)
        };
        let has_other_input = !write.overwrites() && keys.iter().any(may_differ);
        let has_failed = match reply {
            Reply::Error(text) => {
                self.note_refusal(write, text, has_other_input);
                true
            }
            _ => false,
        };
        if has_failed || has_other_input {
            return self.miss_all(write, offset);
        }
        let deadline = match write.expiry() {
            Expiry::Kept => return,
            Expiry::Set(deadline) => deadline,
            Expiry::Passed => self.ledger.deadline(&keys[0]),
        };
        keys.iter()
            .for_each(|(database, name)| self.ledger.set_deadline(*database, name, deadline));
    }

    /// Warns of commands that the application will not be able to use either.
    fn note_refusal(&mut self, write: &Write, text: &str, has_other_input: bool) {
        let reason = match Outcome::of_error(Side::Target, text) {
            _ if text.starts_with("CROSSSLOT") => "its keys are in different slots; see --map 0=16",
            _ if text.starts_with("ERR unknown") => "CrabCache does not have this command",
            Outcome::Stop(..) if !has_other_input => text,
            _ => return,
        };
        if self.loader.report.notes().len() < IMPORT_REASONS_MAX {
            let name = quoted(write.name.as_bytes());
            let line = format!("the target refuses {name}, so its results are copied: {reason}");
            self.loader.report.note(line);
        }
    }

    fn change_libraries(&mut self, words: &[Bytes]) -> Result<(), MigrateError> {
        let words: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
        match words[1..] {
            _ if self.scope.selection.options.pattern.is_some() => {}
            [action, .., code] if action.eq_ignore_ascii_case(b"LOAD") => {
                self.loader.add_library(code, true)?;
            }
            [action, ..]
                if !action.eq_ignore_ascii_case(b"DELETE")
                    && !self.scope.selection.options.replace =>
            {
                let action = quoted(action);
                self.loader.report.problem(format!(
                    "not copied without --replace, since it can delete other libraries: FUNCTION \
                     {action}"
                ));
            }
            // Each primary of a cluster sends the same change.
            _ => match self.loader.target.server.read(&[&words])?.pop() {
                Some(Reply::Error(text))
                    if !text.contains("not found") && !text.contains("exists") =>
                {
                    self.loader
                        .report
                        .problem(format!("not copied: a change of functions: {text}"));
                }
                _ => {}
            },
        }
        Ok(())
    }

    /// Copies the present values of some stale keys.
    pub(super) fn repair(&mut self, source: &mut Server) -> Result<(), MigrateError> {
        let Some(&(database, _)) = self.ledger.stale().first() else { return Ok(()) };
        let keys = self.ledger.stale().iter().take_while(|key| key.0 == database);
        let count = match self.loader.target.server.has_throttled {
            true => FOLLOW_THROTTLED_REPAIR_KEYS,
            false => MIGRATE_SCAN_KEYS,
        };
        let mut names: Vec<_> = keys.take(count).map(|key| key.1.clone()).collect();
        source.select(database)?;
        let options = self.scope.selection.options;
        let budget = Budget::new(&source.info(&[b"memory"])?, options.rate_bytes());
        names.truncate(budget.keys_that_fit(budget.sizes(source, &names)?.into_iter()));
        let values = read_with_offsets(source, &names)?;
        let to = self.scope.route(database, &mut self.loader)?;
        self.loader.select(to)?;
        // The loader skips a key that expires meanwhile, which must not leave the old value.
        let old: Vec<_> = names.iter().map(|name| options.target_name(name)).collect();
        delete(&mut self.loader, &old)?;
        for (name, Current { payload, deadline_ms, offset }) in names.into_iter().zip(values) {
            self.ledger.set_deadline(database, &name, None);
            self.ledger.repaired((database, name.clone()), offset);
            if let Some(payload) = payload {
                self.load(StoredKey {
                    database,
                    name,
                    deadline_ms,
                    payload: Ok(payload),
                    flags: 0,
                })?;
            }
        }
        self.loader.flush()
    }
}

/// A key's value on the source at an offset of its stream.
struct Current {
    payload: Option<Vec<u8>>,
    deadline_ms: Option<u64>,
    offset: u64,
}

/// Reads each key in a transaction of its own, since a cluster allows only one slot in each.
fn read_with_offsets(source: &mut Server, names: &[Vec<u8>]) -> Result<Vec<Current>, MigrateError> {
    let commands = names.iter().flat_map(|name| -> [Vec<&[u8]>; 5] {
        [
            vec![b"MULTI"],
            vec![b"ROLE"],
            vec![b"DUMP", name],
            vec![b"PEXPIRETIME", name],
            vec![b"EXEC"],
        ]
    });
    let replies = source.send_once(commands)?;
    if let Some(Reply::Error(text)) = replies.iter().find(|it| matches!(it, Reply::Error(_))) {
        return Err(match ErrorClass::of_any_server(text) == ErrorClass::Redirect {
            true => MigrateError::Interrupted(Side::Source, format!("{source} replied: {text}")),
            false => source.refused("to read a key", ClientError::Refused(text.clone())),
        });
    }
    let parse = |executed: Reply| {
        let [role, payload, deadline] = executed.into_tuple()?;
        Ok(Current {
            payload: (payload != Reply::Null).then(|| payload.into_bulk()).transpose()?,
            deadline_ms: deadline.into_integer()?.try_into().ok(),
            offset: offset_in_role(role)?.ok_or(ClientError::Protocol)?,
        })
    };
    let values = replies.into_iter().skip(4).step_by(5).map(parse).collect::<Result<_, _>>();
    values.map_err(|error| source.refused("DUMP", error))
}

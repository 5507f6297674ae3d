//! The target's copy of one primary: loads its keys, and decides how each command of its stream is
//! applied. The source is asked for a key again only if the target lacks a command's input.

use super::batch::{Batch, Step};
use super::command::{Parts, Replicated, Write};
use super::ledger::{Key, Ledger};
use super::scope::{Scope, delete};
use super::{repair, replay};
use crate::cli::client::Reply;
use crate::cli::migrate::MigrateError;
use crate::cli::migrate::evictions::Evictions;
use crate::cli::migrate::loader::Loader;
use crate::cli::migrate::outcome::Outcome;
use crate::cli::migrate::producers;
use crate::cli::migrate::server::Side;
use crate::limits::operators::{
    FOLLOW_COMMAND_BYTES_MAX, FOLLOW_STALE_KEYS_MAX, MIGRATE_CLOCK_TOLERANCE_MS,
};
use bytes::Bytes;
use cluster::slot::Slot;
use crabcache_wal::limits::IMPORT_REASONS_MAX;
use crabcache_wal::wal::backup::{Evaluator, StoredKey, library_name, quoted, raw_library_name};
use std::collections::{BTreeMap, BTreeSet};

const CROSSES_SLOTS: &str = "its keys are in different slots; end the target's URL with /1";

pub(super) struct Mirror<'a> {
    pub(super) loader: Loader,
    pub(super) scope: Scope<'a>,
    pub(super) ledger: Ledger,
    /// The number of writes that the stream has had.
    pub(super) writes: u64,
    /// The number of changes to selected data, apart from expiry.
    pub(super) changes: u64,
    /// The offset of the first one that deleted a key, as an eviction does. The follower takes it.
    pub(super) first_deletion: Option<u64>,
    /// The names of the libraries that the stream has loaded. The follower takes them.
    pub(super) new_libraries: BTreeSet<Vec<u8>>,
    /// How far the source's clock is ahead of the target's.
    pub(super) source_lead_ms: u64,
    pub(super) target_evictions: Evictions,
    pub(super) evaluator: Evaluator,
    /// The source's database that the stream has selected.
    pub(super) selected: u64,
    /// Commands on that database that were not sent yet.
    batch: Batch,
    /// Whether the target runs commands across slots, for the databases where that is known.
    spans_slots: BTreeMap<u64, bool>,
}

/// An error after which the target needs a full copy.
pub(super) fn start_over(reason: impl Into<String>) -> MigrateError {
    MigrateError::Interrupted(Side::Target, reason.into())
}

impl<'a> Mirror<'a> {
    pub(super) fn new(mut loader: Loader, scope: Scope<'a>) -> Mirror<'a> {
        Mirror {
            target_evictions: Evictions::of(&mut loader.writer.target.server),
            loader,
            scope,
            ledger: Ledger::default(),
            writes: 0,
            changes: 0,
            first_deletion: None,
            new_libraries: BTreeSet::new(),
            source_lead_ms: 0,
            evaluator: Evaluator::default(),
            selected: 0,
            batch: Batch::default(),
            spans_slots: BTreeMap::new(),
        }
    }

    /// Selects the target's database for one of the source.
    pub(super) fn select(&mut self, database: u64) -> Result<(), MigrateError> {
        let to = self.scope.route(database, &mut self.loader)?;
        self.loader.select(to)
    }

    /// Queues a key of the full copy.
    pub(super) fn load(&mut self, mut key: StoredKey) -> Result<(), MigrateError> {
        if !self.scope.contains(key.database, &key.name) {
            return Ok(());
        }
        let to = self.scope.route(key.database, &mut self.loader)?;
        let (id, payload) =
            ((key.database, key.name.clone()), key.payload.as_deref().unwrap_or_default());
        self.ledger.large_keys.note_size(&id, payload.len() as u64);
        key.deadline_ms = self.plan_expiry(&id, key.deadline_ms);
        self.ledger.deadlines.load(&id, key.deadline_ms, payload);
        self.loader.add(to, key)
    }

    /// Returns the expiry time to give a key on the target, for the one that it has on the source.
    pub(super) fn plan_expiry(&mut self, key: &Key, deadline_ms: Option<u64>) -> Option<u64> {
        self.ledger.plan_expiry(key, deadline_ms, self.loader.writer.target.now_ms())
    }

    /// Loads the libraries of a full copy. `known` has the names of the primary's earlier ones, and
    /// receives the new names. Obsolete ones are deleted first, since their functions may conflict.
    pub(super) fn copy_libraries(
        &mut self,
        codes: &[Vec<u8>],
        known: &mut BTreeSet<Vec<u8>>,
        starts_over: bool,
    ) -> Result<(), MigrateError> {
        let names: BTreeSet<_> = codes.iter().map(|code| raw_library_name(code).to_vec()).collect();
        for name in known.difference(&names) {
            self.change_libraries(&["FUNCTION".into(), "DELETE".into(), name.clone().into()])?;
        }
        *known = names;
        for code in codes {
            // A first copy reports primaries that have different code under one name.
            let replace = self.scope.selection.options.replace
                || starts_over && self.may_change_library(&library_name(code));
            self.load_library(code, replace)?;
        }
        Ok(())
    }

    /// Loads a library, and remembers if the target then has the source's code.
    fn load_library(&mut self, code: &[u8], replace: bool) -> Result<(), MigrateError> {
        let Loader { writer, report, .. } = &mut self.loader;
        if writer.load_library(code, replace, self.scope.selection.load, report)? {
            self.scope.selection.libraries.lock().insert(library_name(code));
        }
        Ok(())
    }

    /// Whether the stream may overwrite or delete the target's library with this quoted name.
    fn may_change_library(&self, name: &str) -> bool {
        let selection = self.scope.selection;
        selection.options.replace || selection.libraries.lock().contains(name)
    }

    /// Gives each key its value in one step, and deletes those that have none.
    pub(super) fn replace(
        &mut self,
        values: Vec<(Key, Option<StoredKey>)>,
    ) -> Result<(), MigrateError> {
        let mut databases: BTreeMap<u64, (Vec<_>, Vec<_>)> = BTreeMap::new();
        for (key, value) in values {
            let payload = value.as_ref().and_then(|it| it.payload.as_deref().ok());
            let deadline_ms = value.as_ref().and_then(|it| it.deadline_ms);
            self.ledger.large_keys.note_size(&key, payload.map_or(0, <[u8]>::len) as u64);
            self.ledger.deadlines.load(&key, deadline_ms, payload.unwrap_or_default());
            let (database, name) = key;
            let (written, deleted) = databases.entry(database).or_default();
            match value {
                Some(value) => written.push(StoredKey { database, name, ..value }),
                None => deleted.push(name),
            }
        }
        for (database, (written, mut deleted)) in databases {
            self.select(database)?;
            // A value that has expired or was refused must not leave the old one.
            deleted.extend(self.loader.write(&written)?);
            delete(&mut self.loader, database, &deleted)?;
        }
        Ok(())
    }

    /// Applies or queues the command that ends at `offset`.
    pub(super) fn apply(&mut self, words: Vec<Bytes>, offset: u64) -> Result<(), MigrateError> {
        self.apply_patches(offset - 1)?;
        let command = Replicated::of(words);
        if self.batch.is_full() || !matches!(command, Replicated::Write(_) | Replicated::Ignored) {
            self.flush()?;
        }
        if !matches!(command, Replicated::Select(_) | Replicated::Ignored) {
            self.writes += 1;
            self.changes += u64::from(!matches!(command, Replicated::Write(_)));
        }
        match command {
            Replicated::Ignored => {}
            Replicated::Select(database) => self.selected = database,
            Replicated::Flush { all } => {
                self.scope.clear((!all).then_some(self.selected), &mut self.loader)?;
                self.ledger.rewind();
                self.scope.selection.note_index_change();
            }
            Replicated::Indexes => self.scope.selection.note_index_change(),
            Replicated::Function(words) => self.change_libraries(&words)?,
            Replicated::NeedsFullCopy(reason) => return Err(start_over(reason)),
            Replicated::Transfer { from, database, to, is_move } => {
                self.transfer(from, (database, to.into()), is_move, offset);
            }
            Replicated::Write(write) if write.keys.is_empty() => {
                let name = quoted(write.name.as_bytes());
                return Err(start_over(format!("the command {name} cannot be replayed")));
            }
            Replicated::Write(write) => {
                for write in write.split() {
                    self.count(&write, offset);
                    self.queue(write, offset)?;
                }
            }
        }
        match self.ledger.len() > FOLLOW_STALE_KEYS_MAX {
            true => Err(start_over("too many commands could not be replayed")),
            false => Ok(()),
        }
    }

    fn count(&mut self, write: &Write, offset: u64) {
        let (keys, deadlines) = (self.keys(write, write.written()), &self.ledger.deadlines);
        let now_ms =
            self.loader.writer.target.now_ms() + self.source_lead_ms + MIGRATE_CLOCK_TOLERANCE_MS;
        let is_expiry = match write.name.as_str() {
            "UNLINK" => {
                deadlines.key_expires_by(&keys[0], now_ms + self.ledger.holds.delay_ms(&keys[0]))
            }
            "HDEL" => {
                write.words[2..].iter().all(|it| deadlines.field_expires_by(&keys[0], it, now_ms))
            }
            _ => false,
        };
        if !is_expiry && keys.iter().any(|key| self.scope.contains(key.0, &key.1)) {
            self.changes += 1;
            if write.name == "UNLINK" {
                self.first_deletion.get_or_insert(offset);
            }
        }
    }

    /// Queues a command as it is, or else in parts.
    fn queue(&mut self, mut write: Write, offset: u64) -> Result<(), MigrateError> {
        let keys = self.keys(&write, &write.keys);
        if write.overwrites() {
            keys.iter().for_each(|key| self.ledger.overwritten(key, offset));
        }
        // A key that waits to be read again must not expire on the target meanwhile.
        let sets_ttl = matches!(write.name.as_str(), "PEXPIREAT" | "PERSIST");
        let is_ready = |key| {
            self.is_current(key, offset)
                || sets_ttl && self.is_followed(key) && self.ledger.is_stale(key)
        };
        if !write.has_hidden_keys()
            && self.loader.writer.target.check_length(write.bytes()).is_ok()
            && keys.iter().all(is_ready)
        {
            self.ledger.prepare(&mut write, &keys, offset, self.loader.writer.target.now_ms());
            let slot = |key: &Key| Slot::of(&self.loader.writer.name(&key.1));
            let has_one_slot = keys[1..].iter().all(|key| slot(key) == slot(&keys[0]));
            let spans_slots = self.spans_slots.get(&self.selected).copied();
            if has_one_slot || spans_slots == Some(true) {
                self.batch.add(Step::Replay(write), &keys, offset);
                return Ok(());
            } else if spans_slots.is_none() && self.try_across_slots(&write, offset)? {
                return Ok(());
            }
            self.note_refusal(&write, CROSSES_SLOTS);
        }
        match write.parts() {
            Some(Parts::Element(pop, push)) if self.is_current(&keys[0], offset) => {
                self.batch.add(Step::Pop(pop), &keys[..1], offset);
                self.add_step(Step::Push(push), &keys[1], offset);
            }
            Some(Parts::Value { is_move }) => {
                self.transfer(write.words[1].clone(), keys[1].clone(), is_move, offset)
            }
            Some(Parts::Computed(inputs)) => {
                let to = self.keys(&write, write.written()).remove(0);
                self.derive(self.keys(&write, &inputs), to, Some(write), offset);
            }
            Some(Parts::Element(..)) | None => self.miss_all(&write, offset),
        }
        Ok(())
    }

    /// Sends a command alone, and returns whether the target accepts its keys together.
    fn try_across_slots(&mut self, write: &Write, offset: u64) -> Result<bool, MigrateError> {
        self.flush()?;
        self.select(self.selected)?;
        let (words, target) = (self.renamed(write), &mut self.loader.writer.target);
        let reply = target.server.call(&words.iter().map(|it| &it[..]).collect::<Vec<_>>())?;
        let now_ms = target.now_ms() + MIGRATE_CLOCK_TOLERANCE_MS;
        let is_refused = matches!(&reply, Reply::Error(text) if text.starts_with("CROSSSLOT"));
        if is_refused || self.judge(write, offset, &reply, now_ms) {
            self.spans_slots.insert(self.selected, !is_refused);
        }
        Ok(!is_refused)
    }

    fn transfer(&mut self, name: Bytes, to: Key, is_move: bool, offset: u64) {
        let from = (self.selected, name.to_vec());
        self.derive(vec![from.clone()], to, None, offset);
        if is_move {
            self.add_step(Step::Replay(Write::new("UNLINK", &[name])), &from, offset);
        }
    }

    /// Queues the steps that give `to` a value which is derived from other keys of the target.
    fn derive(&mut self, inputs: Vec<Key>, to: Key, write: Option<Write>, offset: u64) {
        if !inputs.iter().chain([&to]).all(|key| self.is_current(key, offset)) {
            return self.miss(&to, offset);
        }
        if write.is_none() {
            self.ledger.pass_expiry(&inputs[0], &to, offset);
        }
        self.batch.add(Step::Read(inputs.clone()), &inputs, offset);
        self.batch.add(Step::Store(to.clone(), write), &[to], offset);
    }

    fn add_step(&mut self, step: Step, key: &Key, offset: u64) {
        match self.is_current(key, offset) {
            true => self.batch.add(step, std::slice::from_ref(key), offset),
            false => self.miss(key, offset),
        }
    }

    /// Sends the queued commands.
    pub(super) fn flush(&mut self) -> Result<(), MigrateError> {
        let batch = std::mem::take(&mut self.batch);
        replay::send(self, batch)?;
        self.batch.is_repeatable = self.loader.writer.target.server.has_throttled;
        Ok(())
    }

    /// Applies the patches up to an offset that no applied command is beyond.
    pub(super) fn apply_patches(&mut self, offset: u64) -> Result<(), MigrateError> {
        while let Some(patch) = self.ledger.patches.pop_front_if(|patch| patch.offset <= offset) {
            self.flush()?;
            repair::apply_patch(self, patch)?;
        }
        Ok(())
    }

    pub(super) fn keys(&self, write: &Write, positions: &[usize]) -> Vec<Key> {
        positions.iter().map(|at| (self.selected, write.words[*at].to_vec())).collect()
    }

    /// The words of a command, with the names that its keys have on the target.
    pub(super) fn renamed(&self, write: &Write) -> Vec<Bytes> {
        let mut words = write.words.clone();
        for at in &write.keys {
            words[*at] = self.loader.writer.name(&write.words[*at]).into();
        }
        words
    }

    /// Whether a key is selected and was not reported as impossible to copy.
    fn is_followed(&self, (database, name): &Key) -> bool {
        self.scope.contains(*database, name) && !self.loader.report.has_failed(*database, name)
    }

    /// Whether the target has the value that the command ending at `offset` found on the source.
    pub(super) fn is_current(&self, key: &Key, offset: u64) -> bool {
        self.is_followed(key) && self.ledger.is_current(key, offset)
    }

    pub(super) fn miss(&mut self, key: &Key, offset: u64) {
        if self.is_followed(key) {
            self.ledger.miss(key, offset);
        }
    }

    pub(super) fn miss_all(&mut self, write: &Write, offset: u64) {
        self.keys(write, write.written()).iter().for_each(|key| self.miss(key, offset));
    }

    /// Returns whether a command that ran before `now_ms` had the same effect as on the source.
    pub(super) fn judge(&mut self, write: &Write, offset: u64, reply: &Reply, now_ms: u64) -> bool {
        if let Reply::Error(text) = reply
            && write.is_about_producers()
            && let Some(reason) = producers::refusal(text)
        {
            // Later commands are still sent, since an upgrade or a new permission ends the refusal.
            self.loader.report.note(format!("the target does not keep IDMP IDs: {reason}"));
            // A target that lacks XCFGSET also refuses the first producer that needs the settings.
            // One that only denies it would keep that producer's IDs for too short a time.
            self.loader.writer.target.has_lost_producers |=
                write.name == "XIDMPRECORD" || text.starts_with("NOPERM");
            return true;
        }
        let keys = self.keys(write, &write.keys);
        if self.ledger.replayed((write, &keys), offset, reply, now_ms) {
            return true;
        }
        self.miss_all(write, offset);
        let Reply::Error(text) = reply else { return false };
        if text.starts_with("CROSSSLOT") {
            self.spans_slots.insert(self.selected, false);
        } else if text.starts_with("ERR unknown") {
            self.note_refusal(write, "it does not have this command");
        } else if matches!(Outcome::of_error(Side::Target, text), Outcome::Stop(..)) {
            self.note_refusal(write, text);
        }
        false
    }

    /// Warns of commands that the application will not be able to use either.
    fn note_refusal(&mut self, write: &Write, reason: &str) {
        if self.loader.report.notes().len() < IMPORT_REASONS_MAX {
            let name = quoted(write.name.as_bytes());
            let line = format!("the target refuses {name}, so its results are copied: {reason}");
            self.loader.report.note(line);
        }
    }

    fn load_streamed_library(&mut self, code: &[u8]) -> Result<(), MigrateError> {
        self.new_libraries.insert(raw_library_name(code).to_vec());
        self.load_library(code, self.may_change_library(&library_name(code)))
    }

    fn change_libraries(&mut self, words: &[Bytes]) -> Result<(), MigrateError> {
        let words: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
        match words[1..] {
            _ if self.scope.selection.options.pattern.is_some() => {}
            [action, .., code] if action.eq_ignore_ascii_case(b"LOAD") => {
                self.load_streamed_library(code)?;
            }
            [action, payload, ref policy @ ..] if action.eq_ignore_ascii_case(b"RESTORE") => {
                let Ok(codes) = rdb::load_functions(payload, FOLLOW_COMMAND_BYTES_MAX as u64)
                else {
                    self.loader.report.omit("FUNCTION RESTORE with an unknown format");
                    return Ok(());
                };
                if policy.iter().any(|word| word.eq_ignore_ascii_case(b"FLUSH")) {
                    self.change_libraries(&["FUNCTION".into(), "FLUSH".into()])?;
                }
                codes.iter().try_for_each(|code| self.load_streamed_library(code))?;
            }
            [action, name]
                if action.eq_ignore_ascii_case(b"DELETE")
                    && !self.may_change_library(&quoted(name)) => {}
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
            _ => {
                for server in self.loader.writer.target.server.primaries() {
                    // Each primary of a source cluster sends the same change.
                    if let Some(Reply::Error(text)) = server.read(&[&words])?.pop()
                        && !text.contains("not found")
                        && !text.contains("exists")
                    {
                        self.loader.report.omit(&format!("a change of functions: {text}"));
                    }
                }
            }
        }
        Ok(())
    }
}

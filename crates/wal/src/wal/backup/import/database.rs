//! An engine that serves no clients, in which an import converts values and runs commands.

use crate::limits::IMPORT_UPKEEP_COMMANDS;
use crate::wal::backup::StoredKey;
use bytes::Bytes;
use crabcache_common::clock;
use crabcache_engine::engine::{Engine, EngineOptions, Policy};
use crabcache_protocol::command::parse::{Action, parse};
use crabcache_protocol::command::reply::{Reply, ReplyBuilder};
use crabcache_protocol::command::types::{RestoreOp, SerialisedOp, TypedOp};
use crabcache_protocol::command::{Arg, Args, Command, KeyOp, Metadata, Time};
use crabcache_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX_RELAXED};
use std::cell::Cell;

/// The two times of an import.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clocks {
    /// The real time, from which relative TTLs count.
    pub(super) now: Time,
    /// The time at which commands are executed. It is never later than the time at which they were
    /// logged, because a key whose TTL has passed by now may get a new one from a later command.
    pub(super) replay: Time,
}

impl Clocks {
    /// Before any real expiry time, so that the caller decides what has expired.
    pub(super) const EARLY: Clocks =
        Clocks { now: Time(1_000_000_000), replay: Time(1_000_000_000) };
}

/// Runs commands on copies of their keys, for a server that cannot run them itself.
#[derive(Default)]
pub struct Evaluator(Option<Database>);

impl Evaluator {
    /// Runs a command on `inputs`, and returns the key `output` if it then exists.
    ///
    /// # Errors
    /// Why an input or the command was refused.
    pub fn run(
        &mut self,
        words: &[Bytes],
        inputs: &[StoredKey],
        output: &[u8],
    ) -> Result<Option<StoredKey>, String> {
        // After an error, the database is dropped together with its keys.
        let (values, clocks) = (self.0.take().unwrap_or_else(Database::new), Clocks::EARLY);
        for StoredKey { name, payload, deadline_ms, .. } in inputs {
            values.try_restore(name, payload.as_ref()?, deadline_ms.map(Time), clocks.replay)?;
        }
        values.run(words, clocks)?;
        let result = values.read(0, output, clocks);
        for name in inputs.iter().map(|key| &key.name[..]).chain([output]) {
            values.run(&["DEL".into(), Bytes::copy_from_slice(name)], clocks)?;
        }
        values.clean_up(clocks.replay);
        self.0 = Some(values);
        Ok(result)
    }
}

pub(super) struct Database {
    pub(super) engine: Engine,
    commands: Cell<u64>,
}

impl Database {
    pub(super) fn new() -> Database {
        let (hash_seed, policy) = (clock::random_u64(), Policy::NoEviction);
        let options = EngineOptions { shards: 1, hash_seed, policy, ..EngineOptions::default() };
        let engine = Engine::new(&options);
        engine.set_value_bytes_max(VALUE_BYTES_MAX_RELAXED);
        Database { engine, commands: Cell::new(0) }
    }

    /// Stores a DUMP payload. The error says why that failed.
    pub(super) fn try_restore(
        &self,
        key: &[u8],
        payload: &[u8],
        deadline: Option<Time>,
        at: Time,
    ) -> Result<(), String> {
        let op = RestoreOp { payload, deadline, replace: true };
        let op = KeyOp::Typed(TypedOp::Serialised(SerialisedOp::Restore(op)));
        let stored = check_key(key).and_then(|()| self.execute(&Command::Key(key, op), at));
        stored.and_then(|_| match self.execute(&Command::Key(key, KeyOp::StrLen), at) {
            Ok(Reply::Integer(length)) if length > VALUE_BYTES_MAX_RELAXED as i64 => {
                self.execute(&Command::Key(key, KeyOp::GetDel), at)?;
                Err(format!("the string is longer than {} MiB", VALUE_BYTES_MAX_RELAXED >> 20))
            }
            _ => Ok(()),
        })
    }

    /// The key with this name, if it exists, as a key of the database `number`.
    pub(super) fn read(&self, number: u64, name: &[u8], clocks: Clocks) -> Option<StoredKey> {
        check_key(name).ok()?;
        let key = Bytes::copy_from_slice(name);
        let [dump, deadline] =
            ["DUMP", "PEXPIRETIME"].map(|command| self.run(&[command.into(), key.clone()], clocks));
        let payload = match dump {
            Ok(Reply::Bulk(payload)) => Ok(payload.into()),
            Ok(_) => return None,
            Err(reason) => Err(reason),
        };
        let deadline_ms = match deadline {
            Ok(Reply::Integer(time)) => u64::try_from(time).ok(),
            _ => None,
        };
        Some(StoredKey {
            database: number,
            name: name.to_vec(),
            deadline_ms,
            payload,
            metadata: Metadata::NONE,
        })
    }

    /// Parses and executes a command. The error says why that failed.
    pub(super) fn run(&self, words: &[Bytes], clocks: Clocks) -> Result<Reply, String> {
        const UNSUPPORTED: &str = "the command cannot be replayed";
        let list: Vec<_> = words.iter().cloned().map(Arg::Shared).collect();
        let args = Args::new(&[], &list);
        // The error for an unknown command quotes its arguments.
        let request = parse(args, clocks.now, self.commands.get()).map_err(|refusal| {
            refusal.spec.map_or_else(|| UNSUPPORTED.to_owned(), |_| refusal.text.into_owned())
        })?;
        let Action::Data(command) = request.action else { return Err(UNSUPPORTED.to_owned()) };
        if !matches!(request.spec.name, "del" | "unlink") {
            request.spec.key_positions(args).try_for_each(|at| check_key(args.get(at)))?;
        }
        self.commands.update(|count| count + 1);
        if self.commands.get().is_multiple_of(IMPORT_UPKEEP_COMMANDS) {
            self.clean_up(clocks.replay);
        }
        self.execute(&command, clocks.replay)
    }

    fn execute(&self, command: &Command<'_>, at: Time) -> Result<Reply, String> {
        let mut reply = ReplyBuilder::default();
        self.engine.execute(command, at, &mut reply);
        match reply.finish().pop() {
            Some(Reply::Error(text)) => Err(text),
            reply => Ok(reply.unwrap_or(Reply::Null)),
        }
    }

    /// Frees the memory of values that were overwritten or deleted, or have expired by `at`.
    pub(super) fn clean_up(&self, at: Time) {
        for shard in 0..self.engine.shard_count() {
            // Far more steps than there can be work for.
            let steps_max = self.engine.lock(shard).store().len() + IMPORT_UPKEEP_COMMANDS;
            (0..steps_max).find(|_| !self.engine.lock(shard).store().upkeep(at));
        }
    }

    /// The size of all keys and values.
    pub(super) fn live_bytes(&self) -> u64 {
        let of_shard = |shard| self.engine.lock(shard).store().stats().live_bytes;
        (0..self.engine.shard_count()).map(of_shard).sum()
    }
}

fn check_key(key: &[u8]) -> Result<(), String> {
    match key.len() {
        0..=KEY_BYTES_MAX => Ok(()),
        _ => Err(format!("the key name is longer than {} KiB", KEY_BYTES_MAX >> 10)),
    }
}

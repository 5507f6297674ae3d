//! Several commands under one lock: transactions and scripts. Nobody sees a part of what they do,
//! neither clients nor whoever has the log. Knows no connection and no command by name.

mod admission;
mod costs;
mod filters;
mod forecast;

pub use admission::Growth;
pub use costs::{duplicated_len, padded_len};
pub use forecast::ReplyLimit;

use super::execute::Target;
use super::guards::Guards;
use super::keys::{KeyList, Locked, When, execute_locked, hashed_keys, mset};
use super::store::Unit;
use super::types::{self, Refusal};
use super::{
    Charge, Duty, Engine, Full, Key, Reservation, SHARDS_MAX, ShardGuard, Unserved, Watch, execute,
    log, space,
};
use crate::limits::{WORKING_BYTES_MIN, with_forecast_margin};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::{SeveralOp, Take, TypedOp, WaitOp};
use crabcache_protocol::command::{Args, Command, KeyOp, KeysOp, SpaceOp, Stores, Time, Value};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

const TOO_MUCH: &str = "OOM the transaction's writes exceed the maximum size of a log record";
/// The other databases are emptied when the transaction ends, which would delete the key.
const AFTER_FLUSHALL: &str = "ERR a transaction cannot write to another database after FLUSHALL";

/// The keys that a transaction may use.
#[derive(Clone, Copy, Debug)]
pub enum Reach<'n> {
    /// Those with these names. Others can be used if they are in the same shards, which depends on
    /// the number of shards.
    Keys(&'n [&'n [u8]]),
    /// All keys of these groups, and others as above.
    Groups(&'n GroupSet),
    /// All keys of the database, which no other client can use meanwhile.
    All,
}

/// A command was not executed and has no reply, because it is out of the transaction's reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outside {
    /// It needs a shard that is not locked.
    Unlocked,
    /// The node does not serve the group of a key.
    Unserved(Unserved),
}

/// What the commands of a transaction need, collected before it begins.
#[derive(Debug, Default)]
pub struct Requirements<'c> {
    database: Database,
    groups: GroupSet,
    /// Whether a command is on all keys, …
    is_on_all: bool,
    /// … or uses keys whose names are not known before.
    uses_others: bool,
    /// Large values to be stored, with their keys.
    large: Vec<(&'c [u8], Value<'c>)>,
    /// The commands, each with the size of the arguments that it stores.
    commands: Vec<(Command<'c>, u64)>,
    /// The sum of those sizes.
    added_bytes: u64,
    has_scripts: bool,
}

impl<'c> Requirements<'c> {
    /// Creates empty requirements for commands in this database; the default is database 0.
    pub fn in_database(database: Database) -> Requirements<'c> {
        Requirements { database, ..Requirements::default() }
    }

    /// Adds those of a command that stores `arg_bytes` of arguments.
    pub fn add(&mut self, command: &Command<'c>, arg_bytes: u64) {
        self.commands.push((*command, arg_bytes));
        self.added_bytes += arg_bytes;
        match command {
            Command::Key(name, op) => {
                self.add_key(name);
                if let Stores::Value(value) = op.stores() {
                    self.add_value(name, value);
                }
            }
            Command::Keys(KeysOp::Transfer(op)) => {
                self.add_key(op.from);
                self.groups.insert(op.database.group_of(op.to));
            }
            Command::Keys(op) => {
                op.keys().for_each(|name| self.add_key(name));
                match op {
                    KeysOp::MSet(pairs) | KeysOp::MSetNx(pairs) | KeysOp::MSetEx { pairs, .. } => {
                        mset::each(*pairs).for_each(|(name, value)| self.add_value(name, value));
                    }
                    KeysOp::Typed(_, SeveralOp::Sort(sort)) => {
                        self.uses_others |= sort.reads_others();
                    }
                    _ => {}
                }
            }
            Command::Space(_) => self.is_on_all = true,
        }
    }

    /// Adds those of a script, which may store its arguments. `is_modest`: it uses no other keys.
    pub fn add_script(&mut self, keys: Args<'c>, args: Args<'c>, is_modest: bool) {
        keys.iter().for_each(|name| self.add_key(name));
        self.uses_others |= !is_modest;
        self.has_scripts = true;
        let first = keys.iter().next().unwrap_or_default();
        (0..args.len()).for_each(|i| self.add_value(first, args.value(i)));
    }

    /// The groups of all keys; `None` if there are commands on all keys.
    pub fn groups(&self) -> Option<&GroupSet> {
        (!self.is_on_all).then_some(&self.groups)
    }

    /// Size of the large values for which [`Engine::transact_planned`] makes space.
    pub fn large_bytes(&self) -> u64 {
        self.large.iter().map(|(_, value)| value.bytes().len() as u64).sum()
    }

    fn add_key(&mut self, name: &[u8]) {
        self.groups.insert(self.database.group_of(name));
    }

    fn add_value(&mut self, name: &'c [u8], value: Value<'c>) {
        if value.bytes().len() >= SHARED_VALUE_BYTES_MIN {
            self.large.push((name, value));
        }
    }
}

/// Locked shards, on which commands are executed one after the other, at the same time.
pub struct Transaction<'e> {
    engine: &'e Engine,
    guards: Guards<'e>,
    when: When,
    unit: Unit,
    /// Free memory that other transactions may not count on.
    promised_bytes: u64,
    /// See [`Transaction::working_bytes`].
    working_bytes: Option<u64>,
    /// Set by FLUSHALL, which empties the other databases afterwards: whether they include
    /// database 0.
    flushes_others: Option<bool>,
}

impl Engine {
    /// Locks the shards of some keys and calls `act`, which executes any number of commands on
    /// them. The log and replicas receive all their changes to a group as one record.
    ///
    /// # Errors
    /// When the node does not have the required role for the group of a key: `act` was not called.
    pub fn transact<T>(
        &self,
        reach: Reach<'_>,
        when: When,
        act: impl FnOnce(&mut Transaction<'_>) -> T,
    ) -> Result<T, Unserved> {
        match reach {
            Reach::Keys(names) => {
                self.transact_on(names.iter().map(|name| self.database.group_of(name)), when, act)
            }
            Reach::Groups(groups) => self.transact_on(groups.iter(), when, act),
            Reach::All => match self.database.group() {
                Some(group) => self.transact_on(std::iter::once(group), when, act),
                None => Ok(self.transact_locked(Guards::all(self), when, act)),
            },
        }
    }

    /// Like [`Engine::transact`], for the shards of these groups, which may be repeated.
    ///
    /// # Errors
    /// When the node does not have the required role for a group: `act` was not called.
    #[inline]
    pub fn transact_on<T>(
        &self,
        groups: impl Iterator<Item = Group> + Clone,
        when: When,
        act: impl FnOnce(&mut Transaction<'_>) -> T,
    ) -> Result<T, Unserved> {
        let guards = Guards::of(self, groups.clone());
        guards.check(self, groups, when.duty)?;
        Ok(self.transact_locked(guards, when, act))
    }

    #[inline]
    fn transact_locked<'e, T>(
        &'e self,
        guards: Guards<'e>,
        when: When,
        act: impl FnOnce(&mut Transaction<'_>) -> T,
    ) -> T {
        let mut transaction = Transaction {
            engine: self,
            guards,
            when,
            unit: Unit::Open,
            promised_bytes: 0,
            working_bytes: None,
            flushes_others: None,
        };
        log::begin_together(transaction.guards.iter_mut(), when.now);
        let done = act(&mut transaction);
        if transaction.promised_bytes > 0 {
            self.pool.end_promise(transaction.promised_bytes);
        }
        // A caller that needs the result has completed the flush itself.
        let _ = transaction.complete_flush();
        log::end_together(transaction.guards.iter_mut());
        done
    }

    /// Makes space for values that a transaction is going to store, without a lock and in steps.
    /// Without this, a value that is large for its shard may not fit. Call it before
    /// [`Engine::transact`], and drop the result afterwards.
    pub fn make_room_for_several<'v>(
        &self,
        pairs: impl Iterator<Item = (&'v [u8], Value<'v>)> + Clone,
        now: Time,
    ) -> Vec<Reservation<'_>> {
        mset::make_room(self, pairs, now)
    }

    /// Like [`Engine::transact`], for known commands: makes space for them first. Returns `None`
    /// without calling `act` if a watched key may have changed.
    ///
    /// # Errors
    /// When the node does not have the required role for the group of a key: `act` was not called.
    pub fn transact_planned<T>(
        &self,
        needs: &Requirements<'_>,
        watches: &[Watch],
        when: When,
        act: impl FnOnce(&mut Transaction<'_>) -> T,
    ) -> Result<Option<T>, Unserved> {
        let groups = needs.groups.union(&watches.iter().flat_map(Watch::groups).collect());
        let run = |transaction: &mut Transaction<'_>| {
            let changed = watches.iter().any(|watch| transaction.has_changed(watch));
            (!changed).then(|| act(transaction))
        };
        let _room = self.make_room_for_several(needs.large.iter().copied(), when.now);
        // Watches and MOVE may need shards of other databases as well.
        let whole = if needs.is_on_all || needs.uses_others { self.own_shards() } else { 0..0 };
        let whole = whole.map(|shard| self.layout.groups(shard).group(0));
        let guards = Guards::of(self, groups.iter().chain(whole));
        // A watch in another database that has moved counts as changed.
        let own = groups.iter().filter(|group| group.database() == self.database);
        guards.check(
            self,
            own.chain(needs.groups.iter()).chain(self.database.group()),
            when.duty,
        )?;
        Ok(self.transact_locked(guards, when, run))
    }
}

impl<'e> Transaction<'e> {
    pub(super) fn locked_shards(&mut self) -> impl Iterator<Item = &mut ShardGuard<'e>> {
        self.guards.iter_mut()
    }

    /// Executes a command and writes its whole reply, however long it is.
    ///
    /// # Errors
    /// When the command needs a key that is out of reach.
    pub fn run<W: ReplyWriter>(
        &mut self,
        command: &Command<'_>,
        out: &mut W,
    ) -> Result<(), Outside> {
        match command {
            Command::Key(name, op) => self.run_on_key(&self.key(name), op, out),
            Command::Keys(op) => self.run_on_keys(op, out),
            Command::Space(op) => self.run_on_all(op, out),
        }
    }

    /// After a FLUSHALL, unlocks all shards and empties the other databases. No command may follow.
    ///
    /// # Errors
    /// When one of them has stopped accepting writes here, because of a handover or a switchover.
    #[inline]
    pub fn complete_flush(&mut self) -> Result<(), Unserved> {
        self.flushes_others.take().map_or(Ok(()), |with_spread| self.flush_others(with_spread))
    }

    #[cold]
    fn flush_others(&mut self, with_spread: bool) -> Result<(), Unserved> {
        log::end_together(self.guards.iter_mut());
        self.guards = Guards::default();
        space::flush::others(self.engine, with_spread, self.when.duty, self.when.now)
    }

    /// Hashes a key, for [`Transaction::run_on_key`].
    #[inline]
    pub fn key<'k>(&self, name: &'k [u8]) -> Key<'k> {
        self.engine.key(name)
    }

    /// Makes space for `bytes` that a script takes beside the data, and returns how many it could
    /// take without more eviction. `charge` counts only what the machine cannot spare, so that the
    /// script keeps its headroom.
    ///
    /// # Errors
    /// [`Full`] if the node cannot make that space.
    pub fn reserve(&mut self, charge: &mut Option<Charge>, bytes: u64) -> Result<u64, Full> {
        self.engine.reserve_within(&mut self.guards, charge, bytes, self.when.now)
    }

    /// Whether any shard is locked.
    pub fn holds_shards(&self) -> bool {
        self.guards.len() > 0
    }

    /// Executes a command on all keys, for which all shards of the database must be locked. In a
    /// cluster, the node must have the required role for all its groups.
    fn run_on_all<W: ReplyWriter>(&mut self, op: &SpaceOp<'_>, out: &mut W) -> Result<(), Outside> {
        let (database, own) = (self.engine.database, self.engine.own_shards());
        let mut shards = self.guards.within(own.clone());
        if shards.len() < own.len() {
            return Err(Outside::Unlocked);
        }
        for group in database.groups().filter(|_| self.when.duty != Duty::Any) {
            let shard = &shards[self.engine.shard_of_group(group) - own.start];
            self.when.duty.check(shard, group).map_err(Outside::Unserved)?;
        }
        if let SpaceOp::FlushAll { with_spread } = *op {
            self.flushes_others = Some(with_spread);
        }
        space::execute_locked(database, &mut shards, op, self.when.now, out);
        shards.into_iter().for_each(|shard| end_command(shard, out));
        Ok(())
    }

    /// Whether a key exists. It must be within reach.
    pub(super) fn has(&mut self, database: Database, name: &[u8]) -> bool {
        let key = self.engine.key_in(database, name);
        let guard = self.guards.get_mut(self.engine.shard_of(&key));
        guard.is_some_and(|shard| shard.store().peek(&key, self.when.now).is_some())
    }

    /// Like [`Transaction::run`], for a command on one key that is hashed already.
    ///
    /// # Errors
    /// When the key is out of reach.
    #[inline(always)]
    pub fn run_on_key<W: ReplyWriter>(
        &mut self,
        key: &Key<'_>,
        op: &KeyOp<'_>,
        out: &mut W,
    ) -> Result<(), Outside> {
        let shard = self.engine.shard_of(key);
        let guard = self.guards.get_mut(shard).ok_or(Outside::Unlocked)?;
        self.when.duty.check(guard, key.group()).map_err(Outside::Unserved)?;
        let has_logged_much =
            guard.store().deferred_bytes() > WORKING_BYTES_MIN as usize / SHARDS_MAX;
        if guard.is_overextended() {
            self.repay_if_urgent();
        }
        if has_logged_much && self.has_logged_too_much() {
            out.error(TOO_MUCH);
            return Ok(());
        }
        let guard = self.guards.get_mut(shard).ok_or(Outside::Unlocked)?;
        guard.store().unit = self.unit;
        let When { now, access, .. } = self.when;
        if let KeyOp::Typed(op) = op {
            let at = &mut Target { store: guard.store(), key, now, access };
            if let Err(refusal) = types::attempt(at, op, out) {
                self.retry(key, op, refusal, out);
                return Ok(());
            }
        } else {
            execute::execute(guard.store(), key, op, now, access, out);
        }
        end_command(guard, out);
        Ok(())
    }

    /// Handles the failure of a command on a collection, for which any locked shard may evict.
    #[cold]
    fn retry(
        &mut self,
        key: &Key<'_>,
        op: &TypedOp<'_>,
        refusal: Refusal,
        out: &mut impl ReplyWriter,
    ) {
        let (keys, guards) = (KeyList::from(&[*key]), std::mem::take(&mut self.guards));
        let mut locked = Locked::lent(self.engine, keys, guards, self.when);
        types::retry(&mut locked, refusal, out, |all, out| types::attempt(&mut all.at(0), op, out));
        self.guards = locked.give_back();
        self.guards.iter_mut().for_each(|shard| end_command(shard, out));
    }

    fn run_on_keys<W: ReplyWriter>(&mut self, op: &KeysOp<'_>, out: &mut W) -> Result<(), Outside> {
        let keys = hashed_keys(self.engine, op);
        keys.iter().try_for_each(|key| self.check(key))?;
        if self.has_logged_too_much() {
            out.error(TOO_MUCH);
            return Ok(());
        }
        if self.flushes_others.is_some()
            && keys.iter().any(|key| key.group().database() != self.engine.database)
        {
            out.error(AFTER_FLUSHALL);
            return Ok(());
        }
        if self.guards.iter_mut().any(|shard| shard.is_overextended()) {
            self.repay_if_urgent();
        }
        let mut guards = std::mem::take(&mut self.guards);
        guards.iter_mut().for_each(|shard| shard.store().unit = self.unit);
        let mut locked = Locked::lent(self.engine, keys, guards, self.when);
        execute_locked(&mut locked, op, out);
        if locked.waits.take().is_some() {
            match op {
                KeysOp::Typed(_, SeveralOp::Wait(WaitOp { take: Take::Move(..), .. })) => {
                    out.null()
                }
                _ => out.null_array(),
            }
        }
        self.guards = locked.give_back();
        self.guards.iter_mut().for_each(|shard| end_command(shard, out));
        Ok(())
    }

    /// Whether the records that wait for the log have outgrown the node, as only a script's can.
    fn has_logged_too_much(&mut self) -> bool {
        let bytes: usize = self.guards.iter_mut().map(|shard| shard.store().deferred_bytes()).sum();
        bytes as u64 > with_forecast_margin(self.working_bytes())
    }

    /// Evicts for what the commands so far have overdrawn. An admitted unit first uses up the
    /// headroom, because it could lose keys that it has written or is about to use.
    #[cold]
    fn repay_if_urgent(&mut self) {
        let share = self.engine.pool.share(self.engine.database);
        if !self.is_admitted() || share.debt() > self.engine.pool.headroom().min(share.bound()) {
            self.engine.repay_within(&mut self.guards, self.when.now);
        }
    }

    /// Whether a key can be used.
    fn check(&self, key: &Key<'_>) -> Result<(), Outside> {
        match self.guards.get(self.engine.shard_of(key)) {
            Some(shard) => self.when.duty.check(shard, key.group()).map_err(Outside::Unserved),
            None => Err(Outside::Unlocked),
        }
    }
}

/// Completes the reply to a command, and frees the large values that it has removed. They cannot
/// wait until the shard is unlocked, since a script may replace any number of them.
#[inline(always)]
fn end_command(shard: &mut ShardGuard<'_>, out: &mut impl ReplyWriter) {
    shard.store().unit = Unit::None;
    shard.write_rest(out);
    drop(shard.store().take_garbage());
}

#[cfg(test)]
mod tests;

//! Executes checked commands on the engine, under the shard locks they need.

use super::{
    Answer, ClientSession, Dispatch, Elsewhere, NOT_IN_CLUSTER, Plan, has_woken_clients, is_flush,
};
use crate::audit::{OK, Via};
use crate::messages::{Cause, InForce};
use cluster::group_set::GroupSet;
use crabcache_common::clock;
use crabcache_engine::engine::{
    Duty, Key, Outside, Prefetcher, Rest, ShardGuard, Transaction, Unserved, When,
};
use crabcache_protocol::command::parse::{self, Action, Request};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::command::types::{SeveralOp, SeveralStreams, WaitOp};
use crabcache_protocol::command::{Args, Command, KeyOp, KeysOp, SpaceOp};

/// A command on more keys than this is timed on its own.
const SLOW_KEYS_MIN: usize = 64;

/// Why a command was not executed. It has no reply and can be tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// This node does not serve the group of a key now.
    Unserved,
    /// Commands are paused, or a long script holds a shard that the command needs.
    Paused,
}

impl From<Unserved> for Retry {
    fn from(_: Unserved) -> Retry {
        Retry::Unserved
    }
}

impl<'a> Dispatch<'a> {
    /// Executes a plan and writes as much of its reply as `out` has space for. Returns the rest,
    /// for [`Dispatch::continue_reply`].
    pub(crate) fn execute(
        &mut self,
        plan: &Plan<'_>,
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) -> Result<Option<Rest>, Retry> {
        if self.is_locked_out(plan) {
            return Err(Retry::Paused);
        }
        let _cause = self.cause(plan);
        match plan {
            Plan::Key { spec, shard, key, op, .. } => {
                return self.execute_on_key(spec, (*shard, key, op), client, out);
            }
            Plan::Data { spec, command, .. } => {
                return self.execute_on_keys(spec, command, client, out);
            }
            Plan::Session { spec, op: SessionOp::Run(op), args, .. } if self.worker.is_some() => {
                self.run_script((spec, *op, *args), None, client, out)?;
            }
            Plan::Session { spec, op, args, .. } => {
                self.execute_nested_session((spec, *op, *args), client, out);
            }
            Plan::Refused(refusal) => self.refuse(refusal, client, out),
            Plan::Elsewhere { spec, elsewhere, .. } => match elsewhere {
                Elsewhere::Refused(text) => self.reject(Some(spec), text, out),
                Elsewhere::Paused => return Err(Retry::Paused),
                Elsewhere::NoPrimary(_) | Elsewhere::Forward(_) => return Err(Retry::Unserved),
            },
        }
        Ok(None)
    }

    /// The hot path: executes plans on one key each, keeping a shard locked from one to the next.
    /// Stops before a plan that needs [`Dispatch::execute`], and after one that has woken a blocked
    /// client or filled `out` to `output_max`. Returns their number and the rest of the last reply.
    ///
    /// Changes get no cause of their own here, so it is not for use while the node is observed.
    #[inline]
    pub(crate) fn execute_run(
        &mut self,
        plans: &[Plan<'_>],
        prefetcher: &mut Prefetcher<'_>,
        output_max: usize,
        client: &mut impl ClientSession,
        out: &mut Answer<'_>,
    ) -> (usize, Option<Rest>) {
        debug_assert!(!self.caller.no_touch && !self.rules.flags.is_observed());
        let mut held: Option<(usize, ShardGuard<'a>)> = None;
        for (i, plan) in plans.iter().enumerate() {
            let Plan::Key { spec, shard, key, op, .. } = plan else { return (i, None) };
            if op.needs_room_with(0) {
                return (i, None);
            }
            let Some(locked) = self.keep_locked(&mut held, *shard) else { return (i, None) };
            prefetcher.advance();
            let group = key.group();
            if op.grows() && locked.needs_room(key, op, self.now)
                || self.view.is_some()
                    && (!locked.accepts_writes(group)
                        && !self.begins_replica_read(spec, op, locked, group)
                        // Such a command may have several effects.
                        || matches!(op, KeyOp::Typed(_)) && self.is_sync(group) && spec.is_write())
            {
                return (i, None);
            }
            locked.execute(key, op, self.now, out);
            self.touch(group, spec.is_write(), || locked.log_seq(group), client);
            self.count_in_run(spec, out);
            if let KeyOp::Typed(_) = op {
                let rest = locked.take_rest();
                if rest.is_some() || has_woken_clients() || locked.is_overextended() {
                    return (i + 1, rest);
                }
            }
            if out.output().len() >= output_max {
                return (i + 1, None);
            }
        }
        (plans.len(), None)
    }

    /// Locks a shard unless it is held already. `None` if a long script holds it.
    #[inline]
    fn keep_locked<'l>(
        &mut self,
        held: &'l mut Option<(usize, ShardGuard<'a>)>,
        shard: usize,
    ) -> Option<&'l mut ShardGuard<'a>> {
        if held.as_ref().is_none_or(|(holding, _)| *holding != shard) {
            // Release the lock before taking the next one: never hold two locks at once.
            *held = None;
            self.tally.begin_run(shard);
            *held = Some((shard, self.node.lock(shard)?));
        }
        held.as_mut().map(|(_, locked)| locked)
    }

    fn execute_on_key(
        &mut self,
        spec: &'static Spec,
        (shard, key, op): (usize, &Key<'_>, &KeyOp<'_>),
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) -> Result<Option<Rest>, Retry> {
        let (node, group) = (self.node, key.group());
        let room = op.may_need_room().then(|| self.engine.make_room_for(shard, key, op, self.now));
        let mut locked = node.lock(shard).ok_or(Retry::Paused)?;
        if self.view.is_some()
            && !locked.accepts_writes(group)
            && !self.begins_replica_read(spec, op, &locked, group)
        {
            return Err(Retry::Unserved);
        }
        locked
            .logging_whole(|shard| shard.execute_as(key, op, self.now, self.caller.access(), out));
        let rest = locked.take_rest();
        self.touch(group, spec.is_write(), || locked.log_seq(group), client);
        drop(locked);
        drop(room);
        self.tally.begin_run(shard);
        self.count_in_run(spec, out);
        Ok(rest)
    }

    fn execute_on_keys(
        &mut self,
        spec: &'static Spec,
        command: &Command<'_>,
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) -> Result<Option<Rest>, Retry> {
        let slow_since = is_slow(command).then(clock::monotonic_nanos);
        let command = &if self.is_unblocking { unblocked(command) } else { *command };
        let engine = self.engine;
        let When { now, access, duty } = self.when(spec.is_write());
        let scope = self.all_keys_scope();
        let run = |command: &Command<'_>, out: &mut Answer<'_>| match (command, scope) {
            (Command::Space(op), Some(groups)) => engine.begin_within(op, groups, now, out),
            _ => engine.begin(command, duty, now, access, out),
        };
        let done = match self.listing(command) {
            Some(listing) => listing
                .write(&mut |op, out| run(&Command::Space(*op), out).map(drop), out)
                .map(|()| None),
            None => run(command, out),
        };
        self.finish_if_flush(command, done.is_ok());
        let rest = done?;
        if is_flush(spec) {
            self.audit_flush(spec, Via::Resp, client, OK);
        }
        // A client that stays blocked has no reply, and must not miss a wakeup while the log syncs.
        if !(self.is_unblocking && matches!(rest, Some(Rest::Waits(_)))) {
            self.touch_command(command, spec.is_write(), client);
        }
        self.count(spec, slow_since, out);
        Ok(rest)
    }

    /// Executes a plan on data inside a transaction or script, whose shards are locked already.
    #[inline]
    pub(super) fn execute_locked(
        &self,
        plan: &Plan<'_>,
        transaction: &mut Transaction<'_>,
        out: &mut impl ReplyWriter,
    ) -> Result<(), Outside> {
        let _cause = self.node.engine.has_listeners().then(|| self.cause(plan));
        match plan {
            Plan::Key { key, op, .. } => transaction.run_on_key(key, op, out),
            Plan::Data { command: Command::Space(op @ SpaceOp::FlushAll { .. }), .. }
                if !self.leads_all(op) =>
            {
                out.error(NOT_IN_CLUSTER);
                Ok(())
            }
            Plan::Data { command, .. } => {
                match self.listing(command) {
                    Some(listing) => {
                        listing.write(
                            &mut |op, out| transaction.run(&Command::Space(*op), out),
                            out,
                        )?;
                    }
                    None => transaction.run(command, out)?,
                }
                self.finish_if_flush(command, true);
                Ok(())
            }
            _ => unreachable!("callers pass only plans on data"),
        }
    }

    /// Writes more of the reply to the command with these arguments. Returns whether there is still
    /// more.
    pub(crate) fn continue_reply(
        &mut self,
        args: Args<'_>,
        rest: &mut Rest,
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) -> Result<bool, Retry> {
        // It is not checked again, because a reply that has begun cannot become an error.
        let Ok(Request { spec, action: Action::Data(command) }) = parse::parse(args, self.now, 0)
        else {
            unreachable!("only commands on data have long replies");
        };
        if !self.is_leased {
            return Err(Retry::Unserved);
        }
        let When { now, access, duty } = self.when(spec.is_write());
        let more = self.engine.go_on(&command, rest, duty, now, access, out)?;
        // The other kinds continue from what the command has already read.
        if matches!(rest, Rest::Values { .. }) {
            self.touch_command(&command, false, client);
        }
        Ok(more)
    }

    /// The role that this node needs for the groups of a command.
    #[inline]
    pub(super) fn duty(&self, writes: bool) -> Duty {
        match self.view {
            None => Duty::Any,
            // A script counts as a write, but on a standby it is stopped before it makes one.
            Some(view) if view.is_standby => Duty::Copy,
            Some(view) if !writes && (self.caller.readonly || view.is_draining()) => Duty::Copy,
            Some(_) => Duty::Primary,
        }
    }

    /// When and how a command, transaction or script uses its keys.
    #[inline]
    pub(super) fn when(&self, writes: bool) -> When {
        When { now: self.now, access: self.caller.access(), duty: self.duty(writes) }
    }

    /// Makes a plan the cause of this thread's changes, for keyspace notifications and tracking.
    #[inline]
    pub(super) fn cause(&self, plan: &Plan<'_>) -> Option<InForce> {
        let op = if let Plan::Key { op, .. } = plan { Some(op) } else { None };
        Some(Cause::new(self.caller.id, plan.spec()?, op).begin())
    }

    /// The groups, of any database, that commands on all keys may cover; `None` without a cluster.
    fn all_keys_scope(&self) -> Option<&'a GroupSet> {
        self.scope.or(self.view.map(|view| view.primary_of()))
    }

    /// Adds the groups that a command uses to `groups`.
    pub(super) fn add_groups(&self, command: &Command<'_>, groups: &mut GroupSet) {
        let database = self.caller.database;
        match command {
            Command::Key(name, _) => groups.insert(database.group_of(name)),
            Command::Keys(KeysOp::Transfer(op)) => {
                groups.insert(database.group_of(op.from));
                groups.insert(op.database.group_of(op.to));
            }
            Command::Keys(op) => op.keys().for_each(|name| groups.insert(database.group_of(name))),
            Command::Space(op) => *groups = groups.union(&self.local_groups(op)),
        }
    }

    /// The groups that a command on all keys covers on this node.
    pub(super) fn local_groups(&self, op: &SpaceOp<'_>) -> GroupSet {
        let covered = self.covered_groups(op);
        self.all_keys_scope().map_or_else(|| covered.clone(), |scope| scope.intersection(&covered))
    }

    fn touch_command(
        &mut self,
        command: &Command<'_>,
        writes: bool,
        client: &mut dyn ClientSession,
    ) {
        if self.is_recording(writes) {
            let mut groups = GroupSet::default();
            self.add_groups(command, &mut groups);
            self.touch_groups(groups.iter(), writes, client);
        }
    }
}

/// Whether a command may take so long that it is timed on its own.
pub(crate) fn is_slow(command: &Command<'_>) -> bool {
    match command {
        Command::Key(..) => false,
        Command::Keys(KeysOp::Lcs(_)) => true,
        Command::Keys(op) => op.keys().count() > SLOW_KEYS_MIN,
        Command::Space(
            SpaceOp::Keys { .. } | SpaceOp::Scan(_) | SpaceOp::Flush | SpaceOp::FlushAll { .. },
        ) => true,
        Command::Space(SpaceOp::DbSize | SpaceOp::RandomKey { .. }) => false,
    }
}

/// A blocking command that has waited, and therefore ignores keys of another type.
#[cold]
fn unblocked<'a>(command: &Command<'a>) -> Command<'a> {
    match *command {
        Command::Keys(KeysOp::Typed(names, SeveralOp::Wait(op))) => {
            let op = SeveralOp::Wait(WaitOp { is_again: true, ..op });
            Command::Keys(KeysOp::Typed(names, op))
        }
        Command::Keys(KeysOp::Typed(names, SeveralOp::Streams(op))) => {
            let op = SeveralOp::Streams(SeveralStreams { is_again: true, ..op });
            Command::Keys(KeysOp::Typed(names, op))
        }
        command => command,
    }
}

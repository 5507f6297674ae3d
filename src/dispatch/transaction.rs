//! Executes transactions: all commands under one set of shard locks, as one record per group.
//! A transaction is refused before its first write, or else runs to its end.

use super::reply_budget::ReplyBudget;
use super::{
    Answer, ClientSession, Dispatch, Plan, Queue, Retry, SessionCommand, is_flush, outcome_of,
};
use crate::audit::Via;
use crate::messages::Cause;
use crate::script::Call;
use cluster::group_set::GroupSet;
use crabcache_common::clock;
use crabcache_engine::engine::{
    Access, Growth, Requirements, Transaction, Watch, When, duplicated_len, padded_len,
};
use crabcache_protocol::command::error_codes::FLUSH_INTERRUPTED;
use crabcache_protocol::command::parse::{Action, Request, parse};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::reply::errors::{HANDED_OVER, LONG_TRANSACTION};
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::{self, CommandId, Flag, Spec};
use crabcache_protocol::command::{Args, Command, KeysOp, SpaceOp};
use smallvec::SmallVec;
use std::borrow::Cow;

/// The ID of EXEC in the command table.
pub(crate) const EXEC: CommandId = spec::id_of("exec");

/// The error for a queued command whose reply is not available at once.
pub(crate) const WOULD_WAIT: &str =
    "ERR Command would block, which is not possible inside a transaction";

/// The reply to an EXEC that is refused with this error.
pub(crate) fn exec_aborted(error: &str) -> String {
    let reason = error.strip_prefix("ERR ").unwrap_or(error);
    format!("EXECABORT Transaction discarded because of: {reason}")
}

/// Approximate memory that an argument takes beyond its bytes once it is stored.
const ARG_OVERHEAD_BYTES: usize = 8;

/// Why EXEC does not return the replies of its commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExecFailure {
    WatchedKeyChanged,
    /// Nothing was executed, for lack of the resource that this error names.
    Refused(Cow<'static, str>),
    /// The transaction has run, but its FLUSHALL has left out a database.
    FlushInterrupted,
}

impl ExecFailure {
    /// Writes the reply to EXEC.
    pub(crate) fn reply(self, out: &mut Answer<'_>) {
        match self {
            ExecFailure::WatchedKeyChanged => out.null_array(),
            ExecFailure::Refused(error) => out.error(&exec_aborted(&error)),
            ExecFailure::FlushInterrupted => out.error(FLUSH_INTERRUPTED),
        }
    }
}

/// Decides whether a queue can run to its end.
fn admit(
    transaction: &mut Transaction<'_>,
    queue: &Queue,
    needs: &Requirements<'_>,
    budget: &ReplyBudget,
) -> Result<(), &'static str> {
    transaction.admit_planned(needs, budget.limit)?;
    // A script that follows a write is not checked again, and may add data.
    let may_begin =
        transaction.is_admitted() || !queue.writes || transaction.has_room(Growth::Moves(0));
    if may_begin { Ok(()) } else { Err(transaction.out_of_memory()) }
}

/// The state of a transaction that is executing.
pub(super) struct Running<'t, 'e> {
    pub(super) transaction: &'t mut Transaction<'e>,
    pub(super) when: When,
    /// When it began, in monotonic nanoseconds. All its scripts share one time limit.
    pub(super) since: u64,
    /// The groups that its scripts have used, and its commands that may reach other databases.
    pub(super) used: GroupSet,
    /// The error of a script that ran out of memory or time before anything was written. No write
    /// may follow it.
    pub(super) shortage: Option<String>,
}

/// Whether other clients may notice a command.
fn has_effect(plan: &Plan<'_>) -> bool {
    plan.spec().is_some_and(|spec| spec.is_write() || spec.flags.contains(Flag::MayReplicate))
}

impl Dispatch<'_> {
    /// Watches keys of this node.
    pub(crate) fn watch(&self, names: &[&[u8]]) -> Result<Watch, Retry> {
        Ok(self.engine.watch(names.iter().copied(), self.when_watching())?)
    }

    /// Adds keys to a watch of the selected database.
    pub(crate) fn extend_watch(&self, watch: &mut Watch, names: &[&[u8]]) -> Result<(), Retry> {
        Ok(self.engine.extend_watch(watch, names.iter().copied(), self.when_watching())?)
    }

    fn when_watching(&self) -> When {
        When { access: Access::Untouched, ..self.when(true) }
    }

    /// Executes a transaction that arrived in one batch and has only commands on one key each, with
    /// `bytes` of arguments. It needs no queue. `begin` writes the replies before that of EXEC. As
    /// with [`Dispatch::execute_run`], the node must not be observed, nor the caller tracking.
    ///
    /// Returns false, with nothing done, if the transaction must wait or might be refused, or if a
    /// watched key has changed. The watches must be those of the selected database.
    #[inline]
    pub(crate) fn execute_simple_transaction(
        &mut self,
        (plans, watches, mut bytes): (&[Plan<'_>], &[Watch], u64),
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
        begin: impl FnOnce(&mut Answer<'_>),
    ) -> bool {
        let is_locked_out = |plan| self.is_locked_out(plan);
        if !self.node.scripting.is_idle()
            && (!watches.is_empty() || plans.iter().any(is_locked_out))
        {
            return false;
        }
        let commands = plans.iter().map(|plan| match plan {
            Plan::Key { spec, key, op, .. } => (*spec, key, op),
            _ => unreachable!("other transactions are queued"),
        });
        let mut writes = false;
        for (spec, _, op) in commands.clone() {
            writes |= spec.is_write();
            bytes = bytes.saturating_add(padded_len(op) + duplicated_len(op));
        }
        let groups = commands.clone().map(|(_, key, _)| key.group());
        let (node, when) = (self.node, self.when(writes));
        let _cause = Cause::new(self.caller.id, spec::by_id(EXEC), None).begin();
        let watched: SmallVec<_, 4> = watches.iter().flat_map(Watch::groups).collect();
        let locked = groups.clone().chain(watched.iter().copied());
        let done = self.engine.transact_on(locked, when, |transaction| {
            if watches.iter().any(|watch| transaction.has_changed(watch)) {
                return false;
            }
            let budget = self.reply_budget(out);
            let replies = commands.map(|(_, key, op)| transaction.reply_bytes_max(key, op, bytes));
            if replies.fold(0, u64::saturating_add) > budget.limit.bytes
                || writes && !transaction.has_room(Growth::Adds(bytes))
            {
                return false;
            }
            transaction.admit();
            begin(out);
            out.array(plans.len());
            let out = &mut budget.answer(out);
            for plan in plans {
                if let Plan::Key { spec, .. } = plan {
                    let excess = budget.excess(&node.engine, || has_effect(plan), out);
                    self.execute_queued_data(spec, plan, transaction, out);
                    excess.into_iter().for_each(|excess| excess.drop_if_long(out));
                }
            }
            true
        });
        if done == Ok(true) {
            self.touch_groups(groups, writes, client);
        }
        done == Ok(true)
    }

    /// Executes a queue, or returns why it has failed, without a reply.
    ///
    /// With `ends`, commands that must run after the shards are unlocked are left to the caller, as
    /// is the head of the array. `ends` receives the length of the output after each command.
    pub(crate) fn execute_transaction(
        &mut self,
        (queue, watches): (&Queue, &[Watch]),
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
        mut ends: Option<&mut Vec<usize>>,
    ) -> Result<Option<ExecFailure>, Retry> {
        let (node, when) = (self.node, self.when(queue.writes));
        if queue.flushes_all {
            // Waits for handovers that have begun, since they would interrupt the flush.
            let groups = self.local_groups(&self.flush_all());
            self.engine.transact_on(groups.iter(), when, |_| ())?;
        }
        let needs = self.requirements(queue, when);
        let _cause = Cause::new(self.caller.id, spec::by_id(EXEC), None).begin();
        let start = out.output().mark();
        let used = self.engine.transact_planned(&needs, watches, when, |transaction| {
            let budget = self.reply_budget(out);
            admit(transaction, queue, &needs, &budget)?;
            if ends.is_none() {
                out.array(queue.len());
            }
            let out = &mut budget.answer(out);
            let (since, used) = (clock::monotonic_nanos(), GroupSet::default());
            let mut running = Running { transaction, when, since, used, shortage: None };
            for args in queue.commands() {
                let plan = self.check_rules(args, clock::random_u64());
                let is_deferred = ends.is_some()
                    && matches!(plan, Plan::Session { op, .. } if !queue.runs_under_lock(op));
                if let Some(error) = running.shortage.take_if(|_| has_effect(&plan)) {
                    return Err(Cow::Owned(error));
                }
                self.observe(&plan, args, client.address().as_ref(), client);
                if !is_deferred {
                    let excess = budget.excess(&node.engine, || has_effect(&plan), out);
                    self.execute_queued(&plan, &mut running, client, out);
                    excess.into_iter().for_each(|excess| excess.drop_if_long(out));
                }
                if !running.transaction.is_admitted() && budget.is_spent(&node.engine, out) {
                    return Err(LONG_TRANSACTION.into());
                }
                if let Some(ends) = &mut ends {
                    ends.push(out.output().len());
                }
            }
            Ok((running.transaction.complete_flush(), running.used))
        })?;
        let Some(used) = used else {
            // The reply reveals a write, which may not be committed yet.
            let view = self.view;
            let is_led = |group: &_| view.is_some_and(|it| it.primary_of().contains(*group));
            self.touch_groups(watches.iter().flat_map(Watch::groups).filter(is_led), false, client);
            return Ok(Some(ExecFailure::WatchedKeyChanged));
        };
        if let Ok((_, used)) = &used
            && self.is_recording(queue.writes)
        {
            let own = needs.groups().cloned().unwrap_or_else(|| self.local_groups(&SpaceOp::Flush));
            self.touch_groups(own.union(used).iter(), queue.writes, client);
        }
        let failure = match used {
            Ok((Ok(()), _)) => return Ok(None),
            Ok((Err(_), _)) => ExecFailure::FlushInterrupted,
            Err(error) => ExecFailure::Refused(error),
        };
        out.output().rollback(start);
        Ok(Some(failure))
    }

    /// The shards and memory that the commands of a queue need.
    fn requirements<'q>(&self, queue: &'q Queue, when: When) -> Requirements<'q> {
        let database = self.caller.database;
        let mut needs = Requirements::in_database(database);
        for args in queue.commands() {
            let Ok(Request { spec, action }) = parse(args, self.now, 0) else { continue };
            match (action, self.worker) {
                (Action::Data(mut command), _) => {
                    if self.resolve_databases(&mut command).is_ok() {
                        let sizes = args.iter().map(|arg| (arg.len() + ARG_OVERHEAD_BYTES) as u64);
                        let adds = spec.flags.contains(Flag::DenyOom);
                        needs.add(&command, if adds { sizes.sum() } else { 0 });
                    }
                }
                (Action::Session(SessionOp::Run(op)), Some(worker)) => {
                    let call = Call { op, args, when, database };
                    worker.scripts.require(&self.node.scripting, call, &mut needs);
                }
                (Action::Session(_), _) => {}
            }
        }
        needs
    }

    fn execute_queued(
        &mut self,
        plan: &Plan<'_>,
        running: &mut Running<'_, '_>,
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) {
        match plan {
            Plan::Key { spec, .. } | Plan::Data { spec, .. } => {
                if spec.is_write() {
                    running.transaction.admit();
                }
                if let Plan::Data {
                    command: command @ (Command::Space(_) | Command::Keys(KeysOp::Transfer(_))),
                    ..
                } = plan
                {
                    self.add_groups(command, &mut running.used);
                    if is_flush(spec) {
                        let transaction = &mut *running.transaction;
                        let reply = out
                            .capture(|out| self.execute_queued_data(spec, plan, transaction, out));
                        self.audit_flush(spec, Via::Transaction, client, outcome_of(&reply));
                        return out.raw(&reply);
                    }
                }
                self.execute_queued_data(spec, plan, running.transaction, out);
            }
            Plan::Session { spec, op: SessionOp::Run(op), args, .. } if self.worker.is_some() => {
                let _cause = self.cause(plan);
                if self.run_script((spec, *op, *args), Some(running), client, out).is_err() {
                    out.error(HANDED_OVER);
                }
            }
            Plan::Session { spec, op, args, .. } => {
                if let SessionOp::Message(_) = op {
                    // A published message cannot be taken back.
                    running.transaction.admit();
                }
                self.execute_nested_session((spec, *op, *args), client, out);
            }
            Plan::Refused(refusal) => {
                out.error(&refusal.text);
                out.take_failed();
            }
            Plan::Elsewhere { .. } => unreachable!("a transaction is routed as a whole"),
        }
    }

    /// Executes a queued command on data.
    #[inline]
    fn execute_queued_data(
        &mut self,
        spec: &Spec,
        plan: &Plan<'_>,
        transaction: &mut Transaction<'_>,
        out: &mut Answer<'_>,
    ) {
        if self.execute_locked(plan, transaction, out).is_err() {
            out.error(HANDED_OVER);
        }
        self.count(spec, None, out);
    }

    /// Executes a command about the connection or the node where it cannot wait.
    pub(super) fn execute_nested_session(
        &mut self,
        command: SessionCommand<'_>,
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
    ) {
        if !client.run(command, self.now, out) {
            out.error(WOULD_WAIT);
        }
        self.count(command.0, None, out);
    }

    /// Shows a command of a transaction or script to MONITOR clients as coming from `source`, and
    /// registers the keys that it reads for a tracking client.
    #[inline]
    pub(super) fn observe(
        &self,
        plan: &Plan<'_>,
        args: Args<'_>,
        source: Option<&impl std::fmt::Display>,
        client: &dyn ClientSession,
    ) {
        let spec = match plan {
            Plan::Key { spec, .. } | Plan::Data { spec, .. } | Plan::Session { spec, .. } => spec,
            Plan::Elsewhere { .. } | Plan::Refused(_) => return,
        };
        if let Some(source) = source.filter(|_| self.is_monitored()) {
            self.show(source, spec, args);
        }
        // A script registers only the keys that it reads.
        if spec.flags.contains(Flag::ReadOnly)
            && !plan.is_script()
            && let Some(tracked) = client.tracked()
            && tracked.registers(tracked.caching)
        {
            spec.key_positions(args)
                .for_each(|at| tracked.remember(self.caller.database, args.get(at)));
        }
    }
}

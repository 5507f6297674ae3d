//! Executes transactions: all commands under one set of shard locks, as one record per group.

use super::long_transaction::has_long_replies;
use super::{
    Answer, ClientSession, Dispatch, Origin, Plan, Queue, Retry, SessionCommand, is_flush,
    outcome_of,
};
use crate::audit::Via;
use crate::clock;
use crate::command::parse::{Action, Request, parse};
use crate::command::reply::ReplyWriter;
use crate::command::reply::errors::{HANDED_OVER, LONG_TRANSACTION};
use crate::command::session::SessionOp;
use crate::command::spec::{self, CommandId, Flag, Spec};
use crate::command::{Args, Command, KeysOp, SpaceOp};
use crate::engine::{
    Access, Growth, Requirements, Transaction, Watch, When, duplicated_len, padded_len,
};
use crate::limits::FORWARD_REPLY_BYTES_MAX;
use crate::messages::Cause;
use crate::script::Call;
use cluster::group_set::GroupSet;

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

/// Why no command of a transaction was executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotExecuted {
    WatchedKeyChanged,
    /// With the error of the database.
    OutOfMemory(&'static str),
}

impl NotExecuted {
    /// Writes the reply to EXEC.
    pub(crate) fn reply(self, out: &mut Answer<'_>) {
        match self {
            NotExecuted::WatchedKeyChanged => out.null_array(),
            NotExecuted::OutOfMemory(error) => out.error(&exec_aborted(error)),
        }
    }
}

/// Decides whether a queue runs on a node that may be full, given the size of the commands that add
/// data. Without such commands it always runs, unless a script in it may add data after a write.
/// Scripts before the first write are admitted on their own.
fn admit(
    transaction: &mut Transaction<'_>,
    queue: &Queue,
    needs: &Requirements<'_>,
    added_bytes: Option<u64>,
) -> bool {
    let Some(bytes) = added_bytes else {
        return !(queue.has_scripts && queue.writes) || transaction.has_room(Growth::Moves(0));
    };
    let bytes = bytes.saturating_sub(needs.large_bytes());
    let bytes = bytes.saturating_add(transaction.implied_bytes(needs));
    let has_room = transaction.has_room(Growth::Adds(bytes));
    if has_room {
        transaction.admit();
    }
    has_room
}

/// The state of a transaction that is executing.
pub(super) struct Running<'t, 'e> {
    pub(super) transaction: &'t mut Transaction<'e>,
    pub(super) when: When,
    /// When it began, in monotonic nanoseconds. All its scripts share one time limit.
    pub(super) since: u64,
    /// The groups that its scripts have used, and its commands that may reach other databases.
    pub(super) used: GroupSet,
}

impl Dispatch<'_> {
    /// Watches keys of this node.
    pub(crate) fn watch(&self, names: Args<'_>) -> Result<Watch, Retry> {
        let when = When { access: Access::Untouched, ..self.when(true) };
        Ok(self.engine.watch(names.iter(), when)?)
    }

    /// Executes a transaction that arrived in one batch and has only commands on one key each, with
    /// `bytes` of arguments. It needs no queue. `begin` writes the replies before that of EXEC. As
    /// with [`Dispatch::execute_run`], the node must not be observed, nor the caller tracking.
    ///
    /// Returns false, with nothing done, if the transaction must wait or might be refused.
    #[inline]
    pub(crate) fn execute_simple_transaction(
        &mut self,
        (plans, mut bytes): (&[Plan<'_>], u64),
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
        begin: impl FnOnce(&mut Answer<'_>),
    ) -> bool {
        if !self.node.scripting.is_idle() && plans.iter().any(|plan| self.is_locked_out(plan)) {
            return false;
        }
        let commands = plans.iter().map(|plan| match plan {
            Plan::Key { spec, key, op, .. } => (*spec, key.group(), op),
            _ => unreachable!("other transactions are queued"),
        });
        let mut writes = false;
        for (spec, _, op) in commands.clone() {
            writes |= spec.is_write();
            bytes = bytes.saturating_add(padded_len(op) + duplicated_len(op));
        }
        let groups = commands.map(|(_, group, _)| group);
        let (node, when) = (self.node, self.when(writes));
        let _cause = Cause::new(self.caller.id, spec::by_id(EXEC), None).begin();
        let done = self.engine.transact_on(groups.clone(), when, |transaction| {
            if writes && !transaction.has_room(Growth::Adds(bytes)) {
                return false;
            }
            transaction.admit();
            begin(out);
            out.array(plans.len());
            let out = &mut out.with_limit(node.buffers_left().for_transaction());
            for plan in plans {
                if let Plan::Key { spec, .. } = plan {
                    self.execute_queued_data(spec, plan, transaction, out);
                }
            }
            true
        });
        if done == Ok(true) {
            self.touch_groups(groups, writes, client);
        }
        done == Ok(true)
    }

    /// Executes a queue, or returns why it was not executed, without a reply.
    ///
    /// With `ends`, commands that must run after the shards are unlocked are left to the caller, as
    /// is the head of the array. `ends` receives the length of the output after each command.
    pub(crate) fn execute_transaction(
        &mut self,
        (queue, watches): (&Queue, &[Watch]),
        client: &mut dyn ClientSession,
        out: &mut Answer<'_>,
        mut ends: Option<&mut Vec<usize>>,
    ) -> Result<Option<NotExecuted>, Retry> {
        let (node, when) = (self.node, self.when(queue.writes));
        let (needs, added_bytes) = self.requirements(queue, when);
        let room = match self.caller.origin == Origin::Client || queue.has_scripts {
            true => node.buffers_left().for_transaction(),
            false => FORWARD_REPLY_BYTES_MAX,
        };
        let _cause = Cause::new(self.caller.id, spec::by_id(EXEC), None).begin();
        let used = self.engine.transact_planned(&needs, watches, when, |transaction| {
            if !admit(transaction, queue, &needs, added_bytes) {
                return None;
            }
            if ends.is_none() {
                out.array(queue.len());
            }
            let out = &mut out.with_limit(room);
            let (since, used) = (clock::monotonic_nanos(), GroupSet::default());
            let mut running = Running { transaction, when, since, used };
            for args in queue.commands() {
                let plan = self.check_rules(args, clock::random_u64());
                let is_deferred = ends.is_some()
                    && matches!(plan, Plan::Session { op, .. } if !queue.runs_under_lock(op));
                self.observe(&plan, args, client.address().as_ref(), client);
                if !is_deferred {
                    self.execute_queued(&plan, &mut running, client, out);
                }
                if let Some(ends) = &mut ends {
                    ends.push(out.output().len());
                }
            }
            Some(running.used)
        })?;
        let Some(used) = used else {
            // The reply reveals a write, which may not be committed yet.
            let view = self.view;
            let is_led = |group: &_| view.is_some_and(|it| it.primary_of().contains(*group));
            self.touch_groups(watches.iter().flat_map(Watch::groups).filter(is_led), false, client);
            return Ok(Some(NotExecuted::WatchedKeyChanged));
        };
        let Some(used) = used else {
            return Ok(Some(NotExecuted::OutOfMemory(self.engine.out_of_memory())));
        };
        if self.is_recording(queue.writes) {
            let own = needs.groups().cloned().unwrap_or_else(|| self.local_groups(&SpaceOp::Flush));
            let groups = own.union(&used);
            self.touch_groups(groups.iter(), queue.writes, client);
        }
        Ok(None)
    }

    /// The shards and memory that the commands of a queue need, and the size of the arguments of
    /// those that add data, if there are any.
    fn requirements<'q>(&self, queue: &'q Queue, when: When) -> (Requirements<'q>, Option<u64>) {
        let database = self.caller.database;
        let (mut needs, mut added_bytes) = (Requirements::in_database(database), None);
        for args in queue.commands() {
            let Ok(Request { spec, action }) = parse(args, self.now, 0) else { continue };
            match (action, self.worker) {
                (Action::Data(mut command), _) => {
                    if self.resolve_databases(&mut command).is_ok() {
                        needs.add(&command);
                    }
                }
                (Action::Session(SessionOp::Run(op)), Some(worker)) => {
                    let call = Call { op, args, when, database };
                    worker.scripts.require(&self.node.scripting, call, &mut needs);
                }
                (Action::Session(_), _) => {}
            }
            if spec.flags.contains(Flag::DenyOom) {
                let bytes: usize = args.iter().map(|arg| arg.len() + ARG_OVERHEAD_BYTES).sum();
                *added_bytes.get_or_insert(0) += bytes as u64;
            }
        }
        (needs, added_bytes)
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
                if out.room() == 0 {
                    self.reject(Some(spec), LONG_TRANSACTION, out);
                } else if self.run_script((spec, *op, *args), Some(running), client, out).is_err() {
                    out.error(HANDED_OVER);
                }
            }
            Plan::Session { spec, op, args, .. } => {
                self.execute_nested_session((spec, *op, *args), client, out);
            }
            Plan::Refused(refusal) => {
                out.error(&refusal.text);
                out.take_failed();
            }
            Plan::Elsewhere { .. } => unreachable!("a transaction is routed as a whole"),
        }
    }

    /// Executes a queued command on data. Reads are refused once there is no space for their
    /// replies, because a transaction cannot pause until the client has received some.
    #[inline]
    fn execute_queued_data(
        &mut self,
        spec: &Spec,
        plan: &Plan<'_>,
        transaction: &mut Transaction<'_>,
        out: &mut Answer<'_>,
    ) {
        if has_long_replies(out) {
            self.execute_after_long_replies(spec, plan, transaction, out);
        } else if self.execute_locked(plan, transaction, out).is_err() {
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

//! Transactions of connections: MULTI, EXEC, DISCARD, WATCH and UNWATCH. Commands after MULTI are
//! copied to a queue, which EXEC executes as a whole, unless EXEC is already there. Knows no
//! socket.

mod apart;
mod errand;
mod exec;
mod remote;
mod whole;

pub(crate) use whole::Piece;

use super::checked::changes_subscriptions;
use super::execute::Batch;
use super::pause::Pause;
use super::plan::{KeyRule, Plan, plan};
use super::route::{CROSS_SLOT, Elsewhere, Router};
use crate::command::parse::{self, Refusal};
use crate::command::reply::ReplyWriter;
use crate::command::session::{ClientOp, ConnectionOp, MessageOp, SessionOp, TransactionOp};
use crate::command::spec::{self, CommandId, Flag, Spec};
use crate::command::{Arg, Args, Command, Time, Value};
use crate::config::Validation;
use crate::dispatch::admission::ExecutedAt;
use crate::dispatch::view::ClusterView;
use crate::engine::{Access, Duty, Watch, When};
use crate::limits::{
    BATCH_COMMANDS_MAX, TRANSACTION_COMMANDS_MAX, TRANSACTION_QUEUE_BYTES_MAX, WATCHED_KEYS_MAX,
};
use crate::resp::Scope;
use crate::worker::Worker;
use crate::worker::session::Session;
use bytes::Bytes;
use cluster::slot::{Group, Slot};
use std::sync::{Arc, OnceLock};

/// What a connection has queued and watches.
#[derive(Debug, Default)]
pub struct Transaction {
    /// The commands since MULTI; `None` outside of a transaction.
    queue: Option<Queue>,
    watches: Vec<Watch>,
    /// Watches that another node keeps.
    tickets: Vec<i64>,
    /// On a connection that forwards, the slot of all watched keys.
    watched: Option<Slot>,
    /// The reply of another node, once it is there.
    asked: Option<Arc<OnceLock<Bytes>>>,
}

/// The commands of a transaction, which are copies.
#[derive(Debug, Default)]
struct Queue {
    bytes: Vec<u8>,
    args: Vec<Arg>,
    /// Index after the last argument of each command.
    ends: Vec<usize>,
    /// Whether a command was refused, so that EXEC refuses all.
    is_aborted: bool,
    /// Whether a command writes.
    writes: bool,
    /// Whether a command is on data, or a script.
    has_data: bool,
    /// Whether a command is a script.
    has_scripts: bool,
    /// Whether a command is for the session.
    has_session: bool,
    /// Whether a command may change which reads are tracked.
    changes_tracking: bool,
    /// In a cluster, the slot of all keys so far.
    slot: Option<Slot>,
    /// Whether there are keys of several slots, or a command that all nodes execute.
    crosses_slots: bool,
    /// Whether a command is on all keys.
    is_on_all: bool,
    /// Whether a command is only executed with all others at once: a script, one that would wait
    /// for a key if it was alone, or one for the session that is not [`is_simple`].
    needs_all: bool,
    /// Whether a command is not a [`Piece::Command`].
    needs_queue: bool,
}

/// Number of EXEC.
pub(crate) const EXEC: CommandId = spec::id_of("exec");

const DISCARDED: &str = "EXECABORT Transaction discarded because of: ";
const NESTED: &str = "ERR MULTI calls can not be nested";
const WATCH_INSIDE: &str = "ERR WATCH inside MULTI is not allowed";
const NO_MULTI: &str = "ERR Command not allowed inside a transaction";
const NOT_IN_CLUSTER: &str =
    "ERR Commands on all keys are not allowed inside a transaction of a cluster";
const TOO_LONG: &str = "ERR transaction is too long: there is no space for its commands";
const TOO_MANY_KEYS: &str = "ERR too many keys are watched";

impl Transaction {
    /// Whether another node was asked, and its reply has not been passed on.
    pub(crate) fn has_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// Whether commands are queued.
    pub(crate) fn is_queueing(&self) -> bool {
        self.queue.is_some()
    }

    /// Whether the connection watches keys, here or on another node.
    fn is_watching(&self) -> bool {
        self.watched.is_some() || !self.watches.is_empty() || !self.tickets.is_empty()
    }

    /// The row of a command that may run whenever EXEC may, and where it would be executed.
    pub(crate) fn stands_for(&self, view: Option<&ClusterView>) -> (&'static Spec, ExecutedAt) {
        const GET: CommandId = spec::id_of("get");
        const SET: CommandId = spec::id_of("set");
        if !self.queue.as_ref().is_some_and(|queue| queue.has_data) {
            return (spec::by_id(EXEC), ExecutedAt::Here);
        }
        let writes = self.queue.as_ref().is_some_and(|queue| queue.writes);
        let slot = self.queue.as_ref().and_then(|queue| queue.slot);
        let is_here = |slot: Slot| view.is_none_or(|v| v.primary_of().contains(slot.group()));
        let place = if slot.is_none_or(is_here) { ExecutedAt::Here } else { ExecutedAt::Forwarded };
        (spec::by_id(if writes { SET } else { GET }), place)
    }

    /// Whether a script that takes long holds a shard that EXEC needs.
    pub(crate) fn is_locked_out(&self, worker: &Worker) -> bool {
        let engine = &worker.shared.engine;
        let rule = KeyRule::new(Validation::Relaxed);
        let mut commands = self.queue.iter().flat_map(Queue::commands);
        let mut watched = self.watches.iter().flat_map(Watch::groups);
        !worker.shared.scripting.is_idle()
            && (commands.any(|args| worker.is_locked_out(&plan(engine, &rule, args, Time(0), 0)))
                || watched.any(|group| worker.shared.script_holds(engine.shard_of_group(group))))
    }

    /// Whether one like it needs no queue if it arrives at once.
    fn may_be_whole(&self) -> bool {
        let is_plain = |queue: &Queue| !queue.needs_queue && queue.len() + 2 <= BATCH_COMMANDS_MAX;
        !self.is_watching() && self.queue.as_ref().is_some_and(is_plain)
    }

    /// Memory that it takes, without large values.
    pub(crate) fn held_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, Queue::held_bytes)
    }
}

impl Queue {
    /// An empty queue with space for a few short commands.
    fn new() -> Queue {
        Queue { bytes: Vec::with_capacity(512), args: Vec::with_capacity(16), ..Queue::default() }
    }

    fn len(&self) -> usize {
        self.ends.len()
    }

    fn held_bytes(&self) -> usize {
        let (args, ends) = (self.args.capacity(), self.ends.capacity());
        self.bytes.capacity() + args * size_of::<Arg>() + ends * size_of::<usize>()
    }

    /// The commands in order.
    fn commands(&self) -> impl Iterator<Item = Args<'_>> {
        (0..self.len()).map(|index| self.command(index))
    }

    fn command(&self, index: usize) -> Args<'_> {
        let from = if index == 0 { 0 } else { self.ends[index - 1] };
        Args::new(&self.bytes, &self.args[from..self.ends[index]])
    }

    /// Notes what a command that was added requires.
    fn note(&mut self, spec: &Spec) {
        let is_script = matches!(spec.session_op(), Some(SessionOp::Run(_)));
        let is_on_data = spec.session_op().is_none() || is_script;
        let is_simple = spec.session_op().is_some_and(is_simple);
        self.writes |= spec.is_write();
        self.needs_all |=
            is_script || !is_on_data && !is_simple || spec.flags.contains(Flag::Blocking);
        self.has_scripts |= is_script;
        self.has_data |= is_on_data;
        self.has_session |= !is_on_data;
        self.changes_tracking |= spec.session_op().is_some_and(is_about_tracking);
    }

    /// Whether a command for the session is executed by the node that has the keys: a script, and
    /// what changes which scripts are known.
    fn runs_at_keys(&self, op: SessionOp) -> bool {
        self.has_scripts && matches!(op, SessionOp::Run(_) | SessionOp::Script(_))
    }

    /// Whether a command for the session is executed in its place among those on data, if this node
    /// has the keys. Others follow when the shards are unlocked, which they may need.
    fn runs_among_data(&self, op: SessionOp) -> bool {
        self.runs_at_keys(op) || is_simple(op) || is_about_tracking(op)
    }

    /// EXEC will refuse all commands, so they are not needed.
    fn abort(&mut self) {
        *self = Queue { is_aborted: true, ..Queue::default() };
    }

    /// Copies a command to the end. Returns false if there are too many, or if they would take
    /// more than `bytes_max`.
    fn push(&mut self, args: Args<'_>, bytes_max: usize) -> bool {
        if self.is_aborted {
            return true;
        }
        let new: usize = args.iter().map(|arg| arg.len() + size_of::<Arg>()).sum();
        let bytes_max = bytes_max.min(TRANSACTION_QUEUE_BYTES_MAX);
        if self.held_bytes() + new > bytes_max || self.len() == TRANSACTION_COMMANDS_MAX {
            return false;
        }
        for i in 0..args.len() {
            self.args.push(match args.value(i) {
                Value::Shared(bytes) => Arg::Shared(bytes.clone()),
                Value::Slice(bytes) => {
                    let start = self.bytes.len() as u32;
                    self.bytes.extend_from_slice(bytes);
                    Arg::Span { start, end: self.bytes.len() as u32 }
                }
            });
        }
        self.ends.push(self.args.len());
        true
    }
}

/// Whether a command for the session needs no shard and changes nothing for other commands.
fn is_simple(op: SessionOp) -> bool {
    use ConnectionOp::{Echo, Ping, Select};
    use MessageOp::{Publish, SPublish};
    matches!(
        op,
        SessionOp::Message(Publish | SPublish) | SessionOp::Connection(Ping | Echo | Select)
    )
}

/// Whether a command changes or shows which reads are tracked.
fn is_about_tracking(op: SessionOp) -> bool {
    matches!(
        op,
        SessionOp::Client(
            ClientOp::Tracking | ClientOp::Caching | ClientOp::TrackingInfo | ClientOp::GetRedir
        )
    )
}

/// Whether a command between MULTI and EXEC is queued or refused, and not executed at once.
pub(crate) fn is_queued(plan: &Plan<'_>) -> bool {
    use TransactionOp::{Discard, Exec, Multi, Watch};
    let Plan::Session { op, .. } = plan else { return true };
    !matches!(
        op,
        SessionOp::Transaction(Multi | Exec | Discard | Watch)
            | SessionOp::Connection(ConnectionOp::Reset | ConnectionOp::Quit)
    )
}

/// Whether EXEC can execute a command of the session: its reply must be available at once, and must
/// not change those of the other commands.
fn may_be_queued(spec: &Spec, op: SessionOp) -> bool {
    if spec.flags.contains(Flag::NoMulti) {
        return false;
    }
    match op {
        SessionOp::Connection(op) => {
            matches!(op, ConnectionOp::Ping | ConnectionOp::Echo | ConnectionOp::Select)
        }
        SessionOp::Client(op) => op != ClientOp::Reply,
        SessionOp::Message(op) => !changes_subscriptions(op) && op != MessageOp::Monitor,
        SessionOp::Transaction(op) => op == TransactionOp::Unwatch,
        SessionOp::Wait
        | SessionOp::Crabcache(_)
        | SessionOp::Save(_)
        | SessionOp::Shutdown
        | SessionOp::Debug
        | SessionOp::Backup(_) => false,
        SessionOp::Help
        | SessionOp::Command(_)
        | SessionOp::Cluster(_)
        | SessionOp::Node(_)
        | SessionOp::Config(_)
        | SessionOp::Slowlog(_)
        | SessionOp::Latency(_)
        | SessionOp::Memory(_)
        | SessionOp::Acl(_)
        | SessionOp::ModuleList
        | SessionOp::Run(_)
        | SessionOp::Script(_)
        | SessionOp::Function(_) => true,
    }
}

impl Batch<'_, '_> {
    /// Queues a command between MULTI and EXEC. One that is refused spoils the transaction.
    pub(crate) fn queue(
        &mut self,
        session: &mut Session,
        plan: &Plan<'_>,
        args: Args<'_>,
    ) -> Option<Pause> {
        let transaction = session.transaction.get_or_insert_default();
        // Otherwise the commands may be executed one after the other.
        let one_slot = !session.forwards || transaction.is_watching();
        let queue = transaction.queue.get_or_insert_default();
        let refusal = match plan {
            // As in Redis, EXEC reports wrong arguments.
            Plan::Refused(refusal) if self.has_wrong_arguments(refusal, args) => None,
            Plan::Refused(_) => {
                queue.abort();
                return self.execute_rare(session, plan);
            }
            Plan::Session { spec, op, .. } if !may_be_queued(spec, *op) => Some(NO_MULTI),
            Plan::Data { command: Command::Space(_), .. } if !self.has_all_groups() => {
                Some(NOT_IN_CLUSTER)
            }
            Plan::Elsewhere { elsewhere, .. } => match elsewhere {
                Elsewhere::Refused(text) => Some(&text[..]),
                Elsewhere::Forward(Scope::Keys) if one_slot => Some(CROSS_SLOT),
                Elsewhere::Forward(Scope::Everywhere) if one_slot => Some(NOT_IN_CLUSTER),
                Elsewhere::Forward(_) | Elsewhere::NoPrimary(_) => None,
            },
            Plan::Key { .. } | Plan::Data { .. } | Plan::Session { .. } => None,
        };
        let spec = plan.spec()?;
        let bytes_max = self.worker.shared.buffers_left().for_queue();
        let refusal = match refusal {
            None if self.view.is_some() && !queue.note_slots(spec, args) && one_slot => {
                Some(CROSS_SLOT)
            }
            None if !queue.push(args, bytes_max) => Some(TOO_LONG),
            refusal => refusal,
        };
        if let Some(text) = refusal {
            queue.abort();
            self.refuse(spec, text);
            return None;
        }
        let wrote = queue.writes;
        queue.note(spec);
        queue.needs_queue |= Piece::of(plan) != Piece::Command;
        match plan {
            Plan::Data { command: Command::Space(_), .. } => queue.is_on_all = true,
            Plan::Elsewhere { elsewhere: Elsewhere::Forward(Scope::Everywhere), .. } => {
                queue.crosses_slots = true;
            }
            _ => {}
        }
        if let Some(SessionOp::Run(op)) = spec.session_op()
            // This also compiles it, so that the transaction takes less time.
            && self.worker.scripts.reads_only(&self.worker.shared.scripting, op, args)
        {
            queue.writes = wrote;
        }
        self.answer.simple("QUEUED");
        None
    }

    /// Refuses EXEC, which ends a transaction and all watches.
    pub(crate) fn refuse_exec(&mut self, session: &mut Session, text: &str) {
        session.end_transaction();
        let why = text.strip_prefix("ERR ").unwrap_or(text);
        self.refuse(spec::by_id(EXEC), &format!("{DISCARDED}{why}"));
    }

    /// Whether this node serves all keys, alone or in its cluster.
    fn has_all_groups(&self) -> bool {
        self.view.is_none_or(|view| view.primary_of().is_full())
    }

    /// Whether a command was refused by its own parser, and not because it is unknown, has too few
    /// arguments, or may not be executed.
    fn has_wrong_arguments(&self, refusal: &Refusal, args: Args<'_>) -> bool {
        let parses = |spec: &Spec| spec.session_op().is_none() && spec.subcommands().is_empty();
        refusal.spec.is_some_and(|spec| parses(spec) && spec.takes(args.len()))
            && parse::parse(args, self.now, 0).is_err()
    }

    /// Executes a command about transactions.
    pub(crate) fn transaction(
        &mut self,
        session: &mut Session,
        op: TransactionOp,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Option<Pause> {
        let is_open = session.transaction.as_ref().is_some_and(|t| t.is_queueing());
        match op {
            TransactionOp::Multi if is_open => self.answer.error(NESTED),
            TransactionOp::Multi => {
                session.transaction.get_or_insert_default().queue = Some(Queue::new());
                self.answer.simple("OK");
            }
            TransactionOp::Watch if is_open => self.answer.error(WATCH_INSIDE),
            TransactionOp::Watch => return self.watch(session, spec, args),
            TransactionOp::Unwatch => {
                session.transaction = None;
                self.answer.simple("OK");
            }
            TransactionOp::Discard if is_open => {
                session.end_transaction();
                self.answer.simple("OK");
            }
            TransactionOp::Discard => self.answer.error("ERR DISCARD without MULTI"),
            TransactionOp::Exec if is_open => return self.exec(session, spec),
            TransactionOp::Exec => self.answer.error("ERR EXEC without MULTI"),
        }
        None
    }

    /// WATCH.
    fn watch(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Option<Pause> {
        let transaction = session.transaction.get_or_insert_default();
        if let Some(reply) = transaction.asked.take() {
            self.keep_ticket(transaction, reply.get());
            return None;
        }
        let (names, watches) = (args.from(1), &transaction.watches);
        let watched = watches.iter().map(Watch::len).sum::<usize>() + transaction.tickets.len();
        if watched + names.len() > WATCHED_KEYS_MAX {
            self.answer.error(TOO_MANY_KEYS);
            return None;
        }
        let elsewhere = self.view.and_then(|view| self.watched_elsewhere(view, session, names));
        match elsewhere.map(|elsewhere| self.destination(spec, elsewhere)) {
            None => {}
            Some(Ok(group)) => return self.watch_elsewhere(session, spec, names, group),
            Some(Err(pause)) => return pause,
        }
        let duty = if self.view.is_some() { Duty::Primary } else { Duty::Any };
        let when = When { now: self.now, access: Access::Untouched, duty };
        match self.worker.shared.engine.watch(names.iter(), when) {
            Ok(watch) => session.transaction.get_or_insert_default().watches.push(watch),
            Err(_) => return self.no_primary(spec),
        }
        self.answer.simple("OK");
        None
    }

    /// The group to whose node a command about transactions is sent. Otherwise it gets an error, or
    /// the connection pauses.
    fn destination(
        &mut self,
        spec: &'static Spec,
        elsewhere: Elsewhere,
    ) -> Result<Group, Option<Pause>> {
        match elsewhere {
            Elsewhere::Forward(Scope::Group(group)) => return Ok(group),
            Elsewhere::NoPrimary(_) if self.patient => return Err(Some(Pause::Primary)),
            Elsewhere::NoPrimary(text) => self.refuse(spec, text),
            Elsewhere::Refused(text) => self.refuse(spec, &text),
            Elsewhere::Forward(Scope::Keys | Scope::Everywhere) => self.refuse(spec, CROSS_SLOT),
        }
        Err(None)
    }

    /// What happens to a WATCH that is not executed here.
    fn watched_elsewhere(
        &self,
        view: &ClusterView,
        session: &mut Session,
        names: Args<'_>,
    ) -> Option<Elsewhere> {
        let slot = Slot::of(names.get(0));
        let forwards = session.forwards;
        let watched = &mut session.transaction.get_or_insert_default().watched;
        if names.iter().any(|name| Slot::of(name) != slot)
            || forwards && watched.is_some_and(|watched| watched != slot)
        {
            return Some(Elsewhere::Refused(CROSS_SLOT.into()));
        }
        *watched = forwards.then_some(slot);
        Router::new(view, session, self.began).slot(true, slot)
    }
}

impl Queue {
    /// Notes the slots of a command's keys, and returns whether they are in one slot.
    fn note_slots(&mut self, spec: &Spec, args: Args<'_>) -> bool {
        let mut slots = spec.key_positions(args).map(|at| Slot::of(args.get(at)));
        let Some(first) = slots.next() else { return true };
        let is_one = slots.all(|slot| slot == first);
        self.crosses_slots |= !is_one || self.slot.is_some_and(|slot| slot != first);
        self.slot = Some(first);
        is_one
    }
}

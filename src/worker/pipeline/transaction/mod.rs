//! Transactions of connections: MULTI, EXEC, DISCARD, WATCH and UNWATCH. Commands after MULTI are
//! copied to a queue, which EXEC executes as a whole, unless EXEC is already there. Knows no
//! socket.

mod apart;
mod delayed;
mod exec;
mod remote;
mod watched;
mod whole;

pub(crate) use whole::Piece;

pub(crate) use delayed::delays_exec;

use super::execute::Batch;
use super::pause::Pause;
use crate::dispatch::{
    DATABASE_IS_FIXED, EXEC, Elsewhere, NOT_IN_CLUSTER, Plan, Queue, Refusal, encoded, exec_aborted,
};
use crate::worker::session::{LaterRefusal, Session};
use bytes::Bytes;
use cluster::slot::{Group, Slot};
use crabcache_protocol::command::parse::{self, number};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{
    ClientOp, ConnectionOp, MessageOp, SearchOp, SessionOp, TransactionOp,
};
use crabcache_protocol::command::spec::{self, Flag, Spec};
use crabcache_protocol::command::{Args, Command};
use crabcache_protocol::limits::BATCH_COMMANDS_MAX;
use crabcache_protocol::resp::Scope;
use futures_util::FutureExt;
use std::sync::{Arc, OnceLock};
use watched::WatchedKeys;

/// What a connection has queued and watches.
#[derive(Debug, Default)]
pub struct Transaction {
    /// The commands since MULTI; `None` outside of a transaction.
    queue: Option<Queue>,
    keys: WatchedKeys,
    /// On a connection that forwards, the slot of all watched keys.
    watched: Option<Slot>,
    /// The reply of another node, once it is there.
    asked: Option<Arc<OnceLock<Bytes>>>,
    /// Set once the primary of a pinned database has refused a queued command.
    refused: Option<Arc<OnceLock<()>>>,
}

const NESTED: &str = "ERR MULTI calls can not be nested";
const WATCH_INSIDE: &str = "ERR WATCH inside MULTI is not allowed";
const NO_MULTI: &str = "ERR Command not allowed inside a transaction";
const NO_SEARCH: &str = "ERR Command not allowed inside a transaction: indexes cannot be \
    changed in one, so send this without MULTI";
const WRITE_AFTER_QUERY: &str = "ERR Command not allowed inside a transaction: search queries run \
    after all other commands, so no write may follow one";
const TOO_LONG: &str = "ERR transaction is too long: not enough memory to queue its commands";

impl Transaction {
    /// Whether another node was asked, and its reply has not been passed on.
    pub(crate) fn has_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// Whether commands are queued.
    pub(crate) fn is_queueing(&self) -> bool {
        self.queue.is_some()
    }

    /// Whether another node has refused a queued command, which spoils the transaction.
    fn is_refused_elsewhere(&self) -> bool {
        self.refused.as_ref().is_some_and(|refused| refused.get().is_some())
    }

    /// Whether the connection watches keys, here or on another node.
    fn is_watching(&self) -> bool {
        self.watched.is_some() || !self.keys.is_empty()
    }

    /// Whether one like it needs no queue if it arrives at once.
    fn may_be_whole(&self) -> bool {
        let is_plain = |queue: &Queue| !queue.needs_queue && queue.len() + 2 <= BATCH_COMMANDS_MAX;
        self.queue.as_ref().is_some_and(is_plain)
    }

    /// The number of queued commands, after MULTI, and the number of watched keys.
    pub(crate) fn sizes(&self) -> (Option<usize>, usize) {
        (self.queue.as_ref().map(Queue::len), self.keys.len())
    }

    /// Memory that it takes, without large values.
    pub(crate) fn held_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, Queue::held_bytes)
    }
}

impl Session {
    /// Makes EXEC refuse the queued commands. Returns false outside of a transaction.
    pub(crate) fn abort_queue(&mut self) -> bool {
        self.transaction.as_mut().and_then(|it| it.queue.as_mut()).map(Queue::abort).is_some()
    }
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
        SessionOp::Message(op) => !op.subscribes() && op != MessageOp::Monitor,
        SessionOp::Transaction(op) => op == TransactionOp::Unwatch,
        SessionOp::Sentinel
        | SessionOp::Migrate
        | SessionOp::Crabcache(_)
        | SessionOp::Insight
        | SessionOp::Save(_)
        | SessionOp::Shutdown
        | SessionOp::Debug
        | SessionOp::Backup(_)
        | SessionOp::Standby(_) => false,
        // A cursor is in use until its reply is written, which may be after the next command.
        SessionOp::Search(op) => !spec.is_write() && op != SearchOp::Cursor,
        SessionOp::Help
        | SessionOp::Wait
        | SessionOp::Command(_)
        | SessionOp::Cluster(_)
        | SessionOp::Node(_)
        | SessionOp::Config(_)
        | SessionOp::Slowlog(_)
        | SessionOp::HotKeys(_)
        | SessionOp::Latency(_)
        | SessionOp::Memory(_)
        | SessionOp::Acl(_)
        | SessionOp::ModuleList
        | SessionOp::Run(_)
        | SessionOp::Script(_)
        | SessionOp::Function(_) => true,
    }
}

fn may_write(spec: &Spec) -> bool {
    let is_script = matches!(spec.session_op(), Some(SessionOp::Run(_)));
    spec.is_write() || is_script && !spec.flags.contains(Flag::ReadOnly)
}

/// Replies to a queued command once another node has said whether it would refuse it.
#[cold]
fn queued_unless(refusal: LaterRefusal, session: &mut Session) -> Pause {
    let transaction = session.transaction.get_or_insert_default();
    let (refused, version) = (transaction.refused.get_or_insert_default().clone(), session.version);
    session.answer_later(refusal.map(move |refusal| {
        encoded(version, |out| match refusal {
            Some(text) => {
                let _ = refused.set(());
                out.error(&text);
            }
            None => out.simple("QUEUED"),
        })
    }));
    Pause::Reply
}

impl Batch<'_> {
    /// Queues a command between MULTI and EXEC. One that is refused spoils the transaction.
    pub(crate) fn queue(
        &mut self,
        session: &mut Session,
        plan: &Plan<'_>,
        args: Args<'_>,
    ) -> Option<Pause> {
        let (database, numbering) = (session.database, session.numbering);
        let selected = || numbering.real(number::any_database(args.get(1)).ok()?.number());
        let transaction = session.transaction.get_or_insert_default();
        // Otherwise EXEC decides whether the commands may span slots.
        let one_slot = !session.forwards || transaction.is_watching();
        let queue = transaction.queue.get_or_insert_default();
        let refusal = match plan {
            // As in Redis, EXEC reports wrong arguments.
            Plan::Refused(refusal) if self.has_wrong_arguments(refusal, args) => None,
            Plan::Refused(_) => {
                queue.abort();
                return self.execute_one(session, plan);
            }
            Plan::Session { op: SessionOp::Search(_), spec, .. } if spec.is_write() => {
                Some(NO_SEARCH)
            }
            _ if queue.has_query && plan.spec().is_some_and(may_write) => Some(WRITE_AFTER_QUERY),
            Plan::Session { spec, op, .. } if !may_be_queued(spec, *op) => Some(NO_MULTI),
            Plan::Session { op: SessionOp::Connection(ConnectionOp::Select), .. }
                if selected().is_some_and(|selected| selected != database) =>
            {
                Some(DATABASE_IS_FIXED)
            }
            Plan::Data { command: Command::Space(op), .. } if !self.dispatch.leads_all(op) => {
                Some(NOT_IN_CLUSTER)
            }
            Plan::Elsewhere { elsewhere, .. } => match elsewhere {
                Elsewhere::Paused => return Some(Pause::Resume),
                Elsewhere::Refused(text) => Some(&text[..]),
                Elsewhere::Forward(Scope::Keys) if one_slot => {
                    Some(self.dispatch.cross_slot_error())
                }
                Elsewhere::Forward(Scope::Everywhere) => Some(NOT_IN_CLUSTER),
                Elsewhere::Forward(_) | Elsewhere::NoPrimary(_) => None,
            },
            Plan::Key { .. } | Plan::Data { .. } | Plan::Session { .. } => None,
        };
        let spec = plan.spec()?;
        let bytes_max = self.worker.shared.buffers_left().for_queue();
        let refusal = match refusal {
            None if self.dispatch.view.is_some()
                && !queue.note_slots(database, spec, args)
                && one_slot =>
            {
                Some(self.dispatch.cross_slot_error())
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
        queue.is_on_all |= matches!(plan, Plan::Data { command: Command::Space(_), .. });
        // This also compiles a script, so that the transaction takes less time.
        if self.dispatch.is_read_only_script(spec, args) {
            queue.writes = wrote;
        }
        if database.is_pinned()
            && let Some(refusal) = self.worker.sessions.refusal_elsewhere(spec, session)
        {
            return Some(queued_unless(refusal, session));
        }
        self.answer.simple("QUEUED");
        None
    }

    /// Refuses EXEC, which ends a transaction and all watches.
    pub(crate) fn refuse_exec(&mut self, session: &mut Session, text: &str) {
        session.end_transaction();
        self.refuse(spec::by_id(EXEC), &exec_aborted(text));
    }

    /// Whether a command was refused by its own parser, and not because it is unknown, has too few
    /// arguments, or may not be executed.
    fn has_wrong_arguments(&self, refusal: &Refusal<'_>, args: Args<'_>) -> bool {
        let parses = |spec: &Spec| spec.session_op().is_none() && spec.subcommands().is_empty();
        refusal.denial.is_none()
            && refusal.spec.is_some_and(|spec| parses(spec) && spec.takes(args.len()))
            && parse::parse(args, self.dispatch.now, 0).is_err()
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
        let (names, database, shared) = (args.from(1), session.database, &*self.worker.shared);
        let Transaction { keys, asked, .. } = &mut **session.transaction.get_or_insert_default();
        let new = keys.new_names(database, names);
        if let Some(reply) = asked.take() {
            self.keep_ticket(keys, (database, &new), reply.get());
            return None;
        }
        if let Some(text) = keys.refusal(shared, &new) {
            self.answer.error(text);
            return None;
        }
        let elsewhere = self.watched_elsewhere(session, names);
        match elsewhere.map(|elsewhere| self.destination(spec, elsewhere)) {
            Some(Err(pause)) => return pause,
            None | Some(Ok(_)) if new.is_empty() => {}
            Some(Ok(group)) => return self.watch_elsewhere(session, &new, group),
            None => {
                let keys = &mut session.transaction.get_or_insert_default().keys;
                let watched = match keys.watch_mut(database) {
                    Some(watch) => self.dispatch.extend_watch(watch, &new),
                    None => self.dispatch.watch(&new).map(|watch| keys.add_watch(shared, watch)),
                };
                if let Err(retry) = watched {
                    return self.retry(spec, retry);
                }
            }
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
            Elsewhere::Paused => return Err(Some(Pause::Resume)),
            Elsewhere::NoPrimary(_) if self.patient => return Err(Some(Pause::Primary)),
            Elsewhere::NoPrimary(text) => self.refuse(spec, text),
            Elsewhere::Refused(text) => self.refuse(spec, &text),
            Elsewhere::Forward(Scope::Keys | Scope::Everywhere) => {
                self.refuse(spec, self.dispatch.cross_slot_error())
            }
        }
        Err(None)
    }

    /// What happens to a WATCH that is not executed here.
    fn watched_elsewhere(&self, session: &mut Session, names: Args<'_>) -> Option<Elsewhere> {
        self.dispatch.view?;
        let (database, forwards) = (session.database, self.dispatch.may_forward());
        let slot = database.slot_of(names.get(0));
        let is_other = |other: Slot| other != slot && other.group().database() == database;
        let watched = &mut session.transaction.get_or_insert_default().watched;
        if names.iter().any(|name| database.slot_of(name) != slot)
            || forwards && watched.is_some_and(is_other)
        {
            return Some(Elsewhere::Refused(self.dispatch.cross_slot_error().into()));
        }
        *watched = forwards.then_some(slot);
        self.dispatch.route_slot(true, slot)
    }
}

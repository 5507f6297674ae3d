//! EXEC: executes the queued commands on data under one lock, then most of those for the session,
//! and replies in the order in which they were queued.

use super::{NOT_IN_CLUSTER, Queue, Transaction};
use crate::clock;
use crate::command::Command;
use crate::command::parse::{self, Action, Request};
use crate::command::reply::ReplyWriter;
use crate::command::reply::errors::{HANDED_OVER, LONG_TRANSACTION};
use crate::command::session::SessionOp;
use crate::command::spec::Spec;
use crate::engine::{self, Access, Duty, Outside, Requirements, Unserved, When};
use crate::messages::Cause;
use crate::metrics::CommandIndex;
use crate::resp::Output;
use crate::script::Call;
use crate::worker::pipeline::execute::{Batch, Tally, note};
use crate::worker::pipeline::monitored;
use crate::worker::pipeline::pause::Pause;
use crate::worker::pipeline::plan::Plan;
use crate::worker::pipeline::route::{CROSS_SLOT, Elsewhere, Router};
use crate::worker::pipeline::script::Queued;
use crate::worker::pipeline::tracked;
use crate::worker::session::{Answer, Session};
use cluster::group_set::GroupSet;

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
const WAITS: &str = "ERR Command would wait, which is not possible inside a transaction";

/// Replies to commands on data, which are sent together with those of the session.
#[derive(Default)]
struct Apart {
    output: Output,
    /// Bytes of the replies up to each queued command.
    ends: Vec<usize>,
}

impl Batch<'_, '_> {
    /// EXEC of a connection that queues commands.
    pub(super) fn exec(&mut self, session: &mut Session, spec: &'static Spec) -> Option<Pause> {
        let transaction = session.transaction.as_ref()?;
        if transaction.asked.is_some() {
            return self.finish_elsewhere(session);
        }
        if transaction.queue.as_ref()?.is_aborted {
            session.end_transaction();
            self.answer.error(ABORTED);
            return None;
        }
        if transaction.comes_apart(session) {
            let queue = session.transaction.take()?.queue?;
            let pause = self.exec_apart(session, spec, queue);
            session.forget_caching();
            return pause;
        }
        let elsewhere = self.elsewhere(session, transaction);
        // A watch on another node than the one that executes the commands is out of date.
        let has_moved = match &elsewhere {
            None => !transaction.tickets.is_empty(),
            Some(Elsewhere::Forward(_)) => !transaction.watches.is_empty(),
            Some(Elsewhere::Refused(_) | Elsewhere::NoPrimary(_)) => false,
        };
        if has_moved {
            session.end_transaction();
            self.answer.null_array();
            return None;
        }
        match elsewhere.map(|elsewhere| self.destination(spec, elsewhere)) {
            None => {}
            Some(Ok(group)) => return self.exec_elsewhere(session, spec, group),
            Some(Err(pause)) => {
                if pause.is_none() {
                    session.end_transaction();
                }
                return pause;
            }
        }
        if transaction.is_locked_out(self.worker) {
            return Some(Pause::Resume);
        }
        let transaction = session.transaction.take()?;
        self.last.may_be_whole = transaction.may_be_whole();
        match self.carry_out(session, &transaction) {
            Ok(pause) => {
                session.forget_caching();
                pause
            }
            Err(Unserved(_)) => {
                let pause = self.no_primary(spec);
                match pause {
                    Some(_) => session.transaction = Some(transaction),
                    None => session.end_transaction(),
                }
                pause
            }
        }
    }

    /// What happens to a transaction that is not executed here.
    pub(super) fn elsewhere(
        &self,
        session: &Session,
        transaction: &Transaction,
    ) -> Option<Elsewhere> {
        let (view, queue, watched) = (self.view?, transaction.queue.as_ref()?, transaction.watched);
        let router = Router::new(view, session, self.began);
        if queue.is_on_all && !self.has_all_groups() {
            return Some(Elsewhere::Refused(NOT_IN_CLUSTER.into()));
        }
        let Some(slot) = queue.slot.or(watched) else {
            let needs_lease = queue.has_scripts || queue.is_on_all;
            return if needs_lease { router.without_keys() } else { None };
        };
        if queue.crosses_slots || watched.is_some_and(|watched| watched != slot) {
            return Some(Elsewhere::Refused(CROSS_SLOT.into()));
        }
        router.slot(queue.writes, slot)
    }

    /// Executes all commands and writes their replies.
    pub(super) fn carry_out(
        &mut self,
        session: &mut Session,
        transaction: &Transaction,
    ) -> Result<Option<Pause>, Unserved> {
        let Transaction { queue: Some(queue), watches, .. } = transaction else { return Ok(None) };
        let engine = &*self.worker.shared.engine;
        let when = when(self, session, queue.writes);
        let needs = self.requirements(queue, when);
        let mut apart = queue.has_session.then(Apart::default);
        let done = engine.transact_planned(&needs, watches, when, |transaction| {
            self.execute_queued(transaction, queue, session, when, apart.as_mut())
        })?;
        let Some(used) = done else {
            self.answer.null_array();
            return Ok(None);
        };
        let groups = needs.groups().map(|groups| groups.union(&used));
        self.note_done(session, queue, groups.as_ref());
        let Some(Apart { mut output, ends }) = apart else { return Ok(None) };
        let mut replies = Vec::new();
        output.move_to(&mut replies);
        Ok(self.execute_for_session(session, queue, (&replies, &ends), Queue::runs_among_data))
    }

    /// What the commands need.
    fn requirements<'q>(&self, queue: &'q Queue, when: When) -> Requirements<'q> {
        let mut needs = Requirements::default();
        for args in queue.commands() {
            let Ok(Request { action, .. }) = parse::parse(args, self.now, 0) else { continue };
            match action {
                Action::Data(command) => needs.add(&command),
                Action::Session(SessionOp::Run(op)) => {
                    let (scripting, call) =
                        (&self.worker.shared.scripting, Call { op, args, when });
                    self.worker.scripts.require(scripting, call, &mut needs);
                }
                Action::Session(_) => {}
            }
        }
        needs
    }

    /// Notes what depends on a transaction that has used these groups; `None`: any.
    fn note_done(&mut self, session: &mut Session, queue: &Queue, groups: Option<&GroupSet>) {
        let engine = &*self.worker.shared.engine;
        if groups.is_none() {
            self.worker.shared.tracking.forget_all();
        }
        if queue.writes {
            self.last.wrote = true;
            if let Some(view) = self.view {
                session.note_writes(groups.unwrap_or(view.primary_of()).iter());
            }
        }
        if let Some(log) = self.gate {
            let mut note = |group, seq| note(log, group, seq, self.waits);
            match groups {
                Some(groups) => groups.iter().for_each(|group| note(group, engine.log_seq(group))),
                None => engine.each_log_position(note),
            }
        }
    }

    /// Executes the commands on data and scripts. Returns the groups that scripts have used.
    fn execute_queued(
        &mut self,
        transaction: &mut engine::Transaction<'_>,
        queue: &Queue,
        session: &mut Session,
        when: When,
        mut apart: Option<&mut Apart>,
    ) -> GroupSet {
        let (version, metrics) = (self.answer.version(), self.worker.metrics());
        let room = self.worker.shared.buffers_left().for_transaction();
        let (output, ends) = match &mut apart {
            Some(Apart { output, ends }) => (output, Some(ends)),
            None => {
                self.answer.array(queue.len());
                (self.answer.output(), None)
            }
        };
        let mut answer = Answer::new(output, version, metrics).pausing_at(room);
        let (mut ends, mut used) = (ends, GroupSet::default());
        let (client, since) = (session.client.id, clock::monotonic_nanos());
        let is_watched = monitored::is_watched(self.worker);
        for args in queue.commands() {
            let parsed = parse::parse(args, self.now, clock::random_u64());
            if let Ok(Request { spec, .. }) = &parsed
                && is_watched
            {
                monitored::show_one(self.worker, &session.client.peer, self.now, spec, args);
            }
            match &parsed {
                Ok(Request { spec, action: Action::Data(command) }) => {
                    let op = if let Command::Key(_, op) = command { Some(op) } else { None };
                    let _cause = Cause::new(client, spec, op).begin();
                    tracked::note_queued(session, spec, args);
                    run_data(spec, &mut answer, self.tally, |out| transaction.run(command, out));
                }
                Ok(Request { spec, action: Action::Session(op) }) if queue.runs_among_data(*op) => {
                    let _cause = Cause::new(client, spec, None).begin();
                    let queued = Queued { spec, op: *op, args, when, since };
                    let groups = queued.run(self.worker, session, transaction, &mut answer);
                    used = used.union(&groups);
                    let index = CommandIndex(spec.id.index() as u16);
                    answer.count_failure(index);
                    // A script counts itself, with its own duration.
                    if !matches!(op, SessionOp::Run(_)) {
                        self.tally.count(index);
                    }
                }
                Ok(Request { action: Action::Session(_), .. }) => {}
                Err(refusal) => answer.error(&refusal.text),
            }
            if let Some(ends) = &mut ends {
                ends.push(answer.output().len());
            }
        }
        answer.take_failed();
        used
    }

    /// Executes the commands for the session, and writes their replies between those to commands
    /// on data. `ends` has where the replies up to each command end, and `is_done` which commands
    /// for the session are among them. Returns why the connection pauses, if it does.
    pub(super) fn execute_for_session(
        &mut self,
        session: &mut Session,
        queue: &Queue,
        (replies, ends): (&[u8], &[usize]),
        is_done: fn(&Queue, SessionOp) -> bool,
    ) -> Option<Pause> {
        let (mut from, mut pause) = (0, None);
        self.last.is_in_exec = true;
        self.answer.array(queue.len());
        for (args, &to) in queue.commands().zip(ends) {
            self.answer.raw(&replies[from..to]);
            from = to;
            let Ok(Request { spec, action: Action::Session(op) }) = parse::parse(args, self.now, 0)
            else {
                continue;
            };
            if is_done(queue, op) {
                continue;
            }
            match self.execute_rare(session, &Plan::Session { spec, op, args }) {
                Some(Pause::Reply) => {
                    session.take_later();
                    self.answer.error(WAITS);
                }
                other => pause = pause.or(other),
            }
        }
        self.last.is_in_exec = false;
        pause
    }
}

/// When and how a transaction of a batch uses its keys.
#[inline]
pub(super) fn when(batch: &Batch<'_, '_>, session: &Session, writes: bool) -> When {
    let access = if session.client.is_no_touch() { Access::Untouched } else { Access::Counted };
    let duty = match batch.view {
        None => Duty::Any,
        Some(_) if session.readonly && !writes => Duty::Copy,
        Some(_) => Duty::Primary,
    };
    When { now: batch.now, access, duty }
}

/// Executes a command on data by `run` and counts it. Reads are refused once there is no space for
/// their replies.
#[inline]
pub(super) fn run_data<'o>(
    spec: &Spec,
    answer: &mut Answer<'o>,
    tally: &mut Tally,
    run: impl FnOnce(&mut Answer<'o>) -> Result<(), Outside>,
) {
    if answer.room() == 0 && !spec.is_write() {
        answer.error(LONG_TRANSACTION);
    } else if run(answer).is_err() {
        answer.error(HANDED_OVER);
    }
    let index = CommandIndex(spec.id.index() as u16);
    answer.count_failure(index);
    tally.count(index);
}

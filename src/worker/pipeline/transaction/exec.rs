//! EXEC: decides where a queue runs, executes the commands for the session that cannot run under
//! its locks, and replies in the order in which the commands were queued.

use super::Transaction;
use super::delayed::{DelayedReplies, delays_exec};
use crate::dispatch::{
    Admission, Answer, Elsewhere, ExecutedAt, Plan, Queue, Retry, WOULD_WAIT, encoded, exec_aborted,
};
use crate::worker::pipeline::execute::Batch;
use crate::worker::pipeline::pause::Pause;
use crate::worker::session::Session;
use crabcache_common::acl::Context;
use crabcache_engine::engine::Watch;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::resp::Output;

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

impl Batch<'_> {
    /// EXEC of a connection that queues commands.
    pub(super) fn exec(&mut self, session: &mut Session, spec: &'static Spec) -> Option<Pause> {
        let transaction = session.transaction.as_ref()?;
        if transaction.asked.is_some() {
            return self.finish_elsewhere(session);
        }
        let queue = transaction.queue.as_ref()?;
        if transaction.is_refused_elsewhere() {
            return self.abort_refused(session, spec);
        }
        if self.dispatch.denial_in(queue).is_some() {
            self.abort_denied(session);
            return None;
        }
        let is_split = transaction.comes_apart(session) && self.dispatch.engine.evicts();
        let elsewhere = self.dispatch.route_queue(queue, transaction.watched);
        let place = match &elsewhere {
            _ if is_split => ExecutedAt::Forwarded,
            Some(elsewhere) => elsewhere.place(),
            None => ExecutedAt::Here,
        };
        match self.dispatch.admit_queue(queue, place) {
            Admission::Wait => return Some(Pause::Resume),
            Admission::Refuse(text) => self.refuse_exec(session, &text),
            Admission::Run if queue.is_aborted => {
                session.end_transaction();
                self.answer.error(ABORTED);
            }
            Admission::Run if is_split => {
                let queue = session.transaction.take()?.queue?;
                let pause = self.exec_apart(session, queue);
                session.forget_caching();
                return pause;
            }
            Admission::Run => return self.exec_atomically(session, spec, elsewhere),
        }
        None
    }

    /// EXEC after the user has lost the right to a queued command. None of them runs.
    #[cold]
    fn abort_denied(&mut self, session: &mut Session) {
        let Some(queue) = session.transaction.take().and_then(|it| it.queue) else { return };
        if let Some(refusal) = self.dispatch.denial_in(&queue) {
            refusal.report(Context::Multi, &mut self.worker.client(session));
            self.refuse_exec(session, &refusal.text);
        }
    }

    /// EXEC after another node has refused a queued command. As in Redis, the error names the
    /// reason if EXEC itself would be refused.
    #[cold]
    fn abort_refused(&mut self, session: &mut Session, spec: &Spec) -> Option<Pause> {
        session.end_transaction();
        let Some(refusal) = self.worker.sessions.refusal_elsewhere(spec, session) else {
            self.answer.error(ABORTED);
            return None;
        };
        let version = session.version;
        session.answer_later(async move {
            let text = refusal.await.map_or_else(|| ABORTED.into(), |text| exec_aborted(&text));
            encoded(version, |out| out.error(&text))
        });
        Some(Pause::Reply)
    }

    /// Executes a queue as a whole, on this node or on that of its keys.
    fn exec_atomically(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        elsewhere: Option<Elsewhere>,
    ) -> Option<Pause> {
        let transaction = session.transaction.as_ref()?;
        // A watch on another node than the one that executes the commands is out of date.
        let has_moved = match &elsewhere {
            None => !transaction.keys.tickets.is_empty(),
            Some(Elsewhere::Forward(_)) => !transaction.keys.watches.is_empty(),
            Some(Elsewhere::Refused(_) | Elsewhere::NoPrimary(_) | Elsewhere::Paused) => false,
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
        let transaction = session.transaction.take()?;
        let Transaction { queue: Some(queue), keys, .. } = &*transaction else { return None };
        self.last.may_be_whole = transaction.may_be_whole();
        match self.exec_here(session, queue, &keys.watches) {
            Ok(pause) => {
                session.forget_caching();
                pause
            }
            Err(retry) => {
                let pause = self.retry(spec, retry);
                match pause {
                    Some(_) => session.transaction = Some(transaction),
                    None => session.end_transaction(),
                }
                pause
            }
        }
    }

    /// Executes all commands and writes their replies.
    fn exec_here(
        &mut self,
        session: &mut Session,
        queue: &Queue,
        watches: &[Watch],
    ) -> Result<Option<Pause>, Retry> {
        if self.dispatch.is_queue_locked_out(queue, watches.iter().flat_map(Watch::groups)) {
            return Err(Retry::Paused);
        }
        let (client, work) = (&mut self.worker.client(session), (queue, watches));
        if !queue.has_session {
            if let Some(reason) =
                self.dispatch.execute_transaction(work, client, &mut self.answer, None)?
            {
                reason.reply(&mut self.answer);
            }
            return Ok(None);
        }
        let (mut output, mut ends, mut replies) = (Output::new(), Vec::new(), Vec::new());
        let out = &mut Answer::new(&mut output, self.answer.version(), self.worker.metrics());
        if let Some(reason) =
            self.dispatch.execute_transaction(work, client, out, Some(&mut ends))?
        {
            reason.reply(&mut self.answer);
            return Ok(None);
        }
        output.move_to(&mut replies);
        Ok(self.execute_for_session(session, queue, (&replies, &ends), Queue::runs_under_lock))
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
        let (mut from, mut pause, mut delayed) = (0, None, None);
        self.last.is_in_exec = true;
        let budget = self.dispatch.reply_budget(&mut self.answer);
        self.answer.array(queue.len());
        for (args, &to) in queue.commands().zip(ends) {
            let has_reply = to > from;
            self.answer.raw(&replies[from..to]);
            from = to;
            let plan = self.dispatch.check_rules(args, 0);
            match plan {
                Plan::Session { op, .. } if !is_done(queue, op) => {}
                Plan::Refused(_) if !has_reply => {}
                _ => continue,
            }
            let excess = budget.excess(&self.worker.shared.engine, || false, &mut self.answer);
            match self.execute_one(session, &plan) {
                Some(Pause::Reply) => {
                    let may_delay = match plan {
                        // A function of this transaction would have run its old code.
                        Plan::Session { op: SessionOp::Function(_), .. } => !queue.has_scripts,
                        Plan::Session { op, .. } => delays_exec(op),
                        _ => false,
                    };
                    if let Some(pending) = session.take_later().filter(|_| may_delay) {
                        let out = self.answer.output();
                        delayed
                            .get_or_insert_with(|| DelayedReplies::begin(out))
                            .push(pending.answer, out);
                        continue;
                    }
                    self.answer.error(WOULD_WAIT);
                }
                other => pause = pause.or(other),
            }
            if let Some(excess) = excess {
                excess.drop_if_long(&mut self.answer);
            }
        }
        self.last.is_in_exec = false;
        let Some(delayed) = delayed else { return pause };
        delayed.finish(session, self.answer.output());
        if pause.take_if(|pause| *pause == Pause::Close).is_some() {
            session.client.set_closes_after_reply(true);
        }
        pause.or(Some(Pause::Reply))
    }
}

//! Passes the plans of a batch to `dispatch` in order, and turns what cannot run at once into a
//! pause of the connection.

use super::batch::{Commands, takes};
use super::pause::Pause;
use super::prefetch;
use super::request::ForwardRequest;
use super::slow;
use super::transaction::Piece;
use crate::dispatch::{
    Answer, Dispatch, EXEC, Plan, Refusal, ReplyCondition, Retry, SessionCommand, has_woken_clients,
};
use crate::worker::Worker;
use crate::worker::session::{Call, Session};
use crabcache_common::acl::Context;
use crabcache_common::clock;
use crabcache_engine::engine::{Prefetcher, Rest};
use crabcache_protocol::command::reply::errors::HANDED_OVER;
use crabcache_protocol::command::session::{NodeOp, SessionOp};
use crabcache_protocol::command::spec::Spec;
use std::ops::ControlFlow;

/// A batch being executed.
pub(crate) struct Batch<'a> {
    pub(crate) worker: &'a Worker,
    pub(crate) dispatch: Dispatch<'a>,
    pub(crate) answer: Answer<'a>,
    /// Whether a command may wait for a primary.
    pub(crate) patient: bool,
    /// After this time, the batch ends with the next command that is timed on its own.
    pub(crate) nanos_max: u64,
    /// What is known of the last command.
    pub(crate) last: Progress,
}

/// What a batch notes about its last command.
#[derive(Default)]
pub(crate) struct Progress {
    /// The rest of its reply, if it was too long.
    pub(crate) rest: Option<Rest>,
    /// Whether it ends a transaction of a kind that may arrive whole.
    pub(crate) may_be_whole: bool,
    /// Whether it waits for keys of another node.
    pub(crate) waits_elsewhere: bool,
    /// The request with which the connection forwards it, and perhaps some before it.
    pub(crate) request: Option<Box<ForwardRequest>>,
    /// Whether EXEC executes it.
    pub(crate) is_in_exec: bool,
    /// Whether it or an earlier one is a script.
    pub(crate) has_scripts: bool,
}

impl Progress {
    /// Whether the command waits for a key, on this node or on another.
    #[inline]
    pub(super) fn is_blocked(&self) -> bool {
        self.waits_elsewhere || matches!(self.rest, Some(Rest::Waits(_)))
    }
}

impl Batch<'_> {
    /// Executes plans in order, until the replies are long or execution must pause. Returns their
    /// number, and why it pauses.
    #[inline]
    pub(crate) fn execute(
        &mut self,
        session: &mut Session,
        output_max: usize,
        plans: &[Plan<'_>],
        commands: Commands<'_>,
    ) -> (usize, Option<Pause>) {
        let engine = &*self.worker.shared.engine;
        let prefetcher = &mut Prefetcher::new(engine);
        prefetch::start(engine, plans, prefetcher);
        let mut done = 0;
        while let Some(plan) = plans.get(done) {
            let mut count = 0;
            if let Plan::Key { .. } = plan {
                let (client, out) = (&mut self.worker.client(session), &mut self.answer);
                (count, self.last.rest) =
                    self.dispatch.execute_run(&plans[done..], prefetcher, output_max, client, out);
            }
            if count == 0 {
                prefetcher.finish();
                count = match self.execute_first(session, &plans[done..], commands.from(done)) {
                    ControlFlow::Continue(count) => count,
                    ControlFlow::Break((count, pause)) => return (done + count, pause),
                };
            }
            done += count;
            if self.must_end(output_max) {
                break;
            }
        }
        (done, None)
    }

    /// Whether no further command may run in this batch.
    #[inline]
    pub(crate) fn must_end(&mut self, output_max: usize) -> bool {
        self.last.rest.is_some() || has_woken_clients() || self.answer.output().len() >= output_max
    }

    /// Executes the first plan off the hot path, and those that belong to it. Returns
    /// their number; if the batch ends with them, also why the connection pauses.
    #[inline(never)]
    pub(crate) fn execute_first(
        &mut self,
        session: &mut Session,
        plans: &[Plan<'_>],
        commands: Commands<'_>,
    ) -> ControlFlow<(usize, Option<Pause>), usize> {
        let plan = &plans[0];
        let begins = Piece::of(plan) == Piece::Begin;
        if begins && let Some(count) = self.exec_whole(session, plans, commands) {
            return ControlFlow::Continue(count);
        }
        if let Plan::Elsewhere { .. } = plan {
            let sent = self.send_run(session, plans, commands);
            if sent > 0 {
                return ControlFlow::Break((sent, Some(Pause::Reply)));
            }
        }
        if plan.is_script() && !std::mem::replace(&mut self.last.has_scripts, true) {
            prefetch::scripts(self.dispatch.engine, plans);
        }
        match self.execute_one(session, plan) {
            Some(pause) => ControlFlow::Break((usize::from(!pause.retries()), Some(pause))),
            None if begins || self.dispatch.timed_elapsed() > self.nanos_max => {
                ControlFlow::Break((1, None))
            }
            None => ControlFlow::Continue(1),
        }
    }

    /// Executes any plan. Returns why the connection pauses, if it does.
    #[inline(never)]
    pub(crate) fn execute_one(&mut self, session: &mut Session, plan: &Plan<'_>) -> Option<Pause> {
        if session.forwards
            && !session.database.is_pinned()
            && let Some(spec) = plan.spec().filter(|_| takes(plan))
        {
            self.worker.shared.cache_queue.note(&session.client, spec.name, self.dispatch.began);
        }
        let spec = match plan {
            Plan::Key { spec, .. } | Plan::Data { spec, .. } => spec,
            Plan::Session { spec, op: SessionOp::Run(_), .. } => {
                session.client.set_last_command(spec.id);
                spec
            }
            Plan::Session { spec, op, args, .. } => {
                if !self.last.is_in_exec && self.dispatch.is_locked_out(plan) {
                    return Some(Pause::Resume);
                }
                return self.execute_session(session, (spec, *op, *args));
            }
            Plan::Elsewhere { spec, args, elsewhere } => {
                return self.go_elsewhere(session, spec, *args, elsewhere);
            }
            Plan::Refused(refusal) => return self.refuse_plan(session, refusal),
        };
        match self.dispatch.execute(plan, &mut self.worker.client(session), &mut self.answer) {
            Ok(rest) => self.last.rest = rest,
            Err(retry) => return self.retry(spec, retry),
        }
        if plan.is_script() {
            session.forget_caching();
        }
        None
    }

    #[cold]
    fn refuse_plan(&mut self, session: &mut Session, refusal: &Refusal<'_>) -> Option<Pause> {
        if let Some(spec) = refusal.spec {
            session.client.set_last_command(spec.id);
        }
        if refusal.text.starts_with("NOAUTH")
            && let Some(text) = session.take_login_refusal(&self.worker.shared, self.worker.index)
        {
            self.dispatch.reject(refusal.spec, &text, &mut self.answer);
            return Some(Pause::Close);
        }
        let client = &mut self.worker.client(session);
        if refusal.spec.is_some_and(|spec| spec.id == EXEC) {
            refusal.report(Context::Multi, client);
            self.refuse_exec(session, &refusal.text);
        } else {
            self.dispatch.refuse(refusal, client, &mut self.answer);
        }
        None
    }

    /// Executes a command for the session, or about its transaction.
    fn execute_session(
        &mut self,
        session: &mut Session,
        (spec, op, args): SessionCommand<'_>,
    ) -> Option<Pause> {
        let since = clock::monotonic_nanos();
        session.client.set_last_command(spec.id);
        if matches!(op, SessionOp::Node(NodeOp::Info)) {
            session.client.set_has_read_info(true);
        }
        let pause = if let SessionOp::Transaction(op) = op {
            self.transaction(session, op, spec, args)
        } else {
            let (worker, may_wait) = (self.worker.index, !self.last.is_in_exec);
            let call = Call { op, spec, args, now: self.dispatch.now, worker, may_wait };
            self.worker.sessions.run(&call, session, &mut self.answer)
        };
        if !pause.is_some_and(Pause::retries) {
            self.dispatch.count(spec, Some(since), &mut self.answer);
        }
        pause
    }

    /// Pauses the connection for a command that has to be tried again, or refuses the command if it
    /// has waited long enough for a primary.
    #[cold]
    pub(crate) fn retry(&mut self, spec: &Spec, retry: Retry) -> Option<Pause> {
        match retry {
            Retry::Paused => return Some(Pause::Resume),
            Retry::Unserved if self.patient => return Some(Pause::Primary),
            Retry::Unserved => self.refuse(spec, HANDED_OVER),
        }
        None
    }

    /// Replies with an error to a command that is not executed.
    pub(crate) fn refuse(&mut self, spec: &Spec, text: &str) {
        self.dispatch.reject(Some(spec), text, &mut self.answer);
    }

    /// Counts a command that shares the duration of the batch.
    #[inline]
    pub(crate) fn count(&mut self, spec: &Spec) {
        self.dispatch.count(spec, None, &mut self.answer);
    }

    /// Commits the batch, whose `plans` have begun, and reports it to the slow log if it was slow.
    #[inline]
    pub(crate) fn finish(
        self,
        ended: u64,
        (session, slow_nanos): (&Session, u64),
        plans: &[Plan<'_>],
        commands: Commands<'_>,
    ) -> (ReplyCondition, Progress) {
        let Batch { worker, dispatch, last, .. } = self;
        let (now, began) = (dispatch.now, dispatch.began);
        let nanos = ended.saturating_sub(began);
        if let Some(spec) = plans.last().and_then(Plan::spec) {
            session.client.set_last_command(spec.id);
        }
        session.client.commands.add(u64::from(dispatch.calls()));
        let hot = &worker.shared.hot;
        if hot.is_on(began) {
            worker.until_hot.set(hot.count(worker.until_hot.get(), plans, |i| commands.args(i)));
        }
        if worker.shared.latency.is_long(nanos) {
            slow::note_latency(worker, now, nanos, plans);
        }
        if nanos > slow_nanos {
            // A blocked command is logged only when it has been served.
            let plans = &plans[..plans.len() - usize::from(last.is_blocked())];
            slow::note(worker, session, now, nanos, plans, |i| commands.args(i));
        }
        (dispatch.commit(ended), last)
    }
}

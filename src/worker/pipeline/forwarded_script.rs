//! Scripts of clients of other nodes, on keys that this node leads. A worker runs them between two
//! turns of its connections, as it runs those of its own clients.

use super::execute::{Batch, Progress, Tally};
use super::plan::Plan;
use super::route::Router;
use super::script;
use super::transaction::Transaction;
use crate::clock;
use crate::command::parse::{self, Action, Request};
use crate::command::reply::ReplyWriter;
use crate::command::session::{RunOp, SessionOp};
use crate::command::spec::Spec;
use crate::command::{Arg, Args, Time};
use crate::dispatch::admission::{Admission, Asker, admission};
use crate::engine::{Access, Duty, Watch, When};
use crate::limits::{FORWARD_WAIT_MS_MAX, VALUE_BYTES_MAX_RELAXED};
use crate::metrics::CommandIndex;
use crate::resp::{DecodeLimits, Decoder, Output, Step, Version};
use crate::script::{Call, RunReport};
use crate::worker::clients::Client;
use crate::worker::scheduler::handover::Newcomer;
use crate::worker::session::{Answer, Session};
use crate::worker::{Shared, Worker};
use cluster::message::Undone;
use tokio::sync::oneshot;

const NO_SCRIPT: &str = "ERR This command is not forwarded";

/// A script or function that another node asks for, or a transaction with scripts.
#[derive(Debug)]
pub(crate) struct Errand {
    /// One command as RESP2; of a transaction `EXECSCRIPTS`, which stands for EXEC, and its queue.
    request: Vec<u8>,
    /// The watches of the transaction.
    watches: Vec<Watch>,
    version: Version,
    readonly: bool,
    /// Monotonic nanoseconds when it came.
    since: u64,
    done: oneshot::Sender<Result<(Vec<u8>, RunReport), Undone>>,
}

impl Shared {
    /// Has a worker run a script or function, or a transaction with these watches, and returns the
    /// encoded reply and what was done.
    ///
    /// # Errors
    /// When nothing was executed.
    pub async fn run_errand(
        &self,
        (request, watches): (Vec<u8>, Vec<Watch>),
        version: Version,
        readonly: bool,
    ) -> Result<(Vec<u8>, RunReport), Undone> {
        let ((done, told), since) = (oneshot::channel(), clock::monotonic_nanos());
        let errand = Errand { request, watches, version, readonly, since, done };
        let active = self.load.active().max(1) as u64;
        let worker = (clock::random_u64() % active) as usize;
        let sent = self.inboxes.send(worker, Newcomer::Errand(errand));
        sent.map_err(|_| Undone::Refused)?;
        // A worker that has ended executes nothing.
        told.await.unwrap_or(Err(Undone::Refused))
    }
}

impl Errand {
    /// Runs it, unless it has waited for so long that nobody may be interested any more.
    pub(crate) fn run(mut self, worker: &Worker) {
        let watches = std::mem::take(&mut self.watches);
        let waited_ms = clock::monotonic_nanos().saturating_sub(self.since) / 1_000_000;
        let result = match waited_ms < FORWARD_WAIT_MS_MAX {
            true => self.execute(worker, watches),
            false => Err(Undone::Refused),
        };
        let _ = self.done.send(result);
    }

    fn execute(
        &self,
        worker: &Worker,
        watches: Vec<Watch>,
    ) -> Result<(Vec<u8>, RunReport), Undone> {
        let mut output = Output::new();
        let mut answer = Answer::new(&mut output, self.version, worker.metrics());
        let mut words = Vec::new();
        let commands = self.decode(&mut words);
        let done = match commands.split_first() {
            Some((first, queue)) if first.get(0) == b"EXECSCRIPTS" => {
                self.run_transaction(worker, queue, watches, answer)?
            }
            Some((first, [])) => match script(*first) {
                Ok((spec, call)) => self.run_script(worker, spec, call, &mut answer)?,
                Err(text) => refuse(&mut answer, &text),
            },
            Some(_) | None => refuse(&mut answer, NO_SCRIPT),
        };
        let mut reply = Vec::new();
        output.move_to(&mut reply);
        Ok((reply, done))
    }

    /// Executes the queue of a transaction.
    fn run_transaction(
        &self,
        worker: &Worker,
        queue: &[Args<'_>],
        watches: Vec<Watch>,
        mut answer: Answer<'_>,
    ) -> Result<RunReport, Undone> {
        let (shared, began) = (&worker.shared, clock::monotonic_nanos());
        let Some(transaction) = Transaction::of_other_node(queue, watches) else {
            return Ok(refuse(&mut answer, NO_SCRIPT));
        };
        let (row, _) = transaction.stands_for(None);
        if let Some(refused) = refusal(shared, row, &mut answer) {
            return refused;
        }
        if transaction.is_locked_out(worker) {
            return Err(Undone::Paused);
        }
        let mut session = Session::new(Client::of_other_node(worker.index), 0, shared);
        (session.readonly, session.version) = (self.readonly, self.version);
        let view = shared.views.load();
        let view = view.as_ref().and_then(|view| view.as_deref()).ok_or(Undone::Elsewhere)?;
        let (mut tally, mut waits) = (Tally::default(), Vec::new());
        let mut batch = Batch {
            worker,
            answer,
            now: clock::now(),
            tally: &mut tally,
            began,
            waits: &mut waits,
            gate: shared.log.as_deref().filter(|log| log.is_gating()),
            view: Some(view),
            patient: false,
            nanos_max: u64::MAX,
            last: Progress::default(),
        };
        if !batch.exec_of_other_node(&mut session, &transaction) {
            return Err(Undone::Elsewhere);
        }
        let wrote = batch.last.wrote;
        let nanos = clock::monotonic_nanos().saturating_sub(began) / queue.len().max(1) as u64;
        for spec in queue.iter().filter_map(|args| Some(parse::parse(*args, Time(0), 0).ok()?.spec))
        {
            shared.metrics.of_others(CommandIndex(spec.id.index() as u16), nanos, false);
        }
        Ok(RunReport { used: waits.iter().map(|(group, _)| *group).collect(), wrote })
    }

    fn run_script(
        &self,
        worker: &Worker,
        spec: &'static Spec,
        (op, args): (RunOp, Args<'_>),
        answer: &mut Answer<'_>,
    ) -> Result<RunReport, Undone> {
        let (shared, began) = (&worker.shared, clock::monotonic_nanos());
        if let Some(refused) = refusal(shared, spec, answer) {
            return refused;
        }
        let duty = if self.readonly && !spec.is_write() { Duty::Copy } else { Duty::Primary };
        let when = When { now: clock::now(), access: Access::Counted, duty };
        let mut session = Session::new(Client::of_other_node(worker.index), 0, shared);
        session.readonly = self.readonly;
        let view = shared.views.load();
        let view = view.as_ref().and_then(|view| view.as_deref());
        let router = view.map(|view| Router::new(view, &session, began));
        if router.is_none_or(|router| router.script(spec, args).is_some()) {
            return Err(Undone::Elsewhere);
        }
        if worker.is_locked_out(&Plan::Session { spec, op: SessionOp::Run(op), args }) {
            return Err(Undone::Paused);
        }
        let done = script::run(worker, &mut session, Call { op, args, when }, answer);
        let done = done.map_err(|_| Undone::Elsewhere)?;
        let nanos = clock::monotonic_nanos().saturating_sub(began);
        let index = CommandIndex(spec.id.index() as u16);
        shared.metrics.of_others(index, nanos, answer.take_failed());
        Ok(done)
    }

    /// The commands of the request; none if it is invalid.
    fn decode<'a>(&'a self, words: &'a mut Vec<Arg>) -> Vec<Args<'a>> {
        let mut decoder = Decoder::new(DecodeLimits::authenticated(VALUE_BYTES_MAX_RELAXED));
        let (mut at, mut ends) = (0, vec![0]);
        while at < self.request.len() {
            match decoder.decode(&self.request, at, words) {
                Ok(Step::Command { used }) => at += used,
                Ok(_) | Err(_) => return Vec::new(),
            }
            ends.push(words.len());
        }
        ends.windows(2).map(|ends| Args::new(&self.request, &words[ends[0]..ends[1]])).collect()
    }
}

/// Writes an error instead of executing anything.
fn refuse(answer: &mut Answer<'_>, text: &str) -> RunReport {
    answer.error(text);
    RunReport::default()
}

/// What comes of a command that may not run now; `None` if it may.
fn refusal(
    shared: &Shared,
    spec: &Spec,
    answer: &mut Answer<'_>,
) -> Option<Result<RunReport, Undone>> {
    match admission(&shared.node_state(shared.status.flags()), spec, Asker::Node) {
        Admission::Run => None,
        Admission::Wait => Some(Err(Undone::Paused)),
        Admission::Refuse(text) => Some(Ok(refuse(answer, &text))),
    }
}

/// The script or function that a command runs. The error is the text of a reply.
fn script(args: Args<'_>) -> Result<(&'static Spec, (RunOp, Args<'_>)), String> {
    match parse::parse(args, Time(0), 0) {
        Ok(Request { spec, action: Action::Session(SessionOp::Run(op)) }) => Ok((spec, (op, args))),
        Ok(_) => Err(NO_SCRIPT.into()),
        Err(refusal) => Err(refusal.text.into()),
    }
}

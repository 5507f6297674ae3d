//! EVAL, FCALL and their kin on a worker: what their keys require, who executes commands that are
//! not about data, and what their replies depend on.

use super::execute::{Batch, note};
use super::forwarded::{NO_FORWARDER, REQUEST_BYTES_MAX};
use super::monitored;
use super::no_primary::duty;
use super::pause::Pause;
use super::plan::KeyRule;
use super::route::COLLECTIONS_PROTOCOL;
use super::tracked;
use crate::clock;
use crate::command::parse::number;
use crate::command::reply::ReplyWriter;
use crate::command::reply::errors::LONG_TRANSACTION;
use crate::command::session::{RunOp, SessionOp};
use crate::command::spec::Spec;
use crate::command::{Args, Command, Time};
use crate::engine::{Access, Transaction, Unserved, When};
use crate::messages::{Cause, InForce};
use crate::metrics::CommandIndex;
use crate::resp::{Forwarding, Output, Scope, Version, replay, write_command};
use crate::script::{self, Scripting, SessionCommands};
use crate::worker::Worker;
use crate::worker::session::{Answer, Call, Session};
use cluster::group_set::GroupSet;
use cluster::slot::Group;

const OLD_NODES: &str =
    "ERR scripts on keys of other nodes need the same version of CrabCache on all nodes";
const TOO_LONG: &str = "ERR script and arguments are too long to be forwarded";

impl Batch<'_, '_> {
    /// Runs a script or function.
    pub(crate) fn run_script(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        op: RunOp,
        args: Args<'_>,
    ) -> Option<Pause> {
        let since = clock::monotonic_nanos();
        let worker = self.worker;
        let shared = &worker.shared;
        let is_silent = session.client.is_no_touch();
        let access = if is_silent { Access::Untouched } else { Access::Counted };
        let when = When { now: self.now, access, duty: duty(self.view, session, spec) };
        session.client.set_last_command(spec.id);
        let call = script::Call { op, args, when };
        let done = run(worker, session, call, &mut self.answer);
        let Ok(done) = done else { return self.no_primary(spec) };
        session.forget_caching();
        if done.wrote && self.view.is_some() {
            session.note_writes(done.used.iter());
        }
        if let Some(log) = self.gate {
            done.used.iter().for_each(|group| {
                note(log, group, shared.engine.log_seq(group), self.waits);
            });
        }
        self.count(spec.id.index(), Some(since));
        None
    }

    /// Has the node that leads the group of its keys run a script or function.
    #[cold]
    pub(crate) fn run_elsewhere(
        &mut self,
        session: &mut Session,
        spec: &'static Spec,
        (op, args): (RunOp, Args<'_>),
        scope: Scope,
    ) -> Option<Pause> {
        if self.view.is_none_or(|view| view.protocol() < COLLECTIONS_PROTOCOL) {
            self.refuse(spec, OLD_NODES);
            return None;
        }
        let mut request = Vec::new();
        write_script(&self.worker.shared.scripting, op, args, &mut request);
        if request.len() > REQUEST_BYTES_MAX {
            self.refuse(spec, TOO_LONG);
            return None;
        }
        monitored::show_forwarded(self.worker, session, self.now, spec, args);
        let read = tracked::note_forwarded(self.worker, session, spec, args, false);
        session.forget_caching();
        let forwarding = Forwarding::new(session.version, session.readonly);
        if !self.forward_reading(session, forwarding.of_transaction(spec, scope, request), read) {
            self.refuse(spec, NO_FORWARDER);
            return None;
        }
        if let Scope::Group(group) = scope
            && spec.is_write()
        {
            self.note_writes_of_script(session, group);
        }
        Some(Pause::Reply)
    }

    /// Notes what a script on a key of this group may write: any key of the same node.
    pub(crate) fn note_writes_of_script(&self, session: &mut Session, group: Group) {
        let Some(topology) = self.view.map(|view| view.topology()) else { return };
        let owner = topology.owner(group);
        session.note_writes(Group::all().filter(|group| topology.owner(*group) == owner));
    }
}

/// Adds a script or function to a request for another node, which may not know the script to which
/// a hash belongs.
pub(crate) fn write_script(
    scripting: &Scripting,
    op: RunOp,
    args: Args<'_>,
    request: &mut Vec<u8>,
) {
    let source = scripting.source(op, args.get(1));
    let mut words: Vec<&[u8]> = args.iter().collect();
    if let Some(source) = &source {
        words[0] = if op.is_read_only() { b"EVAL_RO" } else { b"EVAL" };
        words[1] = source;
    }
    write_command(words.into_iter(), request);
}

/// Runs a script or function for a client.
///
/// # Errors
/// When the node does not lead the group of a key: nothing was done.
pub(crate) fn run(
    worker: &Worker,
    session: &mut Session,
    call: script::Call<'_>,
    answer: &mut Answer<'_>,
) -> Result<script::RunReport, Unserved> {
    let shared = &worker.shared;
    let mut commands = Commands::new(worker, session, call);
    worker.scripts.run(&shared.scripting, &shared.engine, call, &mut commands, answer)
}

/// A script or function of a transaction, or a command for the session that runs in its place.
pub(crate) struct Queued<'a> {
    pub(crate) spec: &'static Spec,
    pub(crate) op: SessionOp,
    pub(crate) args: Args<'a>,
    pub(crate) when: When,
    /// Monotonic nanoseconds since when the scripts of the transaction run.
    pub(crate) since: u64,
}

impl Queued<'_> {
    /// Executes it on the shards that the transaction holds. Returns the groups that it has used.
    pub(crate) fn run(
        self,
        worker: &Worker,
        session: &mut Session,
        transaction: &mut Transaction<'_>,
        answer: &mut Answer<'_>,
    ) -> GroupSet {
        let Queued { spec, op, args, when, since } = self;
        let SessionOp::Run(op) = op else {
            let call =
                Call { op, spec, args, now: when.now, worker: worker.index, may_wait: false };
            worker.sessions.run(&call, session, answer);
            return GroupSet::default();
        };
        if answer.room() == 0 {
            answer.error(LONG_TRANSACTION);
            return GroupSet::default();
        }
        let began = clock::monotonic_nanos();
        let (scripting, call) = (&worker.shared.scripting, script::Call { op, args, when });
        let mut commands = Commands::new(worker, session, call);
        let call = (call, since);
        let done = worker.scripts.run_within(scripting, transaction, call, &mut commands, answer);
        let nanos = clock::monotonic_nanos().saturating_sub(began);
        worker.metrics().calls(CommandIndex(spec.id.index() as u16), 1, nanos);
        done.used
    }
}

/// Executes the commands of a script that are not about data.
struct Commands<'a> {
    worker: &'a Worker,
    session: &'a mut Session,
    /// The keys that the script has declared.
    declared: Args<'a>,
    now: Time,
    rule: KeyRule,
    /// The command on data that runs now or ran last, and when it began.
    began: (CommandIndex, u64),
    /// The command that changes keys now.
    cause: Option<InForce>,
    /// Whether a client sees all commands.
    is_watched: bool,
}

impl<'a> Commands<'a> {
    fn new(worker: &'a Worker, session: &'a mut Session, call: script::Call<'a>) -> Commands<'a> {
        let count = number::integer(call.args.get(2)).and_then(|count| usize::try_from(count).ok());
        let (declared, now) = (call.args.from(3).take(count.unwrap_or(0)), call.when.now);
        let rule = KeyRule::new(worker.shared.status.settings().validation);
        let (began, is_watched) = ((CommandIndex(0), 0), monitored::is_watched(worker));
        if is_watched {
            monitored::show_script(worker, session, now, call.args);
        }
        Commands { worker, session, declared, now, rule, began, cause: None, is_watched }
    }
}

impl SessionCommands for Commands<'_> {
    fn run(
        &mut self,
        spec: &'static Spec,
        op: SessionOp,
        args: Args<'_>,
        out: &mut dyn ReplyWriter,
    ) -> bool {
        let (mut output, began) = (Output::new(), clock::monotonic_nanos());
        let mut answer = Answer::new(&mut output, Version::Resp3, self.worker.metrics());
        let call =
            Call { op, spec, args, now: self.now, worker: self.worker.index, may_wait: false };
        if self.worker.sessions.run(&call, self.session, &mut answer).is_some() {
            // Its reply comes later, or the connection ends: neither is possible within a script.
            self.session.take_later();
            return false;
        }
        let index = CommandIndex(spec.id.index() as u16);
        answer.count_failure(index);
        self.worker.metrics().calls(index, 1, clock::monotonic_nanos().saturating_sub(began));
        let mut reply = Vec::new();
        output.move_to(&mut reply);
        replay(&reply, out).is_some()
    }

    fn note(&mut self, spec: &'static Spec, args: Args<'_>) {
        if self.is_watched {
            monitored::show_one(self.worker, &"lua", self.now, spec, args);
        }
        if self.session.tracked.is_some() {
            tracked::note_scripted(self.session, spec, args, self.declared);
        }
    }

    fn begin(&mut self, spec: &'static Spec, command: &Command<'_>) {
        self.began = (CommandIndex(spec.id.index() as u16), clock::monotonic_nanos());
        // The last one ends before the next begins.
        self.cause = None;
        if !self.worker.shared.engine.has_listeners() {
            return;
        }
        let op = match command {
            Command::Key(_, op) => Some(op),
            Command::Keys(_) => None,
            // Who keeps copies learns from the groups that all are gone.
            Command::Space(_) => return,
        };
        self.cause = Some(Cause::new(self.session.client.id, spec, op).begin());
    }

    fn end(&mut self, error: Option<&[u8]>) {
        let ((index, began), metrics) = (self.began, self.worker.metrics());
        metrics.calls(index, 1, clock::monotonic_nanos().saturating_sub(began));
        if let Some(text) = error {
            metrics.failed(index);
            metrics.error(&String::from_utf8_lossy(text));
        }
    }

    fn refused(&mut self, spec: Option<&'static Spec>, error: &[u8]) {
        self.worker.metrics().error(&String::from_utf8_lossy(error));
        self.worker.metrics().rejected(spec.map(|spec| CommandIndex(spec.id.index() as u16)));
    }

    fn refusal(&self, key: &[u8]) -> Option<String> {
        self.rule.refusal(key)
    }

    fn is_full(&self) -> bool {
        self.worker.shared.status.flags().is_full()
    }
}

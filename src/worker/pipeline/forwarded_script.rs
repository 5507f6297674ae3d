//! Forwarded requests with scripts. Only workers have a script runtime, so one of them executes
//! such a request between two turns of its connections: usually the one that has received it on its
//! lane, or else any serving one.

use super::script_hashes;
use crate::dispatch::{
    Answer, Caller, ClientSession, EXEC, RemoteReplies, RemoteRequest, ReplyCondition,
    SessionCommand, first_name, primary_wait_ms,
};
use crate::messages::Tracked;
use crate::worker::clients::Client;
use crate::worker::scheduler::handover::Newcomer;
use crate::worker::session::{LocalClient, Session};
use crate::worker::{Shared, Worker};
use cluster::message::Undone;
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_common::acl::{Context, Denial};
use crabcache_common::clock;
use crabcache_protocol::command::spec::{self, Flag, Spec};
use crabcache_protocol::command::{Args, Time};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

type Outcome = Result<RemoteReplies, Undone>;

thread_local! {
    /// The worker of this thread, and its runtime.
    static WORKER: RefCell<Option<(Weak<Worker>, Handle)>> = const { RefCell::new(None) };
}

/// Lets this thread's worker run the scripts that arrive on its lanes. Call it within its runtime.
pub(crate) fn attach(worker: &Rc<Worker>) {
    WORKER.set(Some((Rc::downgrade(worker), Handle::current())));
}

/// The client of a forwarded script.
#[derive(Clone, Copy, Debug)]
struct ScriptSender {
    caller: Caller,
    /// The node of the client, unless that is this one.
    from: Option<NodeId>,
}

/// A script, a function or a transaction with scripts, on its way to a worker.
#[derive(Debug)]
pub(crate) struct ForwardedScript {
    sender: ScriptSender,
    /// The commands in RESP2.
    commands: Vec<u8>,
    /// When it arrived, in monotonic nanoseconds.
    since: u64,
    done: oneshot::Sender<Outcome>,
}

impl Shared {
    /// Executes another node's request with scripts at once; `None` unless this thread is a worker.
    /// Do not call it during the turn of a connection.
    pub(crate) fn run_script_on_lane(
        caller: Caller,
        from: NodeId,
        commands: &[u8],
    ) -> Option<Outcome> {
        WORKER.with_borrow(|worker| {
            let (worker, runtime) = worker.as_ref()?;
            // A lane's requests run within another runtime, but a long script spawns local tasks.
            let _runtime = runtime.enter();
            Some(ScriptSender { caller, from: Some(from) }.execute(&*worker.upgrade()?, commands))
        })
    }

    /// Has a worker execute a forwarded request with scripts.
    ///
    /// # Errors
    /// When nothing was executed.
    pub async fn run_forwarded_script(
        &self,
        caller: Caller,
        from: Option<NodeId>,
        commands: Vec<u8>,
    ) -> Outcome {
        let ((done, outcome), since) = (oneshot::channel(), clock::monotonic_nanos());
        let script =
            ForwardedScript { sender: ScriptSender { caller, from }, commands, since, done };
        let active = self.load.active().max(1) as u64;
        let worker = (clock::random_u64() % active) as usize;
        self.inboxes.send(worker, Newcomer::Script(script)).map_err(|_| Undone::Refused)?;
        // A worker that has ended executes nothing.
        outcome.await.unwrap_or(Err(Undone::Refused))
    }
}

impl ForwardedScript {
    /// Executes the request, unless it has waited for so long that its sender may have given up.
    pub(crate) fn run(self, worker: &Worker) {
        let waited_ms = clock::monotonic_nanos().saturating_sub(self.since) / 1_000_000;
        let is_current = waited_ms < primary_wait_ms();
        let outcome = match is_current {
            true => self.sender.execute(worker, &self.commands),
            false => Err(Undone::Refused),
        };
        let _ = self.done.send(outcome);
    }
}

impl ScriptSender {
    fn execute(&self, worker: &Worker, request: &[u8]) -> Outcome {
        let outcome = match script_hashes::pin(worker, request) {
            Ok(commands) => self.execute_commands(worker, commands),
            Err(replies) => {
                let condition = ReplyCondition::new(clock::monotonic_nanos());
                Ok(RemoteReplies { replies, condition, wakeup: None, nanos: 0, is_slow: false })
            }
        };
        worker.scripts.unpin_all();
        outcome
    }

    fn execute_commands(&self, worker: &Worker, commands: &[u8]) -> Outcome {
        let caller = self.caller;
        // Scripts may call commands about the connection, such as PUBLISH and TIME.
        let mut session = Session::new(Client::of_other_node(worker.index), 0, &worker.shared);
        (session.readonly, session.version) = (caller.readonly, caller.version);
        (session.database, session.numbering) = (caller.database, caller.numbering);
        session.client.set_user(worker.shared.acl.user(caller.user));
        // For ACL LOG. A transaction has no name that the table knows.
        session
            .client
            .set_last_command(spec::lookup(first_name(commands)).map_or(EXEC, |it| it.id));
        let request = RemoteRequest::transaction(caller, commands);
        let local = worker.client(&mut session);
        let mut client = ScriptClient { local, sender: self, worker, last_error: None };
        let done = request.execute(&worker.shared, Some(worker.parts()), &mut client);
        // The client's node counts the error that a script returns.
        let returned = done.as_ref().ok().and_then(|done| done.replies.strip_prefix(b"-"));
        client
            .last_error
            .take_if(|last| returned.is_some_and(|it| it.starts_with(last.as_bytes())));
        client.count_last_error();
        done
    }
}

/// Stands in for the client of a forwarded script, and sends the reports that it has requested.
struct ScriptClient<'a> {
    local: LocalClient<'a>,
    sender: &'a ScriptSender,
    worker: &'a Worker,
    /// The error of the last failed command, if it has not been counted.
    last_error: Option<String>,
}

impl ScriptClient<'_> {
    fn count_last_error(&mut self) {
        if let Some(text) = self.last_error.take() {
            self.worker.shared.metrics.script_calls.lock().error(&text);
        }
    }
}

impl ClientSession for ScriptClient<'_> {
    fn address(&self) -> Option<SocketAddr> {
        self.local.address()
    }

    fn tracked(&self) -> Option<&Tracked> {
        None
    }

    fn note_call(&self, spec: &Spec, args: Args<'_>) {
        let (Caller { id, database, reports, .. }, shared) =
            (&self.sender.caller, &self.worker.shared);
        let remote = || self.sender.from.zip(shared.messenger());
        if reports.calls
            && let Some((node, messenger)) = remote()
        {
            messenger.report_call(node, *database, &args.iter().collect::<Vec<_>>());
        }
        if reports.reads && spec.flags.contains(Flag::ReadOnly) {
            let keys: Vec<&[u8]> = spec.key_positions(args).map(|at| args.get(at)).collect();
            match remote() {
                Some((node, messenger)) => messenger.report_reads(node, *id, *database, &keys),
                None => {
                    keys.iter().for_each(|key| shared.tracking.read_elsewhere(*id, *database, key))
                }
            }
        }
    }

    fn count_call(&mut self, spec: &Spec, nanos: u64, has_failed: bool) {
        if self.sender.from.is_some() {
            self.worker.shared.metrics.script_calls.lock().command(spec.name, nanos, has_failed);
        }
    }

    fn count_error(&mut self, text: &str) {
        self.count_last_error();
        self.last_error = self.sender.from.map(|_| text.into());
    }

    fn note_write(&mut self, group: Group) {
        self.local.note_write(group);
    }

    fn note_denial(&mut self, spec: &Spec, denial: &Denial<'_>, context: Context) {
        self.local.note_denial(spec, denial, context);
    }

    fn run(&mut self, command: SessionCommand<'_>, now: Time, out: &mut Answer<'_>) -> bool {
        self.local.run(command, now, out)
    }
}

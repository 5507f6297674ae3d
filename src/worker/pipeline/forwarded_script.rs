//! Forwarded requests with scripts. Only workers have a script runtime, so one of them executes
//! such a request between two turns of its connections.

use super::script_hashes;
use crate::clock;
use crate::dispatch::{Caller, RemoteReplies, RemoteRequest, ReplyCondition};
use crate::limits::FORWARD_WAIT_MS_MAX;
use crate::worker::clients::Client;
use crate::worker::scheduler::handover::Newcomer;
use crate::worker::session::Session;
use crate::worker::{Shared, Worker};
use cluster::message::Undone;
use tokio::sync::oneshot;

type Outcome = Result<RemoteReplies, Undone>;

/// A script, a function or a transaction with scripts, on its way to a worker.
#[derive(Debug)]
pub(crate) struct ForwardedScript {
    caller: Caller,
    /// The commands in RESP2.
    commands: Vec<u8>,
    /// When it arrived, in monotonic nanoseconds.
    since: u64,
    done: oneshot::Sender<Outcome>,
}

impl Shared {
    /// Has a worker execute a forwarded request with scripts.
    ///
    /// # Errors
    /// When nothing was executed.
    pub async fn run_forwarded_script(&self, caller: Caller, commands: Vec<u8>) -> Outcome {
        let ((done, outcome), since) = (oneshot::channel(), clock::monotonic_nanos());
        let script = ForwardedScript { caller, commands, since, done };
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
        let is_current = waited_ms < FORWARD_WAIT_MS_MAX;
        let outcome = if is_current { self.execute(worker) } else { Err(Undone::Refused) };
        let _ = self.done.send(outcome);
    }

    fn execute(&self, worker: &Worker) -> Outcome {
        let commands = match script_hashes::resolve(&worker.shared.scripting, &self.commands) {
            Ok(commands) => commands,
            Err(replies) => {
                let condition = ReplyCondition::new(clock::monotonic_nanos());
                return Ok(RemoteReplies { replies, condition, wakeup: None, nanos: 0 });
            }
        };
        let (caller, commands) = (self.caller, &commands[..]);
        // Scripts may call commands about the connection, such as PUBLISH and TIME.
        let mut session = Session::new(Client::of_other_node(worker.index), 0, &worker.shared);
        (session.readonly, session.version) = (caller.readonly, caller.version);
        (session.database, session.numbering) = (caller.database, caller.numbering);
        session.client.set_user(worker.shared.acl.user(caller.user));
        session.user = caller.user;
        let request = RemoteRequest { caller, commands, groups: None, is_transaction: true };
        request.execute(&worker.shared, Some(worker.parts()), &mut worker.client(&mut session))
    }
}

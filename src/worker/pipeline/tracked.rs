//! Registers the keys that a tracking client reads, for a whole batch before it is executed: later
//! changes are reported, and earlier ones only cost another read. Other clients never get here.

use super::batch::Commands;
use crate::dispatch::{Caller, Dispatch, Plan};
use crate::messages::{Cause, InForce, Tracked};
use crate::worker::Later;
use crate::worker::session::Session;
use bytes::Bytes;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::{SessionOp, TransactionOp};
use crabcache_protocol::command::spec::{Flag, Spec};
use futures_util::{StreamExt, stream};

/// A batch of a tracking client. Its own changes are known as such.
pub(crate) struct Batch {
    /// The argument of CLIENT CACHING, if a command of the batch takes it.
    caching: Option<bool>,
    _cause: InForce,
}

/// Registers the keys that these plans read.
#[cold]
pub(crate) fn begin(
    session: &mut Session,
    caller: &mut Caller,
    plans: &[Plan<'_>],
    commands: Commands<'_>,
) -> Batch {
    if let Some(tracked) = &session.tracked {
        caller.reports.writer = tracked.options().no_loop;
        if session.readonly {
            tracked.follow_replicas();
        }
    }
    // A transaction registers its keys itself, when it is executed.
    let begins = matches!(
        plans.first(),
        Some(Plan::Session { op: SessionOp::Transaction(TransactionOp::Multi), .. })
    );
    let is_queued = begins || session.is_queueing();
    // As in Redis, other subcommands of CLIENT do not take the argument of CLIENT CACHING. A script
    // takes it when it has ended.
    let first = plans.first().and_then(Plan::spec).and_then(Spec::session_op);
    let leaves_it = matches!(first, Some(SessionOp::Client(_) | SessionOp::Run(_)));
    let before = match is_queued || leaves_it {
        true => None,
        false => session.tracked.as_mut().and_then(|tracked| tracked.caching.take()),
    };
    let mut caching = before;
    if let Some(tracked) = session.tracked.as_ref().filter(|_| !is_queued) {
        for (i, plan) in plans.iter().enumerate() {
            // It applies to a single command.
            let caching = caching.take();
            let read = plan.spec().filter(|spec| spec.flags.contains(Flag::ReadOnly));
            // What a script reads is registered when it does.
            let read = read.filter(|spec| !runs_script(spec));
            if let Some(spec) = read.filter(|_| tracked.registers(caching)) {
                let args = commands.args(i);
                spec.key_positions(args)
                    .for_each(|at| tracked.remember(session.database, args.get(at)));
            }
        }
    }
    let cause = Cause { client: session.client.id, ..Cause::default() };
    Batch { caching: before, _cause: cause.begin() }
}

fn runs_script(spec: &Spec) -> bool {
    matches!(spec.session_op(), Some(SessionOp::Run(_)))
}

/// Whether the keys of the client's next read are registered. `anyway` ignores CLIENT CACHING.
fn registers(tracked: &Tracked, anyway: bool) -> bool {
    tracked.registers(tracked.caching) || anyway && tracked.options().broadcast.is_none()
}

/// Requests reports about the scripts that are about to be forwarded. `anyway`: whatever CLIENT
/// CACHING says.
pub(crate) fn request_reports(dispatch: &mut Dispatch<'_>, session: &Session, anyway: bool) {
    dispatch.caller.reports.reads =
        session.tracked.as_deref().is_some_and(|tracked| registers(tracked, anyway));
    dispatch.caller.reports.calls = dispatch.is_monitored();
}

/// Registers and returns the keys that a command is about to read on another node. That node
/// reports the keys that a script reads. `anyway`: whatever CLIENT CACHING says.
pub(crate) fn note_forwarded(
    session: &Session,
    spec: &Spec,
    args: Args<'_>,
    anyway: bool,
) -> Vec<Bytes> {
    let is_read = spec.flags.contains(Flag::ReadOnly) && !runs_script(spec);
    let tracked = session.tracked.as_deref().filter(|it| is_read && registers(it, anyway));
    let Some(tracked) = tracked else { return Vec::new() };
    let keys = spec.key_positions(args).map(|at| args.get(at));
    keys.inspect(|key| tracked.remember(session.database, key))
        .map(Bytes::copy_from_slice)
        .collect()
}

/// The reply to a command that waits for keys of another node, followed by their invalidation if
/// the client may keep it. A registration there would be used up by the change that ends the wait,
/// and a broadcast can overtake a slow reply.
pub(crate) fn unkept(session: &Session, spec: &Spec, args: Args<'_>, reply: Later) -> Later {
    let tracked = session.tracked.as_ref().filter(|_| spec.flags.contains(Flag::ReadOnly));
    let Some(tracked) = tracked else {
        return reply;
    };
    // Whether they are registered here does not matter: a change of a replica can use that up.
    let keys = spec.key_positions(args).map(|at| Bytes::copy_from_slice(args.get(at)));
    let void = tracked.voiding(keys.collect());
    Box::pin(reply.chain(stream::once(async { void() }).filter_map(|()| async { None })))
}

impl Batch {
    /// Ends the batch after this number of its commands.
    pub(crate) fn end(self, session: &mut Session, executed: usize) {
        if executed == 0
            && self.caching.is_some()
            && let Some(tracked) = &mut session.tracked
        {
            tracked.caching = self.caching;
        }
    }
}

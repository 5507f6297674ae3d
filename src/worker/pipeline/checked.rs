//! Executes commands one by one after checking each: before authentication, during a pause, after
//! MULTI, and for clients that want no replies or whose accesses do not count. The cold counterpart
//! of `batch`.

use super::batch::Commands;
use super::execute::Batch;
use super::monitored;
use super::pause::Pause;
use super::plan::Plan;
use super::prefetch;
use super::route::Elsewhere;
use super::transaction::{self, EXEC};
use crate::command::Args;
use crate::command::parse::Refusal;
use crate::command::session::{ClientOp, ConnectionOp, MessageOp, SessionOp};
use crate::command::spec::{self, CommandId, Spec};
use crate::dispatch::admission::{Admission, Asker, ExecutedAt, admission};
use crate::worker::connection::state::ConnectionState;
use crate::worker::session::Replies;

/// Number of EVAL_RO, which stands for all scripts that write nothing.
const EVAL_RO: CommandId = spec::id_of("eval_ro");

/// Executes the first plan if that is allowed, and more as long as they are queued. Returns the
/// number of executed plans, and why there are not more.
#[cold]
pub(crate) fn execute(
    batch: &mut Batch<'_, '_>,
    state: &mut ConnectionState,
    plans: &[Plan<'_>],
    commands: Commands<'_>,
) -> (usize, Option<Pause>) {
    prefetch::batch(&batch.worker.shared.engine, plans);
    for (i, plan) in plans.iter().enumerate() {
        let pause = execute_one(batch, state, plan, commands.args(i));
        if pause.is_some() || !state.session.is_queueing() {
            return (i + usize::from(!pause.is_some_and(Pause::retries)), pause);
        }
    }
    (plans.len(), None)
}

fn execute_one(
    batch: &mut Batch<'_, '_>,
    state: &mut ConnectionState,
    plan: &Plan<'_>,
    args: Args<'_>,
) -> Option<Pause> {
    let refusal = match plan.spec().map(|spec| (spec, admitted(batch, state, spec, plan))) {
        Some((_, Admission::Wait)) => return Some(Pause::Resume),
        Some((spec, Admission::Refuse(text))) => {
            Some(Plan::Refused(Refusal { spec: Some(spec), text }))
        }
        Some((_, Admission::Run)) | None => None,
    };
    answered(batch, state, refusal.as_ref().unwrap_or(plan), args)
}

/// Executes a plan, and removes the reply if the client wants none.
fn answered(
    batch: &mut Batch<'_, '_>,
    state: &mut ConnectionState,
    plan: &Plan<'_>,
    args: Args<'_>,
) -> Option<Pause> {
    let before = state.session.replies;
    if before == Replies::SkipNext {
        state.session.replies = Replies::On;
    }
    let mark = batch.answer.output().mark();
    let is_queued = state.session.is_queueing() && transaction::is_queued(plan);
    let pause = if is_queued {
        batch.queue(&mut state.session, plan, args)
    } else {
        batch.execute_rare(&mut state.session, plan)
    };
    if pause.is_some_and(Pause::retries) {
        state.session.replies = before;
        return pause;
    }
    // EXEC shows what was queued.
    if !is_queued {
        monitored::show(batch, &state.session, plan, args);
    }
    let is_message = matches!(plan, Plan::Session { op: SessionOp::Message(op), .. }
        if changes_subscriptions(*op));
    let wanted = match before {
        // These replies are messages.
        _ if is_message => true,
        Replies::On => true,
        // A command that enables replies again is itself answered.
        Replies::Off => state.session.replies == Replies::On,
        // CLIENT REPLY ON also ends the effect of CLIENT REPLY SKIP.
        Replies::SkipNext => {
            matches!(plan, Plan::Session { op: SessionOp::Client(ClientOp::Reply), .. })
        }
    };
    if !wanted {
        if pause == Some(Pause::Reply) {
            state.session.ignore_later();
        }
        batch.answer.output().rollback(mark);
        batch.last.rest = None;
    }
    if before == Replies::SkipNext || state.session.replies != before {
        state.renew();
    }
    pause
}

/// Whether a client that receives messages in RESP2 may send this command.
fn is_allowed_among_subscriptions(spec: &Spec) -> bool {
    use ConnectionOp::{Ping, Quit, Reset};
    match spec.session_op() {
        Some(SessionOp::Message(op)) => changes_subscriptions(op),
        Some(SessionOp::Connection(op)) => matches!(op, Ping | Quit | Reset),
        _ => false,
    }
}

pub(crate) fn changes_subscriptions(op: MessageOp) -> bool {
    use MessageOp::{PSubscribe, PUnsubscribe, SSubscribe, SUnsubscribe, Subscribe, Unsubscribe};
    matches!(op, Subscribe | Unsubscribe | PSubscribe | PUnsubscribe | SSubscribe | SUnsubscribe)
}

/// Whether this client's command may be executed now. As in Redis, unknown commands and wrong
/// arguments are reported to every client.
fn admitted(
    batch: &Batch<'_, '_>,
    state: &ConnectionState,
    spec: &Spec,
    plan: &Plan<'_>,
) -> Admission {
    let place = match plan {
        Plan::Refused(_) => return Admission::Run,
        Plan::Key { .. } | Plan::Data { .. } | Plan::Session { .. } => ExecutedAt::Here,
        Plan::Elsewhere { elsewhere: Elsewhere::Forward(_), .. } => ExecutedAt::Forwarded,
        Plan::Elsewhere { elsewhere: Elsewhere::Refused(_) | Elsewhere::NoPrimary(_), .. } => {
            ExecutedAt::Nowhere
        }
    };
    if state.session.only_subscribes() && !is_allowed_among_subscriptions(spec) {
        let name = spec.name;
        let text = format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
             RESET are allowed in this context"
        );
        return Admission::Refuse(text.into());
    }
    let (spec, place) = match (&state.session.transaction, plan) {
        (Some(transaction), _) if spec.id == EXEC => transaction.stands_for(batch.view),
        (_, Plan::Session { op: SessionOp::Run(op), args, .. })
            if state.node_flags.is_paused()
                && batch.worker.scripts.reads_only(&batch.worker.shared.scripting, *op, *args) =>
        {
            (spec::by_id(EVAL_RO), place)
        }
        _ => (spec, place),
    };
    let node = batch.worker.shared.node_state(state.node_flags);
    let authenticated = state.session.authenticated;
    admission(&node, spec, Asker::Client { authenticated, place })
}

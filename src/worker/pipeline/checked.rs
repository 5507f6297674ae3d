//! Executes commands one by one: before authentication, during a pause, after MULTI, and for
//! clients that want no replies or whose accesses do not count. The cold counterpart of `execute`.

use super::batch::Commands;
use super::execute::Batch;
use super::pause::Pause;
use super::prefetch;
use super::transaction;
use crate::dispatch::Plan;
use crate::worker::connection::state::ConnectionState;
use crate::worker::session::Replies;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::{ClientOp, SessionOp};

/// Executes the first plan, and more as long as they are queued. Returns the
/// number of executed plans, and why there are not more.
#[cold]
pub(crate) fn execute(
    batch: &mut Batch<'_>,
    state: &mut ConnectionState,
    plans: &[Plan<'_>],
    commands: Commands<'_>,
) -> (usize, Option<Pause>) {
    prefetch::batch(&batch.worker.shared.engine, plans);
    for (i, plan) in plans.iter().enumerate() {
        let before = batch.meter();
        let pause = execute_one(batch, state, plan, commands.args(i));
        if !pause.is_some_and(Pause::retries) {
            batch.record_cost(before, &plans[i..=i], commands.from(i));
        }
        if pause.is_some() || !state.session.is_queueing() {
            if state.session.client.is_traced()
                && !pause.is_some_and(Pause::retries)
                && !matches!(plan, Plan::Session { op: SessionOp::Client(ClientOp::Trace), .. })
            {
                batch.worker.shared.trace_command(
                    &state.session,
                    plan.spec(),
                    batch.dispatch.began,
                );
                state.renew();
            }
            return (i + usize::from(!pause.is_some_and(Pause::retries)), pause);
        }
    }
    (plans.len(), None)
}

/// Executes a plan, and removes the reply if the client wants none.
fn execute_one(
    batch: &mut Batch<'_>,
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
        batch.execute_one(&mut state.session, plan)
    };
    if pause.is_some_and(Pause::retries) {
        state.session.replies = before;
        return pause;
    }
    // EXEC shows what was queued.
    if !is_queued {
        batch.show(&state.session, plan, args);
    }
    let is_message = matches!(plan, Plan::Session { op: SessionOp::Message(op), .. }
        if op.changes_subscriptions());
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
            batch.last.request.iter_mut().for_each(|request| request.is_wanted = false);
        }
        batch.answer.output().rollback(mark);
        batch.last.rest = None;
    }
    if before == Replies::SkipNext || state.session.replies != before {
        state.renew();
    }
    pause
}

//! Executes commands so that others can follow them: each is the cause of its events, and is shown
//! to clients that sent MONITOR. Such a client is closed if it does not read them.

use super::batch::Commands;
use super::execute::Batch;
use super::pause::Pause;
use super::prefetch;
use crate::command::Args;
use crate::command::session::SessionOp;
use crate::command::spec::Spec;
use crate::dispatch::{Elsewhere, Plan};
use crate::worker::Session;
use std::ops::ControlFlow;

/// Like [`Batch::execute`], while someone wants to know of each command or of what it changes.
#[cold]
pub(crate) fn execute(
    batch: &mut Batch<'_>,
    session: &mut Session,
    output_max: usize,
    plans: &[Plan<'_>],
    commands: Commands<'_>,
) -> (usize, Option<Pause>) {
    prefetch::batch(&batch.worker.shared.engine, plans);
    let mut done = 0;
    loop {
        let flow = batch.execute_first(session, &plans[done..], commands.from(done));
        let (ControlFlow::Continue(count) | ControlFlow::Break((count, _))) = flow;
        for (i, plan) in plans.iter().enumerate().skip(done).take(count) {
            batch.show(session, plan, commands.args(i));
        }
        done += count;
        if flow.is_break() || done == plans.len() || batch.must_end(output_max) {
            return (done, flow.break_value().and_then(|(_, pause)| pause));
        }
    }
}

impl Batch<'_> {
    /// Shows a command of a client that was executed or forwarded, and no other.
    #[cold]
    pub(crate) fn show(&self, session: &Session, plan: &Plan<'_>, args: Args<'_>) {
        let spec = match plan {
            Plan::Key { spec, .. }
            | Plan::Data { spec, .. }
            | Plan::Session { spec, .. }
            | Plan::Elsewhere { spec, elsewhere: Elsewhere::Forward(_), .. } => spec,
            Plan::Elsewhere { .. } | Plan::Refused(_) => return,
        };
        // A blocking command was shown at its first look.
        if self.dispatch.is_monitored() && !self.dispatch.is_unblocking {
            self.dispatch.show(&session.client.peer, spec, args);
        }
    }

    /// Shows a queued command or script that is about to be sent to another node.
    pub(crate) fn show_forwarded(&self, session: &Session, spec: &Spec, args: Args<'_>) {
        match spec.session_op() {
            _ if !self.dispatch.is_monitored() => {}
            Some(SessionOp::Run(_)) => self.dispatch.show_script(&session.client.peer, spec, args),
            _ => self.dispatch.show(&session.client.peer, spec, args),
        }
    }
}

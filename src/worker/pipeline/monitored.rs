//! Executes commands so that others can follow them: each is the cause of its events, is measured
//! for HOTKEYS, and is shown to clients that sent MONITOR, which are closed if they do not read.

use super::batch::Commands;
use super::execute::Batch;
use super::pause::Pause;
use super::prefetch;
use crate::dispatch::{Elsewhere, Plan};
use crate::worker::recording::Cost;
use crate::worker::{Session, Worker};
use crabcache_common::clock;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::{self, Spec};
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
        let before = batch.meter();
        let flow = batch.execute_first(session, &plans[done..], commands.from(done));
        let (ControlFlow::Continue(count) | ControlFlow::Break((count, _))) = flow;
        batch.record_cost(before, &plans[done..done + count], commands.from(done));
        for (i, plan) in plans.iter().enumerate().skip(done).take(count) {
            batch.show(session, plan, commands.args(i));
        }
        done += count;
        if flow.is_break() || done == plans.len() || batch.must_end(output_max) {
            return (done, flow.break_value().and_then(|(_, pause)| pause));
        }
    }
}

/// Records a further step of a long reply, which began at `began` and wrote `bytes`, for HOTKEYS.
pub(super) fn record_step(worker: &Worker, args: Args<'_>, began: u64, bytes: usize) {
    let recorder = &worker.shared.hot.recorder;
    if recorder.is_on()
        && let Some(spec) = spec::lookup(args.get(0))
    {
        let nanos = clock::monotonic_nanos().saturating_sub(began);
        let keys = || spec.key_positions(args).map(move |at| args.get(at));
        recorder.part_of(worker.index).add(keys, Cost { nanos, bytes: bytes as u64 });
    }
}

/// The command of a plan that is executed or forwarded.
fn accepted(plan: &Plan<'_>) -> Option<&'static Spec> {
    match plan {
        Plan::Key { spec, .. }
        | Plan::Data { spec, .. }
        | Plan::Session { spec, .. }
        | Plan::Elsewhere { spec, elsewhere: Elsewhere::Forward(_), .. } => Some(spec),
        Plan::Elsewhere { .. } | Plan::Refused(_) => None,
    }
}

impl Batch<'_> {
    /// The time and the length of the replies so far, if HOTKEYS is recording.
    pub(super) fn meter(&mut self) -> Option<Cost> {
        let is_on = self.worker.shared.hot.recorder.is_on();
        is_on.then(|| Cost {
            nanos: clock::monotonic_nanos(),
            bytes: self.answer.output().len() as u64,
        })
    }

    /// Records the commands that have run since [`Batch::meter`] returned `before`. If there are
    /// several, as in a transaction, they share the time and the replies equally.
    pub(super) fn record_cost(
        &mut self,
        before: Option<Cost>,
        plans: &[Plan<'_>],
        commands: Commands<'_>,
    ) {
        let Some(before) = before else { return };
        let Some(after) = self.meter() else { return };
        let share = |after: u64, before: u64| after.saturating_sub(before) / plans.len() as u64;
        let mut recording = self.worker.shared.hot.recorder.part_of(self.worker.index);
        for (i, plan) in plans.iter().enumerate() {
            // The "keys" of SPUBLISH and SSUBSCRIBE are channels.
            let has_keys = |spec: &&Spec| !matches!(spec.session_op(), Some(SessionOp::Message(_)));
            let Some(spec) = accepted(plan).filter(has_keys) else { continue };
            let (args, nanos) = (commands.args(i), share(after.nanos, before.nanos));
            let bytes = commands.from(i).bytes(1) + share(after.bytes, before.bytes);
            let keys = || spec.key_positions(args).map(move |at| args.get(at));
            recording.add(keys, Cost { nanos, bytes });
        }
    }

    /// Shows a command of a client that was executed or forwarded, and no other.
    #[cold]
    pub(crate) fn show(&self, session: &Session, plan: &Plan<'_>, args: Args<'_>) {
        let Some(spec) = accepted(plan) else { return };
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

//! Transactions that arrive whole, as most libraries send them: MULTI, commands on one key each,
//! and EXEC in one batch. They are executed from their plans, without a queue. Whatever is unusual
//! about one leaves it to the queue, which gives the same replies.

use super::exec::{run_data, when};
use crate::command::KeyOp;
use crate::command::reply::ReplyWriter;
use crate::command::session::{SessionOp, TransactionOp};
use crate::command::spec::Spec;
use crate::engine::Key;
use crate::messages::Cause;
use crate::worker::pipeline::execute::{Batch, note};
use crate::worker::pipeline::plan::Plan;
use crate::worker::session::{Answer, Session};

/// What a plan is to a transaction that may arrive whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    /// MULTI.
    Begin,
    /// A command that needs no queue.
    Command,
    /// EXEC.
    End,
    /// Anything else.
    Other,
}

impl Piece {
    /// What this plan is.
    #[inline]
    pub(crate) fn of(plan: &Plan<'_>) -> Piece {
        match plan {
            // Space for large values is made before the shards are locked.
            Plan::Key { op, .. } if !op.needs_room_with(0) => Piece::Command,
            Plan::Session { op: SessionOp::Transaction(TransactionOp::Multi), .. } => Piece::Begin,
            Plan::Session { op: SessionOp::Transaction(TransactionOp::Exec), .. } => Piece::End,
            _ => Piece::Other,
        }
    }
}

impl Batch<'_, '_> {
    /// Executes the transaction with whose MULTI the plans begin, and returns the number of its
    /// plans. `None`, with nothing done, if it needs the queue.
    pub(crate) fn exec_whole(
        &mut self,
        session: &mut Session,
        plans: &[Plan<'_>],
    ) -> Option<usize> {
        let end = plans.iter().position(|plan| Piece::of(plan) == Piece::End)?;
        let (multi, queued, exec) = (plans[0].spec()?, &plans[1..end], plans[end].spec()?);
        let slot = commands(queued).next().map(|(_, key, _)| key.slot);
        if self.view.is_some() && commands(queued).any(|(_, key, _)| Some(key.slot) != slot)
            || queued.iter().any(|plan| self.worker.is_locked_out(plan))
        {
            return None;
        }
        let writes = commands(queued).any(|(spec, ..)| spec.is_write());
        let (shared, metrics) = (&self.worker.shared, self.worker.metrics());
        let groups = commands(queued).map(|(_, key, _)| key.group());
        let (when, room) = (when(self, session, writes), shared.buffers_left().for_transaction());
        let _cause = Cause::new(session.client.id, exec, None).begin();
        let done = shared.engine.transact_on(groups.clone(), when, |transaction| {
            self.answer.simple("OK");
            queued.iter().for_each(|_| self.answer.raw(b"+QUEUED\r\n"));
            self.answer.array(queued.len());
            let version = self.answer.version();
            let mut answer = Answer::new(self.answer.output(), version, metrics).pausing_at(room);
            for (spec, key, op) in commands(queued) {
                run_data(spec, &mut answer, self.tally, |out| transaction.run_on_key(key, op, out));
            }
        });
        done.ok()?;
        if writes && self.view.is_some() {
            session.note_writes(groups.clone());
        }
        if let Some(log) = self.gate {
            groups.for_each(|group| note(log, group, shared.engine.log_seq(group), self.waits));
        }
        self.count(multi.id.index(), None);
        self.count(exec.id.index(), None);
        self.last.may_be_whole = true;
        Some(end + 1)
    }
}

/// The commands between MULTI and EXEC, each of which is a [`Piece::Command`].
fn commands<'p, 'a>(
    plans: &'p [Plan<'a>],
) -> impl Iterator<Item = (&'static Spec, &'p Key<'a>, &'p KeyOp<'a>)> + Clone {
    plans.iter().map(|plan| match plan {
        Plan::Key { spec, key, op, .. } => (*spec, key, op),
        _ => unreachable!("the batch ends at MULTI if anything else follows"),
    })
}

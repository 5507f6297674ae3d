//! Transactions that arrive whole, as most libraries send them: MULTI, commands on one key each,
//! and EXEC in one batch. They are executed from their plans, without a queue. Whatever is unusual
//! about one, such as a watched key that has changed, leaves it to the queue, which gives the same
//! replies.

use super::Transaction;
use crate::dispatch::Plan;
use crate::worker::pipeline::batch::Commands;
use crate::worker::pipeline::execute::Batch;
use crate::worker::session::Session;
use cluster::slot::Slot;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{SessionOp, TransactionOp};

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

impl Batch<'_> {
    /// Executes the transaction with whose MULTI the plans begin, and returns the number of its
    /// plans. `None`, with nothing done, if it needs the queue.
    pub(crate) fn exec_whole(
        &mut self,
        session: &mut Session,
        plans: &[Plan<'_>],
        commands: Commands<'_>,
    ) -> Option<usize> {
        let end = plans.iter().position(|plan| Piece::of(plan) == Piece::End)?;
        let (multi, queued, exec) = (plans[0].spec()?, &plans[1..end], plans[end].spec()?);
        let slot_of =
            |plan: &Plan<'_>| if let Plan::Key { key, .. } = plan { Some(key.slot) } else { None };
        if self.dispatch.view.is_some()
            && queued.iter().any(|plan| slot_of(plan) != slot_of(&queued[0]))
        {
            return None;
        }
        let slot = queued.first().and_then(slot_of);
        if session.transaction.as_ref().is_some_and(|it| !self.are_watches_here(it, session, slot))
        {
            return None;
        }
        let transaction = session.transaction.take();
        let watches = transaction.as_ref().map_or(&[][..], |it| &it.keys.watches);
        let (client, out) = (&mut self.worker.client(session), &mut self.answer);
        let work = (queued, watches, commands.bytes(end));
        let is_done = self.dispatch.execute_simple_transaction(work, client, out, |out| {
            out.simple("OK");
            queued.iter().for_each(|_| out.raw(b"+QUEUED\r\n"));
        });
        if !is_done {
            session.transaction = transaction;
            return None;
        }
        self.count(multi);
        self.count(exec);
        self.last.may_be_whole = true;
        Some(end + 1)
    }

    /// Whether this node can check a connection's watches together with commands on this slot.
    fn are_watches_here(
        &self,
        transaction: &Transaction,
        session: &Session,
        slot: Option<Slot>,
    ) -> bool {
        let Transaction { keys, watched, .. } = transaction;
        let is_primary = |it| Some(it) == slot && self.dispatch.route_slot(true, it).is_none();
        keys.tickets.is_empty()
            && keys.watches.iter().all(|watch| watch.database() == session.database)
            && watched.is_none_or(is_primary)
    }
}

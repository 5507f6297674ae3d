//! Transactions with scripts of clients of other nodes. A worker executes them like those of its
//! own clients.

use super::{Queue, Transaction};
use crate::command::parse::{self, Action, Request};
use crate::command::{Args, Time};
use crate::engine::Watch;
use crate::worker::pipeline::execute::Batch;
use crate::worker::session::Session;

impl Transaction {
    /// Queues commands that another node has sent; `None` if they are too long or not executed for
    /// other nodes.
    pub(crate) fn of_other_node(commands: &[Args<'_>], watches: Vec<Watch>) -> Option<Transaction> {
        let mut queue = Queue::default();
        for args in commands {
            if !queue.push(*args, usize::MAX) {
                return None;
            }
            if let Ok(Request { spec, .. }) = parse::parse(*args, Time(0), 0) {
                queue.note_slots(spec, *args);
                queue.note(spec);
            }
        }
        let is_known = commands.iter().all(|args| queue.travels(*args));
        is_known.then(|| Transaction { queue: Some(queue), watches, ..Transaction::default() })
    }
}

impl Queue {
    /// Whether a command is executed by the node of the keys, and not by that of the client.
    pub(super) fn travels(&self, args: Args<'_>) -> bool {
        match parse::parse(args, Time(0), 0) {
            Ok(Request { action: Action::Session(op), .. }) => self.runs_at_keys(op),
            Ok(Request { action: Action::Data(_), .. }) | Err(_) => true,
        }
    }
}

impl Batch<'_, '_> {
    /// Executes a transaction of another node. Returns false, with nothing done, if this node does
    /// not lead the group of its keys.
    pub(crate) fn exec_of_other_node(
        &mut self,
        session: &mut Session,
        transaction: &Transaction,
    ) -> bool {
        self.elsewhere(session, transaction).is_none()
            && self.carry_out(session, transaction).is_ok()
    }
}

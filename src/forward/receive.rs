//! Receives the outcome of a forwarded request, and records what it reports about the primary.

use super::client::Unit;
use super::queue::Ticket;
use super::reports::take_slow;
use super::{Exchange, Outcome};
use crate::clock;
use crate::command::error_codes::PAUSED;
use cluster::node::NodeId;

impl Exchange {
    /// Waits for the outcome of a unit that was sent to `node`. Its replies are plain RESP.
    pub(super) async fn receive(&self, unit: &Unit<'_>, node: NodeId, ticket: Ticket) -> Outcome {
        let mut outcome = self.await_outcome(unit, node, ticket).await;
        if let Some(nanos) = outcome.as_mut().ok().and_then(take_slow) {
            self.server.access.note_slow(unit.client, Some(node), &unit.request, nanos);
        }
        if outcome.as_ref().is_err_and(|not_done| not_done.reason == PAUSED) {
            self.server.node().metrics.note_pause(unit.caller.database, clock::monotonic_nanos());
        }
        outcome
    }
}

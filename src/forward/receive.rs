//! Receives the outcome of a forwarded request, and records what it reports about the primary
//! and which keys it may have changed.

use super::client::Unit;
use super::queue::Ticket;
use super::reports::take_slow;
use super::{BrokenOff, Course, Exchange, Outcome};
use crate::limits::{FORWARD_FRAME_BYTES_MAX, FORWARD_REQUEST_COPIES};
use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_engine::engine::{Charge, MemoryClass};
use crabcache_protocol::command::error_codes::PAUSED;

impl Exchange {
    /// Counts the memory that the commands of a course take until it ends, and makes space for
    /// the message of long ones.
    pub fn charge_for(&self, course: &Course) -> Charge {
        let bytes = course.commands.requests.len() * FORWARD_REQUEST_COPIES;
        let engine = &self.server.node().engine;
        if bytes > FORWARD_FRAME_BYTES_MAX {
            engine.make_room_for_transfer(bytes, clock::now());
        }
        engine.charges().counted(MemoryClass::Transfers, bytes)
    }

    /// Executes commands of one client, those on one group in order, until the next replies are
    /// long. Returns these replies; `None` if there are no more.
    ///
    /// # Errors
    /// If the rest of a reply is missing whose beginning was already returned.
    pub async fn go_on(&self, course: &mut Course) -> Option<Result<Bytes, BrokenOff>> {
        let replies = self.step(course).await?;
        self.server.node().note_forwarded_writes(&course.commands.caller, &course.commands);
        Some(replies)
    }

    /// Waits for the outcome of a unit that was sent to `node`. Its replies are plain RESP.
    pub(super) async fn receive(&self, unit: &Unit<'_>, node: NodeId, ticket: Ticket) -> Outcome {
        let mut outcome = self.await_outcome(unit, node, ticket).await;
        let bytes = outcome.as_ref().map_or(0, Bytes::len);
        if bytes > FORWARD_FRAME_BYTES_MAX {
            // The replies are copied to the client's buffer next.
            self.server.node().engine.make_room_for_transfer(bytes, clock::now());
        }
        if let Some(nanos) = outcome.as_mut().ok().and_then(take_slow) {
            self.server.access.note_slow(unit.client, Some(node), &unit.request, nanos);
        }
        if outcome.as_ref().is_err_and(|not_done| not_done.reason == PAUSED) {
            self.server.node().metrics.note_pause(unit.caller.database, clock::monotonic_nanos());
        }
        outcome
    }
}

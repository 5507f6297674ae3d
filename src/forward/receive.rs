//! Turns a request that cannot end with its first attempt into a stream of replies, and records
//! what the outcomes report about the primary and which keys they may have changed.

use super::client::Unit;
use super::course::{Course, Long};
use super::keys::BrokenOff;
use super::queue::Ticket;
use super::reports::take_slow;
use super::{Exchange, Later, Outcome, Request, Started};
use crate::dispatch::Caller;
use crate::limits::{FORWARD_FRAME_BYTES_MAX, FORWARD_REQUEST_COPIES};
use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_engine::engine::{Charge, MemoryClass};
use crabcache_protocol::command::error_codes::PAUSED;
use crabcache_protocol::resp::{Forwarding, Routed, Scope};
use futures_util::stream;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

impl Exchange {
    /// Continues a request until its commands are executed where they belong or time out; those on
    /// one group in order. The replies are complete values in order, including errors.
    pub(crate) fn resume(
        self: &Arc<Exchange>,
        started: Started,
        caller: Caller,
        forwarding: Forwarding,
    ) -> Later {
        self.courses.fetch_add(1, Relaxed);
        let charge = self.charge_for(&forwarding);
        let mut course = Box::new(Course::of(Request { caller, forwarding }));
        match started {
            Started::Unsent => {}
            Started::Whole(tag) => {
                course.first = self.channels.as_ref().map(|it| it.resume(tag, true));
            }
            Started::Parts(split) => course.split = Some(*split),
        }
        let state = (self.clone(), charge, course);
        Box::pin(stream::unfold(state, |(exchange, charge, mut course)| async move {
            let part = exchange.step(&mut course).await?;
            exchange.server.node().note_forwarded_writes(&course.commands.caller, &course.commands);
            Some((part.unwrap_or_default(), (exchange, charge, course)))
        }))
    }

    /// The number of requests so far that have needed [`Exchange::resume`].
    pub fn resumed_requests(&self) -> u64 {
        self.courses.load(Relaxed)
    }

    /// Counts the memory that commands take until their course ends, and makes space for the
    /// message of long ones.
    fn charge_for(&self, commands: &Forwarding) -> Charge {
        let bytes = commands.requests.len() * FORWARD_REQUEST_COPIES;
        let engine = &self.server.node().engine;
        if bytes > FORWARD_FRAME_BYTES_MAX {
            engine.make_room_for_transfer(bytes, clock::now());
        }
        engine.charges().counted(MemoryClass::Transfers, bytes)
    }

    /// Executes commands until the next replies are long, and returns these; `None` if there are no
    /// more. Thousands of clients may wait here, so the large futures of rarer commands are boxed.
    async fn step(&self, course: &mut Course) -> Option<Result<Bytes, BrokenOff>> {
        match course.long() {
            Some((Long::Values(values), commands)) => {
                return Box::pin(self.more_values(values, commands)).await;
            }
            Some((Long::Listing(listing), commands)) => {
                return Box::pin(self.next_part(listing, commands)).await.map(Ok);
            }
            None => {}
        }
        let reply = match course.whole()?.commands[..] {
            [Routed { scope: Scope::Everywhere, spec, .. }] => {
                Box::pin(self.on_all_keys(spec, &course.commands)).await
            }
            [Routed { scope: Scope::Keys, spec, .. }] => {
                Box::pin(self.on_keys(spec, &course.commands, course.split.take())).await
            }
            _ => return Some(Ok(self.on_groups(course, self.reply_space()).await)),
        };
        course.end();
        Some(Ok(reply))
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

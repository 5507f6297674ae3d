//! What the driver needs from the node around it: clocks, the log, and links to other nodes.

use super::messages::DiscardReply;
use super::shared::{Shared, State};
use bytes::Bytes;
use cluster::message::Message;
use cluster::record::{Header, Seq};
use cluster::replication::Commit;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_engine::engine::{FollowError, Followed};
use crabcache_protocol::command::Time;
use std::ops::DerefMut;
use std::sync::Arc;
use std::time::Duration;

/// The transport to one other node. The default value is closed, and dropping a link closes it.
pub trait Link: Default {
    /// Whether this node's stream of messages is open.
    fn is_open(&self) -> bool;

    /// Queues a message other than records on an open link. Returns false if it was lost.
    fn send(&mut self, message: &Message<'_>) -> bool;

    /// Lets records be sent from now on, because the streams in both directions exist.
    fn start_records(&mut self);

    /// Whether records may arrive on channels with this token.
    fn accepts(&self, token: u64) -> bool;

    /// Handles [`Message::Attach`], and returns whether it names this node's channel.
    fn attach(&mut self, token: u64) -> bool;
}

/// A node, real or simulated. Unless stated otherwise, methods must not lock the shared state.
pub trait Host: Sized {
    /// The transport to one other node.
    type Link: Link;
    /// The locked state. When it is dropped, the host acts on [`State::wakes_clients`].
    type Guard<'a>: DerefMut<Target = State<Self::Link>>
    where
        Self: 'a;

    /// The state that all threads share.
    fn shared(&self) -> &Shared<Self::Link>;

    /// Locks that state in order to send messages.
    fn lock(&self) -> Self::Guard<'_>;

    /// The time by the clock of leases.
    fn now(&self) -> Millis;

    /// The time by the clock of expiry.
    fn wall_time(&self) -> Time;

    /// A random number, which must not repeat when a node starts again from the same files.
    fn random(&self) -> u64;

    /// A monotonic time in nanoseconds, which may be several milliseconds late.
    fn coarse_nanos(&self) -> u64;

    /// Makes the driver's thread call [`super::Driver::pump`] soon.
    fn wake(&self);

    /// Notes work that depends on the time, so that the driver's thread ticks often. A trickle of
    /// records that are acknowledged promptly is no such work.
    fn note_activity(&self, now: Millis);

    /// Passes a reply to [`super::Driver::discard_decided`] later. It may be lost.
    fn defer_reply(&self, reply: DiscardReply);

    /// Whether the log has space for records of other nodes.
    fn log_has_space(&self) -> bool;

    /// Whether the log takes nothing more until the disk recovers.
    fn is_log_stuck(&self) -> bool;

    /// How far a group's records count as stored.
    fn stored(&self, group: Group) -> Seq;

    /// Starts a sync of the log. Afterwards the host clears [`State::awaits_log`] and calls
    /// [`super::settle`].
    fn request_sync(&self);

    /// The progress of a synchronous group, as clients see it.
    fn commit(&self, group: Group) -> Commit;

    /// Sets [`Host::commit`].
    fn set_commit(&self, group: Group, commit: Commit);

    /// Passes all new records to [`super::collected`], and returns the shards that were left out.
    /// Locks the state.
    fn collect_all(&self) -> Vec<usize>;

    /// Collects and sends new records, now or soon. With `may_wait`, another thread may wait for
    /// their shards. Locks the state.
    fn flush(self: &Arc<Self>, may_wait: bool);

    /// Sends collected records. If they are `awaited`, their acknowledgements are requested.
    fn transmit(self: &Arc<Self>, state: &mut Self::Guard<'_>, awaited: bool);

    /// Waits for a shard, and returns whether it became free in time.
    fn await_shard(&self, shard: usize, wait: Duration) -> bool {
        self.shared().engine.lock_soon(shard, wait).is_some()
    }

    /// Whether a shard is locked at this moment.
    fn is_locked(&self, shard: usize) -> bool {
        self.shared().engine.peek(shard).is_none()
    }

    /// Applies a record; `None` if its shard stays locked for `wait`.
    ///
    /// # Errors
    /// Why the record cannot be applied.
    #[inline]
    fn follow(
        &self,
        header: &Header,
        payload: &Bytes,
        time: Time,
        wait: Duration,
    ) -> Result<Option<Followed>, FollowError> {
        self.shared().engine.follow_soon(header, payload, time, wait)
    }
}

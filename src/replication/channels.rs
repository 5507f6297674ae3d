//! Moves the messages between two connected nodes from their streams to channels of the lanes,
//! without losing their order.
//!
//! Each node opens a channel and sends [`Message::Attach`] on it. The other node repeats that as
//! the last message on its stream, and continues on the channel. Acknowledgements thus return on
//! the connection that carries the records, in the same packets as those of QUIC.

use super::inlet::Inlet;
use super::shared::{Shared, State, now};
use crate::limits::REPLICATION_REOPEN_MS;
use crate::limits::flows::MESSAGES_PER_TURN_MAX;
use bytes::Bytes;
use cluster::message::Message;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_control::peer::{Channel, ChannelHandler, Driver};
use crabcache_replication::replication::{Host, receive, settle};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The kind of the channel on which the accepting node sends all messages except records.
const MESSAGES: u8 = 3;
/// The kind of the channels with records.
pub(super) const RECORDS: u8 = 4;
/// Acknowledgements and leases are sent before everything else.
const MESSAGES_PRIORITY: i32 = 2;

/// A channel for messages. It is closed when this is dropped.
#[derive(Debug)]
pub(super) struct Attached {
    pub(super) channel: Channel,
    pub(super) token: u64,
}

impl Drop for Attached {
    fn drop(&mut self) {
        self.channel.close();
    }
}

impl Shared {
    /// Accepts the channels of other nodes, which may learn of a new protocol version first.
    pub(super) fn listen(self: &Arc<Shared>) {
        let Some(lanes) = &self.lanes else { return };
        let (acceptor, shared) = (Arc::new(Acceptor(self.clone())), self.clone());
        lanes.listen(MESSAGES, Box::new(move |_| acceptor.clone()));
        lanes.listen(RECORDS, Box::new(move |_| Arc::new(Inlet::new(shared.clone()))));
    }

    /// Opens missing channels for messages, and spreads the flows over the serving workers.
    pub(super) fn use_lanes(self: &Arc<Shared>) {
        let (mut state, now) = (self.lock(), now());
        let (Some(lanes), State { core: Some(core), peers, .. }) = (&self.lanes, &mut *state)
        else {
            return;
        };
        for (&node, peer) in peers.0.iter_mut().filter(|(_, peer)| peer.is_up) {
            let session = &mut peer.link;
            if session.is_confirmed {
                session.outlets.spread(lanes.active(), node, core, now);
            } else if session.dialled.is_none() && session.redial_at <= now {
                let reader = Arc::new(Reader { shared: self.clone(), early: Mutex::default() });
                let token = clock::random_u64();
                let channel = self.open_channel(0, node, MESSAGES, token, reader);
                session.dialled = channel.map(|channel| Attached { channel, token });
                session.redial_at = now.after(REPLICATION_REOPEN_MS);
            }
        }
    }

    pub(super) fn open_channel(
        &self,
        lane: usize,
        node: NodeId,
        kind: u8,
        token: u64,
        handler: Arc<dyn ChannelHandler>,
    ) -> Option<Channel> {
        let channel = self.lanes.as_ref()?.open(lane, node, kind, handler).ok()?;
        let sent = channel.send(&[&Message::Attach { token }.to_bytes()]);
        sent.inspect_err(|_| channel.close()).ok().map(|()| channel)
    }
}

/// The sending end of a channel for messages.
struct Acceptor(Arc<Shared>);

impl ChannelHandler for Acceptor {
    fn on_event(&self, channel: &Channel, _: Driver) {
        while let Some(body) = channel.next().transpose() {
            let mut state = self.0.lock();
            let peer = state.peers.of(channel.node());
            let Ok(Ok(Message::Attach { token })) = body.as_deref().map(Message::decode) else {
                peer.is_broken |=
                    peer.link.accepted.as_ref().is_some_and(|it| it.channel == *channel);
                settle(&*self.0, &mut state);
                return channel.close();
            };
            if !peer.is_up || peer.link.accepted.is_some() {
                return channel.close();
            }
            channel.set_priority(MESSAGES_PRIORITY);
            peer.send(&Message::Attach { token }, now());
            peer.link.accepted = Some(Attached { channel: channel.clone(), token });
        }
    }
}

/// The receiving end of a channel for messages.
struct Reader {
    shared: Arc<Shared>,
    /// A message that has overtaken the end of the stream. The lock also keeps readers in order.
    early: Mutex<Option<Bytes>>,
}

impl ChannelHandler for Reader {
    fn on_event(&self, channel: &Channel, _: Driver) {
        let (shared, node, mut early) = (&*self.shared, channel.node(), self.early.lock());
        for _ in 0..MESSAGES_PER_TURN_MAX {
            let Some(body) = early.take().map(Ok).or_else(|| channel.next().transpose()) else {
                return;
            };
            let mut state = shared.lock();
            let peer = state.peers.of(node);
            let session = &mut peer.link;
            if peer.is_broken || session.dialled.as_ref().is_none_or(|it| it.channel != *channel) {
                return;
            }
            if !session.is_confirmed {
                session.dialled.take_if(|_| body.is_err());
                *early = body.ok();
                return;
            }
            if !body.is_ok_and(|body| receive(shared, &mut state, node, &body).is_ok()) {
                state.peers.of(node).is_broken = true;
            }
            settle(shared, &mut state);
        }
        channel.wake_after(Duration::ZERO);
    }
}

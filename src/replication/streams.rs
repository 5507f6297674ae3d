//! This node's stream of messages to another node. Messages and records move from there to
//! `channels` once both nodes are connected.

use super::channels::Attached;
use super::outlets::Outlets;
use bytes::Bytes;
use cluster::message::{HEAD_BYTES, Message};
use cluster::time::Millis;
use crabcache_control::limits::PEER_QUEUE_BYTES_MAX;
use crabcache_control::peer::Sender;
use crabcache_replication::replication::Link;
use std::sync::Arc;
use std::time::Duration;

/// Kind of a stream with records and messages about them.
pub(super) const RECORDS: u8 = 1;
/// Kind of a stream with a copy of one group.
pub(super) const RESYNC: u8 = 2;

/// The state that ends with either of the two streams between the nodes.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// This node's stream, once it is open and contains its Hello.
    pub(super) stream: Option<Arc<Sender>>,
    /// The channel for the other node's messages.
    pub(super) dialled: Option<Attached>,
    /// Whether the last of them on the stream has been handled.
    pub(super) is_confirmed: bool,
    pub(super) redial_at: Millis,
    /// The channel for this node's messages.
    pub(super) accepted: Option<Attached>,
    pub(super) outlets: Outlets,
}

impl Link for Session {
    fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    fn send(&mut self, message: &Message<'_>) -> bool {
        match (&self.accepted, &self.stream) {
            (Some(Attached { channel, .. }), _) => {
                channel.queued_bytes() <= PEER_QUEUE_BYTES_MAX
                    && channel.send(&[&message.to_bytes()]).is_ok()
            }
            // An acknowledgement must not break the stream while a large value is being sent.
            (None, Some(stream)) => stream.try_send_beside(message.to_bytes().into()).is_ok(),
            (None, None) => false,
        }
    }

    fn start_records(&mut self) {
        self.outlets = self.stream.clone().map(Outlets::on_stream).unwrap_or_default();
    }

    fn accepts(&self, token: u64) -> bool {
        self.accepted.as_ref().is_some_and(|it| it.token == token)
    }

    fn attach(&mut self, token: u64) -> bool {
        let Some(dialled) = self.dialled.as_ref().filter(|it| it.token == token) else {
            return false;
        };
        dialled.channel.wake_after(Duration::ZERO);
        self.is_confirmed = true;
        true
    }
}

/// The frame of a message with records, which are handled separately.
pub(super) fn records_of(body: &Bytes) -> Option<Bytes> {
    match Message::decode(body) {
        Ok(Message::Append(_)) => Some(body.slice(HEAD_BYTES..)),
        _ => None,
    }
}

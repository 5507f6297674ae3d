//! The ordered streams between this node and others, one in each direction. A node counts as
//! connected while both exist. Its messages and records then move to `channels`, if all nodes
//! have lanes.

use super::channels::Attached;
use super::outlets::Outlets;
use super::shared::now;
use crate::limits::PEER_QUEUE_BYTES_MAX;
use crate::limits::scale::UNUSED_LINK_MS;
use crate::peer::Sender;
use bytes::Bytes;
use cluster::message::{HEAD_BYTES, Message};
use cluster::node::{Member, NodeId};
use cluster::time::Millis;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Kind of a stream with records and messages about them.
pub(super) const RECORDS: u8 = 1;
/// Kind of a stream with a copy of one group.
pub(super) const RESYNC: u8 = 2;

/// The streams with one node.
#[derive(Debug, Default)]
pub(super) struct Streams {
    /// Number of resets. Anything that belongs to an earlier number is invalid.
    pub(super) number: u64,
    /// This node's stream, once it is open and contains its Hello.
    pub(super) ours: Option<Arc<Sender>>,
    pub(super) session: Session,
    /// Whether this node's stream is being opened.
    pub(super) opening: bool,
    /// Content of the other node's Hello.
    pub(super) theirs: Option<Member>,
    /// Whether replication knows that the node is connected.
    pub(super) up: bool,
    /// Whether the two nodes need streams.
    pub(super) is_partner: bool,
    /// Since when they have had a stream without needing it.
    unused_since: Option<Millis>,
}

/// The state that ends with either stream.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// Whether a message was lost, so that the data thread must reset the streams.
    pub(super) is_broken: bool,
    /// The channel for the other node's messages.
    pub(super) dialled: Option<Attached>,
    /// Whether the last of them on the stream has been handled.
    pub(super) is_confirmed: bool,
    pub(super) redial_at: Millis,
    /// The channel for this node's messages.
    pub(super) accepted: Option<Attached>,
    pub(super) outlets: Outlets,
    /// When this node last acknowledged all records, and the size of those received since.
    pub(super) acked_at: Millis,
    pub(super) unacked_bytes: usize,
}

impl Session {
    pub(super) fn note_ack(&mut self) {
        (self.acked_at, self.unacked_bytes) = (now(), 0);
    }
}

impl Streams {
    /// Sends a message other than records.
    pub(super) fn send(&mut self, message: &Message<'_>) {
        let session = &mut self.session;
        let Some(sender) = self.ours.as_ref().filter(|_| !session.is_broken) else { return };
        session.is_broken = match &session.accepted {
            Some(Attached { channel, .. }) => {
                channel.queued_bytes() > PEER_QUEUE_BYTES_MAX
                    || channel.send(&[&message.to_bytes()]).is_err()
            }
            // An acknowledgement must not break the stream while a large value is being sent.
            None => sender.try_send_beside(message.to_bytes().into()).is_err(),
        };
        if let Message::Ack(_) = message {
            session.note_ack();
        }
    }
}

/// The streams with all nodes.
#[derive(Debug, Default)]
pub(super) struct AllStreams(pub(super) BTreeMap<NodeId, Streams>);

impl AllStreams {
    /// The streams with one node.
    pub(super) fn of(&mut self, node: NodeId) -> &mut Streams {
        self.0.entry(node).or_default()
    }

    /// A node whose streams must be reset.
    pub(super) fn broken(&self) -> Option<NodeId> {
        self.0.iter().find(|(_, streams)| streams.session.is_broken).map(|(node, _)| *node)
    }

    pub(super) fn set_partners(&mut self, partners: &BTreeSet<NodeId>) {
        self.0.values_mut().for_each(|streams| streams.is_partner = false);
        partners.iter().for_each(|node| self.of(*node).is_partner = true);
    }

    /// The former partners whose streams should be closed now.
    pub(super) fn unused(&mut self, now: Millis) -> Vec<NodeId> {
        let expired = self.0.iter_mut().filter_map(|(node, it)| {
            let is_unused = !it.is_partner && (it.ours.is_some() || it.theirs.is_some());
            it.unused_since = is_unused.then(|| it.unused_since.unwrap_or(now));
            (now.since(it.unused_since?) >= UNUSED_LINK_MS).then_some(*node)
        });
        expired.collect()
    }

    /// Closes both streams, and returns whether the node counted as connected.
    pub(super) fn reset(&mut self, node: NodeId) -> bool {
        let streams = self.of(node);
        streams.number += 1;
        streams.session = Session::default();
        (streams.ours, streams.theirs, streams.opening) = (None, None, false);
        std::mem::take(&mut streams.up)
    }

    /// Closes this node's stream if it is open, and returns whether the other node counted as
    /// connected.
    pub(super) fn lose_ours(&mut self, node: NodeId) -> bool {
        let streams = self.of(node);
        streams.session = Session::default();
        streams.ours.take().is_some() && std::mem::take(&mut streams.up)
    }

    /// Whether something that began at `number` is still valid.
    pub(super) fn is_current(&self, node: NodeId, number: u64) -> bool {
        self.0.get(&node).is_some_and(|streams| streams.number == number)
    }
}

/// The frame of a message with records, which are handled separately.
pub(super) fn records_of(body: &Bytes) -> Option<Bytes> {
    match Message::decode(body) {
        Ok(Message::Append(_)) => Some(body.slice(HEAD_BYTES..)),
        _ => None,
    }
}

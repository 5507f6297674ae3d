//! The ordered streams between this node and others, one in each direction. A node counts as
//! connected while both exist. Interprets only the first message.

use crate::limits::scale::UNUSED_LINK_MS;
use crate::peer::Sender;
use bytes::Bytes;
use cluster::message::{HEAD_BYTES, Message};
use cluster::node::{Member, NodeId};
use cluster::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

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
    pub(super) ours: Option<Sender>,
    /// Bytes that were waiting in this node's stream after records were last sent.
    pub(super) queued_bytes: usize,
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

/// The streams with all nodes.
#[derive(Debug, Default)]
pub(super) struct AllStreams(pub(super) BTreeMap<NodeId, Streams>);

impl AllStreams {
    /// The streams with one node.
    pub(super) fn of(&mut self, node: NodeId) -> &mut Streams {
        self.0.entry(node).or_default()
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
        (streams.ours, streams.theirs, streams.opening) = (None, None, false);
        std::mem::take(&mut streams.up)
    }

    /// Closes this node's stream if it is open, and returns whether the other node counted as
    /// connected.
    pub(super) fn lose_ours(&mut self, node: NodeId) -> bool {
        let streams = self.of(node);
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

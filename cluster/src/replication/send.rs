//! Selects the records that each flow sends next, and rewinds flows that change their stream.

use super::led::LinkState;
use super::{APPEND_BYTES, Flows, Piece, Replication};
use crate::message::{APPEND_HEAD, STREAM_SALT};
use crate::node::NodeId;
use crate::record::select::{OpenSelection, Selection};
use crate::record::{Header, Seq};
use crate::slot::Group;
use crate::time::Millis;

/// A message ends within a piece once it has this size, since a piece may hold many large values.
const APPEND_BYTES_MAX: usize = 4 * 1024 * 1024;

impl<P: Piece> Replication<P> {
    /// The flows that may have unsent records for the node.
    pub fn unsent(&self, to: NodeId) -> Flows {
        self.peers.get(&to).map_or(Flows::default(), |peer| peer.cursors.unsent)
    }

    /// Appends the node's next records to `out` as an encoded [`crate::message::Message::Append`],
    /// and returns whether there were any. Large values are shared with the piece; everything else
    /// is copied once.
    pub fn next_append(&mut self, to: NodeId, out: &mut Selection<P::Value>) -> bool {
        self.select(to, Flows::ALL, out).map(|open| out.finish(open, STREAM_SALT)).is_some()
    }

    /// Like [`Replication::next_append`], for some flows. The caller finishes the frame with
    /// [`STREAM_SALT`], because the checksum of a large value takes too long for a shared lock.
    pub fn select(
        &mut self,
        to: NodeId,
        flows: Flows,
        out: &mut Selection<P::Value>,
    ) -> Option<OpenSelection> {
        let peer = self.peers.get_mut(&to).filter(|peer| peer.up.is_some())?;
        let mut next = self.backlog.next_of(flows, peer.cursors.first(flows)?);
        let (begin, begin_len) = (out.bytes.len(), out.len());
        out.bytes.extend_from_slice(&APPEND_HEAD);
        let (mut open, mut records) = (out.begin(), 0);
        'pieces: while let Some((number, piece)) = next
            && out.len() - begin_len < APPEND_BYTES
        {
            let wants = |group: Group, seq: Seq| {
                let state = &peer.links[usize::from(group.number())].state;
                matches!(*state, LinkState::Streaming { sent, .. } if sent < seq)
            };
            let has_news = piece.marks().iter().any(|mark| wants(mark.group, mark.last));
            let mut wanted = |header: &Header| {
                let link = &mut peer.links[usize::from(header.group.number())];
                let LinkState::Streaming { sent, .. } = &mut link.state else { return false };
                let is_new = header.seq > *sent
                    && flows.contains(header.group)
                    && self.led.get(header.group).is_some_and(|led| led.has_record(header));
                if is_new {
                    *sent = header.seq;
                }
                is_new
            };
            for parts in piece.frames_of(flows).take_while(|_| has_news) {
                if out.len() - begin_len >= APPEND_BYTES_MAX {
                    break 'pieces;
                }
                // If records do not fit, the replica notices the gap and requests them.
                records += out.take(&mut open, &parts, &mut wanted).unwrap_or(0);
            }
            next = self.backlog.next_of(flows, number + 1);
        }
        peer.cursors.advance(flows, next.map(|(number, _)| number));
        if records == 0 {
            out.bytes.truncate(begin);
            return None;
        }
        peer.sent_bytes += (out.len() - begin_len) as u64;
        Some(open)
    }

    /// Whether [`Replication::rewind`] would cause no resync.
    pub fn can_rewind(&self, to: NodeId) -> bool {
        let links = self.peers.get(&to).into_iter().flat_map(|peer| &peer.links);
        Group::with_pinned().zip(links).all(|(group, link)| {
            link.state.first_in_flight().is_none_or(|seq| self.backlog.find(group, seq).is_some())
        })
    }

    /// Sends the unacknowledged records of these flows again, because they continue on another
    /// stream. That stream then has no gap, whether or not the old one still delivers anything.
    pub fn rewind(&mut self, to: NodeId, flows: Flows, now: Millis) {
        let Some(peer) = self.peers.get_mut(&to) else {
            return;
        };
        let links = Group::with_pinned().zip(&mut peer.links);
        for (group, link) in links.filter(|(group, _)| flows.contains(*group)) {
            let Some(first) = link.state.first_in_flight() else { continue };
            if let Some(piece) = self.backlog.find(group, first)
                && let LinkState::Streaming { sent, acked, .. } = &mut link.state
            {
                link.rewound_from = link.rewound_from.max(std::mem::replace(sent, *acked));
                peer.cursors.include(group, piece);
            } else {
                link.queue_again(now);
                peer.queued.insert(group);
            }
        }
    }
}

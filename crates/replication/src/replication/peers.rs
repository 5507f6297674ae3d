//! The connections with other nodes. Each consists of two ordered streams, one in each direction,
//! and a node counts as connected while both exist.

use super::driver::{Driver, Task};
use super::{Host, Link, State};
use crate::limits::{ACK_BYTES, ACK_DELAY_MS_MAX, UNUSED_STREAMS_MS};
use crate::logging::log;
use bytes::Bytes;
use cluster::message::{Hello, Message, Plane};
use cluster::node::{Member, NodeId};
use cluster::replication::Input;
use cluster::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The connection with one node.
#[derive(Debug, Default)]
pub struct Peer<L> {
    /// Number of resets. Anything that belongs to an earlier number is invalid.
    pub(super) number: u64,
    /// This node's stream and its channels. It is replaced when either stream ends.
    pub link: L,
    /// Whether a message was lost, so that the driver must reset the connection.
    pub is_broken: bool,
    /// When this node last acknowledged all records, and the size of those received since.
    pub(super) acked_at: Millis,
    pub(super) unacked_bytes: usize,
    /// Whether this node's stream is being opened.
    is_opening: bool,
    /// Content of the other node's Hello.
    theirs: Option<Member>,
    /// Whether the state machine knows that the node is connected.
    pub is_up: bool,
    /// Whether the two nodes need a connection.
    is_partner: bool,
    /// Since when they have had a stream without needing it.
    unused_since: Option<Millis>,
}

impl<L: Link> Peer<L> {
    /// Sends a message other than records.
    pub fn send(&mut self, message: &Message<'_>, now: Millis) {
        if self.is_broken || !self.link.is_open() {
            return;
        }
        self.is_broken = !self.link.send(message);
        if let Message::Ack(_) = message {
            self.note_ack(now);
        }
    }

    /// Closes this node's stream, and returns whether it was open.
    fn close_link(&mut self) -> bool {
        (self.is_broken, self.acked_at, self.unacked_bytes) = Default::default();
        std::mem::take(&mut self.link).is_open()
    }
}

impl<L> Peer<L> {
    /// Milliseconds until the received records must be acknowledged, if there are any.
    pub(super) fn ack_due_in(&self, now: Millis) -> Option<u64> {
        match self.unacked_bytes {
            0 => None,
            ACK_BYTES.. => Some(0),
            _ => Some(ACK_DELAY_MS_MAX.saturating_sub(now.since(self.acked_at))),
        }
    }

    pub(super) fn note_ack(&mut self, now: Millis) {
        (self.acked_at, self.unacked_bytes) = (now, 0);
    }
}

/// The connections with all nodes.
#[derive(Debug, Default)]
pub struct Peers<L>(pub BTreeMap<NodeId, Peer<L>>);

impl<L: Link> Peers<L> {
    /// The connection with one node.
    pub fn of(&mut self, node: NodeId) -> &mut Peer<L> {
        self.0.entry(node).or_default()
    }

    /// A node whose connection must be reset.
    pub(super) fn broken(&self) -> Option<NodeId> {
        self.0.iter().find(|(_, peer)| peer.is_broken).map(|(node, _)| *node)
    }

    pub(super) fn set_partners(&mut self, partners: &BTreeSet<NodeId>) {
        self.0.values_mut().for_each(|peer| peer.is_partner = false);
        partners.iter().for_each(|node| self.of(*node).is_partner = true);
    }

    /// The former partners whose streams should be closed now.
    pub(super) fn unused(&mut self, now: Millis) -> Vec<NodeId> {
        let expired = self.0.iter_mut().filter_map(|(node, it)| {
            let is_unused = !it.is_partner && (it.link.is_open() || it.theirs.is_some());
            it.unused_since = is_unused.then(|| it.unused_since.unwrap_or(now));
            (now.since(it.unused_since?) >= UNUSED_STREAMS_MS).then_some(*node)
        });
        expired.collect()
    }
}

impl<H: Host> Driver<H> {
    /// Whether the connection that had this number still exists.
    pub fn is_current(&self, node: NodeId, number: u64) -> bool {
        self.shared().state.lock().peers.0.get(&node).is_some_and(|peer| peer.number == number)
    }

    /// Requests the streams that are missing.
    pub(super) fn open_streams(&mut self) {
        let (Some(world), mut state) = (&self.world, self.host.lock()) else { return };
        for (&node, config) in &world.state.nodes {
            if node == world.me.node || !config.is_member() || config.addresses.data.is_empty() {
                continue;
            }
            let peer = state.peers.of(node);
            if peer.is_partner && !peer.link.is_open() && !peer.is_opening {
                peer.is_opening = true;
                self.tasks.push_back(Task::Open(node, peer.number));
            }
        }
    }

    /// Ends a [`Task::Open`]. If the stream is still wanted, `open` sends the given first message
    /// on it and returns the link, or `None` after a failure.
    pub fn opened(
        &mut self,
        node: NodeId,
        number: u64,
        open: impl FnOnce(Bytes) -> Option<H::Link>,
    ) {
        if !self.is_current(node, number) {
            return;
        }
        self.host.lock().peers.of(node).is_opening = false;
        let Some(link) = self.hello().and_then(open) else { return };
        self.host.lock().peers.of(node).link = link;
        self.greet(node);
        self.pump();
    }

    /// Handles the first message of another node's stream, and returns the number of the
    /// connection unless it refuses the stream.
    pub fn accept(&mut self, from: NodeId, first: &[u8]) -> Option<u64> {
        let Ok(Message::Hello(hello)) = Message::decode(first) else { return None };
        // A node that has not joined yet accepts any cluster.
        let is_ours = self.world.as_ref().is_none_or(|world| world.state.cluster == hello.cluster);
        if hello.from.node != from || hello.plane != Plane::Data || !is_ours {
            log!(WARN, node = from.number(), "rejected a stream from another cluster or plane");
            return None;
        }
        let is_second = self.host.lock().peers.of(from).theirs.is_some();
        if is_second {
            // The previous stream is dead, even if this was not noticed yet, and so is this node's.
            self.reset(from);
        }
        self.host.lock().peers.of(from).theirs = Some(hello.from);
        let number = self.host.lock().peers.of(from).number;
        self.greet(from);
        self.open_streams();
        self.pump();
        Some(number)
    }

    /// Drops the streams to and from a node, so that they are opened again.
    pub fn reset(&mut self, node: NodeId) {
        let mut state = self.host.lock();
        let peer = state.peers.of(node);
        peer.close_link();
        (peer.number, peer.theirs, peer.is_opening) = (peer.number + 1, None, false);
        let (was_up, is_partner) = (std::mem::take(&mut peer.is_up), peer.is_partner);
        drop(state);
        self.forget_peer(node, was_up);
        // The streams of former partners end normally, while forwarded commands use the connection.
        if is_partner {
            self.tasks.push_back(Task::Disconnect(node));
        }
        self.pump();
    }

    /// The connection to a node is lost, and with it this node's stream. The other node's stream
    /// may already be a new one, so it stays; otherwise it ends by itself.
    pub fn disconnected(&mut self, node: NodeId) {
        let mut state = self.host.lock();
        let peer = state.peers.of(node);
        let was_up = peer.close_link() && std::mem::take(&mut peer.is_up);
        drop(state);
        self.forget_peer(node, was_up);
        self.pump();
    }

    /// Drops all unfinished work with a node.
    fn forget_peer(&mut self, node: NodeId, was_up: bool) {
        if was_up {
            self.handle(Input::PeerDown(node));
            self.shared().followers.forget(node);
            if !self.leaving {
                // It may be back soon.
                self.shared().followers.set_ends(node, false);
            }
            self.staging.forget_from(node);
        }
        self.fail_resyncs(|to, _| to == node);
    }

    fn hello(&self) -> Option<Bytes> {
        let world = self.world.as_ref()?;
        let hello = Hello {
            cluster: world.state.cluster,
            from: world.me,
            protocol: world.state.nodes.get(&world.me.node)?.protocol,
            plane: Plane::Data,
        };
        Some(Message::Hello(hello).to_bytes().into())
    }

    /// Reports a node to the state machine when both of its streams exist.
    fn greet(&mut self, node: NodeId) {
        let mut state = self.host.lock();
        let State { core: Some(core), peers, .. } = &mut *state else { return };
        let peer = peers.of(node);
        let Some(member) = peer.theirs.filter(|_| !peer.is_up && peer.link.is_open()) else {
            return;
        };
        peer.is_up = true;
        peer.link.start_records();
        core.handle(Input::PeerUp(member), self.host.now());
        drop(state);
        // In a large cluster, a node that is shutting down can still become a partner.
        if self.world.as_ref().is_none_or(|world| !world.state.is_large()) {
            self.shared().followers.set_ends(node, false);
        }
        log!(DEBUG, node = node.number(), "replication stream established");
    }
}

#[cfg(test)]
mod tests {
    use super::{ACK_BYTES, ACK_DELAY_MS_MAX, Millis, Peer};

    #[test]
    fn records_are_acknowledged_at_once_after_a_pause_or_if_they_are_many() {
        let due_in = |unacked_bytes, ms| {
            Peer::<()> { unacked_bytes, ..Peer::default() }.ack_due_in(Millis(ms))
        };
        assert_eq!([due_in(1, ACK_DELAY_MS_MAX), due_in(ACK_BYTES, 1)], [Some(0); 2]);
        assert_eq!([due_in(1, 5), due_in(0, 500)], [Some(ACK_DELAY_MS_MAX - 5), None]);
    }
}

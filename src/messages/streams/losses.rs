//! Detects that published messages may not have reached a node. Publishing itself keeps no
//! account: each node remembers only its last loss for each other node, and those that number
//! channels ask for it.

use std::collections::BTreeMap;

/// The last time that a node may have dropped messages for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Differs from that of every other loss, also of an earlier process.
    pub id: u64,
    /// Milliseconds since then.
    pub age: u64,
}

/// The losses of this node as a publisher.
#[derive(Debug)]
pub(super) struct Outbound {
    /// The nodes to which it sends messages, with the ID and time of their last loss.
    receivers: BTreeMap<u64, (u64, u64)>,
    last_id: u64,
}

impl Outbound {
    pub(super) fn new(random: u64) -> Outbound {
        Outbound { receivers: BTreeMap::new(), last_id: random >> 1 }
    }

    /// Sets the nodes to which messages are sent. A new one has missed all messages so far.
    pub(super) fn set_receivers(&mut self, nodes: &[u64], now: u64) {
        self.receivers.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.last_id += 1;
            self.receivers.entry(*node).or_insert((self.last_id, now));
        }
    }

    pub(super) fn record(&mut self, node: u64, now: u64) {
        self.last_id += 1;
        self.receivers.entry(node).and_modify(|loss| *loss = (self.last_id, now));
    }

    /// The last loss for a node; `None` while it is sent nothing.
    pub(super) fn last(&self, node: u64, now: u64) -> Option<Loss> {
        self.receivers.get(&node).map(|(id, at)| Loss { id: *id, age: now.saturating_sub(*at) })
    }
}

/// What this node knows of the losses of the others. Its methods return the latest time at which
/// messages may have been lost, if that is news.
#[derive(Debug, Default)]
pub(super) struct Inbound {
    publishers: BTreeMap<u64, Publisher>,
}

#[derive(Debug, Default)]
struct Publisher {
    last_id: Option<u64>,
    is_silent: bool,
}

impl Inbound {
    /// Sets the other members of the cluster. One that has left cannot report its last losses.
    pub(super) fn set_members(&mut self, nodes: &[u64], now: u64) -> Option<u64> {
        let has_left = self.publishers.keys().any(|node| !nodes.contains(node));
        self.publishers.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.publishers.entry(*node).or_default();
        }
        has_left.then_some(now)
    }

    /// Takes a node's report, or `None` if it cannot be reached or sends nothing to this one. That
    /// counts once when it begins, and again at its end if the node has dropped anything.
    pub(super) fn report(&mut self, node: u64, loss: Option<Loss>, now: u64) -> Option<u64> {
        let publisher = self.publishers.entry(node).or_default();
        let was_silent = std::mem::replace(&mut publisher.is_silent, loss.is_none());
        let Some(loss) = loss else { return (!was_silent).then_some(now) };
        let is_new = publisher.last_id.replace(loss.id) != Some(loss.id);
        // Both clocks were rounded down. A loss before this node's start affects none of its logs.
        (now + 1).checked_sub(loss.age).filter(|_| is_new)
    }
}

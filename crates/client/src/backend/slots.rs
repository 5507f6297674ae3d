//! Which node serves a key. No I/O.

use super::Value;
use super::node::{Node, NodeKind};
use super::transport::host_of;
use std::ops::RangeInclusive;
use std::sync::Arc;

pub(super) const SLOTS: usize = 16_384;

pub(super) struct SlotMap {
    /// The nodes of the URL come first.
    pub(super) nodes: Vec<Arc<Node>>,
    seeds: usize,
    /// The node of each slot; empty without a cluster.
    owners: Vec<Option<Arc<Node>>>,
    /// The node for everything else.
    pub(super) default: Arc<Node>,
}

/// Consecutive slots, with the addresses of their nodes.
pub(super) struct SlotRange {
    pub(super) slots: RangeInclusive<usize>,
    pub(super) primary: String,
    pub(super) replicas: Vec<String>,
}

pub(super) fn slot_of(key: &[u8]) -> usize {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        Some(&rest[..rest.iter().position(|byte| *byte == b'}').filter(|len| *len > 0)?])
    });
    usize::from(crc16::State::<crc16::XMODEM>::calculate(tag.unwrap_or(key))) % SLOTS
}

/// An empty host stands for that of the node which has replied.
fn address(host: &str, port: impl std::fmt::Display, from: &Node) -> String {
    match host {
        "" | "?" => format!("{}:{port}", host_of(&from.address)),
        _ if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    }
}

/// The address in a reply that begins with a host and a port.
pub(super) fn address_of(reply: &[Value], from: &Node) -> Option<String> {
    let [host, port, ..] = reply else { return None };
    Some(address(host.as_str().unwrap_or_default(), port.as_i64()?, from))
}

/// The ranges in a reply to CLUSTER SLOTS.
pub(super) fn parse_ranges(reply: &Value, from: &Node) -> Vec<SlotRange> {
    let parse = |range: &Value| {
        let [first, last, primary, replicas @ ..] = range.elements() else { return None };
        Some(SlotRange {
            slots: first.as_i64()? as usize..=last.as_i64()? as usize,
            primary: address_of(primary.elements(), from)?,
            replicas: replicas.iter().filter_map(|it| address_of(it.elements(), from)).collect(),
        })
    };
    reply.elements().iter().filter_map(parse).collect()
}

/// The slot and the address in a MOVED or ASK error.
pub(super) fn parse_redirect(error: &str, from: &Node) -> Option<(usize, String)> {
    let (slot, target) =
        error.strip_prefix("MOVED ").or(error.strip_prefix("ASK "))?.split_once(' ')?;
    let (host, port) = target.rsplit_once(':')?;
    Some((slot.parse().ok().filter(|slot| *slot < SLOTS)?, address(host, port, from)))
}

impl SlotMap {
    /// There is at least one seed.
    pub(super) fn new(seeds: &[String], kind: NodeKind) -> SlotMap {
        let nodes: Vec<_> = seeds.iter().map(|address| Node::new(address, kind)).collect();
        SlotMap { default: nodes[0].clone(), seeds: nodes.len(), nodes, owners: Vec::new() }
    }

    pub(super) fn node_for(&self, key: Option<&[u8]>) -> Arc<Node> {
        let key = key.filter(|_| !self.owners.is_empty());
        key.and_then(|key| self.owners[slot_of(key)].as_ref()).unwrap_or(&self.default).clone()
    }

    pub(super) fn node_at(&mut self, address: &str) -> Arc<Node> {
        let known = self.nodes.iter().find(|node| node.address == address).cloned();
        known.unwrap_or_else(|| {
            let node = Node::new(address, NodeKind::Data);
            self.nodes.push(node.clone());
            node
        })
    }

    /// Makes a node of the URL the first to be tried.
    pub(super) fn prefer_seed(&mut self, seed: &Arc<Node>) {
        self.nodes[..self.seeds].sort_by_key(|node| !Arc::ptr_eq(node, seed));
    }

    /// Returns whether this may be a failover: an old owner is failing, or has no slots left.
    pub(super) fn assign(&mut self, slots: RangeInclusive<usize>, node: &Arc<Node>) -> bool {
        self.owners.resize(SLOTS, None);
        let owners = self.owners.get_mut(slots).unwrap_or_default().iter_mut();
        let mut old: Vec<_> = owners.filter_map(|owner| owner.replace(node.clone())).collect();
        old.dedup_by(|a, b| Arc::ptr_eq(a, b));
        old.iter().any(|old| !Arc::ptr_eq(old, node) && (old.is_failing() || !self.has_slots(old)))
    }

    fn has_slots(&self, node: &Arc<Node>) -> bool {
        self.owners.iter().flatten().any(|owner| Arc::ptr_eq(node, owner))
    }

    /// Applies the reply to CLUSTER SLOTS, with the result of [`SlotMap::assign`].
    pub(super) fn update(&mut self, ranges: &[SlotRange]) -> bool {
        let mut has_failed_over = false;
        for range in ranges {
            let node = self.node_at(&range.primary);
            has_failed_over |= self.assign(range.slots.clone(), &node);
        }
        has_failed_over
    }

    /// Leaves the slots of failing nodes to the default node, whose redirects then repair the map.
    pub(super) fn forget_failing(&mut self) {
        self.owners.iter_mut().for_each(|owner| drop(owner.take_if(|node| node.is_failing())));
    }

    /// Drops the discovered nodes that have neither slots nor requests.
    pub(super) fn prune(&mut self) {
        self.nodes.extract_if(self.seeds.., |node| Arc::strong_count(node) == 1).for_each(drop);
    }

    /// The addresses that a scan has to visit.
    pub(super) fn primaries(&self) -> Vec<String> {
        let has_slots = |node: &&Arc<Node>| match self.owners.is_empty() {
            true => Arc::ptr_eq(node, &self.default),
            false => self.has_slots(node),
        };
        self.nodes.iter().filter(has_slots).map(|node| node.address.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Node, NodeKind, parse_redirect, slot_of};

    #[test]
    fn slots_and_redirects_are_those_of_redis() {
        assert_eq!([slot_of(b"foo"), slot_of(b"a{foo}{b}")], [12182; 2]);
        assert_ne!(slot_of(b"{}{foo}"), 12182);
        let parse = |error| parse_redirect(error, &Node::new("here:1", NodeKind::Data));
        assert_eq!(parse("MOVED 3 :2"), Some((3, "here:2".into())));
        assert_eq!(parse("ASK 3 ::1:2"), Some((3, "[::1]:2".into())));
        assert_eq!(parse("MOVED 16384 a:2"), None);
    }
}

//! Buffers the parts of incoming resyncs. They stay here until the resync is complete, because this
//! node's old data may be the last replica if the sender dies. Without old data they only pass
//! through.

use bytes::Bytes;
use cluster::node::NodeId;
use cluster::slot::Group;
use std::collections::{BTreeMap, VecDeque};

/// Resyncs that are still arriving.
#[derive(Debug, Default)]
pub(super) struct Staging(BTreeMap<Group, Staged>);

#[derive(Debug)]
struct Staged {
    from: NodeId,
    id: u64,
    parts: VecDeque<Bytes>,
    bytes: u64,
    /// Whether the group has been emptied, so that parts are applied as they arrive.
    is_direct: bool,
}

impl Staging {
    /// Begins a resync, which replaces an earlier one of the same group.
    pub(super) fn begin(&mut self, group: Group, from: NodeId, id: u64) {
        let staged = Staged { from, id, parts: VecDeque::new(), bytes: 0, is_direct: false };
        self.0.insert(group, staged);
    }

    /// Adds a part. Returns the size of all parts so far, unless they are applied directly.
    pub(super) fn put(&mut self, group: Group, part: Bytes) -> Option<u64> {
        let staged = self.0.get_mut(&group)?;
        staged.bytes += part.len() as u64;
        staged.parts.push_back(part);
        (!staged.is_direct).then_some(staged.bytes)
    }

    /// The size of the parts of all resyncs.
    pub(super) fn bytes(&self) -> u64 {
        self.0.values().map(|staged| staged.bytes).sum()
    }

    /// Notes that the group's old data is gone.
    pub(super) fn set_direct(&mut self, group: Group) {
        self.0.entry(group).and_modify(|staged| staged.is_direct = true);
    }

    /// Takes the next part that is to be applied now.
    pub(super) fn next_direct(&mut self, group: Group) -> Option<Bytes> {
        let staged = self.0.get_mut(&group).filter(|staged| staged.is_direct)?;
        staged.parts.pop_front().inspect(|part| staged.bytes -= part.len() as u64)
    }

    /// Ends a complete resync and returns its parts; `None` if they were applied directly.
    pub(super) fn take(&mut self, group: Group) -> Option<VecDeque<Bytes>> {
        self.0.remove(&group).filter(|staged| !staged.is_direct).map(|staged| staged.parts)
    }

    /// Whether this resync has begun and was not cancelled.
    pub(super) fn has(&self, group: Group, from: NodeId, id: u64) -> bool {
        self.0.get(&group).is_some_and(|staged| (staged.from, staged.id) == (from, id))
    }

    /// Drops the received parts for the group.
    pub(super) fn forget(&mut self, group: Group) {
        self.0.remove(&group);
    }

    /// Cancels this resync.
    pub(super) fn end(&mut self, group: Group, from: NodeId, id: u64) {
        if self.has(group, from, id) {
            self.forget(group);
        }
    }

    /// Cancels all resyncs from the node.
    pub(super) fn forget_from(&mut self, node: NodeId) {
        self.0.retain(|_, staged| staged.from != node);
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Group, NodeId, Staging};

    #[test]
    fn parts_are_held_until_the_end_or_until_the_old_data_is_gone() {
        let mut staging = Staging::default();
        let [first, second] = [1, 2].map(|number| Group::new(number).expect("a group"));
        let (node, part) = (NodeId::new(1).expect("not 0"), Bytes::from_static(b"12345"));
        for group in [first, second] {
            staging.begin(group, node, 7);
            assert_eq!(staging.put(group, part.clone()), Some(5));
            assert_eq!(staging.next_direct(group), None);
        }
        staging.end(first, node, 8);
        assert_eq!(staging.bytes(), 10, "that was another resync");
        staging.set_direct(second);
        assert_eq!(staging.put(second, Bytes::new()), None);
        assert_eq!(staging.next_direct(second), Some(part.clone()));
        assert_eq!((staging.bytes(), staging.take(second)), (5, None));
        assert_eq!(staging.take(first), Some([part].into()));
    }
}

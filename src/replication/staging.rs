//! Buffers incoming resyncs until they are complete, because this node's old data may be the last
//! replica if the sender dies. Resyncs for which there is no memory are applied directly. Knows no
//! engine.

use bytes::Bytes;
use cluster::node::NodeId;
use cluster::slot::Group;
use std::collections::BTreeMap;

/// Resyncs that are still arriving.
#[derive(Debug)]
pub(super) struct Staging {
    coming: BTreeMap<Group, Coming>,
    bytes: u64,
    bytes_max: u64,
}

#[derive(Debug)]
struct Coming {
    from: NodeId,
    id: u64,
    /// The received parts; `None` if there was no memory for them.
    parts: Option<Vec<Bytes>>,
}

/// How to handle a part.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// The part was buffered.
    Kept,
    /// Apply it now, like the parts before it.
    Passed,
    /// There is no memory: apply these parts now, replacing the old data of the group.
    Over(Vec<Bytes>),
}

impl Staging {
    /// Creates the state with this limit in bytes.
    pub(super) fn new(bytes_max: u64) -> Staging {
        Staging { coming: BTreeMap::new(), bytes: 0, bytes_max }
    }

    /// Begins a resync, which replaces an earlier one of the same group. It is buffered until
    /// complete, unless there is no old data to preserve; then its parts are applied directly.
    pub(super) fn begin(&mut self, group: Group, from: NodeId, id: u64, apart: bool) {
        self.forget(group);
        self.coming.insert(group, Coming { from, id, parts: apart.then(Vec::new) });
    }

    /// Adds a part.
    pub(super) fn put(&mut self, group: Group, part: Bytes) -> Part {
        let Some(coming) = self.coming.get_mut(&group) else { return Part::Over(vec![part]) };
        let Some(parts) = &mut coming.parts else { return Part::Passed };
        let bytes = part.len() as u64;
        parts.push(part);
        self.bytes += bytes;
        if self.bytes <= self.bytes_max {
            return Part::Kept;
        }
        let parts = coming.parts.take().unwrap_or_default();
        self.bytes -= size(&parts);
        Part::Over(parts)
    }

    /// Ends a complete resync and returns its parts; `None` if they were applied directly.
    pub(super) fn take(&mut self, group: Group, id: u64) -> Option<Vec<Bytes>> {
        let coming = self.coming.remove(&group)?;
        let parts = coming.parts?;
        self.bytes -= size(&parts);
        (coming.id == id).then_some(parts)
    }

    /// Drops the received parts for the group.
    pub(super) fn forget(&mut self, group: Group) {
        if let Some(parts) = self.coming.remove(&group).and_then(|coming| coming.parts) {
            self.bytes -= size(&parts);
        }
    }

    /// Cancels this resync.
    pub(super) fn end(&mut self, group: Group, from: NodeId, id: u64) {
        if self.coming.get(&group).is_some_and(|coming| (coming.from, coming.id) == (from, id)) {
            self.forget(group);
        }
    }

    /// Cancels all resyncs from the node.
    pub(super) fn forget_from(&mut self, node: NodeId) {
        let of_node = self.coming.iter().filter(|(_, coming)| coming.from == node);
        let groups: Vec<Group> = of_node.map(|(group, _)| *group).collect();
        groups.into_iter().for_each(|group| self.forget(group));
    }
}

fn size(parts: &[Bytes]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::{Part, Staging};
    use bytes::Bytes;
    use cluster::node::NodeId;
    use cluster::slot::Group;

    #[test]
    fn what_there_is_room_for_is_kept_until_it_is_whole() {
        let mut staging = Staging::new(10);
        let group = |number| Group::new(number).expect("a group");
        let (one, two) = (NodeId::new(1).expect("not 0"), NodeId::new(2).expect("not 0"));
        let part = |text: &'static str| Bytes::from_static(text.as_bytes());
        staging.begin(group(1), one, 7, true);
        staging.begin(group(2), two, 8, true);
        assert_eq!(staging.put(group(1), part("12345")), Part::Kept);
        assert_eq!(staging.put(group(2), part("1234")), Part::Kept);
        let over = Part::Over(vec![part("1234"), part("56")]);
        assert_eq!(staging.put(group(2), part("56")), over);
        assert_eq!(staging.put(group(2), part("7")), Part::Passed);
        assert_eq!(staging.take(group(2), 8), None);
        assert_eq!(staging.take(group(1), 7), Some(vec![part("12345")]));
        staging.begin(group(1), one, 9, true);
        assert_eq!(staging.put(group(1), part("1234567890")), Part::Kept);
        staging.end(group(1), one, 8);
        staging.end(group(1), two, 9);
        assert_eq!(staging.bytes, 10);
        staging.end(group(1), one, 9);
        assert_eq!(staging.bytes, 0);
        staging.begin(group(1), one, 9, true);
        assert_eq!(staging.put(group(1), part("1234567890")), Part::Kept);
        staging.forget_from(one);
        assert_eq!(staging.take(group(1), 9), None);
        staging.begin(group(3), two, 10, true);
        assert_eq!(staging.put(group(3), part("1234567890")), Part::Kept);
        staging.begin(group(4), two, 11, false);
        assert_eq!(staging.put(group(4), part("1")), Part::Passed);
    }
}

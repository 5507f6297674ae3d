//! Tracks how far the replicas of this node's groups are, and whether this node can take more
//! replicas itself. Replication writes it; anyone can read it. Decides nothing.

use super::unsent::UnsentRecords;
use crate::limits::LAG_LOOK_MS;
use cluster::control::{ControlState, Position};
use cluster::group_set::GroupSet;
use cluster::liveness::Impairments;
use cluster::node::NodeId;
use cluster::record::Seq;
use cluster::replication::{Lag, Shortage};
use cluster::slot::{GROUPS_WITH_PINNED, Group};
use cluster::time::Millis;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// What all other nodes have acknowledged.
#[derive(Debug, Default)]
pub struct Followers {
    nodes: RwLock<BTreeMap<NodeId, Acknowledged>>,
    lags: Mutex<Lags>,
    pub(super) unsent: Mutex<UnsentRecords>,
    /// When the oldest record was executed that no thread has tried to collect, or 0.
    oldest_record_ms: AtomicU64,
    /// Groups that were taken over, as far as this node has seen it happen, and when it did.
    taken: Mutex<BTreeMap<Group, u64>>,
    /// Nodes that end, by what they said themselves.
    ending: Mutex<BTreeSet<NodeId>>,
    /// The positions of complete resyncs that are still being applied.
    placing: Mutex<BTreeMap<Group, Position>>,
    impairments: Mutex<Impairments>,
    is_full: AtomicBool,
    shortage: Mutex<Option<Shortage>>,
}

/// The replication lag of the groups that this node leads.
#[derive(Clone, Debug, Default)]
pub struct Lags {
    /// Records of all groups that this node leads.
    pub records: u64,
    /// The nodes that are up.
    pub nodes: Vec<(NodeId, Lag)>,
}

/// For each group, the last acknowledged record plus one; 0 if unknown.
#[derive(Debug)]
struct Acknowledged(Box<[AtomicU64]>);

impl Followers {
    /// Number of nodes that have acknowledged a group up to this record.
    pub fn copies(&self, group: Group, seq: Seq) -> u32 {
        let has = |of: &&Acknowledged| of.0[index(group)].load(Ordering::Acquire) > seq.0;
        u32::try_from(self.nodes.read().values().filter(has).count()).unwrap_or(u32::MAX)
    }

    /// The last record of a group that a node has acknowledged, or 0.
    pub fn acknowledged(&self, node: NodeId, group: Group) -> Seq {
        let word =
            self.nodes.read().get(&node).map(|of| of.0[index(group)].load(Ordering::Acquire));
        Seq(word.unwrap_or(0).saturating_sub(1))
    }

    /// Whether any of these groups was taken over, not handed over, since this monotonic
    /// time. Writes that no replica had by then are lost.
    pub fn took(&self, groups: &GroupSet, since_nanos: u64) -> bool {
        let taken = self.taken.lock();
        taken.iter().any(|(group, at)| *at >= since_nanos && groups.contains(*group))
    }

    /// Records which groups were taken over between two states of the cluster, and returns whether
    /// there are any.
    pub fn note_takeovers(&self, before: &ControlState, now: &ControlState, nanos: u64) -> bool {
        let is_new = |group: &Group| now.group(*group).taken_over > before.group(*group).taken_over;
        let taken: Vec<Group> = now.changed_since(before).filter(is_new).collect();
        self.taken.lock().extend(taken.iter().map(|group| (*group, nanos)));
        !taken.is_empty()
    }

    /// The nodes that are shutting down, and so should not be given a replica.
    pub fn ending(&self) -> BTreeSet<NodeId> {
        self.ending.lock().clone()
    }

    /// A node says that it ends, or is back.
    pub fn set_ends(&self, node: NodeId, ends: bool) {
        let mut ending = self.ending.lock();
        if ends {
            ending.insert(node)
        } else {
            ending.remove(&node)
        };
    }

    /// Sets the nodes that must not be given groups because of a fault.
    pub fn set_impairments(&self, impairments: Impairments) {
        *self.impairments.lock() = impairments;
    }

    pub(super) fn impairments(&self) -> Impairments {
        self.impairments.lock().clone()
    }

    /// How far they are behind, as of a moment ago.
    pub fn lags(&self, now: Millis) -> Lags {
        let mut lags = self.lags.lock().clone();
        let since = self.oldest_record_ms.load(Ordering::Relaxed);
        let waited_ms = now.since(Millis(since));
        // A collector that is held up cannot report that itself.
        if since > 0 && waited_ms >= LAG_LOOK_MS {
            let streaming = lags.nodes.iter_mut().filter(|(_, lag)| lag.groups > 0);
            streaming.for_each(|(_, lag)| lag.add_uncollected(waited_ms));
        }
        lags
    }

    /// The age of the oldest record that some replica has not acknowledged, or 0.
    pub fn unreplicated_ms(&self, now: Millis) -> u64 {
        let unsent_ms = self.unsent.lock().age_ms(now);
        self.lags(now).nodes.iter().map(|(_, lag)| lag.ms).fold(unsent_ms, u64::max)
    }

    /// Notes that a command has left a record to collect.
    #[inline]
    pub fn note_record(&self, now: impl FnOnce() -> Millis) {
        if self.oldest_record_ms.load(Ordering::Relaxed) == 0 {
            self.oldest_record_ms.store(now().0, Ordering::Relaxed);
        }
    }

    /// The time of the first [`Followers::note_record`] since the last call.
    pub(super) fn take_oldest_record(&self) -> Option<Millis> {
        Some(self.oldest_record_ms.swap(0, Ordering::Relaxed)).filter(|ms| *ms > 0).map(Millis)
    }

    /// Whether this node has no memory for further replicas.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// The replicas that wait for memory on this node.
    pub fn shortage(&self) -> Option<Shortage> {
        *self.shortage.lock()
    }

    pub(super) fn set_memory(&self, is_full: bool, shortage: Option<Shortage>) {
        self.is_full.store(is_full, Ordering::Relaxed);
        *self.shortage.lock() = shortage;
    }

    /// The position of a group that this node has received completely, but is still applying.
    pub(super) fn placing(&self, group: Group) -> Option<Position> {
        self.placing.lock().get(&group).copied()
    }

    pub(super) fn set_placing(&self, group: Group, position: Option<Position>) {
        match position {
            Some(position) => self.placing.lock().insert(group, position),
            None => self.placing.lock().remove(&group),
        };
    }

    pub(super) fn set_lags(&self, lags: Lags) {
        *self.lags.lock() = lags;
    }

    /// A node has the group up to this record; `None` if unknown.
    pub(super) fn set(&self, node: NodeId, group: Group, seq: Option<Seq>) {
        let word = seq.map_or(0, |seq| seq.0.saturating_add(1));
        if let Some(of) = self.nodes.read().get(&node) {
            of.0[index(group)].store(word, Ordering::Release);
            return;
        }
        if word > 0 {
            let of = Acknowledged((0..GROUPS_WITH_PINNED).map(|_| AtomicU64::new(0)).collect());
            of.0[index(group)].store(word, Ordering::Release);
            self.nodes.write().insert(node, of);
        }
    }

    /// Removes everything known about a node.
    pub(super) fn forget(&self, node: NodeId) {
        self.nodes.write().remove(&node);
    }

    /// The nodes about which something is known.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.nodes.read().keys().copied().collect()
    }
}

fn index(group: Group) -> usize {
    usize::from(group.number())
}

#[cfg(test)]
mod tests {
    use super::Followers;
    use cluster::node::NodeId;
    use cluster::record::Seq;
    use cluster::slot::Group;

    #[test]
    fn copies_count_that_have_the_record() {
        let (followers, group) = (Followers::default(), Group::all().nth(7).expect("a group"));
        let node = |number| NodeId::new(number).expect("not 0");
        assert_eq!(followers.copies(group, Seq(0)), 0);
        followers.set(node(1), group, Some(Seq(0)));
        followers.set(node(2), group, Some(Seq(5)));
        assert_eq!(
            (0..7).map(|seq| followers.copies(group, Seq(seq))).collect::<Vec<_>>(),
            [2, 1, 1, 1, 1, 1, 0]
        );
        followers.set(node(2), group, None);
        assert_eq!(followers.copies(group, Seq(0)), 1);
        followers.forget(node(1));
        assert_eq!(followers.copies(group, Seq(0)), 0);
        assert_eq!(followers.nodes(), [node(2)]);
    }
}

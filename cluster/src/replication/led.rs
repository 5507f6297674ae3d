//! The state of the groups that a node leads, and the progress of their replicas. Decides nothing.

use super::commit::{Commit, Pending};
use super::planned::Fence;
use super::{PROPOSE_RETRY_MS, RESYNC_RETRY_MS_MAX, RESYNC_RETRY_MS_MIN};
use crate::control::Position;
use crate::node::{Member, NodeId};
use crate::record::{Epoch, Header, Seq};
use crate::slot::{GROUPS_WITH_PINNED, Group};
use crate::time::Millis;

/// The groups that this node leads, indexed by number: sending a record costs one lookup.
#[derive(Debug)]
pub(super) struct Leads(Box<[Option<Box<Led>>]>);

/// A group that this node leads.
#[derive(Debug, Default)]
pub(super) struct Led {
    pub(super) epoch: Epoch,
    pub(super) version: u64,
    /// The version of the control state in which this node saw that configuration.
    pub(super) state_version: u64,
    /// The position at which the epoch began; a replica that ends there needs no resync. `None` if
    /// it is not known exactly.
    pub(super) base: Option<Position>,
    /// The last record given to the backlog.
    pub(super) last: Seq,
    pub(super) in_sync: Vec<Member>,
    pub(super) learners: Vec<NodeId>,
    /// The desired primary.
    pub(super) wanted: Option<NodeId>,
    /// When a change of this version was proposed.
    pub(super) proposed: Option<Millis>,
    /// The learners for which `Expand` was proposed at this version.
    pub(super) expanding: Vec<NodeId>,
    pub(super) fence: Option<Fence>,
    pub(super) fence_not_before: Millis,
    /// Since when this node leads.
    pub(super) since: Millis,
    /// The epoch's first record. This and the fields below matter only in synchronous mode.
    pub(super) first: Seq,
    /// Nothing commits before this time, until which a deposed primary may still serve reads.
    pub(super) held_until: Millis,
    pub(super) commit: Commit,
    /// A record that was uncommitted at a tick, and the time of that tick.
    pub(super) awaited: Option<(Seq, Millis)>,
    pub(super) pending: Option<Pending>,
    /// The replicas that were sent the end of the previous epoch. Each gets one attempt.
    pub(super) catching_up: Vec<NodeId>,
}

/// The replication of one group to one replica.
#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    pub(super) state: LinkState,
    /// When the replica was last fully caught up or made progress.
    pub(super) well: Millis,
    pub(super) failures: u32,
    /// The last record that was sent on an earlier stream, and may still be acknowledged.
    pub(super) rewound_from: Seq,
    /// The last record of this epoch that the replica has reported as stored.
    pub(super) stored: Seq,
    /// The last record that the replica was told it need not keep.
    pub(super) replicated: Seq,
    /// Whether the replica must drop its data to receive a resync, and was not yet allowed to.
    pub(super) awaits_rebuild: bool,
    /// When the last resync began.
    pub(super) resync_began: Millis,
    /// The last record in that resync, once known, and until when writers wait for its receiver.
    pub(super) walked: Option<(Seq, Millis)>,
}

#[derive(Clone, Debug, Default)]
pub(super) enum LinkState {
    /// Nothing is sent, because the replica has not reported its position.
    #[default]
    Waiting,
    /// A resync is queued, and starts no earlier than this time.
    Queued(Millis),
    /// A resync is in progress.
    Resyncing { id: u64, sent: Option<(Position, Millis)> },
    /// Records are being streamed.
    Streaming {
        sent: Seq,
        acked: Seq,
        /// Once the replica acknowledges this record, it has caught up at least once.
        goal: Seq,
    },
}

impl Leads {
    pub(super) fn new() -> Leads {
        Leads((0..GROUPS_WITH_PINNED).map(|_| None).collect())
    }

    pub(super) fn get(&self, group: Group) -> Option<&Led> {
        self.0[usize::from(group.number())].as_deref()
    }

    pub(super) fn get_mut(&mut self, group: Group) -> Option<&mut Led> {
        self.0[usize::from(group.number())].as_deref_mut()
    }

    pub(super) fn insert(&mut self, group: Group, led: Led) {
        self.0[usize::from(group.number())] = Some(Box::new(led));
    }

    pub(super) fn remove(&mut self, group: Group) -> Option<Led> {
        self.0[usize::from(group.number())].take().map(|led| *led)
    }
}

impl Link {
    /// Whether the replica's position has been awaited for at least `ms`.
    pub(super) fn is_mute(&self, ms: u64, now: Millis) -> bool {
        matches!(self.state, LinkState::Waiting) && now.since(self.well) >= ms
    }

    /// Queues a resync after a failure, with exponential backoff.
    pub(super) fn queue_again(&mut self, now: Millis) {
        self.failures += 1;
        let wait_ms = RESYNC_RETRY_MS_MIN << self.failures.min(16);
        self.state = LinkState::Queued(now.after(wait_ms.min(RESYNC_RETRY_MS_MAX)));
    }
}

impl LinkState {
    /// The first record that was sent but not acknowledged.
    pub(super) fn first_in_flight(&self) -> Option<Seq> {
        let LinkState::Streaming { sent, acked, .. } = *self else { return None };
        (acked < sent).then(|| acked.next())
    }

    /// The last record that the replica has acknowledged, if it is streaming.
    pub(super) fn acked(&self) -> Option<Seq> {
        match self {
            LinkState::Streaming { acked, .. } => Some(*acked),
            LinkState::Waiting | LinkState::Queued(_) | LinkState::Resyncing { .. } => None,
        }
    }
}

impl Led {
    pub(super) fn position(&self) -> Position {
        let begun = self.base.filter(|base| base.seq >= self.last);
        begun.unwrap_or(Position { epoch: self.epoch, seq: self.last })
    }

    /// Whether a record of the backlog belongs to this epoch, or to the end of the previous one.
    #[inline]
    pub(super) fn has_record(&self, header: &Header) -> bool {
        let precedes = |base: Position| header.epoch == base.epoch && header.seq <= base.seq;
        header.epoch == self.epoch || self.base.is_some_and(precedes)
    }

    /// Whether a change was proposed so recently that it is still expected to take effect.
    pub(super) fn awaits_proposal(&self, now: Millis) -> bool {
        self.proposed.is_some_and(|at| now.since(at) < PROPOSE_RETRY_MS)
    }

    /// All nodes that hold the group.
    pub(super) fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.in_sync.iter().map(|member| member.node).chain(self.learners.iter().copied())
    }

    /// Whether the node is in the in-sync set.
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.in_sync.iter().any(|member| member.node == node)
    }

    pub(super) fn keeps(&self, node: NodeId) -> bool {
        self.holders().any(|holder| holder == node)
    }
}

//! The types that openraft is instantiated with, and short names for its own. Holds no behaviour.

use super::runtime::PatientRuntime;
use cluster::control::{ControlCommand, Outcome};
use cluster::topology::NodeId;
use serde::{Deserialize, Serialize};
use std::io::Cursor;

openraft::declare_raft_types!(
    /// Type configuration of the Raft group.
    pub(super) Group:
        D = ControlCommand,
        R = Answer,
        NodeId = u64,
        Node = MemberStore,
        Entry = openraft::Entry<Group>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = PatientRuntime,
);

/// The outcome of applying a log entry; `None` if the entry was not a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Answer(pub(super) Option<Outcome>);

/// A member of the Raft group: one store of a node. A node that lost its store must leave the group
/// and join again. It does not receive messages for the lost store, so that it cannot vote twice in
/// one term or forget what it acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberStore {
    /// ID of the store; see [`super::disk::StoredState::store`].
    pub(super) store: u64,
}

pub(super) type Raft = openraft::Raft<Group>;
pub(super) type Entry = openraft::Entry<Group>;
pub(super) type LogId = openraft::LogId<u64>;
pub(super) type Vote = openraft::Vote<u64>;
pub(super) type Membership = openraft::StoredMembership<u64, MemberStore>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<u64, MemberStore>;
pub(super) type Snapshot = openraft::Snapshot<Group>;
pub(super) type StorageError = openraft::StorageError<u64>;
pub(super) type Metrics = openraft::RaftMetrics<u64, MemberStore>;

/// The node with this ID from a topology; `None` for 0, which no node has.
pub(super) fn node(number: u64) -> Option<NodeId> {
    NodeId::new(number)
}

//! Requests and responses between control planes. Holds types only.

use super::types::{Group, MemberStore, Vote};
use cluster::control::majority::Generation;
use cluster::control::{ControlCommand, Outcome, TokenHash};
use cluster::node::{ClusterId, NodeId, Registration};
use cluster::record::{Epoch, Seq};
use cluster::slot::Group as SlotGroup;
use openraft::error::{InstallSnapshotError, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

/// Kind of a call, which precedes it on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// Traffic of openraft between two members: a [`RaftCall`].
    Raft = 1,
    /// A command to be proposed: a [`Proposal`].
    Propose = 2,
    /// A request for a node's identity and cluster: a [`Who`].
    Who = 3,
    /// A request to join: a [`Join`].
    Join = 4,
    /// A request for the log positions of complete replicas: an [`AskPositions`].
    Positions = 5,
    /// A request for a survivor's [`super::recovery::Inventory`].
    Inventory = 7,
    /// An operator's request, for the coordinator: a [`super::recovery::Recover`].
    Recover = 8,
    /// A [`super::fence::Standing`].
    Standing = 9,
    /// A request for the history of a node's cluster or, before that is formed, for its data.
    History = 10,
}

impl Kind {
    /// The kind with this number.
    pub(super) fn of(number: u8) -> Option<Kind> {
        let kinds = [
            Kind::Raft,
            Kind::Propose,
            Kind::Who,
            Kind::Join,
            Kind::Positions,
            Kind::Inventory,
            Kind::Recover,
            Kind::Standing,
            Kind::History,
        ];
        kinds.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// A message of openraft to one member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RaftCall {
    /// ID of the store it is meant for. Others must refuse it.
    pub(super) store: u64,
    pub(super) ask: RaftAsk,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RaftAsk {
    Append(AppendEntriesRequest<Group>),
    Vote(VoteRequest<u64>),
    Snapshot(InstallSnapshotRequest<Group>),
}

impl RaftAsk {
    /// The vote of the sending leader; `None` for a vote request.
    pub(super) fn leads(&self) -> Option<&Vote> {
        match self {
            RaftAsk::Append(rpc) => Some(&rpc.vote),
            RaftAsk::Snapshot(rpc) => Some(&rpc.vote),
            RaftAsk::Vote(_) => None,
        }
    }

    /// The generation of the sender's log.
    pub(super) fn generation(&self) -> Generation {
        let entry = match self {
            RaftAsk::Append(rpc) => rpc.prev_log_id.max(rpc.leader_commit),
            RaftAsk::Vote(rpc) => rpc.last_log_id,
            RaftAsk::Snapshot(rpc) => rpc.meta.last_log_id,
        };
        Generation::of(entry.map_or(0, |entry| entry.index))
    }

    /// The ID of the leader or candidate in whose name the request is sent.
    pub(super) fn sender(&self) -> u64 {
        let vote = match self {
            RaftAsk::Append(rpc) => &rpc.vote,
            RaftAsk::Vote(rpc) => &rpc.vote,
            RaftAsk::Snapshot(rpc) => &rpc.vote,
        };
        vote.leader_id.node_id
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RaftAnswer {
    Append(Result<AppendEntriesResponse<u64>, RaftError<u64>>),
    Vote(Result<VoteResponse<u64>, RaftError<u64>>),
    Snapshot(Result<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>>),
    /// The store is a different one, or openraft is not running.
    NotHere,
}

/// A command for the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Proposal {
    pub(super) command: ControlCommand,
}

/// Result of a [`Proposal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Proposed {
    /// Its outcome, and its entry in the control log.
    Done(Outcome, u64),
    /// The request was not proposed; the given node is probably the leader.
    NotLeader(Option<NodeId>),
    /// The request was refused, for this reason.
    Refused(String),
    /// The outcome of the request is unknown.
    Unknown,
    /// Refused because the node already runs in another process, at this address.
    Elsewhere(String),
}

/// The first message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Who {
    /// Address of the sender.
    pub(super) address: String,
}

/// How keys are mapped to groups, which must be the same on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) slots: u16,
    pub(super) groups: u16,
    pub(super) hash_seed: u64,
}

/// Reply to [`Who`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Iam {
    /// Registration of the node, with which a cluster begins.
    pub(super) registration: Registration,
    pub(super) layout: Layout,
    pub(super) store: u64,
    pub(super) affiliation: Affiliation,
    /// Whether the cluster knows this process of the node.
    pub(super) registered: bool,
}

/// A node's cluster membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Affiliation {
    /// No cluster; these are its seeds.
    Blank { seeds: Vec<String> },
    /// The cluster with this ID (0 while it is being formed), and the known addresses of its nodes.
    Member { cluster: ClusterId, leader: Option<NodeId>, nodes: Vec<(NodeId, String)> },
}

/// Request of a node to the leader to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Join {
    pub(super) seat: MemberStore,
    pub(super) registration: Registration,
    pub(super) layout: Layout,
    pub(super) token: Option<TokenHash>,
}

/// Result of a [`Join`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Joined {
    /// The node has joined, and the log follows.
    Welcome,
    /// This node probably leads.
    NotLeader(Option<NodeId>),
    /// Not possible now, for this reason.
    Refused(String),
    /// The node already runs in another process, at this address.
    Elsewhere(String),
}

/// The leader's request for the log positions of complete replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AskPositions {
    pub(super) groups: Vec<SlotGroup>,
}

/// The reply, from this process of the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Positions {
    pub(super) start: u64,
    /// Positions of complete replicas only.
    pub(super) copies: Vec<(SlotGroup, Epoch, Seq)>,
}

#[cfg(test)]
mod tests {
    use super::RaftAsk;
    use openraft::Vote;
    use openraft::raft::{AppendEntriesRequest, InstallSnapshotRequest, VoteRequest};

    #[test]
    fn a_message_of_raft_says_in_whose_name_it_is() {
        let (vote, led) = (Vote::new(7, 2), Vote::new_committed(7, 3));
        assert_eq!(RaftAsk::Vote(VoteRequest::new(vote, None)).sender(), 2);
        let append = AppendEntriesRequest {
            vote: led,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        assert_eq!(RaftAsk::Append(append).sender(), 3);
        let snapshot = InstallSnapshotRequest {
            vote: led,
            meta: openraft::SnapshotMeta::default(),
            offset: 0,
            data: Vec::new(),
            done: true,
        };
        assert_eq!(RaftAsk::Snapshot(snapshot).sender(), 3);
    }
}

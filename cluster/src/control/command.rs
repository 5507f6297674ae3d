//! Commands for the control state, and their outcomes. Their effects are in `apply`.

use super::founding::Founding;
use super::functions::FunctionsChange;
use super::indexes::{Indexes, IndexesChange};
use super::settings::{ExtendedSettings, Settings, SettingsError};
use super::shared::SharedChange;
use super::users::UsersChange;
use crate::node::{ClusterId, Incarnation, Member, NodeId, Phase, Registration};
use crate::slot::Group;
use crate::standby::Pairing;
use serde::{Deserialize, Serialize};

/// SHA-256 of a one-time token; the token itself is stored nowhere.
pub type TokenHash = [u8; 32];

/// An entry of the control log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlCommand {
    /// The first entry: the cluster begins with these nodes, all blank, and all groups placed.
    Form {
        /// The cluster's random ID.
        cluster: ClusterId,
        /// The initial settings.
        settings: Settings,
        /// The initial nodes, which this command registers.
        nodes: Vec<Registration>,
    },
    /// A node started: it gets its incarnation.
    Register(Registration),
    /// Admits a node to the cluster and registers it.
    Join {
        /// The node's description of itself.
        registration: Registration,
        /// The node's proof that it may join.
        credential: Credential,
    },
    /// Drain, undrain, leave, forget.
    SetPhase {
        /// Which node.
        node: NodeId,
        /// `Active`, `Draining`, `Leaving` or `Gone`.
        phase: Phase,
        /// The expected [`revision`](super::ControlState::revision), if any. A mismatch rejects the
        /// command.
        at: Option<u64>,
    },
    /// Changes of groups, each with its own compare-and-set.
    Change(Vec<GroupChange>),
    /// Replaces the settings, and resets the extended ones.
    Settings {
        /// The complete new settings.
        settings: Settings,
        /// The expected revision, if any. It keeps concurrent changes from undoing each other.
        at: Option<u64>,
    },
    /// Adds a one-time token.
    AddToken {
        /// Its hash.
        hash: TokenHash,
        /// The node that may use the token, and its expiry.
        token: Token,
    },
    /// Revokes a one-time token.
    RemoveToken(TokenHash),
    /// Sets the desired voters. Raft's membership follows them.
    Voters(Vec<NodeId>),
    /// Changes the function libraries.
    Functions {
        /// The expected version of the libraries. A mismatch rejects the command.
        at: u64,
        /// The libraries to add, replace or remove.
        change: FunctionsChange,
    },
    /// Creates the groups of the pinned databases on these nodes, the primary first. Only a cluster
    /// that was formed before all its nodes supported them needs this.
    CreateDatabases(Vec<NodeId>),
    /// Places a pinned database. Database 16 also moves the databases that follow it.
    PlaceDatabase {
        /// The database's group.
        group: Group,
        /// Its desired primary; `None` lets it follow database 16 again.
        primary: Option<NodeId>,
    },
    /// Changes the users.
    Users {
        /// The expected version of the users. A mismatch rejects the command.
        at: u64,
        /// The users to add, replace or delete.
        change: UsersChange,
    },
    /// This member has shut down cleanly.
    Stopped(Member),
    /// [`ControlCommand::Form`] with extended settings.
    FormExtended(ClusterId, Settings, ExtendedSettings, Vec<Registration>),
    /// [`ControlCommand::Settings`] with extended settings.
    SettingsExtended(Settings, ExtendedSettings, Option<u64>),
    /// Sets a member's weight.
    Weight(NodeId, u8),
    /// [`ControlCommand::Form`] with a history, and with the data that the nodes already have.
    Found(Box<Founding>),
    /// Changes shared settings, and the cluster's own in the same step.
    Configure {
        /// The shared settings to set or reset.
        shared: SharedChange,
        /// The complete new settings of the cluster, if they change.
        settings: Option<(Settings, ExtendedSettings)>,
        /// The expected revision, if any.
        at: Option<u64>,
    },
    /// Replaces the pairing. It is rejected unless it has the next version.
    Pair(Pairing),
    /// Changes the search indexes.
    Indexes {
        /// The expected version of the indexes. A mismatch rejects the command.
        at: u64,
        /// The definitions and aliases to add, replace or remove.
        change: IndexesChange,
    },
    /// [`ControlCommand::Found`] with the search indexes that the nodes already have.
    FoundIndexed(Box<Founding>, Indexes),
}

impl ControlCommand {
    /// The command that forms a cluster, in the oldest form that can hold its settings.
    pub fn form(cluster: ClusterId, settings: Settings, nodes: Vec<Registration>) -> Self {
        let extended = settings.extended;
        match settings.are_extended() {
            true => ControlCommand::FormExtended(cluster, settings, extended, nodes),
            false => ControlCommand::Form { cluster, settings, nodes },
        }
    }

    /// The command that replaces the settings, in the oldest form that can hold them.
    pub fn settings(settings: Settings, at: Option<u64>) -> Self {
        let extended = settings.extended;
        match settings.are_extended() {
            true => ControlCommand::SettingsExtended(settings, extended, at),
            false => ControlCommand::Settings { settings, at },
        }
    }

    /// Whether it is the first entry of a control log.
    pub(super) fn forms_cluster(&self) -> bool {
        matches!(
            self,
            Self::Form { .. } | Self::FormExtended(..) | Self::Found(_) | Self::FoundIndexed(..)
        )
    }
}

/// Why a node may join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// The node is a seed and has a certificate from the cluster's authority.
    Seed,
    /// The node presented a token, which joining consumes.
    Token {
        /// The token's hash.
        hash: TokenHash,
        /// Wall time of the member that received the token, in milliseconds since the Unix epoch.
        shown_at_ms: u64,
    },
}

/// For whom and until when a one-time token is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The node that may use the token; any node if `None`.
    pub node: Option<NodeId>,
    /// Expiry, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
}

/// A change of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupChange {
    /// The group.
    pub group: Group,
    /// The expected version of the group's configuration. A mismatch rejects the change.
    pub version: u64,
    /// The change to apply.
    pub change: Change,
}

/// A change to a group's configuration. `by` is the proposing primary. `clear` is always true.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A replica is no longer in sync: it becomes a learner.
    Shrink {
        /// The primary.
        by: Member,
        /// The node that leaves the in-sync set.
        remove: NodeId,
        /// Whether the leases of earlier primaries need no more waiting: empties `unreleased`.
        clear: bool,
    },
    /// A learner has caught up and joins the in-sync set.
    Expand {
        /// The primary.
        by: Member,
        /// The learner, in the incarnation whose replica is complete.
        add: Member,
        /// Whether the leases of earlier primaries need no more waiting: empties `unreleased`.
        clear: bool,
    },
    /// `Expand` and `Shrink` in one step.
    Swap {
        /// The primary.
        by: Member,
        /// The node that leaves the in-sync set.
        remove: NodeId,
        /// The learner that joins the in-sync set.
        add: Member,
        /// Whether the leases of earlier primaries need no more waiting: empties `unreleased`.
        clear: bool,
    },
    /// The primary hands its role over. It has stopped serving, and `to` has all its records.
    Handover {
        /// The primary.
        by: Member,
        /// The next primary, in sync.
        to: Member,
        /// Whether the leases of earlier primaries need no more waiting: empties `unreleased`.
        clear: bool,
    },
    /// Replaces a dead or missing primary.
    Failover {
        /// The primary that is deposed.
        from: Option<Member>,
        /// The new primary: an in-sync member or, in asynchronous mode, a learner that has reported
        /// a complete replica.
        to: Member,
    },
    /// Sets the nodes that should hold the group, the desired primary first.
    Target(Vec<NodeId>),
    /// Adds a replica on this node, as a learner.
    AddLearner(NodeId),
    /// Removes this node's replica.
    RemoveReplica(NodeId),
    /// Restarts the group in a new epoch, because no in-sync replica is left. An asynchronous slot
    /// group restarts empty, and any other with what `to` has.
    Recreate {
        /// Its primary.
        to: Member,
    },
    /// The primary steps down because it has no complete replica, although one existed. It has
    /// executed nothing in its epoch, and the most up-to-date replica should lead instead.
    Resign {
        /// The primary.
        by: Member,
    },
    /// Makes a replica a learner, even below `min_isr`, because it must drop its data to receive a
    /// resync. If it is a learner already, the new version rejects any `Expand` that is under way.
    Demote {
        /// The primary.
        by: Member,
        /// The replica.
        remove: NodeId,
    },
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command took effect, or had nothing to change.
    Done,
    /// The node is registered, by this command or an earlier one from the same process.
    Registered(Incarnation),
    /// The result of each change, in order.
    Changed(Vec<Result<(), Rejection>>),
    /// The command was rejected and changed nothing.
    Rejected(Rejection),
}

/// Why a command or a change has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// There is no cluster yet.
    NotFormed,
    /// The cluster is already formed.
    AlreadyFormed,
    /// The list of nodes is invalid: for example empty, with a duplicate, or longer than
    /// [`super::NODES_MAX`].
    Nodes,
    /// The node is not a member of this cluster.
    UnknownNode,
    /// The node was removed from this cluster and must join again.
    Forgotten,
    /// The token is not valid, or was used.
    Token,
    /// The node does not speak the protocol of the cluster.
    Protocol,
    /// The phase transition is not allowed.
    Phase,
    /// No node would be left to hold the groups.
    LastNode,
    /// The settings are refused.
    Settings(SettingsError),
    /// What the command changes, such as the settings or the users, was changed concurrently.
    Revision,
    /// The group has changed meanwhile.
    Version,
    /// The proposer, or the one deposed, is not the primary.
    NotPrimary,
    /// The incarnation is not the node's newest.
    Incarnation,
    /// The node is draining, leaving or gone.
    NotActive,
    /// The node holds no replica of the required kind.
    NotHolder,
    /// The node already holds a replica.
    AlreadyHolder,
    /// The primary cannot be removed from its group or succeed itself.
    Primary,
    /// Too few in-sync replicas would be left.
    Floor,
    /// The target is empty, has a duplicate or exceeds the largest replication factor.
    Target,
    /// The change is not allowed in this replication mode.
    Mode,
    /// The libraries of functions would be too large.
    Functions,
    /// The users would be too large.
    Users,
    /// The shared settings would be too large.
    SharedSettings,
    /// The search indexes would exceed a limit.
    Indexes,
}

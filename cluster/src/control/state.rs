//! The state that every node derives from the control log: membership and the holders of each
//! group. Knows neither node health nor planning.

use super::command::{Token, TokenHash};
use super::functions::Functions;
use super::history::History;
use super::indexes::Indexes;
use super::restarted::Restarted;
use super::settings::Settings;
use super::shared::SharedSettings;
use super::users::Users;
use crate::node::{ClusterId, Incarnation, Member, Node, NodeId};
use crate::record::Epoch;
use crate::slot::{GROUPS, GROUPS_WITH_PINNED, Group};
use crate::standby::Pairing;
use crate::topology::{Holders, Topology};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The state derived from the control log. [`ControlState::apply`] is its only writer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlState {
    /// The cluster's ID; 0 before it is formed.
    pub cluster: ClusterId,
    /// The topology version, incremented by every command that changes something.
    pub version: u64,
    /// Incremented whenever an operator changes the settings or a node's phase. A command can name
    /// the revision that it is based on, to detect concurrent changes.
    pub revision: u64,
    /// The cluster-wide settings.
    pub settings: Settings,
    /// The members, and the most recent former ones.
    pub nodes: BTreeMap<NodeId, Node>,
    /// Unused one-time tokens.
    pub tokens: BTreeMap<TokenHash, Token>,
    /// The version of the protocol in use: the newest that all members speak. Never goes back.
    pub protocol: u16,
    /// How many times a group was recreated empty because no replica was left.
    pub groups_lost: u64,
    /// Libraries of functions. Encoded apart from the state.
    #[serde(skip)]
    pub functions: Arc<Functions>,
    /// The users. Encoded apart from the state, like the libraries.
    #[serde(skip)]
    pub users: Arc<Users>,
    /// The settings that all nodes share. Encoded apart from the state.
    #[serde(skip)]
    pub shared: Arc<SharedSettings>,
    /// The search indexes. Encoded apart from the state.
    #[serde(skip)]
    pub indexes: Arc<Indexes>,
    /// The cluster's role in a pair with a standby. Encoded apart from the state.
    #[serde(skip)]
    pub pairing: Pairing,
    /// `None` if an older release formed the cluster; see [`ControlState::history`]. Encoded apart
    /// from the state.
    #[serde(skip)]
    pub stored_history: Option<History>,
    /// The members that have shut down cleanly. Encoded apart from the state.
    #[serde(skip)]
    pub stopped: BTreeMap<NodeId, Incarnation>,
    /// The weights other than 1. Encoded apart from the state.
    #[serde(skip)]
    pub(super) weights: BTreeMap<NodeId, u8>,
    /// The highest ID and the highest incarnation among pruned nodes. Encoded apart from the state.
    #[serde(skip)]
    pub(super) retired: Option<Member>,
    /// One for each group, in order; shared with the states before and after, since most entries
    /// change few of them. Those of pinned databases have version 0 until they are created, and are
    /// encoded apart from the state.
    #[serde(serialize_with = "each_group", deserialize_with = "all_groups")]
    pub(super) groups: Vec<Arc<GroupConfig>>,
    /// The pinned groups that an operator has placed separately from database 16.
    #[serde(skip)]
    pub(super) separate: BTreeSet<Group>,
    /// The learners that are not stale. Only advice for the planner.
    #[serde(skip)]
    pub(super) restarted: Restarted,
}

/// The holders of a group and their roles. Invariants: no node appears twice across `in_sync` and
/// `learners`; the primary is in `in_sync`; `in_sync` is empty only before the group is created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupConfig {
    /// Incremented by every change. Each change names the version that it expects.
    pub version: u64,
    /// Incremented whenever the primary changes.
    pub epoch: Epoch,
    /// The member that executes the group's commands.
    pub primary: Option<Member>,
    /// Members with a complete replica, including the primary. An entry with a stale incarnation
    /// marks a lost last replica: its node restarted empty.
    pub in_sync: Vec<Member>,
    /// Nodes that have or are receiving a replica that does not count as complete.
    pub learners: Vec<NodeId>,
    /// The nodes that should hold the group, the desired primary first.
    pub target: Vec<NodeId>,
    /// Primaries deposed by failover since the last one that served. Stored, but unused.
    pub unreleased: Vec<NodeId>,
    /// The last epoch that began empty: the first, or that of a [`super::Change::Recreate`]. In any
    /// other epoch, a primary without a complete replica resigns.
    pub emptied: Epoch,
    /// The last epoch that began without the previous primary. Writes that had reached no replica
    /// by then are lost.
    pub taken_over: Epoch,
    /// See [`GroupConfig::continuous_since`].
    #[serde(skip)]
    pub continuity: Continuity,
}

/// The epoch since which all failovers of a group are known to have chosen an in-sync replica.
///
/// This is derived from the control log but not stored in its snapshots, so it differs between
/// nodes. It must never influence the outcome of a command, and all its values are equal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Continuity {
    pub(super) since: Option<Epoch>,
    /// The first epoch after a replica last restarted and stayed in sync. That matters only in a
    /// failover, since a handover waits until the replica has the primary's last record.
    pub(super) after_restart: Epoch,
}

impl PartialEq for Continuity {
    fn eq(&self, _: &Continuity) -> bool {
        true
    }
}

impl Eq for Continuity {}

fn each_group<S: Serializer>(groups: &[Arc<GroupConfig>], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(groups[..usize::from(GROUPS)].iter().map(|config| &**config))
}

fn all_groups<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Arc<GroupConfig>>, D::Error> {
    let mut groups = Vec::<GroupConfig>::deserialize(deserializer)?;
    if groups.len() != usize::from(GROUPS) {
        let found = groups.len();
        return Err(serde::de::Error::invalid_length(found, &"one for each group"));
    }
    groups.resize(usize::from(GROUPS_WITH_PINNED), GroupConfig::default());
    Ok(groups.into_iter().map(Arc::new).collect())
}

impl Default for ControlState {
    fn default() -> ControlState {
        ControlState::blank()
    }
}

impl ControlState {
    /// The state before the first entry.
    pub fn blank() -> ControlState {
        ControlState {
            cluster: ClusterId(0),
            version: 0,
            revision: 0,
            settings: Settings::default(),
            nodes: BTreeMap::new(),
            tokens: BTreeMap::new(),
            protocol: 0,
            groups_lost: 0,
            functions: Arc::default(),
            users: Arc::default(),
            shared: Arc::default(),
            indexes: Arc::default(),
            pairing: Pairing::default(),
            stored_history: None,
            stopped: BTreeMap::new(),
            weights: BTreeMap::new(),
            retired: None,
            groups: vec![Arc::default(); usize::from(GROUPS_WITH_PINNED)],
            separate: BTreeSet::new(),
            restarted: Restarted::default(),
        }
    }

    /// Whether there is a cluster.
    pub fn is_formed(&self) -> bool {
        self.cluster != ClusterId(0)
    }

    /// The group's configuration.
    pub fn group(&self, group: Group) -> &GroupConfig {
        &self.groups[usize::from(group.number())]
    }

    /// All slot groups with their configurations, in order.
    pub fn groups(&self) -> impl Iterator<Item = (Group, &GroupConfig)> {
        Group::all().zip(self.groups.iter().map(|config| &**config))
    }

    /// The groups that have changed since `before`. May include unchanged ones.
    pub fn changed_since(&self, before: &ControlState) -> impl Iterator<Item = Group> {
        let both = self.groups.iter().zip(&before.groups);
        let changed =
            Group::with_pinned().zip(both).filter(|(_, (now, then))| !Arc::ptr_eq(now, then));
        changed.map(|(group, _)| group)
    }

    /// The node's newest incarnation; `None` if it is not a member.
    pub fn member(&self, node: NodeId) -> Option<Member> {
        let known = self.nodes.get(&node).filter(|known| known.is_member())?;
        let registered = known.incarnation != Incarnation(0);
        registered.then_some(Member { node, incarnation: known.incarnation })
    }

    /// Whether `member` is the newest incarnation of a node in the cluster.
    pub fn is_current(&self, member: Member) -> bool {
        self.member(member.node) == Some(member)
    }

    /// Whether a token with this hash lets the node join at this wall time.
    pub fn admits(&self, hash: &TokenHash, node: NodeId, at_ms: u64) -> bool {
        let fits = |token: &Token| {
            token.node.is_none_or(|for_it| for_it == node) && at_ms <= token.expires_at_ms
        };
        self.tokens.get(hash).is_some_and(fits)
    }

    /// The nodes that should vote in Raft.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|(_, node)| node.voter && node.is_member()).map(|(id, _)| *id)
    }

    /// The current topology. Learners are omitted, since their replicas do not count.
    pub fn topology(&self) -> Topology {
        let holders = self.groups.iter().map(|config| self.holders(config)).collect();
        Topology::of(self.version, holders)
    }

    fn holders(&self, config: &GroupConfig) -> Holders {
        let primary = config.primary.map(|member| member.node);
        let replicas = config.in_sync.iter().filter(|member| self.is_current(**member));
        let replicas = replicas.map(|member| member.node).filter(|node| Some(*node) != primary);
        Holders { epoch: config.epoch, primary, replicas: replicas.collect() }
    }
}

impl GroupConfig {
    /// An epoch after which every new primary was an in-sync replica that kept running, or got
    /// the group by a handover. Only before it can the group have lost more writes than an ordinary
    /// failover does.
    pub fn continuous_since(&self) -> Epoch {
        self.continuity.since.unwrap_or(self.taken_over.max(self.emptied))
    }

    /// Keeps the next failover from changing [`GroupConfig::continuous_since`]. Call this before
    /// the group loses its primary. Of a group that has none in a snapshot, it is unknown whether
    /// its replicas have restarted.
    pub(super) fn keep_continuity(&mut self) {
        if self.primary.is_some() {
            self.continuity.since = Some(self.continuous_since());
        }
    }

    /// Whether the node has or is receiving a replica.
    pub fn is_holder(&self, node: NodeId) -> bool {
        self.nodes().any(|holder| holder == node)
    }

    /// All nodes that have or are receiving a replica.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.in_sync.iter().map(|member| member.node).chain(self.learners.iter().copied())
    }

    /// The in-sync member of this node.
    pub fn in_sync(&self, node: NodeId) -> Option<Member> {
        self.in_sync.iter().copied().find(|member| member.node == node)
    }
}

//! The JSON documents in which nodes describe their cluster, as values. Knows no wire and no
//! terminal.

use crate::cli::client::{CallError, ClientError, Reply, Target, USE_OWN_BINARY};
use cluster::features::OLDEST_PEER_RELEASE;
use crabcache_common::config::{host_of, is_local_listener, is_replicated_listener};
use crabcache_common::vitals::{
    Finding, Groups, NodeUsage, StandbyFacts, SwapReport, SyncFacts, headline,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Reply to CRABCACHE STATUS.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct Status {
    /// The cluster's ID; `None` before the cluster is formed.
    pub(in crate::cli) cluster: Option<String>,
    /// Tells apart clusters with one certificate authority; `None` before it is formed.
    history: Option<String>,
    pub(in crate::cli) version: u64,
    pub(in crate::cli) asked: Option<u64>,
    pub(in crate::cli) lease: bool,
    pub(in crate::cli) trouble: Option<String>,
    pub(in crate::cli) replication_factor: u32,
    pub(in crate::cli) nodes: Vec<Node>,
    pub(in crate::cli) gone: Vec<u64>,
    /// Nodes that have a token but have not joined yet.
    pub(in crate::cli) expected: Vec<u64>,
    pub(in crate::cli) groups: Groups,
    pub(in crate::cli) moves: Vec<Move>,
    /// The groups of pinned databases.
    pub(in crate::cli) pinned_groups: Groups,
    pub(in crate::cli) databases: Vec<PinnedDatabase>,
    pub(in crate::cli) database_moves: Vec<Move>,
    pub(in crate::cli) sync_databases: Vec<u8>,
    pub(in crate::cli) sync: Option<SyncFacts>,
    /// `None` unless the cluster is part of a pair.
    pub(in crate::cli) standby: Option<StandbyFacts>,
    pub(in crate::cli) database_0: Size,
    /// The keys of all databases, if that is known.
    pub(in crate::cli) keys: Option<u64>,
    /// What operators should know.
    findings: Vec<Finding>,
}

/// A node of the cluster.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct Node {
    pub(in crate::cli) id: u64,
    pub(in crate::cli) up: bool,
    pub(in crate::cli) phase: String,
    pub(in crate::cli) zone: String,
    pub(in crate::cli) weight: u8,
    pub(in crate::cli) incarnation: u64,
    pub(in crate::cli) voter: bool,
    pub(in crate::cli) leader: bool,
    pub(in crate::cli) control: String,
    pub(in crate::cli) clients: Vec<Client>,
    pub(in crate::cli) primaries: u32,
    pub(in crate::cli) copies: u32,
    pub(in crate::cli) learners: u32,
    /// Ranges of slots (inclusive) whose primary is this node.
    slots: Vec<[u16; 2]>,
    /// The pinned databases that it stores, and those of which it is the primary.
    pub(in crate::cli) databases: Vec<u8>,
    pub(in crate::cli) primary_of_databases: Vec<u8>,
    /// How far its replicas are behind; `None` if the node is down.
    pub(in crate::cli) lag: Option<Lag>,
    /// How far the node's clock is ahead of most others; `None` if unknown.
    pub(in crate::cli) clock_ahead_ms: Option<i64>,
    #[serde(flatten)]
    pub(in crate::cli) usage: NodeUsage,
}

/// The size of a database without its replicas, as far as it is known.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(in crate::cli) struct Size {
    pub(in crate::cli) keys: Option<u64>,
    pub(in crate::cli) bytes: Option<u64>,
}

/// A pinned database that is in use.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct PinnedDatabase {
    pub(in crate::cli) database: u8,
    /// `None`, like `bytes`, if none of its nodes has replied.
    pub(in crate::cli) keys: Option<u64>,
    pub(in crate::cli) bytes: Option<u64>,
    pub(in crate::cli) primary: Option<u64>,
    pub(in crate::cli) replicas: Vec<u64>,
    /// Whether an operator has placed it separately from database 16.
    pub(in crate::cli) separate: bool,
}

/// How far replicas are behind their primaries.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(in crate::cli) struct Lag {
    pub(in crate::cli) records: u64,
    pub(in crate::cli) ms: u64,
}

/// An address for clients.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct Client {
    pub(in crate::cli) address: String,
    pub(in crate::cli) forward: bool,
    tls: bool,
    /// Whether it accepts connections from proxies only.
    proxy: bool,
    listener: String,
}

/// A group that is moving: where it is, and where it should be.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct Move {
    pub(in crate::cli) holders: Vec<u64>,
    pub(in crate::cli) target: Vec<u64>,
}

/// Reply to CRABCACHE PLAN.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct Plan {
    pub(in crate::cli) groups: u32,
    pub(in crate::cli) copies: u32,
    pub(in crate::cli) handovers: u32,
    pub(in crate::cli) at_a_time: u32,
    pub(in crate::cli) nodes: Vec<Share>,
    pub(in crate::cli) swaps: Vec<SwapReport>,
}

impl Plan {
    /// Whether the balancer advises swaps that it has not started.
    pub(in crate::cli) fn has_advice(&self) -> bool {
        self.swaps.iter().any(|swap| swap.started_ms.is_none())
    }
}

/// What a node stores now, and after the plan.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct Share {
    pub(in crate::cli) id: u64,
    pub(in crate::cli) primaries: [u32; 2],
    pub(in crate::cli) copies: [u32; 2],
}

/// Reply to CRABCACHE SETTINGS.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct Settings {
    pub(in crate::cli) settings: BTreeMap<String, String>,
    pub(in crate::cli) fixed: Vec<String>,
}

/// Reply to CRABCACHE SETTINGS NODES.
#[derive(Default, Deserialize)]
pub(super) struct SettingsReport {
    pub(super) fixed: Vec<String>,
    pub(super) sources: Vec<SettingRow>,
    /// The members whose own values are missing.
    pub(super) no_reply: Vec<u64>,
}

/// A setting in the reply to CRABCACHE SETTINGS NODES.
#[derive(Deserialize)]
pub(super) struct SettingRow {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) source: String,
    /// The nodes that have a value of their own, or another one.
    pub(super) nodes: Vec<NodeValue>,
}

/// The value of a setting on one node.
#[derive(Deserialize)]
pub(super) struct NodeValue {
    pub(super) node: u64,
    pub(super) value: String,
    pub(super) source: String,
}

/// Reply to a requested change.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::cli) struct Wished {
    /// Number of groups for which the change failed.
    pub(in crate::cli) failed: u64,
    pub(in crate::cli) message: String,
}

impl Status {
    /// Whether both describe one cluster. Clusters that an earlier version has formed with one
    /// certificate authority differ only in their addresses.
    pub(in crate::cli) fn is_same_cluster(&self, other: &Status) -> bool {
        self.cluster == other.cluster
            && self.history == other.history
            && self.nodes.iter().any(|own| other.nodes.iter().any(|it| it.control == own.control))
    }

    /// Requests the status from a node.
    pub(in crate::cli) fn of(target: &Target) -> Result<Status, CallError> {
        read(&target.ask(&["STATUS"])?)
    }

    /// Reads the reply for a command that can do without the status. `None` means that the node is
    /// in no cluster, or that the user may not ask, in which case `on_denied` is called.
    pub(in crate::cli) fn of_reply(
        reply: Reply,
        on_denied: impl FnOnce(),
    ) -> Result<Option<Status>, ClientError> {
        match reply.into_text() {
            Err(ClientError::Refused(text)) if text.starts_with("ERR") => Ok(None),
            Err(ClientError::Refused(text)) if text.starts_with("NOPERM") => {
                on_denied();
                Ok(None)
            }
            text => read(&text?).map(Some).or(Err(ClientError::Protocol)),
        }
    }

    /// Findings for operators, the most urgent first.
    pub(in crate::cli) fn findings(&self) -> Vec<Finding> {
        headline(self.findings.clone())
    }

    /// Describes the node whose load or memory use stays far above the mean, if there is one.
    pub(in crate::cli) fn imbalance(&self) -> Option<String> {
        self.findings().iter().find(|finding| finding.code == "imbalanced").map(Finding::line)
    }

    /// The node with this ID.
    pub(in crate::cli) fn node(&self, id: u64) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Whether every group has a primary and all of its replicas.
    pub(in crate::cli) fn is_healthy(&self) -> bool {
        let is_well = |groups: &Groups| groups.without_primary == 0 && groups.under_replicated == 0;
        self.cluster.is_some()
            && self.lease
            && is_well(&self.groups)
            && is_well(&self.pinned_groups)
    }

    /// The moves of slot groups and of pinned databases.
    pub(in crate::cli) fn all_moves(&self) -> impl Iterator<Item = &Move> {
        self.moves.iter().chain(&self.database_moves)
    }
}

impl Node {
    /// The host under which other nodes reach it.
    pub(in crate::cli) fn host(&self) -> &str {
        host_of(&self.control)
    }

    /// The address that redirected clients use.
    pub(in crate::cli) fn address(&self) -> Option<&str> {
        let first = self.clients.iter().find(|client| !client.forward);
        first.map(|client| client.address.as_str())
    }

    /// An address for direct connections to this node, with or without TLS.
    pub(in crate::cli) fn address_for(&self, is_tls: bool) -> Option<&str> {
        let fits = |client: &&Client| {
            client.tls == is_tls && !client.proxy && !client.listener.ends_with("@sentinel")
        };
        // Such listeners serve other slots than those of which the node is the primary.
        let reads_replicas = |name: &str| is_local_listener(name) || is_replicated_listener(name);
        let rank = |client: &&Client| (reads_replicas(&client.listener), client.forward);
        let best = self.clients.iter().filter(fits).min_by_key(rank);
        best.map(|client| client.address.as_str())
    }

    /// The name of the listener that has the same port as `address`.
    pub(in crate::cli) fn listener_at(&self, address: &str) -> Option<String> {
        let port = address.rsplit(':').next();
        let fits = |client: &&Client| !client.proxy && client.address.rsplit(':').next() == port;
        self.clients.iter().find(fits).map(|client| client.listener.clone())
    }

    /// The address of the listener with this name.
    pub(in crate::cli) fn address_of(&self, listener: &str) -> Option<&str> {
        let found = self.clients.iter().find(|client| client.listener == listener);
        found.map(|client| client.address.as_str())
    }

    /// How many of these slots have another primary.
    pub(in crate::cli) fn lacks(&self, slots: RangeInclusive<u16>) -> usize {
        let is_own =
            |slot: &u16| self.slots.iter().any(|[first, last]| (first..=last).contains(&slot));
        slots.filter(|slot| !is_own(slot)).count()
    }

    /// Number of groups and pinned databases that the node stores or is receiving.
    pub(in crate::cli) fn keeps(&self) -> u32 {
        self.copies + self.learners + self.databases.len() as u32
    }
}

/// Parses a JSON document.
pub(in crate::cli) fn read<T: DeserializeOwned>(text: &str) -> Result<T, CallError> {
    serde_json::from_str(text).map_err(|error| {
        CallError::UnexpectedReply(match error.to_string() {
            error if error.starts_with("missing field") => format!(
                "{error}. If the server is older than CrabCache {OLDEST_PEER_RELEASE}, \
                 {USE_OWN_BINARY}"
            ),
            error => format!("{error} in {text}"),
        })
    })
}

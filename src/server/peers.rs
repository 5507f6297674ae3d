//! Queries between nodes for commands that report on the whole cluster. They travel as JSON over
//! the query channel.

use super::admin_cluster::databases::DatabaseSizes;
use super::admin_cluster::memory::NodeMemory;
use super::admin_cluster::status::Seen;
use super::admin_cluster::synchronous::NodeCommits;
use super::cluster::wait_aof::{self, LastRecord};
use super::primary::PeerCommand;
use super::queries::QueryChannel;
use super::remote_clients::ClientQuery;
use super::{Server, insight, keyspace};
use crate::worker::{Shared, Source};
use bytes::Bytes;
use cluster::node::NodeId;
use cluster::replication::Lag;
use crabcache_common::config::shared::Values;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A query about the node that receives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PeerQuery {
    /// Nothing: the reply shows that the node is up.
    Ping,
    /// Its key counts.
    Keyspace,
    /// The name of its eviction policy.
    EvictionPolicy,
    /// The number of keys that it has evicted.
    Evictions,
    /// The quotas of its databases.
    Quotas,
    /// The size of its data, and its memory for new replicas.
    Memory,
    /// The sizes of the pinned databases that it stores.
    DatabaseSizes,
    /// The state of the synchronous groups that it leads.
    Commits,
    /// Its load since the last such query.
    Load,
    /// The groups without keys that it leads.
    EmptyGroups,
    /// The replication lag of all nodes, which in a large cluster only the leader knows.
    Lags,
    /// The last log record of each group that it serves.
    LastRecords,
    /// The groups of which it has these records on disk.
    SyncedGroups(Vec<LastRecord>),
    /// Its reply to a command, in RESP instead of JSON.
    Command(PeerCommand),
    /// The progress of the snapshot with this number, or of a new one.
    Save(Option<u64>),
    /// Nothing: the sender refuses commands, because of a busy script or a tiny memory limit.
    Refusing,
    /// The error with which it would refuse the command with this name, if any.
    Refusal(String),
    /// The version of the cluster's users that is in force on it.
    UsersVersion,
    /// Its values of the shared settings.
    Settings,
    /// Why it could not obey these shared settings, of which the named ones change, if at all.
    CheckSettings { values: Values, names: Vec<String> },
    /// Its latency events, before it deletes those of these sources.
    Latency { reset: Vec<Source> },
    /// What it has counted for forwarded scripts.
    ScriptCalls,
    /// The entries of scripts in its ACL LOG, unless it is to delete them.
    ScriptDenials { reset: bool },
    /// Its prefixes, largest keys and miss-ratio curves.
    Insight(insight::Request),
    /// Its reply to FT.CURSOR, in RESP instead of JSON.
    Cursor(super::search::CursorQuery),
    /// Its clients, for a CLIENT command.
    Clients(ClientQuery),
    /// Its part in a pair of clusters, with the seals of this switchover.
    Standby(Option<u64>),
}

/// Sends queries to the other nodes.
#[derive(Clone)]
pub(super) struct Peers {
    pub(super) shared: Arc<Shared>,
    channel: QueryChannel,
}

impl Server {
    pub(super) fn peers(&self) -> Peers {
        Peers { shared: self.shared.clone(), channel: self.queries.clone() }
    }

    /// Replies to another node. Never waits for a shard that a script holds.
    pub(super) fn answer_peer(&self, query: &PeerQuery) -> Option<Bytes> {
        let operator = || self.operator.upgrade();
        let reply = match query {
            PeerQuery::Ping => serde_json::to_vec(&()),
            PeerQuery::Keyspace => serde_json::to_vec(&keyspace::NodeKeys::of(&self.shard_stats)),
            PeerQuery::EvictionPolicy => serde_json::to_vec(&operator()?.eviction_policy()),
            PeerQuery::Evictions => serde_json::to_vec(&self.evicted_keys()),
            PeerQuery::Quotas => serde_json::to_vec(&operator()?.quotas()),
            PeerQuery::Memory => serde_json::to_vec(&NodeMemory::of(self)),
            PeerQuery::DatabaseSizes => serde_json::to_vec(&DatabaseSizes::of(self)),
            PeerQuery::Commits => serde_json::to_vec(&NodeCommits::of(&self.shared)),
            PeerQuery::Load => serde_json::to_vec(&operator()?.load_report()?),
            PeerQuery::EmptyGroups => serde_json::to_vec(&operator()?.empty_groups()?),
            PeerQuery::Lags => {
                serde_json::to_vec(&Vec::from_iter(self.shared.copies()?.all_behind()))
            }
            PeerQuery::LastRecords => serde_json::to_vec(&wait_aof::last_records(&self.shared)),
            PeerQuery::SyncedGroups(records) => {
                serde_json::to_vec(&wait_aof::synced_groups_soon(&self.shared, records))
            }
            PeerQuery::Command(command) => return self.execute_for_peer(command),
            PeerQuery::Cursor(query) => return query.answer(self),
            PeerQuery::Save(number) => serde_json::to_vec(&self.save_for_peer(*number)),
            PeerQuery::Refusal(name) => serde_json::to_vec(&self.refusal_for_peer(name)),
            PeerQuery::UsersVersion => serde_json::to_vec(&self.cluster_users.version()),
            PeerQuery::Settings => serde_json::to_vec(&self.node_settings()),
            PeerQuery::CheckSettings { values, names } => {
                serde_json::to_vec(&self.refusal_of_shared(values, names))
            }
            PeerQuery::Latency { reset } => {
                serde_json::to_vec(&self.shared.latency.read_and_reset(reset))
            }
            PeerQuery::ScriptCalls => serde_json::to_vec(&*self.shared.metrics.script_calls.lock()),
            PeerQuery::ScriptDenials { reset } => {
                serde_json::to_vec(&self.shared.acl.log.of_scripts(*reset))
            }
            PeerQuery::Insight(request) => serde_json::to_vec(&request.report(&self.shared)),
            PeerQuery::Clients(query) => self.answer_client_query(query),
            PeerQuery::Standby(id) => serde_json::to_vec(&self.standby.get()?.report(*id)),
            PeerQuery::Refusing => {
                self.refusal_notice.renew();
                serde_json::to_vec(&())
            }
        };
        reply.ok().map(Bytes::from)
    }
}

impl Peers {
    /// The numbers of the other nodes that are up.
    pub(super) fn up(&self) -> Vec<u64> {
        let Some(view) = self.shared.views.get() else { return Vec::new() };
        let members = view.state().nodes.iter().filter(|(_, node)| node.is_member());
        let up = members.map(|(id, _)| *id).filter(|id| *id != view.me() && view.is_up(*id));
        up.map(|id| id.number()).collect()
    }

    /// Completes this node's view of a large cluster with the lags that the leader knows.
    pub(super) async fn add_lags(&self, seen: &mut Seen) {
        if let Some(leader) = seen.published.leader.filter(|_| seen.published.state.is_large())
            && let Some(reply) = self.channel.ask_one(leader.number(), &PeerQuery::Lags).await
        {
            seen.lags
                .extend(serde_json::from_slice::<Vec<(NodeId, Lag)>>(&reply).unwrap_or_default());
        }
    }

    /// Whether a node replies in time.
    pub(super) async fn replies(&self, node: u64) -> bool {
        self.channel.ask_one(node, &PeerQuery::Ping).await.is_some()
    }

    /// Queries one node. Waits as long as a call may last, unless the node is found to be down.
    pub(super) async fn ask_while_up(&self, node: NodeId, query: &PeerQuery) -> Option<Bytes> {
        tokio::select! {
            biased;
            () = self.shared.views.until_down(node) => None,
            reply = self.channel.ask_patiently(node.number(), query) => reply,
        }
    }

    /// Queries all other nodes that are up, and returns the replies that arrive in time.
    pub(super) async fn ask_all<T: DeserializeOwned>(&self, query: &PeerQuery) -> Vec<(u64, T)> {
        let nodes = self.up();
        let replies = join_all(nodes.iter().map(|node| self.channel.ask_one(*node, query))).await;
        let parse = |(node, reply): (u64, Option<Bytes>)| {
            Some((node, serde_json::from_slice(&reply?).ok()?))
        };
        nodes.into_iter().zip(replies).filter_map(parse).collect()
    }
}

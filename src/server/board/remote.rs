//! Queries to other nodes on behalf of one dashboard user. The asking node has checked the user's
//! permissions. Replies are not cached.

use super::super::Operator;
use super::actions::NodeTask;
use super::listing::KeysQuery;
use super::value::ValueQuery;
use crate::limits::board::SHARD_WAIT_MS_MAX;
use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_engine::engine::Shard;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// A query about the node that receives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Query {
    /// Its traffic as this user may see it. Only that node has the whole keys and arguments.
    TrafficFor(String),
    /// A part of a key's value.
    Value(ValueQuery),
    /// Its next keys that match a pattern.
    Keys(KeysQuery),
    /// Its parts of the indexes with these databases and fingerprints.
    Indexes(Vec<(u8, u64)>),
    /// Performs or describes a task.
    Task { task: NodeTask, is_plan: bool },
    /// When passwords were last used on it.
    PasswordUses,
    /// The latest entries of its audit log.
    Audit,
    /// When the nodes that it considers down went down.
    Outages,
}

/// Why a reply lacks the data of a node.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Absence {
    Down,
    /// That includes a node whose release does not know the query.
    NoReply,
    /// A long command holds its shards.
    Busy,
    /// No node serves the data.
    NoPrimary,
}

impl Operator {
    pub(super) fn answer_query(&self, query: Query) -> Option<Bytes> {
        let reply = match query {
            Query::TrafficFor(user) => {
                let users = self.shared.acl.users();
                serde_json::to_vec(&self.traffic(Some(users.by_name(user.as_bytes())?)))
            }
            Query::Value(query) => serde_json::to_vec(&self.value(&query)?),
            Query::Keys(query) => {
                let users = self.shared.acl.users();
                serde_json::to_vec(
                    &self.matching_keys(&query, users.by_name(query.user.as_bytes())?),
                )
            }
            Query::Indexes(indexes) => {
                let parts = indexes.into_iter().map(|index| self.index_part(index));
                serde_json::to_vec(&parts.collect::<Option<Vec<_>>>()?)
            }
            Query::Task { task, is_plan } => serde_json::to_vec(&self.run_task(task, is_plan)),
            Query::Audit => serde_json::to_vec(&self.own_audit_rows()),
            Query::Outages => serde_json::to_vec(&self.board.outages.lock().onsets()),
            Query::PasswordUses => serde_json::to_vec(&self.password_uses()),
        };
        reply.ok().map(Bytes::from)
    }

    /// Calls `read` with a shard, unless a long command holds it. That waits for a short time, so
    /// the thread that answers health probes must not call it.
    pub(super) fn with_shard_soon<T>(
        &self,
        shard: usize,
        read: impl FnOnce(&mut Shard) -> Option<T>,
    ) -> Option<T> {
        let wait = Duration::from_millis(SHARD_WAIT_MS_MAX);
        let mut shard = self.shared.engine.lock_soon(shard, wait)?;
        read(&mut shard)
    }

    /// Runs a long query on any node. On this one it gets a thread, as another node's query does.
    pub(super) async fn query_node<T: DeserializeOwned>(
        self: &Arc<Operator>,
        node: u64,
        query: Query,
    ) -> Result<T, Absence> {
        if node != self.number().unwrap_or(0) {
            return self.query_other(node, &query).await;
        }
        let (operator, turn) = (self.clone(), self.board.query_turn.clone().lock_owned().await);
        let reply = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            operator.answer_query(query)
        });
        parse_reply(reply.await.ok().flatten())
    }

    /// Queries another node. Waits as long as a call may last, unless the node is found to be down.
    pub(super) async fn query_other<T: DeserializeOwned>(
        &self,
        node: u64,
        query: &impl Serialize,
    ) -> Result<T, Absence> {
        let id = NodeId::new(node).ok_or(Absence::Down)?;
        tokio::select! {
            biased;
            () = self.shared.views.until_down(id) => Err(Absence::Down),
            reply = self.server.queries.ask_patiently(node, query) => parse_reply(reply),
        }
    }

    /// The replies of the other nodes that arrive in time.
    pub(super) async fn query_others<T: DeserializeOwned>(&self, query: &Query) -> Vec<T> {
        let nodes = self.server.peers().up();
        let replies = join_all(nodes.iter().map(|node| self.server.queries.ask_one(*node, query)));
        let replies = replies.await.into_iter().flatten();
        replies.filter_map(|reply| serde_json::from_slice(&reply).ok()).collect()
    }
}

fn parse_reply<T: DeserializeOwned>(reply: Option<Bytes>) -> Result<T, Absence> {
    reply.and_then(|reply| serde_json::from_slice(&reply).ok()).ok_or(Absence::NoReply)
}

//! Extends CLIENT LIST, KILL and UNBLOCK of a forwarding connection to the clients of other nodes.
//! The connection's own node checks permissions and writes the audit log.

use super::Server;
use super::client_filter::Filter;
use super::peers::{PeerQuery, Peers};
use crate::limits::clients::{
    CLIENT_LIST_BYTES_MAX, CLIENT_LIST_NODE_BYTES_MIN, CLIENT_LIST_WAIT_MS_MAX,
    CLIENTS_DOWN_WAIT_MS_MAX,
};
use crate::worker::Session;
use cluster::node::NodeId;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

const LIST_IS_TOO_LONG: &str = "ERR too many clients to list: add a filter, or send CLIENT LIST to \
                                the cluster port of each node";
const TOO_MANY_LISTS: &str = "ERR too many CLIENT LIST commands are waiting for other nodes";

/// A query about the clients of the node that receives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ClientQuery {
    /// Returns the lines of CLIENT LIST, or null if they are longer than `bytes_max`.
    List { filter: Filter, bytes_max: usize },
    /// Closes connections, and returns their number.
    Kill(Filter),
    /// Returns 1 if the client was blocked, and otherwise 0.
    Unblock { id: u64, with_error: bool },
    /// Returns the ID and user of those clients that receive redirected invalidations. With `adds`,
    /// they become such receivers first.
    Receivers { ids: Vec<u64>, adds: bool },
}

/// The other nodes that a command has to ask.
pub(super) struct OtherNodes {
    peers: Peers,
    nodes: Vec<NodeId>,
}

impl Server {
    /// The other nodes that are up and that `includes` accepts. `None` if there are none, or if the
    /// connection sees only this node.
    pub(super) fn other_nodes(
        &self,
        session: &Session,
        includes: impl Fn(NodeId) -> bool,
    ) -> Option<OtherNodes> {
        if !session.forwards || self.shared.views.get().is_none() || !self.queries.is_open() {
            return None;
        }
        let peers = self.peers();
        let up = peers.up().into_iter().filter_map(NodeId::new);
        let nodes: Vec<NodeId> = up.filter(|node| includes(*node)).collect();
        (!nodes.is_empty()).then_some(OtherNodes { peers, nodes })
    }

    /// Replies to another node.
    pub(super) fn answer_client_query(&self, query: &ClientQuery) -> serde_json::Result<Vec<u8>> {
        match query {
            ClientQuery::List { filter, bytes_max } => {
                serde_json::to_vec(&self.list_clients(filter, *bytes_max))
            }
            ClientQuery::Kill(filter) => serde_json::to_vec(&self.kill_clients(filter, None).0),
            ClientQuery::Unblock { id, with_error } => {
                serde_json::to_vec(&u8::from(self.shared.waiters.unblock(*id, *with_error)))
            }
            ClientQuery::Receivers { ids, adds } => serde_json::to_vec(&self.receivers(ids, *adds)),
        }
    }
}

impl OtherNodes {
    /// The lines of CLIENT LIST, without those of nodes that do not reply. `turns` limits how many
    /// lists are collected at a time.
    pub(super) async fn list(
        self,
        filter: Filter,
        turns: Arc<Semaphore>,
    ) -> Result<String, &'static str> {
        let turn = timeout(Duration::from_millis(CLIENT_LIST_WAIT_MS_MAX), turns.acquire()).await;
        let _turn = turn.map_err(|_| TOO_MANY_LISTS)?;
        let bytes_max = (CLIENT_LIST_BYTES_MAX / self.nodes.len()).max(CLIENT_LIST_NODE_BYTES_MIN);
        let replies = self.ask::<Option<String>>(ClientQuery::List { filter, bytes_max }).await;
        let lists = replies.into_iter().filter_map(|(_, reply)| reply);
        lists.collect::<Option<String>>().ok_or(LIST_IS_TOO_LONG)
    }

    /// Sends a query that changes clients, and adds up their numbers.
    ///
    /// # Errors
    /// If a node is up but does not reply. The clients of a node that is down count as gone.
    pub(super) async fn change(self, query: ClientQuery) -> Result<usize, String> {
        let (mut sum, longest) = (0, Duration::from_millis(CLIENTS_DOWN_WAIT_MS_MAX));
        for (node, reply) in self.ask::<usize>(query).await {
            sum += reply.unwrap_or(0);
            // A call to a node that has just stopped can fail before the node counts as down.
            if reply.is_none()
                && timeout(longest, self.peers.shared.views.until_down(node)).await.is_err()
            {
                let node = node.number();
                return Err(format!(
                    "ERR node {node} is not responding, so the command may have missed its clients"
                ));
            }
        }
        Ok(sum)
    }

    /// Asks all of these nodes at once, within a limited time.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        query: ClientQuery,
    ) -> Vec<(NodeId, Option<T>)> {
        let query = &PeerQuery::Clients(query);
        let ask = |&node: &NodeId| async move {
            let reply = self.peers.ask_while_up(node, query).await;
            (node, reply.and_then(|reply| serde_json::from_slice(&reply).ok()))
        };
        let asked: Vec<_> = self.nodes.iter().map(ask).collect();
        join_all(asked).await
    }
}

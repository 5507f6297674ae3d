//! Queries to other nodes on behalf of one dashboard user. The asking node has checked the user's
//! permissions. Replies are not cached.

use super::super::Server;
use super::actions::NodeTask;
use bytes::Bytes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A query about the node that receives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Query {
    /// Its traffic as this user may see it. Only that node has the whole keys and arguments.
    TrafficFor(String),
    /// The start of a key's value.
    Value { database: u8, name: String },
    /// Performs or describes a task.
    Task { task: NodeTask, is_plan: bool },
    /// When passwords were last used on it.
    PasswordUses,
    /// The latest entries of its audit log.
    Audit,
    /// When the nodes that it considers down went down.
    Outages,
}

impl Server {
    pub(super) fn answer_query(&self, query: Query) -> Option<Bytes> {
        let reply = match query {
            Query::TrafficFor(user) => {
                let users = self.shared.acl.users();
                serde_json::to_vec(&self.traffic(Some(users.by_name(user.as_bytes())?)))
            }
            Query::Value { database, name } => {
                serde_json::to_vec(&self.value(database, name.as_bytes())?)
            }
            Query::Task { task, is_plan } => serde_json::to_vec(&self.run_task(task, is_plan)),
            Query::Audit => serde_json::to_vec(&self.own_audit_rows()),
            Query::Outages => serde_json::to_vec(&self.board.outages.lock().onsets()),
            Query::PasswordUses => serde_json::to_vec(&self.password_uses()),
        };
        reply.ok().map(Bytes::from)
    }

    /// The replies of the other nodes that arrive in time.
    pub(super) async fn query_others<T: DeserializeOwned>(&self, query: &Query) -> Vec<T> {
        let nodes = self.peers().up();
        let replies = join_all(nodes.iter().map(|node| self.queries.ask_one(*node, query)));
        let replies = replies.await.into_iter().flatten();
        replies.filter_map(|reply| serde_json::from_slice(&reply).ok()).collect()
    }
}

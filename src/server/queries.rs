//! The channel for JSON queries between nodes, and the queue in which each query waits on the node
//! that receives it. Commands (`peers`) and the dashboard (`board`) define their own queries.

use super::Server;
use super::peers::PeerQuery;
use crate::limits::board::NEIGHBOURS_MS_MAX;
use crate::limits::primary::QUERY_PREFIX_BYTES;
use bytes::Bytes;
use crabcache_common::vitals::Neighbours;
use serde::Serialize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Sends queries to other nodes. There are no replies until the data plane has started.
#[derive(Clone, Default)]
pub(super) struct QueryChannel(Arc<OnceLock<Arc<dyn Neighbours>>>);

impl QueryChannel {
    pub(super) fn open(&self, neighbours: Arc<dyn Neighbours>) {
        let _ = self.0.set(neighbours);
    }

    pub(super) fn is_open(&self) -> bool {
        self.0.get().is_some()
    }

    /// Queries one node, and waits for a short time.
    pub(super) async fn ask_one(&self, node: u64, query: &impl Serialize) -> Option<Bytes> {
        let reply = self.ask_patiently(node, query);
        tokio::time::timeout(Duration::from_millis(NEIGHBOURS_MS_MAX), reply).await.ok()?
    }

    /// Queries one node, and waits as long as a call may last.
    pub(super) async fn ask_patiently(&self, node: u64, query: &impl Serialize) -> Option<Bytes> {
        let body = serde_json::to_vec(query).ok()?;
        self.0.get()?.ask(node, body.into()).await
    }
}

/// A queue of received queries. A query waits only for earlier ones in the same queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueryQueue {
    /// SCRIPT KILL and FUNCTION KILL.
    Kill,
    /// The queries of other commands, such as WAITAOF and ACL SETUSER, and of the balancer.
    Commands,
    /// The queries of the dashboard and of CRABCACHE INSIGHT, which can be slow, and unknown ones.
    Dashboard,
}

impl QueryQueue {
    /// Chooses the queue from the start of a query, since the caller's thread must not be delayed.
    pub(crate) fn of(query: &[u8]) -> QueryQueue {
        match serde_json::from_slice(&query[..query.len().min(QUERY_PREFIX_BYTES)]) {
            Ok(PeerQuery::Command(command)) if command.is_kill() => QueryQueue::Kill,
            Ok(PeerQuery::Insight(_)) => QueryQueue::Dashboard,
            Ok(_) => QueryQueue::Commands,
            // The name comes first, so any other query fails before the end of the prefix.
            Err(error) if error.is_eof() => QueryQueue::Commands,
            Err(_) => QueryQueue::Dashboard,
        }
    }
}

impl Server {
    /// Sets how other nodes are queried.
    pub fn set_neighbours(&self, neighbours: Arc<dyn Neighbours>) {
        self.queries.open(neighbours);
    }

    /// Replies to another node's query. Returns `None` if the query is of a later release, or
    /// about a key that a long command has locked.
    pub fn answer_neighbour(&self, query: &[u8]) -> Option<Bytes> {
        match serde_json::from_slice(query) {
            Ok(query) => self.answer_peer(&query),
            Err(_) => self.operator.upgrade()?.answer_other_dashboard(query),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{PeerQuery, QUERY_PREFIX_BYTES, QueryQueue, Serialize};
    use crabcache_common::vitals::Question;

    fn queue(query: impl Serialize) -> QueryQueue {
        QueryQueue::of(&serde_json::to_vec(&query).unwrap())
    }

    #[test]
    fn length_does_not_change_the_queue() {
        for length in 0..2 * QUERY_PREFIX_BYTES {
            let name = format!("{}ü\0", "a".repeat(length));
            assert_eq!(queue(PeerQuery::Refusal(name.clone())), QueryQueue::Commands);
            assert_eq!(queue(Question::Key(name.into())), QueryQueue::Dashboard);
        }
    }
}

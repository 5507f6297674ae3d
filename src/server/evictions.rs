//! `INFO evictions`: the evicted keys of every node that is up. With it, a client that reaches only
//! one node can tell whether the cluster has kept what it wrote.

use super::Server;
use super::peers::PeerQuery;
use cluster::node::NodeId;
use crabcache_protocol::command::Args;
use futures_util::future::join_all;

/// Whether these are the arguments of `INFO evictions`.
pub(super) fn is_requested(sections: Args<'_>) -> bool {
    sections.len() == 1 && sections.get(0).eq_ignore_ascii_case(b"evictions")
}

impl Server {
    /// The keys that this node has evicted since it started, regardless of CONFIG RESETSTAT.
    pub(super) fn evicted_keys(&self) -> u64 {
        let databases = self.shard_stats.databases();
        databases.iter().flat_map(|(shards, _)| shards).map(|shard| shard.evictions).sum()
    }

    /// The text of the section. A node that does not reply is listed as `unknown`.
    pub(super) fn evictions_info(&self) -> impl Future<Output = String> + use<> {
        let me = self.shared.views.get().map_or(1, |view| view.me().number());
        let own = format!("# Evictions\r\nnode{me}:{}\r\n", self.evicted_keys());
        let peers = self.peers();
        async move {
            let line = |node: NodeId| {
                let peers = &peers;
                async move {
                    let reply = peers.ask_while_up(node, &PeerQuery::Evictions).await;
                    let count = reply.and_then(|reply| serde_json::from_slice::<u64>(&reply).ok());
                    let count = count.map_or("unknown".to_owned(), |count| count.to_string());
                    format!("node{}:{count}\r\n", node.number())
                }
            };
            let lines: Vec<_> = peers.up().into_iter().filter_map(NodeId::new).map(line).collect();
            own + &join_all(lines).await.concat()
        }
    }
}

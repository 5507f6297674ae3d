//! Lists the pinned databases that have keys, with their size, policy and nodes.

use super::super::Server;
use cluster::database::Database;
use serde::{Deserialize, Serialize};

/// A database as one node stores it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    database: u8,
    keys: u64,
    bytes: u64,
    /// Its quota; `None` without one.
    max_bytes: Option<u64>,
    policy: String,
    /// The node that reports it; 0 without a cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
}

/// A database of the cluster, with the figures of its primary, or else of a replica.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    #[serde(flatten)]
    stored: Stored,
    /// `None` if it has no primary; 0 without a cluster.
    primary: Option<u64>,
    /// The other nodes that store it and have replied.
    replicas: Vec<u64>,
}

impl Server {
    /// The pinned databases that have keys on this node. Never blocks on a shard.
    pub(super) fn stored_databases(&self) -> Vec<Stored> {
        let (shards, node) = (self.shard_stats.all_shards(), Some(self.number().unwrap_or(0)));
        let config = self.config.lock();
        let stored = |database: Database| {
            let stats = &shards[self.shared.engine.shards_of(database).start];
            (stats.items > 0).then(|| Stored {
                database: database.number(),
                keys: stats.items,
                bytes: stats.used_bytes,
                max_bytes: config.databases.max_memory.get(&database).copied(),
                policy: config.policy_of(database).name().to_owned(),
                node,
            })
        };
        Database::pinned().filter_map(stored).collect()
    }

    /// Joins the reports of all nodes.
    pub(super) fn database_rows(&self, reports: &[Stored]) -> Vec<Row> {
        let view = self.shared.views.get();
        let row = |database: Database| {
            let primary = match &view {
                Some(view) => view.topology().owner(database.group()?).map(|node| node.number()),
                None => Some(0),
            };
            let copies = reports.iter().filter(|stored| stored.database == database.number());
            let best = copies.clone().max_by_key(|stored| stored.node == primary)?;
            let nodes = copies.filter_map(|stored| stored.node);
            let mut replicas: Vec<u64> = nodes.filter(|node| Some(*node) != primary).collect();
            replicas.sort_unstable();
            Some(Row { stored: Stored { node: None, ..best.clone() }, primary, replicas })
        };
        Database::pinned().filter_map(row).collect()
    }
}

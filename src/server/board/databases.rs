//! Lists the databases with their size, policy, nodes and failed commands.

use super::super::Operator;
use cluster::database::Database;
use crabcache_common::config::Config;
use crabcache_common::vitals::Question;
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

impl Stored {
    fn empty(database: Database, config: &Config) -> Stored {
        Stored {
            database: database.number(),
            max_bytes: config.databases.max_memory.get(&database).copied(),
            policy: config.policy_of(database).name().to_owned(),
            ..Stored::default()
        }
    }
}

/// A database of the cluster, with the figures of its primary, or else of a replica.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    #[serde(flatten)]
    stored: Stored,
    /// `None` for database 0 and if it has no primary; 0 without a cluster.
    primary: Option<u64>,
    /// The other nodes that store it and have replied.
    replicas: Vec<u64>,
}

/// A node's part of the figures that are summed over all nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Counts {
    node: u64,
    /// The keys of database 0 in the groups that the node leads.
    keys: u64,
    /// The memory of those keys.
    bytes: u64,
    /// The commands that failed in the last minute, by database.
    failures: Vec<u64>,
}

/// A row of the overview's table of databases.
#[derive(Debug, Serialize)]
pub(super) struct OverviewRow {
    #[serde(flatten)]
    row: Row,
    failures: u64,
    /// Whether keys may be missing from the figures, because a node has not replied.
    partial: bool,
}

impl Operator {
    /// The pinned databases that have keys on this node. Never blocks on a shard.
    pub(super) fn stored_databases(&self) -> Vec<Stored> {
        let (shards, node) =
            (self.server.shard_stats.all_shards(), Some(self.number().unwrap_or(0)));
        let config = self.server.config.lock();
        let stored = |database: Database| {
            let stats = &shards[self.shared.engine.shards_of(database).start];
            (stats.items > 0).then(|| Stored {
                keys: stats.items,
                bytes: stats.used_bytes,
                node,
                ..Stored::empty(database, &config)
            })
        };
        Database::pinned().filter_map(stored).collect()
    }

    /// This node's counts. Never blocks on a shard.
    pub(super) fn database_counts(&self) -> Counts {
        let (keys, bytes) = self.database_0_size();
        let failures = Database::all().map(|database| self.recent_failures(database)).collect();
        Counts { node: self.number().unwrap_or(0), keys, bytes, failures }
    }

    /// Database 0, and the others that have keys, a quota or failed commands.
    pub(super) async fn all_database_rows(&self) -> Vec<OverviewRow> {
        let others = self.ask_others::<Counts>(self.seen().as_ref(), Question::AllDatabases);
        let (mut counts, pinned) = tokio::join!(others, self.pinned_database_rows());
        counts.push(self.database_counts());
        let mut pinned = pinned.into_iter().peekable();
        let overview_row = |database: Database| {
            let reported = pinned.next_if(|row| row.stored.database == database.number());
            let partial = reported.is_none() && !self.have_primaries_replied(database, &counts);
            let mut row = reported.unwrap_or_else(|| self.empty_database_row(database));
            if !database.is_pinned() {
                row.stored.keys = counts.iter().map(|node| node.keys).sum();
                row.stored.bytes = counts.iter().map(|node| node.bytes).sum();
            }
            let failures: u64 =
                counts.iter().filter_map(|it| it.failures.get(database.index())).sum();
            let is_used = row.stored.keys > 0 || row.stored.max_bytes.is_some() || failures > 0;
            (is_used || !database.is_pinned()).then_some(OverviewRow { row, failures, partial })
        };
        Database::all().filter_map(overview_row).collect()
    }

    fn have_primaries_replied(&self, database: Database, replies: &[Counts]) -> bool {
        let Some(view) = self.shared.views.get() else { return true };
        database.groups().all(|group| {
            let primary = view.topology().owner(group).map(|node| node.number());
            replies.iter().any(|reply| Some(reply.node) == primary)
        })
    }

    fn empty_database_row(&self, database: Database) -> Row {
        let (primary, replicas) = match (database.group(), self.shared.views.get()) {
            (None, _) => (None, Vec::new()),
            (Some(_), None) => (Some(0), Vec::new()),
            (Some(group), Some(view)) => {
                let holders = view.topology().holders(group);
                let replicas = holders.replicas.iter().map(|node| node.number()).collect();
                (holders.primary.map(|node| node.number()), replicas)
            }
        };
        Row { stored: Stored::empty(database, &self.server.config.lock()), primary, replicas }
    }

    /// The numbers of database 0 and of the pinned databases that have keys.
    pub(super) async fn databases_with_keys(&self) -> Vec<u8> {
        let pinned = self.pinned_database_rows().await;
        [0].into_iter().chain(pinned.iter().map(|row| row.stored.database)).collect()
    }

    /// The pinned databases that have keys on any node.
    pub(super) async fn pinned_database_rows(&self) -> Vec<Row> {
        let others = self.ask_others::<Vec<Stored>>(self.seen().as_ref(), Question::Databases);
        let mut reports = others.await.concat();
        reports.extend(self.stored_databases());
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

//! Pinned databases in CRABCACHE STATUS: their sizes, which their nodes report, and where they are.

use super::status::numbers;
use crate::server::peers::PeerQuery;
use crate::server::{Operator, Server};
use cluster::control::{ControlState, GroupConfig};
use cluster::database::Database;
use cluster::node::NodeId;
use cluster::published::Published;
use cluster::slot::Group;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A node's reply to [`PeerQuery::DatabaseSizes`]: its non-empty pinned databases by number.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::server) struct DatabaseSizes(BTreeMap<u8, Size>);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Size {
    keys: u64,
    bytes: u64,
}

/// The sizes that the nodes have reported, by node number.
pub(super) type Reports = BTreeMap<u64, DatabaseSizes>;

impl DatabaseSizes {
    pub(in crate::server) fn of(server: &Server) -> DatabaseSizes {
        let shards = server.shard_stats.all_shards();
        let size = |database: Database| {
            let stats = shards.get(server.shared.engine.shard_of_group(database.group()?))?;
            let size = Size { keys: stats.items, bytes: stats.used_bytes };
            (size.keys > 0).then_some((database.number(), size))
        };
        DatabaseSizes(Database::pinned().filter_map(size).collect())
    }
}

impl Operator {
    /// The sizes on this node and on the others that reply in time.
    pub(super) fn database_sizes(
        &self,
        published: &Published,
    ) -> impl Future<Output = Reports> + Send + use<> {
        let me = published.me.filter(|_| published.state.has_databases());
        let own = me.map(|me| (me.node.number(), DatabaseSizes::of(&self.server)));
        let peers = self.server.peers();
        async move {
            let Some(own) = own else { return Reports::new() };
            peers.ask_all(&PeerQuery::DatabaseSizes).await.into_iter().chain([own]).collect()
        }
    }
}

/// The pinned databases that have keys, may have keys, or have their own placement or mode.
pub(super) fn json(state: &ControlState, up: &BTreeSet<NodeId>, reports: &Reports) -> Vec<Value> {
    let entry = |(group, config): (Group, &GroupConfig)| {
        let database = group.database();
        let primary = config.primary.map(|member| member.node).filter(|node| up.contains(node));
        let complete = config.in_sync.iter().filter(|member| state.is_current(**member));
        let complete = complete.map(|member| member.node);
        let replicas: Vec<NodeId> = complete.filter(|node| Some(*node) != primary).collect();
        let report = primary.iter().chain(&replicas).find_map(|node| reports.get(&node.number()));
        let size = report.map(|sizes| sizes.0.get(&database.number()).copied().unwrap_or_default());
        let is_separate = database != Database::STANDALONE && !state.follows_standalone(group);
        (is_separate
            || state.settings.chosen_sync_databases().is_some_and(|it| it.contains(database))
            || size.is_none_or(|size| size.keys > 0))
        .then(|| {
            json!({
                "database": database.number(),
                "keys": size.map(|size| size.keys),
                "bytes": size.map(|size| size.bytes),
                "primary": primary.map(NodeId::number),
                "replicas": numbers(&replicas),
                "separate": is_separate,
            })
        })
    };
    state.pinned_groups().filter_map(entry).collect()
}

/// The pinned databases that wait for nodes that are down, by the numbers of those nodes.
pub(super) fn awaited(
    state: &ControlState,
    up: &BTreeSet<NodeId>,
) -> BTreeMap<Vec<u64>, Vec<Database>> {
    let mut awaited: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (group, _) in state.pinned_groups().filter(|(group, _)| !state.is_sync(*group)) {
        let nodes = state.awaited_nodes(group, up);
        if !nodes.is_empty() {
            awaited.entry(numbers(&nodes)).or_default().push(group.database());
        }
    }
    awaited
}

/// The numbers of the pinned databases whose configuration matches.
pub(super) fn matching(state: &ControlState, matches: impl Fn(&GroupConfig) -> bool) -> Vec<u8> {
    let groups = state.pinned_groups().filter(|(_, config)| matches(config));
    groups.map(|(group, _)| group.database().number()).collect()
}

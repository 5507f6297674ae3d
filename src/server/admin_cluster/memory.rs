//! Refuses requests, such as a drain, after which the data would not fit. This is an estimate
//! that spares the cluster a move that would stop halfway. The receiving nodes enforce their own
//! limits.

use super::asked::{Asked, Verb};
use super::growth::{self, Usage};
use super::settings;
use crate::server::peers::PeerQuery;
use crate::server::{Operator, Server};
use cluster::control::{ControlState, Settings};
use cluster::database::Database;
use cluster::node::{NodeId, Phase};
use cluster::replication::Capacity;
use crabcache_common::insight::Curve;
use crabcache_engine::engine::StoreStats;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A node's reply to [`PeerQuery::Memory`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::server) struct NodeMemory {
    /// Approximate size of the items that other nodes would have to keep.
    data_bytes: u64,
    /// Memory for new replicas; `None` if the node can always make space.
    free_bytes: Option<u64>,
    /// Size of all items in database 0.
    pub(super) spread_bytes: u64,
    /// The same for the pinned databases.
    pub(super) pinned_bytes: u64,
    /// Details by database.
    usage: Usage,
    /// The miss-ratio curve of database 0.
    pub(super) curve: Option<Curve>,
}

impl NodeMemory {
    pub(in crate::server) fn of(server: &Server) -> NodeMemory {
        let (capacity, databases) =
            (server.shared.engine.capacity(), server.shard_stats.databases());
        let curve = server.shared.insight.curve(Database::SPREAD);
        let config = server.config.lock();
        let kept_bytes = |(database, (shards, _)): (Database, &(Vec<StoreStats>, u64))| {
            let sum = |number: fn(&StoreStats) -> u64| shards.iter().map(number).sum::<u64>();
            let (items, bytes) = (sum(|shard| shard.items), sum(|shard| shard.live_bytes));
            // Keys that the policy may evict are evicted to make the rest fit.
            let evictable = match config.policy_of(database) {
                policy if policy.is_for_cache() => return sum(|shard| shard.state_bytes),
                policy if policy.only_volatile() => sum(|shard| shard.items_with_deadline),
                _ => 0,
            };
            let kept = u128::from(bytes) * u128::from(items.saturating_sub(evictable));
            u64::try_from(kept / u128::from(items.max(1))).unwrap_or(bytes)
        };
        let data_bytes = Database::all().zip(&databases).map(kept_bytes).sum();
        let live_bytes = |is_pinned: bool| {
            let all = Database::all().zip(&databases);
            let matching = all.filter(|(database, _)| database.is_pinned() == is_pinned);
            matching.flat_map(|(_, (shards, _))| shards).map(|shard| shard.live_bytes).sum()
        };
        NodeMemory {
            data_bytes,
            free_bytes: capacity.map(Capacity::free_bytes),
            spread_bytes: live_bytes(false),
            pinned_bytes: live_bytes(true),
            usage: Usage::new(&config, &databases),
            curve,
        }
    }
}

/// The active node that a request would empty.
pub(super) fn emptied_node(asked: &Asked, state: &ControlState) -> Option<NodeId> {
    let Asked::Node { node, verb: Verb::Drain | Verb::Remove, .. } = asked else { return None };
    state.nodes.get(node).filter(|known| known.phase == Phase::Active).map(|_| *node)
}

impl Operator {
    /// The memory of this node and of the others that reply in time, by node number.
    pub(super) fn cluster_memory(
        &self,
        me: Option<NodeId>,
    ) -> impl Future<Output = BTreeMap<u64, NodeMemory>> + Send + use<> {
        let own = me.map(|me| (me.number(), NodeMemory::of(&self.server)));
        let peers = self.server.peers();
        async move { peers.ask_all(&PeerQuery::Memory).await.into_iter().chain(own).collect() }
    }
}

/// The settings that a request would put in force, if they may need more memory.
fn growing_settings(asked: &Asked, state: &ControlState) -> Option<Settings> {
    let Asked::Settings { pairs, .. } = asked else { return None };
    settings::changed(state, pairs).ok().filter(|new| growth::may_need_memory(&state.settings, new))
}

/// Whether a request has to pass [`check_fit`].
pub(super) fn needs_check(asked: &Asked, state: &ControlState) -> bool {
    emptied_node(asked, state).is_some() || growing_settings(asked, state).is_some()
}

/// Checks that the nodes have the memory that a request needs.
pub(super) fn check_fit(
    asked: &Asked,
    state: &ControlState,
    memory: &BTreeMap<u64, NodeMemory>,
) -> Result<(), String> {
    if let Some(settings) = growing_settings(asked, state) {
        let nodes = memory.iter().filter_map(|(id, it)| Some((NodeId::new(*id)?, &it.usage)));
        return growth::check_fit(state, &settings, &nodes.collect());
    }
    emptied_node(asked, state).map_or(Ok(()), |node| check_drain(state, node, memory))
}

/// Checks that the other nodes have memory for the replicas of `node`. Unknown sizes pass.
fn check_drain(
    state: &ControlState,
    node: NodeId,
    memory: &BTreeMap<u64, NodeMemory>,
) -> Result<(), String> {
    let others = state.nodes.iter().filter(|(id, known)| **id != node && known.takes_copies());
    let free: Option<Vec<u64>> =
        others.map(|(id, _)| memory.get(&id.number())?.free_bytes).collect();
    let (Some(free), Some(source)) = (free, memory.get(&node.number())) else { return Ok(()) };
    // With fewer nodes than the replication factor, each of them already has every group.
    let is_copied = free.len() >= state.settings.factor_of(Database::SPREAD);
    let free_bytes = free.into_iter().fold(0, u64::saturating_add);
    if !is_copied || source.data_bytes <= free_bytes {
        return Ok(());
    }
    Err(format!(
        "ERR not enough memory: node {} holds {} MiB, but the other nodes have {} MiB free for \
         replicas and memory.policy does not let them evict; raise their memory.max_memory, add a \
         node, or lower replication_factor",
        node.number(),
        source.data_bytes.div_ceil(1 << 20),
        free_bytes >> 20
    ))
}

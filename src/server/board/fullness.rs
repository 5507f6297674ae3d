//! Measures the data that this node cannot evict.

use super::super::Operator;
use cluster::database::Database;
use crabcache_common::metrics::NodeFacts;
use crabcache_common::vitals::{Finding, Unevictable, memory_nearly_full};
use crabcache_engine::engine::StoreStats;

impl Operator {
    /// The finding of this node if that data is near a limit. Never blocks on a shard.
    pub(super) fn fullness(&self, facts: &NodeFacts, shards: &[StoreStats]) -> Option<Finding> {
        let (engine, node) = (&self.shared.engine, self.number());
        let measure = |database: Database| {
            let (bytes, keys) = engine.unevictable_size(database);
            let own = &shards[engine.shards_of(database)];
            let dead_bytes: u64 = own.iter().map(|shard| shard.dead_bytes).sum();
            // A primary's limit also reflects the memory of its replicas, so only it reports.
            let is_replica = database.is_pinned() && self.primary_number(database) != node;
            let limit = || engine.share_bytes(database).or(facts.quotas.get(&database).copied());
            let limit_bytes = if keys == 0 || is_replica { None } else { limit() };
            Unevictable { database, keys, bytes: bytes.saturating_sub(dead_bytes), limit_bytes }
        };
        memory_nearly_full(node, facts, &Database::all().map(measure).collect::<Vec<_>>())
    }
}

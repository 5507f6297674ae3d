//! Key counts of the whole cluster, for INFO on a connection that sees it as one server, and for
//! CRABCACHE STATUS.

use super::Operator;
use super::peers::{PeerQuery, Peers};
use cluster::database::{DATABASES, Database};
use cluster::published::Published;
use crabcache_common::clock;
use crabcache_common::metrics::KeyspaceFacts;
use crabcache_engine::engine::{StatsReader, StoreStats};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The key counts of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct NodeKeys {
    #[serde(flatten)]
    spread: KeyCounts,
    /// The pinned databases that have keys, with their numbers.
    pinned: Vec<(u8, KeyCounts)>,
}

/// The key counts of one database on one node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct KeyCounts {
    /// Keys of the groups that it is the primary of.
    primary_keys: u64,
    /// All keys that it stores, with those of its replicas.
    stored_keys: u64,
    /// Stored keys with a TTL.
    expiring_keys: u64,
    mean_ttl_ms: u64,
    /// Memory of the stored keys.
    stored_bytes: u64,
}

impl KeyCounts {
    /// Estimates the memory of the keys that the node is the primary of.
    fn primary_bytes(&self) -> Option<u64> {
        let scaled = u128::from(self.stored_bytes) * u128::from(self.primary_keys);
        u64::try_from(scaled / u128::from(self.stored_keys.max(1))).ok()
    }
}

/// The size of database 0 without replicas. A number is `None` unless all primaries reported it.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct SpreadSize {
    pub(super) keys: Option<u64>,
    bytes: Option<u64>,
}

impl Operator {
    /// The keys and bytes of database 0 in the groups that this node leads.
    pub(super) fn database_0_size(&self) -> (u64, u64) {
        let own = NodeKeys::of(&self.server.shard_stats).spread;
        (own.primary_keys, own.primary_bytes().unwrap_or(0))
    }

    /// The size of database 0 in the whole cluster, for which it waits a little.
    pub(super) fn spread_size(
        &self,
        published: &Published,
    ) -> impl Future<Output = SpreadSize> + Send + use<> {
        let primaries: BTreeSet<Option<u64>> = published
            .state
            .groups()
            .map(|(_, config)| Some(config.primary?.node.number()))
            .collect();
        let own = published.me.map(|me| (me.node.number(), NodeKeys::of(&self.server.shard_stats)));
        let peers = self.server.peers();
        async move {
            let others = peers.ask_all::<NodeKeys>(&PeerQuery::Keyspace).await;
            let replies: BTreeMap<u64, NodeKeys> = others.into_iter().chain(own).collect();
            let counts = || primaries.iter().map(|node| Some(replies.get(node.as_ref()?)?.spread));
            SpreadSize {
                keys: counts().map(|it| Some(it?.primary_keys)).sum(),
                bytes: counts().map(|it| it?.primary_bytes()).sum(),
            }
        }
    }
}

impl NodeKeys {
    pub(super) fn of(reader: &StatsReader) -> NodeKeys {
        let databases = reader.databases();
        let counts = |database: Database| {
            let (shards, primary_keys) = &databases[database.index()];
            KeyCounts {
                primary_keys: *primary_keys,
                stored_keys: shards.iter().map(|shard| shard.items).sum(),
                expiring_keys: shards.iter().map(|shard| shard.items_with_deadline).sum(),
                mean_ttl_ms: StoreStats::mean_ttl_ms(shards, clock::now().0),
                stored_bytes: shards.iter().map(|shard| shard.used_bytes).sum(),
            }
        };
        let pinned = Database::pinned().map(|database| (database.number(), counts(database)));
        let pinned = pinned.filter(|(_, counts)| counts.stored_keys > 0).collect();
        NodeKeys { spread: counts(Database::SPREAD), pinned }
    }

    fn counts(&self, database: usize) -> Option<KeyCounts> {
        let pinned = self.pinned.iter().find(|(number, _)| usize::from(*number) == database);
        if database == 0 { Some(self.spread) } else { pinned.map(|(_, counts)| *counts) }
    }
}

/// Adds the counts of the other nodes to those of this one, for each database.
pub(super) async fn of_cluster(peers: &Peers, own: NodeKeys) -> [KeyspaceFacts; DATABASES] {
    let others = peers.ask_all::<NodeKeys>(&PeerQuery::Keyspace).await;
    let nodes: Vec<NodeKeys> = others.into_iter().map(|(_, keys)| keys).chain([own]).collect();
    std::array::from_fn(|database| {
        total(&nodes.iter().filter_map(|node| node.counts(database)).collect::<Vec<_>>())
    })
}

/// Nodes count keys with a TTL over primaries and replicas together, so that sum is scaled down. It
/// is exact while all groups have the same number of replicas.
fn total(nodes: &[KeyCounts]) -> KeyspaceFacts {
    let sum =
        |number: fn(&KeyCounts) -> u128| nodes.iter().map(number).fold(0, u128::saturating_add);
    let (keys, stored) =
        (sum(|node| node.primary_keys.into()), sum(|node| node.stored_keys.into()));
    let expiring = sum(|node| node.expiring_keys.into());
    let ttls = sum(|node| u128::from(node.mean_ttl_ms) * u128::from(node.expiring_keys));
    let narrow = |number: u128| u64::try_from(number).unwrap_or(u64::MAX);
    KeyspaceFacts {
        keys: narrow(keys),
        expiring_keys: narrow(expiring.saturating_mul(keys).div_ceil(stored.max(1))),
        mean_ttl_ms: narrow(ttls / expiring.max(1)),
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyCounts, total};

    #[test]
    fn replicas_are_not_counted_twice() {
        let node = |primary_keys, mean_ttl_ms| KeyCounts {
            primary_keys,
            stored_keys: 10,
            expiring_keys: 4,
            mean_ttl_ms,
            stored_bytes: 0,
        };
        let all = total(&[node(3, 1000), node(7, 3000)]);
        assert_eq!((all.keys, all.expiring_keys, all.mean_ttl_ms), (10, 4, 2000));
        assert_eq!(total(&[KeyCounts::default()]).keys, 0);
    }
}

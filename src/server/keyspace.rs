//! Key counts of the whole cluster, for INFO on a connection that sees it as one server.

use super::peers::{PeerQuery, Peers};
use crate::clock;
use crate::engine::{StatsReader, StoreStats};
use crate::metrics::KeyspaceFacts;
use cluster::database::{DATABASES, Database};
use serde::{Deserialize, Serialize};

/// The key counts of one node. Nodes of older versions know only those of database 0.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct NodeKeys {
    #[serde(flatten)]
    spread: KeyCounts,
    /// The pinned databases that have keys, with their numbers.
    #[serde(default)]
    pinned: Vec<(u8, KeyCounts)>,
}

/// The key counts of one database on one node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct KeyCounts {
    /// Keys of the groups that it is the primary of.
    primary_keys: u64,
    /// All keys that it stores, with those of its replicas.
    stored_keys: u64,
    /// Stored keys with a TTL.
    expiring_keys: u64,
    mean_ttl_ms: u64,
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
    use super::{KeyCounts, NodeKeys, total};

    #[test]
    fn replies_are_compatible_with_nodes_without_pinned_databases() {
        let mut keys: NodeKeys = serde_json::from_str(r#"{"primary_keys":7}"#).unwrap();
        assert!(keys.counts(0).unwrap().primary_keys == 7 && keys.counts(3).is_none());
        keys.pinned.push((3, KeyCounts::default()));
        let text = serde_json::to_string(&keys).unwrap();
        assert_eq!(serde_json::from_str::<KeyCounts>(&text).unwrap().primary_keys, 7);
        assert!(serde_json::from_str::<NodeKeys>(&text).unwrap().counts(3).is_some());
    }

    #[test]
    fn replicas_are_not_counted_twice() {
        let node = |primary_keys, mean_ttl_ms| KeyCounts {
            primary_keys,
            stored_keys: 10,
            expiring_keys: 4,
            mean_ttl_ms,
        };
        let all = total(&[node(3, 1000), node(7, 3000)]);
        assert_eq!((all.keys, all.expiring_keys, all.mean_ttl_ms), (10, 4, 2000));
        assert_eq!(total(&[KeyCounts::default()]).keys, 0);
    }
}

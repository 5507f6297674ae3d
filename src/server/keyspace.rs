//! Key counts of the whole cluster, for INFO on a connection that sees it as one server.

use super::peers::{PeerQuery, Peers};
use crate::clock;
use crate::engine::{StatsReader, StoreStats};
use crate::metrics::KeyspaceFacts;
use serde::{Deserialize, Serialize};

/// The key counts of one node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KeyCounts {
    /// Keys of the groups that it is the primary of.
    primary_keys: u64,
    /// All keys that it stores, with those of its replicas.
    stored_keys: u64,
    /// Stored keys with a TTL.
    expiring_keys: u64,
    mean_ttl_ms: u64,
}

impl KeyCounts {
    pub(super) fn of(reader: &StatsReader) -> KeyCounts {
        let shards = reader.shards();
        KeyCounts {
            primary_keys: reader.primary_items(),
            stored_keys: shards.iter().map(|shard| shard.items).sum(),
            expiring_keys: shards.iter().map(|shard| shard.items_with_deadline).sum(),
            mean_ttl_ms: StoreStats::mean_ttl_ms(&shards, clock::now().0),
        }
    }
}

/// Adds the counts of the other nodes to those of this one.
pub(super) async fn of_cluster(peers: &Peers, own: KeyCounts) -> KeyspaceFacts {
    let others = peers.ask_all::<KeyCounts>(&PeerQuery::Keyspace).await;
    total(&others.into_iter().map(|(_, counts)| counts).chain([own]).collect::<Vec<_>>())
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
        };
        let all = total(&[node(3, 1000), node(7, 3000)]);
        assert_eq!((all.keys, all.expiring_keys, all.mean_ttl_ms), (10, 4, 2000));
        assert_eq!(total(&[KeyCounts::default()]).keys, 0);
    }
}

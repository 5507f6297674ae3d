//! Refuses settings that add replicas or end eviction if a node could not hold the result. Like the
//! check before a drain, this is an estimate, and keys that may be evicted do not count. Pure.

use cluster::control::{ControlState, Settings};
use cluster::database::{Database, DatabaseSet};
use cluster::node::NodeId;
use cluster::replication::Capacity;
use crabcache_common::config::Config;
use crabcache_engine::engine::StoreStats;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a node holds and may hold.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Usage {
    max_bytes: Option<u64>,
    max_items: Option<u64>,
    /// One entry for each database, in order.
    databases: Vec<DatabaseUsage>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct DatabaseUsage {
    /// The size of the items and their index.
    bytes: u64,
    /// Memory that does not grow with the number of items.
    overhead_bytes: u64,
    items: u64,
    items_with_ttl: u64,
    /// The number and the size of the items that the policy `auto` keeps as state.
    #[serde(default)]
    state: (u64, u64),
    /// What the node may evict while the database is asynchronous, and while it is synchronous.
    evictable: [Evictable; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Evictable {
    /// All but state.
    All,
    WithTtl,
    Nothing,
}

/// Data that a node cannot evict.
#[derive(Clone, Copy, Default)]
struct Need {
    bytes: u64,
    items: u64,
}

impl Usage {
    /// Describes a node with these settings, given the statistics of each database's shards.
    pub(super) fn new(config: &Config, stats: &[(Vec<StoreStats>, u64)]) -> Usage {
        let modes = [DatabaseSet::default(), DatabaseSet::ALL].map(|synchronous| {
            let mut config = config.clone();
            config.memory.synchronous = synchronous;
            config
        });
        let describe = |(database, (shards, _)): (Database, &(Vec<StoreStats>, u64))| {
            let sum = |number: fn(&StoreStats) -> u64| shards.iter().map(number).sum::<u64>();
            let bytes = sum(|it| it.live_bytes + it.index_bytes);
            let used = sum(|it| it.used_bytes.saturating_sub(it.dead_bytes));
            DatabaseUsage {
                bytes,
                overhead_bytes: used.saturating_sub(bytes),
                items: sum(|it| it.items),
                items_with_ttl: sum(|it| it.items_with_deadline),
                state: (sum(|it| it.state_items), sum(|it| it.state_bytes)),
                evictable: modes.each_ref().map(|config| match config.policy_of(database) {
                    policy if policy.is_for_cache() => Evictable::All,
                    policy if policy.only_volatile() => Evictable::WithTtl,
                    _ => Evictable::Nothing,
                }),
            }
        };
        Usage {
            max_bytes: config.memory.max_bytes(),
            max_items: config.memory.items_bound(),
            databases: Database::all().zip(stats).map(describe).collect(),
        }
    }
}

/// Whether the new settings add replicas or change a database's mode, and with it its eviction.
pub(super) fn may_need_memory(before: &Settings, after: &Settings) -> bool {
    before.synchronous() != after.synchronous()
        || Database::all().any(|database| after.factor_of(database) > before.factor_of(database))
}

/// Checks that each node can hold what these settings add. Nodes without a report pass.
pub(super) fn check_fit(
    state: &ControlState,
    settings: &Settings,
    nodes: &BTreeMap<NodeId, &Usage>,
) -> Result<(), String> {
    let (before, after) = (needs(state, &state.settings, nodes), needs(state, settings, nodes));
    // The node that lacks the most, with its limit and the limit that it needs.
    let shortest = |amount: fn(&Need) -> u64, limit: fn(&Usage) -> Option<u64>| {
        let growing = after.iter().filter(|(id, need)| amount(need) > amount(&before[*id]));
        let limits = growing.filter_map(|(id, need)| {
            Some((id.number(), limit(nodes[id])?, Capacity::limit_for(amount(need))))
        });
        limits.filter(|(_, has, needs)| needs > has).max_by_key(|(_, has, needs)| needs - has)
    };
    let bytes = shortest(|it| it.bytes, |it| it.max_bytes).map(|(node, has, needs)| {
        let (has, needs) = (has >> 20, needs.div_ceil(1 << 20));
        format!(
            "node {node} would need a memory.max_memory of about {needs} MiB, but has {has} MiB"
        )
    });
    let items = shortest(|it| it.items, |it| it.max_items).map(|(node, has, needs)| {
        format!("node {node} would need a memory.max_items of about {needs}, but has {has}")
    });
    bytes.or(items).map_or(Ok(()), |shortage| {
        Err(format!(
            "ERR not enough memory for the keys that cannot be evicted under these settings: \
             {shortage}; raise the limit on all nodes, add nodes, or delete keys"
        ))
    })
}

/// What each node would have to keep once the groups are placed according to these settings.
fn needs(
    state: &ControlState,
    settings: &Settings,
    nodes: &BTreeMap<NodeId, &Usage>,
) -> BTreeMap<NodeId, Need> {
    let planned = state.planned_replicas(settings);
    let mut needs: BTreeMap<_, _> = nodes.keys().map(|id| (*id, Need::default())).collect();
    for (index, database) in Database::all().enumerate() {
        let sum = |number: fn(&DatabaseUsage) -> u64| -> u64 {
            nodes.values().filter_map(|node| node.databases.get(index)).map(number).sum()
        };
        let (bytes, items) = (sum(|it| it.bytes), sum(|it| it.items));
        let without_ttl = items.saturating_sub(sum(|it| it.items_with_ttl));
        let members = database.groups().flat_map(|group| &state.group(group).in_sync);
        let replicas = members.filter(|member| nodes.contains_key(&member.node)).count() as u64;
        let mode = usize::from(settings.synchronous().contains(database));
        for (id, need) in &mut needs {
            let Some(own) = nodes[id].databases.get(index) else { continue };
            let (kept, kept_bytes) = match own.evictable[mode] {
                Evictable::All => (sum(|it| it.state.0), sum(|it| it.state.1)),
                Evictable::WithTtl => (without_ttl, scale(bytes, without_ttl, items)),
                Evictable::Nothing => (items, bytes),
            };
            let groups = planned.get(&(*id, database)).copied().unwrap_or(0);
            if kept > 0 && groups > 0 {
                need.items += scale(kept, groups, replicas);
                need.bytes += scale(kept_bytes, groups, replicas);
                need.bytes += own.overhead_bytes;
            }
        }
    }
    needs
}

/// `amount` × `part` / `whole`, or 0 if `whole` is.
fn scale(amount: u64, part: u64, whole: u64) -> u64 {
    let scaled = (u128::from(amount) * u128::from(part)).checked_div(whole.into());
    scaled.unwrap_or(0).try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::settings::changed;
    use super::{Config, ControlState, Database, NodeId, Settings, StoreStats, Usage};
    use super::{check_fit, may_need_memory};
    use cluster::control::ControlCommand;
    use cluster::node::{ClusterId, Registration};

    /// The refusal of a setting by three nodes with these limits in MiB, when each holder of a
    /// database has `mib` of it.
    fn refusal(factor: u8, limits: [u64; 3], (number, mib): (u8, u64), setting: &str) -> String {
        let ids = || (1..=3).filter_map(NodeId::new);
        let nodes = ids().map(|id| Registration::current(id, 1));
        let (mut state, settings) =
            (ControlState::blank(), Settings { factor, ..Settings::default() });
        state.apply(&ControlCommand::form(ClusterId(1), settings, nodes.collect()));
        let usage = |(id, limit): (NodeId, u64)| {
            let stats = |database: Database| {
                let holds = database.groups().any(|group| state.group(group).is_holder(id));
                let items = if holds && database.number() == number { mib } else { 0 };
                (vec![StoreStats { items, live_bytes: items << 20, ..StoreStats::default() }], 0)
            };
            let stats: Vec<_> = Database::all().map(stats).collect();
            Usage { max_bytes: Some(limit << 20), ..Usage::new(&Config::default(), &stats) }
        };
        let usages: Vec<Usage> = ids().zip(limits).map(usage).collect();
        let (name, value) = setting.split_once('=').unwrap();
        let settings = changed(&state, &[(name.into(), value.into())]).unwrap();
        let result = check_fit(&state, &settings, &ids().zip(&usages).collect());
        assert!(result.is_ok() || may_need_memory(&state.settings, &settings));
        result.err().unwrap_or_default()
    }

    #[test]
    fn a_cache_becomes_synchronous_only_if_all_copies_fit() {
        for setting in ["replication=sync", "sync_databases=0"] {
            assert!(refusal(2, [100; 3], (0, 90), setting).contains("144 MiB, but has 100 MiB"));
            assert_eq!(refusal(2, [144; 3], (0, 90), setting), "");
        }
        assert_ne!(refusal(3, [100; 3], (0, 99), "replication=sync"), "", "eviction ends");
    }

    #[test]
    fn evictable_keys_and_fewer_copies_are_no_obstacle() {
        assert_eq!(refusal(2, [100; 3], (0, 99), "sync_databases=16"), "");
        assert_eq!(refusal(2, [100; 3], (0, 99), "replication_factor=3"), "");
        assert_eq!(refusal(3, [100; 3], (16, 99), "replication_factor=2"), "");
    }

    #[test]
    fn a_pinned_database_must_fit_on_its_new_node() {
        for setting in ["sync_databases=16", "replication_factor=3"] {
            assert!(refusal(2, [100, 100, 50], (16, 60), setting).contains("node 3 would need"));
            assert_eq!(refusal(2, [100; 3], (16, 60), setting), "");
        }
    }
}

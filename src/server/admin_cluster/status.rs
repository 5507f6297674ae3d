//! CRABCACHE STATUS: nodes, groups and moves as JSON. Pure.

use super::databases::{self, Reports};
use crate::limits::operators::ADMIN_MOVES_TOLD_MAX;
use crate::server::keyspace::SpreadSize;
use cluster::control::{ControlState, GroupConfig};
use cluster::database::DatabaseSet;
use cluster::liveness::{Impairments, Reachability};
use cluster::node::{ClientAddress, Node, NodeId, Phase};
use cluster::published::Published;
use cluster::replication::Lag;
use cluster::slot::{Group, SLOTS_PER_GROUP};
use crabcache_common::clock;
use crabcache_common::config::{Service, host_and_port};
use crabcache_common::metrics::{Groups, StandbyFacts, SyncFacts};
use crabcache_common::vitals::{
    ClusterFacts, Finding, Member, NodeUsage, Row, Unavailable, Vitals, reachability_findings,
    tolerance_finding,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Number of groups on a node.
#[derive(Clone, Copy, Debug, Default)]
struct Kept {
    primaries: u32,
    /// Complete copies, including those it is primary of.
    copies: u32,
    /// Incomplete copies.
    learners: u32,
    /// Copies that it should have.
    wanted: u32,
}

/// A cluster as this node sees it.
pub(in crate::server) struct Seen {
    /// What the control plane says.
    pub(in crate::server) published: Arc<Published>,
    /// By how many milliseconds the clocks of other nodes are ahead of this one's, where known.
    pub(in crate::server) clocks: BTreeMap<NodeId, i64>,
    /// Nodes that seem to be up.
    pub(in crate::server) up: BTreeSet<NodeId>,
    /// How far each node is behind with its replicas.
    pub(in crate::server) lags: BTreeMap<NodeId, Lag>,
    /// What impaired nodes report about themselves.
    pub(in crate::server) impairments: Impairments,
    /// Which nodes run and reach each other.
    pub(in crate::server) reachability: Reachability,
    /// Whether this node has a lease.
    pub(in crate::server) leased: bool,
    /// Why there is no majority and what to do, if that is known.
    pub(in crate::server) lost_majority: Option<String>,
    /// The age of this node's oldest uncommitted record.
    pub(in crate::server) commit_lag_ms: u64,
}

impl Seen {
    /// What findings are made from.
    pub(in crate::server) fn facts(&self) -> ClusterFacts {
        let Seen { published, up, lags, leased, .. } = self;
        let (state, clocks) = (&published.state, clocks(published.me, &self.clocks));
        let member = |(id, _): (&NodeId, &Node)| Member {
            node: id.number(),
            up: up.contains(id),
            behind_ms: lags.get(id).map_or(0, |lag| lag.ms),
            clock_ahead_ms: clocks.get(id).copied().unwrap_or_default(),
        };
        let own = published.me.and_then(|me| self.impairments.get(&me.node));
        // Without a majority no node has a lease, for a reason that has a finding of its own.
        let view = if *leased { self.reachability.clone() } else { Reachability::default() };
        ClusterFacts {
            is_formed: state.is_formed(),
            asked: published.me.map(|me| me.node.number()),
            leased: *leased,
            has_withdrawn: own.is_some_and(|own| own.fitness.is_withdrawn()),
            lost_majority: self.lost_majority.clone(),
            has_leader: published.leader.is_some(),
            trouble: published.trouble.clone(),
            factor: state.settings.factor.into(),
            members: state.nodes.iter().filter(|(_, node)| node.is_member()).map(member).collect(),
            groups: slot_groups(state, up),
            pinned_groups: groups(state, state.pinned_groups(), up),
            sync: self.sync(),
            awaited: databases::awaited(state, up),
            awaited_by_slots: awaited_by_slots(state, up),
            unavailable: unavailable(state, up),
            impairments: reachability_findings(published, &self.impairments, &view),
            running: view.running.iter().map(|node| node.number()).collect(),
            tolerance: tolerance_finding(published, up),
        }
    }

    /// A row of the overview for each node, without what only the node itself knows.
    pub(in crate::server) fn rows(&self) -> Vec<Row> {
        let (state, kept) = (&self.published.state, kept(&self.published.state));
        let row = |(id, node): (&NodeId, &Node)| {
            let kept = kept.get(id).copied().unwrap_or_default();
            let state = match (self.up.contains(id), node.phase) {
                (false, _) => "down",
                (true, Phase::Active) if kept.learners > 0 => "copying",
                (true, Phase::Active) => "up",
                (true, other) => phase(other),
            };
            Row {
                id: id.number(),
                zone: node.zone.clone(),
                state: state.to_owned(),
                primaries: kept.primaries,
                copies: kept.copies,
                behind_ms: self.lags.get(id).map(|lag| lag.ms),
                ..Row::default()
            }
        };
        state.nodes.iter().filter(|(_, node)| node.is_member()).map(row).collect()
    }
}

/// The nodes for which asynchronous slot groups are waiting.
fn awaited_by_slots(state: &ControlState, up: &BTreeSet<NodeId>) -> BTreeSet<u64> {
    let groups = Group::all().filter(|group| !state.is_sync(*group));
    groups.flat_map(|group| state.awaited_nodes(group, up)).map(NodeId::number).collect()
}

fn unavailable(state: &ControlState, up: &BTreeSet<NodeId>) -> Unavailable {
    let databases = |matches: &dyn Fn(Group, &GroupConfig) -> bool| -> DatabaseSet {
        let groups = state.groups().chain(state.pinned_groups());
        let matching = groups.filter(|(group, config)| matches(*group, config));
        matching.map(|(group, _)| group.database()).collect()
    };
    let synchronous = |copies: Range<usize>| {
        databases(&|group, it| state.is_sync(group) && copies.contains(&live_copies(state, it, up)))
    };
    Unavailable {
        without_primary: databases(&|_, config| !has_primary(state, config, up)),
        offline: synchronous(0..1),
        below_min_isr: synchronous(1..usize::from(state.settings.extended.min_isr)),
    }
}

fn has_primary(state: &ControlState, config: &GroupConfig, up: &BTreeSet<NodeId>) -> bool {
    config.primary.is_some_and(|member| state.is_current(member) && up.contains(&member.node))
}

/// The parts of the status that come from all nodes.
pub(super) struct Gathered {
    pub(super) findings: Vec<Finding>,
    pub(super) reports: Vec<Vitals>,
    pub(super) spread: SpreadSize,
    pub(super) sizes: Reports,
    pub(super) sync: Option<SyncFacts>,
}

/// The whole status.
pub(super) fn json(seen: &Seen, gathered: &Gathered) -> String {
    let Gathered { findings, reports, spread, sizes, sync } = gathered;
    let Seen { published, up, lags, leased, clocks: seen_clocks, .. } = seen;
    let state = &published.state;
    let (kept, ranges) = (kept(state), state.topology().ranges());
    let clocks = clocks(published.me, seen_clocks);
    let slots = |id: NodeId| -> Vec<[u16; 2]> {
        let own = ranges.iter().filter(|range| range.primary == id);
        own.map(|range| [range.first.number(), range.last.number()]).collect()
    };
    let nodes: Vec<Value> = state
        .nodes
        .iter()
        .filter(|(_, node)| node.is_member())
        .map(|(id, known)| {
            let mut told = node(*id, known, published, up, (kept.get(id), lags.get(id)));
            told["slots"] = json!(slots(*id));
            let leads = |config: &GroupConfig| config.primary.is_some_and(|m| m.node == *id);
            told["primary_of_databases"] = json!(databases::matching(state, leads));
            told["databases"] = json!(databases::matching(state, |config| config.is_holder(*id)));
            told["clock_ahead_ms"] = json!(clocks.get(id).filter(|_| up.contains(id)));
            let report = reports.iter().find(|vitals| vitals.id == id.number());
            if let Value::Object(usage) = json!(report.map(NodeUsage::of).unwrap_or_default()) {
                usage.into_iter().for_each(|(name, value)| told[name] = value);
            }
            told
        })
        .collect();
    let gone = state.nodes.iter().filter(|(_, node)| !node.is_member());
    let gone: Vec<u64> = gone.map(|(id, _)| id.number()).collect();
    // Nodes that may still join with their tokens.
    let unused = state.tokens.values().filter(|token| token.expires_at_ms > clock::now().0);
    let expected: BTreeSet<u64> = unused.filter_map(|token| Some(token.node?.number())).collect();
    let pinned = databases::json(state, up, sizes);
    let keys: Option<u64> = pinned.iter().map(|it| it["keys"].as_u64()).chain([spread.keys]).sum();
    json!({
        "cluster": state.is_formed().then(|| state.cluster.to_string()),
        "history": state.history().map(|history| format!("{:016x}", history.id.number())),
        "version": state.version,
        "revision": state.revision,
        "protocol": state.protocol,
        "asked": published.me.map(|me| me.node.number()),
        "leader": published.leader.map(NodeId::number),
        "lease": leased,
        "trouble": published.trouble,
        "replication_factor": state.settings.factor,
        "sync_databases": super::synchronous::databases(state),
        "sync": sync,
        "standby": StandbyFacts::sum(reports.iter().filter_map(|it| it.standby.as_ref())),
        "nodes": nodes,
        "gone": gone,
        "expected": expected,
        "groups": slot_groups(state, up),
        "pinned_groups": groups(state, state.pinned_groups(), up),
        "keys": keys,
        "database_0": spread,
        "databases": pinned,
        "moves": moves(state, state.groups()),
        "database_moves": moves(state, state.pinned_groups()),
        "findings": findings,
    })
    .to_string()
}

/// By how many milliseconds the clock of each node is ahead of most: of the one in the middle.
fn clocks(
    asked: Option<cluster::node::Member>,
    seen: &BTreeMap<NodeId, i64>,
) -> BTreeMap<NodeId, i64> {
    let mut clocks = seen.clone();
    clocks.extend(asked.map(|me| (me.node, 0)));
    let mut sorted: Vec<i64> = clocks.values().copied().collect();
    sorted.sort_unstable();
    let middle = sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or_default();
    clocks.values_mut().for_each(|ahead| *ahead = ahead.saturating_sub(middle));
    clocks
}

fn kept(state: &ControlState) -> BTreeMap<NodeId, Kept> {
    let mut all: BTreeMap<NodeId, Kept> = BTreeMap::new();
    for (_, config) in state.groups() {
        if let Some(primary) = config.primary {
            all.entry(primary.node).or_default().primaries += 1;
        }
        for member in config.in_sync.iter().filter(|member| state.is_current(**member)) {
            all.entry(member.node).or_default().copies += 1;
        }
        for node in &config.learners {
            all.entry(*node).or_default().learners += 1;
        }
        for node in &config.target {
            all.entry(*node).or_default().wanted += 1;
        }
    }
    all
}

fn node(
    id: NodeId,
    known: &Node,
    published: &Published,
    up: &BTreeSet<NodeId>,
    (kept, lag): (Option<&Kept>, Option<&Lag>),
) -> Value {
    let kept = kept.copied().unwrap_or_default();
    let client = |address: &ClientAddress| {
        json!({
            "listener": crabcache_common::config::listener_name(address),
            "proxy": crabcache_common::config::is_proxy_listener(address),
            "tls": crabcache_common::config::is_tls_listener(&address.listener),
            "address": host_and_port(&address.host, address.port),
            "forward": address.forward || matches!(Service::of(address), Service::Standalone(_)),
        })
    };
    json!({
        "id": id.number(),
        "name": id.to_string(),
        "up": up.contains(&id),
        "phase": phase(known.phase),
        "zone": known.zone,
        "weight": published.state.weight(id),
        "incarnation": known.incarnation.0,
        "voter": known.voter,
        "leader": published.leader == Some(id),
        "control": known.addresses.control,
        "data": known.addresses.data,
        "clients": known.addresses.clients.iter().map(client).collect::<Vec<_>>(),
        "primaries": kept.primaries,
        "copies": kept.copies,
        "learners": kept.learners,
        "wanted": kept.wanted,
        "lag": lag.map(|lag| json!({ "records": lag.records, "ms": lag.ms })),
    })
}

/// Name of a phase.
pub(super) fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Joining => "joining",
        Phase::Active => "active",
        Phase::Draining => "draining",
        Phase::Leaving => "leaving",
        Phase::Gone => "gone",
    }
}

fn slot_groups(state: &ControlState, up: &BTreeSet<NodeId>) -> Groups {
    Groups { lost: state.groups_lost, ..groups(state, state.groups(), up) }
}

/// Counts these groups by state, given the nodes that seem to be up.
fn groups<'a>(
    state: &ControlState,
    groups: impl Iterator<Item = (Group, &'a GroupConfig)>,
    up: &BTreeSet<NodeId>,
) -> Groups {
    let active = state.nodes.values().filter(|node| node.takes_copies()).count();
    let mut seen = Groups::default();
    for (group, config) in groups {
        let factor = state.settings.factor_of(group.database());
        seen.total += 1;
        let copies = live_copies(state, config, up);
        seen.without_primary += u32::from(!has_primary(state, config, up));
        seen.under_replicated += u32::from(copies < factor.min(active.max(1)));
        seen.one_copy += u32::from(copies == 1 && factor > 1);
        seen.moving += u32::from(is_moving(state, config));
    }
    seen
}

/// Number of complete copies on nodes that are up.
pub(super) fn live_copies(
    state: &ControlState,
    config: &GroupConfig,
    up: &BTreeSet<NodeId>,
) -> usize {
    let live =
        |member: &&cluster::node::Member| state.is_current(**member) && up.contains(&member.node);
    config.in_sync.iter().filter(live).count()
}

/// Whether the group's nodes differ from its target.
fn is_moving(state: &ControlState, config: &GroupConfig) -> bool {
    let complete = |node: &NodeId| config.in_sync(*node).is_some_and(|m| state.is_current(m));
    let wanted = |node: NodeId| config.target.contains(&node);
    config.primary.map(|primary| primary.node) != config.target.first().copied()
        || !config.target.iter().all(complete)
        || !config.nodes().all(wanted)
}

fn moves<'a>(
    state: &ControlState,
    groups: impl Iterator<Item = (Group, &'a GroupConfig)>,
) -> Vec<Value> {
    let moving = groups.filter(|(_, config)| is_moving(state, config));
    let told = |(group, config): (Group, &GroupConfig)| {
        let mut holders: Vec<u64> =
            config.in_sync.iter().map(|member| member.node.number()).collect();
        if let Some(primary) = config.primary {
            holders.sort_by_key(|holder| *holder != primary.node.number());
        }
        let mut entry = json!({
            "group": group.number(),
            "holders": holders,
            "copying": numbers(&config.learners),
            "target": numbers(&config.target),
        });
        match group.is_pinned() {
            true => entry["database"] = json!(group.database().number()),
            false => entry["slots"] = json!(slots(group)),
        }
        entry
    };
    moving.take(ADMIN_MOVES_TOLD_MAX).map(told).collect()
}

/// First and last slot of a group.
pub(super) fn slots(group: Group) -> [u16; 2] {
    let first = group.number() * SLOTS_PER_GROUP;
    [first, first + SLOTS_PER_GROUP - 1]
}

/// The numbers by which people know the nodes.
pub(in crate::server) fn numbers(nodes: &[NodeId]) -> Vec<u64> {
    nodes.iter().map(|node| node.number()).collect()
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, NodeId, clocks};
    use cluster::node::{Incarnation, Member};

    #[test]
    fn a_clock_is_compared_with_most_whichever_node_is_asked() {
        let node = |number| NodeId::new(number).expect("a node");
        let clocks_of = |me, seen: &[(u64, i64)]| {
            let me = Member { node: node(me), incarnation: Incarnation(1) };
            let seen = seen.iter().map(|(number, ahead)| (node(*number), *ahead)).collect();
            let ahead: BTreeMap<NodeId, i64> = clocks(Some(me), &seen);
            ahead.into_values().collect::<Vec<_>>()
        };
        assert_eq!(clocks_of(1, &[(2, 0), (3, -60_000)]), [0, 0, -60_000]);
        assert_eq!(clocks_of(3, &[(1, 60_000), (2, 60_000)]), [0, 0, -60_000]);
        assert_eq!(clocks_of(1, &[(2, 60_000)]), [0, 60_000]);
        assert_eq!(clocks_of(1, &[]), [0]);
    }
}

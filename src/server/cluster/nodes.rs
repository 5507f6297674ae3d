//! CLUSTER NODES, CLUSTER INFO and CLUSTER LINKS in the formats of Redis 7. Pure.

use super::slots::{bounds, is_name};
use crate::dispatch::{ClusterView, ListenerMap, Reached};
use cluster::node::NodeId;
use cluster::slot::{Group, SLOTS_PER_GROUP};
use cluster::slot_map::Endpoint;
use crabcache_protocol::command::reply::ReplyWriter;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// CLUSTER NODES for clients of a listener.
pub(super) fn nodes(view: &ClusterView, entrance: u8) -> String {
    let map = view.listener_map(entrance);
    lines(view, map, map.endpoints()).map(|line| line + "\n").collect()
}

/// CLUSTER REPLICAS: the lines of CLUSTER NODES for the replicas of a master.
pub(super) fn replicas(view: &ClusterView, entrance: u8, of: Endpoint, out: &mut impl ReplyWriter) {
    let Endpoint::Master(master) = of else {
        return out.error("ERR The specified node is not a master");
    };
    let map = view.listener_map(entrance);
    let replicas = map.replicas_of(master).map(|(node, at)| (Endpoint::Replica(node), at));
    let lines: Vec<String> = lines(view, map, replicas).collect();
    out.array(lines.len());
    lines.iter().for_each(|line| out.bulk(line.as_bytes()));
}

/// A line for each address. Ping times are zero, since heartbeats are not pings.
fn lines<'a>(
    view: &'a ClusterView,
    map: &'a ListenerMap,
    endpoints: impl Iterator<Item = (Endpoint, &'a Reached)>,
) -> impl Iterator<Item = String> {
    let (epochs, ranges) = (epochs(view, map), map.slots().ranges());
    endpoints.map(move |(endpoint, at)| {
        let up = view.is_up(endpoint.node());
        let myself = if endpoint == map.me() { "myself," } else { "" };
        let (fail, link) = if up { ("", "connected") } else { (",fail", "disconnected") };
        let shard = map.slots().shard_of(endpoint);
        let epoch = shard.and_then(|master| epochs.get(&master)).unwrap_or(&0);
        let (role, master) = match (endpoint, shard) {
            (Endpoint::Replica(_), Some(master)) => ("slave", master.to_string()),
            _ => ("master", "-".into()),
        };
        let address = address(view, endpoint.node(), at);
        let mut line =
            format!("{endpoint} {address} {myself}{role}{fail} {master} 0 0 {epoch} {link}");
        let own = ranges.iter().filter(|range| Endpoint::Master(range.master) == endpoint);
        for [first, last] in own.map(bounds) {
            // Writing to a string cannot fail.
            let _ = write!(line, " {first}-{last}");
        }
        line
    })
}

/// Formats `host:port@peers`. A host name is repeated at the end, where some parsers expect it.
fn address(view: &ClusterView, node: NodeId, at: &Reached) -> String {
    let control = view.state().nodes.get(&node).map_or("", |known| &known.addresses.control);
    let peers: u16 = control.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(0);
    let name = if is_name(at) { format!(",{}", at.host) } else { String::new() };
    format!("{}:{}@{peers}{name}", at.host, at.port)
}

/// The latest epoch among the groups of each master.
fn epochs(view: &ClusterView, map: &ListenerMap) -> BTreeMap<NodeId, u64> {
    let mut epochs = BTreeMap::new();
    for group in Group::all() {
        if let Some(master) = map.slots().master(group) {
            let newest = epochs.entry(master).or_insert(0);
            *newest = view.topology().holders(group).epoch.0.max(*newest);
        }
    }
    epochs
}

/// The state of the cluster in numbers, by the names of CLUSTER INFO.
pub(super) fn figures(view: &ClusterView, entrance: u8) -> Vec<(&'static str, u64)> {
    let map = view.listener_map(entrance);
    let (mut assigned, mut failed) = (0, 0);
    let (mut masters, my_master) = (BTreeSet::new(), map.slots().shard_of(map.me()));
    let (mut current_epoch, mut my_epoch) = (0, 0);
    for group in Group::all() {
        let master = map.slots().master(group);
        if master.is_some() {
            let epoch = view.topology().holders(group).epoch.0;
            current_epoch = current_epoch.max(epoch);
            if master == my_master {
                my_epoch = my_epoch.max(epoch);
            }
        }
        // No master can serve a group without its primary.
        let Some(primary) = view.topology().owner(group) else { continue };
        masters.insert(master.unwrap_or(primary));
        assigned += u64::from(SLOTS_PER_GROUP);
        if !view.is_up(primary) {
            failed += u64::from(SLOTS_PER_GROUP);
        }
    }
    vec![
        // As in Redis without cluster-require-full-coverage: slots that nobody serves are missing,
        // and the others are there.
        ("cluster_state", view.is_leased().into()),
        ("cluster_slots_assigned", assigned),
        ("cluster_slots_ok", assigned - failed),
        ("cluster_slots_pfail", 0),
        ("cluster_slots_fail", failed),
        ("cluster_known_nodes", map.endpoints().count() as u64),
        ("cluster_size", masters.len() as u64),
        ("cluster_current_epoch", current_epoch),
        ("cluster_my_epoch", my_epoch),
    ]
}

/// CLUSTER INFO.
pub(super) fn info(view: &ClusterView, entrance: u8) -> String {
    let mut text = String::new();
    let fixed = [
        ("cluster_stats_messages_sent", 0),
        ("cluster_stats_messages_received", 0),
        ("total_cluster_links_buffer_limit_exceeded", 0),
    ];
    for (name, value) in figures(view, entrance).into_iter().chain(fixed) {
        let _ = match (name, value) {
            ("cluster_state", 0) => write!(text, "{name}:fail\r\n"),
            ("cluster_state", _) => write!(text, "{name}:ok\r\n"),
            _ => write!(text, "{name}:{value}\r\n"),
        };
    }
    text
}

/// CLUSTER LINKS: both directions of the connection with each node that is up.
pub(super) fn links(view: &ClusterView, entrance: u8, out: &mut impl ReplyWriter) {
    let map = view.listener_map(entrance);
    let others = map.slots().endpoints().filter(|it| *it != map.me() && view.is_up(it.node()));
    let others: Vec<_> = others.collect();
    out.array(2 * others.len());
    for node in others {
        for direction in ["to", "from"] {
            out.map(6);
            for (name, value) in [("direction", direction), ("node", &node.to_string())] {
                out.bulk(name.as_bytes());
                out.bulk(value.as_bytes());
            }
            out.bulk(b"create-time");
            out.integer(0);
            out.bulk(b"events");
            out.bulk(b"rw");
            for name in ["send-buffer-allocated", "send-buffer-used"] {
                out.bulk(name.as_bytes());
                out.integer(0);
            }
        }
    }
}

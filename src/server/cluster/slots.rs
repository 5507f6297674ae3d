//! CLUSTER SLOTS and CLUSTER SHARDS in the formats of Redis 7, with zones as in Valkey 9.1. Pure.

use crate::dispatch::{ClusterView, ListenerMap, Reached};
use cluster::node::NodeId;
use cluster::slot::SLOTS_PER_GROUP;
use cluster::slot_map::{Endpoint, GroupRange};
use crabcache_protocol::command::reply::ReplyWriter;
use std::net::IpAddr;

const ZONE: &str = "availability-zone";

/// Consecutive groups with the same addresses, of which the master's is the first.
struct Run<'a> {
    range: GroupRange,
    endpoints: Vec<(Endpoint, &'a Reached)>,
}

/// The addresses of a master and its replicas.
fn shard(map: &ListenerMap, master: NodeId) -> Vec<(Endpoint, &Reached)> {
    let own = map.address(Endpoint::Master(master)).map(|at| (Endpoint::Master(master), at));
    let replicas = map.replicas_of(master).map(|(node, at)| (Endpoint::Replica(node), at));
    own.into_iter().chain(replicas).collect()
}

/// The ranges of slots that have a master.
fn runs(view: &ClusterView, entrance: u8) -> Vec<Run<'_>> {
    let map = view.listener_map(entrance);
    let ranges = map.slots().ranges().into_iter();
    ranges.map(|range| Run { range, endpoints: shard(map, range.master) }).collect()
}

/// The first and the last slot of a range.
pub(super) fn bounds(range: &GroupRange) -> [u16; 2] {
    [range.first.number() * SLOTS_PER_GROUP, (range.last.number() + 1) * SLOTS_PER_GROUP - 1]
}

/// The zone of a node, if it has one.
fn zone(view: &ClusterView, endpoint: Endpoint) -> Option<&str> {
    Some(view.state().nodes.get(&endpoint.node())?.zone.as_str()).filter(|zone| !zone.is_empty())
}

/// CLUSTER SLOTS for the clients of a listener.
pub(super) fn slots(view: &ClusterView, entrance: u8, out: &mut impl ReplyWriter) {
    let runs = runs(view, entrance);
    out.array(runs.len());
    for run in &runs {
        out.array(2 + run.endpoints.len());
        bounds(&run.range).into_iter().for_each(|slot| out.integer(slot.into()));
        for (endpoint, at) in &run.endpoints {
            out.array(4);
            out.bulk(at.host.as_bytes());
            out.integer(i64::from(at.port));
            out.bulk(endpoint.to_string().as_bytes());
            let zone = zone(view, *endpoint);
            out.map(zone.is_some().into());
            zone.into_iter().for_each(|zone| text(ZONE, zone, out));
        }
    }
}

/// CLUSTER SHARDS for clients of a listener. Each master is a shard, with or without slots.
pub(super) fn shards(view: &ClusterView, entrance: u8, is_tls: bool, out: &mut impl ReplyWriter) {
    let map = view.listener_map(entrance);
    let (masters, ranges) = (map.slots().masters(), map.slots().ranges());
    out.array(masters.len());
    for master in masters {
        let slots: Vec<u16> =
            ranges.iter().filter(|range| range.master == *master).flat_map(bounds).collect();
        out.map(2);
        out.bulk(b"slots");
        out.array(slots.len());
        slots.into_iter().for_each(|slot| out.integer(slot.into()));
        out.bulk(b"nodes");
        let endpoints = shard(map, *master);
        out.array(endpoints.len());
        endpoints.into_iter().for_each(|(it, at)| shard_node(view, it, at, is_tls, out));
    }
}

fn shard_node(
    view: &ClusterView,
    endpoint: Endpoint,
    at: &Reached,
    is_tls: bool,
    out: &mut impl ReplyWriter,
) {
    let (is_name, zone) = (is_name(at), zone(view, endpoint));
    out.map(7 + usize::from(is_name) + usize::from(is_tls) + usize::from(zone.is_some()));
    text("id", &endpoint.to_string(), out);
    out.bulk(b"port");
    out.integer(i64::from(at.port));
    // Some TLS clients read this field, others the one above.
    if is_tls {
        out.bulk(b"tls-port");
        out.integer(i64::from(at.port));
    }
    text("ip", &at.host, out);
    text("endpoint", &at.host, out);
    if is_name {
        text("hostname", &at.host, out);
    }
    text("role", if let Endpoint::Master(_) = endpoint { "master" } else { "replica" }, out);
    out.bulk(b"replication-offset");
    out.integer(0);
    text("health", if view.is_up(endpoint.node()) { "online" } else { "fail" }, out);
    zone.into_iter().for_each(|zone| text(ZONE, zone, out));
}

/// Whether clients are told a host name instead of an address.
pub(super) fn is_name(at: &Reached) -> bool {
    at.host.parse::<IpAddr>().is_err()
}

fn text(name: &str, value: &str, out: &mut impl ReplyWriter) {
    out.bulk(name.as_bytes());
    out.bulk(value.as_bytes());
}

//! CLUSTER and related commands of Redis Cluster: where slots are, according to this node. Changes
//! nothing; operators use CRABCACHE. Knows neither Raft nor other nodes.

mod nodes;
mod partner;
mod refused;
mod slot_stats;
mod slots;
pub(super) mod wait;
pub(super) mod wait_aof;

use super::Server;
use crate::dispatch::{Answer, ClusterView, TopologyAnswer, encoded};
use crate::worker::{Call, Pause, Session};
use cluster::slot::Slot;
use cluster::slot_map::Endpoint;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::ClusterOp;
use std::sync::Arc;

/// Reply of a node without a cluster.
const NO_CLUSTER: &str = "ERR This instance has cluster support disabled";
pub(super) const STARTING: &str = "LOADING This node has not joined its cluster yet";
const INVALID_SLOT: &str = "ERR Invalid slot";
const INVALID_SLOT_OR_NUMBER: &str = "ERR Invalid slot or number of keys";

impl Server {
    /// Whether this is a node of a cluster, also while it loads its data and has no view yet.
    /// Clients choose their mode when they connect, and keep it.
    pub(super) fn is_cluster_node(&self) -> bool {
        self.is_cluster_enabled || self.shared.views.is_on()
    }

    /// The cluster as seen by this connection; `None` for one that forwards, which sees a single
    /// cache.
    fn seen_by(&self, session: &Session) -> Option<Arc<ClusterView>> {
        if session.forwards { None } else { self.shared.views.get() }
    }

    /// The state of the cluster in numbers; nothing of a node alone.
    pub(super) fn cluster_figures(&self) -> Vec<(&'static str, u64)> {
        self.shared.views.get().map_or_else(Vec::new, |view| nodes::figures(&view, 0))
    }

    /// Executes READONLY or READWRITE.
    fn choose_replica_reads(&self, op: ClusterOp, session: &mut Session, out: &mut Answer<'_>) {
        // A script may call READONLY, which must not affect later HTTP requests.
        let is_requested = op == ClusterOp::ReadOnly && !session.client.is_stateless();
        session.set_readonly(is_requested, &self.shared);
        out.simple("OK");
    }

    /// Executes CLUSTER, READONLY, READWRITE or ASKING.
    pub(super) fn clustered(
        &self,
        op: ClusterOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        if let Some(kind) = topology_answer(op)
            && let Some(entrance) = self.announced_entrance(kind, session)
        {
            match self.shared.views.get() {
                Some(view) => self.topology(kind, &view, entrance, out),
                None => out.error(STARTING),
            }
            return None;
        }
        let args = call.args.from(2);
        let view = self.seen_by(session);
        let Some(view) = view.as_deref() else {
            match op {
                ClusterOp::KeySlot => key_slot(args, out),
                ClusterOp::ReadOnly | ClusterOp::ReadWrite if self.is_cluster_node() => {
                    self.choose_replica_reads(op, session, out);
                }
                // No client sends these to detect a cluster; operators do, on any port.
                ClusterOp::Change(change) if self.is_cluster_node() => {
                    out.error(refused::instead(change));
                }
                _ if self.is_cluster_node() && !session.forwards => out.error(STARTING),
                _ => out.error(NO_CLUSTER),
            }
            return None;
        };
        match op {
            ClusterOp::ReadOnly | ClusterOp::ReadWrite => {
                self.choose_replica_reads(op, session, out);
            }
            // Groups move as a whole between two commands, so ASKING has no effect.
            ClusterOp::Asking => out.simple("OK"),
            ClusterOp::Slots | ClusterOp::Shards | ClusterOp::Nodes => {
                unreachable!("a connection that redirects gets the map of its listener")
            }
            ClusterOp::Info => out.verbatim(&nodes::info(view, session.entrance)),
            ClusterOp::MyId => {
                let map = view.listener_map(session.entrance);
                // A shard has the ID of its master.
                let master = map.own_master().filter(|_| call.spec.name == "cluster|myshardid");
                let id = master.map_or(map.me(), |(node, _)| Endpoint::Master(node));
                out.bulk(id.to_string().as_bytes());
            }
            ClusterOp::Links => nodes::links(view, session.entrance, out),
            ClusterOp::KeySlot => key_slot(args, out),
            ClusterOp::CountKeysInSlot => self.count_keys(args, call, out),
            ClusterOp::GetKeysInSlot => self.list_keys(args, call, out),
            ClusterOp::SlotStats => return self.slot_stats(view, call, session, out),
            ClusterOp::Replicas => {
                if let Some(master) = known(view, session.entrance, args.get(0), out) {
                    nodes::replicas(view, session.entrance, master, out);
                }
            }
            ClusterOp::CountFailureReports => {
                if let Some(endpoint) = known(view, session.entrance, args.get(0), out) {
                    out.integer(i64::from(!view.is_up(endpoint.node())));
                }
            }
            ClusterOp::Change(change) => out.error(refused::instead(change)),
        }
        None
    }

    /// Writes a topology reply, which is encoded once for all clients with the same view.
    fn topology(
        &self,
        kind: TopologyAnswer,
        view: &ClusterView,
        entrance: u8,
        out: &mut Answer<'_>,
    ) {
        let version = out.version();
        let is_tls = self.shared.handshakes.transport(entrance).tls;
        let bytes = view.answer(kind, entrance, version, || {
            encoded(version, |encoder| match kind {
                TopologyAnswer::Slots => slots::slots(view, entrance, encoder),
                TopologyAnswer::Shards => slots::shards(view, entrance, is_tls, encoder),
                TopologyAnswer::Nodes => encoder.verbatim(&nodes::nodes(view, entrance)),
            })
        });
        out.raw(&bytes);
    }

    fn count_keys(&self, args: Args<'_>, call: &Call<'_>, out: &mut Answer<'_>) {
        let Some(number) = number::integer(args.get(0)) else {
            return out.error(errors::NOT_AN_INTEGER);
        };
        let Some(slot) = slot(number) else { return out.error(INVALID_SLOT) };
        let mut count = 0;
        self.shared.engine.keys_in_slot(slot, call.now, |_| {
            count += 1;
            true
        });
        out.integer(count);
    }

    fn list_keys(&self, args: Args<'_>, call: &Call<'_>, out: &mut Answer<'_>) {
        let numbers = (number::integer(args.get(0)), number::integer(args.get(1)));
        let (Some(number), Some(count)) = numbers else {
            return out.error(errors::NOT_AN_INTEGER);
        };
        let (Some(slot), Ok(count)) = (slot(number), usize::try_from(count)) else {
            return out.error(INVALID_SLOT_OR_NUMBER);
        };
        let mut names: Vec<Vec<u8>> = Vec::new();
        if count > 0 {
            self.shared.engine.keys_in_slot(slot, call.now, |name| {
                names.push(name.to_vec());
                names.len() < count
            });
        }
        out.array(names.len());
        names.iter().for_each(|name| out.bulk(name));
    }
}

fn topology_answer(op: ClusterOp) -> Option<TopologyAnswer> {
    match op {
        ClusterOp::Slots => Some(TopologyAnswer::Slots),
        ClusterOp::Shards => Some(TopologyAnswer::Shards),
        ClusterOp::Nodes => Some(TopologyAnswer::Nodes),
        _ => None,
    }
}

fn key_slot(args: Args<'_>, out: &mut Answer<'_>) {
    out.integer(i64::from(Slot::of(args.get(0)).number()));
}

fn slot(number: i64) -> Option<Slot> {
    Slot::new(u16::try_from(number).ok()?)
}

/// Finds a node by name, or writes an error.
fn known(view: &ClusterView, entrance: u8, name: &[u8], out: &mut Answer<'_>) -> Option<Endpoint> {
    let is_it = |it: &Endpoint| it.to_string().as_bytes().eq_ignore_ascii_case(name);
    let found = view.listener_map(entrance).slots().endpoints().find(is_it);
    if found.is_none() {
        out.error(&format!("ERR Unknown node {}", String::from_utf8_lossy(name)));
    }
    found
}

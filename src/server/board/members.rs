//! Describes where each member of the cluster runs, and its outage if it is down.

use super::super::Operator;
use super::super::admin_cluster::status::Seen;
use super::outages::{LastReport, Onset};
use super::remote::Query;
use crate::limits::board::OUTAGE_WITNESSES_MAX;
use cluster::node::{ClientAddress, Node, NodeId};
use crabcache_common::clock;
use crabcache_common::config::{self, Service};
use crabcache_common::vitals::Finding;
use futures_util::future::join_all;
use serde::Serialize;

/// A member, from the cluster's own record, which outlasts the node.
#[derive(Serialize)]
pub(super) struct Member {
    id: u64,
    /// Empty until the node has registered.
    host: String,
    /// The address of its control port.
    control: String,
    /// The address that operators' commands can connect to, if there is one.
    address: Option<String>,
    /// Whether that address requires TLS.
    tls: bool,
    down: Option<Outage>,
}

#[derive(Serialize)]
struct Outage {
    #[serde(flatten)]
    onset: Onset,
    /// Whether its process is known to run, although it has no lease.
    running: bool,
    /// Whether its process is known to have stopped, so that the page may advise `forget`. A node
    /// without a lease cannot know that, since it may be the one that is cut off.
    may_forget: bool,
    last_report: Option<LastReport>,
}

impl Operator {
    /// Notes which members are down.
    pub(super) fn note_outages(&self, seen: &Seen) {
        let members = members(seen).map(|(id, _)| (id.number(), seen.up.contains(id)));
        self.board.outages.lock().update(members, clock::now().0);
    }

    /// Asks a few other nodes when the outages began whose start this node has missed.
    pub(super) async fn date_outages(&self) {
        if !self.board.outages.lock().is_unsure(clock::now().0) {
            return;
        }
        let witnesses = self.server.peers().up().into_iter().take(OUTAGE_WITNESSES_MAX);
        let query = Query::Outages;
        let replies =
            join_all(witnesses.map(|node| self.server.queries.ask_patiently(node, &query)));
        for reply in replies.await.into_iter().flatten() {
            self.board.outages.lock().adopt(serde_json::from_slice(&reply).unwrap_or_default());
        }
    }

    pub(super) fn describe_members(&self, seen: &Seen) -> Vec<Member> {
        self.note_outages(seen);
        let outages = self.board.outages.lock();
        let onsets = outages.onsets();
        let describe = |(id, node): (&NodeId, &Node)| {
            let listener = node.addresses.clients.iter().find(|it| serves_operators(it));
            let is_this_node = self.number() == Some(id.number());
            let running = is_this_node || (seen.leased && seen.reachability.running.contains(id));
            Member {
                id: id.number(),
                host: config::host_of(&node.addresses.control).to_owned(),
                control: node.addresses.control.clone(),
                address: listener.map(|it| config::host_and_port(&it.host, it.port)),
                tls: listener.is_some_and(|it| config::is_tls_listener(&it.listener)),
                down: onsets.get(&id.number()).map(|&onset| Outage {
                    onset,
                    running,
                    may_forget: seen.leased && !running,
                    last_report: outages.last_report(id.number()),
                }),
            }
        };
        members(seen).map(describe).collect()
    }
}

/// Completes findings with the hosts of the nodes that they name.
pub(super) fn resolve_hosts(findings: &mut [Finding], seen: Option<&Seen>) {
    let host_of = |number| {
        let node = seen?.published.state.nodes.get(&NodeId::new(number)?)?;
        Some(config::host_of(&node.addresses.control))
    };
    findings.iter_mut().for_each(|finding| finding.resolve_hosts(host_of));
}

fn members(seen: &Seen) -> impl Iterator<Item = (&NodeId, &Node)> {
    seen.published.state.nodes.iter().filter(|(_, node)| node.is_member())
}

fn serves_operators(listener: &ClientAddress) -> bool {
    matches!(Service::of(listener), Service::Cluster)
        && !config::is_proxy_listener(listener)
        && !config::is_memcached_listener(listener)
}

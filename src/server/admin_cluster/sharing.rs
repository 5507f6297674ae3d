//! The part of CRABCACHE SETTINGS that involves all nodes: asks whether they can obey a change of
//! shared settings, waits until they do, and reports the nodes that have values of their own.

use super::lockout::Requester;
use super::settings;
use crate::guard::address_group;
use crate::limits::operators::SHARED_SETTINGS_MS_MAX;
use crate::server::Operator;
use crate::server::peers::PeerQuery;
use crate::server::shared_settings::NodeSettings;
use crate::worker::Client;
use cluster::control::{ControlState, SharedChange};
use crabcache_common::config::Config;
use crabcache_common::config::shared::{self, Values};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;

/// The replies of nodes, by their numbers.
pub(super) type Reports = BTreeMap<u64, NodeSettings>;

impl Operator {
    /// Why `client` could not connect again after a change, if it could not.
    pub(super) fn lockout(
        &self,
        state: &ControlState,
        change: &SharedChange,
        client: &Client,
    ) -> Result<Option<String>, String> {
        let (address, clients) = (client.peer.ip(), self.shared.clients.all());
        let others = || clients.iter().filter(|other| other.id != client.id);
        let neighbours =
            others().filter(|it| address_group(it.peer.ip()) == address_group(address));
        let requester = Requester {
            address,
            is_proxied: client.is_proxied(),
            others: others().count(),
            others_at_address: neighbours.count(),
        };
        // This node's own values may protect it, but not the other nodes.
        let (now, mut next) = (self.server.config.lock().clone(), Config::default());
        shared::apply(&mut next, &values_after(state, change)?, |_| false);
        Ok(change.keys().find_map(|name| requester.lockout(name, &now, &next)))
    }

    /// Refuses a change that this node or another one that is up could not obey.
    pub(super) async fn check_on_nodes(
        &self,
        state: &ControlState,
        change: &SharedChange,
    ) -> Result<(), String> {
        let (values, names) =
            (values_after(state, change)?, Vec::from_iter(change.keys().cloned()));
        let own = (self.own_number(), self.server.refusal_of_shared(&values, &names));
        let query = PeerQuery::CheckSettings { values, names };
        let others = self.server.peers().ask_all::<Option<String>>(&query).await;
        match [own].into_iter().chain(others).find_map(|(node, why)| Some((node, why?))) {
            Some((node, why)) => Err(format!("ERR node {node} cannot apply this change: {why}")),
            None => Ok(()),
        }
    }

    /// Waits for a limited time until the nodes that are up obey a change that followed `state`.
    /// Returns the text to add to the reply, about nodes that do not.
    pub(super) async fn until_shared(&self, state: &ControlState, change: &SharedChange) -> String {
        let version = state.shared.version + 1;
        self.server.shared_settings.replicated.unconfirmed(version, SHARED_SETTINGS_MS_MAX).await;
        let mut reports = self.settings_of_nodes().await;
        reports.retain(|_, report| report.version >= version);
        exceptions(change, &reports, &missing(state, &reports))
    }

    /// The reply to CRABCACHE SETTINGS NODES.
    pub(super) async fn settings_with_nodes(&self, state: &ControlState) -> String {
        let reports = self.settings_of_nodes().await;
        let row = |(name, value, source): (String, String, &str)| {
            let nodes = reports.iter().filter_map(|(node, report)| {
                let own = report.values.get(&name).filter(|it| it.is_local || it.value != value)?;
                Some(json!({ "node": node, "value": own.value, "source": own.source }))
            });
            let nodes = Value::from_iter(nodes);
            json!({ "name": name, "value": value, "source": source, "nodes": nodes })
        };
        let mut reply = settings::json(state);
        reply["sources"] = settings::with_sources(state).into_iter().map(row).collect();
        reply["no_reply"] = missing(state, &reports).into();
        reply.to_string()
    }

    pub(super) async fn settings_of_nodes(&self) -> Reports {
        let others = self.server.peers().ask_all(&PeerQuery::Settings).await;
        others.into_iter().chain([(self.own_number(), self.server.node_settings())]).collect()
    }

    fn own_number(&self) -> u64 {
        self.shared.views.get().map_or(0, |view| view.me().number())
    }
}

fn values_after(state: &ControlState, change: &SharedChange) -> Result<Values, String> {
    state.shared.with(change).map(|it| it.values()).ok_or(format!("ERR {}", settings::TOO_LARGE))
}

/// The members that are not in `reports`.
fn missing(state: &ControlState, reports: &Reports) -> Vec<u64> {
    let members = state.nodes.iter().filter(|(_, node)| node.is_member());
    members.map(|(id, _)| id.number()).filter(|id| !reports.contains_key(id)).collect()
}

/// Describes the nodes on which a change is not in force.
fn exceptions(change: &SharedChange, reports: &Reports, missing: &[u64]) -> String {
    let mut text = String::new();
    for name in change.keys() {
        let is_local =
            |report: &NodeSettings| report.values.get(name).is_some_and(|it| it.is_local);
        let nodes: Vec<u64> = reports.iter().filter(|it| is_local(it.1)).map(|it| *it.0).collect();
        if !nodes.is_empty() {
            let nodes = name_nodes(&nodes);
            let _ = write!(
                text,
                "; warning: {name} is unchanged on {nodes}, whose own configuration overrides it: \
                 remove it there and restart"
            );
        }
    }
    if !missing.is_empty() {
        let _ = write!(text, "; {} did not confirm, and will follow later", name_nodes(missing));
    }
    text
}

pub(super) fn name_nodes(nodes: &[u64]) -> String {
    let numbers: Vec<String> = nodes.iter().map(u64::to_string).collect();
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, numbers.join(", "))
}

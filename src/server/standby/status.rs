//! STANDBY STATUS: the roles of both clusters, the lag, and what differs between them.

use super::operations::{Outcome, Pair, Reports};
use super::side_of;
use crate::dispatch::ClusterView;
use crate::standby::{Details, LinkError, PeerState, Summary};
use cluster::database::{Database, name_databases};
use crabcache_common::config::format_size;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

const POLICY: &str = "eviction policy";

impl Pair {
    pub(super) async fn status(&self) -> Outcome {
        let view = self.view()?;
        let own = side_of(&view)?;
        let contact = async {
            let wanted = own.pairing.peer.is_some() || self.standby.is_configured();
            if wanted { Some(self.peer_with_summary().await) } else { None }
        };
        let (peer, reports) = tokio::join!(contact, self.settled_reports());
        let mut status = json!(reports.facts());
        status["role"] = own.pairing.role.name().into();
        status["term"] = own.pairing.term.into();
        status["is_paired"] = own.pairing.peer.is_some().into();
        status["history"] = own.history.to_string().into();
        status["unreported_groups"] = reports.missing_groups().into();
        status["peer"] = match peer {
            Some(Ok(peer)) => {
                let mut described = describe(&peer, &Details::of(&view, 0));
                described["is_paired"] = (own.pairing.peer == Some(peer.side.history)).into();
                if let Some(theirs) = &peer.summary {
                    let own = self.summary(&view, &reports);
                    described["differing_settings"] = differing_settings(&own, theirs);
                    described["differing_indexes"] = differing_names(&own.indexes, &theirs.indexes);
                    status["diverged_keys"] = diverged_keys(&own, theirs);
                }
                described
            }
            Some(Err(error)) => json!({ "error": error }),
            None => Value::Null,
        };
        Ok(status)
    }

    async fn peer_with_summary(&self) -> Result<PeerState, String> {
        let (mut connection, mut peer) = self.contact().await?;
        peer.summary = match connection.summary().await {
            Err(error @ LinkError::TooOld(_)) => return Err(error.to_string()),
            summary => summary.ok(),
        };
        Ok(peer)
    }

    /// This cluster's keys, and its settings as this node has them.
    pub(super) fn summary(&self, view: &ClusterView, reports: &Reports) -> Summary {
        let (state, engine) = (view.state(), &self.peers.shared.engine);
        let synchronous = Vec::from_iter(state.settings.synchronous().iter());
        let synchronous =
            if synchronous.is_empty() { "none".into() } else { name_databases(&synchronous) };
        let nodes = state.nodes.values().filter(|node| node.takes_copies()).count();
        let settings = [
            ("synchronous databases", Some(synchronous)),
            (POLICY, self.policies()),
            ("memory.max_memory", Some(engine.max_memory().map_or("none".into(), format_size))),
            ("memory.compression", Some(engine.is_compression_on().to_string())),
            ("nodes", Some(nodes.to_string())),
            ("replication_factor", Some(state.settings.factor.to_string())),
        ];
        let settings = settings.into_iter().filter_map(|(name, value)| Some((name.into(), value?)));
        let indexes = state.indexes.entries.iter().map(|((database, name), entry)| {
            (format!("{database}:{}", String::from_utf8_lossy(name)), xxh3_64(entry.text()))
        });
        let node_bytes = engine.max_memory().unwrap_or(u64::MAX);
        let replicas = usize::from(state.settings.factor).min(nodes).max(1);
        Summary {
            node_bytes,
            cluster_bytes: node_bytes.saturating_mul(nodes as u64) / replicas as u64,
            keys: reports.keys(),
            diverged: reports.diverged(),
            settings: settings.collect(),
            indexes: indexes.collect(),
        }
    }

    /// The eviction policies of all databases; `None` while a long command holds one of them.
    fn policies(&self) -> Option<String> {
        let engine = &self.peers.shared.engine;
        let mut policies: BTreeMap<&str, Vec<Database>> = BTreeMap::new();
        for database in Database::all() {
            let policy = engine.try_lock(engine.shards_of(database).start)?.store().policy();
            policies.entry(policy.name()).or_default().push(database);
        }
        let mut policies = Vec::from_iter(policies);
        policies.sort_by_key(|(_, databases)| databases.len());
        let (usual, _) = policies.pop()?;
        let others =
            policies.iter().map(|(name, of)| format!(", {name} in {}", name_databases(of)));
        Some([usual.to_owned()].into_iter().chain(others).collect())
    }
}

/// Whether this cluster may have to evict what the other one keeps. Otherwise both are full caches,
/// which evict whichever of them is active.
pub(super) fn may_keep_less(own: &Summary, theirs: &Summary) -> bool {
    let policies = own.settings.get(POLICY).zip(theirs.settings.get(POLICY));
    own.node_bytes < theirs.node_bytes
        || own.cluster_bytes < theirs.cluster_bytes
        || policies.is_some_and(|(own, theirs)| own != theirs)
}

/// The names that only one cluster has, or whose hashes differ.
fn differing_names(own: &BTreeMap<String, u64>, theirs: &BTreeMap<String, u64>) -> Value {
    let names: BTreeSet<&String> = own.keys().chain(theirs.keys()).collect();
    names.into_iter().filter(|name| own.get(*name) != theirs.get(*name)).cloned().collect()
}

fn differing_settings(own: &Summary, theirs: &Summary) -> Value {
    let difference = |(name, own): (&String, &String)| {
        let theirs = theirs.settings.get(name).filter(|theirs| *theirs != own)?;
        Some(json!({ "name": name, "here": own, "peer": theirs }))
    };
    own.settings.iter().filter_map(difference).collect()
}

/// How many keys each cluster has in the diverged groups; null without any, or if that is unknown.
fn diverged_keys(own: &Summary, theirs: &Summary) -> Value {
    let groups = &own.diverged | &theirs.diverged;
    let count = |of: &Summary| groups.iter().map(|it| of.keys.get(it)).sum::<Option<u64>>();
    let counts = count(own).zip(count(theirs)).filter(|_| !groups.is_empty());
    counts.map_or(Value::Null, |(here, peer)| json!({ "here": here, "peer": peer }))
}

fn describe(peer: &PeerState, own: &Details) -> Value {
    let theirs = peer.details.as_ref().unwrap_or(own);
    // Every cluster has the user `default`, whether or not it is stored.
    let users = |details: &Details| {
        BTreeSet::from_iter(details.users.iter().filter(|name| *name != "default").cloned())
    };
    json!({
        "history": peer.side.history.to_string(),
        "role": peer.side.pairing.role.name(),
        "term": peer.side.pairing.term,
        "backlog_ms": peer.backlog_ms,
        "differing_users": Vec::from_iter(users(own).symmetric_difference(&users(theirs))),
        "differing_libraries": differing_names(&own.libraries, &theirs.libraries),
    })
}

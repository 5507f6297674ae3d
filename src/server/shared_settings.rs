//! Puts the cluster's shared settings into force on this node, and keeps its copy of them current.

use super::Server;
use super::peers::PeerQuery;
use crate::limits::operators::{SHARED_SETTINGS_IMPORT_MS_MAX, SHARED_SETTINGS_POLL_MS};
use crate::replicated::Replicated;
use crate::worker::{Document, Shared};
use cluster::control::{ControlCommand, ControlState};
use cluster::published::Published;
use crabcache_common::clock;
use crabcache_common::config::shared::{self, Source, StoredCopy, Values};
use crabcache_common::config::{Config, Key};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;

/// What a node knows of its cluster's shared settings.
pub(super) struct SharedState {
    pub(super) replicated: Replicated,
    /// The version of the copy that the node would import, or 0; set once the node has joined.
    offered: OnceLock<u64>,
}

impl SharedState {
    pub(super) fn new(shared: &Arc<Shared>) -> SharedState {
        let replicated = Replicated::new(Document::Settings, shared);
        SharedState { replicated, offered: OnceLock::new() }
    }
}

/// A node's reply to [`PeerQuery::Settings`].
#[derive(Serialize, Deserialize)]
pub(super) struct NodeSettings {
    /// The version of the shared settings that is in force.
    pub(super) version: u64,
    /// See [`SharedState::offered`].
    offered: Option<u64>,
    /// The node's value of each shared setting.
    pub(super) values: BTreeMap<String, NodeValue>,
}

/// One setting on one node.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeValue {
    pub(super) value: String,
    pub(super) source: String,
    /// Whether the value overrides the cluster's.
    pub(super) is_local: bool,
    /// Whether the node's file, variables or arguments have the setting. 0.1.2 does not send this.
    #[serde(default)]
    is_configured: bool,
}

impl NodeValue {
    /// Whether the value comes from CONFIG SET on this node, and so ends with a restart.
    pub(super) fn is_temporary(&self) -> bool {
        self.source == Source::ConfigSet.name()
    }

    /// Whether the node would ignore a new value of the cluster.
    pub(super) fn overrides_cluster(&self) -> bool {
        self.is_configured || self.is_local && !self.is_temporary()
    }
}

impl Server {
    /// Passes the cluster's settings on to [`Server::maintain_shared_settings`], since applying
    /// them waits for shards. Returns false while a node that has just started does not obey them.
    pub fn follow_shared_settings(&self, published: &Published) -> bool {
        let replicated = &self.shared_settings.replicated;
        replicated.observe(published);
        published.me.is_none() || replicated.is_adopted(&published.state)
    }

    /// Changes whenever another version of the shared settings has come into force.
    pub fn applied_shared_settings(&self) -> watch::Receiver<Option<u64>> {
        self.shared_settings.replicated.in_force()
    }

    /// Follows the cluster's settings forever. `copy` is what the node has started with. A slow
    /// disk delays only the copy.
    pub async fn maintain_shared_settings(self: Arc<Server>, copy: StoredCopy) {
        let (replicated, stored) = (&self.shared_settings.replicated, Mutex::new(copy.clone()));
        tokio::join!(
            replicated.follow(|state| self.adopt_shared(state, &copy)),
            replicated.follow(|state| self.store_shared(state, &copy, &stored)),
        );
    }

    async fn adopt_shared(
        self: &Arc<Server>,
        state: Arc<ControlState>,
        copy: &StoredCopy,
    ) -> Result<(), String> {
        let (own, settings) = (&self.shared_settings, state.shared.clone());
        let (offered, values) = match is_to_import(copy, &state) {
            true => (copy.version, copy.values.clone()),
            false => (0, settings.values()),
        };
        let _ = own.offered.set(offered);
        let (server, before) = (self.clone(), *own.replicated.in_force().borrow());
        let is_newer = move |name: &str| before.is_some_and(|it| settings.is_set_since(name, it));
        let applied = spawn_blocking(move || server.apply_shared(&values, is_newer)).await;
        applied.map_err(|error| error.to_string())?;
        own.replicated.set_in_force(state.shared.version);
        Ok(())
    }

    fn apply_shared(&self, values: &Values, is_newer: impl Fn(&str) -> bool) {
        let _turn = self.changing_config.lock();
        let now = self.config.lock().clone();
        let mut next = now.clone();
        for name in shared::apply(&mut next, values, is_newer) {
            tracing::warn!(name, "ignoring a cluster setting that this release cannot read");
        }
        if next == now {
            self.config.lock().given = next.given;
            return;
        }
        self.limit_to_node(&now, &mut next);
        for key in shared::keys().filter(|key| key.get(&now) != key.get(&next)) {
            let value = shared::text(key, &next);
            tracing::info!(name = key.name, value, "applying a cluster setting");
        }
        if let Err(reason) = self.configure_audit(&now, &next) {
            tracing::warn!(reason, "cannot apply the cluster's audit level");
            next.audit = now.audit.clone();
        }
        self.install(&next);
    }

    /// `first` is the copy that the node has started with, and `stored` the one on its disk.
    async fn store_shared(
        &self,
        state: Arc<ControlState>,
        first: &StoredCopy,
        stored: &Mutex<StoredCopy>,
    ) -> Result<(), String> {
        if is_to_import(first, &state) {
            return self.import_shared(first).await;
        }
        let (version, values) = (state.shared.version, state.shared.values());
        let copy = StoredCopy { cluster: Some(state.cluster.to_string()), version, values };
        let mut stored = stored.lock().await;
        let directory = self.config.lock().data.dir.clone();
        let is_unused = copy.values.is_empty() && stored.values.is_empty();
        if directory.as_os_str().is_empty() || is_unused || copy == *stored {
            return Ok(());
        }
        let write = move || copy.write(&directory).map(|()| copy);
        *stored = spawn_blocking(write).await.map_err(|error| error.to_string())??;
        Ok(())
    }

    /// Proposes the copy until the cluster has shared settings, from this node or another. A node
    /// that was down has an outdated copy, so for a while it lets those with newer ones go first.
    async fn import_shared(&self, copy: &StoredCopy) -> Result<(), String> {
        let replicated = &self.shared_settings.replicated;
        let until = clock::boot_millis() + SHARED_SETTINGS_IMPORT_MS_MAX;
        loop {
            let others = self.peers().ask_all::<NodeSettings>(&PeerQuery::Settings).await;
            let state = replicated.state()?;
            let is_not_newer = |it: &NodeSettings| it.offered.is_some_and(|v| v <= copy.version);
            let agreeing = 1 + others.iter().filter(|(_, other)| is_not_newer(other)).count();
            let members = state.nodes.values().filter(|node| node.is_member()).count();
            if state.shared.version > 0 || agreeing >= members || clock::boot_millis() >= until {
                break;
            }
            tokio::time::sleep(Duration::from_millis(SHARED_SETTINGS_POLL_MS)).await;
        }
        let plan = |state: Arc<ControlState>| {
            let entry = |(name, value): (String, String)| (name, Some(value));
            let shared = copy.values.clone().into_iter().map(entry).collect();
            let command =
                ControlCommand::Configure { shared, settings: None, at: Some(state.revision) };
            ready(Ok(((state.shared.version == 0).then_some(command), ())))
        };
        replicated.commit(plan).await?;
        Ok(())
    }

    /// The values in force on this node.
    pub(super) fn node_settings(&self) -> NodeSettings {
        let version = self.applied_shared_settings().borrow().unwrap_or(0);
        let config = self.config.lock();
        let entry = |key: &Key| {
            let (value, source) = (shared::text(key, &config), shared::source(key, &config));
            let (is_local, is_configured) = (source.is_local(), config.given.has(key.name));
            NodeValue { value, source: source.name().into(), is_local, is_configured }
        };
        let values = shared::keys().map(|key| (key.name.to_owned(), entry(key))).collect();
        NodeSettings { version, offered: self.shared_settings.offered.get().copied(), values }
    }

    /// Why this node could not obey a change. `values` are all shared settings after that change.
    pub(super) fn refusal_of_shared(&self, values: &Values, names: &[String]) -> Option<String> {
        let now = self.config.lock().clone();
        let is_named = |name: &str| names.iter().any(|named| named == name);
        let mut next = now.clone();
        shared::apply(&mut next, values, is_named);
        // The default is lowered to what the node can serve, as at its start.
        if !(is_named(MAX_CLIENTS) && values.contains_key(MAX_CLIENTS)) {
            next.server.max_clients = now.server.max_clients;
        }
        let (name, reason) =
            self.check(&now, &next).err().or_else(|| self.overflow(&now, &next))?;
        Some(if reason.starts_with(name) { reason } else { format!("{name}: {reason}") })
    }

    /// Why the data that this node cannot evict would not fit into a lower memory limit.
    fn overflow(&self, now: &Config, next: &Config) -> Option<(&'static str, String)> {
        let before = now.memory.max_bytes().unwrap_or(u64::MAX);
        let limit = next.memory.max_bytes().filter(|limit| *limit < before)?;
        let used = self.shared.engine.unevictable_bytes();
        let is_same_policy = now.memory.policy == next.memory.policy
            && now.databases.policy == next.databases.policy;
        (used > limit && is_same_policy).then(|| {
            let mib = used.div_ceil(1 << 20);
            ("memory.max_memory", format!("the node has {mib} MiB of data that it cannot evict"))
        })
    }
}

const MAX_CLIENTS: &str = "server.max_clients";

/// Whether the cluster is new, and is to continue with the settings in the node's copy.
fn is_to_import(copy: &StoredCopy, state: &ControlState) -> bool {
    let is_foreign = copy.cluster.as_ref().is_some_and(|id| *id != state.cluster.to_string());
    state.shared.version == 0 && *copy != StoredCopy::default() && !is_foreign
}

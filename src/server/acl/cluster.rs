//! The users of a cluster: proposes changes to Raft, and puts the decided users into force.
//!
//! Until Raft has any users, each node has those of its configuration, and the first node with
//! configured users imports them. A node keeps a copy in its data directory, because it accepts
//! connections before it has caught up with Raft.

use super::revoke::install_users;
use crate::replicated::{Plan, Replicated};
use crate::server::Server;
use crate::worker::{Document, Shared};
use cluster::control::{ControlCommand, ControlState, LoginKey, Users};
use cluster::published::Published;
use crabcache_common::acl::{Definitions, Edit, User};
use crabcache_common::config::{self, Config};
use parking_lot::Mutex;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const NO_MEMBER: &str =
    "TRYAGAIN users cannot be changed now: this node does not belong to a cluster yet";
/// The copies of the cluster's users, below the data directory. Old directories have only the
/// first. The second stays with the data if the control directory is lost.
const COPIES: [&str; 2] = ["control/users.acl", "cluster-users.acl"];
/// Precedes the version of the users in the first line of a copy.
const VERSION_PREFIX: &str = "# version ";

/// What a node knows of its cluster's users.
pub(in crate::server) struct ClusterUsers {
    /// The users of the node's configuration.
    configured: Definitions,
    /// What the node has taken over from Raft; `None` before it has joined.
    applied: Mutex<Option<Arc<Users>>>,
    replicated: Replicated,
    copies: Vec<PathBuf>,
}

impl ClusterUsers {
    pub(in crate::server) fn new(config: &Config, shared: &Arc<Shared>) -> ClusterUsers {
        ClusterUsers {
            // The node has read them before, and would not have started with an error.
            configured: config.users().unwrap_or_default(),
            applied: Mutex::default(),
            replicated: Replicated::new(Document::Users, shared),
            copies: copy_paths(config),
        }
    }

    /// The version of the users that are in force on this node.
    pub(in crate::server) fn version(&self) -> u64 {
        self.replicated.in_force().borrow().unwrap_or(0)
    }

    /// The users that are in force while Raft has these.
    fn effective(&self, stored: &Users) -> Definitions {
        match stored.rules.is_empty() {
            true => self.configured.clone(),
            false => Definitions::stored(stored.rules.clone()),
        }
    }
}

fn copy_paths(config: &Config) -> Vec<PathBuf> {
    let directory = &config.data.dir;
    let keeps_copies = config.cluster.enabled && !directory.as_os_str().is_empty();
    COPIES.iter().filter(|_| keeps_copies).map(|name| directory.join(name)).collect()
}

fn existing_copy(config: &Config) -> Option<PathBuf> {
    copy_paths(config).into_iter().find(|path| path.exists())
}

/// Returns the users in a copy, and its text.
fn read_copy(path: &Path) -> Result<(Definitions, String), String> {
    config::read_acl_file_and_text(path).map_err(|reason| {
        format!("{reason}; this is a copy of the cluster's users: replace it with another node's")
    })
}

/// The users with which a node starts: its copy of the cluster's, or those of its configuration.
///
/// # Errors
/// The file, the line and the reason, if the users cannot be read.
pub fn stored_users(config: &Config) -> Result<Definitions, String> {
    match existing_copy(config) {
        Some(path) => read_copy(&path).map(|(users, _)| users),
        None => config.users(),
    }
}

/// The users of the node's last cluster, for a new cluster that forms from its data.
///
/// # Errors
/// As [`stored_users`].
pub fn previous_users(config: &Config) -> Result<Users, String> {
    let Some(path) = existing_copy(config) else { return Ok(Users::default()) };
    let (stored, text) = read_copy(&path)?;
    let version = text.lines().find_map(|it| it.split_once(VERSION_PREFIX)?.1.trim().parse().ok());
    let none = Users::default();
    let users = none.with(&stored.change_from(&none.rules));
    let users = users.ok_or("the copy of the cluster's users is too large")?;
    Ok(Users { version: version.unwrap_or(1), ..users })
}

impl Server {
    /// Whether the node belongs to a cluster, but has not received its users yet.
    pub(in crate::server) fn are_users_pending(&self) -> bool {
        self.is_cluster_enabled && self.cluster_users.applied.lock().is_none()
    }

    /// Takes over the cluster's users. Call it before the node acts on a published state.
    pub fn follow_users(&self, published: &Published) {
        let (own, users) = (&self.cluster_users, &published.state.users);
        // Before the node is registered, its state may be older than its copy.
        if published.me.is_none() {
            return;
        }
        let mut applied = own.applied.lock();
        if applied.as_ref().is_some_and(|applied| applied.version >= users.version) {
            return;
        }
        let (is_first, before) = (applied.is_none(), self.shared.acl.users());
        let definitions = own.effective(users);
        if is_first && own.configured != definitions && own.configured != Definitions::default() {
            tracing::info!(
                "the cluster's users differ from those configured for this node, which are \
                 ignored: change users with ACL SETUSER or ACL LOAD"
            );
        }
        let recreated = applied.iter().flat_map(|applied| users.recreated_since(applied));
        let recreated: Vec<_> = recreated.map(Vec::from).collect();
        if !recreated.is_empty()
            && let Ok(without) = definitions.edited(&Edit::Delete(recreated))
        {
            install_users(&self.shared, without);
        }
        install_users(&self.shared, definitions);
        if is_first {
            // They may have got in only because this node did not know the users yet.
            let is_doubtful = |user: Arc<User>| {
                before.by_id(user.id()).is_some_and(|old| !user.accepts_logins_of(old))
            };
            let clients = self.shared.clients.all().into_iter();
            clients.filter(|it| it.user().is_some_and(is_doubtful)).for_each(|it| it.abort());
        }
        *applied = Some(users.clone());
        own.replicated.set_in_force(users.version);
        own.replicated.observe(published);
    }

    /// The key that signs dashboard logins in this cluster, once there is one.
    pub fn cluster_login_key(&self) -> Option<LoginKey> {
        self.cluster_users.applied.lock().as_ref()?.login_key
    }

    /// Imports the configured users into Raft, and keeps the copy on disk current, forever.
    pub async fn maintain_users(self: Arc<Server>) {
        self.cluster_users
            .replicated
            .follow(|state| self.import_or_copy(state.users.clone()))
            .await;
    }

    async fn import_or_copy(&self, users: Arc<Users>) -> Result<(), String> {
        let own = &self.cluster_users;
        if users.rules.is_empty() && own.configured != Definitions::default() {
            let plan =
                |it: Arc<ControlState>| ready(self.plan_change(&it.users, &Edit::Keep, None));
            return own.replicated.commit(plan).await.map(drop).map_err(String::from);
        }
        if own.copies.is_empty() {
            return Ok(());
        }
        let text = format!("{VERSION_PREFIX}{}\n{}", users.version, own.effective(&users).file());
        let (text, paths) = ((!users.rules.is_empty()).then_some(text), own.copies.clone());
        let write = move || paths.iter().try_for_each(|path| write_copy(path, text.as_deref()));
        tokio::task::spawn_blocking(write).await.map_err(|error| error.to_string())?
    }

    /// Has Raft decide on a change, and waits until the nodes that are up have it. Returns the
    /// number of deleted users, or the error reply. `login_key` is stored unless there is one.
    pub(in crate::server) async fn change_cluster_users(
        &self,
        edit: &Edit,
        login_key: Option<LoginKey>,
    ) -> Result<usize, String> {
        let plan =
            |state: Arc<ControlState>| ready(self.plan_change(&state.users, edit, login_key));
        self.cluster_users.replicated.change(plan).await
    }

    fn plan_change(&self, users: &Users, edit: &Edit, login_key: Option<LoginKey>) -> Plan<usize> {
        let before = self.cluster_users.effective(users);
        let (next, deleted) = self.plan_users(&before, edit)?;
        let mut change = next.change_from(&users.rules);
        if users.rules.is_empty() && next == Definitions::default() && next == before {
            // The cluster can still import configured users later.
            change.rules.clear();
        }
        change.login_key = login_key;
        Ok((Some(ControlCommand::Users { at: users.version, change }), deleted))
    }
}

/// Replaces the copy of the cluster's users, or removes it if the cluster has none.
fn write_copy(path: &Path, text: Option<&str>) -> Result<(), String> {
    let written = match text {
        Some(text) => config::replace_file(path, text.as_bytes()),
        None if path.exists() => std::fs::remove_file(path).map_err(|error| error.to_string()),
        None => Ok(()),
    };
    written.map_err(|reason| format!("{}: {reason}", path.display()))
}

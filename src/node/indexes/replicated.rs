//! Gives all nodes of a cluster the same search indexes. Each node proposes what its clients
//! change, and follows the cluster's state. Its file is only a copy, which it needs before Raft
//! has started, and from which a new cluster can be formed.

use super::{spawn, store};
use crate::catalog::{Edit, PendingEdit};
use crate::dispatch::{Caller, Origin};
use crate::limits::catalog::{
    INDEX_ATTEMPTS_MAX, INDEX_CONFIRM_MS_MAX, INDEX_RETRY_MS, INDEX_SPREAD_MS_MAX,
};
use crate::node::history::DataHistory;
use crate::node::spread::Spread;
use crate::worker::Shared;
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::control::{ControlCommand, ControlState, Indexes, Outcome, Rejection};
use crabcache_control::control::{Control, ControlError};
use crabcache_control::peer::{Answer, Endpoint};
use crabcache_protocol::command::spec::{self, CommandId};
use crabcache_protocol::resp::{Forwarding, Scope, Version};
use crabcache_wal::wal::indexes::FILE;
use futures_util::StreamExt;
use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The definitions that a node had before it joined a cluster which lacks some of them.
const FILE_OLD: &str = "indexes.old";
const DBSIZE: CommandId = spec::id_of("dbsize");
const RETRY: Duration = Duration::from_millis(INDEX_RETRY_MS);
const SPREAD: Spread = Spread { kind: CallKind::Indexes, wait_ms_max: INDEX_SPREAD_MS_MAX };

/// A node's part in distributing the indexes of its cluster.
pub(in crate::node) struct ReplicatedIndexes {
    control: Arc<Control>,
    shared: Arc<Shared>,
    /// The version of the cluster's indexes that is in force on this node.
    in_force: watch::Sender<u64>,
    has_adopted: AtomicBool,
}

/// The file in the data directory.
struct LocalCopy {
    directory: PathBuf,
    content: Arc<Indexes>,
    /// Whether the content may come from a single node, a backup or another cluster.
    is_foreign: bool,
}

impl ReplicatedIndexes {
    pub(in crate::node) fn new(control: &Arc<Control>, shared: &Arc<Shared>) -> Arc<Self> {
        let (control, shared) = (control.clone(), shared.clone());
        Arc::new(ReplicatedIndexes {
            control,
            shared,
            in_force: watch::Sender::new(0),
            has_adopted: AtomicBool::new(false),
        })
    }

    /// Starts the thread. `history` is `None` without a data directory.
    pub(in crate::node) fn start(
        self: &Arc<Self>,
        history: Option<&DataHistory>,
        endpoint: Endpoint,
        stopped: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let copy = LocalCopy {
            directory: history.map(|it| it.directory().to_owned()).unwrap_or_default(),
            content: self.shared.catalog.stored(),
            is_foreign: history.is_some_and(|it| !it.is_restart()),
        };
        let this = self.clone();
        spawn(stopped, async move {
            tokio::join!(this.follow(copy), this.serve(endpoint));
        })
    }

    /// Whether this node has adopted the cluster's indexes since it started, if there are any.
    pub(in crate::node) fn has_adopted(&self) -> bool {
        self.has_adopted.load(Ordering::Acquire)
            || self.control.published().state.indexes.version == 0
    }

    /// Replies to another node once a version is in force here.
    pub(in crate::node) fn answer(&self, body: Bytes) -> Answer {
        SPREAD.answer(&self.in_force, body)
    }

    /// The cluster's state, once this node has registered. An earlier one may be older than the
    /// file, since it is still being replayed.
    fn state(&self) -> Option<Arc<ControlState>> {
        let published = self.control.published();
        published.me.map(|_| published.state.clone())
    }

    /// Adopts the cluster's indexes whenever they change.
    async fn follow(&self, mut copy: LocalCopy) {
        let (mut changes, mut reported) = (self.control.changes(), None);
        loop {
            changes.mark_unchanged();
            let failure = self.state().and_then(|it| self.adopt(&it.indexes, &mut copy).err());
            if let Some(reason) = failure.as_ref().filter(|_| failure != reported) {
                tracing::warn!(reason, "cannot store the cluster's search indexes; trying again");
            }
            reported = failure;
            let changed = match reported {
                Some(_) => timeout(RETRY, changes.changed()).await.unwrap_or(Ok(())),
                None => changes.changed().await,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Puts indexes in force even if the file cannot be written, since Raft has stored them.
    fn adopt(&self, indexes: &Arc<Indexes>, copy: &mut LocalCopy) -> Result<(), String> {
        let catalog = &self.shared.catalog;
        if catalog.stored() != *indexes {
            catalog.install(catalog.parse(indexes.clone())?, &self.shared.engine);
        }
        self.has_adopted.store(true, Ordering::Release);
        let stored = copy.replace(indexes);
        self.in_force.send_replace(indexes.version);
        stored
    }

    /// Proposes the changes of this node's clients, one at a time.
    async fn serve(self: &Arc<Self>, endpoint: Endpoint) {
        while let Some(PendingEdit { mut edit, reply }) = self.shared.catalog.next_edit().await {
            if let Edit::Flush { databases, is_partial: true } = &mut edit
                && !self.is_spread_database_empty().await
            {
                databases.retain(|it| it.is_pinned());
            }
            let decided = self.decide(&edit).await;
            let Ok(Some(version)) = decided else {
                let _ = reply.send(decided.map(drop));
                continue;
            };
            // A node that is slow to confirm must not delay the changes that follow.
            let (this, endpoint) = (self.clone(), endpoint.clone());
            tokio::spawn(async move { reply.send(this.confirm(&endpoint, version).await) });
        }
    }

    /// Cluster clients flush each primary, and the last of these flushes finds no keys. A primary
    /// that does not reply may still have some.
    async fn is_spread_database_empty(&self) -> bool {
        let Some(forwarder) = self.shared.others.forwarder.get() else { return false };
        let mut request = Forwarding::new(Version::Resp2, false);
        request.add(spec::by_id(DBSIZE), Scope::Everywhere, [&b"DBSIZE"[..]].into_iter());
        let caller = Caller::remote(Origin::Loopback, Version::Resp2, false, false);
        forwarder.forward(caller, request).next().await.is_some_and(|reply| reply == ":0\r\n")
    }

    /// Waits until a version is in force here and on the other nodes that respond.
    async fn confirm(&self, endpoint: &Endpoint, version: u64) -> Result<(), String> {
        SPREAD.wait(&self.shared, endpoint, version).await;
        match self.wait_for(version, Duration::from_millis(INDEX_CONFIRM_MS_MAX)).await {
            true => Ok(()),
            false => Err("ERR the cluster has made the change, but this node lags behind".into()),
        }
    }

    /// Returns whether this version or a later one has come into force within a limited time.
    async fn wait_for(&self, version: u64, longest: Duration) -> bool {
        let mut in_force = self.in_force.subscribe();
        timeout(longest, in_force.wait_for(|own| *own >= version)).await.is_ok()
    }

    /// Commits a change. Returns the version that has it, or `None` if there is nothing to change.
    async fn decide(&self, edit: &Edit) -> Result<Option<u64>, String> {
        let mut unconfirmed = None;
        for _ in 0..INDEX_ATTEMPTS_MAX {
            let state = self.state().ok_or_else(|| try_again("this node is not a member yet"))?;
            let at = state.indexes.version;
            if unconfirmed.as_ref().is_some_and(|change| state.indexes.has(change)) {
                return Ok(Some(at));
            }
            let Some((change, next)) = edit.plan(&state.indexes)? else { return Ok(None) };
            let command = ControlCommand::Indexes { at, change: change.clone() };
            match self.control.propose(command).await {
                Ok(Outcome::Done) => return Ok(Some(next.version)),
                Ok(Outcome::Rejected(Rejection::Revision)) => {}
                Err(ControlError::Unknown) => unconfirmed = Some(change),
                Ok(outcome) => return Err(try_again(format!("{outcome:?}"))),
                Err(error) => return Err(try_again(error)),
            }
            self.wait_for(next.version, RETRY).await;
        }
        Err(try_again("other nodes are changing them concurrently"))
    }
}

impl LocalCopy {
    fn replace(&mut self, indexes: &Arc<Indexes>) -> Result<(), String> {
        if self.is_foreign {
            let own = self.content.entries.iter();
            let lost = own.filter(|(name, entry)| indexes.entries.get(*name) != Some(*entry));
            let names = Vec::from_iter(lost.map(|((_, name), _)| name.escape_ascii().to_string()));
            if !names.is_empty() {
                store(&self.directory, FILE_OLD, &self.content)?;
                tracing::warn!(
                    names = names.join(", "),
                    "the cluster's search indexes replace this node's, which remain in {FILE_OLD}"
                );
            }
            self.is_foreign = false;
        }
        if self.content != *indexes {
            store(&self.directory, FILE, indexes)?;
        }
        self.content = indexes.clone();
        Ok(())
    }
}

fn try_again(reason: impl Display) -> String {
    format!("TRYAGAIN indexes cannot be changed now: {reason}")
}

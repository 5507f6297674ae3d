//! Gives all nodes of a cluster the same search indexes. Each node proposes what its clients
//! change, and follows the cluster's state. Its file is only a copy, which it needs before Raft
//! has started, and from which a new cluster can be formed.

use super::store;
use crate::catalog::{Edit, PendingEdit};
use crate::dispatch::{Caller, Origin};
use crate::limits::replicated::{CONFIRM_CALL_MS_MAX, CONFIRM_MS_MAX};
use crate::node::history::DataHistory;
use crate::node::spawn_detached;
use crate::replicated::{Plan, Refusal, Replicated};
use crate::worker::{Document, Shared};
use cluster::control::{ControlCommand, ControlState, Indexes};
use crabcache_protocol::command::spec::{self, CommandId};
use crabcache_protocol::resp::{Forwarding, Scope, Version};
use crabcache_wal::wal::indexes::FILE;
use futures_util::StreamExt;
use std::future::ready;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// The definitions that a node had before it joined a cluster which lacks some of them.
const FILE_OLD: &str = "indexes.old";
const DBSIZE: CommandId = spec::id_of("dbsize");

/// A node's part in distributing the indexes of its cluster.
pub(in crate::node) struct ReplicatedIndexes {
    pub(in crate::node) replicated: Replicated,
    shared: Arc<Shared>,
}

/// The file in the data directory.
struct LocalCopy {
    directory: PathBuf,
    content: Arc<Indexes>,
    /// Whether the content may come from a single node, a backup or another cluster.
    is_foreign: bool,
}

impl ReplicatedIndexes {
    pub(in crate::node) fn new(shared: &Arc<Shared>) -> Arc<Self> {
        let replicated = Replicated::new(Document::Indexes, shared);
        Arc::new(ReplicatedIndexes { replicated, shared: shared.clone() })
    }

    /// Starts the thread. `history` is `None` without a data directory.
    pub(in crate::node) fn start(
        self: &Arc<Self>,
        history: Option<&DataHistory>,
        stopped: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let mut copy = LocalCopy {
            directory: history.map(|it| it.directory().to_owned()).unwrap_or_default(),
            content: self.shared.catalog.stored(),
            is_foreign: history.is_some_and(|it| !it.is_restart()),
        };
        let this = self.clone();
        let run = async move {
            let adopt = |state: Arc<ControlState>| ready(this.adopt(&state.indexes, &mut copy));
            tokio::join!(this.replicated.follow(adopt), this.serve());
        };
        spawn_detached("indexes", stopped, run).map(drop)
    }

    /// Puts indexes in force even if the file cannot be written, since Raft has stored them.
    fn adopt(&self, indexes: &Arc<Indexes>, copy: &mut LocalCopy) -> Result<(), String> {
        let catalog = &self.shared.catalog;
        if catalog.stored() != *indexes {
            catalog.install(catalog.parse(indexes.clone())?, &self.shared.engine);
        }
        self.replicated.set_in_force(indexes.version);
        copy.replace(indexes)
    }

    /// Commits the changes of this node's clients in their order.
    async fn serve(self: &Arc<Self>) {
        while let Some(PendingEdit { mut edit, reply }) = self.shared.catalog.next_edit().await {
            if let Edit::Flush { databases, is_partial: true } = &mut edit
                && !self.is_spread_database_empty().await
            {
                databases.retain(|it| it.is_pinned());
                if databases.is_empty() {
                    let _ = reply.send(Ok(()));
                    continue;
                }
            }
            let committed = self.replicated.commit(|state| ready(plan(&edit, &state))).await;
            // A node that is slow to confirm must not delay the changes that follow.
            let this = self.clone();
            tokio::spawn(async move { reply.send(this.confirm(&edit, committed).await) });
        }
    }

    /// A flush has deleted its keys and cannot report a slow node, so it waits only briefly.
    async fn confirm(
        &self,
        edit: &Edit,
        committed: Result<((), u64), Refusal>,
    ) -> Result<(), String> {
        match (edit, committed) {
            (Edit::Flush { .. }, Ok(((), version))) => {
                self.replicated.unconfirmed(version, CONFIRM_CALL_MS_MAX).await;
                self.replicated.has_version(version, CONFIRM_MS_MAX).await;
                Ok(())
            }
            (_, committed) => self.replicated.confirm(committed).await,
        }
    }

    /// Cluster clients flush each primary, and the last of these flushes finds no keys. A primary
    /// that does not reply may still have some.
    async fn is_spread_database_empty(&self) -> bool {
        let mut request = Forwarding::new(Version::Resp2, false);
        request.add(spec::by_id(DBSIZE), Scope::Everywhere, [&b"DBSIZE"[..]].into_iter());
        let caller = Caller::remote(Origin::Loopback, Version::Resp2, false, false);
        self.shared.forward(caller, request).next().await.is_some_and(|reply| reply == ":0\r\n")
    }
}

fn plan(edit: &Edit, state: &ControlState) -> Plan<()> {
    let change = edit.plan(&state.indexes)?.map(|(change, _)| change).unwrap_or_default();
    Ok((Some(ControlCommand::Indexes { at: state.indexes.version, change }), ()))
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

//! The definitions and aliases of search indexes that are in force on this node, and the queue of
//! changes to them. `node::indexes` stores and distributes those changes.

mod definitions;
mod edit;

pub(crate) use definitions::Definitions;
pub(crate) use edit::{Edit, UNKNOWN_INDEX, UNKNOWN_INDEX_FOR_ALIAS, UNKNOWN_INDEX_TO_DROP};

use crate::limits::catalog::INDEX_EDITS_MAX;
use arc_swap::ArcSwap;
use cluster::control::Indexes;
use cluster::database::Database;
use crabcache_engine::engine::Engine;
use search::Definition;
use std::sync::Arc;
use tokio::sync::{Mutex, mpsc, oneshot};

/// The indexes of all databases. Reading them takes no lock.
#[derive(Debug)]
pub(crate) struct Catalog {
    current: ArcSwap<Definitions>,
    queue: mpsc::Sender<PendingEdit>,
    pending: Mutex<mpsc::Receiver<PendingEdit>>,
}

/// A change that has not been made yet.
#[derive(Debug)]
pub(crate) struct PendingEdit {
    pub(crate) edit: Edit,
    /// Receives the outcome, whose error is a whole error reply.
    pub(crate) reply: oneshot::Sender<Result<(), String>>,
}

impl Default for Catalog {
    fn default() -> Catalog {
        let (queue, pending) = mpsc::channel(INDEX_EDITS_MAX);
        Catalog { current: ArcSwap::default(), queue, pending: Mutex::new(pending) }
    }
}

impl Catalog {
    /// The index with this name or alias.
    pub(crate) fn get(&self, database: Database, name: &[u8]) -> Option<Arc<Definition>> {
        self.current.load().get(database, name).cloned()
    }

    /// The indexes of a database, ordered by name.
    pub(crate) fn list(&self, database: Database) -> Vec<Arc<Definition>> {
        self.current.load().list(database).cloned().collect()
    }

    /// The number of indexes in all databases.
    pub(crate) fn index_count(&self) -> usize {
        let current = self.current.load();
        Database::all().map(|database| current.list(database).count()).sum()
    }

    /// Whether no database has an index.
    pub(crate) fn is_empty(&self) -> bool {
        self.current.load().stored.entries.is_empty()
    }

    /// All definitions and aliases in the form in which they are stored.
    pub(crate) fn stored(&self) -> Arc<Indexes> {
        self.current.load().stored.clone()
    }

    /// Queues a change, which is made even if the future is dropped. The future resolves once the
    /// change is durable, and in force here and on the other nodes that respond.
    ///
    /// # Errors
    /// A whole error reply.
    pub(crate) fn change(
        &self,
        edit: Edit,
    ) -> impl Future<Output = Result<(), String>> + Send + use<> {
        let (reply, outcome) = oneshot::channel();
        let is_queued = self.queue.try_send(PendingEdit { edit, reply }).is_ok();
        async move {
            if !is_queued {
                return Err("TRYAGAIN too many changes of indexes are pending".into());
            }
            outcome.await.unwrap_or_else(|_| Err("ERR this node is stopping".into()))
        }
    }

    /// Waits for the oldest queued change.
    pub(crate) async fn next_edit(&self) -> Option<PendingEdit> {
        self.pending.lock().await.recv().await
    }

    /// Parses stored definitions for [`Catalog::install`].
    ///
    /// # Errors
    /// A message that names an invalid definition.
    pub(crate) fn parse(&self, stored: Arc<Indexes>) -> Result<Definitions, String> {
        Definitions::parse(stored, &self.current.load_full())
    }

    /// Puts definitions in force. This locks every shard, and only one thread may call it.
    pub(crate) fn install(&self, definitions: Definitions, engine: &Engine) {
        let of = |database| definitions.list(database).map(move |it| (database, it.clone()));
        // The engine comes first, so that a query which finds a new definition finds its index.
        engine.set_indexes(&Vec::from_iter(Database::all().flat_map(of)));
        self.current.store(Arc::new(definitions));
    }
}

//! Loads the definitions of search indexes, and changes them on the thread `indexes`. A single node
//! stores each change in its data directory; `replicated` passes it through Raft first.

mod replicated;

pub(super) use replicated::ReplicatedIndexes;

use super::history::DataHistory;
use super::{NodeError, spawn_detached};
use crate::catalog::{Edit, PendingEdit};
use crate::worker::Shared;
use cluster::control::Indexes;
use crabcache_common::config::Config;
use crabcache_wal::wal::indexes::{self as file, FILE};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;

/// Puts the stored definitions in force. Call this before the keys are loaded.
pub(super) fn load(
    config: &Config,
    shared: &Shared,
    history: &DataHistory,
) -> Result<(), NodeError> {
    let directory = &config.data.dir;
    match file::read(directory).and_then(|stored| shared.catalog.parse(Arc::new(stored))) {
        Ok(definitions) => shared.catalog.install(definitions, &shared.engine),
        Err(reason) if config.cluster.enabled && history.is_restart() => {
            tracing::warn!(reason, "cannot read the file `{FILE}`; using the cluster's indexes");
        }
        Err(reason) => {
            let advice = "To start without search indexes, move it away";
            let reason = format!("cannot read the file `{FILE}`: {reason}. {advice}");
            return Err(NodeError::Data(directory.clone(), reason));
        }
    }
    Ok(())
}

/// Makes the changes that the clients of a single node request, until it ends.
pub(super) fn start_single(
    config: &Config,
    shared: &Arc<Shared>,
    ending: &watch::Receiver<bool>,
) -> io::Result<()> {
    let (shared, directory) = (shared.clone(), config.data.dir.clone());
    let serve = async move {
        while let Some(PendingEdit { edit, reply }) = shared.catalog.next_edit().await {
            let _ = reply.send(change(&shared, &directory, &edit));
        }
    };
    spawn_detached("indexes", ending.clone(), serve).map(drop)
}

fn change(shared: &Shared, directory: &Path, edit: &Edit) -> Result<(), String> {
    let Some((_, next)) = edit.plan(&shared.catalog.stored())? else { return Ok(()) };
    let failed = |reason| format!("ERR the indexes were not changed: {reason}");
    let next = Arc::new(next);
    let definitions = shared.catalog.parse(next.clone()).map_err(failed)?;
    store(directory, FILE, &next).map_err(failed)?;
    shared.catalog.install(definitions, &shared.engine);
    Ok(())
}

/// Writes a file of definitions, unless the node has no data directory.
fn store(directory: &Path, name: &str, indexes: &Indexes) -> Result<(), String> {
    if directory.as_os_str().is_empty() {
        return Ok(());
    }
    let written = file::write(&directory.join(name), indexes);
    written.map_err(|reason| format!("cannot write the file `{name}`: {reason}"))
}

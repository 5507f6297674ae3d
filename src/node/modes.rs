//! The cluster's settings in the data directory. A node loads its data before it learns them from
//! the cluster, and meanwhile must not evict keys that they protect. The file `SYNCHRONOUS` lists
//! the synchronous databases.

use super::NodeError;
use crate::server::Server;
use cluster::database::DatabaseSet;
use crabcache_common::config::Config;
use crabcache_common::config::shared::{self, StoredCopy};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "SYNCHRONOUS";

/// Applies the cluster's settings as they were when the node last ran, and returns the shared ones.
pub(super) fn restore(config: &mut Config) -> Result<StoredCopy, NodeError> {
    let dir = config.data.dir.clone();
    if !config.cluster.enabled || dir.as_os_str().is_empty() {
        return Ok(StoredCopy::default());
    }
    config.memory.synchronous = read(&dir);
    // `cluster init` and `add` cannot write to a data directory on another host, so they put the
    // first copy beside the node's certificate.
    let initial = config.cluster.cert.parent().filter(|_| !dir.join(shared::COPY).exists());
    let dir = initial.map_or(dir, Path::to_owned);
    let copy = StoredCopy::read(&dir).map_err(|reason| NodeError::Data(dir, reason))?;
    shared::apply(config, &copy.values, |_| false);
    // Each shard needs an item. A limit that this node could not refuse must not stop it.
    if !config.given.has("memory.max_items")
        && let Some(items) = config.memory.items_bound()
    {
        config.memory.max_items = items.max(config.memory.shards.next_power_of_two() as u64);
    }
    Ok(copy)
}

/// Applies and stores each change of the synchronous databases.
pub(super) fn follow(server: &Arc<Server>, dir: &Path) -> Box<dyn Fn(DatabaseSet) + Send> {
    let (server, dir) = (Arc::downgrade(server), dir.to_owned());
    Box::new(move |databases| {
        server.upgrade().iter().for_each(|it| it.set_synchronous(databases));
        if !dir.as_os_str().is_empty()
            && read(&dir) != databases
            && let Err(error) = write(&dir, databases)
        {
            tracing::warn!(%error, "cannot record which databases are synchronous");
        }
    })
}

fn read(dir: &Path) -> DatabaseSet {
    let text = fs::read_to_string(dir.join(FILE)).unwrap_or_default();
    DatabaseSet::parse(text.trim()).unwrap_or_default()
}

fn write(dir: &Path, databases: DatabaseSet) -> io::Result<()> {
    let mut file = File::create(dir.join(FILE))?;
    writeln!(file, "{databases}")?;
    file.sync_all()
}

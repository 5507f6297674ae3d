//! The file `SYNCHRONOUS` in the data directory. A node loads its data before it learns the
//! cluster's settings, and must not evict keys of synchronous databases meanwhile.

use crate::config::Config;
use crate::server::Server;
use cluster::database::DatabaseSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "SYNCHRONOUS";

/// The configuration, with the databases that were synchronous when the node last ran.
pub(super) fn restore(mut config: Config) -> Config {
    if config.cluster.enabled && !config.data.dir.as_os_str().is_empty() {
        config.memory.synchronous = read(&config.data.dir);
    }
    config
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

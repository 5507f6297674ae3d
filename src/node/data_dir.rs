//! Chooses the data directory of a node that was not given one, and refuses a place where the node
//! would ignore the data of Redis.

use super::NodeError;
use crabcache_common::config::redis::redis_data_in;
use crabcache_common::config::{Config, Data};
use crabcache_wal::wal::segment;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// The file in the default directory that names the port of its node.
const OWNER_FILE: &str = "PORT";

/// How to start a node that cannot use its directory.
pub(super) const REMEDIES: &str = "choose another directory with --set data.dir=PATH, or keep the \
    data in memory only with --set data.dir=";

/// A new claim on the default directory. It is withdrawn unless the node gets as far as using it.
#[derive(Default)]
pub(super) struct Claim(Option<PathBuf>);

impl Claim {
    pub(super) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let Some(file) = &self.0 else { return };
        // The directory is removed only if it is empty.
        let _ = fs::remove_file(file).and_then(|()| file.parent().map_or(Ok(()), fs::remove_dir));
    }
}

/// Sets the directory that the node will use. The first node in a working directory gets the
/// default one, and nodes on other ports get one with their port in its name.
pub(super) fn choose(config: &mut Config) -> Result<Claim, NodeError> {
    let (dir, port) = (config.data.dir.clone(), config.server.port);
    if dir.as_os_str().is_empty() {
        return Ok(Claim::default());
    }
    if config.given.has("data.dir") || dir != Data::default().dir {
        return check_for_redis(&dir, &dir).map(|()| Claim::default());
    }
    let own = PathBuf::from(format!("{}-{port}", dir.display()));
    let mut claim = Claim::default();
    let refused = |error| NodeError::Data(dir.clone(), format!("{error}; {REMEDIES}"));
    if own.exists() || !take(&dir, port, &mut claim).map_err(refused)? {
        tracing::info!("{} belongs to a node on another port", dir.display());
        config.data.dir = own;
    }
    check_for_redis(Path::new(""), &config.data.dir)?;
    let path = std::path::absolute(&config.data.dir).map_err(refused)?;
    tracing::info!("data is stored in {}; data.dir chooses another directory", path.display());
    Ok(claim)
}

/// Claims a directory for a port, unless it belongs to another one.
fn take(dir: &Path, port: u16, claim: &mut Claim) -> io::Result<bool> {
    fs::create_dir_all(dir)?;
    let path = dir.join(OWNER_FILE);
    let mut file = File::options().read(true).append(true).create(true).open(&path)?;
    // Nodes that start together take turns.
    file.lock()?;
    let mut owner = String::new();
    file.read_to_string(&mut owner)?;
    if !owner.is_empty() {
        return Ok(owner.trim_matches(|c: char| !c.is_ascii_digit()) == port.to_string());
    }
    claim.0 = Some(path);
    writeln!(file, "{port}").and_then(|()| file.sync_all()).map(|()| true)
}

/// Refuses a first start in `dir` if Redis has left its data in `place`.
fn check_for_redis(place: &Path, dir: &Path) -> Result<(), NodeError> {
    let Some(path) = redis_data_in(place).filter(|_| !dir.join(segment::FOLDER).exists()) else {
        return Ok(());
    };
    // `restore` needs an empty directory.
    let (to, then) = match place == dir {
        true => (dir.join(Data::default().dir), " and set data.dir to that directory"),
        false => (dir.to_owned(), ""),
    };
    let (path, to) = (path.display(), to.display());
    let reason = format!(
        "{path} has the data of Redis, which a node does not load by itself. Import it with \
         `crabcache restore --rdb {path} --data-dir {to}`{then}, or move it away to start empty"
    );
    Err(NodeError::Data(dir.to_owned(), reason))
}

//! The operator's directory of a cluster whose hosts run the packages, as `init --systemd` creates
//! it. All files that list the nodes are derived from the nodes' directories in it.

mod texts;

pub(super) use texts::Inventory;

use super::change::say;
use super::deploy::Deploy;
use super::document::Status;
use super::node_file::{NODE_FILE, certified, config_in, failed, update};
use super::password::User;
use super::tls_ca::{TLS_CA_CERT, certificates_in};
use super::{CallResult, other, refuse, shell_path};
use crate::cli::client::{CallError, Target};
use clap::Args;
use crabcache_common::security::NodeName;
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Where the packages keep a node's configuration.
pub(super) const CONFIG_DIR: &str = "/etc/crabcache";
/// The settings in which the packages differ from the defaults.
pub(super) const PACKAGE_SETTINGS: [&str; 2] =
    ["data.dir=/var/lib/crabcache", "cluster.leave_wait=4m"];
/// A shell script that sets the variables with which our commands log in.
pub(super) const ADMIN_ENV: &str = "admin.env";
/// The script that installs nodes on their hosts.
pub(super) const DEPLOY: &str = "deploy.sh";
pub(super) const PROMETHEUS: &str = "prometheus.yml";
pub(super) const HAPROXY: &str = "haproxy.cfg";
const BACKUP_ENV: &str = "backup.env";
/// This many hosts back up the whole cluster, so that the backups survive the loss of one.
const BACKUP_HOSTS: usize = 2;

/// Options of `refresh`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct RefreshOptions {
    /// The directory that `init --systemd` has written.
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    dir: PathBuf,
    #[command(flatten)]
    deploy: Deploy,
    #[command(flatten)]
    target: Target,
}

pub(super) fn refresh(RefreshOptions { dir, deploy, target }: &RefreshOptions) -> CallResult {
    let missing = || other(format!("{} was not written by `init --systemd`", dir.display()));
    Site::open(dir).ok_or_else(missing)?.follow(&Status::of(target)?, deploy, target)
}

/// The directory.
pub(super) struct Site(PathBuf);

impl Site {
    /// Completes a directory that has the nodes and passwords, and will be renamed to `absolute`.
    pub(super) fn create(dir: &Path, absolute: &Path) -> CallResult {
        let script = dir.join(DEPLOY);
        update(&script, include_str!("site/deploy.sh"))?;
        let executable = fs::set_permissions(&script, Permissions::from_mode(0o700));
        executable.map_err(|error| failed(&script, &error))?;
        Site(dir.to_owned()).write_as(absolute).map(drop)
    }

    /// `None` unless `init --systemd` has written the directory.
    pub(super) fn open(dir: &Path) -> Option<Site> {
        let is_site = User::Backup.file(dir).exists() && dir.join(DEPLOY).exists();
        is_site.then(|| Site(dir.to_owned()))
    }

    pub(super) fn dir(&self) -> &Path {
        &self.0
    }

    /// The command that installs these directories on their hosts.
    pub(super) fn command(&self, dirs: &[PathBuf]) -> String {
        let script = shell_path(&self.0.join(DEPLOY));
        dirs.iter().fold(script, |command, dir| format!("{command} {}", shell_path(dir)))
    }

    /// What the operator has to do after the list of nodes has changed.
    pub(super) fn reminder(&self) -> String {
        format!(
            "{PROMETHEUS} and {HAPROXY} list the current nodes: install them again, and run `. {}`",
            shell_path(&self.0.join(ADMIN_ENV))
        )
    }

    /// Renames the directories of removed nodes, and updates everything that has listed them.
    pub(super) fn follow(&self, status: &Status, deploy: &Deploy, target: &Target) -> CallResult {
        for (id, (_, dir)) in nodes_of(&self.0, status)? {
            if status.gone.contains(&id) {
                let removed = self.0.join(format!("removed-node-{id}"));
                fs::rename(&dir, &removed).map_err(|error| failed(&removed, &error))?;
            }
        }
        let present = nodes_in(&self.0)?;
        for node in status.nodes.iter().filter(|node| !present.contains_key(&node.id)) {
            let (dir, id) = (self.0.display(), node.id);
            eprintln!("crabcache: {dir}/node-{id} is missing, so the files leave that member out");
        }
        let backups = self.write()?;
        deploy.run(&backups)?;
        if !deploy.is_set() {
            say(
                target,
                &format!("update the hosts that make backups:  {}", self.command(&backups)),
            );
        }
        say(target, &self.reminder());
        Ok(())
    }

    /// Writes all derived files, and returns the directories of the nodes whose hosts make backups.
    pub(super) fn write(&self) -> Result<Vec<PathBuf>, CallError> {
        self.write_as(&std::path::absolute(&self.0).map_err(|error| failed(&self.0, &error))?)
    }

    fn write_as(&self, absolute: &Path) -> Result<Vec<PathBuf>, CallError> {
        let (nodes, password) = (nodes_in(&self.0)?, User::Backup.password(&self.0)?);
        if nodes.is_empty() {
            return refuse(format!("{} has no directories of nodes", self.0.display()));
        }
        let ca = self.0.join(TLS_CA_CERT);
        let ca = ca.exists().then(|| certificates_in(&ca)).transpose()?;
        let mut inventory = Inventory { nodes: BTreeMap::new(), has_tls_ca: ca.is_some() };
        for (id, (_, dir)) in &nodes {
            inventory.nodes.insert(*id, config_in(dir)?);
        }
        let mut backups = Vec::new();
        for ((id, (name, dir)), config) in nodes.iter().zip(inventory.nodes.values()) {
            update(&dir.join("install.sh"), include_str!("site/install.sh"))?;
            update(&dir.join("host"), &format!("{}\n", config.cluster.host()))?;
            update(&dir.join("identity"), &format!("node {id} of cluster {}\n", name.cluster))?;
            if let Some(ca) = &ca {
                update(&dir.join(TLS_CA_CERT), ca)?;
            }
            if backups.len() < BACKUP_HOSTS || dir.join(BACKUP_ENV).exists() {
                update(&dir.join(BACKUP_ENV), &inventory.backup_env(config, &password))?;
                backups.push(dir.clone());
            }
        }
        update(&self.0.join(ADMIN_ENV), &inventory.admin_env(absolute))?;
        update(&self.0.join(PROMETHEUS), &inventory.prometheus())?;
        update(&self.0.join(HAPROXY), &inventory.haproxy())?;
        Ok(backups)
    }
}

/// The directory in which `init` has created the directory of the CAs.
pub(super) fn around(ca: &Path) -> PathBuf {
    match ca.file_name().and(ca.parent()) {
        Some(parent) if parent.as_os_str().is_empty() => ".".into(),
        Some(parent) => parent.into(),
        None => ca.join(".."),
    }
}

/// The certified name and the directory of each node, by its ID.
type NodeDirs = BTreeMap<u64, (NodeName, PathBuf)>;

/// The complete directories `node-ID` in `dir`.
fn nodes_in(dir: &Path) -> Result<NodeDirs, CallError> {
    let mut nodes = NodeDirs::new();
    for entry in fs::read_dir(dir).map_err(|error| failed(dir, &error))? {
        let path = entry.map_err(|error| failed(dir, &error))?.path();
        let id = path.file_name().and_then(|it| it.to_str()?.strip_prefix("node-")?.parse().ok());
        if let Some(id) = id.filter(|_| path.join(NODE_FILE).exists())
            && let Some(name) = certified(&path)?
        {
            nodes.insert(id, (name, path));
        }
    }
    Ok(nodes)
}

/// Like [`nodes_in`], and fails unless they belong to this cluster.
pub(super) fn nodes_of(dir: &Path, status: &Status) -> Result<NodeDirs, CallError> {
    let nodes = nodes_in(dir)?;
    match nodes.values().find(|(name, _)| status.cluster != Some(name.cluster.to_string())) {
        Some((_, dir)) => {
            refuse(format!("{} belongs to a different cluster: check --address", dir.display()))
        }
        None => Ok(nodes),
    }
}

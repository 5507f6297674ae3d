//! `cluster ca renew`: gives nodes new certificates from the present authorities.

use crate::cli::client::CallError;
use crate::cli::cluster::deploy::Deploy;
use crate::cli::cluster::node_file::{certified, config_in, update};
use crate::cli::cluster::tls_ca::{
    Profile, SERVER_CERT, SERVER_KEY, TLS_CA_KEY, TlsCa, has_generated_certificate,
};
use crate::cli::cluster::{CallResult, other, refuse};
use ::cluster::node::NodeId;
use clap::Args;
use crabcache_common::security::{Authority, NODE_CERT};
use std::path::{Path, PathBuf};

/// The directories of the authorities and of the nodes.
#[derive(Args, Debug)]
pub(super) struct Directories {
    /// Directory of the certificate authorities.
    #[arg(long, value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// Each node's directory with its crabcache.toml and certificates, or a copy of it.
    #[arg(required = true, value_name = "NODE_DIR")]
    pub(super) nodes: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) deploy: Deploy,
}

/// Options of `renew`.
#[derive(Args, Debug)]
pub(in crate::cli) struct RenewOptions {
    #[command(flatten)]
    directories: Directories,
    #[command(flatten)]
    profile: Profile,
}

/// The directory of a node of the authority's cluster.
pub(super) struct NodeDir<'a> {
    pub(super) path: &'a Path,
    id: NodeId,
    /// The node's host, if the directory has a [`SERVER_CERT`] that we may replace.
    pub(super) tls_host: Option<String>,
}

impl Directories {
    /// Reads all directories, so that a wrong one is refused before any is changed.
    pub(super) fn open(&self) -> Result<(Authority, Vec<NodeDir<'_>>), CallError> {
        let (authority, mut nodes) = (Authority::load(&self.dir).map_err(other)?, Vec::new());
        for path in &self.nodes {
            let Some(name) = certified(path)?.filter(|it| it.cluster == authority.cluster()) else {
                let (path, dir) = (path.display(), self.dir.display());
                return refuse(format!("{path} has no {NODE_CERT} of the cluster in {dir}"));
            };
            let config = has_generated_certificate(path)?.then(|| config_in(path)).transpose()?;
            let tls_host = config.map(|config| config.cluster.host());
            nodes.push(NodeDir { path, id: name.node, tls_host });
        }
        Ok((authority, nodes))
    }
}

impl NodeDir<'_> {
    /// Replaces the certificate for clients and its key. A running node keeps the old pair until
    /// both files match.
    pub(super) fn reissue(&self, ca: &TlsCa) -> CallResult {
        let Some(host) = &self.tls_host else { return Ok(()) };
        let issued = ca.node(host)?;
        update(&self.path.join(SERVER_KEY), &issued.key)?;
        update(&self.path.join(SERVER_CERT), &issued.cert)
    }
}

/// Renews the certificates, and returns the lines to print.
pub(super) fn run(options: &RenewOptions) -> Result<String, CallError> {
    let Directories { dir, deploy, nodes: paths } = &options.directories;
    let (authority, nodes) = options.directories.open()?;
    let tls_ca = TlsCa::load(dir)?.map(|ca| ca.with(&options.profile));
    match &tls_ca {
        Some(ca) => ca.save_profile(dir)?,
        None if options.profile == Profile::default() => {}
        None => return refuse(format!("{} has no {TLS_CA_KEY}", dir.display())),
    }
    let mut text = String::new();
    for node in nodes {
        authority.renew(node.id, node.path).map_err(other)?;
        text += &format!("{}: renewed {NODE_CERT}", node.path.display());
        if let Some(ca) = tls_ca.as_ref().filter(|_| node.tls_host.is_some()) {
            node.reissue(ca)?;
            text += &format!(", {SERVER_CERT} and {SERVER_KEY}");
        } else if node.path.join(SERVER_CERT).exists() {
            text += &format!("; kept {SERVER_CERT}, whose CA is not in {}", dir.display());
        }
        text.push('\n');
    }
    deploy.run(paths).map_err(|error| {
        other(format!("{error}\nAll directories were renewed, and any others were deployed"))
    })?;
    Ok(text + &deploy.reminder("these files"))
}

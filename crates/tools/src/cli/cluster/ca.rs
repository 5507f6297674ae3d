//! `crabcache cluster ca`: creates and replaces the certificate authority of a cluster, and creates
//! certificates for its nodes.

mod renew;
mod rotate;
mod rotate_tls;

use ::cluster::topology::NodeId;
use clap::Subcommand;
use crabcache_common::security::{
    Authority, CA_CERT, CA_KEY, Identity, NODE_CERT, NODE_KEY, SecurityError, is_written,
};
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// What to create.
#[derive(Debug, Subcommand)]
pub(in crate::cli) enum CaCommand {
    /// Create a certificate authority, and with it a new cluster.
    Init {
        /// Directory for ca.crt and ca.key; created if missing.
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
    },
    /// Create a CA in DIR/ca and certificates for nodes 1 to N in DIR/node-N, unless they already
    /// exist. Meant for automated setups.
    Prepare {
        /// Parent directory for the CA and the node directories.
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Number of nodes.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1024))]
        nodes: u64,
    },
    /// Create a certificate for a node of the cluster.
    Issue {
        /// Directory of the certificate authority.
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// ID of the node, at least 1; may be hexadecimal (0x…). Each node needs its own.
        #[arg(long, value_name = "ID", value_parser = node_id)]
        node: NodeId,
        /// Directory for ca.crt, node.crt and node.key; created if missing.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Replace the node.crt in that directory by one with a new validity period. The key stays,
        /// and a running node reloads the certificate.
        #[arg(long)]
        renew: bool,
        /// Keep a certificate that is already in that directory. Meant for init containers.
        #[arg(long, conflicts_with = "renew")]
        missing: bool,
    },
    /// Replace the certificate authority while the cluster runs.
    ///
    /// Changes the files in the nodes' directories in three stages, and waits after each until all
    /// nodes have loaded them. If it is interrupted, the same command continues.
    Rotate(Box<rotate::RotateOptions>),
    /// Renew the certificates in the nodes' directories: node.crt, and server.crt with its key.
    Renew(renew::RenewOptions),
    /// Replace the CA that clients trust, which `init --tls` has created, while the cluster runs.
    RotateTls(Box<rotate_tls::RotateTlsOptions>),
}

/// Runs the subcommand; the exit code is 0 on success.
pub(super) fn run(options: &CaCommand) -> ExitCode {
    let made = match options {
        CaCommand::Init { dir } => init(dir),
        CaCommand::Prepare { dir, nodes } => prepare(dir, *nodes),
        CaCommand::Issue { dir, node, out, missing: true, .. } => issue_missing(dir, *node, out),
        CaCommand::Issue { dir, node, out, renew: true, .. } => renew(dir, *node, out),
        CaCommand::Issue { dir, node, out, .. } => issue(dir, *node, out),
        CaCommand::Renew(options) => return report(renew::run(options)),
        CaCommand::RotateTls(options) => return report(rotate_tls::run(options)),
        CaCommand::Rotate(options) => return report(rotate::run(options)),
    };
    report(made)
}

fn report(result: Result<String, impl std::fmt::Display>) -> ExitCode {
    match result {
        Ok(told) => {
            let _ = io::stdout().write_all(told.as_bytes());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("crabcache: {error}");
            ExitCode::FAILURE
        }
    }
}

fn init(dir: &Path) -> Result<String, SecurityError> {
    let mut told = told(dir, &Authority::init(dir)?);
    let dir = dir.display();
    let _ = writeln!(told, "next: crabcache cluster ca issue --dir {dir} --node 1 --out node-1");
    Ok(told)
}

fn told(dir: &Path, authority: &Authority) -> String {
    let mut told = format!("cluster {}\n", authority.cluster());
    let _ = writeln!(told, "{}: needed by every node", dir.join(CA_CERT).display());
    let _ = writeln!(told, "{}: secret, signs new nodes", dir.join(CA_KEY).display());
    told
}

fn prepare(dir: &Path, nodes: u64) -> Result<String, SecurityError> {
    let ca = dir.join("ca");
    let is_new = !ca.join(CA_CERT).exists();
    let authority = Authority::load_or_init(&ca)?;
    let mut told = if is_new { told(&ca, &authority) } else { String::new() };
    for id in (1..=nodes).filter_map(NodeId::new) {
        let out = dir.join(format!("node-{}", id.number()));
        let missing = put_aside(&out)?;
        if authority.issue_missing(id, &out)? {
            let why = missing.map(|name| format!(", replaced because {name} was missing"));
            let why = why.unwrap_or_default();
            let _ = writeln!(told, "node {} in {}{why}", id.number(), out.display());
        }
    }
    Ok(told)
}

/// Renames a certificate whose key or authority is missing, so that all of them are created again.
/// Returns the name of the missing file.
fn put_aside(dir: &Path) -> Result<Option<&'static str>, SecurityError> {
    let is_there = |name: &str| is_written(&dir.join(name));
    let missing = [NODE_KEY, CA_CERT].into_iter().find(|name| !is_there(name));
    let Some(missing) = missing.filter(|_| is_there(NODE_CERT)) else { return Ok(None) };
    let path = dir.join(NODE_CERT);
    let moved = std::fs::rename(&path, dir.join(format!("{NODE_CERT}.unfinished")));
    moved.map_err(|error| SecurityError::File { path, reason: error.to_string() })?;
    Ok(Some(missing))
}

fn issue(dir: &Path, node: NodeId, out: &Path) -> Result<String, SecurityError> {
    let name = Authority::load(dir)?.issue(node, out)?;
    let mut told = format!("node {} of cluster {}\n", node.number(), name.cluster);
    for (key, file) in [("ca", CA_CERT), ("cert", NODE_CERT), ("key", NODE_KEY)] {
        let _ = writeln!(told, "cluster.{key} = \"{}\"", out.join(file).display());
    }
    Ok(told)
}

fn issue_missing(dir: &Path, node: NodeId, out: &Path) -> Result<String, SecurityError> {
    let (authority, path) = (Authority::load(dir)?, out.join(NODE_CERT));
    put_aside(out)?;
    let verb = if authority.issue_missing(node, out)? { "issued" } else { "kept" };
    let found = Identity::load(&out.join(CA_CERT), &path, &out.join(NODE_KEY))?.name();
    if (found.node, found.cluster) != (node, authority.cluster()) {
        let reason = format!(
            "belongs to node {} of cluster {}, not to node {} of cluster {}",
            found.node.number(),
            found.cluster,
            node.number(),
            authority.cluster()
        );
        return Err(SecurityError::File { path, reason });
    }
    Ok(format!("{verb} {}\n", path.display()))
}

fn renew(dir: &Path, node: NodeId, out: &Path) -> Result<String, SecurityError> {
    Authority::load(dir)?.renew(node, out)?;
    let path = out.join(NODE_CERT);
    Ok(format!("renewed {}; a running node reloads it automatically\n", path.display()))
}

fn node_id(text: &str) -> Result<NodeId, String> {
    let number = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    };
    number.and_then(NodeId::new).ok_or_else(|| "expected a whole number of at least 1".to_owned())
}

#[cfg(test)]
mod tests {
    use super::{NODE_CERT, NODE_KEY, node_id, prepare};
    use std::fs;

    #[test]
    fn what_is_missing_of_a_node_is_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        let told = prepare(dir.path(), 2).unwrap();
        assert!(told.contains("node 2 in ") && !told.contains("next:"), "{told}");
        assert_eq!(prepare(dir.path(), 2).as_deref(), Ok(""));
        let out = dir.path().join("node-2");
        let cert = fs::read(out.join(NODE_CERT)).unwrap();
        fs::remove_file(out.join(NODE_KEY)).unwrap();
        let told = prepare(dir.path(), 2).unwrap();
        assert!(told.ends_with("node-2, replaced because node.key was missing\n"), "{told}");
        assert!(out.join(NODE_KEY).exists());
        assert_ne!(fs::read(out.join(NODE_CERT)).unwrap(), cert);
        assert_eq!(prepare(dir.path(), 2).as_deref(), Ok(""));
    }

    #[test]
    fn numbers_of_nodes() {
        for (text, number) in [("1", 1), ("0xff", 255), ("18446744073709551615", u64::MAX)] {
            assert_eq!(node_id(text).map(|id| id.number()), Ok(number));
        }
        for wrong in ["", "0", "0x0", "-1", "ff", "0xg", "18446744073709551616"] {
            assert!(node_id(wrong).is_err(), "{wrong}");
        }
    }
}

//! `cluster ca rotate-tls`: replaces the CA that clients trust. Only the operator knows when all
//! clients have a file, so each step is a command of its own. The files are the only state.

use super::renew::{Directories, NodeDir};
use crate::cli::client::{CallError, ClientLimits, Target};
use crate::cli::cluster::document::{Node, Status};
use crate::cli::cluster::node_file::{failed, read_text, update};
use crate::cli::cluster::site::around;
use crate::cli::cluster::tls_ca::{SERVER_CERT, TLS_CA_CERT, TLS_CA_KEY, TlsCa, certificates_in};
use crate::cli::cluster::wait::pause;
use crate::cli::cluster::{CallResult, other, refuse};
use crate::limits::operators::ADMIN_LINE_MS;
use clap::{Args, ValueEnum};
use crabcache_common::security::Authority;
use crabcache_common::{clock, folder};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

/// The new CA's key, from `start` until `switch` makes it the [`TLS_CA_KEY`].
const NEXT_KEY: &str = "tls-next.key";
/// The new CA's certificate, from `start` until `finish`.
const NEXT_CERT: &str = "tls-next.crt";
/// The old CA's key, from `switch` until `finish`.
const PREVIOUS_KEY: &str = "tls-previous.key";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Create the new CA and add it to tls-ca.crt, which you then give to all clients.
    Start,
    /// Give the nodes keys and certificates from the new CA.
    Switch,
    /// Undo `switch`: give the nodes keys and certificates from the old CA again.
    Revert,
    /// Check that all nodes use the new CA, and remove the old one from tls-ca.crt.
    Finish,
}

/// Options of `rotate-tls`.
#[derive(Args, Debug)]
pub(in crate::cli) struct RotateTlsOptions {
    /// The step to take. One that has failed can be repeated.
    step: Step,
    #[command(flatten)]
    directories: Directories,
    /// The file that clients get [default: tls-ca.crt beside the directory --dir].
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Finish without checking the nodes.
    #[arg(long)]
    offline: bool,
    /// Maximum time that `finish` waits for the nodes to use the new CA, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u64,
    #[command(flatten)]
    target: Target,
}

/// Takes a step, and returns the lines to print.
pub(super) fn run(options: &RotateTlsOptions) -> Result<String, CallError> {
    let Directories { dir, deploy, nodes: paths } = &options.directories;
    let lock = File::open(dir).map_err(|error| failed(dir, &error))?;
    if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
        return refuse(format!("another rotation is running in {}", dir.display()));
    }
    let (authority, nodes) = options.directories.open()?;
    if let Some(node) = nodes.iter().find(|node| node.tls_host.is_none()) {
        return refuse(format!("{} has no {SERVER_CERT} from `init --tls`", node.path.display()));
    }
    let bundle = options.bundle.clone().unwrap_or_else(|| around(dir).join(TLS_CA_CERT));
    let (trusted, name) = (certificates_in(&bundle)?, bundle.display());
    let next_path = dir.join(NEXT_CERT);
    let next = next_path.exists().then(|| certificates_in(&next_path)).transpose()?;
    let has_switched = next.is_some() && !dir.join(NEXT_KEY).exists();
    let text = match (options.step, next) {
        (Step::Start, next) if !has_switched => {
            let next = next.map_or_else(|| create(dir), Ok)?;
            distribute(&(trusted.replace(&next, "") + &next), &bundle, &nodes)?;
            format!(
                "{name} has the old and the new CA. Give it to all clients, including backups, \
                 Prometheus and load balancers\nnext: the same command with `switch`\n"
            )
        }
        (Step::Switch, Some(next)) if trusted.contains(&next) => {
            switch(dir, has_switched, &nodes)?;
            let copy = deploy.reminder("server.crt and server.key");
            format!(
                "the new CA has signed each server.crt\n{copy}next: the same with `finish` once \
                 your clients connect, or with `revert` if they do not\n"
            )
        }
        (Step::Revert, Some(_)) => {
            revert(dir, has_switched, &nodes)?;
            let copy = deploy.reminder("server.crt and server.key");
            format!("the old CA has signed each server.crt\n{copy}next: the same with `switch`\n")
        }
        (Step::Finish, Some(next)) if has_switched => {
            if !options.offline {
                verify(options, &authority, &next_path)?;
            }
            remove(dir, PREVIOUS_KEY)?;
            distribute(&next, &bundle, &nodes)?;
            format!(
                "rotated the TLS CA. Give {name} to all clients again: they trust the old CA \
                 until then\n"
            )
        }
        (_, Some(_)) if has_switched => return refuse("the rotation's next step is `finish`"),
        (Step::Finish, Some(_)) => return refuse("the rotation's next step is `switch`"),
        _ => return refuse("no rotation is in progress: the first step is `start`"),
    };
    deploy.run(paths)?;
    let is_finished = options.step == Step::Finish;
    if is_finished {
        remove(dir, NEXT_CERT)?;
    }
    let json = serde_json::json!({ "finished": is_finished });
    Ok(if options.target.json { format!("{json}\n") } else { text })
}

/// Creates the new CA, and returns its certificate.
fn create(dir: &Path) -> Result<String, CallError> {
    let ca = TlsCa::new()?;
    update(&dir.join(NEXT_KEY), &ca.key())?;
    update(&dir.join(NEXT_CERT), &ca.certificate()?)?;
    certificates_in(&dir.join(NEXT_CERT))
}

/// Writes the file for clients, and its copies for the backups on the nodes' hosts.
fn distribute(trusted: &str, bundle: &Path, nodes: &[NodeDir<'_>]) -> CallResult {
    let copies = nodes.iter().map(|node| node.path.join(TLS_CA_CERT));
    copies.filter(|path| path.exists()).try_for_each(|path| update(&path, trusted))?;
    update(bundle, trusted)
}

fn switch(dir: &Path, has_switched: bool, nodes: &[NodeDir<'_>]) -> CallResult {
    let key = if has_switched { TLS_CA_KEY } else { NEXT_KEY };
    let path = dir.join(key);
    let missing = || other(format!("{} is missing", path.display()));
    let ca = TlsCa::from_key_file(dir, key)?.ok_or_else(missing)?;
    if !has_switched && dir.join(TLS_CA_KEY).exists() {
        rename(dir, TLS_CA_KEY, PREVIOUS_KEY)?;
    }
    rename(dir, key, TLS_CA_KEY)?;
    nodes.iter().try_for_each(|node| node.reissue(&ca))
}

fn revert(dir: &Path, has_switched: bool, nodes: &[NodeDir<'_>]) -> CallResult {
    let Some(ca) = TlsCa::from_key_file(dir, PREVIOUS_KEY)? else {
        return refuse(format!("cannot revert: {} has no {PREVIOUS_KEY}", dir.display()));
    };
    if has_switched {
        rename(dir, TLS_CA_KEY, NEXT_KEY)?;
    }
    // The key is copied, so that this step can be repeated.
    update(&dir.join(TLS_CA_KEY), &read_text(&dir.join(PREVIOUS_KEY))?)?;
    nodes.iter().try_for_each(|node| node.reissue(&ca))
}

fn rename(dir: &Path, from: &str, to: &str) -> CallResult {
    let path = dir.join(from);
    let renamed = fs::rename(&path, dir.join(to)).and_then(|()| folder::sync(dir));
    renamed.map_err(|error| failed(&path, &error))
}

/// Removes a file if it exists.
fn remove(dir: &Path, name: &str) -> CallResult {
    let path = dir.join(name);
    let removed = if path.exists() { fs::remove_file(&path) } else { Ok(()) };
    removed.and_then(|()| folder::sync(dir)).map_err(|error| failed(&path, &error))
}

/// Waits until a client that trusts only the CA in `ca` can connect to every member.
fn verify(options: &RotateTlsOptions, authority: &Authority, ca: &Path) -> CallResult {
    let status = Status::of(&options.target)?;
    if status.cluster != Some(authority.cluster().to_string()) {
        return refuse("the node belongs to a different cluster: check --address and --dir");
    }
    let client = options.target.trusting(ca)?;
    let obstacle = |node: &Node| {
        let reason = match client.at(node.address_for(true)?).connect(ClientLimits::ADMIN).err()? {
            CallError::Unreachable(_, error) => error.to_string(),
            error => error.to_string(),
        };
        Some(format!("cannot verify node {} ({}) with the new CA: {reason}", node.id, node.host()))
    };
    let until_ms = clock::boot_millis().saturating_add(options.timeout.saturating_mul(1000));
    while let Some(obstacle) = status.nodes.iter().find_map(obstacle) {
        if clock::boot_millis() >= until_ms {
            return refuse(format!(
                "{obstacle}\nNothing was changed. Start that node or give it the files of \
                 `switch`, and run the same command again"
            ));
        }
        pause(ADMIN_LINE_MS);
    }
    Ok(())
}

//! `cluster ca rotate`: writes each stage of a CA rotation once all members have loaded the
//! previous one, so that any two nodes can connect at all times.

use crate::cli::client::{CallError, Target};
use crate::cli::cluster::Waiting;
use crate::cli::cluster::change::say;
use crate::cli::cluster::deploy::Deploy;
use crate::cli::cluster::document::{Node, Status};
use crate::cli::cluster::tls_ca::TLS_CA_KEY;
use crate::cli::cluster::wait::{Line, Watch, pause};
use crate::limits::operators::ADMIN_PROGRESS_MS;
use ::cluster::topology::NodeId;
use clap::Args;
use crabcache_common::clock;
use crabcache_common::security::{CA_CERT, NODE_CERT, Rotation, RotationStage, SecurityError};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Each stage with its description and the file that it changes.
const STAGES: [(RotationStage, &str, &str); 3] = [
    (RotationStage::TrustBoth, "trust the old and the new CA", CA_CERT),
    (RotationStage::NewCertificate, "use certificates from the new CA", NODE_CERT),
    (RotationStage::NewAuthorityOnly, "stop trusting the old CA", CA_CERT),
];

/// Options of `rotate`.
#[derive(Args, Debug)]
pub(in crate::cli) struct RotateOptions {
    /// Directory of the certificate authority. Its ca.key is not needed.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Each node's directory with ca.crt, node.crt and node.key, or a copy of it.
    #[arg(required = true, value_name = "NODE_DIR")]
    nodes: Vec<PathBuf>,
    /// Write all stages at once, without contacting the cluster. Nodes that have the new files
    /// cannot connect to those that have the old ones.
    #[arg(long, conflicts_with = "no_wait")]
    offline: bool,
    /// Return instead of waiting for the nodes to load a stage; run the command again to continue.
    #[arg(long)]
    no_wait: bool,
    /// Maximum time to wait for each stage, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,
    #[command(flatten)]
    deploy: Deploy,
    #[command(flatten)]
    target: Target,
}

/// Why a member prevents the next stage.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("node {0} is a member, but its directory was not given")]
    NoDirectory(u64),
    #[error(
        "node {0} is down: start it, or run `crabcache cluster replace {0}` if it is lost. For a \
         stopped cluster, use --offline"
    )]
    Down(u64),
    #[error("cannot query node {0}: {1}")]
    Unreachable(u64, String),
    #[error("node {} has not loaded the ca.crt and node.crt that are in {}", .0, .1.display())]
    OtherFiles(u64, PathBuf),
}

/// Rotates as far as the options allow, and returns the last lines to print.
pub(super) fn run(options: &RotateOptions) -> Result<String, CallError> {
    let rotation = Rotation::open(&options.dir, &options.nodes).map_err(failed)?;
    let mut text = String::new();
    if options.offline {
        rotation.write(RotationStage::NewAuthorityOnly).map_err(failed)?;
        options.deploy.run(&options.nodes)?;
        text += "wrote ca.crt and node.crt in each directory; if that is a copy, copy both files \
            to the node before you start it\n";
    } else if let Some(stage) = run_stages(options, &rotation)? {
        return Ok(match options.target.json {
            true => format!("{}\n", json!({ "finished": false, "stage": stage })),
            false => "next: run the same command again when the nodes have these files\n".into(),
        });
    }
    let (cluster, dir) = (rotation.cluster(), options.dir.display());
    let retired = rotation.finish().map_err(failed)?;
    if options.target.json {
        return Ok(format!("{}\n", json!({ "finished": true, "stage": STAGES.len() })));
    }
    text +=
        &format!("rotated the CA of cluster {cluster}; the new ca.crt and ca.key are in {dir}\n");
    text.extend(retired.map(|path| format!("the old key is kept as {}\n", path.display())));
    if options.dir.join(TLS_CA_KEY).exists() {
        text += "the CA that clients trust is unchanged: `crabcache cluster ca rotate-tls` \
            replaces it\n";
    }
    Ok(text)
}

/// Returns the number of the stage that the nodes have yet to load, if it is not to be waited for.
fn run_stages(options: &RotateOptions, rotation: &Rotation) -> Result<Option<usize>, CallError> {
    let target = &options.target;
    let mut watch = Watch::new(target, &Waiting { no_wait: false, timeout: options.timeout });
    let written = rotation.stage().map_err(failed)?;
    // Also when resuming, this refuses another cluster before anything is written.
    let found = obstacles(rotation, &mut watch, target).map_err(|error| match error {
        CallError::Unreachable(..) => {
            CallError::Other(format!("{error}. If the cluster is stopped, use --offline"))
        }
        error => error,
    })?;
    if written == RotationStage::NotStarted && !found.is_empty() {
        return Err(CallError::Other(format!("cannot start the rotation: {}", list(&found))));
    }
    for (number, (stage, purpose, file)) in (1..).zip(STAGES).filter(|(_, it)| it.0 >= written) {
        rotation.write(stage).map_err(failed)?;
        say(target, &format!("stage {number} of {}: {purpose}", STAGES.len()));
        if obstacles(rotation, &mut watch, target)?.is_empty() {
            continue;
        }
        if options.deploy.is_set() {
            options.deploy.run(&options.nodes)?;
        } else {
            list_files(rotation, file, target);
        }
        if options.no_wait {
            return Ok(Some(number));
        }
        wait(options, rotation, &mut watch)?;
    }
    Ok(None)
}

fn list_files(rotation: &Rotation, file: &str, target: &Target) {
    for (node, dir) in rotation.nodes() {
        say(target, &format!("  {} is for node {}", dir.join(file).display(), node.number()));
    }
    let advice = "  Copy each file to its node, unless the node reads it there. Nodes load it \
        within 10 seconds, or on SIGHUP.";
    say(target, advice);
}

/// Waits until all members have loaded the files in their directories.
fn wait(
    options: &RotateOptions,
    rotation: &Rotation,
    watch: &mut Watch<'_>,
) -> Result<(), CallError> {
    let until_ms = clock::boot_millis().saturating_add(options.timeout.saturating_mul(1000));
    let mut line = Line::new(options.target.json);
    let result = loop {
        let found = match obstacles(rotation, watch, &options.target) {
            Ok(found) if !found.is_empty() => found,
            result => break result.map(drop),
        };
        let is_hopeless = found.iter().any(|it| matches!(it, Obstacle::NoDirectory(_)));
        if is_hopeless || clock::boot_millis() >= until_ms {
            break Err(CallError::Other(format!(
                "the rotation is not finished: {}. `crabcache cluster status` shows files that a \
                 node has refused. Run the command again to continue",
                list(&found)
            )));
        }
        line.show(&format!("waiting; {}", list(&found)));
        pause(ADMIN_PROGRESS_MS);
    };
    line.end();
    result
}

/// Compares what each member has loaded with the files in its directory.
fn obstacles(
    rotation: &Rotation,
    watch: &mut Watch<'_>,
    target: &Target,
) -> Result<Vec<Obstacle>, CallError> {
    let Status { cluster, nodes, .. } = watch.status()?;
    let (found, expected) = (cluster.unwrap_or_default(), rotation.cluster().to_string());
    if found != expected {
        return Err(CallError::Other(format!(
            "the node belongs to cluster {found}, but the CA to cluster {expected}: check \
             --address and --dir"
        )));
    }
    let checksums = rotation.checksums().map_err(failed)?;
    Ok(nodes.iter().filter_map(|node| check(node, rotation, &checksums, target).err()).collect())
}

fn check(
    node: &Node,
    rotation: &Rotation,
    checksums: &BTreeMap<NodeId, String>,
    target: &Target,
) -> Result<(), Obstacle> {
    let files =
        NodeId::new(node.id).and_then(|id| rotation.nodes().get(&id).zip(checksums.get(&id)));
    let (dir, expected) = files.ok_or(Obstacle::NoDirectory(node.id))?;
    if !node.up {
        return Err(Obstacle::Down(node.id));
    }
    let unreachable = |reason: String| Obstacle::Unreachable(node.id, reason);
    let address = node.address_for(target.is_tls());
    let address = address.ok_or_else(|| unreachable("it has no such client port".into()))?;
    let info = target.at(address).call(&["INFO", "crabcache"]);
    let info = info.map_err(|error| match error {
        // The usual advice to choose another node does not apply.
        CallError::Unreachable(address, error) => unreachable(format!("{address}: {error}")),
        error => unreachable(error.to_string()),
    })?;
    match info.lines().find_map(|line| line.strip_prefix("cluster_certificates:")) {
        None => Err(unreachable("its INFO has no field cluster_certificates".into())),
        Some(loaded) if loaded.trim() == expected => Ok(()),
        Some(_) => Err(Obstacle::OtherFiles(node.id, dir.clone())),
    }
}

fn list(obstacles: &[Obstacle]) -> String {
    Vec::from_iter(obstacles.iter().map(Obstacle::to_string)).join("; ")
}

fn failed(error: SecurityError) -> CallError {
    CallError::Other(error.to_string())
}

//! `crabcache demo --standby`: a second cluster, with certificates of its own, follows the first.

use super::certificates::{self, CA_CERT};
use super::nodes::{Ending, Nodes};
use super::{DemoOptions, DemoSite, first_settings};
use crate::cli::client::{CallError, Target};
use crate::cli::cluster::document::read;
use crate::cli::cluster::node_file::{NewNode, failed};
use crate::cli::standby::{Status, ask};
use std::fs;
use std::path::Path;

/// The second cluster's ports are this much above those of the first.
const PORT_OFFSET: u16 = 50;
/// File in the second cluster's folder once it has followed. A kept demo keeps its roles.
const PAIRED: &str = "paired";

/// The options of the second cluster.
pub(super) fn options(first: &DemoOptions) -> Result<DemoOptions, CallError> {
    if first.nodes > PORT_OFFSET.into() {
        return Err(CallError::Other(format!("--standby allows up to {PORT_OFFSET} nodes")));
    }
    let dir = Some(first.place.dir().join("standby"));
    let place = DemoSite { dir, port_base: first.place.port_base.saturating_add(PORT_OFFSET) };
    Ok(DemoOptions { place, ..first.clone() })
}

/// Gives a node the addresses and the CA of the other cluster.
pub(super) fn configure(node: &mut NewNode, peer: &DemoOptions) -> Result<(), CallError> {
    let address = |number| Ok(format!("127.0.0.1:{}", peer.place.ports(number, true)?.tls));
    let addresses: Result<Vec<String>, CallError> = (1..=peer.nodes).map(address).collect();
    node.set("standby.peer", addresses?.join(","));
    node.set("standby.cacert", certificates::directory(&peer.place.dir()).join(CA_CERT).display());
    Ok(())
}

/// Gives an added node the same peer as the first node of the demo in `dir`, if that has one.
pub(super) fn configure_as_first(node: &mut NewNode, dir: &Path) {
    let settings = first_settings(dir);
    let Some(section) = settings.get("standby") else { return };
    for (name, key) in [("standby.peer", "peer"), ("standby.cacert", "cacert")] {
        match section.get(key) {
            Some(toml::Value::String(text)) => node.set(name, text),
            Some(list) => node.set(name, list),
            None => {}
        }
    }
}

/// Makes the cluster in `dir` a standby, unless an earlier demo has, and waits until it has caught
/// up. Returns the time in milliseconds, or `None` if the demo was ended first.
pub(super) fn follow(
    target: &Target,
    dir: &Path,
    (running, ending, ms_max): (&mut Nodes, &Ending, u64),
) -> Result<Option<u64>, CallError> {
    let mark = dir.join(PAIRED);
    if mark.exists() {
        return Ok(Some(0));
    }
    let is_following = || -> Result<bool, CallError> {
        ask(target, &["FOLLOW"], 0)?;
        Ok(read::<Status>(&ask(target, &["STATUS"], 0)?)?.is_healthy())
    };
    let waited = running.wait(ending, ms_max, || match is_following() {
        Ok(true) => None,
        Ok(false) => Some("the standby has not caught up".into()),
        Err(error) => Some(format!("the standby cannot follow: {error}")),
    })?;
    if waited.is_some() {
        fs::write(&mark, "").map_err(|error| failed(&mark, &error))?;
    }
    Ok(waited)
}

//! `crabcache demo add`: adds a node to a running demo, in the foreground.

use super::folder::MARK;
use super::login::{Login, Observer};
use super::nodes::{Ending, Nodes, check_ports, outside};
use super::{DemoSite, standby, start_ms_max, uses_tls};
use crate::cli::client::CallError;
use crate::cli::cluster::add::token;
use crate::cli::cluster::document::Status;
use crate::cli::cluster::node_file::NODE_FILE;
use crate::cli::cluster::print;
use crate::limits::operators::DEMO_NODES_MAX;
use ::cluster::node::NodeId;
use crabcache_common::security::Authority;
use std::fs;
use std::path::Path;

/// Starts the node, waits until it has joined, and runs it until it or the demo ends.
pub(super) fn run(place: &DemoSite, login: &Login) -> Result<(), CallError> {
    let dir = place.dir();
    if !dir.join(MARK).exists() {
        let dir = dir.display();
        return Err(CallError::Other(format!(
            "no demo is running in {dir}: start `crabcache demo`, or give the --dir or \
             --port-base of the running one"
        )));
    }
    let (first, status) = who_answers(place, login, &dir)?;
    let target = login.target(first)?;
    let known = status.nodes.iter().map(|node| node.id).chain(status.gone.iter().copied());
    let number = known.max().unwrap_or(0) + 1;
    let none = || CallError::Other("no node ID is available".into());
    let id = NodeId::new(number).ok_or_else(none)?;
    let has_tls = uses_tls(&dir);
    let ports = place.ports(number, has_tls)?;
    let free = check_ports(number, ports, "Stop the program that uses it")?;
    let authority = Authority::load(&dir.join("ca"));
    let authority = authority.map_err(|error| CallError::Other(error.to_string()))?;
    let max_memory = max_memory_in(&dir.join("node-1").join(NODE_FILE));
    let seeds: Vec<String> = status.nodes.iter().map(|node| node.control.clone()).collect();
    let mut node = place.node(id, &seeds, has_tls)?;
    if let Some(limit) = max_memory {
        node.set("memory.max_memory", limit);
    }
    standby::configure_as_first(&mut node, &dir);
    node.token = Some(token(&target, id, None)?);
    let path = node.write(&authority, &dir.join(format!("node-{number}")))?;
    let ending = Ending::new()?;
    let mut running = Nodes::default();
    running.start(number, &path, free, place.replicated_port(number))?;
    // The node refuses the cluster's users until it has joined, so an earlier node is asked too.
    let observer = Observer::new(target.clone());
    let is_unknown = || Status::of(&target).is_ok_and(|status| status.node(number).is_none());
    let unknown = || is_unknown().then(|| format!("node {number} has not joined yet"));
    let joined = || outside(&observer, number, free).or_else(unknown);
    let Some(ms) = running.wait(&ending, start_ms_max(), joined)? else { return Ok(()) };
    print(&format!(
        "node {number} joined after {ms} ms and is receiving its slots:\n  crabcache cluster \
         status -a 127.0.0.1:{first}\n  crabcache cluster rebalance -a 127.0.0.1:{first}\n  \
         crabcache cluster remove {number} -a 127.0.0.1:{first}\nCtrl-C stops it.\n"
    ));
    // The demo itself notices removed nodes.
    running.watch(&ending, &dir, || {});
    print("stopping\n");
    Ok(())
}

/// The first of the demo's nodes that has a majority: its port and its status.
fn who_answers(place: &DemoSite, login: &Login, dir: &Path) -> Result<(u16, Status), CallError> {
    let mut why = None;
    for number in 1..=DEMO_NODES_MAX {
        if !dir.join(format!("node-{number}")).join(NODE_FILE).exists() {
            continue;
        }
        let port = place.ports(number, false)?.clients;
        match Status::of(&login.target(port)?) {
            Ok(status) if status.lease => return Ok((port, status)),
            Ok(_) => {}
            // A refusal says more than a node that is down.
            Err(error @ CallError::Refused(_)) => why = Some(error),
            Err(error) => why = why.or(Some(error)),
        }
    }
    let none = || CallError::Other("no node of the demo can reach a quorum".into());
    Err(why.unwrap_or_else(none))
}

/// Memory limit of the demo's first node: the nodes of a cluster should be alike.
fn max_memory_in(settings: &Path) -> Option<String> {
    let text = fs::read_to_string(settings).unwrap_or_default();
    let table: toml::Table = text.parse().unwrap_or_default();
    let memory = table.get("memory").and_then(|memory| memory.get("max_memory")?.as_str());
    memory.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::max_memory_in;
    use std::fs;

    #[test]
    fn a_node_more_is_as_the_first() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), "[memory]\nmax_memory = \"32MiB\"\n[wal]\n").expect("written");
        assert_eq!(max_memory_in(file.path()), Some("32MiB".into()));
        fs::write(file.path(), "[server]\nport = 1\n").expect("written");
        assert_eq!(max_memory_in(file.path()), None);
    }
}
